//! The shell of `expiry`: requests and storage's pages → the count → `GET /v1/expiry`. Nothing to decide.

use crate::machine::{Machine, NextPage};
use actix::prelude::{Actor, AsyncContext, Handler};
use kula_actor::{Gauge, KulaContext, Lost, MailboxConfig, Message, OnPanic, Reply, Subscriber, child, supervised};
use kula_extension::{Connected, Extension, Node, RouteError, RouteRequest};
use kula_storage::{RangePage, ReadRange, StorageError};
use kula_types::{TableId, Token};
use serde_json::{Value, json};
use std::{error::Error, time::Duration};

/// Added to every node by a line in `crates/node/src/extensions.rs`.
pub const EXTENSION: Extension = Extension { name: "expiry", connect };

/// Age of the last count from which a `GET` begins another. A count reads all data, so none runs unasked.
const COUNT_AGE_MAX: Duration = Duration::from_secs(600);
/// Between two pages: with `PAGE_BYTES` at most 5 MiB/s are read, so that requests hardly notice.
const PAGE_EVERY: Duration = Duration::from_millis(50);
const PAGE_BYTES: usize = 256 << 10;
const PAGE_PARTITIONS: usize = 256;

pub struct ExpiryActor {
    node: Node,
    machine: Machine,
    within_hour: Gauge,
}

/// Storage's answer.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct PageRead(Result<Result<RangePage, StorageError>, Lost>);

fn connect(node: &Node) -> Connected {
    let help = "Bytes of values on this node that expire within an hour, as counted last";
    let within_hour = node.registry.gauge("kula_expiry_within_hour_bytes", help, &[]);
    let parts = node.clone();
    let factory =
        move || ExpiryActor { node: parts.clone(), machine: Machine::default(), within_hour: within_hour.clone() };
    let mailbox = MailboxConfig::default();
    let (handle, child) = child(&node.registry, "expiry", mailbox, OnPanic::Restart, node.thread.clone(), factory);
    Connected { child, route: Some(Subscriber::from(&handle)) }
}

impl ExpiryActor {
    /// Begins a count, unless one is under way.
    fn begin(&mut self, ctx: &mut KulaContext<Self>) {
        let schema = self.node.schema.load();
        let tables: Vec<TableId> = schema.tables().map(|table| table.id).collect();
        if let Some(page) = self.machine.begin(self.node.storage.shards.len(), &tables) {
            self.machine.ignore(schema.tables().filter_map(|table| table.content_type_column()).collect());
            self.read(page, ctx);
        }
    }

    fn read(&mut self, page: NextPage, ctx: &mut KulaContext<Self>) {
        let NextPage { shard, table, after, within } = page;
        let handle = ctx.actor_ref().clone();
        let reply = Reply::new(move |page: Result<Result<RangePage, StorageError>, Lost>| {
            // One answer is awaited at a time; an actor that is gone needs none.
            drop(handle.tell_forced(PageRead(page)));
        });
        let (partitions_max, bytes_max) = (PAGE_PARTITIONS, PAGE_BYTES);
        let read = ReadRange { table, after, within, through: Token::MAX, partitions_max, bytes_max, reply };
        // A full mailbox drops the reply, which says so.
        drop(self.node.storage.shards[shard].tell(read));
    }

    fn give_up(&mut self, error: &dyn Error) -> Option<NextPage> {
        slog::warn!(self.node.log, "the count of what expires is given up: {error}"; "event" => "count_failed");
        self.machine.give_up();
        None
    }

    fn shown(&self) -> Value {
        let schema = self.node.schema.load();
        let count = self.machine.last();
        let tables = schema.tables().filter_map(|table| {
            let expiring = count.tables.get(&table.id)?;
            Some(json!({
                "table": format!("{}.{}", table.keyspace, table.name),
                "within_hour": expiring.within_hour,
                "within_day": expiring.within_day,
                "within_week": expiring.within_week,
            }))
        });
        json!({
            "node": &*self.node.name,
            "counted": count.at.map(|at| at.to_rfc3339()),
            "is_counting": self.machine.is_counting(),
            "tables": tables.collect::<Vec<_>>(),
        })
    }
}

impl Actor for ExpiryActor {
    type Context = KulaContext<Self>;
}

supervised!(ExpiryActor);

impl Handler<PageRead> for ExpiryActor {
    type Result = ();

    fn handle(&mut self, PageRead(page): PageRead, ctx: &mut Self::Context) {
        let next = match page {
            Ok(Ok(page)) => self.machine.take(&page, self.node.clock.wall()),
            Ok(Err(error)) => self.give_up(&error),
            Err(error) => self.give_up(&error),
        };
        match next {
            Some(page) => {
                ctx.run_later(PAGE_EVERY, move |actor, ctx| actor.read(page, ctx));
            }
            None => {
                let bytes: u64 = self.machine.last().tables.values().map(|expiring| expiring.within_hour.bytes).sum();
                self.within_hour.set(i64::try_from(bytes).unwrap_or(i64::MAX));
            }
        }
    }
}

impl Handler<RouteRequest> for ExpiryActor {
    type Result = ();

    /// A command begins a count at once, unless one is under way.
    fn handle(&mut self, request: RouteRequest, ctx: &mut Self::Context) {
        let RouteRequest { is_command, query, reply, .. } = request;
        if !query.is_empty() {
            return reply.send(Err(RouteError::Query { accepts: "expiry takes no parameters".into() }));
        }
        let is_stale =
            self.machine.last().at.is_none_or(|at| at.saturating_add(COUNT_AGE_MAX) < self.node.clock.wall());
        if is_command || is_stale {
            self.begin(ctx);
        }
        reply.send(Ok(self.shown()));
    }
}
