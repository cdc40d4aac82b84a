//! Plans a client's read of one partition, and begins it in the form that the client wants.

use super::{Narrowing, Purpose, Reading, RowsOptions};
use crate::{
    events::{Effect, Times},
    messages::{KeyRead, ReadForm},
    plan::Plan,
    rows::{Gathered, RowsReading},
    turn::{Pending, Turn},
};

/// Begins a read by key.
pub(crate) fn begin(turn: &mut Turn<'_, '_>, read: KeyRead, times: Times) -> Option<Pending> {
    let plan = match Plan::of_read(turn.view, read.table, read.key, read.consistency, read.monotonic) {
        Ok(plan) => plan,
        Err(error) => {
            turn.effects.push(Effect::refuse_read(read.form, times.timing(turn.view.now), error));
            return None;
        }
    };
    match read.form {
        ReadForm::Whole(reply) => {
            let purpose = Purpose::Answer {
                resolve_lww: read.resolve_lww,
                known: read.context,
                takes_turns: read.takes_turns,
                reply,
            };
            Reading::ask(turn, plan, times, purpose)
        }
        ReadForm::Rows(selection, reply) => {
            let narrowing = read.columns.and_then(|it| Narrowing::of(&plan, it, selection.has_statics));
            let options = RowsOptions {
                visible_at: read.isolation.snapshot.as_ref().map_or(turn.view.wall, |it| it.visible_at),
                read_repair: plan.read_repair,
                is_of_scan: false,
                takes_turns: read.takes_turns,
                wants_reports: read.wants_reports,
                wants_last_write: read.isolation.wants_last_write && turn.view.ring.isolates_pages(),
            };
            let gathered = Gathered::new(selection, read.tombstones).until(read.cancellation);
            RowsReading::begin(turn, plan, (gathered, read.isolation), narrowing, options, times, reply)
        }
    }
}
