//! Conditional writes and serial reads. Each write deletes the one row of its partition, and inserts the next version's.
//!
//! An answer thus proves its place in the order without a search. Two rows are a delete that came undone, an old version is
//! a lost write, and one version from two operations is a condition with two winners.

use super::{CoordinatorAnswer, CoordinatorResult, DECIDED, Request, RowClients, failed, table};
use crate::{
    process::{Message, PaxosEvent},
    world::World,
};
use kula_coordinator::{Applied, Change, RowAction, RowChange};
use kula_lattice::Slice;
use kula_paxos::{Condition, Decide, Decided, Rows, Serial, State, Update};
use kula_types::{ClusteringKey, Consistency, PartitionKey};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub(super) const PARTITIONS: usize = 4;

/// A row, which has all this in its clustering key. A partition without rows is at version 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Version {
    number: usize,
    writer: usize,
}

/// A request under way.
struct OperationState {
    partition: usize,
    /// The latest version that was known when it began.
    least: usize,
    /// Replicas that must have its commit.
    need: usize,
}

#[derive(Default)]
pub(super) struct Conditions {
    going: BTreeMap<usize, OperationState>,
    /// For each partition: the writer of each version that an answer has shown.
    writers: [BTreeMap<usize, usize>; PARTITIONS],
    /// Operations that were answered "not applied".
    denied: BTreeSet<usize>,
    /// Partitions that have answered since the load ended.
    read_finally: BTreeSet<usize>,
    /// Partitions for which a request was made.
    asked: BTreeSet<usize>,
}

impl Version {
    fn row(self) -> ClusteringKey {
        ClusteringKey::copy_from(format!("{:06} {}", self.number, self.writer).as_bytes())
    }

    fn all_in(state: &State) -> Vec<Version> {
        let parse = |row: &[u8]| {
            let (number, writer) = str::from_utf8(row).ok()?.split_once(' ')?;
            Some(Version { number: number.parse().ok()?, writer: writer.parse().ok()? })
        };
        state.partition.view(state.visible_at, None).rows.iter().filter_map(|(row, _)| parse(row.as_bytes())).collect()
    }
}

impl Conditions {
    pub fn is_busy(&self) -> bool {
        !self.going.is_empty()
    }

    pub fn answered(&mut self, world: &mut World, number: usize, answer: CoordinatorResult<Decided>) {
        let Some(OperationState { partition, least, need }) = self.going.remove(&number) else { return };
        let decided = match answer {
            Ok(decided) => decided,
            Err(error) => {
                self.denied.extend(error.as_ref().filter(|error| error.applied() == Applied::No).map(|_| number));
                return failed(world, number, "conditions failed", error.as_ref());
            }
        };
        let rows = Version::all_in(&decided.before);
        world.trace.count("conditions decided");
        world.trace.line(world.now, || format!("op {number}: decided after {rows:?}"));
        self.read_finally.extend((number >= super::OWN_REQUESTS_FROM).then_some(partition));
        if let Some(update) = &decided.applied {
            let key = (table(world, DECIDED).id, key_of(partition));
            world.oracle.decided(number, &key, update, need);
        }
        if let Err(why) = self.judge(partition, least, &rows, decided.applied.map(|_| number)) {
            world.oracle.violated(format!("condition {number} {why}: {rows:?}"));
        }
    }

    fn judge(&mut self, partition: usize, least: usize, rows: &[Version], writer: Option<usize>) -> Result<(), String> {
        let before = rows.first().copied().unwrap_or_default();
        if rows.len() > 1 {
            return Err("sees a deleted row".into());
        }
        if before.number < least {
            return Err(format!("misses version {least}"));
        }
        let written = writer.map(|writer| Version { number: before.number + 1, writer });
        for Version { number, writer } in rows.iter().copied().chain(written) {
            let first = *self.writers[partition].entry(number).or_insert(writer);
            if first != writer {
                return Err(format!("shows that both {first} and {writer} have written version {number}"));
            }
            if self.denied.contains(&writer) {
                return Err(format!("sees operation {writer}, which was answered as not applied"));
            }
        }
        Ok(())
    }
}

impl RowClients {
    pub(super) fn decide(&mut self, world: &mut World, request: Request, partition: usize, writes: bool) {
        let Request { number, machine, within, .. } = request;
        if !world.plan.has_paxos() {
            return;
        }
        world.trace.line(world.now, || format!("op {number}: decide{partition} at n{}, writes: {writes}", machine + 1));
        let need = world.fewest_needed(machine, Consistency::Quorum);
        let least = self.conditions.writers[partition].keys().next_back().copied().unwrap_or(0);
        self.conditions.asked.insert(partition);
        self.conditions.going.insert(number, OperationState { partition, least, need });
        let evaluate = Box::new(move |state: &State| Some(next_version(state, number)));
        let (table, reply) = (table(world, DECIDED), self.reply(number, CoordinatorAnswer::Decided));
        world.step(machine, |process, step| {
            let decide = Decide {
                table,
                key: key_of(partition),
                serial: Serial::Global,
                rows: vec![Rows::deleted(Slice::all())],
                condition: writes.then_some(Condition { evaluate, bytes: 0, commit: Consistency::Quorum }),
                deadline: process.now().after(Duration::from_micros(within)),
                reply,
            };
            process.handle(Message::from(PaxosEvent::Decide(decide)), step);
        });
    }

    /// The keys that may have Paxos state, each with its keyspace.
    pub fn conditional_keys(&self, world: &World) -> Vec<(kula_types::Name, PartitionKey)> {
        self.conditions.asked.iter().map(|it| (table(world, DECIDED).keyspace.clone(), key_of(*it))).collect()
    }

    /// Reads the partitions that the checker has not read yet. Returns true if there are none.
    pub fn read_decided_finally(&mut self, world: &mut World, machine: usize) -> bool {
        let unread = Vec::from_iter((0..PARTITIONS).filter(|it| !self.conditions.read_finally.contains(it)));
        for partition in &unread {
            let request = self.own_request(machine, Consistency::Quorum);
            self.decide(world, request, *partition, false);
        }
        unread.is_empty()
    }
}

fn key_of(partition: usize) -> PartitionKey {
    PartitionKey::copy_from(format!("decide{partition}").as_bytes())
}

fn next_version(state: &State, writer: usize) -> Update {
    let last = Version::all_in(state).pop();
    let next = Version { number: last.unwrap_or_default().number + 1, writer };
    let delete = last.map(|last| RowAction::DeleteRow { clustering: last.row() });
    let actions = delete.into_iter().chain([RowAction::Insert { clustering: next.row(), cells: Vec::new() }]);
    Update { change: Change::Rows(actions.map(RowChange::new).collect()), ttl: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_winner_a_lost_version_and_a_deleted_row_are_violations() {
        let (mut conditions, first) = (Conditions::default(), Version { number: 1, writer: 7 });
        assert_eq!(conditions.judge(0, 0, &[], Some(7)).and(conditions.judge(0, 1, &[first], Some(8))), Ok(()));
        assert!(conditions.judge(0, 1, &[first], Some(9)).is_err());
        assert!(conditions.judge(0, 2, &[first], None).is_err());
        assert!(conditions.judge(0, 0, &[first, Version { number: 2, writer: 8 }], None).is_err());
    }
}
