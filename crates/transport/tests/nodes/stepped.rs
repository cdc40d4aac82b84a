//! Virtual time for tests with real sockets or threads. Tests of other crates include this file by its path.
//!
//! A paused tokio clock jumps to the next timeout while bytes are still in the kernel. This clock advances by at most
//! one step per turn of the runtime and never faster than real time, so a stall of the thread uses up no deadline.

use kula_clock::{Clock, ManualClock, SystemClock};
use kula_types::{Mono, Timestamp};
use std::{sync::Arc, time::Duration};

const STEP: Duration = Duration::from_millis(1);

thread_local! {
    static CLOCK: Arc<SteppedClock> = Arc::new(SteppedClock(ManualClock::at(SystemClock::new().wall())));
}

pub struct SteppedClock(ManualClock);

impl SteppedClock {
    pub fn advance(&self, span: Duration) {
        self.0.advance(span);
    }
}

impl Clock for SteppedClock {
    fn mono(&self) -> Mono {
        self.0.mono()
    }

    /// Each reading takes a microsecond, so that writes within one step get timestamps in their order.
    fn wall(&self) -> Timestamp {
        self.advance(Duration::from_micros(1));
        self.0.wall()
    }
}

/// The clock that [`run`] advances on this thread, together with tokio's timers.
pub fn clock() -> Arc<SteppedClock> {
    CLOCK.with(Arc::clone)
}

/// Runs a future on stepped time. The runtime must have a single thread.
pub async fn run<F: Future>(future: F) -> F::Output {
    tokio::time::pause();
    let (tick, mut ticks) = tokio::sync::mpsc::channel(1);
    // A running blocking task also keeps tokio from advancing its clock by itself.
    tokio::task::spawn_blocking(move || {
        while tick.blocking_send(()).is_ok() {
            std::thread::sleep(STEP);
        }
    });
    let stepping = async move {
        while ticks.recv().await.is_some() {
            clock().advance(STEP);
            tokio::time::advance(STEP).await;
        }
    };
    tokio::select! {
        biased;
        () = stepping => unreachable!("the ticks end only with their receiver"),
        output = Box::pin(future) => output,
    }
}
