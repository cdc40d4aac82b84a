//! The event that an operator's command was answered.

use kula_actor::Message;

/// A command of an operator that a front end has answered, successful or refused; or a refused login.
#[derive(Clone, Debug, Default, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct CommandDone {
    /// Method and path, such as `POST /v1/keyspaces`; or the beginning of a statement, such as `DROP TABLE shop.orders`.
    pub command: String,
    /// The HTTP status of the answer; of a statement, the status that HTTP has for its outcome.
    pub status: u16,
    /// The error code of a refused command, such as `K0403`.
    pub code: Option<&'static str>,
    /// The address from which the command came.
    pub from: Option<String>,
    /// The role that gave the command, or that a refused login claimed. `None` at a node without roles.
    pub role: Option<String>,
    pub trace: Option<String>,
}
