//! Seal rounds beside absent nodes: they must go on in the ranges whose replicas are all up, and in no others.

use super::{
    maintain::{BATCH_REPLAYED_WITHIN, ROUNDS},
    write,
};
use crate::{
    archive,
    drill::Drill,
    failure::{Outcome, wrong},
    model::{
        ring::{DATACENTRES, has_majority},
        schema::KEYSPACE,
    },
    world::{HANG, require, wait_within},
};
use std::collections::BTreeSet;

/// The data centres' partitions begin a few tokens apart.
const SHARE_TOLERANCE: f64 = 1e-6;

/// Lets rounds pass, so that the story goes on with held ranges. With an archive, a backup and a restore to a time follow.
/// Returns false if this outage lets no round end.
pub fn take_turn(drill: &mut Drill) -> Outcome<bool> {
    let down = drill.cluster.down();
    if !drill.is_sealed || down.is_empty() || !drill.has_tables() || !has_majority(&drill.cluster.names(), &down) {
        return Ok(false);
    }
    let is_live = |name: &String| drill.table(name).is_some();
    let (names, held) = (Vec::from_iter(drill.table_names().filter(is_live)), held_share(drill));
    if names.is_empty() || held > 1.0 - SHARE_TOLERANCE {
        return Ok(false);
    }
    drill.tell(format!("{ROUNDS} seal rounds pass, with {:.0} % of the tokens held", held * 100.0));
    let mut seen = vec![BTreeSet::new(); names.len()];
    let have_passed = || {
        let of_table = |(name, seen): (&String, &mut BTreeSet<String>)| {
            let view = drill.node().get(&format!("/v1/tombstone/{KEYSPACE}/{name}/any"))?;
            seen.insert(view["newest_sealed_until"].to_string());
            let is_right = (view["seal"]["held"][KEYSPACE].as_f64().unwrap_or(0.0) - held).abs() < SHARE_TOLERANCE;
            require(seen.len() as u64 > ROUNDS && is_right, format!("{name}: {view}"))
        };
        names.iter().zip(&mut seen).map(of_table).reduce(Result::and).unwrap()
    };
    if let Err(failure) = wait_within(BATCH_REPLAYED_WITHIN + HANG, "seal rounds", have_passed) {
        return wrong(format!("{down:?} must hold a share of {held}, and the other ranges must be sealed: {failure}"));
    }
    drill.count("waits for seal rounds beside absent nodes");
    write::burst(drill, &names[0], 3)?;
    drill.table_names().try_for_each(|name| drill.reader(&name).scan())?;
    if held > 0.0 {
        archive::restore_held(drill, &names[0])?;
    }
    Ok(true)
}

/// The share of the ring's partitions that have an absent replica in some data centre.
fn held_share(drill: &Drill) -> f64 {
    let (ring, down) = (drill.cluster.ring(), drill.cluster.down());
    let all = (0..DATACENTRES.len()).flat_map(|dc| ring.partitions(drill.replication(), dc).into_iter().enumerate());
    let held = BTreeSet::from_iter(all.filter(|(_, replicas)| !replicas.is_disjoint(&down)).map(|(index, _)| index));
    held.len() as f64 / ring.owners[0].len() as f64
}
