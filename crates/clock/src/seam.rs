//! `trait Clock`: the only source of physical time. `SystemClock` reads the operating system's clocks; `ManualClock` is
//! moved by tests.

use kula_types::{Mono, Timestamp, span::signed_micros};
use std::{
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// The two clocks of a machine. `mono` never goes back; `wall` may jump in both directions.
pub trait Clock: Send + Sync + 'static {
    fn mono(&self) -> Mono;
    /// Microseconds since the Unix epoch, according to the operating system.
    fn wall(&self) -> Timestamp;
    /// The lowest time that a present member's clock shows, as last heard. `None` until most were heard. A value that
    /// expired well before this time has expired for every member.
    fn lowest(&self) -> Option<Timestamp> {
        Some(self.wall())
    }
}

/// The operating system's clocks.
pub struct SystemClock {
    started: Instant,
}

impl SystemClock {
    #[allow(clippy::new_without_default, reason = "reading a clock is not a default value")]
    #[allow(clippy::disallowed_methods, reason = "this is the adapter")]
    pub fn new() -> Self {
        SystemClock { started: Instant::now() }
    }
}

impl Clock for SystemClock {
    fn mono(&self) -> Mono {
        Mono(self.started.elapsed())
    }

    #[allow(clippy::disallowed_methods, reason = "this is the adapter")]
    fn wall(&self) -> Timestamp {
        let micros = match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(span) => signed_micros(span),
            Err(before) => -signed_micros(before.duration()),
        };
        Timestamp::from_micros(micros).unwrap_or(Timestamp::MIN)
    }
}

/// A clock that stands still until a test moves it.
pub struct ManualClock {
    mono_nanos: AtomicU64,
    wall_micros: AtomicI64,
}

impl ManualClock {
    pub fn at(wall: Timestamp) -> Self {
        ManualClock { mono_nanos: AtomicU64::new(0), wall_micros: AtomicI64::new(wall.micros()) }
    }

    /// Moves both clocks on, as time does.
    pub fn advance(&self, span: Duration) {
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        self.mono_nanos.fetch_add(nanos, Ordering::Relaxed);
        self.wall_micros.fetch_add(signed_micros(span), Ordering::Relaxed);
    }

    /// Moves the wall clock alone, as an operator or a bad NTP server does.
    pub fn jump_wall(&self, to: Timestamp) {
        self.wall_micros.store(to.micros(), Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn mono(&self) -> Mono {
        Mono(Duration::from_nanos(self.mono_nanos.load(Ordering::Relaxed)))
    }

    fn wall(&self) -> Timestamp {
        Timestamp::from_micros(self.wall_micros.load(Ordering::Relaxed)).unwrap_or(Timestamp::MIN)
    }
}
