//! Client requests with their submission times, under the names that the mailbox log shows.

use crate::messages;
use kula_actor::Message;
use kula_types::Mono;

#[derive(Message)]
#[rtype(result = "()")]
pub struct Write {
    /// The box saves several copies of the request on its way to the machine.
    pub write: Box<messages::KeyWrite>,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct Read {
    /// As in `Write`.
    pub read: Box<messages::KeyRead>,
    pub at: Mono,
}

impl Read {
    pub fn label(&self) -> &'static str {
        match (&self.read.form, self.read.monotonic.is_some()) {
            (messages::ReadForm::Whole(_), false) => "Read",
            (messages::ReadForm::Whole(_), true) => "ReadMonotonic",
            (messages::ReadForm::Rows(..), false) => "ReadRows",
            (messages::ReadForm::Rows(..), true) => "ReadRowsMonotonic",
        }
    }
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct Scan {
    pub scan: messages::KeysScan,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct ScanRows {
    pub scan: messages::RowsScan,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct SearchRows {
    pub search: messages::IndexSearch,
    pub at: Mono,
}
