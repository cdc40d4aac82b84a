//! Errors of a CQL client's request.

use crate::protocol::{BodyError, ErrorKind, ErrorMessage, Message, Response};
use std::time::Duration;

const TOO_LARGE: &str = "it is too large: ";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// No conversation began, so nothing has changed.
    #[error("no CQL at {address}: {why}")]
    Unreachable { address: String, why: String },
    /// The connection had ended before the request, which was not sent.
    #[error("the connection is closed")]
    Closed,
    /// The outcome of the request is unknown.
    #[error("the connection broke before the answer came: {why}")]
    Lost { why: String },
    /// The outcome of the request is unknown. The connection goes on.
    #[error("no answer within {after:?}")]
    Timeout { after: Duration },
    /// The node's ERROR.
    #[error("{}", .0.text)]
    Node(ErrorMessage),
    /// The outcome of the request is unknown.
    #[error("the answer breaks the protocol: {why}")]
    Protocol { why: String },
    /// Preparing again gave another statement, as after a `USE`. Nothing has changed.
    #[error("{text:?} has another id than when it was first prepared")]
    IdChanged { text: String },
    /// The request was not sent.
    #[error("the values do not fit the statement: {why}")]
    Values { why: String },
}

impl ClientError {
    /// The code and fields of the node's ERROR; `None` for errors on the client's side.
    pub fn kind(&self) -> Option<&ErrorKind> {
        match self {
            ClientError::Node(error) => Some(&error.kind),
            _ => None,
        }
    }

    /// Whether the answer was dropped because it passed the connection's bound.
    pub fn is_too_large(&self) -> bool {
        matches!(self, ClientError::Protocol { why } if why.starts_with(TOO_LARGE))
    }

    pub(super) fn unreadable(error: &BodyError) -> Self {
        let prefix = if matches!(error, BodyError::TooLarge { .. }) { TOO_LARGE } else { "" };
        ClientError::Protocol { why: format!("{prefix}{error}") }
    }

    pub(super) fn unexpected(expected: &str) -> Self {
        ClientError::Protocol { why: format!("expected {expected}") }
    }

    pub(super) fn protocol(why: impl ToString) -> Self {
        ClientError::Protocol { why: why.to_string() }
    }

    pub(super) fn lost(why: impl ToString) -> Self {
        ClientError::Lost { why: why.to_string() }
    }
}

pub fn expect_ready(response: Response) -> Result<(), ClientError> {
    match response.message {
        Message::Ready | Message::AuthSuccess => Ok(()),
        Message::Error(error) => Err(ClientError::Node(error)),
        Message::Authenticate(_) | Message::Supported(_) | Message::Result(_) | Message::Event(_) => {
            Err(ClientError::unexpected("READY"))
        }
    }
}
