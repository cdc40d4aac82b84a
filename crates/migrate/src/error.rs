//! Errors of a migration. None of them changes the source, and all leave the checkpoint in place.

#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// A later run may succeed.
    #[error("{cluster} does not answer: {why}")]
    GaveUp { cluster: String, why: String },
    #[error("{cluster} refuses: {why}")]
    Refused { cluster: String, why: String },
    /// Only the user can decide how a table or a role is to be copied. It ends no other table.
    #[error("{why}")]
    Undecided { why: String },
    /// The two clusters do not fit together.
    #[error("{why}")]
    Unfit { why: String },
    #[error("the checkpoint {path} cannot be used: {why}")]
    Checkpoint { path: String, why: String },
}

impl MigrateError {
    pub(crate) fn unfit(why: impl ToString) -> MigrateError {
        MigrateError::Unfit { why: why.to_string() }
    }
}
