//! The part of a cursor that spares a resumed feed from repeating events (`docs/format/cursor.md`).
//!
//! Every item says that something was sent. So any item may be left out, and the price is only repeated events.

use crate::limits;
use kula_storage::engine::LogPlace;
use kula_types::NodeId;
use kula_wire::Blob;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trail {
    pub logs: BTreeMap<NodeId, LogTrail>,
    /// Writes of which only the first rows were sent.
    #[serde(deserialize_with = "kula_wire::grown")]
    pub partials: Vec<Partial>,
    /// The hashes of the latest writes that gave many events. They count even if the log that had them is out of reach.
    #[serde(deserialize_with = "kula_wire::grown")]
    pub large: Vec<u128>,
    #[serde(deserialize_with = "kula_wire::grown")]
    pub ranges: Vec<SentRange>,
    /// The hash of a partition's key, and the position before which the snapshot has sent its rows.
    pub snapshot: Option<(u128, Blob)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTrail {
    /// Sent writes before the log's place, whose copies may still come in other logs.
    pub older: Option<Stretch>,
    pub newer: Option<Stretch>,
    /// The sent writes after the log's place.
    pub begun: Tally,
    /// Whether the log's node missed a read for `begun`. Another replica's copy of those writes may then bring news.
    pub is_unwitnessed: bool,
}

/// The first writes of a feed after a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stretch {
    pub after: LogPlace,
    pub writes: Tally,
}

/// A summary of writes, by which a feed recognises them. A log that was trimmed or rolled back gives another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    pub count: usize,
    pub bytes: usize,
    digest: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partial {
    pub hash: u128,
    /// The write's static columns were sent, and its rows before this position.
    pub next: Blob,
    pub events: usize,
    /// The only log for which that holds, if its node missed one of the reads.
    pub only: Option<NodeId>,
}

/// A range of rows that was sent with all writes that these logs had up to these places.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentRange {
    /// The hash of the partition's key.
    pub partition: u128,
    pub from: Blob,
    pub to: Option<Blob>,
    pub heads: BTreeMap<NodeId, LogPlace>,
    /// Whether the range is a part of one that took several reads.
    pub is_wide: bool,
}

impl Tally {
    pub fn of_write(hash: u128, bytes: usize) -> Tally {
        Tally { count: 1, bytes, digest: u64::try_from(hash >> 64).unwrap_or_default() }
    }

    #[must_use]
    pub fn plus(self, other: Tally) -> Tally {
        Tally {
            count: self.count.saturating_add(other.count),
            bytes: self.bytes.saturating_add(other.bytes),
            digest: self.digest.wrapping_add(other.digest),
        }
    }
}

impl LogTrail {
    /// Adds a page that was sent to the stretches, each of which ends at about `count_max` writes.
    pub fn end_page(&mut self, after: Option<LogPlace>, count_max: usize) {
        let (writes, is_unwitnessed) = (std::mem::take(&mut self.begun), std::mem::take(&mut self.is_unwitnessed));
        if writes.count == 0 {
            return;
        }
        let page = after.filter(|_| !is_unwitnessed).map(|after| Stretch { after, writes });
        match (&mut self.newer, page) {
            // The bound on segments keeps a quiet table from having much of a busy log read again.
            (Some(newer), Some(page))
                if newer.writes.count < count_max
                    && newer.writes.bytes < count_max * limits::RECALLED_BYTES_OF_A_WRITE
                    && page.after.segment().abs_diff(newer.after.segment()) <= 1 =>
            {
                newer.writes = newer.writes.plus(writes);
            }
            _ => self.older = std::mem::replace(&mut self.newer, page).or(self.older),
        }
    }
}

impl Trail {
    /// The stretches of all logs, the older ones first.
    pub fn stretches(&self) -> Vec<(NodeId, Stretch)> {
        let older = self.logs.iter().filter_map(|(node, log)| Some((*node, log.older?)));
        older.chain(self.logs.iter().filter_map(|(node, log)| Some((*node, log.newer?)))).collect()
    }

    /// Drops the least useful items, for a cursor that is too long. Returns whether there were any.
    pub fn shed(&mut self) -> bool {
        self.ranges.pop().is_some()
            || self.logs.values_mut().filter_map(|log| log.older.take()).count() > 0
            || self.logs.values_mut().filter_map(|log| log.newer.take()).count() > 0
            || self.partials.pop().is_some()
            || self.snapshot.take().is_some()
            || std::mem::take(self) != Trail::default()
    }
}
