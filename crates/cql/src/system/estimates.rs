//! The system tables that ask storage: `size_estimates` and `table_estimates`, by which Spark and others split their work,
//! and the states of indexes.
//!
//! Tokens spread partitions evenly, so each range that a node has gets an equal share of the node's total.

use super::{
    definitions::{SystemTable, VIEWS},
    row::{RowBuilder, SystemRow},
    view::ClusterView,
};
use kula_operator::BuiltViews;
use kula_operator::TableSize;
use kula_placement::KeyspaceSettings;
use kula_types::{NodeId, TableId, Token};
use kula_values::{Native, Type};
use std::collections::BTreeMap;

/// A range that this node has.
struct OwnRange {
    after: Token,
    through: Token,
    /// The values of `range_type` under which it is shown.
    kinds: Vec<&'static str>,
}

impl ClusterView<'_> {
    /// The rows of either table, for one keyspace or for all. `sizes` are this node's.
    pub fn estimates(
        &self,
        of: &SystemTable,
        keyspace: Option<&[u8]>,
        sizes: &BTreeMap<TableId, TableSize>,
    ) -> Vec<SystemRow> {
        let (mut rows, has_kinds) = (Vec::new(), of.name == "table_estimates");
        for (shown, found) in
            self.schema.keyspaces().filter(|(name, _)| keyspace.is_none_or(|it| it == name.as_bytes()))
        {
            let ranges = self.ring.settings(&found.name).map_or_else(Vec::new, |settings| self.own_ranges(settings));
            for (name, table) in self.schema.tables_of(shown) {
                let (partitions, bytes) =
                    sizes.get(&table.id).map_or((0, 0), |size| (size.partitions, size.plain_bytes));
                for (position, range) in (0..).zip(&ranges) {
                    let count = (partitions + position) / ranges.len() as u64;
                    for kind in range.kinds.iter().filter(|kind| has_kinds || **kind == "local_primary") {
                        let row = RowBuilder::new(of.keyspace, of.name)
                            .text("keyspace_name", shown)
                            .text("table_name", name)
                            .text("range_start", &range.after.to_string())
                            .text("range_end", &range.through.to_string())
                            .bytes("mean_partition_size", &bytes.checked_div(partitions).unwrap_or(0).to_be_bytes())
                            .bytes("partitions_count", &count.to_be_bytes());
                        rows.push(if has_kinds { row.text("range_type", kind) } else { row }.finish());
                    }
                }
            }
        }
        rows
    }

    /// The rows of `system."IndexInfo"`: the indexes that are built on this node. Its `table_name` is the keyspace.
    pub fn built_indexes(&self, sizes: &BTreeMap<TableId, TableSize>) -> Vec<SystemRow> {
        let mut rows = Vec::new();
        for (keyspace, _) in self.schema.keyspaces() {
            for (_, table) in self.schema.tables_of(keyspace) {
                for (name, definition) in table.indexes() {
                    let size =
                        table.index(definition).ok().and_then(|index| sizes.get(&table.id)?.indexes.get(&index.id));
                    let row = || {
                        RowBuilder::new("system", "IndexInfo")
                            .text("table_name", keyspace)
                            .text("index_name", name.as_str())
                            .finish()
                    };
                    rows.extend(size.is_some_and(|size| size.left_bytes == 0).then(row));
                }
            }
        }
        rows
    }

    /// The rows of `system.built_views` or of `system.view_builds_in_progress`, for this node.
    pub fn view_builds(&self, of: &SystemTable, sizes: &BTreeMap<TableId, TableSize>) -> Vec<SystemRow> {
        let mut rows = Vec::new();
        for (keyspace, _) in self.schema.keyspaces() {
            for (name, (table, view)) in self.schema.views_of(keyspace) {
                let size = sizes.get(&table.id).and_then(|size| size.indexes.get(&view.definition.index_id()));
                let row = RowBuilder::new(of.keyspace, of.name)
                    .text("keyspace_name", keyspace)
                    .text("view_name", name.as_str());
                rows.extend(match (size.is_some_and(|size| size.left_bytes == 0), of.name == "built_views") {
                    (true, true) => Some(row.boolean("status_replicated", true).finish()),
                    (false, false) => Some(
                        row.text("start_token", &Token::MIN.to_string())
                            .text("end_token", &Token::MAX.to_string())
                            .finish(),
                    ),
                    _ => None,
                });
            }
        }
        rows
    }

    /// The rows of `system_distributed.view_build_status`, from the built views of each member by its name.
    pub fn view_build_status(&self, of: &SystemTable, built: &BTreeMap<String, BuiltViews>) -> Vec<SystemRow> {
        let nodes =
            Vec::from_iter(self.ring.nodes.iter().filter_map(|node| Some((node.id, built.get(node.name.as_str())?))));
        let mut rows = Vec::new();
        for (keyspace, _) in self.schema.keyspaces() {
            for (name, (table, view)) in self.schema.views_of(keyspace) {
                let id = (table.id, view.definition.index_id().0);
                rows.extend(nodes.iter().map(|(node, built)| {
                    RowBuilder::new(of.keyspace, of.name)
                        .text("keyspace_name", keyspace)
                        .text("view_name", name.as_str())
                        .uuid("host_id", node.0)
                        .text("status", if built.contains(&id) { "SUCCESS" } else { "STARTED" })
                        .finish()
                }));
            }
        }
        rows
    }

    /// The rows of `system_views.sai_column_indexes`.
    pub fn sai_indexes(&self, sizes: &BTreeMap<TableId, TableSize>) -> Vec<SystemRow> {
        let mut rows = Vec::new();
        for (keyspace, _) in self.schema.keyspaces() {
            for (name, stored) in self.schema.tables_of(keyspace) {
                let table = crate::definitions::Table::stored(keyspace, name, stored);
                for of in table.indexes.iter().filter(|of| of.is_sai) {
                    let size = sizes.get(&stored.id).and_then(|size| size.indexes.get(&of.index.id));
                    let is_built = size.is_some_and(|size| size.left_bytes == 0);
                    let is_string = matches!(of.index.ty, Type::Native(Native::Ascii | Native::Text));
                    let row = RowBuilder::new(VIEWS, "sai_column_indexes")
                        .text("keyspace_name", keyspace)
                        .text("index_name", &of.name)
                        .text("table_name", name)
                        .text("column_name", &table.columns[of.column].name)
                        .boolean("is_building", !is_built)
                        .boolean("is_queryable", is_built)
                        .boolean("is_string", is_string);
                    rows.push(row.finish());
                }
            }
        }
        rows
    }

    fn own_ranges(&self, settings: &KeyspaceSettings) -> Vec<OwnRange> {
        let centre_of = |node: NodeId| self.ring.node(node).map(|node| &node.dc);
        let own = (0..self.ring.partitions).filter_map(|partition| {
            let range = self.ring.range_in(0, partition);
            let owners = self.ring.preference_list(settings, range.through).owners;
            let first_local = owners.iter().find(|owner| centre_of(**owner) == centre_of(self.me));
            let kinds = [("local_primary", first_local), ("primary", owners.first())];
            let kinds = kinds.into_iter().filter(|(_, first)| *first == Some(&self.me)).map(|(kind, _)| kind).collect();
            owners.contains(&self.me).then_some(OwnRange { after: range.after, through: range.through, kinds })
        });
        own.collect()
    }
}
