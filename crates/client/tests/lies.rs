//! Servers that are not what they say: every lie ends in a typed error, soon, and with bounded memory.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "this is a test, helpers included")]

#[path = "../../transport/tests/nodes/stepped.rs"]
mod stepped;

use kula_client::{Applied, Client, ClientError, Context, Options, Proxy, Put, RingError};
use std::{
    io::{Read, Write},
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Answers every request with these bytes, the last of them for ever if it is told to, and closes the connection.
struct Liar {
    url: String,
    requests: Arc<AtomicUsize>,
}

impl Liar {
    fn saying(answer: &'static [u8], for_ever: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let mut request = [0; 4096];
                let bytes = stream.read(&mut request).unwrap_or(0);
                if !request[..bytes].starts_with(b"GET /v1/") {
                    counted.fetch_add(1, Ordering::SeqCst);
                }
                let mut is_open = stream.write_all(answer).is_ok();
                while for_ever && is_open {
                    is_open = stream.write_all(&[b'['; 64 << 10]).is_ok();
                }
            }
        });
        Liar { url, requests }
    }
}

fn run<T>(future: impl Future<Output = T>) -> T {
    let bounded = stepped::run(async { tokio::time::timeout(Duration::from_secs(5), future).await.unwrap() });
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(bounded)
}

#[test]
fn a_ring_without_an_end_is_refused_at_its_bound() {
    let liar = Liar::saying(b"HTTP/1.1 200 OK\r\n\r\n", true);
    let learned = run(Client::new([&liar.url]).unwrap().learn_ring("kv"));
    assert!(matches!(learned, Err(ClientError::Ring(RingError::TooLarge))), "{learned:?}");
}

#[test]
fn a_ring_that_is_a_page_is_refused() {
    let liar = Liar::saying(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>", false);
    let learned = run(Client::new([&liar.url]).unwrap().learn_ring("kv"));
    assert!(matches!(learned, Err(ClientError::Ring(RingError::Malformed(_)))), "{learned:?}");
}

#[test]
fn a_redirect_in_a_circle_is_not_followed() {
    let liar = Liar::saying(b"HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n", false);
    let read = run(Client::new([&liar.url]).unwrap().table("kv.default").unwrap().get("a"));
    assert!(matches!(read, Err(ClientError::Foreign { applied: Applied::No, .. })), "{read:?}");
    assert_eq!(liar.requests.load(Ordering::SeqCst), 1);
}

#[test]
fn a_server_that_says_yes_to_everything_has_stored_nothing() {
    let liar = Liar::saying(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", false);
    let table = Client::new([&liar.url]).unwrap().table("kv.default").unwrap();
    assert!(matches!(run(table.get("a")), Err(ClientError::Foreign { .. })));
    assert!(matches!(run(table.put("a", "b", Context::default())), Err(ClientError::Foreign { .. })));
}

#[test]
fn what_is_no_http_is_unanswered_and_a_write_is_unknown() {
    let liar = Liar::saying(b"220 mail.example ESMTP\r\n", false);
    let table = Client::new([&liar.url]).unwrap().table("kv.default").unwrap();
    let written = run(table.put("a", "b", Context::default()));
    assert!(matches!(written, Err(ClientError::Unanswered { applied: Applied::Unknown, .. })), "{written:?}");
    assert_eq!(liar.requests.load(Ordering::SeqCst), 3);
}

#[test]
fn a_batch_has_an_outcome_for_each_key_or_fails_for_all() {
    let puts = ["a", "b"].map(|key| Put { key: key.into(), value: "v".into(), ..Put::default() });
    let put = |answer| {
        let liar = Liar::saying(answer, false);
        run(Client::new([&liar.url]).unwrap().table("kv.default").unwrap().put_many(&puts))
    };
    for answer in [
        &b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"[..],
        b"HTTP/1.1 200 OK\r\nContent-Length: 26\r\n\r\n{\"items\":[{\"status\":204}]}",
    ] {
        let outcomes = put(answer);
        assert!(matches!(outcomes[..], [Err(ClientError::Foreign { .. }), Err(ClientError::Foreign { .. })]));
    }
    let outcomes = put(b"HTTP/1.1 200 OK\r\nContent-Length: 41\r\n\r\n{\"items\":[{\"status\":204},{\"status\":500}]}");
    assert!(matches!(outcomes[..], [Ok(_), Err(ClientError::Foreign { .. })]), "{outcomes:?}");
}

#[test]
fn a_proxy_is_asked_for_a_connection_where_it_is_on_the_way() {
    let liar = Liar::saying(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n", false);
    let through = |is_for| {
        let proxy = Some(Proxy { url: liar.url.clone(), authorization: None, is_for });
        let client = Client::with_options(["http://127.0.0.1:1"], Options { proxy, ..Options::default() });
        run(client.unwrap().table("kv.default").unwrap().get("a")).unwrap_err().to_string()
    };
    assert!(through(|_| true).contains("proxy"));
    assert!(through(|_| false).contains("refused"));
}

#[test]
fn requests_may_run_on_any_thread() {
    fn is_send(_: impl Send) {}
    let table = Client::new(["http://127.0.0.1:1"]).unwrap().table("kv.default").unwrap();
    is_send(table.get("a"));
    is_send(table.put("a", "b", Context::default()));
    is_send(table.put_many(&[]));
    is_send(table.scan().next_page());
}

#[test]
fn where_nobody_listens_nothing_was_applied() {
    let table = Client::new(["http://127.0.0.1:1"]).unwrap().table("kv.default").unwrap();
    let written = run(table.put("a", "b", Context::default()));
    assert!(matches!(written, Err(ClientError::Unanswered { applied: Applied::No, .. })), "{written:?}");
}
