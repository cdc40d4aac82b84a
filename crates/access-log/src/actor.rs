//! The actor `access-log`: moves the waiting lines into the files, and syncs them. It has no timer while no lines arrive.

use crate::{
    AccessLog, Place,
    files::Files,
    handle::{Parts, SharedQueue},
    limits,
};
use actix::prelude::{Actor, AsyncContext, Handler, Message};
use kula_actor::{ActorThread, ChildSpec, Counter, KulaContext, MailboxConfig, OnPanic, Registry, child, supervised};
use kula_catalog::SchemaHandle;
use kula_clock::Clock;
use kula_disk::DiskError;
use kula_gossip::{FactKey, Gossip};
use kula_types::Mono;
use slog::Logger;
use std::sync::Arc;

/// The parts of a node that the audit needs.
#[derive(Clone)]
pub struct Spawn {
    pub node: Arc<str>,
    pub place: Place,
    pub total_bytes: u64,
    pub schema: SchemaHandle,
    pub gossip: Gossip,
    pub clock: Arc<dyn Clock>,
    pub log: Logger,
}

pub(crate) struct Writer {
    queue: SharedQueue,
    files: Files,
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

/// Creates the actor, whose thread may block. No file is made before the first line.
pub fn spawn(parts: Spawn, thread: ActorThread, registry: &Registry) -> (AccessLog, ChildSpec) {
    let written = registry.counter("kula_audit_lines", "Lines that were written to the audit files", &[]);
    let refused = registry.counter("kula_audit_refused", "Audited requests for whose line there was no room", &[]);
    let (queue, mailbox) = (SharedQueue::default(), MailboxConfig { cap: limits::MAILBOX });
    let (own, own_queue) = (parts.clone(), queue.clone());
    let first_number = parts.clock.wall().micros().unsigned_abs() / 1_000_000;
    // A restart would lose the lines that the actor holds, and whose requests were answered.
    let (writer, spec) = child(registry, "access-log", mailbox, OnPanic::Fence, thread, move || Writer {
        queue: own_queue.clone(),
        files: Files::new(own.place.clone(), own.node.clone(), own.total_bytes, first_number),
        spare: Vec::new(),
        unwritten: 0,
        sync_at: None,
        written: written.clone(),
        gossip: own.gossip.clone(),
        clock: own.clock.clone(),
        log: own.log.clone(),
    });
    let Spawn { node, schema, clock, .. } = parts;
    (AccessLog(Arc::new(Parts { node, schema, clock, queue, writer, refused })), spec)
}

impl Writer {
    /// Further lines stay in the queue, which has a bound, until the files have taken the earlier ones.
    fn write(&mut self) -> Result<(), DiskError> {
        self.files.write()?;
        self.unwritten += self.queue.lock().take(&mut self.spare);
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
        let failure = self.write().and_then(|()| self.sync_if_due()).err().map(|error| error.to_string());
        for name in std::mem::take(&mut self.files.deleted) {
            slog::info!(self.log, "{name} is deleted, because the audit files have reached their bound"; "event" => "audit_file_deleted");
        }
        let mut queue = self.queue.lock();
        queue.is_served = !queue.is_empty() || self.files.unsynced_bytes() > 0;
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
        if let Err(error) = self.write().and_then(|()| self.files.sync()) {
            slog::error!(self.log, "the last lines of the audit are lost: {error}"; "event" => "audit_failed");
        }
    }
}

supervised!(Writer);

impl Handler<LinesWait> for Writer {
    type Result = ();

    fn handle(&mut self, LinesWait: LinesWait, ctx: &mut Self::Context) {
        self.serve(ctx);
    }
}
