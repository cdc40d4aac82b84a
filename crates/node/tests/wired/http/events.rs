//! Streams of events, taps, restarts and log levels.

use crate::http::{client::Client, stack::Node};
use kula_actor::limits::LOG_LINES_KEPT;
use kula_http::limits::{EVENTS_AT_START, TAPS_MAX};
use serde_json::{Value, json};

/// An open stream. A chunk holds whole events, so the lines with the sizes of chunks can be skipped like comments.
pub struct Stream(Client);

impl Stream {
    pub fn open(node: &Node, path: &str, headers: &[(&str, &str)]) -> Stream {
        let mut client = Client::to(node.address);
        let head = client.ask("GET", path, headers, b"");
        assert_eq!((head.status, head.header("Content-Type")), (200, Some("text/event-stream")), "{head:?}");
        Stream(client)
    }

    fn lines(&mut self) -> impl Iterator<Item = String> {
        let line = || std::iter::repeat_with(|| self.0.first_byte()).take_while(|byte| *byte != b'\n').collect();
        // Heartbeats would keep a test that has failed waiting for ever.
        std::iter::repeat_with(line).map(|line| String::from_utf8(line).unwrap()).take(80)
    }

    fn field(&mut self, prefix: &str) -> String {
        self.lines().find_map(|line| line.strip_prefix(prefix).map(str::to_owned)).unwrap()
    }

    pub fn data(&mut self) -> Value {
        serde_json::from_str(&self.field("data: ")).unwrap()
    }

    /// Whether the last chunk comes before any further event.
    pub fn ends(mut self) -> bool {
        self.lines().take_while(|line| !line.starts_with("data")).any(|line| line == "0\r")
    }
}

pub fn write(node: &Node, numbers: std::ops::Range<u64>) {
    let mut lines = node.log.lines();
    numbers.for_each(|number| lines.push(json!({ "number": number }).to_string().into()));
}

#[test]
fn a_stream_begins_with_recent_lines_resumes_after_an_id_and_names_a_gap() {
    let node = Node::start();
    write(&node, 0..500);
    let mut first = Stream::open(&node, "/v1/events", &[]);
    let id = first.field("id: ");
    assert_eq!(first.data()["number"], 500 - EVENTS_AT_START);
    let mut resumed = Stream::open(&node, "/v1/events", &[("Last-Event-ID", &id)]);
    (501 - EVENTS_AT_START..500).for_each(|number| assert_eq!(resumed.data()["number"], number));

    write(&node, 500..507 + LOG_LINES_KEPT as u64);
    let (id, gap) = (resumed.field("id: "), resumed.data());
    assert!(gap["event"] == "events_dropped" && gap["dropped"] == 7 && gap["node"] == "n1", "{gap}");
    assert_eq!(resumed.data()["number"], 507);
    assert_eq!(Stream::open(&node, "/v1/events", &[("Last-Event-ID", &id)]).data()["number"], 507);
}

#[test]
fn streams_are_bounded_in_number_freed_by_a_client_that_leaves_and_ended_by_a_stop() {
    const TAP: &str = "/v1/actors/echo/tap";
    let node = Node::start();
    let mut taps: Vec<_> = (0..TAPS_MAX).map(|_| Stream::open(&node, TAP, &[])).collect();
    let mut client = Client::to(node.address);
    assert_eq!(client.ask("HEAD", TAP, &[], b"").status, 200);
    assert_eq!(client.ask("GET", TAP, &[], b"").problem(), "429 K0303");
    taps.pop();
    assert!((0..200).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(100));
        client.ask("GET", TAP, &[], b"").status == 200
    }));
    let mut events = Stream::open(&node, "/v1/events", &[]);
    write(&node, 0..1);
    drop(node);
    assert_eq!(events.data()["number"], 0);
    assert!(events.ends() && taps.into_iter().all(Stream::ends));
}

#[test]
fn a_tap_shows_types_and_times_and_nothing_else() {
    let node = Node::start();
    let mut tap = Stream::open(&node, "/v1/actors/echo/tap", &[]);
    Client::to(node.address).ask("GET", "/v1/echo?secret=1", &[], b"");
    let message = tap.data();
    assert!(message["kind"] == "RouteRequest" && message["wait_us"].is_u64(), "{message}");
    let mut keys: Vec<_> = message.as_object().unwrap().keys().collect();
    keys.sort();
    assert_eq!(keys, ["depth", "kind", "took_us", "ts", "wait_us"]);
}

#[test]
fn wrong_paths_and_levels_are_refused_and_change_nothing() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    assert_eq!(client.ask("POST", "/v1/actors/storage/shard/0/restart", &[], b"").problem(), "409 K0421");
    let group = client.ask("GET", "/v1/actors/coordinator/tap", &[], b"");
    assert!(group.problem() == "404 K0420" && group.text().contains("coordinator/0"), "{}", group.text());
    for (body, problem) in [
        (r#"{"actor":"stor","level":"debug"}"#, "404 K0420"),
        (r#"{"actor":"storage","level":"loud"}"#, "400 K0170"),
        (r#"{"actor":"storage","level":"debug","for_ms":0}"#, "400 K0170"),
        (r#"{"actor":"transport/listener","level":"debug"}"#, "400 K0170"),
    ] {
        assert_eq!(client.ask("POST", "/v1/log/levels", &[], body.as_bytes()).problem(), problem, "{body}");
    }
    let levels = client.ask("GET", "/v1/log/levels", &[], b"").json();
    assert_eq!(levels, json!({ "node": "n1", "level": "info", "overrides": [] }));
}
