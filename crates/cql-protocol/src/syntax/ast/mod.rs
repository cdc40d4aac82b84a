//! The abstract syntax tree of a CQL statement.
//!
//! The tree borrows from the statement's text. The tree records syntax only: names are not resolved, constants keep
//! their text, types are names with parameters.

mod data;
mod roles;
mod schema;
mod term;

pub use data::{
    Assignment, Batch, BatchKind, Change, Condition, Delete, Insert, InsertValues, Left, Modification, Operator,
    Ordering, Relation, Select, Selector, Target, Update, Using,
};
pub use roles::{Privilege, Resource, RoleCommand, RoleOption, RoleStatement};
pub use schema::{
    AlterKeyspace, AlterTable, AlterType, AlterView, ClusteringOrder, ColumnDefinition, CopyTable, CreateIndex,
    CreateKeyspace, CreateTable, CreateType, CreateView, Describe, Described, Drop, FieldDefinition, IndexPart,
    IndexTarget, OptionEntry, OptionValue, Rename, TableChange, TableOption, TypeChange,
};
pub use term::{
    Arithmetic, ArithmeticOperator, Call, Cast, Constant, ConstantKind, Element, Entry, Field, FieldValue, Marker,
    Operand, Slice, Term, TermKind, Type, TypeHint, TypeName,
};

use std::{borrow::Cow, fmt};

/// Text that is borrowed from the statement unless escapes or capitals changed it.
pub type Text<'a> = Cow<'a, str>;

/// Position in a statement's text, in bytes from its beginning.
///
/// Every offset equals every other one, so that two statements are equal if they say the same in different layouts.
#[derive(Clone, Copy, Default)]
pub struct Offset(pub u32);

impl PartialEq for Offset {
    fn eq(&self, _: &Offset) -> bool {
        true
    }
}

impl Eq for Offset {}

impl fmt::Debug for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{}", self.0)
    }
}

/// Name of a keyspace, table, column, field, function or type; in lower case unless it was quoted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Name<'a> {
    pub text: Text<'a>,
    pub at: Offset,
}

/// `keyspace.name`, or a name in the keyspace in use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QualifiedName<'a> {
    pub keyspace: Option<Name<'a>>,
    pub name: Name<'a>,
}

/// One statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Statement<'a> {
    Select(Select<'a>),
    Modification(Modification<'a>),
    Batch(Batch<'a>),
    /// The table, and the duration of `USING TIMEOUT`.
    Truncate(QualifiedName<'a>, Option<Term<'a>>),
    Use(Name<'a>),
    CreateKeyspace(CreateKeyspace<'a>),
    AlterKeyspace(AlterKeyspace<'a>),
    /// The keyspace's name stands in `name`.
    DropKeyspace(Drop<'a>),
    CreateTable(CreateTable<'a>),
    CopyTable(CopyTable<'a>),
    AlterTable(AlterTable<'a>),
    DropTable(Drop<'a>),
    CreateType(CreateType<'a>),
    AlterType(AlterType<'a>),
    DropType(Drop<'a>),
    CreateIndex(CreateIndex<'a>),
    DropIndex(Drop<'a>),
    CreateView(Box<CreateView<'a>>),
    AlterView(AlterView<'a>),
    DropView(Drop<'a>),
    Describe(Describe<'a>),
    Role(RoleStatement<'a>),
    Unsupported(Unsupported<'a>),
}

/// A correct statement about a feature that Kula does not have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unsupported<'a> {
    pub feature: Feature,
    /// `IF EXISTS` leaves nothing to do, because no such object can exist.
    pub if_exists: bool,
    /// The statement as it was written, without the final `;`.
    pub text: Text<'a>,
}

/// A feature of CQL that has statements of its own and that Kula lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// No statement has this feature any more: see `Statement::CreateIndex`.
    SecondaryIndexes,
    /// No statement has this feature any more: see `Statement::CreateView`.
    MaterializedViews,
    Functions,
    Aggregates,
    Triggers,
    /// `ADD IDENTITY` and `DROP IDENTITY`.
    Identities,
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Feature {
    pub const fn name(self) -> &'static str {
        match self {
            Feature::SecondaryIndexes => "secondary indexes",
            Feature::MaterializedViews => "materialized views",
            Feature::Functions => "user-defined functions",
            Feature::Aggregates => "user-defined aggregates",
            Feature::Triggers => "triggers",
            Feature::Identities => "identities of roles",
        }
    }
}
