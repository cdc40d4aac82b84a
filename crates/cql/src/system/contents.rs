//! Chooses the function that computes the rows of a system table.

use super::{
    definitions::SystemTable,
    row::SystemRow,
    view::{ClusterView, NotReady},
};

impl ClusterView<'_> {
    /// All rows of a system table, those of one partition in the order of their clustering columns.
    pub fn rows(&self, table: &SystemTable) -> Result<Vec<SystemRow>, NotReady> {
        Ok(match (table.keyspace, table.name) {
            ("system", "local") => vec![self.local()?],
            ("system", "peers") => self.peers()?,
            ("system", "peers_v2") => self.peers_v2()?,
            ("system_schema", "keyspaces") => self.keyspaces(),
            ("system_schema", "tables") => self.tables(),
            ("system_schema", "columns") => self.columns(),
            ("system_schema", "dropped_columns") => self.dropped_columns(),
            ("system_schema", "types") => self.types(),
            ("system_schema", "indexes") => self.indexes(),
            ("system_schema", "column_masks") => self.column_masks(),
            ("system_schema", "views") => self.views(),
            ("system_virtual_schema", "keyspaces") => self.virtual_keyspaces(),
            ("system_virtual_schema", "tables") => self.virtual_tables(),
            ("system_virtual_schema", "columns") => self.virtual_columns(),
            // There are no functions, triggers and traces. The other tables need more than this view.
            _ => Vec::new(),
        })
    }
}
