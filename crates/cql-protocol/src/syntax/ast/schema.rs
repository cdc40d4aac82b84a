//! Statements that define keyspaces, tables and types, and those that describe them.

use super::{Constant, Name, Offset, QualifiedName, Term, Type};

/// `option = value`. The parser does not look for repeated options.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableOption<'a> {
    pub name: Name<'a>,
    pub value: OptionValue<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OptionValue<'a> {
    Constant(Constant<'a>, Offset),
    /// `{'class': 'SimpleStrategy', 'replication_factor': 1}`.
    Map(Vec<OptionEntry<'a>>, Offset),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OptionEntry<'a> {
    pub key: Constant<'a>,
    pub value: Constant<'a>,
    pub at: Offset,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateKeyspace<'a> {
    pub name: Name<'a>,
    pub if_not_exists: bool,
    pub options: Vec<TableOption<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterKeyspace<'a> {
    pub name: Name<'a>,
    pub if_exists: bool,
    pub options: Vec<TableOption<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Drop<'a> {
    pub name: QualifiedName<'a>,
    pub if_exists: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateTable<'a> {
    pub name: QualifiedName<'a>,
    pub if_not_exists: bool,
    pub columns: Vec<ColumnDefinition<'a>>,
    /// Empty if the statement names no primary key.
    pub partition_key: Vec<Name<'a>>,
    pub clustering: Vec<Name<'a>>,
    /// Columns that `CLUSTERING ORDER BY` names.
    pub clustering_order: Vec<ClusteringOrder<'a>>,
    pub compact_storage: bool,
    pub options: Vec<TableOption<'a>>,
}

/// `CREATE TABLE name LIKE source`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyTable<'a> {
    pub name: QualifiedName<'a>,
    pub if_not_exists: bool,
    pub source: QualifiedName<'a>,
    /// The options that replace those of the source.
    pub options: Vec<TableOption<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ColumnDefinition<'a> {
    pub name: Name<'a>,
    pub ty: Type<'a>,
    pub is_static: bool,
    /// The function of `MASKED WITH`, which is `mask_default()` for `DEFAULT`.
    pub mask: Option<Term<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusteringOrder<'a> {
    pub column: Name<'a>,
    pub descending: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterTable<'a> {
    pub name: QualifiedName<'a>,
    pub if_exists: bool,
    pub change: TableChange<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TableChange<'a> {
    Add {
        if_not_exists: bool,
        columns: Vec<ColumnDefinition<'a>>,
    },
    Drop {
        if_exists: bool,
        columns: Vec<Name<'a>>,
        /// Microseconds since 1970; an integer.
        timestamp: Option<Constant<'a>>,
    },
    Rename {
        if_exists: bool,
        columns: Vec<Rename<'a>>,
    },
    Options(Vec<TableOption<'a>>),
    /// `ALTER column TYPE type`, which Cassandra reads and refuses.
    Type {
        column: Name<'a>,
        ty: Type<'a>,
    },
    /// `ALTER column MASKED WITH function`, or `ALTER column DROP MASKED`.
    Mask {
        if_exists: bool,
        column: Name<'a>,
        mask: Option<Term<'a>>,
    },
    DropCompactStorage,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rename<'a> {
    pub from: Name<'a>,
    pub to: Name<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateType<'a> {
    pub name: QualifiedName<'a>,
    pub if_not_exists: bool,
    pub fields: Vec<FieldDefinition<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FieldDefinition<'a> {
    pub name: Name<'a>,
    pub ty: Type<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterType<'a> {
    pub name: QualifiedName<'a>,
    pub if_exists: bool,
    pub change: TypeChange<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TypeChange<'a> {
    Add {
        if_not_exists: bool,
        field: FieldDefinition<'a>,
    },
    Rename {
        if_exists: bool,
        fields: Vec<Rename<'a>>,
    },
    /// `ALTER field TYPE type`, which Cassandra reads and refuses.
    Type(FieldDefinition<'a>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateIndex<'a> {
    pub is_custom: bool,
    pub if_not_exists: bool,
    pub name: Option<Name<'a>>,
    pub table: QualifiedName<'a>,
    pub targets: Vec<IndexTarget<'a>>,
    /// The string after `USING`.
    pub class: Option<super::Text<'a>>,
    pub options: Vec<TableOption<'a>>,
}

/// `column`, or a part of it such as `keys(column)`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IndexTarget<'a> {
    pub part: Option<IndexPart>,
    pub column: Name<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IndexPart {
    Keys,
    Values,
    Entries,
    Full,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Describe<'a> {
    pub what: Described<'a>,
    pub with_internals: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Described<'a> {
    Cluster,
    /// `SCHEMA`, or `FULL SCHEMA` with the system's keyspaces.
    Schema {
        full: bool,
    },
    Keyspaces,
    /// Without a name, the keyspace in use. `only` leaves out the keyspace's tables and types.
    Keyspace {
        name: Option<Name<'a>>,
        only: bool,
    },
    Tables,
    Table(QualifiedName<'a>),
    Index(QualifiedName<'a>),
    MaterializedView(QualifiedName<'a>),
    Types,
    Type(QualifiedName<'a>),
    Functions,
    Function(QualifiedName<'a>),
    Aggregates,
    Aggregate(QualifiedName<'a>),
    /// `DESCRIBE name`: a keyspace, or else a table, view or index.
    Any(QualifiedName<'a>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateView<'a> {
    /// The view's name, primary key and options. It has no columns.
    pub view: CreateTable<'a>,
    /// Empty for `*`.
    pub selectors: Vec<super::Selector<'a>>,
    pub table: QualifiedName<'a>,
    pub relations: Vec<super::Relation<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterView<'a> {
    pub name: QualifiedName<'a>,
    pub if_exists: bool,
    pub options: Vec<TableOption<'a>>,
}
