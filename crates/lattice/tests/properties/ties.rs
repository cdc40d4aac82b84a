//! Property 10: writes to which clients gave one timestamp are decided as in Cassandra, in any order and beside other writes.

use bytes::Bytes;
use kula_lattice::{Body, Cell, CellId, Context, Join, Lww, Mutation, Partition, Row};
use kula_testkit::property;
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Horizon, Key, PartitionKey, TableId, Timestamp, Token};
use proptest::{collection::vec, option, prelude::*, sample::select};

const SECOND: i64 = 1_000_000;
const CELL: CellId = CellId::simple(ColumnId(1));

#[derive(Clone, Debug)]
struct Write {
    timestamp: i64,
    is_of_client: bool,
    expiry: Option<i64>,
    /// The value that is written; a delete has none.
    value: Option<&'static str>,
    actor: u64,
    epoch: u32,
}

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap()
}

fn write() -> impl Strategy<Value = Write> {
    let expiry = option::weighted(0.5, select(vec![SECOND, SECOND + 7, 1_000 * SECOND, 1_000 * SECOND + 7]));
    let value = option::weighted(0.9, select(vec!["", "1", "10", "9", "\u{e9}"]));
    (5i64..7, prop::bool::weighted(0.8), expiry, value, 0u64..3, 1u32..3).prop_map(
        |(timestamp, is_of_client, expiry, value, actor, epoch)| Write {
            timestamp,
            is_of_client,
            expiry,
            value,
            actor,
            epoch,
        },
    )
}

/// The delta of an `INSERT` or of a delete of its cell, with its rows encoded as a replica gets them.
fn delta(write: &Write, seq: u64) -> Partition {
    let (mid, ts) = (Dot::new(Actor(write.actor), write.epoch, seq).unwrap(), at(write.timestamp));
    let key = if write.is_of_client { Key::of_client(ts, mid, None) } else { Key::of(ts, mid) };
    let put = |value: &'static str| Cell::put(key, write.expiry.map(at), value.into());
    let row = match write.value {
        Some(value) => Row { marker: put("").lww, ..Row::of_cell(CELL, put(value)) },
        None => Row::of_cell(CELL, Cell { floor: Some(Key::delete_in(ts, write.epoch)), ..Cell::default() }),
    };
    let (delta, key) = (Partition::of_row(ClusteringKey::default(), row), PartitionKey::copy_from(b"k"));
    let mutation = Mutation { table: TableId([1; 16]), token: Token(0), key, mid, previous: 0, delta };
    Mutation::decode(&mutation.encode()).unwrap().delta
}

fn deltas(writes: &[Write]) -> Vec<Partition> {
    writes.iter().zip(1..).map(|(write, seq)| delta(write, seq)).collect()
}

fn joined(deltas: &[Partition]) -> Partition {
    let mut all = Partition::default();
    deltas.iter().for_each(|delta| all.join(delta.clone()));
    all
}

fn shown(state: &Partition, now: i64) -> Option<Bytes> {
    state.view_cell(&ClusteringKey::default(), &CELL, at(now), None).lww?.body.bytes().cloned()
}

fn value(state: &Partition) -> Option<Lww> {
    state.clone().normal(None).cell(&ClusteringKey::default(), &CELL)?.lww.clone()
}

proptest! {
    #![proptest_config(property())]

    #[test]
    fn the_winner_of_a_tie_is_cassandras(writes in vec(write(), 1..6), now in select(vec![0, 2 * SECOND])) {
        let writes = Vec::from_iter(writes.into_iter().map(|write| Write { is_of_client: true, ..write }));
        let winner = writes.iter().max_by_key(|it| (it.timestamp, it.value.is_none(), it.expiry.map(|exp| exp / SECOND), it.value));
        let expected = winner.filter(|it| it.expiry.is_none_or(|exp| exp > now)).and_then(|it| it.value);
        prop_assert_eq!(shown(&joined(&deltas(&writes)), now), expected.map(Bytes::from));
    }

    #[test]
    fn no_order_and_no_compaction_changes_what_a_tie_shows(
        (writes, order) in vec(write(), 1..6).prop_flat_map(|it| (Just(it.clone()), Just(Vec::from_iter(0..it.len())).prop_shuffle())),
        compacted: u8,
    ) {
        let (deltas, now, mut state) = (deltas(&writes), 700 * SECOND, Partition::default());
        for (step, at_delta) in order.into_iter().enumerate() {
            state.join(deltas[at_delta].clone());
            if compacted >> step & 1 == 1 {
                state.compact(Some(at(now)), None);
            }
        }
        let (state, whole) = (state.normal(None), joined(&deltas).normal(None));
        prop_assert_eq!(shown(&state, now), shown(&whole, now));
        if value(&whole).is_none_or(|it| it.exp.is_none_or(|exp| exp > at(now))) {
            prop_assert_eq!(value(&state), value(&whole));
        }
        // Neither replica looks as if it had lost a sealed value.
        let sealed = Horizon { epoch: 9, date: at(now) };
        prop_assert!(state.tombstones_for_stale(&whole, sealed).is_empty());
        prop_assert!(whole.tombstones_for_stale(&state, sealed).is_empty());
    }

    #[test]
    fn a_state_covers_a_context_only_if_its_write_would_change_nothing(writes in vec(write(), 2..6)) {
        let deltas = deltas(&writes);
        let (named, state) = (&deltas[0], joined(&deltas[1..]));
        let context = Context { dots: Vec::new(), lww: named.latest_key(&ClusteringKey::default(), &CELL) };
        prop_assert!(named.covers(&ClusteringKey::default(), &CELL, &context));
        if state.covers(&ClusteringKey::default(), &CELL, &context) {
            prop_assert_eq!(value(&joined(&deltas)), value(&state));
        }
    }

    #[test]
    fn a_healing_deletes_all_values_of_a_tie_in_whichever_order_they_meet_its_tombstone(writes in vec(write(), 1..5)) {
        let (deltas, sealed) = (deltas(&writes), Horizon { epoch: 9, date: at(700 * SECOND) });
        let stale = joined(&deltas).normal(None);
        let mut healed = stale.tombstones_for_stale(&Partition::default(), sealed);
        for delta in deltas {
            healed.join(delta);
            healed.compact(None, None);
        }
        prop_assert!(healed.view(at(0), None).rows.is_empty(), "{healed:?}");
        prop_assert!(value(&healed).is_none_or(|it| it.body == Body::STUB));
    }
}
