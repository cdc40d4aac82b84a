//! The signals that end a command. As a container's first process it would ignore SIGTERM without a handler.
//!
//! A signal that the parent has set to be ignored gets no handler. That is how `nohup` protects a command from its
//! terminal. SIGINT is the exception: a shell ignores it in every `kula .. &` of a script, and released scripts stop those with it.

use crate::client::Failure;
use anyhow::Context;
use std::{future::poll_fn, io, task::Poll};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub struct Signals(Vec<Signal>);

impl Signals {
    /// Handles those of `kinds` that are not ignored, and SIGINT in any case. Needs a runtime.
    pub fn listen(kinds: &[SignalKind]) -> io::Result<Signals> {
        let ignored = ignored_signals().unwrap_or(0) & !(1 << (SignalKind::interrupt().as_raw_value() - 1));
        let heard = kinds.iter().filter(|kind| (ignored >> (kind.as_raw_value() - 1)) & 1 == 0);
        heard.copied().map(signal).collect::<io::Result<_>>().map(Signals)
    }

    /// Handles SIGTERM, SIGHUP and Ctrl-C.
    pub fn of_stop() -> io::Result<Signals> {
        Signals::listen(&[SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()])
    }

    pub async fn received(&mut self) {
        poll_fn(|context| {
            let has_come = self.0.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
            if has_come { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// A bit for each ignored signal, from signal 1 on; None without `/proc`. Asking `sigaction` would need `unsafe`.
#[allow(clippy::disallowed_methods, reason = "/proc, not the database's files")]
fn ignored_signals() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    u64::from_str_radix(status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?.trim(), 16).ok()
}

pub async fn ctrl_c() -> io::Result<()> {
    Signals::listen(&[SignalKind::interrupt()])?.received().await;
    Ok(())
}

/// The result of `work`, or `None` if SIGTERM, SIGHUP or Ctrl-C came first. `work` is dropped in either case.
pub fn until_stopped<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<Option<T>, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
    let ended = runtime.block_on(async {
        let mut signals = Signals::of_stop().context("cannot wait for signals")?;
        tokio::select! {
            biased;
            () = signals.received() => Ok(None),
            ended = work => ended.map(Some),
        }
    });
    // A thread that waits for standard input must not keep the process.
    runtime.shutdown_background();
    ended
}
