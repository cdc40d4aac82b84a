//! The lanes of a connection: queues of frames with priorities. Urgent frames go first; one bulk frame goes after
//! `limits::BULK_ONE_IN` request frames. Small reads and answers may overtake a backlog of the request lane.
//!
//! Each lane is bounded in frames and in bytes; an empty lane takes a frame of any size. Pure.

use crate::limits::{
    BULK_ONE_IN, LANE_BYTES_MAX, LANE_FRAMES_MAX, OVERTAKEN_BYTES_MIN, OVERTAKING_MAX, SMALL_REQUEST_BYTES,
};
use kula_types::Load;
use kula_wire::Lane;
use std::collections::VecDeque;

pub(crate) struct Lanes<T> {
    queues: [VecDeque<(usize, T)>; 3],
    bytes: [usize; 3],
    /// Frames of the request lane that go before its queue. They count in its bounds.
    overtaking: VecDeque<(usize, T)>,
    /// Frames that have overtaken since the last one of that queue.
    overtaken: usize,
    requests_since_bulk: u32,
    /// Bytes of a lane from which it takes only small frames.
    large_bytes_max: usize,
}

/// A full lane returns the item.
#[derive(Debug)]
pub(crate) struct Full<T> {
    pub item: T,
    pub load: Load,
}

const URGENT: usize = 0;
const REQUEST: usize = 1;
const BULK: usize = 2;

fn index_of(lane: Lane) -> usize {
    match lane {
        Lane::Urgent => URGENT,
        Lane::Request => REQUEST,
        Lane::Bulk => BULK,
    }
}

impl<T> Lanes<T> {
    pub fn new() -> Self {
        Lanes {
            queues: [VecDeque::new(), VecDeque::new(), VecDeque::new()],
            bytes: [0; 3],
            overtaking: VecDeque::new(),
            overtaken: 0,
            requests_since_bulk: 0,
            large_bytes_max: usize::MAX,
        }
    }

    pub fn within(large_bytes_max: usize) -> Self {
        Lanes { large_bytes_max, ..Lanes::new() }
    }

    pub fn push(&mut self, lane: Lane, bytes: usize, item: T) -> Result<(), Full<T>> {
        let at = index_of(lane);
        let depth = self.depth(at);
        if depth >= LANE_FRAMES_MAX[at] {
            return Err(Full { item, load: Load::Count { waiting: depth, max: LANE_FRAMES_MAX[at] } });
        }
        let max = LANE_BYTES_MAX[at].min(if bytes > SMALL_REQUEST_BYTES { self.large_bytes_max } else { usize::MAX });
        if depth > 0 && self.bytes[at] + bytes > max {
            return Err(Full { item, load: Load::Bytes { held: self.bytes[at], max } });
        }
        self.push_forced(lane, bytes, item);
        Ok(())
    }

    /// As `push`, for an item whose order does not matter. A small one does not wait for megabytes of others.
    pub fn push_unordered(&mut self, lane: Lane, bytes: usize, item: T) -> Result<(), Full<T>> {
        self.push(lane, bytes, item)?;
        if self.bytes[REQUEST] > OVERTAKEN_BYTES_MIN && lane == Lane::Request && bytes <= SMALL_REQUEST_BYTES {
            self.overtaking.extend(self.queues[REQUEST].pop_back());
        }
        Ok(())
    }

    fn depth(&self, at: usize) -> usize {
        self.queues[at].len() + if at == REQUEST { self.overtaking.len() } else { 0 }
    }

    /// The next frame of the request lane. Its queue gets a turn after `OVERTAKING_MAX` others, so that it does not starve.
    fn pop_request(&mut self) -> Option<(usize, T)> {
        if self.overtaking.is_empty() || (self.overtaken >= OVERTAKING_MAX && !self.queues[REQUEST].is_empty()) {
            self.overtaken = 0;
            return self.queues[REQUEST].pop_front();
        }
        self.overtaken += 1;
        self.overtaking.pop_front()
    }

    /// Adds an item past the bounds, for small items that are bounded elsewhere.
    pub fn push_forced(&mut self, lane: Lane, bytes: usize, item: T) {
        let at = index_of(lane);
        self.bytes[at] += bytes;
        self.queues[at].push_back((bytes, item));
    }

    pub fn pop(&mut self) -> Option<T> {
        let bulk_is_due = self.requests_since_bulk >= BULK_ONE_IN && !self.queues[BULK].is_empty();
        let order = if bulk_is_due { [URGENT, BULK, REQUEST] } else { [URGENT, REQUEST, BULK] };
        let at = order.into_iter().find(|at| self.depth(*at) > 0)?;
        match at {
            REQUEST => self.requests_since_bulk = self.requests_since_bulk.saturating_add(1),
            BULK => self.requests_since_bulk = 0,
            _ => {}
        }
        let (bytes, item) = if at == REQUEST { self.pop_request() } else { self.queues[at].pop_front() }?;
        self.bytes[at] -= bytes;
        Some(item)
    }

    pub fn is_empty(&self) -> bool {
        self.queues.iter().all(VecDeque::is_empty) && self.overtaking.is_empty()
    }

    /// Bytes of all lanes.
    pub fn bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    pub fn len(&self) -> usize {
        self.queues.iter().map(VecDeque::len).sum::<usize>() + self.overtaking.len()
    }

    /// Removes all items, in no particular order.
    pub fn drain(&mut self) -> impl Iterator<Item = T> {
        let Lanes { queues, overtaking, .. } = std::mem::replace(self, Lanes::within(self.large_bytes_max));
        queues.into_iter().flatten().chain(overtaking).map(|(_, item)| item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_reads_overtake_a_backlog_of_writes_which_keep_their_order_and_do_not_starve() {
        let mut lanes = Lanes::new();
        [(1 << 20, 'A'), (1 << 20, 'B'), (9, 'c')]
            .into_iter()
            .for_each(|(bytes, it)| lanes.push(Lane::Request, bytes, it).unwrap());
        (0..=OVERTAKING_MAX).for_each(|_| lanes.push_unordered(Lane::Request, 9, 'r').unwrap());
        assert_eq!(lanes.len(), OVERTAKING_MAX + 4);
        let order: String = std::iter::from_fn(|| lanes.pop()).collect();
        assert_eq!((order, lanes.bytes()), ("r".repeat(OVERTAKING_MAX) + "ArBc", 0));
    }

    #[test]
    fn the_lanes_of_a_small_node_refuse_large_frames_early_and_still_take_small_ones() {
        let mut lanes = Lanes::within(1 << 20);
        for _ in 0..2 {
            let taken =
                [600_000, 600_000, 400_000, 60_000, 4_000].map(|bytes| lanes.push(Lane::Request, bytes, ()).is_ok());
            assert_eq!((taken, lanes.drain().count()), ([true, false, true, false, true], 3));
        }
    }

    #[test]
    fn urgent_overtakes_a_bulk_flood_and_bulk_is_not_starved_by_requests() {
        let mut lanes = Lanes::new();
        (0..3).for_each(|_| lanes.push(Lane::Bulk, 1, 'b').unwrap());
        (0..20).for_each(|_| lanes.push(Lane::Request, 1, 'r').unwrap());
        lanes.push(Lane::Urgent, 1, 'u').unwrap();
        let order: String = std::iter::from_fn(|| lanes.pop()).collect();
        assert_eq!(order, "urrrrrrrrbrrrrrrrrbrrrrb");
    }

    // Promise: P9
    #[test]
    fn a_lane_is_bounded_in_frames_and_in_bytes_and_takes_any_one_frame() {
        let mut lanes = Lanes::new();
        let cap = LANE_FRAMES_MAX[BULK];
        (0..cap).for_each(|item| lanes.push(Lane::Bulk, 1, item).unwrap());
        let full = lanes.push(Lane::Bulk, 1, 7).unwrap_err();
        assert_eq!((full.item, full.load), (7, Load::Count { waiting: cap, max: cap }));
        lanes.push(Lane::Urgent, LANE_BYTES_MAX[URGENT] + 1, 0).unwrap();
        let full = lanes.push(Lane::Urgent, 1, 9).unwrap_err();
        assert_eq!(full.load, Load::Bytes { held: LANE_BYTES_MAX[URGENT] + 1, max: LANE_BYTES_MAX[URGENT] });
        assert_eq!(lanes.drain().count(), cap + 1);
        lanes.push(Lane::Urgent, 1, 9).unwrap();
    }

    #[test]
    fn each_lane_holds_its_bounds_and_no_more() {
        for (at, lane) in Lane::ALL.into_iter().enumerate() {
            let mut lanes = Lanes::new();
            let taken = (0..).take_while(|_| lanes.push(lane, 1, ()).is_ok()).count();
            assert_eq!(taken, LANE_FRAMES_MAX[at], "frames of {lane:?}");
            let mut lanes = Lanes::new();
            let taken = (0..).take_while(|_| lanes.push(lane, 1 << 20, ()).is_ok()).count();
            assert_eq!((taken << 20, lanes.bytes()), (LANE_BYTES_MAX[at], LANE_BYTES_MAX[at]), "bytes of {lane:?}");
            assert!(lanes.pop().is_some());
            assert!(lanes.push(lane, 1 << 20, ()).is_ok(), "room again");
            drop(lanes.drain());
            assert_eq!((lanes.len(), lanes.bytes()), (0, 0));
        }
    }
}
