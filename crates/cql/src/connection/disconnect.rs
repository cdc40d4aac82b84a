//! The reasons why a connection ends.

use crate::protocol::FramingError;
use kula_tls::HandshakeError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Disconnect {
    #[error("the client closed it")]
    Closed,
    #[error("it broke: {0}")]
    Broken(String),
    #[error("what the client sent makes no sense: {0}")]
    Garbage(#[from] FramingError),
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error("there were too many")]
    Crowded,
    #[error("its start was refused")]
    Refused,
    #[error("its password cannot be checked now: {0}")]
    LoginUnchecked(String),
    #[error("the client did not start within the time for it")]
    StartupLate,
    #[error("the client took too long for a message")]
    MessageLate,
    #[error("the client did not read its answers")]
    Deaf,
    #[error("the client was silent for too long")]
    Idle,
    #[error("its role cannot log in any more")]
    LoginLost,
    #[error("an operator closed it")]
    Operator,
    #[error("the node is stopping")]
    Stopping,
}

impl Disconnect {
    /// For metrics.
    pub fn word(&self) -> &'static str {
        match self {
            Disconnect::Closed => "closed",
            Disconnect::Broken(_) => "broken",
            Disconnect::Garbage(_) => "garbage",
            Disconnect::Handshake(_) => "handshake",
            Disconnect::Crowded | Disconnect::Refused | Disconnect::LoginUnchecked(_) => "refused",
            Disconnect::StartupLate => "startup_late",
            Disconnect::MessageLate => "message_late",
            Disconnect::Deaf => "deaf",
            Disconnect::Idle => "idle",
            Disconnect::LoginLost => "login_lost",
            Disconnect::Operator => "operator",
            Disconnect::Stopping => "stopping",
        }
    }

    /// Whether this is how connections usually end.
    pub fn is_ordinary(&self) -> bool {
        match self {
            Disconnect::Closed | Disconnect::Broken(_) | Disconnect::Idle | Disconnect::Stopping => true,
            // Probes of load balancers close the connection without a byte.
            Disconnect::Handshake(error) => matches!(error, HandshakeError::Failed(_)),
            // Drivers try versions that only others speak.
            Disconnect::Garbage(error) => matches!(error, FramingError::Version { .. }),
            Disconnect::Crowded
            | Disconnect::Refused
            | Disconnect::LoginUnchecked(_)
            | Disconnect::StartupLate
            | Disconnect::MessageLate
            | Disconnect::Deaf
            | Disconnect::Operator
            | Disconnect::LoginLost => false,
        }
    }
}
