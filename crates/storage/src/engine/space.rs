//! Free disk space, and when it is too scarce for values.
//!
//! Values are refused before the disk is full, because what makes room needs room itself: a delete is logged and
//! flushed, and a merge writes its result before its inputs go.

use crate::{config::Reserve, limits};
use kula_disk::Space;

/// Judges the free space of a disk.
#[derive(Clone, Copy, Debug)]
pub struct SpaceRule {
    reserve: Reserve,
    segment_bytes: u64,
}

/// The disk as storage last saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceStatus {
    pub free_bytes: u64,
    /// Free space that only deletes, flushes and merges may use.
    pub reserve_bytes: u64,
    /// Values are refused.
    pub is_scarce: bool,
    /// Less than a quarter of the reserve is free. Repairs are refused too: a read that waits for one fails.
    pub is_exhausted: bool,
    /// Less than twice the reserve is free: merges that apply deletes come first.
    pub is_tight: bool,
}

impl Default for SpaceStatus {
    fn default() -> Self {
        SpaceStatus { free_bytes: u64::MAX, reserve_bytes: 0, is_scarce: false, is_exhausted: false, is_tight: false }
    }
}

impl SpaceRule {
    /// `segment_bytes`: the size of a segment of the commit log.
    pub fn new(reserve: Reserve, segment_bytes: u64) -> Self {
        SpaceRule { reserve, segment_bytes }
    }

    /// Space that became scarce is scarce until a quarter more than the reserve is free, so that writers do not see it
    /// change with each segment of the log.
    pub fn judge(&self, space: Space, was_scarce: bool) -> SpaceStatus {
        let Space { free_bytes, total_bytes } = space;
        let asked = match self.reserve {
            Reserve::Percent(percent) => {
                let least = self.segment_bytes.saturating_mul(limits::RESERVE_SEGMENTS_MIN);
                (total_bytes / 100 * u64::from(percent)).max(least)
            }
            Reserve::Bytes(bytes) => bytes,
        };
        let reserve_bytes = asked.min(total_bytes / limits::RESERVE_SHARE_MAX);
        let enough = if was_scarce { reserve_bytes + reserve_bytes / 4 } else { reserve_bytes };
        SpaceStatus {
            free_bytes,
            reserve_bytes,
            is_scarce: free_bytes < enough,
            is_exhausted: free_bytes < reserve_bytes / 4,
            is_tight: free_bytes < 2 * reserve_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn judge(reserve: Reserve, free_bytes: u64, total_bytes: u64, was_scarce: bool) -> SpaceStatus {
        SpaceRule::new(reserve, 32 << 20).judge(Space { free_bytes, total_bytes }, was_scarce)
    }

    #[test]
    fn the_reserve_is_a_share_of_the_disk_and_leaves_room_for_the_log() {
        let reserve = |reserve, total| judge(reserve, 0, total, false).reserve_bytes;
        assert_eq!(reserve(Reserve::Percent(5), 100 * GIB), 100 * GIB / 100 * 5);
        assert_eq!(reserve(Reserve::Bytes(GIB), 100 * GIB), GIB);
        assert_eq!(reserve(Reserve::Percent(5), GIB), 128 << 20, "four segments of the log");
        assert_eq!(reserve(Reserve::Percent(5), GIB / 4), 64 << 20, "a quarter of a small disk");
    }

    #[test]
    fn values_are_taken_again_only_when_clearly_more_than_the_reserve_is_free() {
        let is_scarce = |free, was| judge(Reserve::Bytes(GIB), free, 100 * GIB, was).is_scarce;
        assert!(is_scarce(GIB - 1, false) && !is_scarce(GIB, false));
        assert!(is_scarce(GIB, true) && !is_scarce(GIB + GIB / 4, true));
        let is_exhausted = |free| judge(Reserve::Bytes(GIB), free, 100 * GIB, true).is_exhausted;
        assert!(is_exhausted(GIB / 4 - 1) && !is_exhausted(GIB / 4), "repairs go on for longer");
    }
}
