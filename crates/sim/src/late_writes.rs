//! Writes that arrive after the grace of a tombstone with a higher timestamp. Such a write may show or not, as long as the
//! replicas agree in the end (`docs/develop/guarantees.md`, "Deleted data stays deleted"). All other writes stay hidden for good.

use crate::{oracle::SentMutation, row_clients::hidden_by};
use kula_lattice::Partition;
use kula_types::{ClusteringKey, Key};
use std::collections::BTreeSet;

/// The count of these writes in a run's summary.
pub const EVENT: &str = "forgiven: writes after a tombstone's grace";

/// The late writes of one partition.
#[derive(Default)]
pub struct LateWrites {
    /// The epoch of each round that purged further tombstones, with all that were purged from then on.
    purges: Vec<(u32, Partition)>,
    pub keys: BTreeSet<Key>,
    /// The rows of batches whose record a quorum had before their delete. Rounds see such a record, so no replay is late.
    pub logged_rows: BTreeSet<ClusteringKey>,
    /// Whether such a batch was replayed late. Its row may then show again, depending only on compaction.
    pub has_late_replay: bool,
}

impl LateWrites {
    pub fn purged(&mut self, round: u32, tombstones: &Partition, sent: &[SentMutation]) {
        if self.purges.last().map_or(!tombstones.is_empty(), |(_, last)| last != tombstones) {
            self.purges.push((round, tombstones.clone()));
            sent.iter().for_each(|sent| self.sent(sent.mid.epoch(), &sent.delta));
        }
    }

    /// A write is late only for the tombstones of rounds that had been opened when it was made.
    pub fn sent(&mut self, epoch: u32, delta: &Partition) {
        if let Some((_, tombstones)) = self.purges.iter().rfind(|(round, _)| *round <= epoch) {
            let hidden = hidden_by(delta, tombstones);
            self.has_late_replay |= !hidden.is_empty() && delta.rows.keys().any(|row| self.logged_rows.contains(row));
            self.keys.extend(hidden);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::stamp;
    use kula_lattice::{Cell, CellId};
    use kula_types::{Actor, ColumnId, Dot};

    #[test]
    fn only_a_write_below_the_tombstone_and_from_the_purging_round_on_is_forgiven() {
        let is_late = |(micros, epoch)| {
            let mut late = LateWrites::default();
            late.purged(5, &Partition { floor: Some(Key::delete_in(stamp(20), 1)), ..Partition::default() }, &[]);
            let put = Cell::put(Key::of(stamp(micros), Dot::new(Actor(1), epoch, 1).unwrap()), None, "v".into());
            late.sent(epoch, &Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), put));
            !late.keys.is_empty()
        };
        assert_eq!([(20, 5), (20, 4), (21, 5)].map(is_late), [true, false, false]);
    }
}
