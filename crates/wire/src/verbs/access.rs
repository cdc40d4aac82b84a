//! The message with which nodes compare their roles. Roles travel in their stored form (`docs/format/roles.md`).

use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use serde::{Deserialize, Serialize};

/// The digest of the sender's roles, and the roles themselves if the receiver may lack some. The receiver joins and
/// stores them before it answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareRoles {
    pub digest: u128,
    pub roles: Option<Blob>,
}

/// The digest of the receiver's roles, and the roles themselves unless the sender has the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedRoles {
    pub digest: u128,
    pub roles: Option<Blob>,
}

impl Verb for CompareRoles {
    const CODE: u16 = 0x0a01;
    const NAME: &'static str = "roles_compare";
    // A node whose comparisons wait behind a stream would stop serving its clients.
    const LANE: Lane = Lane::Request;
    type Answer = ComparedRoles;
}

/// Asks whether the receiver has stored the roles with the digest `before`, and would have those with the digest `after` once
/// it has forgotten what was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WouldForget {
    pub before: u128,
    pub after: u128,
}

impl Verb for WouldForget {
    const CODE: u16 = 0x0a02;
    const NAME: &'static str = "roles_would_forget";
    const LANE: Lane = Lane::Request;
    type Answer = bool;
}
