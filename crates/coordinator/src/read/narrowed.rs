//! The two cases in which a read of some columns begins again with whole rows (`docs/mechanism/read.md`).
//!
//! Replicas that agree on the narrowed rows agree on all that the reader sees, so their answer is that of the whole read. If
//! they differ, a repair needs whole rows (promise P5). If a narrowed row shows nothing, another column may make it exist.

use super::{Purpose, Reading};
use crate::turn::{Pending, Turn};

impl Reading {
    pub(super) fn read_whole(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if let Purpose::Rows { page, .. } = &mut self.purpose {
            page.narrowing = None;
        }
        self.again(turn)
    }

    /// Makes the agreed rows an answer. False if they cannot show which of them exist.
    pub(super) fn drop_traces(&mut self) -> bool {
        let Some(narrowing) = self.purpose.narrowing().filter(|_| self.joined.is_narrowed()) else { return true };
        let rows = std::mem::take(&mut self.joined).without_traces(self.visible_at, narrowing.has_statics);
        rows.map(|rows| self.joined = rows).is_some()
    }
}
