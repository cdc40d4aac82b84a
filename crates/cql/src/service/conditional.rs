//! Carries out statements with conditions, and reads at the serial levels, through `kula_paxos`.

use super::{
    cluster::Cluster,
    failure::{self, Failure},
    statement::BoundStatement,
};
use crate::{
    guardrails::{Breach, Guardrails, worst},
    markers::Datum,
    modify::{Plan, Transaction},
    moment::Moment,
    protocol::{Consistency, ErrorMessage, QueryResult, WriteKind},
    refusal::{Reason, Refusal},
    select::Reader,
    term::Context,
};
use kula_coordinator::{
    AnswerCost, Change, CoordinatorError, Counted, ReadAnswer, RowChange, RowSelection, RowsAnswer,
    limits::ROWS_ANSWER_BYTES_MAX,
};
use kula_lattice::{Columns, PartitionView, Slice};
use kula_paxos::{Asked, Condition, Decide, Decided, Report, Rows, Serial, State, Update};
use kula_resources::{Kind, cost};
use kula_schema::Table;
use kula_types::{PartitionKey, Timestamp};
use std::sync::Arc;

/// The parts of a request that each round evaluates on the proposer's thread.
struct Request {
    statements: Vec<BoundStatement>,
    transaction: Transaction,
    /// As in `Cluster`.
    now: Option<Timestamp>,
    /// The guardrails as they were at the request's start, if they concern its changes.
    guardrails: Option<Arc<Guardrails>>,
}

pub const fn serial_of(consistency: Consistency) -> Option<Serial> {
    match consistency {
        Consistency::Serial => Some(Serial::Global),
        Consistency::LocalSerial => Some(Serial::Local),
        _ => None,
    }
}

/// `statements` write, and at least one has a condition. `serial` is the request's serial consistency. With
/// `masks` the answer has the masks of columns in place of their values.
pub(crate) async fn carry_out(
    cluster: Cluster<'_>,
    statements: Vec<BoundStatement>,
    kind: WriteKind,
    serial: Option<Consistency>,
    moment: Moment,
    masks: bool,
) -> Result<QueryResult, ErrorMessage> {
    if kind == WriteKind::Counter {
        return Err(refused(Reason::rule("a batch of counters", "takes no condition").into()));
    }
    let level = serial.unwrap_or(Consistency::Serial);
    let serial = serial_of(level)
        .ok_or_else(|| refused(Reason::rule("the serial consistency", "is SERIAL or LOCAL_SERIAL").into()))?;
    let transaction = Transaction::new(&plans(&statements, &moment), kind != WriteKind::Simple).map_err(refused)?;
    cluster.guard(|it| worst([cluster.consistency, level].map(|level| it.of_level(level, true))))?;
    cluster.guard_partition(&transaction.stored, &transaction.key)?;
    let guardrails = cluster.request.and_then(|request| request.guardrails_of_changes());
    let request = Arc::new(Request { statements, transaction, now: cluster.now, guardrails });
    let (transaction, own, own_moment) = (&request.transaction, request.clone(), moment.clone());
    let evaluate = move |state: &State| {
        let changes = own.changes(state, &own_moment).ok()??;
        own.breach(&changes).is_none_or(|breach| !breach.is_refusal).then_some(())?;
        Some(Update { change: Change::Rows(changes), ttl: None })
    };
    let condition = Condition { evaluate: Box::new(evaluate), bytes: request.bytes(), commit: cluster.level };
    let (table, key) = (&transaction.stored, &transaction.key);
    let needed = transaction.needed().filter(|_| cluster.now.is_none());
    let decided = cluster
        .decide(table, key.clone(), serial, (transaction.rows(), needed), Some(condition))
        .await
        .map_err(|failure| {
            let is_available = |level| cluster.coordinators().check_available(table, key, level).is_ok();
            let is_of_commit = match &failure {
                // A round waits for no more than a majority.
                Failure::Coordinator(CoordinatorError::Timeout { need, replicas, .. }) => {
                    !replicas.is_empty() && *need as usize > replicas.len() / 2 + 1
                }
                _ => !failure.is_unknown() && is_available(serial.quorum()) && !is_available(cluster.level),
            };
            failure.of_write(
                if is_of_commit { cluster.consistency } else { level },
                WriteKind::Conditional { contentions: 0 },
            )
        })?;
    if let Some(client) = cluster.request.filter(|_| request.guardrails.is_some())
        && let Ok(Some(changes)) = request.changes(&decided.before, &moment)
        && let Some(breach) = request.breach(&changes).filter(|it| it.is_refusal != decided.applied.is_some())
    {
        client.report(&breach)?;
    }
    if decided.applied.is_some() {
        return Ok(QueryResult::Rows(transaction.verdict(true)));
    }
    // The proposer takes a statement that fails for an unmet condition. The same state gives its error here.
    request.changes(&decided.before, &moment).map_err(refused)?;
    let (mut before, covers) = (request.view(&decided.before), &decided.before.covers[0]);
    if transaction.shows_first_row()
        && !covers.is_all()
        && transaction.first_row(&before).is_none_or(|at| !covers.contains(at))
    {
        before.rows = first_rows(Cluster { level: serial.quorum(), ..cluster }, table, key).await?.rows;
    }
    transaction.refusal(&before, masks).map(QueryResult::Rows).map_err(refused)
}

/// The first rows behind deleted ones. No condition is about them, so an ordinary read will do.
async fn first_rows(
    cluster: Cluster<'_>,
    table: &Arc<Table>,
    key: &PartitionKey,
) -> Result<PartitionView, ErrorMessage> {
    let (slices, bytes_max) = (vec![Slice::all()], ROWS_ANSWER_BYTES_MAX);
    let selection = RowSelection {
        slices,
        is_reverse: false,
        from: None,
        rows_max: crate::limits::FIRST_ROWS_MAX,
        bytes_max,
        has_statics: false,
    };
    let answer = cluster.read_rows(table, key.clone(), selection, None, Default::default()).await?.page;
    Ok(answer.partition.view(answer.visible_at, None))
}

impl Request {
    fn view(&self, state: &State) -> PartitionView {
        let now = self.now.map_or(state.visible_at, |now| now.max(state.visible_at));
        self.transaction.known(state.partition.view(now, None))
    }

    fn changes(&self, state: &State, moment: &Moment) -> Result<Option<Vec<RowChange>>, Refusal> {
        let mut changes =
            self.transaction.changes(&plans(&self.statements, &moment.clone()), &self.view(state), state.timestamp)?;
        if let Some(now) = self.now {
            super::write::count_lifetimes_from(now, state.visible_at, changes.iter_mut().flatten());
        }
        Ok(changes)
    }

    /// The timestamps of a conditional write are not the client's, so only its cells count.
    fn breach(&self, changes: &[RowChange]) -> Option<Breach> {
        self.guardrails.as_ref()?.of_cells(&self.transaction.stored, changes)
    }

    fn bytes(&self) -> usize {
        let of_value = |value: &Datum| if let Datum::Value(value) = value { value.len() } else { 0 };
        self.statements.iter().map(|it| it.statement.text.len() + it.bound.iter().map(of_value).sum::<usize>()).sum()
    }
}

fn plans<'a>(statements: &'a [BoundStatement], moment: &'a Moment) -> Vec<(&'a Plan, Context<'a>)> {
    let plan = |it: &'a BoundStatement| {
        Some((it.statement.modification()?, Context { bound: &it.bound, inputs: &[], moment }))
    };
    statements.iter().filter_map(plan).collect()
}

fn refused(refusal: Refusal) -> ErrorMessage {
    failure::of_refusal(&refusal, "")
}

impl Cluster<'_> {
    pub(super) async fn read_rows_serially(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        selection: (RowSelection, Option<&Columns>),
        serial: Serial,
    ) -> Result<Counted<RowsAnswer>, Failure> {
        let mut admitted = self.admit(Kind::Read, None, self.coordinators().read_timeout()).await?;
        self.check_time()?;
        let (paxos, deadline) =
            (&self.connection.shared.parts.paxos, self.deadline(self.coordinators().read_timeout()));
        let page = paxos.read_page(table, key, selection, serial, deadline).await.map_err(Failure::from);
        admitted.note(&page, |(answer, _)| Some(cost::DECISION + answer.cost()));
        let (answer, phases) = page?;
        self.trace.inspect(|trace| trace.note_phases(&phases));
        Ok(answer)
    }

    pub(super) async fn read_bucket_serially(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        serial: Serial,
    ) -> Result<ReadAnswer, Failure> {
        Ok(self.decide(table, key, serial, (vec![Rows::first(Slice::all())], None), None).await?.into())
    }

    async fn decide(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        serial: Serial,
        (rows, needed): (Vec<Rows>, Option<(Columns, bool)>),
        condition: Option<Condition>,
    ) -> Result<Decided, Failure> {
        let coordinators = self.coordinators();
        let timeout = if condition.is_some() { coordinators.write_timeout() } else { coordinators.read_timeout() };
        let kind = if condition.is_some() { Kind::Write } else { Kind::Read };
        let cost = cost::DECISION + cost::of_write(rows.len(), condition.as_ref().map_or(0, |it| it.bytes));
        let paxos = &self.connection.shared.parts.paxos;
        let send = |deadline, reply| {
            let request = Decide { table: table.clone(), key, serial, rows, condition, deadline, reply };
            paxos.ask(match needed {
                Some((columns, has_statics)) => Asked { request, columns: Some(columns), has_statics },
                None => request.into(),
            });
        };
        let decided = self.ask(kind, cost, timeout, send).await;
        if let Some(trace) = self.trace {
            let report =
                decided.as_ref().map(|decided| &decided.report).inspect(|report| trace.note_phases(&report.phases));
            trace.note("decision", table, report.map(|Report { timing, replicas, .. }| (*timing, &replicas[..])));
        }
        decided
    }
}
