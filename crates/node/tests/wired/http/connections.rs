//! A client that opens more connections than it may have: it is told so, and others and health checks get through.

use crate::http::{
    client::{Client, HttpResponse},
    stack::{CONNECTIONS_PER_CLIENT, Node},
};
use kula_http::limits::CONNECTIONS_RESERVE;
use std::{thread::sleep, time::Duration};

const KEY: &str = "/kv/kv/default/a";
const SPARED: [&str; 4] = ["/healthz/live", "/healthz/ready", "/healthz/serving", "/v1/status"];

fn ask(node: &Node, path: &str) -> HttpResponse {
    Client::to(node.address).ask("GET", path, &[], b"")
}

/// Connections that have their slots: each was answered.
fn hold_all(node: &Node) -> Vec<Client> {
    let hold = |_| {
        let mut client = Client::to(node.address);
        assert_eq!(client.ask("GET", "/healthz/live", &[], b"").status, 200);
        client
    };
    (0..CONNECTIONS_PER_CLIENT).map(hold).collect()
}

// Promise: P24
#[test]
fn past_its_connections_a_client_is_told_so_while_others_and_health_are_served() {
    let node = Node::start();
    let mut held = hold_all(&node);
    let refused = ask(&node, KEY);
    assert_eq!(refused.problem(), "503 K0311");
    assert_eq!((refused.header("Retry-After"), refused.header("Connection")), (Some("1"), Some("close")));
    assert_eq!(refused.json()["connections_max"], CONNECTIONS_PER_CLIENT);
    assert_eq!(SPARED.map(|path| ask(&node, path).status), [200; 4]);
    assert_eq!(held[0].ask("GET", KEY, &[], b"").problem(), "404 K0404", "those that it has still serve it");
    let mut other = Client::from([127, 0, 0, 2], node.address);
    assert_eq!(other.ask("GET", KEY, &[], b"").problem(), "404 K0404");
    held.pop();
    let has_room = || {
        sleep(Duration::from_millis(10));
        ask(&node, KEY).status == 404
    };
    assert!((0..6_000).any(|_| has_room()), "a slot that was given back");
}

// Promise: P24
#[test]
fn however_many_silent_connections_there_are_health_is_answered() {
    let node = Node::start();
    let _held = hold_all(&node);
    let mut crowd: Vec<Client> = (0..3 * CONNECTIONS_RESERVE).map(|_| Client::to(node.address)).collect();
    assert_eq!(SPARED.map(|path| ask(&node, path).status), [200; 4]);
    assert!(crowd.remove(0).drain().is_empty(), "the oldest made room");
}
