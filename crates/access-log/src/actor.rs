//! The actor `access-log`: moves the waiting lines into the files, and syncs them. It has no timer while no lines arrive.
//! The actor `audit-reader` searches the files on another thread, so that no search delays a line.

use crate::{
    AccessLog, Page, Place, Search,
    echo::{self, Echo},
    files::Files,
    handle::{Parts, SharedQueue},
    limits, search,
};
use actix::prelude::{Actor, AsyncContext, Handler, Message};
use kula_actor::{
    ActorThread, ChildSpec, Counter, KulaContext, MailboxConfig, OnPanic, Registry, Reply, child, supervised,
};
use kula_catalog::SchemaHandle;
use kula_clock::Clock;
use kula_disk::DiskError;
use kula_gossip::{FactKey, Gossip};
use kula_types::Mono;
use slog::Logger;
use std::{sync::Arc, time::Duration};

/// The parts of a node that the audit needs.
#[derive(Clone)]
pub struct Spawn {
    pub node: Arc<str>,
    pub place: Place,
    pub total_bytes: u64,
    /// Whether the lines also go to standard output.
    pub stdout: bool,
    pub schema: SchemaHandle,
    pub gossip: Gossip,
    pub clock: Arc<dyn Clock>,
    pub log: Logger,
}

pub(crate) struct Writer {
    queue: SharedQueue,
    node: Arc<str>,
    files: Files,
    echo: Option<Echo>,
    /// The buffer that the queue gets in exchange for its lines, and the count of those that were never written.
    spare: Vec<u8>,
    unwritten: u64,
    sync_at: Option<Mono>,
    written: Counter,
    gossip: Gossip,
    clock: Arc<dyn Clock>,
    log: Logger,
}

/// Wakes the idle writer.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LinesWait;

/// Has the waiting lines written now. The answer is the reason why that failed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CatchUp {
    pub reply: Reply<Option<String>>,
}

pub(crate) struct Reader {
    node: Arc<str>,
    place: Place,
}

#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Find {
    pub search: Search,
    pub reply: Reply<Page>,
}

fn start_echo(parts: &Spawn, registry: &Registry) -> Option<Echo> {
    let lost = registry.counter("kula_audit_stdout_lost", "Lines of the audit that standard output did not take", &[]);
    let started = echo::stdout().and_then(|to| Echo::start(to, parts.node.clone(), lost, parts.log.clone()));
    let report = |error: &_| slog::error!(parts.log, "standard output gets no lines of the audit: {error}"; "event" => "audit_stdout_lost");
    started.inspect_err(report).ok()
}

/// Creates the writer and the reader, whose threads may block. No file is made before the first line.
pub fn spawn(
    parts: Spawn,
    [thread, reader_thread]: [ActorThread; 2],
    registry: &Registry,
) -> (AccessLog, [ChildSpec; 2]) {
    let omitted = registry.counter("kula_audit_omitted", "Refusals and failures that the audit has only counted", &[]);
    let echo = if parts.stdout { start_echo(&parts, registry) } else { None };
    let written = registry.counter("kula_audit_lines", "Lines that were written to the audit files", &[]);
    let refused = registry.counter("kula_audit_refused", "Audited requests for whose line there was no room", &[]);
    let (queue, mailbox) = (SharedQueue::default(), MailboxConfig { cap: limits::MAILBOX });
    let (own, own_queue) = (parts.clone(), queue.clone());
    let first_number = parts.clock.wall().micros().unsigned_abs() / 1_000_000;
    // A restart would lose the lines that the actor holds, and whose requests were answered.
    let (writer, spec) = child(registry, "access-log", mailbox, OnPanic::Fence, thread, move || Writer {
        queue: own_queue.clone(),
        node: own.node.clone(),
        echo: echo.clone(),
        files: Files::new(own.place.clone(), own.node.clone(), own.total_bytes, first_number),
        spare: Vec::new(),
        unwritten: 0,
        sync_at: None,
        written: written.clone(),
        gossip: own.gossip.clone(),
        clock: own.clock.clone(),
        log: own.log.clone(),
    });
    let Spawn { node, place, schema, clock, .. } = parts;
    let (own_node, mailbox) = (node.clone(), MailboxConfig { cap: limits::SEARCHES_MAX });
    let make_reader = move || Reader { node: own_node.clone(), place: place.clone() };
    let (reader, reader_spec) = child(registry, "audit-reader", mailbox, OnPanic::Restart, reader_thread, make_reader);
    (AccessLog(Arc::new(Parts { node, schema, clock, queue, writer, reader, refused, omitted })), [spec, reader_spec])
}

impl Writer {
    /// Further lines stay in the queue, which has a bound, until the files have taken the earlier ones.
    fn write(&mut self, count_every: Duration) -> Result<(), DiskError> {
        self.files.write()?;
        let mut queue = self.queue.lock();
        queue.push_counts(self.clock.mono(), self.clock.wall(), &self.node, count_every);
        let count = queue.take(&mut self.spare);
        drop(queue);
        self.unwritten += count;
        self.echo.iter().for_each(|echo| echo.add(&self.spare, count));
        self.files.add(&self.spare);
        self.spare.clear();
        self.files.write()?;
        self.written.inc_by(std::mem::take(&mut self.unwritten));
        Ok(())
    }

    /// Only a sync shows that a failure is over.
    fn sync_if_due(&mut self) -> Result<(), DiskError> {
        let (now, bytes) = (self.clock.mono(), self.files.unsynced_bytes());
        let is_urgent = bytes >= limits::QUEUE_BYTES_MAX || self.queue.lock().failure.is_some();
        if bytes == 0 || !(is_urgent || now >= *self.sync_at.get_or_insert(now.after(limits::SYNC_EVERY))) {
            return Ok(());
        }
        self.sync_at = None;
        self.files.sync()
    }

    fn serve(&mut self, ctx: &mut KulaContext<Self>) {
        let failure =
            self.write(limits::COUNT_EVERY).and_then(|()| self.sync_if_due()).err().map(|error| error.to_string());
        for name in std::mem::take(&mut self.files.deleted) {
            slog::info!(self.log, "{name} is deleted, because the audit files have reached their bound"; "event" => "audit_file_deleted");
        }
        let mut queue = self.queue.lock();
        queue.is_served = !queue.is_empty() || self.files.unsynced_bytes() > 0 || queue.budgets.has_counts();
        let (before, is_served) = (std::mem::replace(&mut queue.failure, failure.clone()), queue.is_served);
        drop(queue);
        if before.is_some() != failure.is_some() {
            self.gossip.announce(FactKey::AUDIT_FAILS, Vec::from_iter(failure.is_some().then_some(1_u8)).into());
        }
        match (&before, &failure) {
            (None, Some(why)) => {
                let folder = self.files.place.path().display().to_string();
                slog::error!(self.log, "audited requests are refused, because {folder} takes no lines: {why}"; "event" => "audit_failed")
            }
            (Some(_), None) => slog::info!(self.log, "the audit files take lines again"; "event" => "audit_resumed"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        if is_served {
            ctx.run_later(if failure.is_some() { limits::SYNC_EVERY } else { limits::WRITE_EVERY }, Self::serve);
        }
    }
}

impl Actor for Writer {
    type Context = KulaContext<Self>;

    /// The front ends have stopped by now.
    fn stopped(&mut self, _: &mut Self::Context) {
        // The counts have no room in a full queue, which the first write empties.
        let written = self.write(Duration::ZERO).and_then(|()| self.write(Duration::ZERO));
        if let Err(error) = written.and_then(|()| self.files.sync()) {
            slog::error!(self.log, "the last lines of the audit are lost: {error}"; "event" => "audit_failed");
        }
        self.echo.iter().for_each(Echo::close);
    }
}

supervised!(Writer);

impl Handler<LinesWait> for Writer {
    type Result = ();

    fn handle(&mut self, LinesWait: LinesWait, ctx: &mut Self::Context) {
        self.serve(ctx);
    }
}

impl Handler<CatchUp> for Writer {
    type Result = ();

    /// Waiting lines and counts have a timer, which syncs them and reports a failure.
    fn handle(&mut self, CatchUp { reply }: CatchUp, _: &mut Self::Context) {
        reply.send(self.write(limits::COUNT_EVERY_FOR_READERS).err().map(|error| error.to_string()));
    }
}

impl Actor for Reader {
    type Context = KulaContext<Self>;
}

supervised!(Reader);

impl Handler<Find> for Reader {
    type Result = ();

    fn handle(&mut self, Find { search, reply }: Find, _: &mut Self::Context) {
        reply.send(search::page(&self.place, &self.node, &search));
    }
}
