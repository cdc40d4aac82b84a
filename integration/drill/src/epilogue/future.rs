//! Conditional writes below tombstones with timestamps far in the future, which only some replicas have compacted away.

use super::{create_keyspace, list};
use crate::{
    actions::{maintain::BATCH_REPLAYED_WITHIN, outage},
    drill::Drill,
    failure::{Failure, Outcome, wrong},
    model::ring::{Names, has_majority},
    world::{HANG, require, wait_for, wait_within},
};
use kula_cql_protocol::protocol::Consistency;
use std::collections::BTreeSet;

const KEYS: usize = 4;
/// Seal rounds after which a delete and its grace have passed.
const ROUNDS: usize = 5;
/// The year 2100, nanoseconds, and the highest timestamp.
const TIMESTAMPS: [i64; 3] = [4_102_444_800_000_000, 1_800_000_000_000_000_000, i64::MAX];
/// The columns and the rows that a delete names.
const DELETES: [(&str, &str); 5] =
    [("", ""), ("", "AND c = 1"), ("", "AND c >= 1"), ("v", "AND c = 1"), ("m", "AND c = 1")];

pub fn run(drill: &mut Drill) -> Outcome {
    let replication = create_keyspace(drill, "ahead", [3, 0])?;
    drill.execute(
        "CREATE TABLE ahead.t (k int, c int, v int, m map<int, int>, PRIMARY KEY (k, c)) WITH gc_grace_seconds = 1",
    )?;
    // The other rows keep the SSTables from being compacted for their tombstones.
    drill.execute(&format!("UPDATE ahead.t SET v = 0 WHERE k IN ({}) AND c = 1", list(KEYS..KEYS + 500)))?;
    for key in 0..KEYS {
        let ((columns, rows), at) = (drill.dice.pick(&DELETES), drill.dice.pick(&TIMESTAMPS));
        drill.execute(&format!("DELETE {columns} FROM ahead.t USING TIMESTAMP {at} WHERE k = {key} {rows}"))?;
    }
    drill.succeed("flush ahead.t")?;
    let mut seen = [const { BTreeSet::new() }; KEYS];
    wait_within(BATCH_REPLAYED_WITHIN + HANG, "the purge", || {
        let of_key = |(key, seen): (usize, &mut BTreeSet<String>)| {
            let view = drill.node().get(&format!("/v1/tombstone/ahead/t/{key}"))?;
            seen.insert(view["sealed_until"].to_string());
            require(seen.len() > ROUNDS, view)
        };
        seen.iter_mut().enumerate().map(of_key).reduce(Result::and).unwrap()
    })?;
    let absent: Names = drill.dice.any(drill.cluster.names()).into_iter().collect();
    let can_spare = drill.cluster.ring().serves(replication, &absent) && has_majority(&drill.cluster.names(), &absent);
    if can_spare && drill.dice.percent(60) {
        outage::stop(drill, &absent)?;
    }
    for key in 0..KEYS {
        decide(drill, key)?;
    }
    let down = drill.cluster.down();
    outage::restart(drill, &down)?;
    drill.cluster.wait_agreed()?;
    let shown = |level| {
        drill.cluster.up().try_for_each(|node| {
            let select = format!("SELECT v, m[1] FROM ahead.t WHERE k IN ({})", list(0..KEYS));
            let rows = node.query(&select, level).map_err(|error| error.to_string())?;
            require(rows == [["1", "1"]; KEYS], format!("{} shows {rows:?}", node.name))
        })
    };
    let is_wrong = |failure: Failure| Failure::Wrong(failure.to_string());
    wait_for("every replica to show the decisions", || shown(Consistency::One)).map_err(is_wrong)?;
    shown(Consistency::All).map_err(Failure::Wrong)?;
    drill.count("conditions below tombstones from the future");
    drill.execute("DROP KEYSPACE ahead").map(drop)
}

/// The first client may have to ask again, and may then lose to itself. The second must lose to the first.
fn decide(drill: &mut Drill, key: usize) -> Outcome {
    for owner in [1, 2] {
        let insert = format!("INSERT INTO ahead.t (k, c, v, m) VALUES ({key}, 1, {owner}, {{1: 1}}) IF NOT EXISTS");
        drill.tell(format!("{}> {insert}", drill.node().name));
        let answer =
            wait_for(&insert, || drill.node().query(&insert, Consistency::Quorum).map_err(|error| error.to_string()))?;
        if owner == 2 && answer[0][0].eq_ignore_ascii_case("true") {
            return wrong(format!("two clients have won the key {key} of ahead.t"));
        }
    }
    Ok(())
}
