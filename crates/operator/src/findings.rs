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

    pub(crate) fn add_findings(
        &self,
        status: &mut Status,
        findings: BTreeMap<NodeId, Findings>,
        may_read: impl Fn(&str, &str) -> bool,
    ) {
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
            let name = shown_to(name, &may_read);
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

/// A text of `name`, which members send whole, without its key unless the table may be read.
fn shown_to(name: String, may_read: impl Fn(&str, &str) -> bool) -> String {
    let (item, _) = name.split_once(" with ").unwrap_or_default();
    match item.rsplit(' ').next().and_then(|table| table.split_once('.')) {
        Some((keyspace, table)) if may_read(keyspace, table) => name,
        _ => format!("{item} with a key that this role may not read"),
    }
}

/// `id = 7 AND day = 3`, for the first columns of a primary key.
pub(crate) fn key_text(table: &kula_schema::Table, values: &[impl AsRef<[u8]>]) -> String {
    let columns = table.partition_key.iter().chain(&table.clustering).zip(values);
    let equal = columns.map(|(column, value)| {
        format!("{} = {}", column.name, to_literal(&column.ty, value.as_ref()).unwrap_or_default())
    });
    Vec::from_iter(equal).join(" AND ").chars().take(KEY_CHARS_MAX).map(printable).collect()
}

/// A character that sets the direction of text is escaped, because it would turn the rest of the line around.
fn printable(char: char) -> String {
    match char {
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            char.escape_unicode().to_string()
        }
        _ if char.is_control() => char::REPLACEMENT_CHARACTER.into(),
        _ => char.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_row_shows_its_key_only_to_readers_of_its_table() {
        let name = "the static row of shop.carts with id = 'of shop.open with 7'";
        assert_eq!(shown_to(name.into(), |keyspace, table| (keyspace, table) == ("shop", "carts")), name);
        let hidden = shown_to(name.into(), |_, table| table == "open");
        assert_eq!(hidden, "the static row of shop.carts with a key that this role may not read");
    }
}
