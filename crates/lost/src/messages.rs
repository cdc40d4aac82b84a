//! The messages of `lost` to the same actor on other nodes.

use kula_lattice::LossKind;
use kula_types::{Actor, Key, TableId, Timestamp};
use kula_wire::{Blob, Lane, Service, Verb, grown};
use serde::{Deserialize, Serialize};

/// Asks a node for the writes that it has counted as lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskLosses {}

/// The lost writes that one node's process has counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossesOfNode {
    /// Start of the count.
    pub since: Timestamp,
    #[serde(deserialize_with = "grown")]
    pub tables: Vec<TableLosses>,
    /// The last lost writes, oldest first.
    #[serde(deserialize_with = "grown")]
    pub last: Vec<LostVersion>,
    /// Number of writes whose older versions were not looked at.
    pub unchecked: u64,
}

/// Number of lost writes of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLosses {
    pub table: TableId,
    pub overwritten: u64,
    pub outranked: u64,
    pub blind: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostVersion {
    pub table: TableId,
    /// The partition key.
    pub key: Blob,
    pub kind: Kind,
    pub lost: VersionId,
    /// The write or delete that won.
    pub winner: VersionId,
}

/// The message's form of `kula_lattice::LossKind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    Overwritten,
    Outranked,
    Blind,
}

/// The writer and the date of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionId {
    pub written: Timestamp,
    /// The coordinator; None for a delete.
    pub actor: Option<Actor>,
}

impl Kind {
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Overwritten => "overwritten",
            Kind::Outranked => "outranked",
            Kind::Blind => "blind",
        }
    }
}

impl From<LossKind> for Kind {
    fn from(kind: LossKind) -> Kind {
        match kind {
            LossKind::Overwritten => Kind::Overwritten,
            LossKind::Outranked => Kind::Outranked,
            LossKind::Blind => Kind::Blind,
        }
    }
}

impl From<Key> for VersionId {
    fn from(key: Key) -> VersionId {
        VersionId { written: key.ts(), actor: key.dot().map(|dot| dot.actor()) }
    }
}

/// Chosen for this actor alone: its messages go to the same actor of the other node.
const NUMBER: u8 = 0xa4;

impl Verb for AskLosses {
    const CODE: u16 = Service::added_code(NUMBER, 1);
    const NAME: &'static str = "lost_ask";
    const LANE: Lane = Lane::Bulk;
    type Answer = LossesOfNode;
}
