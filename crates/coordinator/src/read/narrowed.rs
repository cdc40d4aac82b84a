//! The cases in which a read of some columns begins again with more of its rows (`docs/mechanism/read.md`).
//!
//! Replicas that agree on the narrowed rows agree on all that the reader sees, so their answer is that of the whole read. If
//! they differ, a repair must bring whole writes (promise P5). The parts of a write have one timestamp, or lie a microsecond
//! below it, so the second read fetches all columns from just before the oldest difference. If a narrowed row shows nothing,
//! another column may make it exist.

use super::{Narrowing, Purpose, Reading, Stage};
use crate::{
    limits,
    plan::Plan,
    turn::{Pending, Turn},
};
use kula_lattice::{Columns, Partition};
use kula_placement::ReadRepair;
use kula_types::Timestamp;

impl Narrowing {
    /// The narrowing of a read; None if the rows are read whole.
    pub(crate) fn of(plan: &Plan, columns: Columns, has_statics: bool) -> Option<Narrowing> {
        // The rows of counters and other entries are folded after a read, so they stay whole.
        (!plan.table.has_entries()).then_some(Narrowing { columns, has_statics })
    }
}

impl Reading {
    pub(super) fn read_whole(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if let Purpose::Rows { page, .. } = &mut self.purpose {
            page.narrowing = None;
        }
        self.again(turn)
    }

    /// Begins again with the cells of all columns from before this timestamp on. A read that has had such cells takes whole rows.
    pub(super) fn read_since(mut self: Box<Self>, turn: &mut Turn<'_, '_>, oldest: Timestamp) -> Option<Pending> {
        if let Purpose::Rows { page, .. } = &mut self.purpose
            && let Some(Narrowing { columns, .. }) = &mut page.narrowing
            && columns.named().since.is_none()
        {
            *columns = columns.since(Some(oldest.saturating_sub(limits::REPAIRED_BEFORE)));
            return self.again(turn);
        }
        self.read_whole(turn)
    }

    /// The timestamp of the oldest part that a replica lacks, if a repair from the narrowed rows could split its write.
    /// The replicas' sizes of a row may differ, so all states are first narrowed alike.
    pub(super) fn unrepairable(&mut self, held: &mut [(usize, Partition)]) -> Option<Timestamp> {
        let columns = &self.purpose.narrowing().filter(|_| self.joined.is_narrowed())?.columns;
        self.joined.narrow(columns);
        held.iter_mut().for_each(|(_, theirs)| theirs.narrow_like(&self.joined, columns));
        if self.repair_wanted() == ReadRepair::Off {
            return None;
        }
        let lacking = held.iter().filter_map(|(_, theirs)| self.joined.clone().lacking_in(theirs).extent().lowest);
        lacking.min().filter(|oldest| columns.named().since.is_none_or(|since| *oldest <= since))
    }

    /// Whether a repair from narrowed rows is under way. It suits only the replicas whose rows were compared.
    pub(super) fn repairs_narrowed(&self) -> bool {
        self.stage == Stage::Repairing && self.purpose.narrowing().is_some() && self.joined.is_narrowed()
    }

    /// Makes the agreed rows an answer. False if they cannot show which of them exist.
    pub(super) fn drop_traces(&mut self) -> bool {
        let Some(Narrowing { columns, has_statics }) = self.purpose.narrowing().filter(|_| self.joined.is_narrowed())
        else {
            return true;
        };
        if columns.named().since.is_some() {
            self.joined.narrow(&columns.since(None));
        }
        let rows = std::mem::take(&mut self.joined).without_traces(self.visible_at, *has_statics);
        rows.map(|rows| self.joined = rows).is_some()
    }
}
