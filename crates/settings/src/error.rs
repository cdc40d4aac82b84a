//! The reasons why a change of settings fails. Nothing has changed, unless a variant says otherwise.

use kula_codes::Code;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// A key or a value cannot be set. `next` is the operator's next step.
    #[error("{why}")]
    Refused { why: String, next: String },
    #[error("this cluster has no member {node:?}")]
    UnknownNode { node: String },
    #[error("this node has no ring yet, so it knows no members")]
    NoRing,
    /// Whether the change was made is unknown.
    #[error("this node's actor `settings` did not answer in time")]
    Silent,
}

impl SettingsError {
    pub fn code(&self) -> &'static Code {
        match self {
            SettingsError::Refused { .. } => &kula_codes::SETTING_CHANGE,
            SettingsError::UnknownNode { .. } => &kula_codes::NO_SUCH_NODE,
            SettingsError::NoRing => &kula_codes::WAITING_FOR_RING,
            SettingsError::Silent => &kula_codes::TIMEOUT,
        }
    }

    pub fn next(&self) -> &str {
        match self {
            SettingsError::Refused { next, .. } => next,
            SettingsError::UnknownNode { .. } => "kula ring: the names of the members",
            SettingsError::NoRing => "ask a member with --at; kula status: what this node waits for",
            SettingsError::Silent => "kula config show --running: the values in force; then repeat the command",
        }
    }

    pub fn may_have_changed(&self) -> bool {
        matches!(self, SettingsError::Silent)
    }
}
