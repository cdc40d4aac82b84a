//! The request to restore one table, and the answer from which a command makes the order.

use crate::{AnyOrder, BackupName, Finding, Gap, SourceSet, Started, StoreAccess, TableSource, Work};
use kula_types::{Name, NodeId};
use kula_wire::verbs::backup::TableRestoreId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableRequest {
    pub keyspace: Name,
    pub table: Name,
    /// The name of the table that takes the data, in the same keyspace; None for the table's own.
    #[serde(default, rename = "as")]
    pub new_name: Option<Name>,
    /// The source; None for a snapshot.
    #[serde(default)]
    pub backup: Option<(StoreAccess, BackupName)>,
    /// The snapshot's id; None for the latest one with data.
    #[serde(default)]
    pub snapshot: Option<String>,
    /// Whether the source may lack acknowledged writes.
    #[serde(default)]
    pub accept_loss: bool,
    /// Whether the job only looks for damage in the source, after all checks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub surveys: bool,
    /// The copies that such a job has read, with the damage that it found; None for all copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<SourceSet>,
}

#[derive(Serialize, Deserialize)]
pub struct TableRestore {
    pub started: Started,
    pub restore: TableRestoreId,
    /// The members whose snapshots are read; none for a backup.
    pub holders: Vec<NodeId>,
    /// The source in words.
    pub from: String,
    /// Ids of the table's snapshots with data, other than the source, latest first.
    pub other_snapshots: Vec<String>,
    /// Whether the source may lack acknowledged writes.
    pub has_gaps: bool,
    #[serde(default)]
    pub gaps: Vec<Gap>,
    /// The copies that the job reads.
    #[serde(default)]
    pub sources: Option<SourceSet>,
    /// The id of the snapshot; None for a backup.
    #[serde(default)]
    pub snapshot: Option<String>,
    /// Names of the members that take no part, and of those whose copy is not read.
    #[serde(default)]
    pub absent: Vec<String>,
    #[serde(default)]
    pub unread: Vec<String>,
    /// The parts that cannot be read.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// The columns of the target that this restore has masked.
    #[serde(default)]
    pub added_masks: Vec<String>,
    /// All masked columns of the target; None from a release that adds no masks.
    #[serde(default)]
    pub masked: Option<Vec<String>>,
    /// The materialized views that were created with the target.
    #[serde(default)]
    pub views: Vec<Name>,
    /// Whether a survey also checks the rows, because the target has rules that the source lacked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_rows: bool,
}

impl TableRestore {
    /// The order, of which an answer leaves out the request's secrets.
    pub fn order(&self, request: &TableRequest) -> AnyOrder {
        let source = match request.backup.clone() {
            Some((store, backup)) => TableSource::Backup { store, backup },
            None => TableSource::Snapshots { holders: self.holders.clone() },
        };
        self.started.with(match self.sources.clone() {
            Some(sources) if self.checks_rows => Work::SurveyFor { source, restore: self.restore, sources },
            Some(sources) if request.surveys => Work::Survey { source, table: Some(self.restore.source), sources },
            sources => Work::RestoreTable { source, restore: self.restore, sources },
        })
    }
}
