//! Messages of the catalogue: the status of a node's schema, and the schema itself.

use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use serde::{Deserialize, Serialize};

/// The schema and ring that the sender has. The answer is the receiver's own status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaStatus {
    /// `SchemaDigest` of the schema in force.
    pub digest: u128,
    /// Decree of the ring, which holds the settings of keyspaces. Before cluster format 8 that is its version.
    pub ring_version: u64,
}

/// Asks for the changes of the receiver's schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullChanges {
    /// Digests of schemas that the sender's includes.
    #[serde(deserialize_with = "crate::list::grown")]
    pub included: Vec<u128>,
    /// The next page of an answer. A receiver that no longer has that answer begins another.
    pub resume: Option<ChangesPlace>,
}

/// The start of a page within the stored form of a patch or of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesPlace {
    /// Digest of the schema that the answer leads to.
    pub digest: u128,
    /// Digest of the schema from which the patch starts; `None` for a whole schema.
    pub since: Option<u128>,
    pub offset: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PulledChanges {
    /// The receiver's schema is one of those that the sender includes.
    Included {
        digest: u128,
    },
    Page {
        place: ChangesPlace,
        bytes: Blob,
        is_last: bool,
    },
}

impl Verb for PullChanges {
    const CODE: u16 = 0x0403;
    const NAME: &'static str = "schema_changes";
    const LANE: Lane = Lane::Bulk;
    type Answer = PulledChanges;
}

impl Verb for SchemaStatus {
    const CODE: u16 = 0x0401;
    const NAME: &'static str = "schema_is";
    const LANE: Lane = Lane::Urgent;
    type Answer = SchemaStatus;
}
