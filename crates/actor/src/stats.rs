//! `Stats`: the meter of one mailbox. Its handles count messages in, and its actor counts them out.
//!
//! The meter needs no locks: senders change `depth` and `shed` atomically, and everything else is written by the
//! actor's thread only. For a moment a reader may see a message in two counters, or in none.

use crate::{
    histogram::{Histogram, HistogramCounts},
    limits,
    manual_restart::Restarter,
    tap::Taps,
};
use std::{
    cell::Cell,
    fmt,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;

/// The meter of one mailbox. It outlives restarts of its actor.
pub struct Stats {
    path: Arc<str>,
    cap: usize,
    born: Instant,
    senders: Senders,
    taken: AtomicU64,
    skipped: AtomicU64,
    polls: AtomicU64,
    restarts: AtomicU64,
    busy_nanos: AtomicU64,
    /// Nanoseconds from `born` to the start of the poll that runs now, plus one; 0 between polls.
    polling_since: AtomicU64,
    wait: Histogram,
    closed: AtomicBool,
    by_message: Mutex<Vec<Arc<MessageCount>>>,
    pub(crate) taps: Taps,
    /// Set when the actor is launched.
    pub(crate) restarter: OnceLock<Restarter>,
}

/// Counters of the senders, on a cache line of their own so that they do not slow the actor's counters.
#[repr(align(128))]
struct Senders {
    depth: AtomicUsize,
    shed: AtomicU64,
}

/// Number of messages of one type that were taken.
pub(crate) struct MessageCount {
    pub name: Arc<str>,
    taken: AtomicU64,
}

/// A copy of a meter at one moment. Two of them make a report.
#[derive(Clone, Debug)]
pub(crate) struct Counts {
    pub depth: usize,
    pub shed: u64,
    pub taken: u64,
    pub restarts: u64,
    pub busy: Duration,
    /// Duration so far of the poll that runs now; zero between polls.
    pub polling: Duration,
    pub wait: HistogramCounts,
    pub by_message: Vec<(Arc<str>, u64)>,
}

thread_local! {
    static LOCAL: Local = const {
        Local {
            admitted: Cell::new(false),
            tapped: Cell::new(false),
            entropy: Cell::new(0x9E37_79B9_7F4A_7C15),
            discarded: Cell::new(0),
        }
    };
}

struct Local {
    /// True while an `ActorRef` gives a counted message to actix.
    admitted: Cell<bool>,
    /// Whether the last counted message was for an actor with a tap, all of whose messages are timed.
    tapped: Cell<bool>,
    /// State of the random generator that chooses the messages to time. The seed is fixed, so that simulations are
    /// repeatable. A plain counter would not do: of two actors that get messages in turn, it would always choose the
    /// same one.
    entropy: Cell<u64>,
    /// Counted messages that were dropped unhandled on this thread.
    discarded: Cell<usize>,
}

impl Stats {
    pub(crate) fn new(path: &str, cap: usize) -> Self {
        Stats {
            path: path.into(),
            cap,
            born: Instant::now(),
            senders: Senders { depth: AtomicUsize::new(0), shed: AtomicU64::new(0) },
            taken: AtomicU64::new(0),
            skipped: AtomicU64::new(0),
            polls: AtomicU64::new(0),
            restarts: AtomicU64::new(0),
            busy_nanos: AtomicU64::new(0),
            polling_since: AtomicU64::new(0),
            wait: Histogram::new(),
            closed: AtomicBool::new(false),
            by_message: Mutex::default(),
            taps: Taps::new(),
            restarter: OnceLock::new(),
        }
    }

    /// Path of the actor in the supervisor tree, such as `storage/shard/0`.
    pub fn path(&self) -> &Arc<str> {
        &self.path
    }

    /// Number of messages that may wait.
    pub fn cap(&self) -> usize {
        self.cap
    }

    /// Number of messages that wait now.
    pub fn depth(&self) -> usize {
        self.senders.depth.load(Relaxed)
    }

    /// Messages that were refused since the start because the mailbox was full.
    pub fn shed(&self) -> u64 {
        self.senders.shed.load(Relaxed)
    }

    /// Messages that the actor has taken out of the mailbox since the start, including skipped ones.
    pub fn taken(&self) -> u64 {
        self.taken.load(Relaxed)
    }

    /// Requests that were skipped because the asker no longer waited.
    pub fn skipped(&self) -> u64 {
        self.skipped.load(Relaxed)
    }

    /// Number of polls of the actor. `taken / polls` is the average batch.
    pub fn polls(&self) -> u64 {
        self.polls.load(Relaxed)
    }

    /// Number of restarts.
    pub fn restarts(&self) -> u64 {
        self.restarts.load(Relaxed)
    }

    /// Whether the actor has ended.
    pub fn closed(&self) -> bool {
        self.closed.load(Relaxed)
    }

    /// Counts a message in. If the mailbox is full, returns its depth as an error.
    #[inline]
    pub(crate) fn admit(&self) -> Result<(), usize> {
        let room = |depth: usize| (depth < self.cap).then_some(depth + 1);
        self.senders.depth.fetch_update(Relaxed, Relaxed, room).map(drop).inspect_err(|_| {
            self.senders.shed.fetch_add(1, Relaxed);
        })
    }

    /// Counts a message in, full or not.
    pub(crate) fn admit_forced(&self) {
        self.senders.depth.fetch_add(1, Relaxed);
    }

    /// Counts messages out: handled ones, ones that found the mailbox closed, and ones that were discarded with the
    /// mailbox.
    #[inline]
    pub(crate) fn leave(&self, messages: usize) {
        let before = self.senders.depth.fetch_sub(messages, Relaxed);
        debug_assert!(before >= messages, "{}: {messages} messages leave a mailbox of {before}", self.path);
    }

    pub(crate) fn count_taken(&self) {
        bump(&self.taken, 1);
    }

    pub(crate) fn count_skipped(&self) {
        bump(&self.skipped, 1);
    }

    pub(crate) fn count_restart(&self) {
        bump(&self.restarts, 1);
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, Relaxed);
    }

    pub(crate) fn waited(&self, sent: Instant) {
        self.wait.record(nanos(sent.elapsed()));
    }

    /// The actor is about to be polled.
    pub(crate) fn poll_begins(&self) -> Instant {
        let now = Instant::now();
        self.polling_since.store(nanos(now - self.born) + 1, Relaxed);
        now
    }

    pub(crate) fn poll_ends(&self, began: Instant) {
        bump(&self.polls, 1);
        bump(&self.busy_nanos, nanos(began.elapsed()));
        self.polling_since.store(0, Relaxed);
    }

    /// The counter of messages of this type. Types of one name share it, because a label must be unique.
    pub(crate) fn message_count(&self, type_name: &str) -> Arc<MessageCount> {
        let (name, mut all) = (short_name(type_name), self.by_message.lock().unwrap_or_else(PoisonError::into_inner));
        all.iter().find(|count| *count.name == name).cloned().unwrap_or_else(|| {
            let count = Arc::new(MessageCount { name: name.into(), taken: AtomicU64::new(0) });
            all.push(Arc::clone(&count));
            count
        })
    }

    pub(crate) fn counts(&self) -> Counts {
        let by_message = self.by_message.lock().unwrap_or_else(PoisonError::into_inner);
        let by_message = by_message.iter().map(|count| (Arc::clone(&count.name), count.taken.load(Relaxed))).collect();
        let polling = match self.polling_since.load(Relaxed) {
            0 => Duration::ZERO,
            since => self.born.elapsed().saturating_sub(Duration::from_nanos(since - 1)),
        };
        Counts {
            depth: self.depth(),
            shed: self.shed(),
            taken: self.taken(),
            restarts: self.restarts(),
            busy: Duration::from_nanos(self.busy_nanos.load(Relaxed)),
            polling,
            wait: self.wait.counts(),
            by_message,
        }
    }
}

impl MessageCount {
    #[inline]
    pub fn count(&self) {
        bump(&self.taken, 1);
    }
}

impl fmt::Debug for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Stats({} {}/{})", self.path, self.depth(), self.cap)
    }
}

/// Runs `send`, and marks the message that it sends as counted in.
#[inline]
pub(crate) fn admitted<T>(to: &Stats, send: impl FnOnce() -> T) -> T {
    LOCAL.with(|local| {
        local.admitted.set(true);
        local.tapped.set(to.taps.any());
    });
    let sent = send();
    // The mark is reset here, because no envelope is made if the mailbox is closed.
    LOCAL.with(|local| local.admitted.set(false));
    sent
}

/// For a new envelope: whether it was counted in, and when it was sent if it is timed.
#[inline]
pub(crate) fn stamp() -> (bool, Option<Instant>) {
    LOCAL.with(|local| {
        let mut entropy = local.entropy.get();
        entropy ^= entropy << 13;
        entropy ^= entropy >> 7;
        entropy ^= entropy << 17;
        local.entropy.set(entropy);
        // The high bits are used, because the low bits of this generator are less random.
        let timed = local.tapped.get() || (entropy >> 40).is_multiple_of(limits::SAMPLE_ONE_IN);
        (local.admitted.get(), timed.then(Instant::now))
    })
}

/// Notes that a counted envelope was dropped unhandled.
pub(crate) fn discard_one() {
    LOCAL.with(|local| local.discarded.set(local.discarded.get() + 1));
}

/// Runs `close`, which drops a mailbox, and returns the number of counted messages in it.
pub(crate) fn discarded_by(close: impl FnOnce()) -> usize {
    let before = LOCAL.with(|local| local.discarded.get());
    close();
    LOCAL.with(|local| local.discarded.get()) - before
}

/// Adds to a counter without an atomic read-modify-write. Only the single thread that writes the counter may call this
/// function.
#[inline]
fn bump(counter: &AtomicU64, by: u64) {
    counter.store(counter.load(Relaxed).wrapping_add(by), Relaxed);
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

/// A type's name without the paths: `a::b::Inbound<c::Ping>` is `Inbound<Ping>`.
fn short_name(type_name: &str) -> String {
    let mut short = String::new();
    let mut word = 0;
    let mut rest = type_name.chars().peekable();
    while let Some(letter) = rest.next() {
        if letter == ':' && rest.peek() == Some(&':') {
            rest.next();
            short.truncate(word);
        } else {
            short.push(letter);
            if !letter.is_alphanumeric() && letter != '_' {
                word = short.len();
            }
        }
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_names_lose_their_paths_and_nothing_else() {
        assert_eq!(short_name("kula_storage::messages::Apply"), "Apply");
        assert_eq!(short_name("a::Inbound<b::c::Ping, alloc::vec::Vec<d::E>>"), "Inbound<Ping, Vec<E>>");
        assert_eq!(short_name("&[x::Y]"), "&[Y]");
        assert_eq!(short_name("Plain"), "Plain");
    }

    #[test]
    fn types_of_one_name_have_one_counter() {
        let stats = Stats::new("a", 2);
        ["a::Apply", "Apply"].into_iter().for_each(|name| stats.message_count(name).count());
        assert_eq!(stats.counts().by_message, [("Apply".into(), 2)]);
    }

    #[test]
    fn the_bound_is_exact_and_refusals_are_counted() {
        let stats = Stats::new("a", 2);
        assert_eq!([stats.admit(), stats.admit(), stats.admit()], [Ok(()), Ok(()), Err(2)]);
        stats.admit_forced();
        assert_eq!((stats.depth(), stats.shed(), stats.admit()), (3, 1, Err(3)));
        stats.leave(2);
        assert_eq!((stats.admit(), stats.depth()), (Ok(()), 2));
    }

    #[test]
    fn one_message_in_sixteen_is_timed_even_when_two_actors_are_told_in_turn() {
        let mut timed = [0, 0];
        for turn in 0..64_000 {
            timed[turn % 2] += usize::from(stamp().1.is_some());
        }
        for count in timed {
            assert!((1_700..=2_300).contains(&count), "{timed:?}");
        }
    }
}
