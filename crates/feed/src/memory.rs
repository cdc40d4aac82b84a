//! The memory of feeds (`docs/internals/memory.md`). With less of it a feed takes smaller steps and repeats more events, and loses none.
//!
//! A page has at least one write, of any size. So a page that is larger than was asked for needs room of its own. Without room it
//! is dropped, and asked for again once the room is reserved.

use crate::limits::{FEED_BYTES_MAX, FEED_BYTES_MIN, FEEDS_BYTES_MIN, ROOM_WAIT_MAX};
use kula_resources::{Buffer, Grant, Memory, Size};
use kula_types::Mono;
use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// The number of a node's open feeds. Clones are the same number.
pub type OpenFeeds = Arc<AtomicUsize>;

/// The share of one feed in the memory of all.
pub struct FeedMemory {
    buffer: Buffer,
    open: OpenFeeds,
}

impl Drop for FeedMemory {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Relaxed);
    }
}

impl FeedMemory {
    pub fn new(memory: &Memory, open: &OpenFeeds) -> FeedMemory {
        open.fetch_add(1, Relaxed);
        FeedMemory { buffer: Buffer::new(&memory.open("feed/state")), open: open.clone() }
    }

    /// A limit of `limits`, lowered in proportion to the share.
    pub fn scaled(&self, limit: usize) -> usize {
        let least = (FEEDS_BYTES_MIN / self.open.load(Relaxed)).clamp(FEED_BYTES_MIN, FEED_BYTES_MAX);
        limit * self.buffer.allowed(least..=FEED_BYTES_MAX) / FEED_BYTES_MAX
    }

    pub fn set(&mut self, bytes: usize) {
        self.buffer.set(bytes);
    }
}

/// The memory of one lane's page. Clones are the same room, so that the thread on which a page arrives can drop it.
#[derive(Clone)]
pub struct PageRoom(Arc<Mutex<Room>>);

struct Room {
    grant: Grant,
    /// Size of the page that was dropped; 0 after one that was kept.
    lacked_bytes: usize,
    waits_since: Option<Mono>,
}

impl PageRoom {
    pub fn new(memory: &Memory) -> PageRoom {
        let grant = memory.open("feed/pages").empty_grant(Size::Large);
        PageRoom(Arc::new(Mutex::new(Room { grant, lacked_bytes: 0, waits_since: None })))
    }

    /// Whether the lane may ask for its page.
    pub fn reserve(&self, now: Mono) -> bool {
        let Room { grant, lacked_bytes, waits_since } = &mut *self.room();
        // Stalled consumers must not stop the others for good, nor may all lanes overdraw the account at the same moment.
        let times_full = grant.account().held() / grant.account().large_max().max(1);
        let wait_max = ROOM_WAIT_MAX.saturating_mul(u32::try_from(times_full.max(1)).unwrap_or(u32::MAX));
        let may_ask = *lacked_bytes == 0
            || grant.account().has_room(Size::Large, *lacked_bytes)
            || now.since(*waits_since.get_or_insert(now)) >= wait_max;
        if may_ask {
            grant.set(*lacked_bytes);
        }
        may_ask
    }

    /// Whether a page that has arrived is kept. A full page exceeds what was asked for by its last write.
    pub fn admit(&self, bytes: usize, asked_bytes: usize) -> bool {
        let Room { grant, lacked_bytes, waits_since } = &mut *self.room();
        let is_kept = bytes <= grant.bytes() + 2 * asked_bytes || grant.grow(bytes - grant.bytes()).is_ok();
        grant.set(if is_kept { bytes } else { 0 });
        (*lacked_bytes, *waits_since) = (if is_kept { 0 } else { bytes }, None);
        is_kept
    }

    pub fn release(&self) {
        self.room().grant.set(0);
    }

    fn room(&self) -> MutexGuard<'_, Room> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{limits::SEEN_MAX, machine::Seen};
    use kula_resources::MemoryPlan;

    fn small_node() -> Memory {
        Memory::new(&MemoryPlan {
            total: 512 << 20,
            storage: 208 << 20,
            coordinator: 64 << 20,
            is_coordinator_set: false,
        })
    }

    #[test]
    fn a_feed_gives_memory_back_when_others_open_and_still_knows_its_last_writes() {
        let (memory, open) = (small_node(), OpenFeeds::default());
        let (feed, mut seen) = (FeedMemory::new(&memory, &open), Seen::default());
        assert_eq!(feed.scaled(SEEN_MAX), SEEN_MAX);
        (0..50_000).for_each(|hash| seen.insert(hash));
        let _others = [(); 63].map(|()| FeedMemory::new(&memory, &open));
        for hash in 50_000..70_000 {
            seen.keep_to(feed.scaled(SEEN_MAX));
            seen.insert(hash);
        }
        assert!(64 * seen.heap_bytes() < 20 << 20, "{}", seen.heap_bytes());
        assert!((67_000..70_000).all(|hash| seen.contains(hash)));
    }

    #[test]
    fn a_restore_that_takes_all_spare_memory_leaves_feeds_enough_to_know_its_copies() {
        let (memory, open) = (small_node(), OpenFeeds::default());
        let (feed, mut restore) = (FeedMemory::new(&memory, &open), Buffer::new(&memory.open("backup/buffers")));
        restore.fit(1..=80, 1 << 20);
        let others = [(); 3].map(|()| FeedMemory::new(&memory, &open));
        assert_eq!(feed.scaled(FEED_BYTES_MAX), 4 << 20);
        drop(others);
        assert_eq!(feed.scaled(SEEN_MAX), SEEN_MAX);
    }

    #[test]
    fn pages_with_a_large_write_take_turns_and_a_stalled_consumer_stops_no_other() {
        let (memory, now) = (small_node(), Mono::default());
        let rooms = [(); 192].map(|()| PageRoom::new(&memory));
        assert_eq!(rooms.iter().filter(|room| room.admit(8 << 20, 20_000)).count(), 4);
        assert!(PageRoom::new(&memory).admit(21_000, 20_000), "an ordinary page needs no room");
        rooms[0].release();
        assert_eq!([4, 5].map(|lane| rooms[lane].reserve(now)), [true, false]);
        assert!(rooms[5].reserve(now.after(ROOM_WAIT_MAX)));
        assert!(rooms[4..6].iter().all(|room| room.admit(8 << 20, 20_000)));
        let asking = |now| rooms[6..].iter().filter(|room| room.reserve(now)).count();
        assert!(asking(now) == 0 && asking(now.after(ROOM_WAIT_MAX)) <= 4);
        drop(rooms);
        assert!(memory.report().iter().all(|account| account.held == 0));
    }
}
