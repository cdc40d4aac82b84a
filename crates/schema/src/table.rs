//! The definition of a table.
//!
//! Two nodes that create the same table independently make the same id, so their data belongs to one table. Cells have
//! column ids and not names. A column's declared type never changes, and a dropped id is never used again. A new column or table
//! with an old name gets a higher generation, and so another id.

use crate::{
    canonical::Canonical,
    ids::{Shape, column_id},
    indexes::IndexRegister,
    options::{OptionRegisters, TableOptions},
    restores::Restores,
    retention::Retention,
    schema::KeyspaceId,
    seal_state::{DividedSeal, SealPool},
    truncation::Truncation,
};
use kula_types::{ColumnId, Key, Name, Seal, TableId, TableSettings, Timestamp};
use kula_values::{Identifier, Native, Order, Type};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc};

/// Reserved column id, under which the existence of a row itself is stored. No real column has this id.
pub const ROW_MARKER: ColumnId = ColumnId(0);

/// The rule that resolves concurrent writes of one cell.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TableKind {
    /// The later timestamp wins.
    Lww,
    /// Concurrent writes are kept as siblings until a write with their context replaces them.
    Causal,
    /// A number to which all additions count.
    Counter,
    /// Texts. An addition wins against a removal that has not seen it.
    Set,
    /// True or false. True wins against a false that has not seen it.
    Flag,
    /// Named fields, each of a type that merges.
    Map,
    /// Items with quantities. A removal takes the additions that it has seen.
    Cart,
}

impl TableKind {
    pub const ALL: [TableKind; 7] = [
        TableKind::Lww,
        TableKind::Causal,
        TableKind::Counter,
        TableKind::Set,
        TableKind::Flag,
        TableKind::Map,
        TableKind::Cart,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            TableKind::Lww => "lww",
            TableKind::Causal => "causal",
            TableKind::Counter => "counter",
            TableKind::Set => "set",
            TableKind::Flag => "flag",
            TableKind::Map => "map",
            TableKind::Cart => "cart",
        }
    }

    /// Whether each key has one value of a type that merges by itself (`docs/mechanism/types.md`).
    pub const fn is_typed(self) -> bool {
        !matches!(self, TableKind::Lww | TableKind::Causal)
    }

    /// The type of the column `value`, as CQL shows it. Maps and carts are shown as JSON.
    fn value_type(self) -> Type {
        match self {
            TableKind::Lww | TableKind::Causal => Type::BLOB,
            TableKind::Counter => Native::Counter.into(),
            TableKind::Set => Type::Set(Type::TEXT.into()),
            TableKind::Flag => Native::Boolean.into(),
            TableKind::Map | TableKind::Cart => Type::TEXT,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ColumnKind {
    Regular,
    /// One value for the whole partition.
    Static,
}

/// A column of the primary key. Its values are in the partition key or the clustering key, not in cells.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyColumn {
    pub name: Identifier,
    /// Time of the latest rename. None if the column was never renamed.
    pub renamed: Option<Timestamp>,
    pub ty: Type,
    /// The order in which rows are stored. A column of the partition key is always ascending, without effect:
    /// partitions are in the order of their tokens.
    pub order: Order,
}

/// A column outside of the primary key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct Column {
    pub id: ColumnId,
    pub name: Identifier,
    /// A number that is higher than in every earlier column of this name.
    pub generation: u64,
    pub kind: ColumnKind,
    pub ty: Type,
}

/// The remains of a dropped column, which keep its id from being used again.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct DroppedColumn {
    pub(crate) name: Identifier,
    pub(crate) generation: u64,
    /// Absent for a drop from before cluster format 4.
    pub(crate) record: Option<crate::ColumnDrop>,
}

/// The definition of a table. Data belongs to a table id: two definitions share data only if their ids are equal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Table {
    pub id: TableId,
    pub keyspace: Name,
    /// Generation of the table's keyspace, which distinguishes it from a later keyspace of the same name.
    pub keyspace_generation: u64,
    pub name: Name,
    pub kind: TableKind,
    /// A number that is higher than in every earlier table of this name in the keyspace.
    pub generation: u64,
    /// Time of creation; if several nodes created the same id, the latest time. The latest of several tables with one
    /// name keeps the name.
    pub created: Timestamp,
    /// The columns that make the partition key, at least one.
    pub partition_key: Vec<KeyColumn>,
    /// The columns that order the rows of a partition.
    pub clustering: Vec<KeyColumn>,
    /// The other columns, sorted by id.
    pub columns: Vec<Column>,
    pub(crate) dropped_columns: BTreeMap<ColumnId, DroppedColumn>,
    /// The hash of the first columns; None in a simple table: (key, value) or (key, value, content type).
    pub(crate) shape: Option<Shape>,
    pub options: OptionRegisters,
    /// Time of the latest truncate before format 4: everything dated no later is deleted.
    pub truncated: Option<Timestamp>,
    /// The table's seal: the horizons that decide which of its tombstones may be dropped. If they differ by token, this is the
    /// lowest of each phase.
    pub seal: Seal,
    /// The epoch that was sealed when the latest round was opened. Only tables with entries record it.
    pub prior_seal: Option<u32>,
    pub(crate) truncation: Option<Box<Truncation>>,
    pub(crate) retention: Option<Box<Retention>>,
    /// The seal by token; None if all tokens have one. Invariant: `seal`, `prior_seal` and `retention` are its lowest.
    pub(crate) divided_seal: Option<Arc<DividedSeal>>,
    /// Unset while `divided_seal` has them by token.
    pub(crate) guest_epochs: crate::guest_epochs::GuestEpochs,
    pub(crate) indexes: BTreeMap<Identifier, IndexRegister>,
    pub(crate) views: crate::views::Views,
    pub(crate) masks: crate::masks::Masks,
    pub(crate) restores: Restores,
    pub(crate) forgotten: crate::table_eras::Forgotten,
}

/// The key column of a simple table.
const KEY: &str = "key";
/// The column with the value, which buckets and simple LWW tables have.
const VALUE: &str = "value";
/// The second column of a simple LWW table: the content type that the client gave for the value.
const CONTENT_TYPE: &str = "content_type";

impl Table {
    /// Whether the table has the simple form, a key with a value: (key, value) or (key, value, content type). More
    /// columns may have been added since. Only such a table is written by key and value.
    pub fn is_simple(&self) -> bool {
        self.shape.is_none() && !self.kind.is_typed()
    }

    /// Whether the table's cells hold entries: it is typed, or its columns are counters.
    pub fn has_entries(&self) -> bool {
        // A table has only counters beside its key, or none.
        self.kind.is_typed() || self.columns.first().is_some_and(|column| column.ty.is_counter())
    }

    /// Whether a partition has at most one row. Each element of a set, a map or a cart is a row of its own.
    pub fn has_one_row(&self) -> bool {
        self.clustering.is_empty() && !matches!(self.kind, TableKind::Set | TableKind::Map | TableKind::Cart)
    }

    /// The column with the value of a bucket, a typed table or a simple LWW table.
    pub fn value_column(&self) -> ColumnId {
        column_id(self.identity(), VALUE, 0, &self.kind.value_type(), ColumnKind::Regular)
    }

    /// The column with the value's content type. None for a bucket, where each sibling contains its own content type.
    pub fn content_type_column(&self) -> Option<ColumnId> {
        (self.kind == TableKind::Lww)
            .then(|| column_id(self.identity(), CONTENT_TYPE, 0, &Type::TEXT, ColumnKind::Regular))
    }

    /// A simple table of which only id and kind are known. Suffices to read stored data.
    pub fn unnamed(id: TableId, kind: TableKind) -> Table {
        let name = built_in("unnamed");
        Table { id, ..Table::simple((&name, 0), name.clone(), 0, kind, &TableOptions::default(), Timestamp::MIN) }
    }

    /// The settings for merging and storing the table's files.
    pub fn settings(&self) -> TableSettings {
        TableSettings { truncated: self.truncated, sealed: self.purged(), ..self.options.settings() }
    }

    /// The tombstone of the latest truncate, for the functions of `kula_lattice` that take a table's floor.
    pub fn floor(&self) -> Option<Key> {
        self.truncated.map(Key::delete_at)
    }

    /// Whether no client can know other columns under this table's name: it is the first of its name, and none of its
    /// columns was added, dropped or renamed.
    pub fn columns_never_changed(&self) -> bool {
        if self.generation > 0 || self.keyspace_generation > 0 || self.has_dropped_columns() {
            return false;
        }
        let key = self.partition_key.iter().chain(&self.clustering).map(|column| (column.name.as_str(), &column.ty));
        let others = self.columns.iter().map(|column| (column.name.as_str(), &column.ty, column.kind));
        self.shape == Some(Shape::of_table(key, others))
    }

    /// The id of the table's keyspace.
    pub fn keyspace_id(&self) -> KeyspaceId {
        KeyspaceId::of(&self.keyspace, self.keyspace_generation)
    }

    /// The types and orders of the clustering columns, from which clustering keys are made (`kula_values::key`).
    pub fn clustering_columns(&self) -> Vec<kula_values::KeyColumn> {
        let column = |column: &KeyColumn| kula_values::KeyColumn { ty: column.ty.clone(), order: column.order };
        self.clustering.iter().map(column).collect()
    }

    /// The columns outside of the primary key by the names under which they are shown, in the order of names.
    ///
    /// Two nodes may have added columns of one name at the same time. Then a key column has the name, or the newest
    /// generation (of the same one, the highest id), and the others are shown as `name@id`.
    pub fn shown_columns(&self) -> BTreeMap<Identifier, &Column> {
        let key_names: Vec<_> = self.partition_key.iter().chain(&self.clustering).map(|column| &column.name).collect();
        let mut columns: Vec<_> = self.columns.iter().collect();
        columns.sort_by_key(|column| std::cmp::Reverse((column.generation, column.id)));
        let mut shown = BTreeMap::new();
        for column in columns {
            let is_taken = shown.contains_key(&column.name) || key_names.contains(&&column.name);
            let twin = || format!("{}@{:016x}", column.name.as_str(), column.id.0).parse().ok();
            let name = if is_taken { twin() } else { Some(column.name.clone()) };
            shown.extend(name.map(|name| (name, column)));
        }
        shown
    }

    /// Whether stored rows may have cells of columns that the table no longer has.
    pub fn has_dropped_columns(&self) -> bool {
        !self.dropped_columns.is_empty() || self.forgotten.columns > 0
    }

    /// Whether a column of this id was dropped.
    pub fn has_dropped(&self, column: ColumnId) -> bool {
        self.dropped_columns.contains_key(&column)
            || self.has_forgotten(column)
            || self.dropped_scale_columns().any(|id| id == column)
    }

    pub fn dropped_column_count(&self) -> u64 {
        self.dropped_columns.len() as u64 + u64::from(self.forgotten.columns)
    }

    /// A number that rises with each column that is added or dropped.
    pub fn columns_revision(&self) -> u64 {
        self.columns.len() as u64 + 2 * self.dropped_column_count()
    }

    /// A table that is defined by its kind alone: (key, value), and in an LWW table the content type too.
    pub(crate) fn simple(
        keyspace: (&Name, u64),
        name: Name,
        generation: u64,
        kind: TableKind,
        options: &TableOptions,
        created: Timestamp,
    ) -> Table {
        let mut table = Table {
            id: TableId([0; 16]),
            keyspace: keyspace.0.clone(),
            keyspace_generation: keyspace.1,
            name,
            kind,
            generation,
            created,
            partition_key: vec![KeyColumn::first(built_in(KEY), Type::BLOB, Order::Ascending)],
            clustering: Vec::new(),
            columns: Vec::new(),
            dropped_columns: BTreeMap::new(),
            shape: None,
            options: OptionRegisters::default().changed(options, created),
            truncated: None,
            truncation: None,
            retention: None,
            prior_seal: None,
            divided_seal: None,
            guest_epochs: Default::default(),
            indexes: BTreeMap::new(),
            views: BTreeMap::new(),
            masks: BTreeMap::new(),
            restores: BTreeMap::new(),
            forgotten: Default::default(),
            seal: Seal::default(),
        };
        table.id = table.expected_id();
        let column = |name, ty| Column::new(table.id, built_in(name), 0, ColumnKind::Regular, ty);
        let mut columns = vec![column(VALUE, kind.value_type())];
        if kind == TableKind::Lww {
            columns.push(column(CONTENT_TYPE, Type::TEXT));
        }
        columns.sort_unstable_by_key(|column| column.id);
        table.columns = columns;
        table
    }

    /// Hashes the fields that the id does not cover. Fields that the first release lacked add nothing while unset, so
    /// old tables keep their digests.
    pub(crate) fn hashed(&self, hash: Canonical) -> Canonical {
        let names = self.clustering.iter().fold(hash, |hash, column| hash.text(column.name.as_str()));
        let columns = names.number(self.columns.len() as u64);
        let columns = self.columns.iter().fold(columns, |hash, column| hash.number(column.id.0));
        let hash = self.options.hashed(columns.number(self.created.micros().cast_unsigned()));
        let renamed = self.partition_key.iter().chain(&self.clustering).enumerate();
        let hash = renamed.fold(hash, |hash, (index, column)| match column.renamed {
            None => hash,
            Some(at) => {
                let hash = hash.text("renamed").number(index as u64).number(at.micros().cast_unsigned());
                hash.text(column.name.as_str())
            }
        });
        let hash = self.dropped_columns.iter().fold(hash, |hash, (id, dropped)| {
            let hash = hash.text("dropped").number(id.0);
            dropped.record.iter().fold(hash, |hash, record| hash.number(record.at.micros().cast_unsigned()))
        });
        let hash = match self.truncated {
            None => hash,
            Some(at) => hash.text("truncated").number(at.micros().cast_unsigned()),
        };
        let hash = match self.seal.given_up {
            None => hash,
            Some(at) => hash.text("given up").number(at.micros().cast_unsigned()),
        };
        let hash = self.truncation.iter().fold(hash, |hash, truncation| truncation.hashed(hash));
        let hash = self.retention.iter().fold(hash, |hash, retention| retention.hashed(hash));
        let hash = self.prior_seal.into_iter().fold(hash, |hash, epoch| hash.text("prior seal").number(epoch.into()));
        let hash = self.divided_seal.iter().fold(hash, |hash, it| hash.text("divided").bytes(&it.digest.to_le_bytes()));
        let hash = self.guest_epochs.hashed(hash);
        let hash = self.indexes.iter().fold(hash, |hash, (name, it)| it.hashed(hash.text("index").text(name.as_str())));
        let hash = self.hashed_restores(self.hashed_masks(self.hashed_views(hash)));
        let hash = match self.forgotten.era {
            0 => hash,
            era => hash.text("forgotten").number(era.into()).number(self.forgotten.columns.into()),
        };
        let horizons = [self.seal.opened, self.seal.fenced, self.seal.sealed].into_iter().flatten();
        horizons.fold(hash, |hash, horizon| {
            hash.text("horizon").number(u64::from(horizon.epoch)).number(horizon.date.micros().cast_unsigned())
        })
    }

    /// Whether a simple table needs this column.
    pub(crate) fn is_needed(&self, column: ColumnId) -> bool {
        self.shape.is_none() && (column == self.value_column() || Some(column) == self.content_type_column())
    }

    /// Joins another definition of the same table. The two can differ only in fields that the id does not cover: time
    /// of creation, names of key columns, other columns, options, indexes, the latest truncate and the seal.
    pub(crate) fn join(&mut self, mut theirs: Table, seals: &mut SealPool) {
        theirs.remove_forgotten_by(self);
        self.remove_forgotten_by(&theirs);
        self.forgotten = self.forgotten.max(theirs.forgotten);
        self.created = self.created.max(theirs.created);
        let theirs_of_key = theirs.partition_key.iter().chain(&theirs.clustering);
        for (mine, theirs) in self.partition_key.iter_mut().chain(&mut self.clustering).zip(theirs_of_key) {
            if (theirs.renamed, &theirs.name) > (mine.renamed, &mine.name) {
                mine.clone_from(theirs);
            }
        }
        self.options.join(&theirs.options);
        self.truncated = self.truncated.max(theirs.truncated);
        self.join_truncation(theirs.truncation.as_deref());
        self.join_restores(&theirs.restores);
        self.join_views(&theirs.views);
        self.join_masks(&theirs.masks);
        self.join_seal_states(theirs.seal_states(), seals);
        for (name, register) in &theirs.indexes {
            if self.indexes.get(name) < Some(register) {
                self.indexes.insert(name.clone(), register.clone());
            }
        }
        for (id, dropped) in &theirs.dropped_columns {
            if self.dropped_columns.get(id) < Some(dropped) {
                self.dropped_columns.insert(*id, dropped.clone());
            }
        }
        let mut columns: BTreeMap<_, Column> = self.columns.drain(..).map(|column| (column.id, column)).collect();
        for column in &theirs.columns {
            let known = columns.entry(column.id).or_insert_with(|| column.clone());
            if column > known {
                *known = column.clone();
            }
        }
        columns.retain(|id, _| !self.dropped_columns.contains_key(id));
        self.columns = columns.into_values().collect();
    }
}

/// Parses a name that is a constant of this crate.
pub(crate) fn built_in<T: FromStr<Err: fmt::Display>>(name: &'static str) -> T {
    match name.parse() {
        Ok(name) => name,
        Err(error) => panic!("{name}: {error}"),
    }
}

impl KeyColumn {
    pub(crate) fn first(name: Identifier, ty: Type, order: Order) -> KeyColumn {
        KeyColumn { name, renamed: None, ty: ty.redeclared(), order }
    }
}

impl Column {
    pub(crate) fn new(table: TableId, name: Identifier, generation: u64, kind: ColumnKind, ty: Type) -> Column {
        Column {
            id: column_id(table, name.as_str(), generation, &ty, kind),
            name,
            generation,
            kind,
            ty: ty.redeclared(),
        }
    }
}

/// An unknown name for a kind of table. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{word:?} is not a kind of table; kinds are lww, causal, counter, set, flag, map and cart")]
pub struct TableKindError {
    pub word: String,
}

impl FromStr for TableKind {
    type Err = TableKindError;

    fn from_str(word: &str) -> Result<Self, TableKindError> {
        let kind = TableKind::ALL.into_iter().find(|kind| kind.as_str() == word);
        kind.ok_or_else(|| TableKindError { word: word.chars().take(32).collect() })
    }
}

impl fmt::Display for TableKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
