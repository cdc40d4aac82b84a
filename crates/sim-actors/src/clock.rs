//! The clocks of a simulated process: tokio's paused one, and a wall clock that the nemesis sets.

use kula_clock::Clock;
use kula_sim::time::{WallClock, micros, stamp};
use kula_types::{Mono, Timestamp};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// A machine's wall clock. Outlives its processes.
#[derive(Clone, Default)]
pub struct Wall(Arc<Mutex<WallClock>>);

impl Wall {
    pub fn lock(&self) -> MutexGuard<'_, WallClock> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub struct HostClock {
    born: Instant,
    /// The world's time then.
    born_at: Duration,
    wall: Wall,
}

impl HostClock {
    /// Must be made inside the host.
    pub fn new(wall: Wall) -> HostClock {
        HostClock::at(turmoil::sim_elapsed().unwrap_or_default(), wall)
    }

    /// The clock of a process that starts at this time of the world.
    pub fn at(born_at: Duration, wall: Wall) -> HostClock {
        HostClock { born: Instant::now(), born_at, wall }
    }
}

impl Clock for HostClock {
    fn mono(&self) -> Mono {
        Mono(self.born.elapsed())
    }

    fn wall(&self) -> Timestamp {
        stamp(self.wall.lock().at(micros(self.born_at + self.born.elapsed())))
    }
}
