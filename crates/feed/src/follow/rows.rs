//! Reads rows at quorum and with repair.
//!
//! The reads of one turn end before the next turn begins, and concurrent ones share no row. So the events of a row are in
//! the order of its reads.

use crate::{
    Feeds, limits,
    machine::{Part, Target},
};
use futures::future::join_all;
use kula_actor::{Lost, Reply};
use kula_coordinator::{
    CoordinatorError, Counted, KeyRead, Monotonic, ReadForm, ReplicaOutcome, ReplicaReport, RowSelection, Tombstones,
};
use kula_lattice::{Join, Partition, Slice};
use kula_resources::Grant;
use kula_schema::{Table, TableKind};
use kula_types::{ClusteringKey, Consistency, NodeId, Timestamp};
use std::{ops::Bound, sync::Arc, time::Duration};

/// The terms of one turn's reads.
pub(super) struct Reads {
    pub feeds: Feeds,
    pub table: Arc<Table>,
    pub level: Consistency,
    /// The node whose log named the rows; None in a snapshot.
    pub witness: Option<NodeId>,
    pub timeout: Duration,
}

/// The result of one read.
pub(super) struct Rows {
    pub partition: Partition,
    pub visible_at: Timestamp,
    pub next: Option<Bound<ClusteringKey>>,
    /// The nodes whose data the result is known to include.
    pub witnesses: Vec<NodeId>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Passing(String),
    /// The read has used up its time, perhaps because the row is very large.
    #[error("{why}")]
    Slow { why: String, timeout: Duration },
    /// The same read will fail until somebody changes the row.
    #[error("{0}")]
    Lasting(String),
}

/// Rows count against the node's memory from their arrival.
pub(super) type Answer = Result<(Rows, Grant), Failure>;

impl Failure {
    pub fn passing(why: impl ToString) -> Failure {
        Failure::Passing(why.to_string())
    }

    pub fn of_read(error: &CoordinatorError, took: Duration, timeout: Duration) -> Failure {
        match error {
            // An intact replica lets repair mend the damage. If a whole quorum has answered, the joined row itself is invalid.
            CoordinatorError::Damaged { need, acked, damaged, .. }
                if damaged >= need && !(1..*need).contains(acked) =>
            {
                Failure::Lasting(error.to_string())
            }
            _ if took >= timeout * 3 / 4 => Failure::Slow { why: error.to_string(), timeout },
            _ => Failure::passing(error),
        }
    }
}

impl Reads {
    /// Reads the first targets. One that has timed out before is read alone, and first without the witness. That tells a
    /// slow row from a slow node, which must neither hold up the other logs for long nor have the row given up.
    pub async fn of_all(mut self, mut targets: Vec<Target>) -> Vec<Answer> {
        let [shortest, ..] = limits::READ_TIMEOUTS;
        if self.timeout <= shortest || self.witness.is_none() {
            return self.together(targets).await;
        }
        targets.truncate(1);
        let (witness, began) = (self.witness.take(), self.feeds.mono());
        if let Some(Err(failure)) = self.together(targets.clone()).await.pop() {
            return vec![Err(failure)];
        }
        (self.witness, self.timeout) = (witness, (self.feeds.mono().since(began) * 3).clamp(shortest, self.timeout));
        self.together(targets).await.into_iter().map(|answer| answer.map_err(Failure::passing)).collect()
    }

    /// Reads the targets, the ranges after the single rows. The answers end with the first typed value of several pages.
    async fn together(&self, targets: Vec<Target>) -> Vec<Answer> {
        let (mut rows, mut ranges) = (Vec::new(), Vec::new());
        for target in &targets {
            if matches!(target.part, Part::Range(_)) { &mut ranges } else { &mut rows }.push(self.read(target, None));
        }
        let (mut rows, mut ranges) = (join_all(rows).await.into_iter(), join_all(ranges).await.into_iter());
        let mut answers = Vec::new();
        for target in &targets {
            match if matches!(target.part, Part::Range(_)) { ranges.next() } else { rows.next() } {
                Some(Ok((first, memory))) if self.lacks_pages(target, &first) => {
                    drop(rows);
                    answers.push(self.read_whole_value(target, first, memory).await);
                    break;
                }
                answer => answers.extend(answer),
            }
        }
        answers
    }

    /// Whether a read has ended before the whole of a single row or value.
    fn lacks_pages(&self, target: &Target, rows: &Rows) -> bool {
        let is_whole = !self.table.kind.is_typed() && !rows.partition.rows.is_empty();
        rows.next.is_some() && matches!(target.part, Part::Row(_)) && !is_whole
    }

    /// Reads the further elements of a set, a map or a cart.
    async fn read_whole_value(&self, target: &Target, mut whole: Rows, mut memory: Grant) -> Answer {
        // A small node must keep room for the next page, or that read would fail for ever.
        let room = memory.account().large_max().saturating_sub(2 * limits::BYTES_OF_A_READ);
        let bytes_max = limits::TYPED_VALUE_BYTES_MAX.min(room);
        while let Some(from) = whole.next.take() {
            let (rows, of_page) = self.read(target, Some(from)).await?;
            let bytes = of_page.bytes();
            drop(of_page);
            if memory.bytes() + bytes > bytes_max {
                let bound = if room < limits::TYPED_VALUE_BYTES_MAX { "this node's memory" } else { "an event" };
                let why = format!("its value takes more than the {} MiB that {bound} allows", bytes_max >> 20);
                return Err(Failure::Lasting(why));
            }
            memory.grow(bytes).map_err(Failure::passing)?;
            whole.witnesses.retain(|node| rows.witnesses.contains(node));
            whole.partition.join(rows.partition);
            whole.next = rows.next;
        }
        Ok((whole, memory))
    }

    /// Reads a target, or its part from a position on.
    async fn read(&self, target: &Target, from: Option<Bound<ClusteringKey>>) -> Answer {
        let (done, answer) = Reply::<Result<(Rows, Grant), CoordinatorError>>::pair();
        let account = self.feeds.node.registry.memory().http_answers.clone();
        let finish = move |rows: Result<Result<Rows, CoordinatorError>, Lost>| {
            let Ok(rows) = rows else { return };
            done.send(rows.and_then(|rows| {
                let memory = account.take(rows.partition.heap_bytes().min(account.large_max()))?;
                Ok((rows, memory))
            }));
        };
        let (table, level, witness, began) = (self.table.clone(), self.level, self.witness, self.feeds.mono());
        let form = if table.kind == TableKind::Causal {
            let rows = move |kula_coordinator::ReadAnswer { partition, visible_at, replicas, .. }| Rows {
                partition,
                visible_at,
                next: None,
                witnesses: witnesses(&replicas, level, witness),
            };
            let reply =
                Reply::new(move |answer: Result<Result<_, _>, Lost>| finish(answer.map(|answer| answer.map(rows))));
            ReadForm::Whole(reply)
        } else {
            let slices = match &target.part {
                Part::Row(_) if table.clustering.is_empty() => vec![Slice::all()],
                Part::Row(row) => vec![Slice::row(row.clone())],
                Part::Range(span) => vec![span.slice()],
                Part::Statics => Vec::new(),
            };
            let (rows_max, bytes_max, has_statics) =
                (limits::ROWS_OF_A_READ, limits::BYTES_OF_A_READ, slices.is_empty());
            let selection = RowSelection { slices, is_reverse: false, from, rows_max, bytes_max, has_statics };
            let rows = move |Counted { page, .. }| {
                let kula_coordinator::RowsAnswer { partition, visible_at, next, replicas, .. } = page;
                Rows { partition, visible_at, next, witnesses: witnesses(&replicas, level, witness) }
            };
            let reply =
                Reply::new(move |answer: Result<Result<_, _>, Lost>| finish(answer.map(|answer| answer.map(rows))));
            ReadForm::Rows(selection, reply)
        };
        let mut read = KeyRead::new(table, target.key.clone(), form, level, began.after(self.timeout));
        (read.monotonic, read.is_metered) = (Some(Monotonic::including(witness)), false);
        if matches!(target.part, Part::Range(_)) && witness.is_some() {
            read.tombstones = Tombstones::OfRanges;
        }
        self.feeds.coordinators.read_key(read);
        answer
            .await
            .map_err(Failure::passing)?
            .map_err(|error| Failure::of_read(&error, self.feeds.mono().since(began), self.timeout))
    }
}

/// The replicas whose answers a read has waited for.
fn witnesses(replicas: &[ReplicaReport], level: Consistency, witness: Option<NodeId>) -> Vec<NodeId> {
    let is_included = |report: &&ReplicaReport| match report.outcome {
        ReplicaOutcome::Refused(_) => false,
        ReplicaOutcome::Data | ReplicaOutcome::Digest | ReplicaOutcome::Applied if level == Consistency::All => true,
        _ => Some(report.node) == witness,
    };
    replicas.iter().filter(is_included).map(|report| report.node).collect()
}
