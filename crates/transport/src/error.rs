//! Errors of requests to peers, and the reasons why connections end.

use kula_types::Overload;
use kula_wire::verbs::link::Refusal;

/// Errors of a request that got no answer. `nothing_was_done` says whether the peer may have carried it out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// Nothing was sent, or the peer does not know this node as a member yet and did nothing.
    #[error("there is no connection to the peer")]
    NotConnected,
    /// A queue on the way is full. If `what` begins with the peer's name, the queue is at the peer; otherwise nothing
    /// was sent.
    #[error(transparent)]
    Overloaded(Overload),
    /// The deadline passed before the request was sent, or before the peer began it.
    #[error("the deadline passed before the request was begun")]
    Expired,
    /// The peer runs another version.
    #[error("the peer does not know verb {verb:#06x}")]
    UnknownVerb { verb: u16 },
    /// Nothing was sent.
    #[error("the message has {bytes} bytes; a frame carries at most {max}")]
    TooLarge { bytes: usize, max: usize },
    /// The request was sent, and the deadline passed without an answer: the outcome is unknown.
    #[error("no answer before the deadline; whether the peer carried out the request is unknown")]
    TimedOut,
    /// The request was sent, and the connection or the peer's actor ended before the answer: the outcome is unknown.
    #[error("the answer was lost; whether the peer carried out the request is unknown")]
    Lost,
    /// The answer cannot be decoded: the outcome is unknown.
    #[error("the peer's answer cannot be read; whether it carried out the request is unknown")]
    Malformed,
}

impl TransportError {
    /// Whether it is certain that the peer did not carry out the request.
    pub const fn nothing_was_done(&self) -> bool {
        match self {
            TransportError::NotConnected
            | TransportError::Overloaded { .. }
            | TransportError::Expired
            | TransportError::UnknownVerb { .. }
            | TransportError::TooLarge { .. } => true,
            TransportError::TimedOut | TransportError::Lost | TransportError::Malformed => false,
        }
    }
}

/// The reason why a connection ended or could not be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Disconnect {
    #[error("cannot connect: {0}")]
    Connect(String),
    #[error("the connection was not made in time")]
    ConnectLate,
    #[error("the handshake was not over in time")]
    HandshakeLate,
    #[error("nothing was heard for {} ms", crate::limits::SILENCE_MAX.as_millis())]
    Silent,
    #[error("the peer reads nothing of what is sent to it")]
    Stalled,
    /// The oldest connection without a handshake made room for a newer one.
    #[error("too many connections have not introduced themselves")]
    Evicted,
    /// The peer sent bytes that are not a frame, or a frame that is not allowed at this point.
    #[error("it does not speak the protocol: {0}")]
    Garbage(String),
    /// The peer refused this node.
    #[error("refused by the peer: {0}")]
    Refused(Refusal),
    /// This node refused the peer.
    #[error("refused: {0}")]
    Refusing(Refusal),
    /// The peer introduced itself as another node than its certificate names.
    #[error("it has the certificate of node {certified:?} and claims to be {claimed:?} (K0621)")]
    Impostor { certified: String, claimed: String },
    #[error("the peer closed the connection")]
    Closed,
    #[error("the connection broke: {0}")]
    Broken(String),
}

impl Disconnect {
    /// The value of a metric's label.
    pub const fn word(&self) -> &'static str {
        match self {
            Disconnect::Connect(_) => "connect",
            Disconnect::ConnectLate => "connect_late",
            Disconnect::HandshakeLate => "handshake_late",
            Disconnect::Silent => "silent",
            Disconnect::Stalled => "stalled",
            Disconnect::Evicted => "crowded",
            Disconnect::Garbage(_) => "garbage",
            Disconnect::Refused(_) => "refused",
            Disconnect::Refusing(_) => "refusing",
            Disconnect::Impostor { .. } => "impostor",
            Disconnect::Closed => "closed",
            Disconnect::Broken(_) => "broken",
        }
    }
}
