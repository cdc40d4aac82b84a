//! Names of the targets of values, as drivers see them in the metadata of a prepared statement.

use kula_values::Type;
use std::{fmt, sync::Arc};

/// Made of borrowed parts, because it is written only where a marker stands or something is wrong.
#[derive(Clone, Copy, Debug)]
pub enum Label<'a> {
    /// A column, whose markers share its name.
    Column(&'a Arc<str>),
    /// Any other name, such as `[ttl]`.
    Name(&'a str),
    /// The list after `IN`.
    In(&'a Label<'a>),
    /// The key of a map's entry.
    Key(&'a Label<'a>),
    /// An element of a collection, or the value of a map's entry.
    Value(&'a Label<'a>),
    /// The position of a list's element.
    Index(&'a Label<'a>),
    Field(&'a Label<'a>, &'a str),
    /// A component of a tuple.
    Component(&'a Label<'a>, usize),
    Argument(&'a str, usize),
}

impl<'a> Label<'a> {
    /// The place within `of[..]`, where `of` has the type `ty`: the key of a map, or an element of a set.
    pub fn of_key(of: &'a Label<'a>, ty: &Type) -> Label<'a> {
        if matches!(ty.thawed(), Type::Set(_)) { Label::Value(of) } else { Label::Key(of) }
    }

    /// As `to_string`, without an allocation for a column, which is the target of nearly all markers.
    pub fn text(&self) -> Arc<str> {
        if let Label::Column(name) = self { Arc::clone(name) } else { self.to_string().into() }
    }
}

impl fmt::Display for Label<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Label::Column(name) => f.write_str(name),
            Label::Name(name) => f.write_str(name),
            Label::In(of) => write!(f, "in({of})"),
            Label::Key(of) => write!(f, "key({of})"),
            Label::Value(of) => write!(f, "value({of})"),
            Label::Index(of) => write!(f, "idx({of})"),
            Label::Field(of, name) => write!(f, "{of}.{name}"),
            Label::Component(of, position) => write!(f, "{of}[{position}]"),
            Label::Argument(function, position) => write!(f, "arg{position}(system.{function})"),
        }
    }
}
