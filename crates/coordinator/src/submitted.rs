//! Client requests with their submission times, under the names that the mailbox log shows.

use crate::messages;
use kula_actor::Message;
use kula_types::Mono;

#[derive(Message)]
#[rtype(result = "()")]
pub struct Write {
    pub write: messages::Write,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct Read {
    pub read: messages::Read,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct ReadRows {
    pub read: messages::ReadRows,
    pub columns: Option<kula_lattice::Columns>,
    pub tombstones: crate::TombstoneCount,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct Scan {
    pub scan: messages::Scan,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct ScanRows {
    pub scan: messages::ScanRows,
    pub tombstones: crate::TombstoneCount,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct SearchRows {
    pub search: messages::SearchRows,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct ReadMonotonic {
    pub read: messages::Read,
    pub terms: crate::Monotonic,
    pub at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
pub struct ReadRowsMonotonic {
    pub read: messages::ReadRows,
    pub terms: crate::Monotonic,
    pub at: Mono,
}
