//! A member's search for unfinished batches in its copy of the batch log.

use super::meets_quorums;
use crate::{
    CompareError, limits,
    local::{Local, Priority},
    node::Node,
    seal::guests::ranges,
};
use futures::future::join_all;
use kula_lattice::Partition;
use kula_placement::{KeyspaceSettings, Ring};
use kula_replica::SchemaState;
use kula_schema::{BatchOutline, Table};
use kula_types::{DecoratedKey, Key, NodeId, TableId, Timestamp, Token, TokenSet, TokenSpan};
use kula_wire::verbs::{
    batches::{ListBatches, ListedBatches},
    replica::{Apply, Fence, Origin, Refused, ReplicaResult, Served},
    seal::Blocker,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

/// The slots that this node owns.
#[derive(Default)]
struct Slots {
    /// The date of each record, and the partitions that it changes.
    records: BTreeMap<DecoratedKey, (Timestamp, Vec<(TableId, Token)>)>,
    /// The tombstones that some owner may lack.
    clears: Vec<(DecoratedKey, Key)>,
}

/// Lists each record that this node has now, unless every quorum has an owner with the record's clear.
pub async fn answer(node: &Node, request: ListBatches) -> Result<ListedBatches, Blocker> {
    if node.schema_state.get() != SchemaState::Confirmed {
        return Err(Blocker::SchemaBehind);
    }
    let ring = node.ring();
    let ring_version = ring.version;
    let Some(log) = node.schema().batch_log() else {
        return Ok(ListedBatches {
            ring_version,
            has_log: false,
            unfinished: Vec::new(),
            unlisted: TokenSet::default(),
        });
    };
    let settings = ring.settings(&log.keyspace).ok_or(Blocker::OtherRing)?;
    let Slots { records, clears } = wait_for_records(node, &log).await?;
    let mut unfinished = Vec::from_iter(records.into_values().flat_map(|(_, changed)| changed));
    unfinished.sort_unstable();
    unfinished.dedup_by_key(|(table, token)| (*table, ring.partition(*token)));
    if unfinished.len() > limits::UNFINISHED_PARTITIONS_MAX {
        return Err(Blocker::Batches);
    }
    let mut unlisted = spread(node, (&ring, settings), &log, &clears).await;
    let (latest, known) = (node.ring(), ring_version.min(request.ring_version));
    if latest.version > known {
        unlisted.extend(ranges(&latest).filter(|range| latest.owned_since(range.last) > known));
    }
    Ok(ListedBatches { ring_version, has_log: true, unfinished, unlisted: unlisted.into_iter().collect() })
}

/// The slots once their present records are gone, or after `BATCH_WAIT`. Records that came meanwhile are left out.
async fn wait_for_records(node: &Node, log: &Table) -> Result<Slots, Blocker> {
    let until = node.now.get().after(limits::BATCH_WAIT);
    let (mut slots, mut pause) = (read(node, log).await?, limits::RETRY);
    while !slots.records.is_empty() && node.now.get() < until {
        node.sleep(pause.min(until.since(node.now.get()))).await;
        pause = (4 * pause).min(limits::SEAL_POLL_MAX);
        let later = read(node, log).await?;
        slots.records.retain(|slot, record| later.records.get(slot) == Some(record));
        slots.clears = later.clears;
    }
    Ok(slots)
}

async fn read(node: &Node, log: &Table) -> Result<Slots, Blocker> {
    let (ring, mut slots) = (node.ring(), Slots::default());
    let settings = ring.settings(&log.keyspace).ok_or(Blocker::OtherRing)?;
    let add = |key: DecoratedKey, slot: Partition| {
        // No clear reaches the leftovers of a range that has moved away.
        if !ring.owners(settings, key.token).owners.contains(&node.me) {
            return;
        }
        let is_everywhere = |clear: &Key| log.seal_at(key.token).agreed().is_some_and(|sealed| clear.is_below(sealed));
        slots.clears.extend(slot.floor.filter(|clear| !is_everywhere(clear)).map(|clear| (key.clone(), clear)));
        if let Some(BatchOutline { date, partitions }) = BatchOutline::in_slot(log, &slot) {
            slots
                .records
                .insert(key, (date, partitions.iter().map(|(table, key)| (*table, ring.token(key))).collect()));
        }
    };
    let local = Local { priority: Priority::Unmetered, ..Local::new(node, log) };
    local.for_each_partition(add).await.map_err(|_| Blocker::Busy)?;
    Ok(slots)
}

/// Sends the clears to the other owners, as a read repair does. Returns the tokens of those that too few have taken.
async fn spread(
    node: &Node,
    (ring, settings): (&Ring, &KeyspaceSettings),
    log: &Table,
    clears: &[(DecoratedKey, Key)],
) -> Vec<TokenSpan> {
    let mut by_peer = BTreeMap::<NodeId, Vec<usize>>::new();
    for (index, (slot, _)) in clears.iter().enumerate() {
        let peers = ring.owners(settings, slot.token).owners.into_iter().filter(|it| *it != node.me);
        peers.for_each(|peer| by_peer.entry(peer).or_default().push(index));
    }
    let taken = RefCell::new(BTreeSet::new());
    let is_spread = |index: usize| {
        let has_clear = |owner| owner == node.me || taken.borrow().contains(&(index, owner));
        meets_quorums(ring, settings, clears[index].0.token, &has_clear)
    };
    let send_all = async |peer: NodeId, mut indices: Vec<usize>| {
        // Each round begins at another clear, so that those for which its time is too short are not always the same.
        let first = usize::try_from(node.wall.get().micros().unsigned_abs() % indices.len() as u64).unwrap_or(0);
        indices.rotate_left(first);
        // One missing clear leaves its whole range unlisted, and the next round sends all of them again.
        let mut pause = limits::RETRY;
        loop {
            let mut again = Vec::new();
            for some in indices.chunks(limits::CLEARS_AT_ONCE) {
                let answers = join_all(some.iter().map(|index| send(node, ring, log, peer, &clears[*index]))).await;
                for (index, answer) in some.iter().zip(answers) {
                    match answer {
                        Ok(Ok(Served::Applied)) => drop(taken.borrow_mut().insert((*index, peer))),
                        Ok(Err(Refused::Overloaded { .. } | Refused::Expired | Refused::Behind))
                        | Err(CompareError::Silent | CompareError::Unreachable) => again.push(*index),
                        _ => {}
                    }
                }
            }
            again.retain(|index| !is_spread(*index));
            if again.is_empty() || (pause > limits::RECONNECT_PAUSE_MAX && !node.reaches(peer)) {
                break;
            }
            node.sleep(pause).await;
            pause = if again.len() < indices.len() { limits::RETRY } else { 2 * pause };
            indices = again;
        }
    };
    node.within(limits::CLEARS_TIME_MAX, join_all(by_peer.into_iter().map(|(peer, indices)| send_all(peer, indices))))
        .await;
    let tokens = clears.iter().map(|(slot, _)| slot.token).enumerate();
    tokens.filter(|(index, _)| !is_spread(*index)).map(|(_, it)| TokenSpan { first: it, last: it }).collect()
}

async fn send(
    node: &Node,
    ring: &Ring,
    log: &Table,
    peer: NodeId,
    (slot, clear): &(DecoratedKey, Key),
) -> Result<ReplicaResult, CompareError> {
    let rows = Partition { floor: Some(*clear), ..Partition::default() };
    let mutation = node.mutations(log.id, slot, rows).pop().ok_or(CompareError::Invalid)?.into();
    let fence = Fence { ring_version: ring.version, since: ring.owned_since(slot.token) };
    let origin = Origin::Comparison(log.seal_at(slot.token).version());
    Ok(node.ask(peer, &Apply { fence, token: slot.token, mutation, origin }).await?.answer)
}
