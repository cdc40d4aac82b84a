//! `Observer`: the actor that measures the others. It begins a new window of the registry every
//! `limits::MEASURE_EVERY`, and writes the mailbox log every `mailbox_every`.
//!
//! The log has windows of its own, so its interval does not change the figures of `/v1/actors`. Each timer is set again
//! after it fired, so a stall causes one line and not many.

use crate::{
    actor_ref::ActorRef,
    child::{ChildSpec, OnPanic, child},
    config::MailboxConfig,
    context::KulaContext,
    limits,
    mailbox_log::{Line, LineKind, MailboxLog},
    registry::Registry,
    supervised,
    thread::ActorThread,
};
use actix::prelude::{Actor, AsyncContext, Handler, Message, SpawnHandle};
use serde::Serialize;
use slog::{KV, Logger, Record, Serializer, Value};
use std::{fmt, time::Duration};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObserverConfig {
    /// Interval of the mailbox log; zero turns it off.
    pub mailbox_every: Duration,
}

impl Default for ObserverConfig {
    fn default() -> Self {
        ObserverConfig { mailbox_every: limits::MAILBOX_EVERY }
    }
}

/// Watches all actors of a registry.
pub struct Observer {
    registry: Registry,
    every: Duration,
    log: Logger,
    machine: MailboxLog,
    next_write: Option<SpawnHandle>,
}

/// Announces a change of `Tunables::mailbox_every`, so that the log does not wait for the end of the old interval.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RescheduleLog;

impl Observer {
    /// Makes the actor at path `observer`, which watches `registry`.
    pub fn child(registry: &Registry, config: ObserverConfig, log: Logger) -> (ActorRef<Observer>, ChildSpec) {
        let watched = registry.clone();
        let every = config.mailbox_every;
        let mailbox = MailboxConfig::default();
        child(registry, "observer", mailbox, OnPanic::Restart, ActorThread::Local, move || Observer {
            registry: watched.clone(),
            every,
            log: log.clone(),
            machine: MailboxLog::default(),
            next_write: None,
        })
    }

    fn measure_later(&self, ctx: &mut KulaContext<Observer>) {
        ctx.run_later(limits::MEASURE_EVERY, |observer, ctx| {
            observer.registry.mark();
            observer.measure_later(ctx);
        });
    }

    fn write_later(&mut self, ctx: &mut KulaContext<Observer>) {
        let every = self.registry.tunables().mailbox_every.get().unwrap_or(self.every);
        if every.is_zero() {
            return;
        }
        self.next_write = Some(ctx.run_later(every, |observer, ctx| {
            observer.next_write = None;
            for line in observer.machine.step(observer.registry.mark_logged()) {
                write(&observer.log, &line);
            }
            observer.write_later(ctx);
        }));
    }
}

impl Actor for Observer {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.measure_later(ctx);
        self.write_later(ctx);
    }
}

supervised!(Observer);

impl Handler<RescheduleLog> for Observer {
    type Result = ();

    fn handle(&mut self, _: RescheduleLog, ctx: &mut Self::Context) {
        if let Some(timer) = self.next_write.take() {
            ctx.cancel_future(timer);
        }
        self.write_later(ctx);
    }
}

/// Writes a line, as text and as key-value pairs.
pub(crate) fn write(log: &Logger, line: &Line) {
    match line.kind {
        LineKind::Busy | LineKind::Cleared => slog::info!(log, "{}", line; Pairs(line)),
        LineKind::Warning => slog::warn!(log, "{}", line; Pairs(line)),
    }
}

struct Pairs<'a>(&'a Line);

impl KV for Pairs<'_> {
    fn serialize(&self, record: &Record<'_>, to: &mut dyn Serializer) -> slog::Result {
        let report = &self.0.report;
        to.emit_str("actor", &report.path)?;
        to.emit_str("event", "mailbox")?;
        to.emit_usize("depth", report.depth)?;
        to.emit_usize("cap", report.cap)?;
        to.emit_u64("in_s", report.in_s)?;
        to.emit_u64("out_s", report.out_s)?;
        let wait = report.wait_us;
        let text = format_args!("p50 {} p99 {} max {}", wait.p50, wait.p99, wait.max);
        emit_object(record, to, "wait_us", wait, text)?;
        to.emit_f64("busy", report.busy)?;
        emit_object(record, to, "by_msg", report.by_msg.clone(), format_args!("{:?}", report.by_msg))?;
        to.emit_str("state", report.state.name())?;
        to.emit_u64("restarts", report.restarts)?;
        if self.0.kind == LineKind::Cleared { to.emit_bool("cleared", true) } else { Ok(()) }
    }
}

/// Emits an object if the drain supports nested values, otherwise a text.
fn emit_object<T: Serialize + Clone + Send + 'static>(
    record: &Record<'_>,
    to: &mut dyn Serializer,
    key: &'static str,
    object: T,
    text: fmt::Arguments<'_>,
) -> slog::Result {
    Value::serialize(&slog::Serde(object), record, key, to).or_else(|_| to.emit_arguments(key, &text))
}
