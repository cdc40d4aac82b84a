//! Cursors and messages: their bytes, which later releases must still read, and what they prove.

use crate::{
    Form,
    cursor::{Cursor, Scope},
    machine::{Members, Progress},
    verbs::{Definition, LogPage, NoPage, PageFacts, ReadLog},
};
use kula_clock::Random;
use kula_disk::log::Position;
use kula_placement::{Partitioner, Ring, RingContextKey, RingNode, Secret};
use kula_storage::engine::{ChangeLogStatus, ChangesFrom, LogPlace};
use kula_types::{ClusterId, NodeId, TableId, Timestamp, Token};
use kula_wire::Blob;

fn place() -> LogPlace {
    LogPlace::new(Position { segment: 2, offset: 8_192 }, 3)
}

fn table() -> Definition {
    Definition { id: TableId([4; 16]), since: Timestamp::from_micros(5).unwrap(), columns: 6, revision: 7 }
}

/// The progress of a feed that has its place in the log of a cluster's only node.
fn progress() -> (Progress, NodeId, ClusterId) {
    let (id, cluster) = (NodeId(Default::default()), ClusterId(Default::default()));
    let node =
        RingNode { id, name: "n1".into(), address: "n1:7000".into(), dc: "dc1".into(), rack: "r1".into(), weight: 1 };
    let key = RingContextKey { id: 1, secret: Secret::new([1; 32]), retired: None };
    let ring = Ring::alone(cluster, "test".into(), Partitioner::Murmur3, 16, node, key).unwrap();
    let mut progress = Progress::new(Members { ring: &ring, keyspaces: &["kv".parse().unwrap()], dc: None });
    progress.begin_at(id, place());
    (progress, id, cluster)
}

fn cursor() -> Cursor {
    let (progress, _, cluster) = progress();
    let (first_token, last_token, dc) = (Token(-1), Token(1), Some("dc1".into()));
    let scope = Scope { cluster, table: TableId([4; 16]), form: Form::Writes, first_token, last_token, dc };
    Cursor { scope, table: table(), snapshot: Some(Token(0)), places: progress.places().clone() }
}

#[test]
fn a_cursor_and_the_messages_keep_their_bytes() {
    fn hex(message: &impl serde::Serialize) -> String {
        kula_wire::encode(message).unwrap().iter().map(|byte| format!("{byte:02x}")).collect()
    }
    let (first_token, last_token, from) = (Token(-1), Token(1), ChangesFrom::After(place()));
    let read = ReadLog { reader: 1, has_finished: true, table: table(), first_token, last_token, from, bytes_max: 9 };
    let (last, head, time) = (place(), place(), Some(table().since));
    let about =
        PageFacts { last, head, time, has_hole: true, ring_version: 8, has_guests: false, handed_over: Some(7) };
    let answers = [Ok(LogPage { about, changes: vec![Blob("m".into())] }), Err(NoPage::OtherSchema), Err(NoPage::Busy)];
    insta::assert_snapshot!(
        [cursor().encode(), hex(&read), hex(&answers), hex(&ChangeLogStatus::default())].join("\n")
    );
}

#[test]
fn a_cursor_that_is_cut_or_changed_is_refused() {
    let (text, mut random) = (cursor().encode(), Random::new(1));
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
fn a_page_from_a_ring_that_the_feed_does_not_know_proves_nothing() {
    let ((mut progress, node, _), now) = (progress(), table().since);
    let (last, head, known) = (place(), place(), progress.places().ring_version());
    for (ring_version, until) in [(known + 1, None), (known, Some(now))] {
        let page =
            PageFacts { last, head, time: None, has_hole: false, ring_version, has_guests: false, handed_over: None };
        progress.sent(node, &page, now);
        assert_eq!(progress.prove(now).map(|proven| proven.until), until);
    }
}
