//! A timer that an actor polls beside its socket, and the detection of peers that do not read.

use crate::limits::STALL_MAX;
use kula_types::Mono;
use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::time::{Instant, Sleep, sleep};

#[derive(Default)]
pub(crate) struct Timer {
    sleep: Option<Pin<Box<Sleep>>>,
    /// The time for which `sleep` is set; `None` once it has fired.
    due: Option<Mono>,
}

impl Timer {
    /// Ready at `due`, or at an earlier one that was given before: each frame moves `due`, and a timer is dear to move.
    pub fn poll(&mut self, now: Mono, due: Mono, cx: &mut Context<'_>) -> Poll<()> {
        if due <= now {
            return Poll::Ready(());
        }
        let left = due.since(now);
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(sleep(left)));
        if self.due.is_none_or(|set| due < set) {
            self.due = Some(due);
            sleep.as_mut().reset(Instant::now() + left);
        }
        match sleep.as_mut().poll(cx) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(()) => {
                // The timer rounds to milliseconds, so `due` may still be ahead; the next poll sets it again.
                self.due = None;
                Poll::Ready(())
            }
        }
    }
}

/// Detects a peer that does not read: its socket accepts no output although there is some.
#[derive(Default)]
pub(crate) struct StallDetector {
    written: u64,
    since: Option<Mono>,
}

impl StallDetector {
    /// Time at which the connection must be closed if the socket accepts no output until then. None if there is no
    /// output.
    pub fn check(&mut self, now: Mono, has_output: bool, written: u64) -> Option<Mono> {
        if !has_output || written != self.written {
            (self.written, self.since) = (written, None);
        }
        has_output.then(|| self.since.get_or_insert(now).after(STALL_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_earlier_time_moves_the_timer() {
        let (mut timer, mut cx) = (Timer::default(), Context::from_waker(std::task::Waker::noop()));
        let set = [500, 600, 700, 400].map(|due| {
            assert!(timer.poll(Mono::default(), Mono::from_millis(due), &mut cx).is_pending());
            timer.due.unwrap()
        });
        assert_eq!(set, [500, 500, 500, 400].map(Mono::from_millis));
    }
}
