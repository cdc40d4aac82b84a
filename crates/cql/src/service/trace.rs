//! The trace of a request: what each coordinator and each owner did for it, as `kula get --explain` shows it.
//!
//! A trace is written to the tables of `system_traces` before its request is answered, so any node can read it.

use super::{
    cluster::Cluster,
    connection::Connection,
    failure::Failure,
    limits::{TRACE_EVENTS_MAX, TRACE_TEXT_CHARS_MAX, TRACE_TTL_SECONDS},
    shared::Shared,
    statement::{Plan, Statement},
    stored, write,
};
use crate::{
    markers::Datum,
    modify::{PartitionWrite, Writes},
    moment::Moment,
    protocol::{Consistency, ErrorMessage, WriteKind},
    system::{RowBuilder, SystemRow, TRACES, system_table},
};
use kula_coordinator::{CoordinatorError, ReplicaReport, Timing};
use kula_schema::{Audit, Table};
use kula_types::{Mono, NodeId, Timestamp};
use std::{
    cell::RefCell,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use uuid::Uuid;

pub struct Trace {
    shared: Arc<Shared>,
    client: IpAddr,
    began: Mono,
    began_at: Timestamp,
    /// Keys and values of the column `parameters` in turn, sorted by key.
    parameters: RefCell<Vec<String>>,
    events: RefCell<Vec<TraceEvent>>,
}

struct TraceEvent {
    /// The node that the event is about.
    source: NodeId,
    /// Time since the request began.
    elapsed: Duration,
    activity: String,
}

impl Trace {
    pub fn new(shared: Arc<Shared>, client: IpAddr) -> Trace {
        let clock = shared.parts.coordinators.clock();
        let (began, began_at) = (clock.mono(), clock.wall());
        Trace { shared, client, began, began_at, parameters: RefCell::default(), events: RefCell::default() }
    }

    /// Notes the statement, once it is checked.
    pub fn begin(&self, text: &str, consistency: Consistency) {
        let text = text.chars().take(TRACE_TEXT_CHARS_MAX).collect();
        self.parameters.replace(vec!["consistency_level".into(), consistency.name().into(), "query".into(), text]);
        self.push(self.shared.parts.me, self.elapsed(), "the statement is checked".into());
    }

    /// Notes the outcome of one request to a coordinator. `what` is its kind, such as `read`.
    pub fn note(&self, what: &str, table: &Table, outcome: Result<(Timing, &[ReplicaReport]), &Failure>) {
        let (summary, replicas) = match outcome {
            Ok((timing, replicas)) => (
                format!("waited {:?} in the coordinator's mailbox, {:?} for owners", timing.queue, timing.replicas),
                replicas,
            ),
            Err(Failure::Coordinator(
                error @ (CoordinatorError::Unavailable { replicas, .. }
                | CoordinatorError::Damaged { replicas, .. }
                | CoordinatorError::Timeout { replicas, .. }),
            )) => (format!("failed: {error}"), &replicas[..]),
            Err(failure) => (format!("failed: {failure}"), &[][..]),
        };
        let elapsed = self.elapsed();
        for ReplicaReport { node, name, outcome, wait, digest, repaired } in replicas {
            let repaired = if *repaired { ", repaired" } else { "" };
            // The digest of a row would let a reader try all values of a masked column, or learn one past the audit.
            let digest = digest
                .filter(|_| !table.has_masks() && table.options.audit() != Audit::All)
                .map_or(String::new(), |digest| format!(" {:016x}", digest.0 >> 64));
            self.push(*node, elapsed, format!("{name}: {}{digest}{repaired}, {wait:?}", outcome.words()));
        }
        self.push(self.shared.parts.me, elapsed, format!("{what} of {}.{} {summary}", table.keyspace, table.name));
    }

    pub fn note_access(&self, path: String) {
        self.push(self.shared.parts.me, self.elapsed(), format!("access path: {path}"));
    }

    pub fn note_phases(&self, phases: &[kula_paxos::Phase]) {
        for kula_paxos::Phase { name, took } in phases {
            self.push(self.shared.parts.me, self.elapsed(), format!("paxos: {name} took {took:?}"));
        }
    }

    fn push(&self, source: NodeId, elapsed: Duration, activity: String) {
        let mut events = self.events.borrow_mut();
        if events.len() < TRACE_EVENTS_MAX {
            events.push(TraceEvent { source, elapsed, activity });
        }
    }

    fn elapsed(&self) -> Duration {
        self.shared.parts.coordinators.clock().mono().0.saturating_sub(self.began.0)
    }

    /// Stores the trace, and returns its id. The session comes last, because clients take it for the sign that the trace
    /// is complete.
    pub(crate) async fn store(&self, connection: &Connection, moment: Moment) -> Result<Uuid, ErrorMessage> {
        let (id, duration) = (moment.timeuuid(), self.elapsed());
        self.shared.check_serving()?;
        stored::create_trace_tables(&self.shared).await?;
        let events: Vec<_> =
            self.events.take().iter().map(|event| self.event_row(id, moment.timeuuid(), event)).collect();
        for (table, rows) in [("events", events), ("sessions", vec![self.session_row(id, duration)])] {
            let at = |consistency| Cluster::internal(connection, consistency);
            let writes = self.inserts(at(Consistency::One), table, rows, &moment).await?;
            // A trace is needed most while nodes are down.
            if write::carry_out(at(Consistency::Quorum), writes.clone(), WriteKind::Simple).await.is_err() {
                write::carry_out(at(Consistency::One), writes, WriteKind::Simple).await?;
            }
        }
        Ok(id)
    }

    /// The changes that insert rows into a table of `system_traces`.
    async fn inserts(
        &self,
        cluster: Cluster<'_>,
        table: &str,
        rows: Vec<SystemRow>,
        moment: &Moment,
    ) -> Result<Vec<PartitionWrite>, ErrorMessage> {
        let columns = system_table(TRACES, table).into_iter().flat_map(|table| &table.columns);
        let names: Vec<&str> = columns.map(|column| column.name).collect();
        let (markers, names) = (vec!["?"; names.len()].join(", "), names.join(", "));
        let text = format!("INSERT INTO {TRACES}.{table} ({names}) VALUES ({markers}) USING TTL {TRACE_TTL_SECONDS}");
        let statement = Statement::new(text.into(), None, &self.shared.names())?;
        let Plan::Modify(plan) = &statement.plan else { unreachable!("an INSERT writes") };
        let mut writes = Writes::default();
        for SystemRow(values) in rows {
            let bound: Vec<Datum> = values.into_iter().map(|value| value.map_or(Datum::Unset, Datum::Value)).collect();
            write::add_changes(&cluster, &statement, plan, &bound, moment, &mut writes).await?;
        }
        Ok(write::finish(&cluster, writes))
    }

    fn session_row(&self, id: Uuid, duration: Duration) -> SystemRow {
        let me = self.address_of(self.shared.parts.me);
        let row = RowBuilder::new(TRACES, "sessions")
            .uuid("session_id", id)
            .inet("client", self.client)
            .text("command", "QUERY")
            .inet("coordinator", me.ip())
            .int("coordinator_port", me.port().into())
            .int("duration", micros(duration))
            .texts("parameters", self.parameters.take())
            .text("request", "Execute CQL3 query")
            .bytes("started_at", &(self.began_at.micros() / 1_000).to_be_bytes());
        row.finish()
    }

    fn event_row(&self, session: Uuid, id: Uuid, event: &TraceEvent) -> SystemRow {
        let source = self.address_of(event.source);
        let row = RowBuilder::new(TRACES, "events")
            .uuid("session_id", session)
            .uuid("event_id", id)
            .text("activity", &event.activity)
            .inet("source", source.ip())
            .int("source_elapsed", micros(event.elapsed))
            .int("source_port", source.port().into())
            .text("thread", "cql");
        row.finish()
    }

    fn address_of(&self, node: NodeId) -> SocketAddr {
        self.shared.addresses.load().get(&node).map_or((Ipv4Addr::UNSPECIFIED, 0).into(), |address| address.peer)
    }
}

fn micros(span: Duration) -> i32 {
    i32::try_from(span.as_micros()).unwrap_or(i32::MAX)
}
