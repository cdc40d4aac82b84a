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
