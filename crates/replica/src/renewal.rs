//! Guests that have missed a fence, and get a new epoch at their owner (`docs/mechanism/hints.md`).
//!
//! A renewed guest keeps its timestamps, so the tombstones of later deletes hide it for as long as they exist.

use crate::limits;
use bytes::Bytes;
use kula_handoff::mark;
use kula_lattice::Mutation;
use kula_schema::{Schema, Table};
use kula_types::{Mono, Token};
use slog::{Logger, warn};
use std::sync::Arc;

/// A guest under the present epoch of its key.
pub struct Renewed {
    pub mutation: Mutation,
    /// A warning, if a tombstone that would hide the write may be purged. The finder of a late record logs its own.
    pub late: Option<LateWrite>,
}

pub struct LateWrite {
    table: Arc<Table>,
    token: Token,
}

/// The renewal of a hint that may be the last copy of a write below the fence. None for all other hints.
pub fn renewed_guest(schema: &Schema, hint: &Bytes) -> Option<Renewed> {
    let guest = mark::is_on(hint).then(|| Mutation::decode(&mark::without(hint)))?.ok()?;
    let table = schema.table(guest.table)?;
    let (token, old) = (guest.token, guest.mid);
    // A fence with all words proves that the guests below it were delivered, so a copy of one is a duplicate.
    if !table.unheard_at(token).contains(&old.epoch()) {
        return None;
    }
    // The epoch is tested too, because a client's timestamps need not come from a clock.
    let is_late = !table.takes_timestamps()
        || table.purged_at(token).is_some_and(|purged| old.epoch() <= purged.epoch)
        || guest.delta.lowest_value_timestamp().is_some_and(|time| table.is_past_grace(token, time));
    // Actor and sequence number stay, so that the write keeps its place among those with its timestamp.
    // Dots take the epoch of the fence, which stays while its table waits for their keeper. So all owners choose the same.
    let epoch = if table.takes_timestamps() { table.seal_at(token).epoch() } else { table.unheard_at(token).end };
    let mutation = guest.renewed(epoch)?;
    Some(Renewed {
        mutation,
        late: (is_late && !table.is_internal()).then(|| LateWrite { table: table.clone(), token }),
    })
}

/// The warnings of late writes. A returning node may deliver millions, so each table gets one line in a period.
pub(crate) struct LateLog {
    log: Logger,
    named: Vec<kula_types::TableId>,
    period_ends: Mono,
}

impl LateLog {
    pub fn new(log: Logger) -> LateLog {
        LateLog { log, named: Vec::new(), period_ends: Mono::default() }
    }

    pub fn warn(&mut self, now: Mono, LateWrite { table, token }: LateWrite) {
        if now >= self.period_ends {
            (self.named, self.period_ends) = (Vec::new(), now.after(limits::LATE_WARNING_EVERY));
        }
        if !self.named.contains(&table.id) {
            self.named.push(table.id);
            warn!(self.log, "writes at ANY arrive after gc_grace_seconds, and may bring back rows that were deleted since";
                "event" => "late_write", "table" => format!("{}.{}", table.keyspace, table.name), "token" => token.0);
        }
    }
}
