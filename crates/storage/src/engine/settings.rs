//! A shard's copy of the settings of each table of the schema, such as compaction and compression.

use kula_lattice::Partition;
use kula_types::{Compression, Horizon, Key, TableCompression, TableId, TableSettings};
use std::{collections::BTreeMap, sync::Arc};

/// The latest seal of each table that has one.
pub type Seals = BTreeMap<TableId, Horizon>;

/// The bounds below which reads of a sealed table leave tombstones out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPurge {
    table_floor: Option<Key>,
    sealed: Horizon,
}

impl ReadPurge {
    /// `joined` must be the join of all sources of its rows.
    pub fn apply(self, joined: &mut Partition) {
        joined.purge(self.table_floor, self.sealed);
    }
}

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

    pub fn seals(&self) -> Seals {
        self.tables.iter().filter_map(|(table, settings)| Some((*table, settings.sealed?))).collect()
    }

    /// The purge for reads of a table; None if the table has no seal.
    pub(super) fn read_purge(&self, table: TableId) -> Option<ReadPurge> {
        self.of(table).sealed.map(|sealed| ReadPurge { table_floor: self.floor(table), sealed })
    }

    pub fn compression(&self, table: TableId) -> Compression {
        match self.of(table).compression {
            TableCompression::Configured => self.configured,
            TableCompression::Fixed(compression) => compression,
        }
    }
}
