//! The world: machines with their disks and clocks, the network between them, and one queue of what happens next.
//!
//! One thread, one seed, no clock: the queue is ordered by virtual time and by the order of scheduling, every delay is drawn
//! from the seed, so a plan always makes the same history.

mod machine;

pub use machine::Machine;

use crate::{
    disk_faults::DiskFaults,
    moves::{self, Moves},
    net::{Later, Moment, Net, NetEvent, Piece, ProcessId},
    oracle::{KeyId, Ledger, Oracle},
    plan::Plan,
    process::{Host, Message, Observation, Out, Posted, Process, StartFailure, Step, start},
    refused::{self, RefusalKind},
    scheduler::{MailboxScheduler, Scheduling},
    time::{MILLISECOND, Micros, SECOND, SimClock, WallClock},
    trace::{Trace, brief, described},
};
use kula_clock::{Random, limits::READINGS_KEPT};
use kula_disk::{
    SimDisk, Survivors,
    log::Loss,
    sim::{Fault as DiskFault, SyncFault},
};
use kula_fault::{Mutant, inside, planted};
use kula_lattice::{Mutation, Partition};
use kula_placement::{Ring, StagedChange};
use kula_storage::{StorageError, SyncMode};
use kula_types::{DirectoryAge, Map, NodeId, Set};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// One thing that is going to happen.
pub enum ScheduledEvent {
    Finalize,
    Message {
        process: ProcessId,
        message: Message,
    },
    /// A message that has waited in a mailbox.
    Mail {
        process: ProcessId,
        message: Message,
    },
    Net(NetEvent),
    /// The fault with this number begins, or ends.
    Fault {
        index: usize,
        begins: bool,
    },
    Operation {
        index: usize,
    },
    Start {
        machine: usize,
    },
    PowerOff {
        machine: usize,
        survivors: u64,
    },
}

/// The ages of peers' directories, by the last process of each: its boot id and its age.
pub type PeerAges = Map<NodeId, (u64, DirectoryAge)>;

/// An older image of a machine's disk, and what was durable then.
pub struct OlderImage {
    pub disk: SimDisk,
    pub ledger: Ledger,
    pub peer_ages: PeerAges,
}

/// The history of a disk: it goes where the disk goes.
#[derive(Default)]
pub struct DiskHistory {
    /// The disk is an older image of one that was so old, and has not grown as old again.
    pub is_older: Option<DirectoryAge>,
    /// The knowledge of its peers that a process on this disk must have.
    pub peer_ages: PeerAges,
    /// Bytes of the disk were damaged. A node on it may have lost hints, and may answer that it cannot read.
    pub is_rotten: bool,
    /// The disk said of a write or a sync that it was done, and it was not.
    pub lied: bool,
    /// Some of the damaged bytes belong to the commit log.
    pub is_log_rotten: bool,
    /// The disk's log was found damaged, or the disk went back, and its operator goes on without the lost data.
    pub accepts_loss: bool,
    /// One shard's folder is that of an older image.
    pub has_older_shard: bool,
    /// A node on the disk has started as a newcomer or accepted a loss, so its schema may await confirmation.
    pub may_be_unconfirmed: bool,
}

/// An answer of a coordinator or of a catalogue, on its way to a client.
pub struct AnswerQueue<T>(Arc<Mutex<Vec<(usize, T)>>>);

impl<T> Clone for AnswerQueue<T> {
    fn clone(&self) -> Self {
        AnswerQueue(Arc::clone(&self.0))
    }
}

impl<T> Default for AnswerQueue<T> {
    fn default() -> Self {
        AnswerQueue(Arc::default())
    }
}

impl<T> AnswerQueue<T> {
    pub fn put(&self, operation: usize, answer: T) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((operation, answer));
    }

    pub fn take(&self) -> Vec<(usize, T)> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

pub struct World {
    pub now: Micros,
    /// The moment from which the times of the plan count.
    pub load_began: Micros,
    pub plan: Plan,
    pub machines: Vec<Machine>,
    pub net: Net,
    pub oracle: Oracle,
    pub trace: Trace,
    pub random: Random,
    /// The values are boxed, because the tree moves them at each change.
    queue: BTreeMap<(Micros, u64), Box<ScheduledEvent>>,
    scheduled: u64,
    boots: u64,
    /// For each request of a coordinator: the operation that it serves.
    requests: Map<(u64, usize, u64), usize>,
    /// The operation that is being handed over now.
    pub handing_over: Option<usize>,
    /// The index of each node's machine.
    pub by_machine: Map<NodeId, usize>,
    /// The nodes that some ring has planned as replacements. Members admit them like any new node.
    successors: Set<NodeId>,
    pub moves: Moves,
    /// By process: what it heard, and what was known when it started.
    peer_ages: Map<u64, PeerAges>,
    pub started: u64,
    /// Number of times that data was lost of which somebody had been told.
    pub losses: u64,
    /// The losses that were swaps of two disks, which destroy no data.
    pub swaps: u64,
    /// Number of times that a crate said no.
    pub refusals: u64,
    /// The bound of mailboxes, and the order in which crates take turns. Both hold until everything heals.
    pub mailbox_max: Option<usize>,
    pub scheduling: Scheduling,
    /// Two machines that have each other's disks.
    pub swapped: Option<(usize, usize)>,
}

impl World {
    pub fn new(plan: Plan, keeps_lines: bool) -> World {
        let mut random = Random::new(plan.seed);
        // All SSTables here are small, so half of the disks give them the files of large ones.
        let disk = |seed: u64| {
            if seed.is_multiple_of(2) { SimDisk::new(seed).keeping_files_apart() } else { SimDisk::new(seed) }
        };
        let machines = plan.hosts.iter().map(|host| Machine::new(host.clone(), disk(random.next()))).collect();
        let mut world = World {
            now: 0,
            machines,
            net: Net::default(),
            oracle: Oracle::default(),
            trace: Trace::new(keeps_lines),
            random,
            queue: BTreeMap::new(),
            scheduled: 0,
            boots: 0,
            requests: Map::default(),
            handing_over: None,
            load_began: 0,
            by_machine: Map::default(),
            successors: Set::default(),
            moves: Moves::default(),
            peer_ages: Map::default(),
            started: 0,
            losses: 0,
            swaps: 0,
            refusals: 0,
            // A cluster forms in peace.
            mailbox_max: None,
            scheduling: Scheduling::Even,
            swapped: None,
            plan,
        };
        let first = world.machines.len() - world.plan.spares;
        for machine in 0..first {
            let at = world.random.next() % SECOND;
            world.schedule(at, ScheduledEvent::Start { machine });
        }
        for machine in first..world.machines.len() {
            (world.machines[machine].is_spare, world.machines[machine].is_outcast) = (true, false);
        }
        world
    }

    pub fn schedule(&mut self, after: Micros, what: ScheduledEvent) {
        self.scheduled += 1;
        self.queue.insert((self.now + after, self.scheduled), Box::new(what));
    }

    /// The next thing up to `until`, if there is one; the time is then its.
    pub fn next(&mut self, until: Micros) -> Option<ScheduledEvent> {
        let first = self.queue.first_entry().filter(|first| first.key().0 <= until);
        match first {
            Some(first) => {
                let ((at, _), what) = first.remove_entry();
                self.now = at;
                Some(*what)
            }
            None => {
                self.now = until;
                None
            }
        }
    }

    pub fn message(&mut self, process: ProcessId, message: Message, is_mail: bool) {
        let machine = &mut self.machines[process.machine];
        if machine.process.as_ref().is_none_or(|running| running.id != process) {
            return;
        }
        if is_mail {
            machine.scheduler.taken(message.queue());
        }
        if let Some(parked) = &mut machine.parked {
            return parked.push(message);
        }
        self.trace.mix(self.now ^ (process.machine as u64) << 56);
        self.step(process.machine, |process, step| process.handle(message, step));
    }

    /// Lets a process act, and does what it wants of the world.
    pub fn step(&mut self, machine: usize, act: impl FnOnce(&mut Process, &mut Step)) {
        let now = self.now;
        let of = &mut self.machines[machine];
        let Some(mut process) = of.process.take() else { return };
        process.clock.set(of.mono_base + now - of.started, of.wall.at(now));
        let (mut outs, mut later) = (Vec::new(), Vec::new());
        inside(|| act(&mut process, &mut Step { random: &mut self.random, outs: &mut outs, later: &mut later }));
        let posted = process.post.take();
        let id = process.id;
        self.machines[machine].process = Some(process);
        self.count_met(machine);
        // The oracle hears first what was durable, and then who was told.
        for out in outs {
            self.out(id, out);
        }
        for (after, message) in later {
            self.queue_message(id, after, message);
        }
        self.take_post(id, posted);
        // Requests that full mailboxes refused were answered on the spot.
        while let Some(posted) = self.machines[machine].process.as_ref().map(|process| process.post.take())
            && !posted.is_empty()
        {
            self.take_post(id, posted);
        }
    }

    fn take_post(&mut self, id: ProcessId, posted: Vec<Posted>) {
        for posted in posted {
            match posted {
                Posted::Message(message) => self.queue_message(id, 0, message),
                Posted::Observation(seen) => self.seen(id, seen),
            }
        }
    }

    /// Whether the node is new or has accepted a loss, and the members have not confirmed its schema yet.
    pub fn awaits_confirmation(&self, machine: usize) -> bool {
        let of = &self.machines[machine];
        let repair = of.process.as_ref().and_then(|process| process.repair.as_ref());
        of.wear.may_be_unconfirmed
            && repair.is_some_and(|repair| repair.schema_state() != kula_replica::SchemaState::Confirmed)
    }

    /// A crate said no.
    pub fn met(&mut self, what: RefusalKind) {
        self.refusals += 1;
        match what {
            RefusalKind::Sometimes(name) => self.trace.count(name),
            RefusalKind::Never(why) => self.oracle.violated(format!("a refusal came that cannot come: {why}")),
        }
    }

    /// Faults of a disk count when a call has met them.
    fn count_met(&mut self, machine: usize) {
        if self.machines[machine].faults.are_under_way() {
            self.count_all_met(machine);
        }
    }

    /// Whether there was one.
    fn count_all_met(&mut self, machine: usize) -> bool {
        let of = &mut self.machines[machine];
        let met = of.disk.take_met();
        let is_met = !met.is_empty();
        for fault in met {
            let name = match fault {
                DiskFault::Io if of.crashes_inside => "crash inside a call",
                DiskFault::Io => "disk EIO",
                DiskFault::Full if of.is_filled => "full disk",
                DiskFault::Full => "disk ENOSPC once",
                DiskFault::TooManyFiles => "disk EMFILE",
                DiskFault::LostWrite => "lost write",
                DiskFault::Sync(SyncFault::Late) => "late sync",
                DiskFault::Sync(_) => "failed sync",
            };
            of.wear.lied |= matches!(fault, DiskFault::LostWrite | DiskFault::Sync(SyncFault::Late));
            self.trace.count(name);
        }
        is_met
    }

    /// A message without delay waits its turn in its crate's mailbox.
    fn queue_message(&mut self, process: ProcessId, after: Micros, message: Message) {
        let Some(machine) = self.machines.get_mut(process.machine) else { return };
        if after > 0 {
            return self.schedule(after, ScheduledEvent::Message { process, message });
        }
        let queue = message.queue();
        let depth = machine.scheduler.waiting(queue);
        let message = match (self.mailbox_max, &mut machine.process) {
            (Some(cap), Some(running)) if depth >= cap && running.id == process => {
                let Some(forced) = running.refuse(message, depth, cap) else {
                    return self.trace.count("full mailboxes");
                };
                forced
            }
            _ => message,
        };
        let at = machine.scheduler.put(queue, self.now, self.scheduling, &mut self.random);
        self.schedule(at - self.now, ScheduledEvent::Mail { process, message });
    }

    fn out(&mut self, process: ProcessId, out: Out) {
        let mut later = Later::new();
        let mut moment = Moment { now: self.now, random: &mut self.random, later: &mut later };
        match out {
            Out::Connect { attempt, address } => {
                // Seeds are host names, which lead to a machine wherever it is.
                let name = address.strip_suffix(":7000");
                let is_there = |host: &Host| host.address == address || Some(host.name.as_str()) == name;
                let to = self.machines.iter().position(|machine| is_there(&machine.host));
                if let Some(to) = to {
                    self.net.connect(process, attempt, to, &mut moment);
                }
            }
            Out::Send { connection, bytes } => {
                self.trace.mix(bytes.len() as u64);
                self.net.send(connection, process, Piece::Bytes(bytes), &mut moment);
            }
            Out::Close { connection } => self.net.close(connection, process, &mut moment),
            Out::Fence { cause } => self.fenced(process.machine, &cause),
            Out::Observation(seen) => self.seen(process, seen),
        }
        self.net_later(later);
    }

    pub fn net_later(&mut self, later: Later) {
        for (at, event) in later {
            self.schedule(at.saturating_sub(self.now), ScheduledEvent::Net(event));
        }
    }

    /// A node whose directory is older than it said when it was here before is not welcome.
    fn linked(&mut self, by: ProcessId, node: NodeId, boot: u64, directory_age: Option<DirectoryAge>) {
        let Some((claimed_by, claimed)) = self.peer_ages.get(&by.boot).and_then(|ages| ages.get(&node)) else { return };
        if *claimed_by != boot
            && let Some(found) = directory_age
            && found < *claimed
        {
            let (by, older) = (by.machine + 1, self.by_machine.get(&node).map_or(0, |machine| machine + 1));
            self.oracle.violated(format!(
                "n{by} speaks with n{older}, whose directory is older than what it told n{by}: {found:?}, {claimed:?}"
            ));
        }
    }

    /// A node is refused for its directory. Its operator has no newer one, accepts the loss, and starts it again.
    fn went_back(&mut self, heard_by: usize, node: NodeId) {
        let Some(machine) = self.by_machine.get(&node).copied() else { return };
        // A copy hears it of itself.
        if self.machines[heard_by].is_outcast || self.machines[machine].process.is_none() {
            return;
        }
        let of = &mut self.machines[machine];
        if of.wear.is_older.is_none() && !of.wear.lied {
            return self.oracle.violated(format!("n{} is refused as older, and its disk is what it was", machine + 1));
        }
        self.trace.count("older disks refused");
        of.wear.accepts_loss = true;
        self.end_process(machine, true);
        let after = SECOND + self.random.next() % (5 * SECOND);
        self.schedule(after, ScheduledEvent::Start { machine });
    }

    /// The members have removed a node from the ring.
    fn left(&mut self, machine: usize, has_left: bool) {
        let name = machine + 1;
        self.trace.line(self.now, || format!("n{name} is no member any more"));
        if !has_left {
            return self.oracle.violated(format!("n{name} was removed from the ring, and nobody replaced it"));
        }
        self.trace.count("nodes that left");
        self.end_process(machine, true);
        self.oracle.left(machine);
        (self.machines[machine].has_left, self.machines[machine].is_outcast) = (true, true);
    }

    /// Machines with a new disk belong again once a ring names them.
    fn replaced(&mut self, ring: &Ring) {
        for change in &ring.staged {
            if let StagedChange::Replace { new, .. } = change {
                self.successors.insert(new.id);
            }
        }
        for (index, machine) in self.machines.iter_mut().enumerate().filter(|(_, machine)| machine.has_new_disk) {
            if let Some(node) = machine.process.as_ref().map(|process| process.me.id)
                && ring.node(node).is_some()
            {
                (machine.has_new_disk, machine.is_outcast) = (false, false);
                self.by_machine.insert(node, index);
                self.trace.count("lost disks replaced");
            }
        }
    }

    /// Whether no member may admit the node of this machine.
    fn is_unwelcome(&self, machine: usize) -> bool {
        let of = &self.machines[machine];
        let is_planned = of.process.as_ref().is_some_and(|process| self.successors.contains(&process.me.id));
        of.is_outcast && !(of.has_new_disk && is_planned)
    }

    fn seen(&mut self, process: ProcessId, seen: Observation) {
        let name = process.machine + 1;
        if matches!(seen, Observation::Linked { .. }) && self.machines[process.machine].has_new_disk {
            // The ring that names the new node may have come while its machine was off.
            let rings: Vec<_> = self.running().map(|(_, member)| member.ring.clone()).collect();
            rings.iter().for_each(|ring| self.replaced(ring));
        }
        match seen {
            Observation::Applied { mutation } => {
                self.trace.mix_bytes(&mutation[..mutation.len().min(16)]);
                let is_periodic = matches!(self.machines[process.machine].host.storage.sync, SyncMode::Periodic { .. });
                self.trace.line(self.now, || format!("n{name} holds {}", brief(&mutation)));
                self.oracle.applied(process.machine, &mutation, is_periodic);
                if let Some(survivors) = self.machines[process.machine].dies_at_ack.take() {
                    // The answer may be on its way, or not yet.
                    let after = self.random.next() % 400;
                    self.schedule(after, ScheduledEvent::PowerOff { machine: process.machine, survivors });
                }
            }
            Observation::GuestKept { mutation } => {
                self.trace.count("guests kept");
                self.trace.line(self.now, || format!("n{name} keeps a guest {}", brief(&mutation)));
                self.oracle.guest_kept(process.machine, &mutation);
            }
            Observation::HintFenced { hint, renewed } => {
                if renewed.is_none() {
                    self.trace.count("forgiven: hints dropped at a fence");
                }
                self.oracle.hint_fenced(process.machine, &hint, renewed.as_ref());
            }
            Observation::GuestRenewed { mutation } => {
                self.trace.count("guests renewed");
                self.trace.line(self.now, || format!("n{name} renews a guest {}", brief(&mutation)));
                self.oracle.guest_renewed(&mutation);
            }
            Observation::Sent { coordinator, request, mutation } => {
                let key = (process.boot, coordinator, request);
                if let Some(operation) = self.handing_over {
                    self.requests.entry(key).or_insert(operation);
                }
                if let Some(bytes) = mutation
                    && let Some(operation) = self.requests.get(&key).copied()
                    && let Ok(mutation) = Mutation::decode(&bytes)
                {
                    let machine = &self.machines[process.machine];
                    // Frames that waited meanwhile show old clocks, and of two clocks the lower one counts (ADR 0013).
                    let woke = machine
                        .woke_at
                        .is_some_and(|woke_at| Duration::from_micros(self.now - woke_at) < READINGS_KEPT);
                    let is_right = self.plan.are_all_clocks_right_until(self.plan_time()) && !woke;
                    let dated = (process.machine, is_right.then(|| machine.wall.at(self.now)));
                    self.oracle.mutation_sent(Some(dated), operation, &mutation);
                }
            }
            Observation::Committed { mutation } => self.oracle.committed(&mutation),
            Observation::LogSynced => self.oracle.synced(process.machine),
            Observation::Promised { acceptor } => self.oracle.promised(process.machine, acceptor),
            Observation::AppliedStale { planned, have } => {
                self.oracle.violated(format!("n{name} with ring {have} applied what was planned under ring {planned}"))
            }
            Observation::Repaired { mutation } => {
                self.trace.count("repairs sent");
                self.trace.line(self.now, || format!("n{name} repairs {}", brief(&mutation)));
            }
            Observation::HintKept { target, mutation } => {
                self.trace.count("hints kept");
                if let Some(target) = self.by_machine.get(&target).copied() {
                    self.trace
                        .line(self.now, || format!("n{name} keeps a hint for n{}: {}", target + 1, brief(&mutation)));
                    // A log with damaged bytes may lose what is put behind them too.
                    if !self.machines[process.machine].wear.is_rotten {
                        self.oracle.hinted(process.machine, target, &mutation);
                    }
                }
            }
            Observation::StepWithout { node, ring_version } => self.moves.excuse(node, ring_version),
            Observation::HintBequeathed { target, mutation } => {
                self.trace.count("hints bequeathed");
                if let Some(target) = self.by_machine.get(&target) {
                    self.oracle.bequeathed(process.machine, *target, &mutation);
                }
            }
            Observation::HintDelivered { count } => self.trace.add("hints delivered", count),
            Observation::HintGivenUp { why } => self.oracle.violated(format!("n{name} gave a hint up: {why}")),
            // One read that the disk refuses is enough.
            Observation::HintLost { .. } | Observation::HintsDamaged { .. }
                if self.machines[process.machine].faults.may_fence()
                    || self.machines[process.machine].wear.is_rotten =>
            {
                self.oracle.hints_lost(process.machine);
                self.trace.count("hints lost to the disk")
            }
            Observation::HintsDamaged { what } => {
                self.oracle.violated(format!("n{name} finds its hints damaged though its disk is sound: {what}"))
            }
            Observation::HintLost { count } => {
                self.oracle.violated(format!("n{name} lost {count} hints though its disk is sound"))
            }
            Observation::CleanUpOrdered { node, ring } => moves::drops_leftovers(self, process.machine, node, &ring),
            Observation::RingChanged { ring } => {
                self.trace.line(self.now, || format!("n{name} has ring {}", described(&ring)));
                self.replaced(&ring);
                moves::ring_changed(self, &ring);
                moves::gave_up(self, process.machine, &ring);
            }
            Observation::SchemaChanged { ring, schema } => {
                crate::seals::schema_changed(self, process.machine, &ring, &schema)
            }
            Observation::Down { node } => {
                self.trace.count("declared down");
                let node = self.by_machine.get(&node).map_or(0, |machine| machine + 1);
                self.trace.line(self.now, || format!("n{name} says that n{node} is down"));
            }
            Observation::Hedged => self.trace.count("hedges"),
            Observation::Refused { what } => self.met(what),
            Observation::Link { what } => {
                self.trace.count("links changed");
                self.trace.line(self.now, || format!("n{name} {what}"));
            }
            // A spare that has no ring yet does not know who belongs.
            Observation::Linked { node, .. } if self.is_unwelcome(process.machine) && !self.is_waiting(node) => {
                self.oracle.violated(format!("n{name} is welcome somewhere, and is a copy, or lost its disk"))
            }
            Observation::Linked { node, boot, directory_age } => self.linked(process, node, boot, directory_age),
            Observation::HeardAge { node, boot, age } => {
                self.peer_ages.entry(process.boot).or_default().insert(node, (boot, age));
            }
            Observation::AgesStored => {
                let heard = self.peer_ages.get(&process.boot).cloned().unwrap_or_default();
                self.machines[process.machine].wear.peer_ages = heard;
            }
            Observation::WentBack { node } => self.went_back(process.machine, node),
            Observation::Left { has_left } => self.left(process.machine, has_left),
            Observation::Streamed { rows } => self.trace.add("rows streamed", rows),
            Observation::Copied { copied, heals } => {
                self.trace.add(
                    if heals { "partitions healed as SSTables" } else { "partitions moved as SSTables" },
                    copied.partitions,
                );
                self.trace.add("bytes of SSTables copied whole", copied.whole_bytes);
            }
            Observation::Repair(note) => crate::repairs::noted(self, process.machine, note),
            Observation::Merged { tables, purged } => {
                if purged > 0 {
                    self.trace.add("tombstones purged from disk", purged);
                }
                self.trace.count("merges");
                self.trace.mix(tables as u64);
            }
            Observation::Flushed { bytes } => {
                self.trace.count("flushes");
                self.trace.mix(bytes);
            }
        }
    }

    pub fn net_event(&mut self, event: NetEvent) {
        let mut later = Later::new();
        match event {
            NetEvent::Knock { connection } => {
                let to = self.net.target(connection);
                let Some(machine) = to.map(|to| &self.machines[to]) else { return };
                let (process, is_on) = (machine.process.as_ref().map(|process| process.id), !machine.is_off);
                let taken = self.net.knocked(
                    connection,
                    process,
                    is_on,
                    &mut Moment { now: self.now, random: &mut self.random, later: &mut later },
                );
                if let Some(process) = taken {
                    self.queue_message(process, 0, Message::Accepted { connection });
                }
            }
            NetEvent::Answered { connection, accepted } => {
                if let Some((process, attempt)) = self.net.answered(connection, accepted) {
                    self.queue_message(process, 0, Message::Connected { attempt, accepted, connection });
                }
            }
            NetEvent::Arrive { connection, end, piece } => {
                let machines = &self.machines;
                let is_alive = |process: ProcessId| {
                    machines[process.machine].process.as_ref().is_some_and(|running| running.id == process)
                };
                let to = self.net.arrived(
                    connection,
                    end,
                    &piece,
                    is_alive,
                    &mut Moment { now: self.now, random: &mut self.random, later: &mut later },
                );
                if let Some(process) = to {
                    self.queue_message(process, 0, Message::Arrived { connection, piece });
                }
            }
        }
        self.net_later(later);
    }

    /// Some come back at a new address, as containers do. A wiped one is known by its old one.
    fn move_some(&mut self, machine: usize) {
        let boots = self.boots;
        let is_first = usize::try_from(boots).is_ok_and(|boots| boots <= self.plan.hosts.len());
        let of = &mut self.machines[machine];
        if !is_first && !of.is_outcast && Random::new(self.plan.seed ^ boots).percent(30) {
            of.host.address = format!("{}.{boots}:7000", of.host.name);
            self.trace.line(self.now, || format!("n{} has a new address", machine + 1));
        }
    }

    /// A process starts on a machine; the oracle looks at what it found.
    pub fn start(&mut self, machine: usize) {
        let of = &self.machines[machine];
        if of.process.is_some() || of.has_left || of.is_kept_off {
            return;
        }
        self.boots += 1;
        let id = ProcessId { machine, boot: self.boots << 8 | machine as u64 };
        self.move_some(machine);
        let (now, base) = (self.now, self.random.next() % (3_600 * SECOND));
        let of = &mut self.machines[machine];
        (of.is_off, of.started, of.mono_base) = (false, now, base);
        of.scheduler.clear();
        let clock = Arc::new(SimClock::new(base, of.wall.at(now)));
        // Faults from here on are met by the start; a lie that was met before must be known now.
        self.count_all_met(machine);
        let of = &mut self.machines[machine];
        if of.wear.lied {
            // Data that was answered as durable may be missing now, and some files may be of no use.
            (of.wear.is_rotten, of.wear.is_log_rotten) = (true, true);
            self.oracle.destroyed(machine);
            self.forget_tables();
            self.losses += 1;
        }
        let of = &mut self.machines[machine];
        of.wear.may_be_unconfirmed |= of.wear.accepts_loss || of.is_spare || of.has_new_disk;
        let loss = if of.wear.accepts_loss { Loss::Accept } else { Loss::Refuse };
        let started = inside(|| start(&of.host, id, &of.disk, &clock, &mut self.random, loss));
        let is_met = self.count_all_met(machine);
        // A fault may have kept the start from mending it.
        if started.is_ok() && !is_met && std::mem::take(&mut self.machines[machine].is_flipped) {
            self.trace.count("damaged start files mended");
        }
        match started {
            Ok(process) => {
                self.started += 1;
                self.trace.line(now, || format!("n{} starts with ring {}", machine + 1, process.ring.version));
                let node = process.node;
                let of = &mut self.machines[machine];
                (of.node, of.wear.accepts_loss) = (Some(node), false);
                // A disk that lied may have forgotten what it said is durable.
                let known = if of.wear.lied { PeerAges::default() } else { of.wear.peer_ages.clone() };
                self.peer_ages.insert(id.boot, known);
                let were_faults = of.faults.started();
                if of.wear.is_older.is_some_and(|then| then <= process.peers.ages.own()) {
                    of.wear.is_older = None;
                }
                if !of.is_outcast {
                    self.by_machine.insert(node, machine);
                    self.oracle.recalled(machine, process.ring.decree(), &process.recalled);
                    crate::repairs::started(self, machine, &process, loss);
                    self.oracle.recovered(machine, false, |key| found(&process, key));
                    let of = &self.machines[machine];
                    let is_disk_at_fault = were_faults || of.wear.lied || of.wear.is_rotten;
                    if self.oracle.young_recovered(machine, is_disk_at_fault, |key| found(&process, key)) {
                        self.losses += 1;
                        self.oracle.hints_unproved(machine);
                    }
                }
                let of = &mut self.machines[machine];
                if of.wear.lied {
                    of.faults.met();
                }
                if of.faults.may_fence() {
                    // A log of hints that the disk does not give at a start is put aside.
                    self.oracle.hints_lost(machine);
                }
                let of = &mut self.machines[machine];
                of.process = Some(Box::new(process));
                self.step(machine, |process, step| process.started(step));
            }
            Err(failure) => self.not_started(machine, &failure, is_met),
        }
    }

    /// `is_met`: a fault of its disk was met on the way.
    fn not_started(&mut self, machine: usize, failure: &StartFailure, is_met: bool) {
        let of = &mut self.machines[machine];
        of.disk.kill();
        self.trace.count("starts refused");
        let met = match failure {
            StartFailure::Storage(error) => refused::storage_start(error),
            StartFailure::Ring(_) => RefusalKind::Sometimes("start: ring"),
            StartFailure::Catalog(_) => RefusalKind::Sometimes("start: catalog"),
            StartFailure::Handoff(_) => RefusalKind::Sometimes("start: hand-off"),
        };
        self.met(met);
        let of = &mut self.machines[machine];
        if std::mem::take(&mut of.crashes_inside) {
            let survivors = Survivors::Torn(self.random.next());
            self.lose_power(machine, survivors);
        }
        let of = &mut self.machines[machine];
        self.trace.line(self.now, || format!("n{} does not start: {failure:?}", machine + 1));
        let damaged = match failure {
            StartFailure::Storage(StorageError::LogDamaged(_) | StorageError::LogMissing) if of.wear.is_log_rotten => {
                Some("damaged logs refused")
            }
            StartFailure::Storage(StorageError::TableDamaged { .. }) if of.wear.is_rotten && !of.wear.lied => {
                Some("damaged tables refused")
            }
            StartFailure::Storage(StorageError::ShardWentBack { .. }) if of.wear.has_older_shard => {
                Some("older shards refused")
            }
            _ => None,
        };
        if let Some(damaged) = damaged {
            self.trace.count(damaged);
            of.wear.accepts_loss = true;
            self.oracle.destroyed(machine);
            self.losses += 1;
            self.schedule(SECOND, ScheduledEvent::Start { machine });
        } else if is_met || of.faults.may_refuse_a_start() {
            // An operator repairs the disk and starts the node again.
            of.faults.refused_a_start();
            of.disk.clear_faults();
            of.disk.set_space(None);
            self.schedule(SECOND, ScheduledEvent::Start { machine });
        } else if of.wear.lied && !of.is_outcast {
            // Named, and of no use any more: its operator puts an empty one in its place.
            of.wear.lied = false;
            self.trace.count("disks given up");
            self.wipe(machine);
        } else if !of.is_outcast {
            self.oracle.violated(format!("n{} does not start though its disk is sound: {failure:?}", machine + 1));
        }
    }

    /// The process ends at once. `said`: its system lives, and closes its connections.
    pub fn end_process(&mut self, machine: usize, said: bool) {
        let of = &mut self.machines[machine];
        of.parked = None;
        let Some(process) = of.process.take() else { return };
        let id = process.id;
        self.peer_ages.remove(&id.boot);
        drop(process);
        of.disk.kill();
        let mut later = Later::new();
        self.net.process_gone(id, said, &mut Moment { now: self.now, random: &mut self.random, later: &mut later });
        self.net_later(later);
    }

    /// The disk failed under it, and it stopped by itself, as it must.
    fn fenced(&mut self, machine: usize, cause: &str) {
        if self.machines[machine].process.is_none() {
            return;
        }
        self.trace.count("fenced");
        self.trace.line(self.now, || format!("n{} is fenced: {cause}", machine + 1));
        if inside(|| planted(Mutant::FenceIgnored)) {
            return;
        }
        if !self.machines[machine].faults.may_fence() {
            self.oracle.violated(format!("n{} fenced itself though its disk is sound: {cause}", machine + 1));
        }
        self.end_process(machine, true);
        // A restart trusts only what the disk holds: half of the time the machine is started anew too.
        let crashes_inside = std::mem::take(&mut self.machines[machine].crashes_inside);
        if crashes_inside || self.random.percent(50) {
            let survivors = Survivors::Torn(self.random.next());
            self.lose_power(machine, survivors);
        }
        let after = SECOND + self.random.next() % (5 * SECOND);
        self.schedule(after, ScheduledEvent::Start { machine });
    }

    /// Unsynced changes are gone, or not.
    pub fn lose_power(&mut self, machine: usize, survivors: Survivors) {
        let of = &mut self.machines[machine];
        of.disk = of.disk.crash(survivors);
        self.oracle.lost_power(machine);
        if matches!(self.machines[machine].host.storage.sync, SyncMode::Periodic { .. }) {
            self.losses += 1;
            self.oracle.hints_unproved(machine);
        }
    }

    /// The machines that a request for this key goes to when it is handed to this machine.
    pub fn owners(&self, machine: usize, table: kula_types::TableId, key: &kula_types::PartitionKey) -> Vec<usize> {
        let Some(process) = &self.machines[machine].process else { return Vec::new() };
        // The table may have been dropped since it was asked for.
        let known = process.schema.table(table).or_else(|| self.oracle.tables.get(&table));
        let Some(settings) = known.and_then(|table| process.ring.settings(&table.keyspace)) else { return Vec::new() };
        let owners = process.ring.preference_list(settings, process.ring.token(key)).owners;
        owners.iter().filter_map(|owner| self.by_machine.get(owner).copied()).collect()
    }

    /// Whether a client is served there: its process runs, goes on, and is past the dates of its last one, and its
    /// cluster does not refuse it.
    pub fn serves(&self, machine: usize) -> bool {
        let of = &self.machines[machine];
        self.time_at(machine);
        let is_settled = |process: &Process| process.time.settles_in().is_zero() && !process.peers.is_refused();
        let is_member = |process: &Process| !of.is_spare || !process.ring.is_none();
        of.parked.is_none()
            && !of.is_outcast
            && of.process.as_deref().is_some_and(|process| is_settled(process) && is_member(process))
    }

    /// The cluster's time now as this machine's node sees it, microseconds; its own clock where no process runs.
    pub fn time_at(&self, machine: usize) -> i64 {
        let of = &self.machines[machine];
        let wall = of.wall.at(self.now);
        of.process.as_deref().map_or(wall, |process| {
            process.clock.set(of.mono(self.now), wall);
            process.wall().micros()
        })
    }

    /// Whether its node has heard enough members to know the cluster's time.
    pub fn knows_time(&self, machine: usize) -> bool {
        self.machines[machine].process.as_deref().is_some_and(|process| process.time.is_known())
    }

    /// Machines that run, are not stopped, and belong.
    pub fn running(&self) -> impl Iterator<Item = (usize, &Process)> {
        self.machines
            .iter()
            .enumerate()
            .filter(|(_, machine)| !machine.is_outcast)
            .filter_map(|(index, machine)| Some((index, machine.process.as_deref()?)))
            .filter(|(index, process)| !self.machines[*index].is_spare || !process.ring.is_none())
    }
}

/// The content of a key in a process; nothing is said of tables that were dropped.
pub fn found(process: &Process, (table, key): &KeyId) -> Result<Partition, String> {
    if process.schema.is_dropped(*table) {
        return Err("its table was dropped".into());
    }
    process.holds(*table, key).map_err(|error| error.to_string())
}

/// Longest time that a cluster may take to form.
pub const FORMS_WITHIN: Micros = 60 * SECOND;
/// Length of a step of the nemesis's clean-up.
pub const HEAL_STEP: Micros = 10 * MILLISECOND;
