//! Terms: constants, markers, collections, functions, and in a `SELECT` columns too. And the types that a term may name.

use super::{Name, Offset, QualifiedName, Text};

/// An expression for a value, and its position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Term<'a> {
    pub at: Offset,
    pub kind: TermKind<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TermKind<'a> {
    Constant(Constant<'a>),
    Null,
    Marker(Marker<'a>),
    /// `[a, b]`: a list, or a vector.
    List(Vec<Term<'a>>),
    /// `{a, b}`. `{}` is an empty set or an empty map, as the column's type says.
    Set(Vec<Term<'a>>),
    /// `{a: b}` with at least one entry.
    Map(Vec<Entry<'a>>),
    /// `{name: a}`: a value of a user type, with at least one field.
    UserType(Vec<FieldValue<'a>>),
    /// `(a, b)`. One term in brackets is a tuple of one, or the term itself, as the type says.
    Tuple(Vec<Term<'a>>),
    /// Includes `writetime(c)`, `ttl(c)`, `token(k)` and the aggregates.
    Call(Box<Call<'a>>),
    /// `count(*)`.
    CountRows,
    Cast(Box<Cast<'a>>),
    TypeHint(Box<TypeHint<'a>>),
    /// `-a`. The sign of a number or of a duration is a part of the constant.
    Negation(Box<Term<'a>>),
    Arithmetic(Box<Arithmetic<'a>>),
    /// Only in selectors and in `GROUP BY`, as `Field`, `Element` and `Slice`.
    Column(Name<'a>),
    Field(Box<Field<'a>>),
    Element(Box<Element<'a>>),
    Slice(Box<Slice<'a>>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Constant<'a> {
    pub kind: ConstantKind,
    /// A string's characters without quotes and escapes; anything else as written. Booleans are `true` or `false`,
    /// special numbers `NaN`, `Infinity` or `-Infinity`.
    pub text: Text<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConstantKind {
    String,
    /// `-?[0-9]+`, of any length.
    Integer,
    Float,
    Boolean,
    /// `1h30m`, `P1Y2M`, `P3W` or `P0001-02-03T04:05:06`, each perhaps after a `-`.
    Duration,
    Uuid,
    /// `0x` and hexadecimal digits, of which the number may be odd.
    Blob,
}

/// `?` or `:name`: a value that comes with the request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker<'a> {
    /// Number of markers before this one in the statement. A repeated `:name` has a number of its own each time.
    pub index: u16,
    pub name: Option<Text<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry<'a> {
    pub key: Term<'a>,
    pub value: Term<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FieldValue<'a> {
    pub name: Name<'a>,
    pub value: Term<'a>,
}

/// `function(a, b)`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call<'a> {
    pub function: QualifiedName<'a>,
    pub arguments: Vec<Term<'a>>,
}

/// `CAST(a AS type)`: converts the value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cast<'a> {
    pub term: Term<'a>,
    pub ty: Type<'a>,
}

/// `(type) a`: says which type the term has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TypeHint<'a> {
    pub ty: Type<'a>,
    pub term: Term<'a>,
}

/// Terms with operators between them, which apply from left to right.
///
/// Operators of one chain bind equally: all are `+` and `-`, or all are `*`, `/` and `%`. The latter bind closer and make
/// operands of the former.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Arithmetic<'a> {
    pub first: Term<'a>,
    /// At least one.
    pub rest: Vec<Operand<'a>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operand<'a> {
    pub operator: ArithmeticOperator,
    pub term: Term<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ArithmeticOperator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// `a.name`: a field of a user type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Field<'a> {
    pub of: Term<'a>,
    pub name: Name<'a>,
}

/// `a[key]`: an element of a collection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Element<'a> {
    pub of: Term<'a>,
    pub key: Term<'a>,
}

/// `a[from..to]`, both included; at least one is given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Slice<'a> {
    pub of: Term<'a>,
    pub from: Option<Term<'a>>,
    pub to: Option<Term<'a>>,
}

/// A type as written: `int`, `frozen<map<text, ks.address>>`, `vector<float, 3>`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Type<'a> {
    pub name: TypeName<'a>,
    /// Types between `<` and `>`; none if there are no such brackets.
    pub parameters: Vec<Type<'a>>,
    /// The number in `vector<float, 3>`.
    pub dimension: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TypeName<'a> {
    /// A built-in type, or a user type.
    Name(QualifiedName<'a>),
    /// `'org.apache.cassandra.db.marshal.DurationType'`: the class that implements the type in Cassandra.
    Class(Text<'a>, Offset),
}
