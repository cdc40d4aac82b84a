//! The sizes of tables and indexes on this node.

use crate::{Operator, OperatorError, limits, views::TableView};
use futures::future::try_join_all;
use kula_actor::{MailboxError, Reply};
use kula_storage::{GetTableSizes, IndexSize, TableSize};
use kula_types::TableId;
use serde::Serialize;
use std::collections::BTreeMap;

/// A table with its indexes, as this node has them.
#[derive(Clone, Debug, Serialize)]
pub struct IndexedTableView {
    #[serde(flatten)]
    pub table: TableView,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<IndexView>,
}

#[derive(Clone, Debug, Serialize)]
pub struct IndexView {
    pub name: String,
    /// As in `CREATE INDEX`, such as `keys(tags)`; or `materialized view`.
    pub target: String,
    /// The class of SAI as it was spelt; absent for a plain index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// `ready` or `building`.
    pub state: &'static str,
    /// Share of the table's SSTables that have the index, by their bytes.
    pub built_percent: u64,
    pub disk_bytes: u64,
    pub memory_bytes: u64,
}

impl IndexView {
    /// `size` is None while storage has not heard of the index.
    fn of(name: &str, target: String, size: Option<&IndexSize>) -> IndexView {
        let percent =
            |left: u64, total: u64| if left == 0 { 100 } else { 100 * total.saturating_sub(left) / total.max(1) };
        let built_percent = size.map_or(0, |size| percent(size.left_bytes, size.total_bytes));
        IndexView {
            name: name.into(),
            target,
            class: None,
            options: BTreeMap::new(),
            state: if built_percent == 100 { "ready" } else { "building" },
            built_percent,
            disk_bytes: size.map_or(0, |size| size.disk_bytes),
            memory_bytes: size.map_or(0, |size| size.memory_bytes),
        }
    }
}

impl Operator {
    /// The sums over all shards, for each table that has data or indexes here.
    pub async fn table_sizes(&self) -> Result<BTreeMap<TableId, TableSize>, OperatorError> {
        let asked = self.parts().storage.shards.iter().map(|shard| async {
            let (reply, answer) = Reply::pair();
            shard.tell(GetTableSizes { reply }).map_err(|error| match error {
                MailboxError::Overloaded(overload) => OperatorError::Overloaded(overload),
                MailboxError::Closed { .. } => OperatorError::ShuttingDown,
            })?;
            let answer = tokio::time::timeout(limits::PART_TIMEOUT, answer).await;
            answer.map_err(|_| OperatorError::TimedOut)?.map_err(|_| OperatorError::Lost)
        });
        let mut sizes: BTreeMap<TableId, TableSize> = BTreeMap::new();
        for (table, size) in try_join_all(asked).await?.into_iter().flatten() {
            sizes.entry(table).or_default().add(&size);
        }
        Ok(sizes)
    }

    /// As `table`, with the size and the state of each index.
    pub async fn table_with_indexes(&self, keyspace: &str, name: &str) -> Result<IndexedTableView, OperatorError> {
        let (view, table) = (self.table(keyspace, name)?, self.parts().schema.load().resolve(keyspace, name)?);
        let has_any = table.indexes().next().is_some() || table.views().next().is_some();
        let sizes =
            if has_any { self.table_sizes().await?.remove(&table.id) } else { None }.unwrap_or_default().indexes;
        let indexes = table.indexes().map(|(name, definition)| {
            let size = table.index(definition).ok().and_then(|index| sizes.get(&index.id));
            let shown = IndexView::of(name.as_str(), table.index_target(definition), size);
            IndexView { class: definition.class.clone(), options: definition.options.clone(), ..shown }
        });
        let indexes = indexes.chain(table.views().map(|(name, view)| {
            IndexView::of(name.as_str(), "materialized view".into(), sizes.get(&view.definition.index_id()))
        }));
        Ok(IndexedTableView { table: view, indexes: indexes.collect() })
    }
}
