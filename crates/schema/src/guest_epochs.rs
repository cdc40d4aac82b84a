//! The epochs that decide how seal rounds treat a table's guests, from cluster format 6 on (`docs/mechanism/hints.md`).

use crate::{Schema, Table, canonical::Canonical, restores::is_zero};
use kula_types::TableId;
use serde::{Deserialize, Serialize};

/// Both epochs hold for all tokens, and only rise.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[doc(hidden)]
pub struct GuestEpochs {
    /// Guests below this epoch cannot be sent again, so rounds need every member's word until the fence has reached it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub awaited: u32,
    /// The highest fence that was published without the word of some member.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unheard: u32,
}

impl GuestEpochs {
    pub(crate) fn is_unset(&self) -> bool {
        *self == GuestEpochs::default()
    }

    pub(crate) fn join(&mut self, other: GuestEpochs) {
        (self.awaited, self.unheard) = (self.awaited.max(other.awaited), self.unheard.max(other.unheard));
    }

    pub(crate) fn hashed(self, hash: Canonical) -> Canonical {
        if self.is_unset() { hash } else { hash.text("guests").number(self.awaited.into()).number(self.unheard.into()) }
    }
}

impl Table {
    #[doc(hidden)]
    pub fn guest_epochs(&self) -> GuestEpochs {
        self.guest_epochs
    }
}

impl Schema {
    /// The delta that raises the epochs of each table to those that `at_least` gives for it.
    #[doc(hidden)]
    pub fn raise_guest_epochs(&self, tables: &[TableId], at_least: impl Fn(&Table) -> GuestEpochs) -> Schema {
        self.changing(tables, |table| {
            let epochs = at_least(table);
            table.guest_epochs.join(epochs);
        })
    }
}
