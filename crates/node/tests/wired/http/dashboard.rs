//! The routes of the operations page. `integration/page` tests the page itself in a browser.

use crate::http::{client::Client, stack::Node};

#[test]
fn the_page_comes_with_its_policy_and_only_its_own_files_are_served() {
    let node = Node::start();
    let get = |path: &str, headers: &[(&str, &str)]| Client::to(node.address).ask("GET", path, headers, b"");
    for (path, content_type) in [("/", "text/html"), ("/page/main.js", "text/javascript")] {
        let answer = get(path, &[]);
        assert!(answer.header("Content-Type").unwrap().starts_with(content_type), "{answer:?}");
        assert!(answer.header("Content-Security-Policy").unwrap().starts_with("default-src 'none';"));
        assert_eq!(get(path, &[("Origin", "https://evil.example")]).problem(), "403 K0124");
    }
    for path in ["/page/", "/page/none.js", "/page/../Cargo.toml"] {
        assert_eq!(get(path, &[]).problem(), "404 K0113", "{path}");
    }
}

#[test]
fn samples_take_a_time_and_no_other_parameter() {
    let node = Node::start();
    let get = |query: &str| Client::to(node.address).ask("GET", &format!("/v1/samples?{query}"), &[], b"");
    assert_eq!(get("after_ms=5").json()["every_ms"], 10_000);
    for query in ["after_ms=yesterday", "after_ms=", "limit=5"] {
        assert_eq!(get(query).problem(), "400 K0118", "{query}");
    }
}

#[test]
fn series_take_a_known_range_and_a_time() {
    let node = Node::start();
    let get = |query: &str| Client::to(node.address).ask("GET", &format!("/v1/cluster/series?{query}"), &[], b"");
    for (range, seconds) in [("10m", 600), ("1h", 3_600), ("6h", 21_600), ("24h", 86_400), ("7d", 604_800)] {
        let answer = get(&format!("range={range}&after_ms={}", i64::MIN)).json();
        let points = answer["at_ms"].as_array().unwrap().len() as u64;
        assert_eq!(points * answer["step_ms"].as_u64().unwrap(), seconds * 1_000, "{range}");
    }
    assert_eq!(get(&format!("after_ms={}", i64::MAX)).json()["at_ms"], serde_json::json!([]));
    for query in ["range=2h", "range=", "after_ms=yesterday", "limit=5"] {
        assert_eq!(get(query).problem(), "400 K0118", "{query}");
    }
}

#[test]
fn a_file_is_compressed_only_for_a_client_that_reads_gzip() {
    let node = Node::start();
    let get =
        |codings: &str| Client::to(node.address).ask("GET", "/page/main.js", &[("Accept-Encoding", codings)], b"");
    let (plain, gzipped) = (get("identity"), get("br, GZIP;q=0.5"));
    assert!(plain.text().contains("import ") && plain.header("Content-Encoding").is_none());
    assert_eq!((gzipped.header("Content-Encoding"), &gzipped.body[..2]), (Some("gzip"), &[0x1f, 0x8b][..]));
    assert_eq!(get("gzip;q=0.0, deflate").body, plain.body);
}
