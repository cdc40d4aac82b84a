//! The requests of a browser for a page that somebody opened, and those of programs.

use crate::http::{client::Client, stack::Node};

const KEYSPACE: &[u8] = br#"{"name":"shop"}"#;

/// Every request that changes something, as a page of another origin would send it.
#[test]
fn a_foreign_web_page_changes_nothing_and_reads_nothing() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    assert_eq!(client.ask("PUT", "/kv/kv/default/a", &[], b"milk").status, 204);
    let changes: [(&str, &str, &[u8]); 9] = [
        ("PUT", "/kv/kv/default/a", b"eggs"),
        ("DELETE", "/kv/kv/default/a", b""),
        ("POST", "/kv/kv/default:batch", br#"{"items":[{"op":"delete","key":"a"}]}"#),
        ("POST", "/v1/keyspaces", KEYSPACE),
        ("PATCH", "/v1/keyspaces/kv", br#"{"read_repair":"off"}"#),
        ("DELETE", "/v1/keyspaces/kv", b""),
        ("POST", "/v1/keyspaces/kv/tables", br#"{"name":"users"}"#),
        ("DELETE", "/v1/keyspaces/kv/tables/default", b""),
        ("GET", "/kv/kv/default/a", b""),
    ];
    for (method, path, body) in changes {
        let mut refused = |headers: &[(&str, &str)]| client.ask(method, path, headers, body).problem();
        assert_eq!(refused(&[("Origin", "https://evil.example")]), "403 K0124", "{method} {path}");
        assert_eq!(refused(&[("Origin", "null"), ("Content-Type", "text/plain")]), "403 K0124");
        assert_eq!(refused(&[("Sec-Fetch-Site", "cross-site"), ("Sec-Fetch-Mode", "no-cors")]), "403 K0124");
        // The page's host name was made to lead here.
        let rebound = format!(
            "{method} {path} HTTP/1.1\r\nHost: evil.example:7080\r\nContent-Length: {}\r\n\r\n{}",
            body.len(),
            str::from_utf8(body).unwrap()
        );
        client.send(rebound.as_bytes()).unwrap();
        assert_eq!(client.answer(true).unwrap().problem(), "403 K0125", "{method} {path}");
        // A browser asks this before it sends a PUT, and is not granted it.
        let wish = [("Origin", "https://evil.example"), ("Access-Control-Request-Method", method)];
        let preflight = client.ask("OPTIONS", path, &wish, b"");
        assert!(preflight.status >= 400 && preflight.header("Access-Control-Allow-Origin").is_none(), "{preflight:?}");
    }
    let text = client.ask("POST", "/v1/keyspaces", &[("Content-Type", "text/plain")], KEYSPACE);
    assert_eq!(text.problem(), "415 K0126");
    let batch = client.ask("POST", "/kv/kv/default:batch", &[("Content-Type", "text/plain")], br#"{"items":[]}"#);
    assert_eq!(batch.problem(), "415 K0126");
    assert_eq!(client.ask("GET", "/kv/kv/default/a", &[], b"").text(), "milk");
    assert_eq!(client.ask("GET", "/v1/keyspaces/shop", &[], b"").problem(), "404 K0401");
}

#[test]
fn programs_ask_as_before() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    // curl -d, and what says nothing.
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    assert_eq!(client.ask("POST", "/v1/keyspaces", &form, KEYSPACE).status, 201);
    assert_eq!(client.ask("POST", "/v1/keyspaces/shop/tables", &[], br#"{"name":"users"}"#).status, 201);
    assert_eq!(client.ask("PUT", "/kv/shop/users/a", &[("Content-Type", "text/html")], b"<p>").status, 204);
    let page = client.ask("GET", "/kv/shop/users/a", &[], b"");
    assert_eq!(
        (page.header("Content-Type"), page.header("Content-Security-Policy")),
        (Some("text/html"), Some("sandbox"))
    );
    // A balancer's probe.
    client.send(b"GET /healthz/ready HTTP/1.1\r\nHost: kula.example\r\n\r\n").unwrap();
    assert_eq!(client.answer(true).unwrap().status, 200);
}
