//! Clients that ask for much and read nothing: others are still served, and the silent ones are cut.

use crate::http::{client::Client, stack::Node};
use kula_resources::limits::ANSWER_BYTES_MAX;
use std::time::{Duration, Instant};

const PATH: &str = "/kv/kv/default/large";
const VALUE_BYTES: usize = 8 << 20;

// Promise: P24
#[test]
#[allow(clippy::disallowed_methods, reason = "a real socket's kernel has its own clock")]
fn clients_that_never_read_are_cut_and_until_then_others_are_told_to_wait() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    assert_eq!(client.ask("PUT", PATH, &[], &vec![7; VALUE_BYTES]).status, 204);
    let small = "/kv/kv/default/small";
    assert_eq!(client.ask("PUT", small, &[], b"milk").status, 204);

    let silent = |node: &Node, ip: [u8; 4]| {
        let mut silent = Client::from(ip, node.address);
        silent.takes_little();
        silent.send(format!("GET {PATH} HTTP/1.1\r\nHost: n1\r\n\r\n").as_bytes()).unwrap();
        assert_eq!(silent.first_byte(), b'H', "its answer is on the way");
        silent
    };
    let refusing = |client: &mut Client| {
        let full = client.ask("GET", PATH, &[], b"");
        assert_eq!((full.problem().as_str(), full.header("Retry-After")), ("429 K0303", Some("1")));
        full.json()["mailbox"].clone()
    };
    let (first, second) = ([127, 0, 0, 2], [127, 0, 0, 3]);
    let of_a_client = ANSWER_BYTES_MAX / 2 / VALUE_BYTES;
    let mut held: Vec<Client> = (0..of_a_client).map(|_| silent(&node, first)).collect();
    assert_eq!(refusing(&mut Client::from(first, node.address)), "http/client");
    assert_eq!(client.ask("GET", PATH, &[], b"").status, 200, "others have room");
    held.extend((of_a_client..ANSWER_BYTES_MAX / VALUE_BYTES).map(|_| silent(&node, second)));
    assert_eq!(refusing(&mut client), "http/answers");
    assert_eq!(client.ask("GET", small, &[], b"").text(), "milk", "a small answer needs no room");
    drop(held);

    // Only the second node has a short gap, so the refusals above do not race with it.
    let node = Node::with_answer_gap(Duration::from_secs(3));
    let mut client = Client::to(node.address);
    assert_eq!(client.ask("PUT", PATH, &[], &vec![7; VALUE_BYTES]).status, 204);
    let held: Vec<Client> = (0..ANSWER_BYTES_MAX / VALUE_BYTES)
        .map(|index| silent(&node, if index < of_a_client { first } else { second }))
        .collect();
    let started = Instant::now();
    while client.ask("GET", PATH, &[], b"").status != 200 {
        assert!(started.elapsed() < Duration::from_secs(60), "those that never read are not cut");
        std::thread::sleep(Duration::from_millis(50));
    }
    drop(held);
}
