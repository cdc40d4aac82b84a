//! The plain model: definitions, rows, and the copies of them that a restore can use. Pure.

pub mod fit;
pub mod keyspace;
pub mod ring;
pub mod rows;
pub mod schema;
pub mod sources;
pub mod value;

/// The model's knowledge of a fact that may depend on a race, a purge or the content of an encrypted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Known {
    No,
    Perhaps,
    Yes,
}

impl Known {
    pub fn of(is_possible: bool, is_certain: bool) -> Known {
        match (is_possible, is_certain) {
            (_, true) => Known::Yes,
            (true, false) => Known::Perhaps,
            (false, false) => Known::No,
        }
    }
}

impl From<bool> for Known {
    fn from(fact: bool) -> Known {
        Known::of(fact, fact)
    }
}

pub fn joined(texts: impl IntoIterator<Item = String>, between: &str) -> String {
    Vec::from_iter(texts).join(between)
}

impl std::ops::Not for Known {
    type Output = Known;

    fn not(self) -> Known {
        Known::of(self != Known::Yes, self == Known::No)
    }
}
