//! Chooses the function that computes the rows of a system table.

use super::{
    definitions::SystemTable,
    named::Named,
    row::SystemRow,
    view::{ClusterView, NotReady},
};

impl ClusterView<'_> {
    /// The rows that a statement names, and perhaps others, in any order.
    pub fn rows(&self, table: &SystemTable, named: &Named) -> Result<Vec<SystemRow>, NotReady> {
        Ok(match (table.keyspace, table.name) {
            ("system", "local") => vec![self.local()?],
            ("system", "peers") => self.peers()?,
            ("system", "peers_v2") => self.peers_v2()?,
            ("system_schema", "keyspaces") => self.keyspaces(named),
            ("system_schema", "tables") => self.tables(named),
            ("system_schema", "columns") => self.columns(named),
            ("system_schema", "dropped_columns") => self.dropped_columns(named),
            ("system_schema", "types") => self.types(named),
            ("system_schema", "indexes") => self.indexes(named),
            ("system_schema", "column_masks") => self.column_masks(named),
            ("system_schema", "views") => self.views(named),
            ("system_virtual_schema", "keyspaces") => self.virtual_keyspaces(),
            ("system_virtual_schema", "tables") => self.virtual_tables(),
            ("system_virtual_schema", "columns") => self.virtual_columns(),
            // There are no functions, triggers and traces. The other tables need more than this view.
            _ => Vec::new(),
        })
    }
}
