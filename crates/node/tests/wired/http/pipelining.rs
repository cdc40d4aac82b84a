//! Several requests on one connection, sent before the answers to those before them.

use crate::http::{client::Client, stack::Node};
use std::{thread::sleep, time::Duration};

const PAUSE: Duration = Duration::from_millis(50);

fn head(method: &str, key: &str, headers: &str) -> String {
    format!("{method} /kv/kv/default/{key} HTTP/1.1\r\nHost: n1\r\n{headers}\r\n")
}

/// Each body comes some time after its head, and after the request before it was answered.
#[test]
fn a_request_whose_body_is_slow_may_follow_another() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let first = head("PUT", "a", "Content-Length: 4\r\n") + "milk";
    let second = head("PUT", "b", "Content-Length: 8\r\n");
    let third = head("PUT", "c", "Transfer-Encoding: chunked\r\n");
    client.send((first + &second).as_bytes()).unwrap();
    sleep(PAUSE);
    client.send(b"eggs").unwrap();
    sleep(PAUSE);
    client.send(format!("eggs{third}4\r\nso").as_bytes()).unwrap();
    sleep(PAUSE);
    client.send((String::from("ap\r\n0\r\n\r\n") + &head("GET", "b", "")).as_bytes()).unwrap();
    for _ in ["a", "b", "c"] {
        let answer = client.answer(true).unwrap();
        assert_eq!((answer.status, answer.header("Connection")), (204, None), "{answer:?}");
    }
    assert_eq!(client.answer(true).unwrap().text(), "eggseggs");
    assert_eq!(client.ask("GET", "/kv/kv/default/c", &[], b"").text(), "soap");
}

#[test]
fn an_answer_is_that_of_its_own_request_whatever_follows() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    assert_eq!(client.ask("PUT", "/kv/kv/default/a", &[], b"milk").status, 204);
    client.send((head("GET", "a", "") + &head("HEAD", "a", "")).as_bytes()).unwrap();
    assert_eq!(client.answer(true).unwrap().text(), "milk");
    assert_eq!(client.answer(false).unwrap().header("Content-Length"), Some("4"));
    client.send((head("GET", "a", "") + "GET /kv/kv/default/a HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    let answer = client.answer(true).unwrap();
    assert_eq!((answer.text(), answer.header("Connection")), ("milk", None));
    let last = client.drain();
    assert!(last.starts_with(b"HTTP/1.0 200") && last.ends_with(b"milk"), "{:?}", String::from_utf8_lossy(&last));
}

/// A request that was refused early leaves its body on the connection; the next request begins behind it.
#[test]
fn a_request_may_follow_one_that_is_refused_before_its_body_came() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    client.send(head("PUT", "a", "Kula-TTL: never\r\nContent-Length: 8\r\n").as_bytes()).unwrap();
    sleep(PAUSE);
    client.send((String::from("milkmilk") + &head("PUT", "b", "Content-Length: 4\r\n")).as_bytes()).unwrap();
    sleep(PAUSE);
    client.send(b"eggs").unwrap();
    assert_eq!(client.answer(true).unwrap().problem(), "400 K0105");
    assert_eq!(client.answer(true).unwrap().status, 204);
    assert_eq!(client.ask("GET", "/kv/kv/default/b", &[], b"").text(), "eggs");
}
