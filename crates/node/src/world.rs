//! The interfaces to the machine: files, sockets, time, randomness, threads. A simulation provides its own.

use crate::{StartError, config::Config};
use actix_rt::Arbiter;
use kula_actor::ActorThread;
use kula_clock::{Clock, Entropy, SystemClock, SystemEntropy};
use kula_disk::{Disk, OsDisk};
use kula_net::{Net, OsNet};
use std::sync::Arc;

/// The machine under a node.
pub struct World {
    pub disk: Arc<dyn Disk>,
    pub net: Arc<dyn Net>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub threads: Threads,
}

impl World {
    /// The real machine. Creates the data directory if it is missing.
    pub fn system(config: &Config) -> Result<World, StartError> {
        let clock = Arc::new(SystemClock::new());
        let disk = Arc::new(OsDisk::open_or_create(&config.node.data).map_err(StartError::Directory)?);
        Ok(World { disk, net: Arc::new(OsNet), clock, entropy: Arc::new(SystemEntropy), threads: Threads::own() })
    }
}

/// Niceness of background threads. Each step reduces a thread's share of a busy core by a factor of 1.25.
const BACKGROUND_NICENESS: i32 = 10;

/// The threads on which actors run.
pub struct Threads {
    /// The threads; None if all actors run on the thread of their supervisor.
    arbiters: Option<Vec<Arbiter>>,
}

impl Threads {
    /// One thread for each place. Needs an actix `System`.
    pub fn own() -> Threads {
        Threads { arbiters: Some(Vec::new()) }
    }

    /// One thread for all actors. Needs a `LocalSet` and no `System`.
    pub fn shared() -> Threads {
        Threads { arbiters: None }
    }

    /// Starts a thread for an actor that may block or is often busy.
    pub(crate) fn start(&mut self) -> ActorThread {
        let Some(arbiters) = &mut self.arbiters else { return ActorThread::Local };
        let arbiter = Arbiter::new();
        let thread = ActorThread::Arbiter(arbiter.handle());
        arbiters.push(arbiter);
        thread
    }

    /// As `start`, for work that no client waits for. While all cores are busy, the thread gets a tenth of the time of
    /// others.
    pub(crate) fn start_in_background(&mut self) -> ActorThread {
        let thread = self.start();
        if let Some(arbiter) = self.arbiters.iter().flatten().next_back() {
            // On Linux each thread has its own niceness. If setting it fails, the work is done all the same.
            arbiter.spawn_fn(|| {
                let _unchanged = rustix::process::nice(BACKGROUND_NICENESS).is_err();
            });
        }
        thread
    }

    /// Stops all threads. With `joins`, waits until each has ended.
    pub(crate) fn stop(self, joins: bool) {
        for arbiter in self.arbiters.into_iter().flatten() {
            arbiter.stop();
            if joins {
                drop(arbiter.join());
            }
        }
    }
}
