//! The choice between copying SSTables and comparing rows, and the progress that an operator sees.

use super::cluster::Cluster;
use bytes::Bytes;
use kula_storage::engine::Incomplete;
use kula_streaming::sstables::{Copied, PieceRules};
use kula_wire::{
    Verb, decode, encode,
    verbs::sstables::{AskSizes, Sizes, TableSizes},
};
use std::time::Duration;

const WHILE: Duration = Duration::from_secs(30);
const SSTABLES_FROM: u64 = 1 << 20;

/// The first member is emptied. The others claim so many bytes in each of 16 ring partitions, after `unanswered` questions.
fn emptied(members: usize, bytes_each: u64, mut unanswered: u32) -> Cluster {
    let mut cluster = Cluster::new(members, 3);
    let mut later = cluster.ring.facts().clone();
    later.version += 1;
    cluster.ring = kula_placement::Ring::new(later).unwrap().into();
    cluster.restart(0, Incomplete::Everything);
    cluster.members[0].machine.copy_by(Some(PieceRules { sstables_from: SSTABLES_FROM, shards: 1, threads: 2 }));
    let table = cluster.table;
    for member in &mut cluster.members[1..] {
        member.lie = Some(Box::new(move |verb, body| {
            let ask: AskSizes = decode(body).ok().filter(|_| verb == AskSizes::CODE)?;
            if let Some(left) = unanswered.checked_sub(1) {
                unanswered = left;
                return Some(Bytes::new());
            }
            let ranges = (0..).zip(&ask.ranges).map(|(at, _)| (at, bytes_each)).collect();
            encode(&Sizes { tables: vec![TableSizes { table, ranges }] }).ok()
        }));
    }
    cluster.run_for(WHILE);
    cluster
}

#[test]
fn a_healing_that_has_missed_the_sizes_asks_again_and_shows_its_progress_while_it_copies() {
    for unanswered in 0..4 {
        let mut cluster = emptied(3, SSTABLES_FROM, unanswered);
        let machine = &cluster.members[0].machine;
        assert_eq!(machine.healing(cluster.now).map(|it| it.bytes_total), Some(16 * SSTABLES_FROM), "{unanswered}");
        assert!(machine.incomplete().cause.ends_with("sending them"), "{}", machine.incomplete().cause);
        assert_eq!(cluster.members[1].read_keys, 0);
        assert!(cluster.pieces.iter().all(|(piece, _)| piece.ring_version == cluster.ring.version));
        cluster.pieces.drain(..).for_each(|(_, reply)| reply.send(Ok(Copied::default())));
        cluster.run_for(WHILE);
        let machine = &cluster.members[0].machine;
        assert!(machine.incomplete().partitions.is_empty() && machine.healing(cluster.now).is_none());
    }
}

#[test]
fn a_table_that_is_small_for_each_set_of_owners_is_compared() {
    let cluster = emptied(4, SSTABLES_FROM / 10, 0);
    assert!(cluster.pieces.is_empty() && cluster.members[0].machine.incomplete().partitions.is_empty());
}
