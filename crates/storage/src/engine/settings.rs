//! A shard's copy of the settings of each table of the schema, such as compaction and compression.

use super::SecondariesByTable;
use kula_index::Secondary;
use kula_lattice::{ColumnSet, Partition};
use kula_types::{Compression, Horizon, Horizons, Key, TableCompression, TableId, TableSettings, Timestamp, Token};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// The latest seal of each table that has one.
pub type Seals = BTreeMap<TableId, Horizon>;

pub type HorizonsByTable = BTreeMap<TableId, Horizons>;

/// The settings of all tables of a schema. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SchemaSettings {
    /// Tables that are missing have the default.
    pub tables: Arc<BTreeMap<TableId, TableSettings>>,
    /// The purge horizons that differ by token. They take the place of `TableSettings::sealed`.
    pub purged: Arc<HorizonsByTable>,
    /// The fences that differ by token, for each table of votes. Its `TableSettings::truncated` stands for the lowest.
    pub vote_fences: Arc<HorizonsByTable>,
}

impl From<Arc<BTreeMap<TableId, TableSettings>>> for SchemaSettings {
    fn from(tables: Arc<BTreeMap<TableId, TableSettings>>) -> Self {
        SchemaSettings { tables, ..SchemaSettings::default() }
    }
}

/// The dropped columns of each table, with those that the schema has forgotten.
pub type ColumnsByTable = BTreeMap<TableId, ColumnSet>;

/// The parts that reads leave out, so that no answer depends on whether a merge has dropped them yet.
#[derive(Clone, Debug)]
pub(crate) struct ReadPurge {
    table_floor: Option<Key>,
    purged: Horizons,
    dropped_columns: ColumnSet,
    /// Set for a read that leaves out only the tombstones from the future. The read raises the flag if it meets one.
    only_future: Option<Arc<AtomicBool>>,
}

impl ReadPurge {
    pub fn only_future(self, has_met_one: Arc<AtomicBool>) -> ReadPurge {
        ReadPurge { only_future: Some(has_met_one), dropped_columns: ColumnSet::default(), ..self }
    }

    /// `joined` must be the join of all sources of its rows.
    pub fn apply(&self, token: Token, joined: &mut Partition) {
        joined.forget(&self.dropped_columns);
        let Some(sealed) = *self.purged.at(token) else { return };
        match &self.only_future {
            None => joined.purge(self.table_floor, sealed),
            Some(has_met_one) => _ = has_met_one.fetch_or(joined.purge_future(self.table_floor, sealed), Relaxed),
        }
    }
}

/// Settings by table. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SettingsByTable {
    /// For tables that do not say.
    configured: Compression,
    schema: SchemaSettings,
    pub(super) dropped_columns: Arc<ColumnsByTable>,
    pub(super) indexes: Arc<SecondariesByTable>,
}

impl SettingsByTable {
    pub fn new(configured: Compression) -> SettingsByTable {
        SettingsByTable {
            configured,
            schema: SchemaSettings::default(),
            dropped_columns: Arc::default(),
            indexes: Arc::default(),
        }
    }

    pub fn set(&mut self, schema: SchemaSettings) {
        self.schema = schema;
    }

    pub fn of(&self, table: TableId) -> TableSettings {
        self.schema.tables.get(&table).copied().unwrap_or_default()
    }

    /// The floor of the table's latest truncate. It is durable, because a schema is stored before it is published.
    pub fn floor(&self, table: TableId) -> Option<Key> {
        self.of(table).truncated.map(Key::delete_at)
    }

    pub(super) fn purged(&self, table: TableId) -> Horizons {
        self.schema.purged.get(&table).cloned().unwrap_or_else(|| self.of(table).sealed.into())
    }

    /// The purge horizons of the tables that have one at some token.
    pub(super) fn all_purged(&self) -> HorizonsByTable {
        let uniform = self.schema.tables.iter().filter(|(_, it)| it.sealed.is_some()).map(|(table, _)| table);
        uniform.chain(self.schema.purged.keys()).map(|table| (*table, self.purged(*table))).collect()
    }

    pub(super) fn vote_fences(&self, table: TableId) -> Horizons {
        self.schema.vote_fences.get(&table).cloned().unwrap_or_default()
    }

    pub(super) fn has_seals(&self) -> bool {
        !self.schema.purged.is_empty() || self.schema.tables.values().any(|settings| settings.sealed.is_some())
    }

    /// The purge for reads of a table; None if the table has no seal and no dropped column.
    pub(super) fn read_purge(&self, table: TableId) -> Option<ReadPurge> {
        let (purged, dropped_columns) = (self.purged(table), self.dropped_columns(table));
        let has_any = purged.as_uniform() != Some(&None) || !dropped_columns.is_empty();
        has_any.then(|| ReadPurge { table_floor: self.floor(table), purged, dropped_columns, only_future: None })
    }

    pub(super) fn dropped_columns(&self, table: TableId) -> ColumnSet {
        self.dropped_columns.get(&table).cloned().unwrap_or_default()
    }

    pub(super) fn indexes(&self, table: TableId) -> &[Secondary] {
        self.indexes.get(&table).map_or(&[], |indexes| indexes)
    }

    /// Drops what a merge drops without a seal.
    pub(super) fn drop_dead(&self, table: TableId, partition: &mut Partition, lowest_clock: Option<Timestamp>) {
        partition.forget(&self.dropped_columns(table));
        partition.compact(lowest_clock, self.floor(table));
    }

    pub fn compression(&self, table: TableId) -> Compression {
        match self.of(table).compression {
            TableCompression::Configured => self.configured,
            TableCompression::Fixed(compression) => compression,
        }
    }
}
