//! A shard's copy of the settings of each table of the schema, such as compaction and compression.

use kula_types::{Compression, Key, TableCompression, TableId, TableSettings};
use std::{collections::BTreeMap, sync::Arc};

/// Settings by table. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SettingsByTable {
    /// For tables that do not say.
    configured: Compression,
    /// Tables that are missing have the default.
    tables: Arc<BTreeMap<TableId, TableSettings>>,
}

impl SettingsByTable {
    pub fn new(configured: Compression) -> SettingsByTable {
        SettingsByTable { configured, tables: Arc::default() }
    }

    pub fn set(&mut self, tables: Arc<BTreeMap<TableId, TableSettings>>) {
        self.tables = tables;
    }

    pub fn of(&self, table: TableId) -> TableSettings {
        self.tables.get(&table).copied().unwrap_or_default()
    }

    /// The floor of the table's latest truncate. It is durable, because a schema is stored before it is published.
    pub fn floor(&self, table: TableId) -> Option<Key> {
        self.of(table).truncated.map(Key::delete_at)
    }

    pub fn compression(&self, table: TableId) -> Compression {
        match self.of(table).compression {
            TableCompression::Configured => self.configured,
            TableCompression::Fixed(compression) => compression,
        }
    }
}
