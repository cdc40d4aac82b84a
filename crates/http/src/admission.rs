//! The way of a request for data to the coordinators: past the limit of its partition, and through its client's turn.

use crate::{
    front::Front,
    problem::{Applied, Problem},
    translate,
};
use kula_kv::{Change, Found, Target};
use kula_operator::codes;
use kula_resources::{
    Demand, Kind, PartitionLimit, Sender, Turn,
    cost::{self, Extent},
};
use kula_schema::Table;
use kula_types::{Consistency, Mono, PartitionKey};

/// One request's claim to a turn.
#[derive(Clone)]
pub struct Admission<'a> {
    pub front: &'a Front,
    pub sender: Sender,
    pub level: Consistency,
    pub deadline: Mono,
}

impl<'a> Admission<'a> {
    pub async fn read(self, target: &Target) -> Result<Turn<'a>, Problem> {
        self.of_key(target, Kind::Read, None).await
    }

    pub async fn write(self, target: &Target, change: &Change) -> Result<Turn<'a>, Problem> {
        self.of_key(target, Kind::Write, Some(cost_of_change(change))).await
    }

    pub(crate) async fn of_key(self, target: &Target, kind: Kind, cost: Option<u64>) -> Result<Turn<'a>, Problem> {
        let table = self.table(&target.keyspace, &target.table);
        self.take(table.as_deref(), Some(&target.key), kind, cost).await
    }

    pub(crate) async fn scan(self, keyspace: &str, table: &str) -> Result<Turn<'a>, Problem> {
        let table = self.table(keyspace, table);
        self.take(table.as_deref(), None, Kind::Scan, None).await
    }

    /// A request for an unknown table goes on, and gets its error from `kv`.
    fn table(&self, keyspace: &str, table: &str) -> Option<std::sync::Arc<Table>> {
        self.front.keys.coordinators().schema().peek().resolve(keyspace, table).ok()
    }

    pub(crate) async fn take(
        self,
        table: Option<&Table>,
        key: Option<&PartitionKey>,
        kind: Kind,
        cost: Option<u64>,
    ) -> Result<Turn<'a>, Problem> {
        let (coordinators, id) = (self.front.keys.coordinators(), table.map(|table| table.id));
        if let Some(Err(limit)) = table.zip(key).map(|(table, key)| coordinators.admit_partition(table, key)) {
            coordinators.turns().count_refusal(self.sender, id);
            return Err(limit.into());
        }
        let mut turn = coordinators.turns().join(self.sender, Demand { table: id, kind, level: self.level, cost });
        if turn.must_wait() {
            // The box keeps the timer out of the state of every request.
            let waited = Box::pin(turn.wait(self.deadline.since(self.front.clock().mono()))).await;
            waited.map_err(|late| translate::overloaded(&late, Applied::No))?;
        }
        Ok(turn)
    }
}

/// Ends a turn with its request's outcome. `cost` is that of a read's answer.
pub fn end_turn<T, E: Into<Problem>>(
    mut turn: Turn<'_>,
    outcome: Result<T, E>,
    cost: impl FnOnce(&T) -> Option<u64>,
) -> Result<T, Problem> {
    let outcome = outcome.map_err(E::into);
    match &outcome {
        Ok(answer) => cost(answer).into_iter().for_each(|cost| turn.note_cost(cost)),
        Err(problem) if problem.code == &codes::OVERLOADED => turn.note_overload(),
        Err(_) => {}
    }
    outcome
}

pub(crate) fn cost_of_change(change: &Change) -> u64 {
    cost::of_write(1, if let Change::Put { value, .. } = change { value.len() } else { 0 })
}

pub fn cost_of_values<'v>(found: impl IntoIterator<Item = &'v Found>) -> u64 {
    let mut extent = Extent::default();
    for found in found {
        extent.partitions += 1;
        extent.bytes += match found {
            Found::Nothing => 0,
            Found::One(one) => one.value.len(),
            Found::Siblings { siblings, .. } => siblings.iter().map(|sibling| sibling.value.value.len()).sum(),
        };
    }
    cost::of_read(extent)
}

impl From<PartitionLimit> for Problem {
    fn from(limit: PartitionLimit) -> Problem {
        let problem = match limit.blocks() {
            true => {
                Problem::new(&codes::PARTITION_DENIED, limit.to_string(), "ask an operator to unblock the partition")
            }
            false => Problem::new(&codes::PARTITION_RATE, limit.to_string(), "ask for this key less often").retry(),
        };
        problem.applied(Applied::No)
    }
}
