//! Cursors and messages: their bytes, which later releases must still read, and what they prove.

use crate::{
    Form,
    cursor::{ArchiveCursor, Cursor, Scope, Unmarked},
    machine::{
        Progress,
        trail::{LogTrail, Partial, SentRange, Stretch, Tally, Trail},
    },
    verbs::{Definition, LogPage, NoPage, PageFacts, ReadPage, Tables, TimedPage, Wanted},
};
use kula_clock::Random;
use kula_disk::log::Position;
use kula_placement::{Partitioner, Ring, RingContextKey, RingFacts, RingNode, Secret};
use kula_storage::engine::{ChangeLogStatus, ChangesFrom, LogPlace};
use kula_types::{ClusterId, NodeId, TableId, Timestamp, Token};
use kula_wire::Blob;

fn place() -> LogPlace {
    LogPlace::new(Position { segment: 2, offset: 8_192 }, 3)
}

fn table() -> Definition {
    Definition { id: TableId([4; 16]), since: Timestamp::from_micros(5).unwrap(), columns: 6, revision: 7 }
}

fn ring(format: u8) -> Ring {
    let (id, cluster) = (NodeId(Default::default()), ClusterId(Default::default()));
    let node =
        RingNode { id, name: "n1".into(), address: "n1:7000".into(), dc: "dc1".into(), rack: "r1".into(), weight: 1 };
    let key = RingContextKey { id: 1, secret: Secret::new([1; 32]), retired: None };
    let ring = Ring::alone(cluster, "test".into(), Partitioner::Murmur3, 16, node, key).unwrap();
    let keyspaces = [("kv".parse().unwrap(), Default::default())].into();
    Ring::new(RingFacts { format, keyspaces, ..ring.facts().clone() }).unwrap()
}

/// The cursor of a feed that has its place in the log of a cluster's only node.
fn cursor() -> Cursor {
    let (ring, first_token, last_token, dc) = (ring(7), Token(-1), Token(1), Some("dc1".into()));
    let scope =
        Scope { cluster: ring.cluster, table: TableId([4; 16]), form: Form::Writes, first_token, last_token, dc };
    let mut progress = Progress::new(&scope.members(&ring, &"kv".parse().unwrap()), None, table().since);
    progress.begin_at(ring.nodes[0].id, place());
    Cursor {
        scope,
        table: table(),
        snapshot: Some(Token(0)),
        places: progress.places(),
        trail: trail(),
        unmarked: Unmarked::Unknown,
    }
}

fn trail() -> Trail {
    let (node, position, writes) = (NodeId(Default::default()), Blob("p".into()), Tally::of_write(9 << 64, 80));
    let newer = Some(Stretch { after: place(), writes });
    let heads = [(node, place())].into();
    Trail {
        logs: [(node, LogTrail { older: None, newer, begun: writes, is_unwitnessed: true })].into(),
        partials: vec![Partial { hash: u128::MAX, next: position.clone(), events: 2, only: Some(node) }],
        large: vec![3],
        ranges: vec![SentRange { partition: 4, from: position.clone(), to: None, heads, is_wide: true }],
        snapshot: Some((5, position)),
    }
}

#[test]
fn a_cursor_with_a_position_that_is_too_long_keeps_its_places() {
    let mut long = cursor();
    long.trail.partials[0].next = Blob(vec![1; 64 << 10].into());
    let Cursor { places, trail, .. } = Cursor::decode(&long.clone().encode(&ring(7))).unwrap();
    assert_eq!((places, trail.partials, trail.snapshot), (long.places, Vec::new(), long.trail.snapshot));
}

#[test]
fn a_cursor_and_the_messages_keep_their_bytes() {
    fn hex(message: &impl serde::Serialize) -> String {
        kula_wire::encode(message).unwrap().iter().map(|byte| format!("{byte:02x}")).collect()
    }
    let (first_token, last_token) = (Token(-1), Token(1));
    let wanted = Wanted { tables: Tables::One(table()), first_token, last_token };
    let (last, head, time) = (place(), place(), Some(table().since));
    let about =
        PageFacts { last, head, time, has_hole: true, ring_version: 8, has_guests: false, handed_over: Some(7) };
    let answers = [Ok(LogPage { about, changes: vec![Blob("m".into())] }), Err(NoPage::OtherSchema), Err(NoPage::Busy)];
    insta::assert_snapshot!([hex(&answers), hex(&ChangeLogStatus::default())].join("\n"));
    let from = ChangesFrom::Since { time: table().since, logged_from: time };
    let read = ReadPage { reader: 1, has_finished: true, wanted, from, bytes_max: 9, wait_ms: 900, until: time };
    let past = Some(kula_storage::engine::PastPage { until: table().since, is_last: true, whole_until: time });
    let answer = answers[0].clone().map(|page| TimedPage { page, settled: 8, waited_ms: 3, past });
    let lines = [cursor().encode(&ring(7)), archive_cursor().encode(), hex(&read), hex(&answer)];
    insta::assert_snapshot!("format_6", lines.join("\n"));
}

#[test]
fn a_cursor_of_format_8_tells_of_rows_without_a_marker() {
    let cursor = Cursor { unmarked: Unmarked::Sent { dropped_columns: 2 }, ..cursor() };
    let [new, old] = [8, 7].map(|format| cursor.clone().encode(&ring(format)));
    assert_eq!([&new, &old].map(|text| Cursor::decode(text).unwrap().unmarked), [cursor.unmarked, Unmarked::Unknown]);
    insta::assert_snapshot!(new);
}

#[test]
fn a_cursor_that_is_cut_or_changed_is_refused() {
    let (text, mut random) = (cursor().encode(&ring(7)), Random::new(1));
    assert_eq!(Cursor::decode(&text).unwrap(), cursor());
    for at in 0..text.len() {
        let mut changed = text.clone().into_bytes();
        changed[at] = *random.pick(b"AZaz09-_+/= ");
        let changed = String::from_utf8(changed).unwrap();
        assert!(
            Cursor::decode(&text[..at]).is_err() && (changed == text || Cursor::decode(&changed).is_err()),
            "{changed}"
        );
    }
}

#[test]
fn a_cursor_of_format_5_keeps_its_place() {
    let text = "ARAAAAAAAAAAAAAAAAAAAAAABAQEBAQEBAQEBAQEBAQEBAEBAgEDZGMxBAQEBAQEBAQEBAQEBAQEBAoGBwEAAQEQAAAAAAAAAAAAAAAAAAAAAAEC-wAgAwAAAAAAzPxdmQ";
    let Cursor { scope, table, snapshot, places, .. } = Cursor::decode(text).unwrap();
    assert_eq!((scope, table, snapshot), (cursor().scope, cursor().table, cursor().snapshot));
    let logs = |places| Vec::from_iter(Progress::resume(places).logs());
    assert_eq!(logs(places), logs(cursor().places));
}

fn archive_cursor() -> ArchiveCursor {
    let (Cursor { scope, places, .. }, tokens) = (cursor(), (Token::MIN, Token::MAX));
    let mut marks = crate::machine::ArchiveMarks::default();
    marks.note_lost_rows(table().id, table().since);
    ArchiveCursor { cluster: scope.cluster, since: table().since, tokens, places, marks }
}
