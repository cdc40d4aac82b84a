//! The refusal of a statement or its values, worded for the statement's author. A refused statement changes nothing.

use crate::{
    coded,
    protocol::ErrorKind,
    syntax::{Offset, Position},
};
use kula_operator::codes::{self, Code};
use kula_values::{TypeError, ValueError};

/// The first fault of a statement or of the values that were sent for it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// Position in the statement's text. None if the fault lies in the values of a request.
    pub at: Option<Offset>,
    /// The box keeps the results of the planners' functions small.
    pub reason: Box<Reason>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Reason {
    #[error("no keyspace is in use; write keyspace.{name}, or choose one with USE")]
    NoKeyspace { name: String },
    /// `nearest` is empty, or a question after `; `.
    #[error("there is no {what} {name}{nearest}")]
    Unknown { what: &'static str, name: String, nearest: String },
    #[error("{feature} are not in Kula yet")]
    NotThere { feature: &'static str },
    #[error("{what} {rule}")]
    Rule { what: String, rule: &'static str },
    /// A rule that Cassandra's grammar has, and that Kula checks after parsing.
    #[error("{what} {rule}")]
    Form { what: String, rule: &'static str },
    #[error("{what} has type {found}, and {expected} is needed")]
    Mismatch { what: String, expected: String, found: String },
    #[error("the type of {what} cannot be told from where it stands; write it as (type) {what}")]
    Untyped { what: &'static str },
    #[error("{name}: {error}")]
    Value { name: String, error: ValueError },
    #[error(transparent)]
    Type(#[from] TypeError),
    #[error("the statement has {expected} bind markers, and {found} values came with it")]
    MarkerCount { expected: usize, found: usize },
    #[error("no value came for the marker {name}")]
    Unbound { name: String },
    #[error("{operation}: {problem}")]
    Arithmetic { operation: &'static str, problem: &'static str },
    /// An operator has no result for its operands, whatever the type of the result.
    #[error("{operation}: {problem}")]
    Undefined { operation: &'static str, problem: &'static str },
    #[error("{what} would be {found}; at most {max} are allowed")]
    TooMany { what: &'static str, max: usize, found: usize },
    /// A function has failed on its argument.
    #[error("{name}(..): {problem}")]
    Function { name: &'static str, problem: String },
    /// A value that merges cannot be read or changed so.
    #[error("{problem}")]
    Typed { problem: String, code: &'static Code },
    /// A keyspace, table, type or column cannot be defined or changed so.
    #[error("{problem}")]
    Definition { problem: String },
    /// `table` is empty if the keyspace exists already.
    #[error("{} exists already", if table.is_empty() { format!("keyspace {keyspace}") } else { format!("table {keyspace}.{table}") })]
    Exists { keyspace: String, table: String },
    #[error("{column} is set whole, so it cannot stand twice")]
    SetTwice { column: String },
    /// An option is unknown, stands twice, or has a value of another type.
    #[error("{problem}")]
    OptionForm { problem: String },
    #[error("option {option}: {problem}")]
    OptionValue { option: &'static str, problem: String },
    #[error("keyspace {keyspace} belongs to the system, and cannot be changed")]
    SystemKeyspace { keyspace: String },
}

impl Refusal {
    #[cold]
    pub fn at(at: Offset, reason: impl Into<Reason>) -> Refusal {
        Refusal { at: Some(at), reason: Box::new(reason.into()) }
    }

    /// Sets the refusal's position in the text, unless it has one already.
    #[must_use]
    pub fn or_at(self, at: Offset) -> Refusal {
        Refusal { at: self.at.or(Some(at)), ..self }
    }

    /// The message for a client, with the place in the statement's text and our code.
    pub fn message(&self, text: &str) -> String {
        let place = self.at.map_or_else(String::new, |at| format!("{}: ", Position::of(text, at)));
        coded::text(format_args!("{place}{}", self.reason), self.code())
    }

    /// The kind of error that the driver gets.
    pub fn kind(&self) -> ErrorKind {
        match &*self.reason {
            Reason::Exists { keyspace, table } => {
                ErrorKind::AlreadyExists { keyspace: keyspace.clone(), table: table.clone() }
            }
            Reason::Form { .. } | Reason::OptionForm { .. } | Reason::SetTwice { .. } => ErrorKind::Syntax,
            Reason::OptionValue { .. } => ErrorKind::Configuration,
            Reason::Function { name, .. } => ErrorKind::Function {
                keyspace: "system".into(),
                name: (*name).into(),
                argument_types: vec!["text".into()],
            },
            Reason::Undefined { operation, .. } => {
                ErrorKind::Function { keyspace: "system".into(), name: (*operation).into(), argument_types: Vec::new() }
            }
            Reason::SystemKeyspace { .. } => ErrorKind::Unauthorized,
            _ => ErrorKind::Invalid,
        }
    }

    pub fn code(&self) -> &'static Code {
        match &*self.reason {
            Reason::NoKeyspace { .. } | Reason::Unknown { .. } | Reason::Type(TypeError::Unknown { .. }) => {
                &codes::STATEMENT_NAME
            }
            Reason::NotThere { .. } => &codes::STATEMENT_FEATURE,
            Reason::Rule { .. } | Reason::Form { .. } | Reason::SetTwice { .. } => &codes::STATEMENT_RULE,
            Reason::Mismatch { .. } | Reason::Untyped { .. } | Reason::Value { .. } | Reason::Type(_) => {
                &codes::STATEMENT_VALUE
            }
            Reason::MarkerCount { .. }
            | Reason::Unbound { .. }
            | Reason::Arithmetic { .. }
            | Reason::Undefined { .. }
            | Reason::Function { .. } => &codes::STATEMENT_VALUE,
            Reason::TooMany { .. } => &codes::STATEMENT_TOO_LARGE,
            Reason::Typed { code, .. } => code,
            Reason::Definition { .. } => &codes::STATEMENT_DEFINITION,
            Reason::Exists { table, .. } if table.is_empty() => &codes::KEYSPACE_EXISTS,
            Reason::Exists { .. } => &codes::TABLE_EXISTS,
            Reason::OptionForm { .. } | Reason::OptionValue { .. } => &codes::STATEMENT_OPTION,
            Reason::SystemKeyspace { .. } => &codes::SYSTEM_KEYSPACE,
        }
    }
}

impl From<Reason> for Refusal {
    #[cold]
    fn from(reason: Reason) -> Refusal {
        Refusal { at: None, reason: Box::new(reason) }
    }
}

impl Reason {
    /// An unknown name, with the nearest of those that are known.
    pub fn unknown<'a>(what: &'static str, name: &str, known: impl Iterator<Item = &'a str>) -> Reason {
        // Comparing two names costs the product of their lengths.
        const LETTERS_MAX: usize = 64;
        const NAMES_MAX: usize = 1_000;
        let distance = |known: &'a str| (strsim::osa_distance(known, name), known);
        let near = known.take(NAMES_MAX).filter(|known| known.len().max(name.len()) <= LETTERS_MAX).map(distance);
        let nearest = near.filter(|(distance, known)| *distance <= 1 + known.len() / 4).min();
        let nearest = nearest.map_or_else(String::new, |(_, known)| format!("; did you mean {known}?"));
        Reason::Unknown { what, name: name.chars().take(LETTERS_MAX).collect(), nearest }
    }

    /// Something that breaks a rule: "column a" "stands twice".
    pub fn rule(what: impl Into<String>, rule: &'static str) -> Reason {
        Reason::Rule { what: what.into(), rule }
    }

    /// As `rule`, for a fault that drivers know as a syntax error.
    pub fn form(what: impl Into<String>, rule: &'static str) -> Reason {
        Reason::Form { what: what.into(), rule }
    }
}
