//! Acknowledged writes are there after the node is killed, stopped or started again.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, SMALL_STORE, Sandbox},
    level::sized,
};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

/// Writes from eight clients and kills the node at write `count`; what was acknowledged, by key, newest value last.
fn write_until_killed(node: &Node, count: usize) -> BTreeMap<String, Vec<String>> {
    let acknowledged = Mutex::new(BTreeMap::<String, Vec<String>>::new());
    let begun = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for client in 0..8 {
            let (acknowledged, begun) = (&acknowledged, &begun);
            scope.spawn(move || {
                for number in 0u32.. {
                    let write = begun.fetch_add(1, Ordering::Relaxed);
                    if write == count {
                        node.signal(rustix::process::Signal::KILL);
                    }
                    if write >= count {
                        break;
                    }
                    let key = format!("c{client}-{}", number % sized(10, 50));
                    let value = format!("v{client}-{number}");
                    // The kill may come at any time: the write under way is unknown, and is not recorded.
                    if let Ok(answer) = node.try_ask("PUT", &format!("/kv/t/lww/{key}"), &[], value.as_bytes())
                        && answer.status == 204
                    {
                        acknowledged.lock().unwrap().entry(key).or_default().push(value);
                    }
                }
            });
        }
    });
    acknowledged.into_inner().unwrap()
}

// Promise: P1
#[test]
fn acknowledged_writes_survive_kill_9_again_and_again() {
    let sandbox = Sandbox::new("kill_9");
    let node = Node::start(&sandbox, SMALL_STORE);
    node.make_table("t", "lww", "lww");
    node.kill();
    for _ in 0..3 {
        let mut node = Node::start(&sandbox, SMALL_STORE);
        let acknowledged = write_until_killed(&node, sized(200, 10_000));
        node.wait();
        drop(node);
        assert!(acknowledged.values().map(Vec::len).sum::<usize>() > 100, "too few writes to mean anything");
        let node = Node::start(&sandbox, SMALL_STORE);
        for (key, values) in &acknowledged {
            let answer = node.get(&format!("/kv/t/lww/{key}"));
            assert_eq!(answer.status, 200, "{key}");
            // The last acknowledged value, or a later one whose answer was lost.
            let found = answer.text();
            let number = |value: &str| value.rsplit('-').next().unwrap().parse::<u32>().unwrap();
            assert!(number(&found) >= number(values.last().unwrap()), "{key}: {found} after {:?}", values.last());
        }
        node.kill();
    }
}

// Promise: P1
#[test]
fn an_ordered_stop_exits_0_and_loses_nothing() {
    let sandbox = Sandbox::new("ordered_stop");
    let node = Node::start(&sandbox, &[]);
    for number in 0..100 {
        assert_eq!(node.put(&format!("/kv/kv/default/k{number}"), "v").status, 204);
    }
    assert!(node.stop().success());
    let node = Node::start(&sandbox, &[]);
    for number in 0..100 {
        assert_eq!(node.get(&format!("/kv/kv/default/k{number}")).text(), "v");
    }
    assert!(!sandbox.log().contains("panicked"), "{}", sandbox.log());
}

#[test]
fn data_need_not_fit_memory_and_survives_flushes() {
    let sandbox = Sandbox::new("flushes");
    let small = [
        "--set",
        "storage.memtable_heap=4000000",
        "--set",
        "storage.commitlog_segment=1048576",
        "--set",
        "storage.commitlog_total=8388608",
    ];
    let node = Node::start(&sandbox, &small);
    node.make_table("t", "lww", "lww");
    let (count, repeats) = sized((200, 10_000), (2_000, 1_000));
    let value = |number: u32| format!("{number:06}").repeat(repeats);
    for number in 0..count {
        // Flushes that cannot keep up refuse writes for a moment.
        wait_for("room for a write", HANG, || {
            let status = node.put(&format!("/kv/t/lww/k{number}"), &value(number)).status;
            assert!(matches!(status, 204 | 429), "{}", sandbox.log());
            status == 204
        });
    }
    wait_for("a flush", HANG, || node.get("/v1/status").json()["nodes"][0]["load_bytes"].as_u64() > Some(0));
    node.kill();
    let node = Node::start(&sandbox, &small);
    for number in (0..count).step_by(sized(7, 37)) {
        assert_eq!(node.get(&format!("/kv/t/lww/k{number}")).text(), value(number));
    }
}
