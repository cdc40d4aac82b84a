//! Tables and types as statements see them: by name, with the type and the place of each column.
//!
//! The definitions are made anew for each version of the schema, together with the virtual tables, and are shared by
//! all statements that are prepared under it.

use crate::function::Masking;
use bytes::Bytes;
use kula_index::Index;
use kula_placement::Partitioner;
use kula_schema::{ColumnKind, IndexedColumn, Schema, TableKind};
use kula_types::{ColumnId, Map};
use kula_values::{KeyColumn, Type, UserType};
use std::{sync::Arc, time::Duration};

/// Every keyspace with its tables and user types.
#[derive(Clone, Debug, Default)]
pub struct Definitions {
    keyspaces: Map<String, Keyspace>,
}

#[derive(Clone, Debug, Default)]
pub struct Keyspace {
    pub tables: Map<String, Arc<Table>>,
    pub types: Map<String, Arc<UserType>>,
}

#[derive(Clone, Debug)]
pub struct Table {
    pub keyspace: Arc<str>,
    pub name: Arc<str>,
    pub source: Source,
    /// Columns of the partition key, then those of the clustering key, then static ones, then regular ones; the last two
    /// by name. `SELECT *` shows them in this order.
    pub columns: Vec<Column>,
    /// Type and order of each clustering column, as the key forms of `kula_values::key` take them.
    pub clustering: Vec<KeyColumn>,
    /// Lifetime of values that are written without one of their own (`default_time_to_live`).
    pub default_ttl: Option<Duration>,
    pub(crate) indexes: Vec<TableIndex>,
    /// The name and the key of each materialized view.
    pub(crate) views: Vec<(Arc<str>, kula_index::ViewKey)>,
    /// By position in `columns`.
    pub(crate) masks: Map<usize, ColumnMask>,
    /// Whether the clustering key has a decimal, so that rows have a hidden cell with its scales.
    pub(crate) has_scaled_key: bool,
    partition_columns: usize,
    positions: Map<Arc<str>, usize>,
}

/// The mask of a column. The arguments are those after the value.
#[derive(Clone, Debug)]
pub(crate) struct ColumnMask {
    pub function: Masking,
    pub types: Vec<Type>,
    pub arguments: Vec<Option<Bytes>>,
}

impl ColumnMask {
    /// A mask that this release does not know hides the value too.
    pub fn of(mask: &kula_schema::Mask, ty: &Type) -> ColumnMask {
        let known = Masking::named(&mask.function).and_then(|it| Some((it, it.signature(ty, mask.arguments.len())?.0)));
        let (function, types) = known.unwrap_or((Masking::Null, Vec::new()));
        let arguments = mask.arguments.iter().take(types.len()).map(|value| value.clone().map(Bytes::from)).collect();
        ColumnMask { function, types, arguments }
    }
}

/// A secondary index of a table.
#[derive(Clone, Debug)]
pub(crate) struct TableIndex {
    pub name: Arc<str>,
    /// Position in `Table::columns`.
    pub column: usize,
    /// Whether it was created as an SAI. That decides only which queries need `ALLOW FILTERING`, and the size of values.
    pub is_sai: bool,
    pub index: Arc<Index>,
}

/// The source of a table's rows.
#[derive(Clone, Debug)]
pub enum Source {
    /// Last-writer-wins cells.
    Rows(Arc<kula_schema::Table>),
    /// A bucket: one cell a key, whose siblings are shown as the latest of them. CQL does not write to it.
    Bucket(Arc<kula_schema::Table>),
    /// One value a key, of a type that merges. Its elements are rows in storage, and one column here.
    Typed(Arc<kula_schema::Table>),
    /// The rows of another table, in the order of another key. Read only.
    View(Arc<View>),
    /// Computed by the node that is asked, and read only.
    Virtual,
}

/// A materialized view. Its columns have the ids of its table's.
#[derive(Debug)]
pub struct View {
    pub id: kula_types::TableId,
    pub table: Arc<Table>,
    pub stored: Arc<kula_schema::Table>,
    pub key: kula_index::ViewKey,
    /// As `select::Plan::tests_masked`, for every query of the view.
    pub tests_masked: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Column {
    pub name: Arc<str>,
    pub ty: Type,
    pub location: ColumnLocation,
}

/// The place where the value of a column is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ColumnLocation {
    /// In the partition key, with its position there.
    PartitionKey(usize),
    /// In the row's clustering key, with its position there.
    Clustering(usize),
    /// In cells that belong to the partition as a whole.
    Static(ColumnId),
    /// In cells of the row.
    Regular(ColumnId),
    /// Within the sibling of a bucket, beside its value.
    ContentType,
}

impl Source {
    /// Whether the rows are those of exactly this version of a table.
    fn is_stored(&self, table: &Arc<kula_schema::Table>) -> bool {
        matches!(self, Source::Rows(own) | Source::Bucket(own) | Source::Typed(own) if Arc::ptr_eq(own, table))
    }
}

impl Column {
    pub const fn is_static(&self) -> bool {
        matches!(self.location, ColumnLocation::Static(_))
    }
}

impl ColumnLocation {
    pub const fn is_key(self) -> bool {
        matches!(self, ColumnLocation::PartitionKey(_) | ColumnLocation::Clustering(_))
    }

    /// Position in the order of a table's columns.
    pub(crate) const fn rank(self) -> (u8, usize) {
        match self {
            ColumnLocation::PartitionKey(position) => (0, position),
            ColumnLocation::Clustering(position) => (1, position),
            ColumnLocation::Static(_) => (2, 0),
            ColumnLocation::Regular(_) | ColumnLocation::ContentType => (3, 0),
        }
    }
}

impl Table {
    /// `clustering` has the type and order of each column whose place is `Clustering`. The columns may come in any order.
    pub fn new(
        (keyspace, name): (&str, &str),
        source: Source,
        mut columns: Vec<Column>,
        clustering: Vec<KeyColumn>,
        default_ttl: Option<Duration>,
    ) -> Table {
        columns.sort_by(|a, b| a.location.rank().cmp(&b.location.rank()).then_with(|| a.name.cmp(&b.name)));
        let positions = columns.iter().enumerate().map(|(at, column)| (column.name.clone(), at)).collect();
        let partition_columns =
            columns.iter().filter(|column| matches!(column.location, ColumnLocation::PartitionKey(_))).count();
        let (keyspace, name) = (keyspace.into(), name.into());
        Table {
            keyspace,
            name,
            source,
            columns,
            has_scaled_key: clustering.iter().any(|column| kula_values::scale::has_scales(&column.ty)),
            clustering,
            default_ttl,
            indexes: Vec::new(),
            views: Vec::new(),
            masks: Map::default(),
            partition_columns,
            positions,
        }
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.get(self.position(name)?)
    }

    /// The position in `columns`.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.positions.get(name).copied()
    }

    /// Whether stored rows may have cells of columns that the table no longer has.
    pub fn has_dropped_columns(&self) -> bool {
        matches!(&self.source, Source::Rows(stored) if stored.has_dropped_columns())
    }

    pub fn has_masked_key(&self) -> bool {
        self.masks.keys().any(|column| self.columns[*column].location.is_key())
    }

    pub fn partition_key(&self) -> &[Column] {
        &self.columns[..self.partition_columns]
    }

    pub fn clustering_key(&self) -> &[Column] {
        &self.columns[self.partition_columns..][..self.clustering.len()]
    }

    /// A table of the schema, under the name by which it is shown.
    pub(crate) fn stored(keyspace: &str, name: &str, stored: &Arc<kula_schema::Table>) -> Table {
        let key = |location: fn(usize) -> ColumnLocation| {
            move |(position, column): (usize, &kula_schema::KeyColumn)| Column {
                name: column.name.as_str().into(),
                ty: column.ty.clone(),
                location: location(position),
            }
        };
        let mut columns: Vec<Column> =
            stored.partition_key.iter().enumerate().map(key(ColumnLocation::PartitionKey)).collect();
        columns.extend(stored.clustering.iter().enumerate().map(key(ColumnLocation::Clustering)));
        columns.extend(stored.shown_columns().into_iter().map(|(name, column)| Column {
            name: name.as_str().into(),
            ty: column.ty.clone(),
            location: match column.kind {
                ColumnKind::Static => ColumnLocation::Static(column.id),
                ColumnKind::Regular => ColumnLocation::Regular(column.id),
            },
        }));
        let source = match stored.kind {
            TableKind::Lww => Source::Rows(stored.clone()),
            TableKind::Causal => {
                columns.push(Column {
                    name: "content_type".into(),
                    ty: Type::TEXT,
                    location: ColumnLocation::ContentType,
                });
                Source::Bucket(stored.clone())
            }
            _ => Source::Typed(stored.clone()),
        };
        let ttl = Some(default_ttl_seconds(stored)).filter(|seconds| *seconds > 0);
        let default_ttl = ttl.map(|seconds| Duration::from_secs(seconds.into()));
        let table = Table::new((keyspace, name), source, columns, stored.clustering_columns(), default_ttl);
        let position = |column| match column {
            IndexedColumn::Cell(id) => table.columns.iter().position(
                |it| matches!(it.location, ColumnLocation::Static(own) | ColumnLocation::Regular(own) if own.0 == id),
            ),
            IndexedColumn::PartitionKey(_) | IndexedColumn::Clustering(_) => {
                table.position(stored.name_and_type(column)?.0.as_str())
            }
        };
        let indexes = stored.indexes().filter_map(|(name, definition)| {
            let index = stored.index(definition).ok()?;
            let column = position(definition.column)?;
            Some(TableIndex {
                name: name.as_str().into(),
                column,
                is_sai: definition.class.is_some(),
                index: index.into(),
            })
        });
        let masks = stored.masks().filter_map(|(column, mask)| {
            Some((position(column)?, ColumnMask::of(mask, stored.name_and_type(column)?.1)))
        });
        let views =
            stored.views().map(|(name, view)| (name.as_str().into(), stored.view_key(view, Partitioner::function_of)));
        Table { indexes: indexes.collect(), views: views.collect(), masks: masks.collect(), ..table }
    }
}

/// The `default_time_to_live` in force. A counter table from before format 8 may have stored another one.
pub(crate) fn default_ttl_seconds(table: &kula_schema::Table) -> u32 {
    if table.has_entries() { 0 } else { table.options.default_time_to_live() }
}

/// Whether a view's rows or their order tell something about a masked column that the table's own order does not.
fn tests_masked(table: &kula_schema::Table, view: &kula_schema::ViewDefinition) -> bool {
    let key = view.partition_key.iter().chain(view.clustering.iter().map(|(column, _)| column));
    let filtered = view.conditions.iter().filter(|it| it.passing.is_some()).flat_map(|it| &it.columns);
    let mut tested = key.filter(|column| matches!(column, IndexedColumn::Cell(_))).chain(filtered);
    tested.any(|column| table.masks().any(|(masked, _)| masked == *column))
}

impl Definitions {
    /// The definitions of the schema, without virtual tables.
    pub fn of(schema: &Schema) -> Definitions {
        Definitions::default().renewed(schema)
    }

    /// The definitions of a later schema, which share the tables that have not changed.
    pub fn renewed(&self, schema: &Schema) -> Definitions {
        let mut definitions = Definitions::default();
        for (keyspace, _) in schema.keyspaces() {
            let earlier = self.keyspace(keyspace);
            let tables = schema.tables_of(keyspace).map(|(name, table)| {
                let same = earlier.and_then(|it| it.tables.get(name)).filter(|it| it.source.is_stored(table)).cloned();
                (name.into(), same.unwrap_or_else(|| Arc::new(Table::stored(keyspace, name, table))))
            });
            let types = schema.types_of(keyspace).map(|ty| (ty.name.as_str().into(), ty.clone()));
            let mut tables: Map<String, Arc<Table>> = tables.collect();
            for (shown, stored) in schema.tables_of(keyspace) {
                for (name, view) in stored.views() {
                    let (shape, key) =
                        (stored.shape_of_view(name, view), stored.view_key(view, Partitioner::function_of));
                    let source = Source::View(Arc::new(View {
                        id: shape.id,
                        table: tables[shown].clone(),
                        stored: stored.clone(),
                        key,
                        tests_masked: tests_masked(stored, &view.definition),
                    }));
                    let table = Table { source, ..Table::stored(keyspace, name.as_str(), &Arc::new(shape)) };
                    tables.entry(name.to_string()).or_insert_with(|| Arc::new(table));
                }
            }
            definitions.add_keyspace(keyspace, Keyspace { tables, types: types.collect() });
        }
        definitions
    }

    /// Adds a table, and its keyspace, unless there is one of that name.
    pub fn add_missing(&mut self, table: Arc<Table>) {
        let keyspace = self.keyspaces.entry(table.keyspace.to_string()).or_default();
        keyspace.tables.entry(table.name.to_string()).or_insert(table);
    }

    /// Adds a keyspace, or replaces the one of this name.
    pub fn add_keyspace(&mut self, name: &str, keyspace: Keyspace) {
        self.keyspaces.insert(name.into(), keyspace);
    }

    pub fn keyspace(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces.get(name)
    }

    pub fn keyspace_names(&self) -> impl Iterator<Item = &str> {
        self.keyspaces.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture;

    fn columns(table: &str) -> Vec<String> {
        let table = &fixture::shop().definitions.keyspace("shop").unwrap().tables[table];
        table.columns.iter().map(|column| format!("{} {}", column.name, column.ty)).collect()
    }

    #[test]
    fn columns_come_as_cassandra_shows_them() {
        let expected = ["customer text", "at timestamp", "item int", "owner text", "note text", "tags set<text>"];
        assert_eq!(columns("orders"), expected);
    }

    #[test]
    fn tables_of_other_doors_have_a_key_a_value_and_its_content_type() {
        for table in ["blobs", "bucket"] {
            assert_eq!(columns(table), ["key blob", "content_type text", "value blob"]);
        }
    }
}
