//! The parts of a status about data: very large rows and partitions, an unfinished restore, and missing anti-entropy.

use crate::{Level, Operator, codes, limits, survey::listed, views::Status};
use futures::future::{join, join_all};
use kula_actor::Reply;
use kula_disk::Disk;
use kula_gossip::{FactKey, Membership};
use kula_placement::{Ring, RingNode};
use kula_schema::Schema;
use kula_storage::{
    GetLarge,
    engine::{Item, Scope},
};
use kula_types::NodeId;
use kula_values::{
    key::{clustering_values, partition_key_values},
    to_literal,
};
use kula_wire::verbs::status::{AskFindings, Findings, NAMED_MAX};
use std::collections::{BTreeMap, BTreeSet};

/// Characters of a key in a status.
pub(crate) const KEY_CHARS_MAX: usize = 120;

/// The test for an unfinished restore, which belongs to a higher crate.
pub type IsRestoring = fn(&dyn Disk) -> bool;

impl Operator {
    /// Lets the status show unfinished restores.
    pub fn watch_restores(&self, is_restoring: IsRestoring) {
        self.is_restoring.get_or_init(|| is_restoring);
    }

    pub(crate) async fn own_findings(&self) -> Findings {
        let parts = self.parts();
        let asked = parts.storage.shards.iter().map(|shard| async {
            let (reply, answer) = Reply::pair();
            shard.tell(GetLarge { reply }).ok()?;
            tokio::time::timeout(limits::PART_TIMEOUT_OF_A_VIEW, answer).await.ok()?.ok()
        });
        let (sizes, schema) = (join_all(asked).await, parts.schema.load());
        let named = sizes.iter().flatten().flatten().filter_map(|(item, bytes)| Some((*bytes, name(item, &schema)?)));
        Findings { is_restoring: self.is_restoring.get().is_some_and(|test| test(&*parts.disk)), large: largest(named) }
    }

    /// The findings of the members that answer within the time of a status.
    pub(crate) async fn findings(&self) -> BTreeMap<NodeId, Findings> {
        let (own, others) = join(self.own_findings(), self.ask_members(&AskFindings, limits::VIEW_TIMEOUT)).await;
        others
            .into_iter()
            .filter_map(|(node, answer)| Some((node, answer.ok()?)))
            .chain([(self.parts().me, own)])
            .collect()
    }

    pub(crate) fn add_findings(&self, status: &mut Status, findings: BTreeMap<NodeId, Findings>) {
        let (ring, schema) = (self.parts().ring.load(), self.parts().schema.load());
        // A node that returns after a table's restore reports the table as incomplete only a moment later.
        let has_missed = |node| schema.tables().any(|table| table.has_restore_missed_by(node));
        let restoring = status
            .nodes
            .iter()
            .filter(|node| findings.get(&node.id).is_some_and(|found| found.is_restoring || has_missed(node.id)));
        let restoring: Vec<String> = restoring.map(|node| node.name.clone()).collect();
        if !restoring.is_empty() {
            status.sentence += &format!(".  a restore is unfinished at {}, so data may be missing", listed(&restoring));
            status.verdict = status.verdict.max(Level::Degraded);
            status.code.get_or_insert(codes::RESTORE_UNFINISHED.code);
        }
        for (bytes, name) in largest(findings.into_values().flat_map(|found| found.large)) {
            status.warnings.push(format!("{name} has about {} MiB ({})", bytes >> 20, codes::LARGE_ROW.code));
        }
        let unrepaired =
            ring.keyspaces.iter().filter(|(name, of)| !of.anti_entropy && schema.keyspace(name.as_str()).is_some());
        status.warnings.extend(unrepaired.map(|(name, _)| {
            format!("keyspace {name} has anti-entropy off, so its replicas can stay apart and its tombstones are never dropped")
        }));
    }
}

/// The room that each member announces for its snapshots of dropped and truncated tables.
pub(crate) fn auto_snapshot_bytes(ring: &Ring, membership: &Membership) -> BTreeMap<String, u64> {
    let announced = |node: &RingNode| {
        let fact = membership.get(node.id)?.facts.get(&FactKey::AUTO_SNAPSHOTS)?;
        Some((node.name.clone(), u64::from_le_bytes(fact[..].try_into().ok()?)))
    };
    ring.nodes.iter().filter_map(announced).filter(|(_, bytes)| *bytes > 0).collect()
}

/// The largest entries in falling order, each name once.
fn largest(named: impl Iterator<Item = (u64, String)>) -> Vec<(u64, String)> {
    let mut names = BTreeSet::new();
    BTreeSet::from_iter(named)
        .into_iter()
        .rev()
        .filter(|(_, name)| names.insert(name.clone()))
        .take(NAMED_MAX)
        .collect()
}

/// `the row of shop.carts with id = 7`. `None` for a single value, whose sum only shows how often it was overwritten.
fn name(Item { table, key, scope }: &Item, schema: &Schema) -> Option<String> {
    let table = schema.table(*table).filter(|table| kula_kv::row::holds_rows(table) || !table.has_one_row())?;
    let mut values = partition_key_values(table.partition_key.len(), &key.key).ok()?;
    let what = match scope {
        Scope::Partition if table.has_one_row() => return None,
        Scope::Partition => "partition",
        Scope::Row(None) => "static row",
        Scope::Row(Some(clustering)) => {
            values.extend(clustering_values(&table.clustering_columns(), clustering).ok()?.into_iter().map(Into::into));
            "row"
        }
    };
    Some(format!("the {what} of {}.{} with {}", table.keyspace, table.name, key_text(table, &values)))
}

/// `id = 7 AND day = 3`, for the first columns of a primary key.
pub(crate) fn key_text(table: &kula_schema::Table, values: &[impl AsRef<[u8]>]) -> String {
    let columns = table.partition_key.iter().chain(&table.clustering).zip(values);
    let equal = columns.map(|(column, value)| {
        format!("{} = {}", column.name, to_literal(&column.ty, value.as_ref()).unwrap_or_default())
    });
    let printable = |char: char| if char.is_control() { char::REPLACEMENT_CHARACTER } else { char };
    Vec::from_iter(equal).join(" AND ").chars().take(KEY_CHARS_MAX).map(printable).collect()
}
