//! The errors of requests, by what a caller can do about them.

use crate::{
    Context,
    machine::{Applied, Call, RingError},
};
use kula_clock::EntropyError;
use kula_types::NameError;
use serde::Deserialize;
use std::time::Duration;

/// [`ClientError::applied`] says whether a failed write may be stored all the same.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// A node answered with a problem, whose code explains it (`kula explain K0301`).
    #[error(transparent)]
    Problem(Box<Problem>),
    /// No node answered in time, or none can be reached.
    #[error("no node answered: {why}")]
    Unanswered { why: String, applied: Applied },
    /// The server at this address is not Kula, or of another version.
    #[error("{address} answered something that is not Kula's: {why}")]
    Foreign { address: String, why: String, applied: Applied },
    /// The ring was refused. Until a valid one is learned, requests go to any node.
    #[error("the ring cannot be used: {0}")]
    Ring(#[from] RingError),
    /// An invalid argument. Nothing was sent.
    #[error(transparent)]
    Argument(#[from] ArgumentError),
}

/// An invalid argument.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ArgumentError {
    #[error("at least one address is needed, such as http://127.0.0.1:7080")]
    NoAddress,
    #[error("{given:?} is not an address such as http://127.0.0.1:7080")]
    Address { given: String },
    #[error("{given:?} needs credentials with a certificate directory")]
    NeedsCertificates { given: String },
    /// Credentials with certificates are never used without TLS.
    #[error("{given:?} must begin with https://, because the credentials have certificates")]
    NeedsHttps { given: String },
    #[error("a table is named KEYSPACE.TABLE, not {given:?}")]
    Table { given: String },
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("{header} cannot be {value:?}")]
    Header { header: &'static str, value: String },
    #[error("the table's values are of another type than the one that was asked for: {why}")]
    OtherType { why: String },
    /// The system gave no randomness for an idempotency key.
    #[error(transparent)]
    EntropyError(#[from] EntropyError),
}

/// A node's problem (RFC 9457).
#[derive(Clone, Debug, Deserialize, thiserror::Error)]
#[error("{code} {title}: {detail}")]
pub struct Problem {
    pub status: u16,
    /// The code, such as `K0301`; `kula explain K0301` prints its page.
    pub code: String,
    pub title: String,
    #[serde(default)]
    pub detail: String,
    /// The next step.
    #[serde(default)]
    pub hint: String,
    #[serde(default = "unknown")]
    pub applied: Applied,
    /// The context for the next write, if the key has too many siblings (K0304).
    #[serde(default)]
    pub context: Option<Context>,
    /// The trace id under which the node logged the request.
    #[serde(default)]
    pub trace: String,
    /// Time for which the node, which has too much to do, asks to be left alone; zero if it does not.
    #[serde(skip)]
    pub retry_after: Duration,
}

const fn unknown() -> Applied {
    Applied::Unknown
}

impl ClientError {
    /// Whether a write may have happened or may still happen. For a read always `No`.
    pub fn applied(&self) -> Applied {
        match self {
            ClientError::Problem(problem) => problem.applied,
            ClientError::Unanswered { applied, .. } | ClientError::Foreign { applied, .. } => *applied,
            ClientError::Ring(_) | ClientError::Argument(_) => Applied::No,
        }
    }

    /// The problem's code, such as `K0301`, if a node answered.
    pub fn code(&self) -> Option<&str> {
        match self {
            ClientError::Problem(problem) => Some(&problem.code),
            _ => None,
        }
    }

    /// The error of a request after its last attempt: `applied` takes all attempts into account.
    pub(crate) fn after(self, call: &Call) -> Self {
        let applied = call.applied(self.applied());
        self.with_applied(applied)
    }

    pub(crate) fn with_applied(mut self, all: Applied) -> Self {
        match &mut self {
            ClientError::Problem(problem) => problem.applied = all,
            ClientError::Unanswered { applied, .. } | ClientError::Foreign { applied, .. } => *applied = all,
            ClientError::Ring(_) | ClientError::Argument(_) => {}
        }
        self
    }
}
