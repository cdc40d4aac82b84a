//! The connections to one peer: its link, and the side links that carry requests about single partitions (ADR 0059).
//!
//! In a small cluster each request thread has its own side link, whose session runs on the peer's thread of the same
//! number. Equal nodes keep a key on that same thread, so neither a request nor its answer changes threads. In larger
//! clusters several threads share a side link, or all use the link. Whether a peer is up is told by its link alone.

use crate::{limits, link::LinkActor};
use kula_actor::{ActorRef, ActorThread};
use kula_types::{NodeId, Token};
use std::{cell::Cell, collections::BTreeMap};

thread_local! {
    /// The number of this thread, if it is a request thread.
    static THREAD: Cell<Option<usize>> = const { Cell::new(None) };
}

#[derive(Clone)]
pub(crate) struct Route {
    pub link: ActorRef<LinkActor>,
    /// The thread of the link.
    pub thread: usize,
    pub label: String,
    /// The member for which the link was made. Side links expect the same in their handshake.
    pub member: Option<NodeId>,
    /// All side links, by the thread on which they run. Those that no sender uses any more close their connections.
    pub sides: BTreeMap<usize, ActorRef<LinkActor>>,
    /// The side link for the senders of each thread; empty if all use the link.
    pub by_sender: Vec<ActorRef<LinkActor>>,
}

impl Route {
    /// The connection for a request. The token chooses only for a sender that is on no request thread.
    pub fn link_for(&self, token: Option<Token>) -> &ActorRef<LinkActor> {
        let of_token = |token: Token| usize::try_from(token.0.unsigned_abs()).ok()?.checked_rem(self.by_sender.len());
        let sender = token.and_then(|token| THREAD.get().or_else(|| of_token(token)));
        sender.and_then(|sender| self.by_sender.get(sender)).unwrap_or(&self.link)
    }

    pub fn connections(&self) -> impl Iterator<Item = &ActorRef<LinkActor>> {
        self.sides.values().chain([&self.link])
    }
}

/// Tells each request thread its number.
pub(crate) fn number_threads(threads: &[ActorThread]) {
    for (number, thread) in threads.iter().enumerate().filter(|(_, thread)| !matches!(thread, ActorThread::Local)) {
        thread.spawn(move || async move { THREAD.set(Some(number)) });
    }
}

/// The number of threads that share a side link. It is a power of two, so that a growing cluster needs no new side links
/// to its old members.
pub(crate) fn sharers(threads: usize, other_members: usize) -> usize {
    if other_members <= limits::OWN_SIDE_LINKS_MEMBERS_MAX && threads * other_members <= limits::OWN_SIDE_LINKS_MAX {
        return 1;
    }
    (other_members + 1).max(threads.div_ceil(limits::SHARED_SIDE_LINKS_MAX)).next_power_of_two()
}

/// For the senders of each thread, the thread of their side link beside a link on thread `first`. Empty if all share the link.
pub(crate) fn side_threads(threads: usize, sharers: usize, first: usize) -> impl Iterator<Item = usize> {
    let senders = if sharers < threads { threads } else { 0 };
    (0..senders).map(move |sender| (first + (sender + threads - first) % threads / sharers * sharers) % threads)
}

/// The trace id of a hello that asks for a session on this one of so many threads.
pub(crate) fn trace_of_thread(thread: usize, threads: usize) -> u64 {
    ((threads as u64) << 32) | thread as u64
}

/// The thread that a hello asks for. A node with another number of threads keeps its keys elsewhere, and gets none.
pub(crate) fn thread_in_trace(trace: u64, threads: usize) -> Option<usize> {
    (0..threads).find(|thread| trace_of_thread(*thread, threads) == trace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn sides(threads: usize, others: usize, first: usize) -> BTreeSet<usize> {
        side_threads(threads, sharers(threads, others), first).collect()
    }

    #[test]
    fn threads_have_their_own_side_links_in_small_clusters_and_share_them_in_larger_ones() {
        let counts = [1, 4, 16, 64].map(|threads| [2, 4, 8, 16, 99].map(|others| sides(threads, others, 0).len()));
        assert_eq!(counts, [[0; 5], [4, 4, 4, 0, 0], [16, 16, 16, 0, 0], [64, 8, 4, 2, 0]]);
        assert!((0..6).all(|first| side_threads(6, 1, first).eq(0..6)));
        assert_eq!(Vec::from_iter(side_threads(6, 4, 1)), [5, 1, 1, 1, 1, 5]);
    }

    #[test]
    fn a_node_that_saw_its_cluster_grow_has_a_bounded_number_of_side_links() {
        for threads in [2, 3, 12, 16, 48, 64, 128] {
            let by_size = Vec::from_iter((1..limits::PEERS_MAX).map(|others| sides(threads, others, 1)));
            assert!(by_size.windows(2).all(|pair| pair[1].is_subset(&pair[0])));
            assert!(by_size.iter().map(BTreeSet::len).sum::<usize>() <= limits::SESSIONS_MAX, "{threads}");
        }
    }

    #[test]
    fn only_a_peer_with_as_many_threads_chooses_the_thread_of_its_session() {
        assert_eq!(trace_of_thread(3, 4), 0x4_0000_0003);
        let threads = [0x4_0000_0003, 0x4_0000_0004, 0x2_0000_0001, 0, u64::MAX].map(|trace| thread_in_trace(trace, 4));
        assert_eq!(threads, [Some(3), None, None, None, None]);
    }
}
