//! Statements that read and write rows.

use super::{Name, Offset, QualifiedName, Term, TermKind};
use std::borrow::Cow;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Select<'a> {
    pub json: bool,
    pub distinct: bool,
    /// Empty for `*`.
    pub selectors: Vec<Selector<'a>>,
    pub table: QualifiedName<'a>,
    pub relations: Vec<Relation<'a>>,
    pub group_by: Vec<Term<'a>>,
    pub order_by: Vec<Ordering<'a>>,
    pub per_partition_limit: Option<Term<'a>>,
    pub limit: Option<Term<'a>>,
    pub allow_filtering: bool,
    /// ScyllaDB's `BYPASS CACHE`.
    pub bypass_cache: bool,
    /// As in `Using`.
    pub timeout: Option<Term<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selector<'a> {
    pub term: Term<'a>,
    pub alias: Option<Name<'a>>,
}

/// One condition of a `WHERE` clause, or of an `IF` clause.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Relation<'a> {
    pub left: Left<'a>,
    pub operator: Operator,
    /// For `IN` and `NOT IN` a tuple of the values, which may be empty, or a marker. For `BETWEEN` a tuple of the two bounds.
    /// For `IS NOT NULL` null.
    pub right: Term<'a>,
}

/// The left side of a relation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Left<'a> {
    Column(Name<'a>),
    /// `(a, b)`.
    Columns(Vec<Name<'a>>),
    /// `token(a, b)`, and where it begins.
    Token(Vec<Name<'a>>, Offset),
    /// `a[key]`.
    Element(Name<'a>, Term<'a>),
    /// `a.field`; only in an `IF` clause.
    Field(Name<'a>, Name<'a>),
    /// `expr(index, ..)`: the expression on the right is for a secondary index of this name.
    Index(QualifiedName<'a>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    Contains,
    ContainsKey,
    Like,
    IsNotNull,
    /// The operator of `expr(..)`.
    Matches,
    NotIn,
    NotContains,
    NotContainsKey,
    Between,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ordering<'a> {
    pub column: Name<'a>,
    /// `ANN OF term`: by the distance to a vector.
    pub nearest_to: Option<Term<'a>>,
    pub descending: bool,
}

/// A statement that writes, alone or in a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Modification<'a> {
    Insert(Insert<'a>),
    Update(Update<'a>),
    Delete(Delete<'a>),
}

/// `USING TIMESTAMP a AND TTL b`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Using<'a> {
    /// Microseconds since 1970.
    pub timestamp: Option<Term<'a>>,
    /// Seconds. None in a `DELETE`.
    pub ttl: Option<Term<'a>>,
    /// ScyllaDB's `TIMEOUT`: a duration.
    pub timeout: Option<Term<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Insert<'a> {
    pub table: QualifiedName<'a>,
    pub values: InsertValues<'a>,
    pub if_not_exists: bool,
    pub using: Using<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InsertValues<'a> {
    /// The parser does not compare the numbers of columns and values.
    Columns { columns: Vec<Name<'a>>, values: Vec<Term<'a>> },
    /// A string or a marker. Columns that it lacks become null, unless `DEFAULT UNSET` stands there.
    Json { document: Term<'a>, default_unset: bool },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update<'a> {
    pub table: QualifiedName<'a>,
    pub using: Using<'a>,
    pub assignments: Vec<Assignment<'a>>,
    pub relations: Vec<Relation<'a>>,
    pub condition: Option<Condition<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment<'a> {
    pub column: Name<'a>,
    pub change: Change<'a>,
}

/// The operation of an assignment on its column `c`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change<'a> {
    /// `c = a`.
    Set(Term<'a>),
    /// `c = c + a` or `c += a`.
    Add(Term<'a>),
    /// `c = c - a` or `c -= a`.
    Subtract(Term<'a>),
    /// `c = a + c`.
    Prepend(Term<'a>),
    /// `c[key] = a`.
    SetElement { key: Term<'a>, value: Term<'a> },
    /// `c.field = a`.
    SetField { field: Name<'a>, value: Term<'a> },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delete<'a> {
    /// Empty if whole rows are deleted.
    pub targets: Vec<Target<'a>>,
    pub table: QualifiedName<'a>,
    pub using: Using<'a>,
    pub relations: Vec<Relation<'a>>,
    pub condition: Option<Condition<'a>>,
}

/// A part of a row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target<'a> {
    Column(Name<'a>),
    Element(Name<'a>, Term<'a>),
    Field(Name<'a>, Name<'a>),
}

/// The `IF` clause of an `UPDATE` or a `DELETE`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition<'a> {
    Exists,
    /// At least one.
    All(Vec<Relation<'a>>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch<'a> {
    pub kind: BatchKind,
    pub using: Using<'a>,
    pub statements: Vec<Modification<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchKind {
    Logged,
    Unlogged,
    Counter,
}

impl<'a> Modification<'a> {
    pub fn table(&self) -> &QualifiedName<'a> {
        match self {
            Modification::Insert(Insert { table, .. })
            | Modification::Update(Update { table, .. })
            | Modification::Delete(Delete { table, .. }) => table,
        }
    }
}

impl Operator {
    /// Whether the right side is a list of values.
    pub const fn takes_list(self) -> bool {
        matches!(self, Operator::In | Operator::NotIn)
    }
}

impl<'a> Relation<'a> {
    /// The same conditions, with `>=` and `<=` for each `BETWEEN`.
    pub fn without_between<'r>(relations: &'r [Relation<'a>]) -> Cow<'r, [Relation<'a>]> {
        if relations.iter().all(|relation| relation.operator != Operator::Between) {
            return Cow::Borrowed(relations);
        }
        let plain = |relation: &Relation<'a>| match (relation.operator, &relation.right.kind) {
            (Operator::Between, TermKind::Tuple(bounds)) => {
                let bounds = [Operator::GreaterOrEqual, Operator::LessOrEqual].into_iter().zip(bounds.iter().cloned());
                bounds.map(|(operator, right)| Relation { left: relation.left.clone(), operator, right }).collect()
            }
            _ => vec![relation.clone()],
        };
        relations.iter().flat_map(plain).collect()
    }
}
