//! Handles SIGTERM and Ctrl-C on a separate thread, so that the node ends even if all other threads are busy.
//!
//! - During the start the process ends at once. The state on disk is that of a crash, and the next start replays the
//!   log again. A command that fetches a master key is killed.
//! - Later the node stops in order. A second Ctrl-C ends the process at once, which loses no acknowledged write.
//! - SIGHUP does nothing, so a node outlives the terminal that started it.

use crate::logging::LogFlushGuard;
use actix_rt::Arbiter;
use slog::Logger;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::Notify,
};

/// The exit code that shells use for a process ended by Ctrl-C.
const INTERRUPTED: i32 = 130;

/// The request of a person or a supervisor to stop the node.
#[derive(Clone, Default)]
pub struct Stop(Arc<StopState>);

#[derive(Default)]
struct StopState {
    /// Set by the end of the start or by a signal, whichever comes first. Decides whether the process ends at once or
    /// in order.
    is_past_start: AtomicBool,
    asked: Notify,
}

impl Stop {
    /// Records that the start is complete, so that from now on the node is stopped in order.
    pub fn is_started(&self) {
        self.0.is_past_start.store(true, Ordering::SeqCst);
    }

    pub async fn asked(&self) {
        self.0.asked.notified().await;
    }
}

/// Handles signals until the process ends. Needs an actix `System`.
pub fn watch(log: Logger, last_words: LogFlushGuard) -> io::Result<Stop> {
    let stop = Stop::default();
    let (heard, hears) = mpsc::sync_channel(1);
    let watched = stop.clone();
    Arbiter::new().spawn(async move {
        // Tokio never removes a handler, so SIGHUP stays without effect after its listener is dropped.
        let signals = signal(SignalKind::hangup())
            .and_then(|_| Ok((signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)));
        match signals {
            Ok((terminate, interrupt)) => {
                heard.send(Ok(())).ok();
                watching(terminate, interrupt, &watched, &log, &last_words).await;
            }
            Err(error) => drop(heard.send(Err(error))),
        }
    });
    hears.recv().unwrap_or_else(|_| Err(io::Error::other("the thread that hears them ended")))?;
    Ok(stop)
}

async fn watching(mut terminate: Signal, mut interrupt: Signal, stop: &Stop, log: &Logger, last_words: &LogFlushGuard) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    if !stop.0.is_past_start.swap(true, Ordering::SeqCst) {
        slog::info!(log, "stopped while it was starting"; "event" => "stopped");
        last_words.say();
        let _holds_the_start = crate::encryption::kill_key_command();
        std::process::exit(0);
    }
    stop.0.asked.notify_one();
    interrupt.recv().await;
    slog::warn!(log, "stopped at once, by a second Ctrl-C"; "event" => "stopped");
    last_words.say();
    std::process::exit(INTERRUPTED);
}
