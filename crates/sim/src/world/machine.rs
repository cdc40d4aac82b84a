//! A simulated machine: its disk, its clocks, its process, and the faults that it has.

use super::{DiskFaults, DiskHistory, Host, MailboxScheduler, Message, Micros, OlderImage, Process, WallClock};
use kula_disk::SimDisk;
use kula_types::NodeId;

/// A machine, with the state that outlives its processes.
pub struct Machine {
    pub host: Host,
    pub disk: SimDisk,
    pub wall: WallClock,
    /// Boxed: each step takes it out and puts it back.
    pub process: Option<Box<Process>>,
    /// The messages that wait while a signal has stopped the process.
    pub parked: Option<Vec<Message>>,
    /// Time at which the machine resumed after its last pause.
    pub woke_at: Option<Micros>,
    /// Lost its power: nobody answers, not even its system.
    pub is_off: bool,
    pub faults: DiskFaults,
    pub wear: DiskHistory,
    /// The machine's disk has little room left.
    pub is_filled: bool,
    /// The next failure of its disk is a power loss.
    pub crashes_inside: bool,
    /// The machine loses its power with its next acknowledgement.
    pub dies_at_ack: Option<u64>,
    /// The machine's data is gone, or is a copy: the others refuse it.
    pub is_outcast: bool,
    /// The machine lost its disk, and the members do not know its new node yet.
    pub has_new_disk: bool,
    /// The machine starts after the cluster has formed, and joins or does not.
    pub is_spare: bool,
    /// The machine's node has left the cluster, or is lost for good. It never starts again.
    pub has_left: bool,
    /// The machine is one of `Plan::absent`, or is away `FOR_GOOD`. It stays dead, paused or cut off through a heal.
    pub is_kept_off: bool,
    pub past: Option<OlderImage>,
    /// A bit of a file that it needs to start is flipped.
    pub is_flipped: bool,
    pub(super) mono_base: Micros,
    pub(super) started: Micros,
    pub scheduler: MailboxScheduler,
    pub node: Option<NodeId>,
}

impl Machine {
    pub fn new(host: Host, disk: SimDisk) -> Machine {
        Machine {
            host,
            disk,
            wall: WallClock::default(),
            process: None,
            parked: None,
            woke_at: None,
            is_off: false,
            faults: DiskFaults::default(),
            wear: DiskHistory::default(),
            is_filled: false,
            crashes_inside: false,
            dies_at_ack: None,
            is_outcast: false,
            has_new_disk: false,
            is_spare: false,
            has_left: false,
            is_kept_off: false,
            past: None,
            is_flipped: false,
            mono_base: 0,
            started: 0,
            scheduler: MailboxScheduler::default(),
            node: None,
        }
    }

    /// The monotonic clock of the machine's process, now.
    pub fn mono(&self, now: Micros) -> Micros {
        self.mono_base + now - self.started
    }
}
