//! The log as a machine reads it, and the mailbox lines a person reads.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, Sandbox},
};
use serde_json::Value;

#[test]
fn log_lines_are_json_with_the_documented_keys_and_busy_mailboxes_are_seen() {
    let sandbox = Sandbox::new("logs");
    let node = Node::start(&sandbox, &["--set", "log.mailbox_every=1s"]);
    wait_for("a line about a busy mailbox", HANG, || {
        (0..4).for_each(|key| assert!(node.put(&format!("/kv/kv/default/c{key}"), "v").status < 500));
        sandbox.log().contains("\"event\":\"mailbox\"")
    });
    assert!(node.stop().success());
    let lines: Vec<Value> =
        sandbox.log().lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"))).collect();
    for line in &lines {
        for key in ["ts", "level", "node"] {
            assert!(line[key].is_string(), "{key} in {line}");
        }
    }
    let events: Vec<&str> = lines.iter().filter_map(|line| line["event"].as_str()).collect();
    for event in ["started", "mailbox", "stopped"] {
        assert!(events.contains(&event), "{event} in {events:?}");
    }
    let mailbox = lines.iter().find(|line| line["event"] == "mailbox").unwrap();
    for key in ["actor", "depth", "cap", "in_s", "out_s", "busy", "state", "restarts"] {
        assert!(!mailbox[key].is_null(), "{key} in {mailbox}");
    }
    assert!(mailbox["wait_us"]["p99"].is_number(), "{mailbox}");
}
