//! The refusal of work before it began: which resource was full, and by how much.

use std::{fmt, sync::Arc};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Overload {
    /// The path of the actor or log that is full, `storage/shard/0`; at a peer it begins with that node's name,
    /// `n2:storage/shard/0`.
    pub what: Arc<str>,
    pub load: Load,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Load {
    /// Messages, requests.
    Count {
        waiting: usize,
        max: usize,
    },
    Bytes {
        held: usize,
        max: usize,
    },
    /// The process has as many files open as the system allows.
    OpenFiles,
    /// The first in the queue is taken only after its deadline.
    Late,
    /// No number is known: a peer gave none, or the waiters are not counted.
    Unsaid,
}

impl Overload {
    pub fn count(what: &Arc<str>, waiting: usize, max: usize) -> Self {
        Overload { what: Arc::clone(what), load: Load::Count { waiting, max } }
    }

    pub fn bytes(what: &Arc<str>, held: usize, max: usize) -> Self {
        Overload { what: Arc::clone(what), load: Load::Bytes { held, max } }
    }

    /// The overload of a peer, from the two numbers of its frame (`counts`).
    pub fn at_peer(peer: &str, path: &str, waiting: u64, max: u64) -> Self {
        let narrow = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let load = match (narrow(waiting), narrow(max)) {
            (0, 0) => Load::Unsaid,
            (waiting, max) => Load::Count { waiting, max },
        };
        Overload { what: format!("{peer}:{path}").into(), load }
    }

    /// The two numbers of a frame that tells a peer: a frame names no unit, so what is no count is 0 of 0.
    pub fn counts(&self) -> (u64, u64) {
        let wide = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
        match self.load {
            Load::Count { waiting, max } => (wide(waiting), wide(max)),
            Load::Bytes { .. } | Load::OpenFiles | Load::Late | Load::Unsaid => (0, 0),
        }
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Overload { what, load } = self;
        match load {
            Load::Count { waiting, max } => write!(f, "{what} has as much in hand as it accepts: {waiting} of {max}"),
            Load::Bytes { held, max } => write!(f, "{what} has as much in hand as it accepts: {held} of {max} bytes"),
            Load::OpenFiles => write!(f, "{what} waits: the node has as many files open as the system allows"),
            Load::Late => write!(f, "{what} is behind: the deadline had passed before the request was taken"),
            Load::Unsaid => write!(f, "{what} has as much in hand as it accepts"),
        }
    }
}

impl std::error::Error for Overload {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_learns_counts_and_no_other_numbers() {
        let what = Arc::from("storage/shard/0");
        let told = |overload: Overload| {
            let (waiting, max) = overload.counts();
            Overload::at_peer("n2", &overload.what, waiting, max).to_string()
        };
        let full = "n2:storage/shard/0 has as much in hand as it accepts";
        assert_eq!(told(Overload::count(&what, 7, 8)), format!("{full}: 7 of 8"));
        assert_eq!(told(Overload::bytes(&what, 7, 8)), full);
    }
}
