//! Turns errors into Cassandra's, by whose kinds and fields drivers decide whether to try again. Pure.
//!
//! A write that may be stored somewhere is always a timeout: drivers take *unavailable* and *overloaded* to mean that
//! nothing was written. Each text ends with a code for `kula explain`.

pub use crate::coded::error;
use crate::{
    protocol::{Consistency, ErrorKind, ErrorMessage, ReplicaCount, WriteKind},
    refusal::Refusal,
    syntax::{Problem, SyntaxError},
};
use kula_coordinator::{Applied, CoordinatorError};
use kula_crdt::CrdtError;
use kula_operator::codes::{self, Code};
use std::fmt::Display;

/// Errors of a request to a coordinator.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Coordinator(#[from] CoordinatorError),
    /// Any failure of an operation on counters but one of its coordinator.
    #[error(transparent)]
    Typed(CrdtError),
    /// The coordinator restarted while it had the request.
    #[error("the answer was lost")]
    Lost,
    #[error(
        "the pages that this node is reading take all memory there is for them; ask for smaller pages, or again later: {0}"
    )]
    TooManyLargePages(kula_types::Overload),
    #[error("the time of USING TIMEOUT has run out")]
    OutOfTime,
    #[error(
        "the statement has reached its time limit, which is the role's statement_timeout_ms or else cql.statement_timeout"
    )]
    PastTimeLimit,
    #[error("the client has gone")]
    ClientGone,
    #[error("an operator has cancelled this statement")]
    Cancelled,
}

impl From<CrdtError> for Failure {
    fn from(error: CrdtError) -> Self {
        if let CrdtError::Coordinator(error) = error { Failure::Coordinator(error) } else { Failure::Typed(error) }
    }
}

pub fn of_syntax(syntax: &SyntaxError) -> ErrorMessage {
    match syntax.problem {
        Problem::SecondPrimaryKey => error(ErrorKind::Invalid, syntax, &codes::STATEMENT_DEFINITION),
        Problem::NotThere { .. } => error(ErrorKind::Invalid, syntax, &codes::STATEMENT_FEATURE),
        _ => error(ErrorKind::Syntax, syntax, &codes::STATEMENT_SYNTAX),
    }
}

/// `text` is the statement.
pub fn of_refusal(refusal: &Refusal, text: &str) -> ErrorMessage {
    ErrorMessage::new(refusal.kind(), refusal.message(text))
}

/// Sends drivers to another node.
pub fn not_serving(why: impl Display, code: &Code) -> ErrorMessage {
    error(ErrorKind::Bootstrapping, why, code)
}

impl Failure {
    /// Whether a write that failed so may be stored.
    pub fn is_unknown(&self) -> bool {
        match self {
            Failure::Coordinator(error) => error.applied() == Applied::Unknown,
            Failure::Typed(error) => error.applied() == Applied::Unknown,
            Failure::Lost | Failure::PastTimeLimit => true,
            Failure::TooManyLargePages(_) | Failure::OutOfTime | Failure::ClientGone | Failure::Cancelled => false,
        }
    }

    /// The failure of a part of a write, of which another part is stored.
    pub fn after_a_write(self) -> Failure {
        match self {
            Failure::Coordinator(error) => CrdtError::Coordinator(error).after_a_write().into(),
            other => other,
        }
    }

    pub fn of_read(&self, consistency: Consistency) -> ErrorMessage {
        let replicas = self.replicas(consistency);
        let kind = match self {
            Failure::Coordinator(CoordinatorError::Timeout { .. })
            | Failure::Lost
            | Failure::OutOfTime
            | Failure::PastTimeLimit => ErrorKind::ReadTimeout { replicas, has_data: replicas.received > 0 },
            // Drivers would repeat a cancelled read after a timeout, or at another node after most other errors.
            Failure::Coordinator(CoordinatorError::Damaged { .. } | CoordinatorError::IndexBuilding { .. })
            | Failure::Cancelled => {
                ErrorKind::ReadFailure { replicas, failures: Vec::new(), has_data: replicas.received > 0 }
            }
            _ => self.kind_of_refusal(consistency),
        };
        self.message(kind, "")
    }

    pub fn of_write(&self, consistency: Consistency, write: WriteKind) -> ErrorMessage {
        // A timeout would invite a retry, which cannot succeed.
        if self.is_unknown() && !matches!(self, Failure::Coordinator(CoordinatorError::NoHigherTimestamp)) {
            return self.of_unfinished_write(consistency, write);
        }
        let kind = match self {
            Failure::Coordinator(CoordinatorError::BelowSeal { .. } | CoordinatorError::ClockAhead { .. }) => {
                let remedy = "; the limit of an old truncate ends with the next one";
                return self.message(ErrorKind::Invalid, remedy);
            }
            Failure::Coordinator(CoordinatorError::DiskFull { .. } | CoordinatorError::NoHigherTimestamp) => {
                ErrorKind::WriteFailure { replicas: self.replicas(consistency), failures: Vec::new(), write }
            }
            _ => self.kind_of_refusal(consistency),
        };
        self.message(kind, "")
    }

    /// The error of a statement of which some part may be stored, whatever became of the part that failed.
    pub fn of_unfinished_write(&self, consistency: Consistency, write: WriteKind) -> ErrorMessage {
        let outcome = match write {
            WriteKind::Batch => "; the batch is logged, and will be carried out whole within minutes",
            WriteKind::BatchLog => "; the batch will be carried out whole or not at all, and may be sent again",
            _ => "; whether the write is stored is unknown",
        };
        self.message(ErrorKind::WriteTimeout { replicas: self.replicas(consistency), write }, outcome)
    }

    /// The kind of a failure that has changed nothing.
    fn kind_of_refusal(&self, consistency: Consistency) -> ErrorKind {
        use CoordinatorError as E;
        let error = match self {
            Failure::Coordinator(error) => error,
            Failure::Typed(_) => return ErrorKind::Invalid,
            _ => return ErrorKind::Overloaded,
        };
        match *error {
            E::Unavailable { need, alive, .. } => ErrorKind::Unavailable { consistency, required: need, alive },
            // Cassandra does not tell too few replicas from too few that are alive.
            E::LevelNotAllowed { n, rf } => ErrorKind::Unavailable { consistency, required: n, alive: rf },
            E::Overloaded { .. } | E::ClockLease | E::Stopping | E::DiskFull { .. } => ErrorKind::Overloaded,
            E::UnknownKeyspace { .. }
            | E::UnknownTable { .. }
            | E::KeyLength { .. }
            | E::ValueTooLarge { .. }
            | E::ChangeTooLarge { .. }
            | E::RowTooLarge { .. }
            | E::TimestampNotAllowed
            | E::TimestampUnit(_)
            | E::ClockAhead { .. }
            | E::BelowSeal { .. }
            | E::NoHigherTimestamp
            | E::IdempotencyKeyNotKept { .. }
            | E::ReadAtAny => ErrorKind::Invalid,
            E::SiblingCap { .. }
            | E::Damaged { .. }
            | E::ContextNotMet { .. }
            | E::IndexBuilding { .. }
            | E::Timeout { .. } => ErrorKind::Server,
        }
    }

    fn replicas(&self, consistency: Consistency) -> ReplicaCount {
        let (received, required) = match self {
            Failure::Coordinator(
                CoordinatorError::Timeout { need, acked, .. } | CoordinatorError::Damaged { need, acked, .. },
            ) => (*acked, *need),
            Failure::Coordinator(CoordinatorError::Unavailable { need, .. }) => (0, *need),
            _ => (0, 1),
        };
        ReplicaCount { consistency, received, required }
    }

    fn message(&self, kind: ErrorKind, outcome: &str) -> ErrorMessage {
        let code = match self {
            Failure::Coordinator(error) => codes::of_coordinator(error),
            Failure::Typed(error) => codes::of_crdt(error),
            Failure::OutOfTime | Failure::PastTimeLimit => &codes::TIMEOUT,
            Failure::Cancelled => &codes::STATEMENT_CANCELLED,
            Failure::Lost | Failure::ClientGone => &codes::ANSWER_LOST,
            Failure::TooManyLargePages(_) => &codes::OVERLOADED,
        };
        error(kind, format_args!("{self}{outcome}"), code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{Load, Overload};

    fn overloaded(applied: Applied) -> Failure {
        let overload = Overload { what: "storage/shard/0".into(), load: Load::Count { waiting: 8, max: 8 } };
        CoordinatorError::Overloaded { overload, applied }.into()
    }

    #[test]
    fn a_write_that_may_be_stored_is_a_timeout_whatever_went_wrong() {
        let failures = [
            Failure::Lost,
            overloaded(Applied::Unknown),
            CoordinatorError::DiskFull { applied: Applied::Unknown }.into(),
            CoordinatorError::Timeout { need: 2, acked: 1, replicas: Vec::new() }.into(),
        ];
        for failure in failures {
            let ErrorMessage { kind, text } = failure.of_write(Consistency::Quorum, WriteKind::Simple);
            assert!(matches!(kind, ErrorKind::WriteTimeout { write: WriteKind::Simple, .. }), "{failure}: {kind:?}");
            assert!(text.contains("unknown (K03"), "{text}");
        }
    }

    #[test]
    fn a_write_that_was_refused_sends_drivers_to_another_node() {
        let consistency = Consistency::Quorum;
        let unavailable = Failure::from(CoordinatorError::Unavailable { need: 2, alive: 1, replicas: Vec::new() });
        let kinds =
            [unavailable, overloaded(Applied::No)].map(|failure| failure.of_write(consistency, WriteKind::Simple).kind);
        assert_eq!(kinds, [ErrorKind::Unavailable { consistency, required: 2, alive: 1 }, ErrorKind::Overloaded]);
    }
}
