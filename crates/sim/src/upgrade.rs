//! A third of the seeds begin in the format of the last release, and finalize at some moment among their faults.

use crate::{
    Plan,
    process::Message,
    time::{Micros, SECOND},
    world::{ScheduledEvent, World},
};
use kula_actor::Reply;
use kula_clock::Random;
use kula_placement::form::{FORMAT_NEWEST, FORMAT_OLDEST};
use kula_ring::RingChange;

/// The pause after which the operator tries again.
pub const FINALIZE_AGAIN: Micros = SECOND;

impl Plan {
    /// Lets the cluster begin in the last release's format, if the seed says so. No other draw of the seed changes.
    #[must_use]
    pub(crate) fn with_drawn_format(mut self) -> Plan {
        let is_older = Random::new(self.seed ^ 0x0066_6f72_6d61_7437).below(3) == 0;
        self.hosts.iter_mut().filter(|_| is_older).for_each(|host| host.first_format = FORMAT_OLDEST);
        self
    }
}

/// The time of the first attempt to finalize, after the clients have begun.
pub fn finalizes_at(seed: u64, lasts: Micros) -> Micros {
    Random::new(seed ^ 0x6669_6e61_6c69_7a65).next() % lasts.max(1)
}

/// Has some member propose the newest format, until one has it. The operator's check that all members are up
/// is left out, because any of them may fail right after it.
pub(crate) fn finalize(world: &mut World) {
    let is_older = |ring: &kula_placement::Ring| !ring.is_none() && ring.format < FORMAT_NEWEST;
    let older = world.running().filter(|(_, process)| is_older(&process.ring));
    let older = Vec::from_iter(older.map(|(machine, process)| (machine, process.ring.version)));
    if let Some(&(machine, version)) =
        older.get(usize::try_from(world.now).unwrap_or(0) / 1_000_000 % older.len().max(1))
    {
        world.trace.count("attempts to finalize");
        world.trace.line(world.now, || format!("n{} is asked to finalize", machine + 1));
        let change = RingChange::RaiseFormat { format: FORMAT_NEWEST, version };
        let commit = Message::RingCommit { change, reply: Reply::ignored() };
        world.step(machine, |process, step| process.handle(commit, step));
    }
    if !world.running().any(|(_, process)| process.ring.format == FORMAT_NEWEST) {
        world.schedule(FINALIZE_AGAIN, ScheduledEvent::Finalize);
    }
}
