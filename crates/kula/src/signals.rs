//! Runs a command until a signal asks it to end. As a container's first process it would otherwise ignore SIGTERM.

use crate::client::Failure;
use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};

/// The result of `work`, or `None` if SIGTERM, SIGHUP or Ctrl-C came first. `work` is dropped in either case.
pub fn until_stopped<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<Option<T>, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
    let ended = runtime.block_on(async {
        let [terminate, interrupt, hangup] = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()]
            .map(|kind| signal(kind).context("cannot wait for signals"));
        let (mut terminate, mut interrupt, mut hangup) = (terminate?, interrupt?, hangup?);
        tokio::select! {
            biased;
            _ = terminate.recv() => Ok(None),
            _ = interrupt.recv() => Ok(None),
            _ = hangup.recv() => Ok(None),
            ended = work => ended.map(Some),
        }
    });
    // A thread that waits for standard input must not keep the process.
    runtime.shutdown_background();
    ended
}
