//! The two ways in which a seed fails.

use std::fmt;

pub enum Failure {
    /// Rows, a definition or a command's verdict differ from the model. Only this kind counts as finding a mutant.
    Wrong(String),
    /// The story could not go on: a node did not start, a request failed, or a wait ran out.
    Stuck(String),
}

pub type Outcome<T = ()> = Result<T, Failure>;

pub fn wrong<T>(what: impl Into<String>) -> Outcome<T> {
    Err(Failure::Wrong(what.into()))
}

pub fn stuck<T>(what: impl Into<String>) -> Outcome<T> {
    Err(Failure::Stuck(what.into()))
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Wrong(what) => write!(f, "WRONG: {what}"),
            Failure::Stuck(what) => write!(f, "STUCK: {what}"),
        }
    }
}
