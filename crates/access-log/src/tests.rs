//! Lines of any text, the queue's bounds, and the files under faults.

use crate::{
    Client, Place, Protocol, Use,
    files::Files,
    limits,
    queue::{Priority, Queue},
    request::Line,
};
use kula_access::Resource;
use kula_disk::{
    Disk, SimDisk, Survivors,
    sim::{Fault, Target},
};
use kula_types::Timestamp;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::{net::Ipv4Addr, sync::Arc};

fn files(disk: &SimDisk, node: &str, total_bytes: u64) -> Files {
    Files::new(Place::with_data(Arc::new(disk.clone())), node.into(), total_bytes, 1)
}

fn append(files: &mut Files, lines: &str) {
    files.add(lines.as_bytes());
    files.write().unwrap();
}

fn contents(disk: &SimDisk) -> String {
    let of_file = |(name, _): &(String, u64)| String::from_utf8(disk.peek(name, 0, 1 << 20).unwrap()).unwrap();
    disk.files().iter().map(of_file).collect()
}

#[test]
fn a_file_in_the_place_of_the_folder_is_named_as_one() {
    let disk = SimDisk::new(1);
    drop(disk.create("audit").unwrap());
    let mut files = files(&disk, "n1", 1 << 20);
    files.add(b"line\n");
    let error = files.write().unwrap_err().to_string();
    assert!(error.contains("`audit`: it is a file"), "{error}");
    disk.unlink("audit").unwrap();
    files.write().unwrap();
    assert_eq!(contents(&disk), "line\n");
}

proptest! {
    #[test]
    fn any_text_stays_one_member_of_one_line(text in r#"[a"\\\n\r\x00{},:é\u{2028}]{0,12}"#) {
        let client = Client { protocol: Protocol::Http, address: Ipv4Addr::LOCALHOST.to_ipv6_mapped().into(), role: None };
        let tables = &[Resource::Table { keyspace: "k", table: &*text }, Resource::Keyspace("k"), Resource::AllKeyspaces];
        let time = Timestamp::from_micros(1).unwrap();
        let (mut queue, mut lines) = (Queue::default(), Vec::new());
        queue.push(&Line { time, node: "n1", client, access: Use::Read, tables, statement: &text }.encode(), Priority::Request).unwrap();
        queue.take(&mut lines);
        prop_assert_eq!(lines.iter().position(|byte| *byte == b'\n'), Some(lines.len() - 1));
        let expected = json!({
            "number": 1, "time": "1970-01-01T00:00:00.000001Z", "node": "n1", "role": null, "client": "127.0.0.1",
            "protocol": "http", "access": "read", "tables": [format!("k.{text}"), "k.*", "*"], "statement": text,
        });
        prop_assert_eq!(serde_json::from_slice::<Value>(&lines).unwrap(), expected);
    }
}

#[test]
fn the_batch_log_and_its_keyspace_stand_for_all_tables() {
    let client = Client { protocol: Protocol::Cql, address: Ipv4Addr::LOCALHOST.into(), role: None };
    let table = |table| Resource::Table { keyspace: "system_distributed", table };
    let tables = &[table("batches"), Resource::Keyspace("system_distributed"), table("other")];
    let line = Line { time: Timestamp::MIN, node: "n1", client, access: Use::Read, tables, statement: "" }.encode();
    assert_eq!(
        serde_json::from_slice::<Value>(&line).unwrap()["tables"],
        json!(["*", "*", "system_distributed.other"])
    );
}

#[test]
fn a_full_or_failing_queue_refuses_requests_and_takes_a_change_of_the_audit() {
    let (mut queue, line, change) = (Queue::default(), [b' '; 1_000], Priority::Change);
    queue.failure = Some("no space".into());
    assert_eq!(queue.push(&line, Priority::Request), Err("no space".into()));
    assert_eq!((queue.push(&line, change), queue.push(&line, Priority::Login)), (Ok(1), Ok(2)));
    queue.failure = None;
    let taken = std::iter::from_fn(|| queue.push(&line, Priority::Request).ok()).count();
    assert!((8_000..=limits::QUEUE_BYTES_MAX / 1_000).contains(&taken), "{taken}");
    assert!(queue.push(&line, Priority::Login).is_err() && queue.push(&line, change).is_ok());
    let mut lines = Vec::new();
    assert_eq!(queue.take(&mut lines), taken as u64 + 3);
    let last = String::from_utf8(lines).unwrap().lines().last().unwrap().to_owned();
    assert!(last.contains(&format!(":{},", taken + 4)), "a refusal takes no number, and a lost login does: {last}");
}

#[test]
fn rotation_keeps_the_newest_lines_within_the_bound_and_spares_other_files() {
    let disk = SimDisk::new(1);
    append(&mut files(&disk, "n1-2", 1_600), "other\n");
    for start in 0..3 {
        let mut files = files(&disk, "n1", 1_600);
        (0..200).for_each(|number| append(&mut files, &format!("{:09}\n", start * 200 + number)));
        assert!(!files.deleted.is_empty());
    }
    let all = contents(&disk);
    let numbers = Vec::from_iter(all.lines().filter_map(|line| line.parse::<u32>().ok()));
    assert!(all.contains("other") && (150..=160).contains(&numbers.len()), "{}", numbers.len());
    assert!(numbers.iter().rev().copied().eq((0..600).rev().take(numbers.len())));
}

#[test]
fn after_any_failure_every_line_is_on_the_disk_once() {
    for (fault, call) in [Fault::Io, Fault::Full].into_iter().flat_map(|fault| (0..50).map(move |call| (fault, call))) {
        let disk = SimDisk::new(1);
        let mut files = files(&disk, "n1", 64 << 10);
        disk.inject(Target::Any, call, fault);
        let lines = Vec::from_iter((0..9).map(|number| format!("{number:01500}\n")));
        for (number, line) in lines.iter().enumerate() {
            files.add(line.as_bytes());
            let mut attempt = || files.write().and_then(|()| if number % 4 == 0 { files.sync() } else { Ok(()) });
            attempt().or_else(|_| attempt()).unwrap();
        }
        assert!(contents(&disk.crash(Survivors::None)) == lines.concat(), "{fault:?} {call}");
    }
}

#[test]
fn a_file_that_was_moved_away_is_followed_by_a_new_one_and_synced_lines_outlive_a_power_loss() {
    let disk = SimDisk::new(1);
    let mut files = files(&disk, "n1", 1 << 20);
    append(&mut files, "first\n");
    disk.rename("audit/n1-0000000001.jsonl", "audit/away").unwrap();
    append(&mut files, "second\n");
    files.sync().unwrap();
    assert_eq!(Vec::from_iter(disk.files().into_iter().map(|it| it.0)), ["audit/away", "audit/n1-0000000002.jsonl"]);
    assert_eq!(contents(&disk.crash(Survivors::None)), "first\nsecond\n");
}

#[test]
fn a_queue_that_one_client_has_filled_takes_the_lines_of_another() {
    let (mut queue, line) = (Queue::default(), [b'{'; 1_000]);
    let mut push = |host: u8| {
        let priority = queue.priority_of([10, 0, 0, host].into(), None, line.len());
        queue.push(&line, priority).is_ok()
    };
    while push(1) {}
    assert!((0..100).all(|_| push(2) && !push(1)));
}
