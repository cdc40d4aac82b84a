//! Requests to the coordinators on behalf of one statement, each with the statement's level and a deadline of its own.

use super::{
    conditional::serial_of,
    connection::Connection,
    failure::{self, Failure},
    limits,
    trace::Trace,
};
use crate::{
    batch_log::{self, Durability, Fixed},
    definitions,
    modify::{MergingWrite, PartitionWrite},
    protocol::{self, ErrorMessage},
    select::{Reader, RowScan, RowSearch},
    system::{Named, SystemRow},
};
use kula_actor::{Lost, Pending, Reply};
use kula_coordinator::{
    AnswerCost, Cancellation, CellChange, Change, ClientDate, CoordinatorError, Coordinators, Counted, IndexSearch,
    Isolation, KeyRead, KeyWrite, KeysScan, ReadAnswer, ReadForm, RowAction, RowSelection, RowsAnswer, RowsScan,
    ScanAnswer, ScanPosition, ScanRowsAnswer, SearchAnswer, Tombstones,
};
use kula_crdt::{Request, Target};
use kula_resources::{Kind, cost};
use kula_schema::{BatchOutline, Table};
use kula_types::{Consistency, Mono, PartitionKey, Timestamp};
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
    time::Duration,
};

/// The tombstones that the reads of a page have passed.
#[derive(Default)]
pub struct TombstoneCount {
    /// The count since `Reader::forget_tombstones`, by which the page may fail.
    present: Cell<usize>,
    /// The highest of the page's counts, of which the client is warned.
    pub highest: Cell<usize>,
}

#[derive(Clone, Copy)]
pub struct Cluster<'a> {
    pub connection: &'a Connection,
    /// The client's request; None for those that the node makes for itself.
    pub request: Option<&'a super::request::Request>,
    /// The level as the client named it, for errors.
    pub consistency: protocol::Consistency,
    pub level: Consistency,
    /// The driver's time of the request.
    pub date: Option<Timestamp>,
    /// The time at which the client wants lifetimes to be judged.
    pub now: Option<Timestamp>,
    pub trace: Option<&'a Trace>,
    /// The memory of the page; None unless a page of a `SELECT` is read.
    pub page_memory: Option<&'a RefCell<Option<kula_resources::Grant>>>,
    /// As in `Reader::set_together`; None unless a page of a `SELECT` is read.
    pub are_together: Option<&'a Cell<bool>>,
    /// The tombstones that the page's reads pass; None unless a page of a `SELECT` is read.
    pub tombstones: Option<&'a TombstoneCount>,
    /// The end of `USING TIMEOUT`, which is the deadline of all requests of the statement.
    pub until: Option<Mono>,
    /// The end of the statement's time limit, which no deadline passes.
    pub time_limit: Option<Mono>,
    /// The flag of a `SELECT` that an operator can cancel.
    pub cancellation: Option<&'a Cancellation>,
}

type CoordinatorReply<T> = Reply<Result<T, CoordinatorError>>;

impl<'a> Cluster<'a> {
    /// For requests that the node makes for itself.
    pub fn internal(connection: &'a Connection, consistency: protocol::Consistency) -> Cluster<'a> {
        let level = consistency.level().unwrap_or(Consistency::Quorum);
        Cluster {
            connection,
            consistency,
            level,
            date: None,
            now: None,
            trace: None,
            page_memory: None,
            are_together: None,
            tombstones: None,
            until: None,
            time_limit: None,
            request: None,
            cancellation: None,
        }
    }

    pub fn coordinators(&self) -> &'a Coordinators {
        &self.connection.shared.parts.coordinators
    }

    /// The deadline of a request that begins now. `timeout` is the node's.
    pub(super) fn deadline(&self, timeout: Duration) -> Mono {
        let deadline = self.until.unwrap_or_else(|| self.coordinators().clock().mono().after(timeout));
        self.time_limit.map_or(deadline, |limit| limit.min(deadline))
    }

    fn tombstones(&self) -> Tombstones {
        if self.tombstones.is_some() { Tombstones::Counted } else { Tombstones::Dropped }
    }

    /// Adds the tombstones of an answer to those of the statement.
    fn count<T>(&self, answer: &Counted<T>) {
        if let Some(TombstoneCount { present, highest }) = self.tombstones {
            present.set(present.get() + answer.tombstones);
            highest.set(highest.get().max(present.get()));
        }
    }

    fn cancellation(&self) -> Cancellation {
        self.cancellation.cloned().unwrap_or_default()
    }

    /// Refuses a further read once `USING TIMEOUT` or the time limit has run out.
    pub(super) fn check_time(&self) -> Result<(), Failure> {
        if self.is_past(self.time_limit) {
            return Err(Failure::PastTimeLimit);
        }
        if self.is_past(self.until) { Err(Failure::OutOfTime) } else { Ok(()) }
    }

    fn is_past(&self, end: Option<Mono>) -> bool {
        end.is_some_and(|end| self.coordinators().clock().mono() >= end)
    }

    /// Refuses a page that has passed too many tombstones. As in Cassandra, that is a read failure for any role.
    pub(super) fn check_tombstones(&self) -> Result<(), ErrorMessage> {
        let Some(breach) = self.too_many_tombstones() else { return Ok(()) };
        self.request.inspect(|request| drop(request.report(&breach)));
        let replicas = protocol::ReplicaCount { consistency: self.consistency, received: 0, required: 1 };
        let kind = protocol::ErrorKind::ReadFailure { replicas, failures: Vec::new(), has_data: false };
        Err(failure::error(kind, breach, &kula_operator::codes::GUARDRAIL))
    }

    fn too_many_tombstones(&self) -> Option<crate::guardrails::Breach> {
        let count = self.tombstones.map(|count| count.present.get()).filter(|count| *count > 0)?;
        self.connection.shared.parts.guardrails.peek().of_tombstones(count)
    }

    /// The driver's timestamp, unless the table ignores it.
    pub fn date_for(&self, table: &Table) -> Option<Timestamp> {
        self.date.filter(|_| table.takes_timestamps() && !table.options.ignores_request_timestamps())
    }

    pub(crate) fn write_at(
        &self,
        write: PartitionWrite,
        consistency: Consistency,
    ) -> impl Future<Output = Result<(), Failure>> {
        let timestamp = self.date_for(&write.table).map(ClientDate::OfRequest);
        self.write_dated(write, consistency, timestamp, None)
    }

    async fn write_dated(
        &self,
        write: PartitionWrite,
        consistency: Consistency,
        timestamp: Option<ClientDate>,
        of_batch: Option<Fixed>,
    ) -> Result<(), Failure> {
        let cost = cost::of_write(write.changes.len(), write.bytes());
        let PartitionWrite { table, key, changes } = write;
        let change = Change::Rows(changes);
        let traced = self.trace.map(|trace| (trace, table.clone()));
        let send = |deadline, reply| {
            let mut write = KeyWrite::new(table, key, change, consistency, deadline, reply);
            (write.timestamp, write.wants_reports) = (timestamp, self.trace.is_some());
            (write.batch_timestamp, write.epoch) = of_batch.map_or((None, None), |it| (Some(it.date), it.epoch));
            self.coordinators().write_key(write);
        };
        let answer = self.ask(Kind::Write, cost, self.coordinators().write_timeout(), send).await;
        if let Some((trace, table)) = traced {
            trace.note("write", &table, answer.as_ref().map(|answer| (answer.timing, &answer.replicas[..])));
        }
        answer.map(drop)
    }

    /// The driver's time plays no part: two additions with one date are two additions.
    pub(crate) async fn write_merging(&self, target: Target, write: MergingWrite) -> Result<(), Failure> {
        let MergingWrite { deletes: changes, operation } = write;
        let has_deletes = !changes.is_empty();
        if has_deletes {
            let deletes = PartitionWrite { table: target.table.clone(), key: target.key.clone(), changes };
            Box::pin(Cluster { date: None, ..*self }.delete_counters(deletes)).await?;
        }
        let admitted = self.admit(Kind::Write, Some(1), self.coordinators().write_timeout()).await;
        let mut admitted = admitted.map_err(|failure| if has_deletes { failure.after_a_write() } else { failure })?;
        let deadline = self.deadline(self.coordinators().write_timeout());
        let traced = self.trace.map(|trace| (trace, target.table.clone()));
        let request = Request { target, operation, context: None, op_id: None, level: self.level };
        let answer = self.connection.shared.parts.crdts.carry_out(request, deadline, traced.is_some()).await;
        let answer =
            answer.map_err(|error| self.or_time_limit(if has_deletes { error.after_a_write() } else { error }.into()));
        admitted.note(&answer, |_| None);
        if let Some((trace, table)) = traced {
            trace.note("write", &table, answer.as_ref().map(|answer| (answer.timing, &answer.replicas[..])));
        }
        answer.map(drop)
    }

    /// A fold reads a quorum, and writes the total anew. So a delete must reach a quorum too, or the old total could return.
    async fn delete_counters(&self, write: PartitionWrite) -> Result<(), Failure> {
        use Consistency::{All, Any, EachQuorum, One, Quorum};
        let is_put = |cell: &CellChange| matches!(cell, CellChange::Put { .. });
        let has_only_scales = (write.changes.iter())
            .all(|change| matches!(&change.action, RowAction::Update { cells, .. } if cells.iter().all(is_put)));
        match self.level {
            level if has_only_scales || matches!(level, Quorum | EachQuorum | All) => self.write_at(write, level).await,
            Any | One => self.write_at(write, Quorum).await,
            // A quorum of all replicas may have fewer in this data centre than the client's level asks for.
            level => {
                self.write_at(write.clone(), Quorum).await?;
                self.write_at(write, level).await.map_err(Failure::after_a_write)
            }
        }
    }

    /// Sends one request once its client has a turn. The deadline counts from then.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        kind: Kind,
        cost: u64,
        timeout: Duration,
        send: impl FnOnce(Mono, CoordinatorReply<T>),
    ) -> Result<T, Failure> {
        let mut admitted = self.admit(kind, Some(cost), timeout).await?;
        let answer = self.received(self.send(timeout, send).await);
        admitted.note(&answer, |_| None);
        answer
    }

    #[inline]
    fn send<T: Send + 'static>(
        &self,
        timeout: Duration,
        send: impl FnOnce(Mono, CoordinatorReply<T>),
    ) -> Pending<Result<T, CoordinatorError>> {
        let (reply, answer) = Reply::pair();
        send(self.deadline(timeout), reply);
        answer
    }

    #[inline]
    fn received<T>(&self, answer: Result<Result<T, CoordinatorError>, Lost>) -> Result<T, Failure> {
        answer.map_err(|_| Failure::Lost)?.map_err(|error| self.or_time_limit(error.into()))
    }

    /// As `ask`, unless nobody waits for the rows any more. Without a `cost`, that of the answer counts.
    async fn read<T: AnswerCost + Send + 'static>(
        &self,
        kind: Kind,
        cost: Option<u64>,
        send: impl FnOnce(Mono, CoordinatorReply<T>),
    ) -> Result<T, Failure> {
        // The client may leave while its read waits for a turn.
        let mut admitted = self.admit(kind, cost, self.coordinators().read_timeout()).await?;
        if self.connection.is_closed.get() {
            return Err(Failure::ClientGone);
        }
        self.check_time()?;
        let answer = self.received(self.send(self.coordinators().read_timeout(), send).await);
        admitted.note(&answer, |answer| cost.is_none().then(|| answer.cost()));
        answer
    }

    /// Reads a page of a scan. With `is_of_own_copy`, the scan lists only this node's data.
    pub(super) async fn list_rows(
        &self,
        table: &Arc<Table>,
        scan: RowScan,
        (columns, isolation): (Option<&kula_lattice::Columns>, Isolation),
        is_of_own_copy: bool,
    ) -> Result<Counted<ScanRowsAnswer>, ErrorMessage> {
        let RowScan { from, through, rows_max, rows_of_partition_max, bytes_max, has_statics } = scan;
        let send = |deadline, reply| {
            let mut scan = RowsScan::new(table.clone(), from, through, self.level, deadline, reply);
            (scan.rows_max, scan.rows_of_partition_max) = (rows_max, rows_of_partition_max);
            (scan.bytes_max, scan.has_statics) = (bytes_max, has_statics);
            (scan.tombstones, scan.is_of_own_copy) = (self.tombstones(), is_of_own_copy);
            (scan.columns, scan.isolation, scan.cancellation) = (columns.cloned(), isolation, self.cancellation());
            self.coordinators().list_rows(scan);
        };
        let answer = self.read(Kind::Scan, None, send).await;
        if let Some(trace) = self.trace {
            trace.note("scan", table, answer.as_ref().map(|answer| (answer.page.timing, &[][..])));
        }
        let mut answer = answer.map_err(|failure| self.failed(&failure))?;
        self.count(&answer);
        self.check_tombstones()?;
        answer.page.visible_at = self.visible_at(answer.page.visible_at);
        Ok(answer)
    }

    fn failed(&self, failure: &Failure) -> ErrorMessage {
        self.or_time_limit(failure.clone()).of_read(self.consistency)
    }

    /// Names the time limit if that has ended a wait. A driver would answer *overloaded* with the same statement at the next node.
    #[cold]
    pub(super) fn or_time_limit(&self, failure: Failure) -> Failure {
        use CoordinatorError::{Overloaded, Timeout};
        let is_of_a_wait = matches!(failure, Failure::Coordinator(Timeout { .. } | Overloaded { .. }));
        if is_of_a_wait && self.is_past(self.time_limit) { Failure::PastTimeLimit } else { failure }
    }

    /// Values that have expired at the coordinator are not sent, so a client's time counts only if it is later.
    fn visible_at(&self, of_coordinator: Timestamp) -> Timestamp {
        self.now.map_or(of_coordinator, |now| now.max(of_coordinator))
    }
}

impl batch_log::Cluster for Cluster<'_> {
    type Error = Failure;

    fn epoch_at(&self, table: &Table, key: &PartitionKey) -> u32 {
        let (ring, schema) = (self.coordinators().ring().peek(), self.coordinators().schema().peek());
        let table = schema.current(table.id).map_or(table, |table| table);
        table.seal_at(ring.token(key)).epoch()
    }

    fn has_ended(&self, table: &Table) -> bool {
        self.coordinators().schema().peek().is_dropped(table.id) && self.coordinators().ring().peek().archives_batches()
    }

    fn is_local(&self, table: &Table) -> bool {
        self.coordinators().has_local_replicas(table)
    }

    /// A scan asks the replicas that the search has asked, so it finds a record that only one of them has.
    async fn read_slot(&self, log: &Arc<Table>, slot: &PartitionKey) -> Result<Option<Timestamp>, Failure> {
        let token = self.coordinators().ring().peek().token(slot);
        let send = |deadline, reply| {
            let (from, level) = (ScanPosition::From(token), Consistency::LocalQuorum);
            self.coordinators().list_rows(RowsScan::new(log.clone(), from, token, level, deadline, reply));
        };
        let page: ScanRowsAnswer =
            self.ask(Kind::Scan, cost::RANGES, self.coordinators().read_timeout(), send).await?.page;
        let entry = page.entries.iter().find(|entry| entry.key == *slot);
        Ok(entry.and_then(|entry| BatchOutline::in_slot(log, &entry.partition)).map(|record| record.date))
    }

    async fn write(&self, write: PartitionWrite, durability: Durability, fixed: Fixed) -> Result<(), Failure> {
        // Each change of a logged batch has its date already.
        if durability == Durability::OfRequest {
            return self.write_dated(write, self.level, None, Some(fixed)).await;
        }
        if self.coordinators().schema().peek().batch_log().is_none_or(|log| log.id != write.table.id) {
            return Box::pin(self.replay(write, fixed)).await;
        }
        // Data centres that are cut off from each other go on, and so does a batch whose own level can be met.
        let each = (durability == Durability::EachQuorum).then_some(Consistency::EachQuorum);
        for level in each.into_iter().chain([Consistency::LocalQuorum]) {
            match self.write_dated(write.clone(), level, None, Some(fixed)).await {
                Err(failure) if is_unavailable(&failure) => {}
                outcome => return outcome,
            }
        }
        self.write_dated(write, self.level, None, Some(fixed)).await
    }
}

impl Cluster<'_> {
    /// Writes a part of a batch that a finder has found, to a quorum of this data centre or else of all replicas.
    async fn replay(&self, write: PartitionWrite, fixed: Fixed) -> Result<(), Failure> {
        let at = async |level| match self.write_dated(write.clone(), level, None, Some(fixed)).await {
            // The batch would stay half applied, and hold up the seal of its partitions.
            Err(Failure::Coordinator(CoordinatorError::RowTooLarge { .. })) => {
                let timestamp = write.changes.iter().find_map(|change| change.timestamp).map(ClientDate::OfReplay);
                self.write_dated(write.clone(), level, timestamp, Some(fixed)).await
            }
            outcome => outcome,
        };
        let mut outcome = at(Consistency::LocalQuorum).await;
        if kula_fault::DrillMutant::ReplayStaysLocal.is_planted() {
            return outcome;
        }
        if outcome.as_ref().is_err_and(is_unavailable) {
            outcome = at(Consistency::Quorum).await;
        }
        // The record stays until a quorum has the part, but readers at a low level need not wait for that.
        if outcome.as_ref().is_err_and(is_unavailable) {
            at(Consistency::One).await?;
        }
        outcome
    }
}

fn is_unavailable(failure: &Failure) -> bool {
    matches!(failure, Failure::Coordinator(CoordinatorError::Unavailable { .. }))
}

impl Reader for Cluster<'_> {
    type Error = ErrorMessage;

    fn is_serial(&self) -> bool {
        serial_of(self.consistency).is_some()
    }

    fn takes_short_pages(&self) -> bool {
        self.connection.is_of_kula.get() || self.connection.shared.has_short_pages()
    }

    fn page_bytes_max(&self) -> usize {
        self.connection.shared.page_bytes_max
    }

    fn check_extent(&self, extent: crate::guardrails::PageExtent) -> Result<(), ErrorMessage> {
        self.guard(|guardrails| guardrails.of_page(extent))
    }

    fn hold(&self, bytes: usize) -> Result<(), ErrorMessage> {
        let Some(memory) = self.page_memory.filter(|_| bytes > kula_resources::limits::UNCOUNTED_BYTES) else {
            return Ok(());
        };
        let mut memory = memory.borrow_mut();
        let grant = memory.get_or_insert_with(|| self.connection.shared.pages.empty_grant(kula_resources::Size::Small));
        let more = bytes.saturating_sub(grant.bytes());
        let grown = if more == 0 { Ok(()) } else { grant.grow(more) };
        self.request.filter(|_| grown.is_err()).inspect(|request| request.count_refusal());
        grown.map_err(|full| self.failed(&Failure::TooManyLargePages(full)))
    }

    fn set_together(&self, are_together: bool) {
        self.are_together.inspect(|cell| cell.set(are_together));
    }

    async fn has_crowded_itself(&self, error: &ErrorMessage) -> bool {
        let is_held_back = self.request.is_some_and(|request| request.is_held_back.get());
        let is_overloaded = error.kind == crate::protocol::ErrorKind::Overloaded && !is_held_back;
        if is_overloaded {
            tokio::time::sleep(limits::PAUSE_AFTER_CROWDED_READS).await;
        }
        is_overloaded
    }

    fn isolation_clock(&self) -> Option<Mono> {
        self.coordinators().ring().peek().isolates_pages().then(|| self.coordinators().clock().mono())
    }

    fn may_begin_again(&self, error: &ErrorMessage) -> bool {
        use protocol::ErrorKind::{Overloaded, ReadFailure, ReadTimeout, Unavailable};
        matches!(error.kind, Overloaded | ReadFailure { .. } | ReadTimeout { .. } | Unavailable { .. })
            && !self.request.is_some_and(|request| request.is_held_back.get())
            && self.too_many_tombstones().is_none()
            && self.check_time().is_ok()
    }

    fn limits_tombstones(&self) -> bool {
        self.connection.shared.parts.guardrails.peek().tombstone_failure_threshold > 0
    }

    fn forget_tombstones(&self) {
        self.tombstones.inspect(|count| count.present.set(0));
    }

    async fn read_rows(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        selection: RowSelection,
        columns: Option<&kula_lattice::Columns>,
        isolation: Isolation,
    ) -> Result<Counted<RowsAnswer>, ErrorMessage> {
        self.guard_partition(table, &key)?;
        let counters = table.has_entries().then(|| Target { table: table.clone(), key: key.clone() });
        // Narrowed rows tell which of them exist at the coordinator's time, and at no later one.
        let columns = columns.filter(|_| self.now.is_none());
        // Counters take no conditions, so there is nothing for a serial read to settle.
        let answer = if let Some(serial) = serial_of(self.consistency).filter(|_| counters.is_none()) {
            Box::pin(self.read_rows_serially(table, key, (selection, columns), serial)).await
        } else {
            let send = |deadline, reply| {
                let mut read = KeyRead::new(table.clone(), key, ReadForm::Rows(selection, reply), self.level, deadline);
                (read.columns, read.tombstones) = (columns.cloned(), self.tombstones());
                read.takes_turns = !self.are_together.is_some_and(Cell::get);
                read.wants_reports = self.trace.is_some();
                (read.isolation, read.cancellation) = (isolation, self.cancellation());
                self.coordinators().read_key(read);
            };
            self.read(Kind::Read, None, send).await
        };
        if let Some(trace) = self.trace {
            trace.note("read", table, answer.as_ref().map(|answer| (answer.page.timing, &answer.page.replicas[..])));
        }
        let mut answer = answer.map_err(|failure| self.failed(&failure))?;
        self.count(&answer);
        self.check_tombstones()?;
        let page = &mut answer.page;
        if let Some(target) = counters {
            self.connection.shared.parts.crdts.fold_what_was_read(&target, &page.partition, page.visible_at);
        }
        page.visible_at = self.visible_at(page.visible_at);
        Ok(answer)
    }

    async fn scan_rows(
        &self,
        table: &Arc<Table>,
        scan: RowScan,
        columns: Option<&kula_lattice::Columns>,
        isolation: Isolation,
    ) -> Result<Counted<ScanRowsAnswer>, ErrorMessage> {
        self.guard_scan(table, &scan.from, scan.through)?;
        self.list_rows(table, scan, (columns, isolation), false).await
    }

    fn has_fallbacks(&self, table: &definitions::Table) -> bool {
        let definitions::Source::Rows(table) = &table.source else { return false };
        self.coordinators()
            .ring()
            .peek()
            .settings(&table.keyspace)
            .is_some_and(|it| it.mode == kula_placement::Mode::Sloppy)
    }

    fn lacks_index(&self, error: &ErrorMessage) -> bool {
        matches!(error.kind, crate::protocol::ErrorKind::ReadFailure { .. }) && self.too_many_tombstones().is_none()
    }

    /// Waits for an index that is nearly built, as long as a read may take.
    async fn search_rows(&self, table: &Arc<Table>, search: RowSearch) -> Result<Option<SearchAnswer>, ErrorMessage> {
        let (clock, mut pause) = (self.coordinators().clock(), limits::INDEX_PAUSE_MIN);
        let until = self.deadline(self.coordinators().read_timeout());
        loop {
            let send = |deadline, reply| {
                let (RowSearch { search, after, through, count_max }, consistency) = (search.clone(), self.level);
                let mut search = IndexSearch::new(table.clone(), search, count_max, consistency, deadline, reply);
                (search.after, search.through, search.cancellation) = (after, through, self.cancellation());
                self.coordinators().search(search);
            };
            let cost = matches!(search.search.sought, kula_index::Sought::Nearest(_)).then_some(cost::RANKING);
            let answer = self.read(Kind::Search, cost, send).await;
            let mut subject = String::new();
            if let Err(Failure::Coordinator(CoordinatorError::IndexBuilding { left_bytes, .. })) = answer {
                let name_in = |table: &Arc<Table>| {
                    let found =
                        table.indexes().find(|(_, it)| table.index(it).is_ok_and(|it| it.id == search.search.index));
                    let view = table.views().find(|(_, it)| it.definition.index_id() == search.search.index);
                    let name = found.map(|(name, _)| name.to_string()).or(view.map(|(name, _)| name.to_string()));
                    name.map(|name| format!("{}.{name}: ", table.keyspace))
                };
                let Some(name) = self.coordinators().schema().load().current(table.id).and_then(name_in) else {
                    return Ok(None);
                };
                subject = name;
                if left_bytes <= limits::INDEX_AWAITED_BYTES_MAX && clock.mono().after(pause) < until {
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(limits::INDEX_PAUSE_MAX);
                    continue;
                }
            }
            if let Some(trace) = self.trace {
                trace.note("search of an index", table, answer.as_ref().map(|answer| (answer.timing, &[][..])));
            }
            let named = |error: ErrorMessage| ErrorMessage { text: subject + &error.text, ..error };
            return answer.map(Some).map_err(|failure| named(self.failed(&failure)));
        }
    }

    async fn read_bucket(&self, table: &Arc<Table>, key: PartitionKey) -> Result<ReadAnswer, ErrorMessage> {
        self.guard_partition(table, &key)?;
        if let Some(serial) = serial_of(self.consistency) {
            return Box::pin(self.read_bucket_serially(table, key, serial))
                .await
                .map_err(|failure| self.failed(&failure));
        }
        let send = |deadline, reply| {
            let (table, consistency) = (table.clone(), self.level);
            let mut read = KeyRead::new(table, key, ReadForm::Whole(reply), consistency, deadline);
            (read.resolve_lww, read.takes_turns) = (true, !self.are_together.is_some_and(Cell::get));
            self.coordinators().read_key(read);
        };
        let answer = self.read(Kind::Read, None, send).await;
        if let Some(trace) = self.trace {
            trace.note("read", table, answer.as_ref().map(|answer| (answer.timing, &answer.replicas[..])));
        }
        answer.map_err(|failure| self.failed(&failure))
    }

    async fn scan_bucket(
        &self,
        table: &Arc<Table>,
        after: Option<PartitionKey>,
        limit: u32,
    ) -> Result<ScanAnswer, ErrorMessage> {
        let send = |deadline, reply| {
            let (table, consistency) = (table.clone(), self.level);
            let mut scan = KeysScan::new(table, after, limit, consistency, deadline, reply);
            (scan.resolve_lww, scan.cancellation) = (true, self.cancellation());
            self.coordinators().list_keys(scan);
        };
        let answer = self.read(Kind::Scan, None, send).await;
        if let Some(trace) = self.trace {
            trace.note("scan", table, answer.as_ref().map(|answer| (answer.timing, &[][..])));
        }
        answer.map_err(|failure| self.failed(&failure))
    }

    async fn virtual_rows(&self, table: &definitions::Table, named: &Named) -> Result<Vec<SystemRow>, ErrorMessage> {
        super::virtual_tables::rows(&self.connection.shared, self.connection.role.get(), table, named).await
    }
}
