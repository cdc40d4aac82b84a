//! A scan that has not begun. It holds no page yet, so it can wait while the coordinator runs `SCANS_MAX` others.

use super::Scanning;
use crate::{
    events::{Effect, Times},
    messages::{KeysScan, RowsScan},
    turn::{Idle, Pending, Turn},
};
use kula_types::{Load, Mono, Overload};
use std::sync::Arc;

pub(crate) enum AnyScan {
    Keys(KeysScan),
    Rows(RowsScan),
}

impl AnyScan {
    pub fn deadline(&self) -> Mono {
        match self {
            AnyScan::Keys(scan) => scan.deadline,
            AnyScan::Rows(scan) => scan.deadline,
        }
    }

    pub fn refuse(self, times: Times, now: Mono, overload: Overload) -> Effect {
        let (timing, error) = (times.timing(now), overload.into());
        match self {
            AnyScan::Keys(scan) => Effect::AnswerScan { timing, reply: scan.reply, answer: Err(error) },
            AnyScan::Rows(scan) => Effect::AnswerScanRows { timing, reply: scan.reply, answer: Err(error) },
        }
    }
}

pub(crate) struct Queued {
    pub scan: AnyScan,
    pub times: Times,
    /// The coordinator's name, for a refusal.
    pub path: Arc<str>,
}

impl Idle for Queued {
    fn wake_at(&self) -> Mono {
        self.times.deadline
    }

    /// A wake before the deadline means that the scan's turn has come.
    fn woken(self, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let Queued { scan, times, path } = self;
        if turn.view.now >= times.deadline {
            turn.effects.push(scan.refuse(times, turn.view.now, Overload { what: path, load: Load::Late }));
            return None;
        }
        match scan {
            AnyScan::Keys(scan) => Scanning::begin(turn, scan, times),
            AnyScan::Rows(scan) => Scanning::begin_rows(turn, scan, times),
        }
    }
}
