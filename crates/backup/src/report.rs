//! The damage that a verification found, and the amounts that a restore stored. A command adds up the reports of all members.

use crate::{BackupError, LeftOut};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    pub findings: Vec<Finding>,
    pub left_out: Vec<LeftOut>,
    /// By `keyspace.table`. Of the replicas of a partition one counts it.
    pub tables: BTreeMap<String, Amount>,
    /// Names of the members that have no report, as after their restart.
    pub unreported: Vec<String>,
    /// Whether a change log may have dropped restored rows of an archived table, while no follower read it.
    #[serde(default)]
    pub outran_archive: bool,
}

/// An object that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    pub code: String,
    pub detail: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Amount {
    /// Partitions that have more than tombstones.
    pub partitions: u64,
    /// Bytes of one copy, uncompressed and with its tombstones.
    pub bytes: u64,
}

impl Report {
    pub fn add(&mut self, other: Report) {
        self.findings.extend(other.findings);
        self.findings.sort();
        self.findings.dedup();
        self.left_out.extend(other.left_out);
        other.tables.into_iter().for_each(|(table, amount)| self.tables.entry(table).or_default().add(amount));
        self.unreported.extend(other.unreported);
        self.outran_archive |= other.outran_archive;
    }

    pub fn total(&self) -> Amount {
        let mut total = Amount::default();
        self.tables.values().for_each(|amount| total.add(*amount));
        total
    }
}

impl Amount {
    fn add(&mut self, other: Amount) {
        self.partitions = self.partitions.saturating_add(other.partitions);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

impl From<&BackupError> for Finding {
    fn from(error: &BackupError) -> Finding {
        Finding { code: error.code().code.into(), detail: error.to_string() }
    }
}
