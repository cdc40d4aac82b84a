//! The handle through which front ends read and change typed values. Its requests run on the caller's thread.

use crate::{
    actor::{AddTogether, FoldActor, FoldCounters},
    apply::{Request, apply},
    cluster::{CellAt, Cluster, Target, cells},
    context::Context,
    error::CrdtError,
    fold::is_left_unfolded,
    limits,
    mint::Minter,
    operation::{Operation, type_of},
    together::{OpenAdditions, Sum, can_be_summed},
    value::{self, Page},
};
use kula_actor::{ActorRef, Reply};
use kula_coordinator::{
    Applied, Change, CoordinatorError, Coordinators, Delta, KeyRead, KeyWrite, ReadForm, RowSelection, RowsAnswer,
    RowsScan, ScanPosition, WriteAnswer,
};
use kula_kv::context::{good_keys, key_in_force};
use kula_lattice::{Partition, entry::EntryCell};
use kula_schema::Table;
use kula_types::{Consistency, Mono, PartitionKey, Timestamp, Token};
use serde_json::Value;
use std::{
    ops::Bound,
    sync::{Arc, Mutex, PoisonError},
};

/// The typed values of the cluster, through the coordinators of this node.
#[derive(Clone)]
pub struct Crdts {
    pub(crate) shared: Shared,
    pub(crate) folder: ActorRef<FoldActor>,
    pub(crate) open: Arc<OpenAdditions>,
}

/// The parts that requests and folds share.
#[derive(Clone)]
pub(crate) struct Shared {
    pub coordinators: Coordinators,
    /// Locked for one mint, and never across an await.
    pub minter: Arc<Mutex<Minter>>,
}

/// The level of a request, and the deadline of all its steps together.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub level: Consistency,
    pub deadline: Mono,
}

#[derive(Clone, Copy, Debug)]
pub struct PageQuery<'a> {
    /// `next` of the page before; of a set or cart also any element.
    pub after: Option<&'a str>,
    /// Most elements, 1 to `limits::PAGE_ELEMENTS_MAX`.
    pub limit: usize,
}

#[derive(Debug)]
pub struct ValueAnswer {
    pub page: Page,
    /// `page.context`, sealed.
    pub context: String,
    /// The rows of the page, and the owners that sent them.
    pub read: RowsAnswer,
}

/// Keys of a table in the order of their tokens.
#[derive(Debug)]
pub struct Listing {
    pub values: Vec<Listed>,
    /// The last key that was read; None at the end of the table.
    pub next: Option<PartitionKey>,
}

#[derive(Debug)]
pub struct Listed {
    pub key: PartitionKey,
    /// The first page of the key's value.
    pub page: Page,
}

/// A node's coordinators, for requests with one deadline.
pub(crate) struct TimedCluster<'a> {
    shared: &'a Shared,
    deadline: Mono,
    /// The ring's version from before the first request.
    ring_version: u64,
    /// As in `KeyWrite`.
    wants_reports: bool,
}

impl<'a> TimedCluster<'a> {
    pub fn new(shared: &'a Shared, deadline: Mono) -> Self {
        TimedCluster { shared, deadline, ring_version: shared.coordinators.ring().peek().version, wants_reports: true }
    }
}

impl Shared {
    /// Carries out a request. Returns its outcome, and the counters whose turn it is to be folded.
    pub async fn write(
        &self,
        request: &Request,
        deadline: Mono,
        wants_reports: bool,
    ) -> (Result<WriteAnswer, CrdtError>, Vec<CellAt>) {
        match apply(&TimedCluster { wants_reports, ..TimedCluster::new(self, deadline) }, request).await {
            Ok(written) => (Ok(written.answer), written.to_fold),
            Err(full @ CrdtError::TooManyAdditions { .. }) => {
                // A full counter takes no addition that could start its fold, and the refusal does not say which one it is.
                let counters = request.operation.added_cells().filter(|at| at.kind() == Some(EntryCell::Counter));
                (Err(full), counters.cloned().collect())
            }
            Err(error) => (Err(error), Vec::new()),
        }
    }
}

impl Crdts {
    /// The table of this name. Fails unless it is typed.
    pub fn table(&self, keyspace: &str, table: &str) -> Result<Arc<Table>, CrdtError> {
        let table =
            self.shared.coordinators.schema().peek().resolve(keyspace, table).map_err(CoordinatorError::from)?;
        type_of(&table).map(|_| table)
    }

    /// Carries out an operation. `context` is that of a read.
    pub async fn apply(
        &self,
        target: Target,
        operation: Operation,
        context: Option<&str>,
        idempotency_key: Option<&[u8]>,
        Options { level, deadline }: Options,
    ) -> Result<WriteAnswer, CrdtError> {
        let keys = || good_keys(&self.shared.coordinators.ring().peek(), self.shared.coordinators.clock().wall());
        let context = context.map(|text| Context::open(text, &target, &keys())).transpose()?;
        let op_id = idempotency_key.map(|key| operation.id(&target.table, key));
        self.carry_out(Request { target, operation, context, op_id, level }, deadline, true).await
    }

    /// The rest of `apply`. Without `wants_reports`, the answer may lack the list of replicas.
    pub async fn carry_out(
        &self,
        request: Request,
        deadline: Mono,
        wants_reports: bool,
    ) -> Result<WriteAnswer, CrdtError> {
        let alone = can_be_summed(&request).then(|| self.open.enter(&request));
        if matches!(alone, Some(None)) {
            let (reply, answer) = Reply::pair();
            let sum = Sum { request: request.clone(), deadline, replies: vec![reply] };
            if self.folder.try_tell(AddTogether(sum)).is_ok() {
                match answer.await.unwrap_or_else(|_| Err(lost().into())) {
                    // The sum has passed the bound of 64 bits, which this addition alone may not.
                    Err(CrdtError::Overflow { applied: Applied::No }) => {}
                    outcome => return outcome,
                }
            }
        }
        let (outcome, to_fold) = self.shared.write(&request, deadline, wants_reports).await;
        self.fold(&request.target, to_fold);
        outcome
    }

    /// Reads a page of a value.
    pub async fn read(
        &self,
        target: &Target,
        query: PageQuery<'_>,
        options: Options,
    ) -> Result<ValueAnswer, CrdtError> {
        let read = self.read_rows(target, query, options).await?;
        let page = value::page(&target.table, &read.partition, read.next.as_ref())?;
        let context = page.context.seal(target, &key_in_force(&self.shared.coordinators.ring().peek()));
        self.fold_what_was_read(target, &read.partition, read.visible_at);
        Ok(ValueAnswer { page, context, read })
    }

    /// Reads the entries of a page of a value, as `value::entries` shows them.
    pub async fn history(
        &self,
        target: &Target,
        query: PageQuery<'_>,
        options: Options,
    ) -> Result<(Vec<Value>, RowsAnswer), CrdtError> {
        let read = self.read_rows(target, query, options).await?;
        let nodes = kula_kv::Coordinators::of(&self.shared.coordinators.ring().peek());
        Ok((value::entries(&target.table, &read.partition, &nodes)?, read))
    }

    async fn read_rows(
        &self,
        target: &Target,
        query: PageQuery<'_>,
        options: Options,
    ) -> Result<RowsAnswer, CrdtError> {
        let cluster = TimedCluster::new(&self.shared, options.deadline);
        Ok(cluster.read(target, value::selection(query.after, query.limit), options.level).await?)
    }

    /// Lists the keys after `after` whose values are not empty, with at most `elements_max` elements in all.
    pub async fn list(
        &self,
        table: &Arc<Table>,
        after: Option<PartitionKey>,
        elements_max: usize,
        Options { level, deadline }: Options,
    ) -> Result<Listing, CrdtError> {
        let answer = ask(|reply| {
            let from = after.map_or(ScanPosition::From(Token::MIN), ScanPosition::After);
            let mut scan = RowsScan::new(Arc::clone(table), from, Token::MAX, level, deadline, reply);
            (scan.rows_max, scan.bytes_max) = (elements_max, limits::PAGE_BYTES_MAX);
            self.shared.coordinators.list_rows(scan);
        });
        let mut answer = answer.await?.page;
        let (next, mut rest) = match answer.next {
            None => (None, None),
            Some(ScanPosition::After(key)) => (Some(key), None),
            Some(ScanPosition::Within { key, from }) => (Some(key.clone()), Some((key, from))),
            Some(ScanPosition::From(_)) => {
                return Err(CoordinatorError::Timeout { need: 1, acked: 0, replicas: Vec::new() }.into());
            }
        };
        // The page may end within a key of which it has only found removed elements.
        if let Some((key, _)) =
            rest.as_ref().filter(|(key, _)| answer.entries.last().is_none_or(|last| last.key != *key))
        {
            let token = self.shared.coordinators.ring().peek().token(key);
            answer.entries.push(kula_coordinator::ScanEntry {
                key: key.clone(),
                token,
                partition: Partition::default(),
            });
        }
        let mut values = Vec::with_capacity(answer.entries.len());
        for entry in answer.entries {
            let from: Option<Bound<_>> = rest.take_if(|(key, _)| *key == entry.key).map(|(_, from)| from);
            let page = value::page(table, &entry.partition, from.as_ref())?;
            if !page.is_empty || page.next.is_some() {
                values.push(Listed { key: entry.key, page });
            }
        }
        Ok(Listing { values, next })
    }

    /// Starts the folds of the idle counters among these rows.
    pub fn fold_what_was_read(&self, target: &Target, rows: &Partition, now: Timestamp) {
        // The choice sends no request, so it needs no deadline.
        let cluster = TimedCluster::new(&self.shared, Mono::default());
        let due = cells(rows).filter(|(at, dots)| {
            at.kind() == Some(EntryCell::Counter) && is_left_unfolded(&cluster, dots, target, now)
        });
        let due: Vec<CellAt> = due.map(|(at, _)| at).collect();
        // Without a quorum these entries stay, and every read would start another fold.
        if !due.is_empty() && self.shared.coordinators.reaches_quorum(&target.table, &target.key) {
            self.fold(target, due);
        }
    }

    fn fold(&self, target: &Target, counters: Vec<CellAt>) {
        if !counters.is_empty() {
            // If the mailbox is full, a later addition or read asks again.
            drop(self.folder.tell(FoldCounters { target: target.clone(), counters }));
        }
    }
}

/// Sends one request. An answer that is lost with its coordinator is as unknown as one that comes too late.
async fn ask<T: Send + 'static>(send: impl FnOnce(Reply<Result<T, CoordinatorError>>)) -> Result<T, CoordinatorError> {
    let (reply, answer) = Reply::pair();
    send(reply);
    answer.await.unwrap_or_else(|_| Err(lost()))
}

fn lost() -> CoordinatorError {
    CoordinatorError::Timeout { need: 1, acked: 0, replicas: Vec::new() }
}

impl Cluster for TimedCluster<'_> {
    async fn read(
        &self,
        target: &Target,
        selection: RowSelection,
        consistency: Consistency,
    ) -> Result<RowsAnswer, CoordinatorError> {
        let (Target { table, key }, deadline) = (target.clone(), self.deadline);
        let read = |reply| KeyRead::new(table, key, ReadForm::Rows(selection, reply), consistency, deadline);
        Ok(ask(|reply| self.shared.coordinators.read_key(read(reply))).await?.page)
    }

    async fn write(
        &self,
        target: &Target,
        delta: Delta,
        consistency: Consistency,
    ) -> Result<WriteAnswer, CoordinatorError> {
        let (Target { table, key }, deadline) = (target.clone(), self.deadline);
        let change = Change::Delta(Box::new(delta));
        let send = |reply| {
            let mut write = KeyWrite::new(table, key, change, consistency, deadline, reply);
            (write.read_under, write.wants_reports) = (Some(self.ring_version), self.wants_reports);
            self.shared.coordinators.write_key(write);
        };
        ask(send).await
    }

    fn token(&self, key: &PartitionKey) -> Token {
        self.shared.coordinators.ring().peek().token(key)
    }

    fn reaches_quorum(&self, target: &Target) -> bool {
        self.shared.coordinators.reaches_quorum(&target.table, &target.key)
    }

    fn current(&self, table: &Arc<Table>) -> Arc<Table> {
        Arc::clone(self.shared.coordinators.schema().peek().current(table.id).unwrap_or(table))
    }

    fn now(&self) -> Timestamp {
        self.shared.coordinators.clock().wall()
    }

    fn with_minter<T>(&self, mint: impl FnOnce(&mut Minter) -> T) -> T {
        mint(&mut self.shared.minter.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
