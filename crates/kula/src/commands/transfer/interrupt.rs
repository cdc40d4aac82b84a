//! Ctrl-C and SIGTERM: the first ends an import in order, with its state written; any further one ends it at once, as every
//! one does during the read-back.

use crate::{exit::Verdict, signals::Signals};
use kula_records::Stop;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::{signal::unix::SignalKind, sync::Notify};

#[derive(Default)]
pub struct Interrupt {
    met: AtomicBool,
    at_once: AtomicBool,
    over: Notify,
}

/// Ends the watch when it is dropped.
pub struct WatchGuard<'a>(&'a Notify);

impl Drop for WatchGuard<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Interrupt {
    /// From now on a signal ends the process: nothing is left to end in order.
    pub fn ends_at_once(&self) {
        self.at_once.store(true, Ordering::Relaxed);
    }

    /// The watch ends when the returned guard is dropped, whatever becomes of the import.
    pub fn until_over(&self) -> WatchGuard<'_> {
        WatchGuard(&self.over)
    }

    /// Watches until the import is over. Where signals cannot be watched they end the process.
    pub fn watch(&self, stop: &Stop) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Ok(runtime) = runtime {
            runtime.block_on(self.watching(stop)).ok();
        }
    }

    async fn watching(&self, stop: &Stop) -> std::io::Result<()> {
        let mut signals = Signals::listen(&[SignalKind::interrupt(), SignalKind::terminate()])?;
        loop {
            tokio::select! {
                () = signals.received() => {}
                () = self.over.notified() => return Ok(()),
            }
            if self.at_once.load(Ordering::Relaxed) || self.met.swap(true, Ordering::Relaxed) {
                std::process::exit(Verdict::Error.number().into());
            }
            stop.stop();
        }
    }
}
