//! The facts of a table that concern writes which are sent again under a new epoch (ADR 0058).

use crate::{GuestEpochs, Schema, Table};
use kula_types::{Timestamp, Token};

#[doc(hidden)]
impl Table {
    /// Whether a tombstone of this time may be purged before a write of the token's present epoch is fenced.
    pub fn is_past_grace(&self, token: Token, time: Timestamp) -> bool {
        let next = self.seal_at(token).opened.map(|opened| opened.date.saturating_sub(self.options.grace()));
        self.purged_at(token).is_some_and(|purged| Some(time) <= next.max(Some(purged.date)))
    }
}

#[doc(hidden)]
impl Schema {
    /// The delta after which the next round of these tables waits for the guests of all members. Tables without clients'
    /// timestamps always do.
    pub fn await_guests(&self, is_one: impl Fn(&Table) -> bool) -> Schema {
        let tables = Vec::from_iter(self.tables().filter(|it| it.takes_timestamps() && is_one(it)).map(|it| it.id));
        // Rows have epoch 1 before the first round too.
        let next_epoch = |table: &Table| table.highest_seal().epoch().max(1) + 1;
        self.raise_guest_epochs(&tables, |table| GuestEpochs { awaited: next_epoch(table), unheard: 0 })
    }
}
