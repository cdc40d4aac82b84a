//! Statements about roles and permissions (`docs/operate/roles.md`). Pure: `prepare` turns a tree into a change for
//! `kula_access`, or into a `Listing` of what that crate shows. No refusal quotes a value, which may be a password.

mod idle;
mod listing;
mod prepare;
#[cfg(test)]
mod tests;

pub use idle::Idle;
pub use listing::Listing;
pub use prepare::prepare;

use crate::definitions::Definitions;
use kula_access::{AccessError, Change, Resource};

#[derive(Clone, Debug)]
pub enum Plan {
    Change {
        change: Change,
        /// The statement has `IF EXISTS` or `IF NOT EXISTS`.
        is_conditional: bool,
    },
    List(Listing),
    Idle(Idle),
}

impl Plan {
    /// The plan under a schema, which tells views from tables.
    pub(crate) fn under(self, definitions: &Definitions) -> Plan {
        let Plan::Change { change, .. } = &self else { return self };
        Idle::on_view(change, definitions).map_or(self, Plan::Idle)
    }
}

/// Whether a condition turns this error into success.
pub fn is_unmet_condition(error: &AccessError) -> bool {
    matches!(error, AccessError::Exists { .. } | AccessError::Unknown { resource: Resource::Role(_) })
}
