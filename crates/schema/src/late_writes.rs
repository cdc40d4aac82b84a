//! The facts of a table that concern writes which are sent again under a new epoch (ADR 0058).

use crate::Table;
use kula_types::{Timestamp, Token};

impl Table {
    /// Whether a tombstone of this time may be purged before a write of the token's present epoch is fenced.
    pub fn is_past_grace(&self, token: Token, time: Timestamp) -> bool {
        let next = self.seal_at(token).opened.map(|opened| opened.date.saturating_sub(self.options.grace()));
        self.purged_at(token).is_some_and(|purged| Some(time) <= next.max(Some(purged.date)))
    }
}
