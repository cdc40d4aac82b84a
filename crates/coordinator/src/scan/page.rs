//! One node's answer to a scan or a search, and the places between its keys.

use kula_fault::{Mutant, planted};
use kula_index::CandidatePage;
use kula_lattice::Partition;
use kula_replica::RangePage;
use kula_types::{DecoratedKey, PartitionKey, Token};

/// The place right after a key. Its token is wider than a key's, so that the end of the ring is a place too.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Mark(i128, PartitionKey);

impl Mark {
    pub fn after(key: DecoratedKey) -> Mark {
        Mark(key.token.0.into(), key.key)
    }

    pub fn before(token: Token) -> Mark {
        Mark::after(DecoratedKey::before(token))
    }

    pub fn end_of(token: Token) -> Mark {
        let Mark(token, no_key) = Mark::before(token);
        Mark(token + 1, no_key)
    }

    pub fn token(&self) -> Token {
        i64::try_from(self.0).map_or(Token::MAX, Token)
    }

    /// The key after which a scan resumes from this position. No scan resumes from the end of the ring.
    pub fn key(&self) -> DecoratedKey {
        DecoratedKey::new(self.token(), self.1.clone())
    }

    pub fn is_past(&self, key: &DecoratedKey) -> bool {
        (self.0, &self.1) >= (key.token.0.into(), &key.key)
    }
}

/// A partition of a scan, or a candidate of a search. A candidate carries no rows.
pub(super) struct Entry {
    pub id: DecoratedKey,
    pub partition: Partition,
    /// Whether the key must be read by itself: an owner has left it out because it is wide, or its owners need a repair.
    pub is_apart: bool,
}

impl Entry {
    fn bare(id: DecoratedKey) -> Entry {
        Entry { id, partition: Partition::default(), is_apart: false }
    }
}

pub(super) struct Page {
    pub entries: Vec<Entry>,
    /// The last key that the page covers; None if it covers all that was asked for.
    pub resume: Option<DecoratedKey>,
}

impl Page {
    /// Whether a page matches its request. Protects the scan from a faulty peer whose pages never end or go back.
    pub fn is_sound(&self, after: &DecoratedKey, through: Token) -> bool {
        let keys = std::iter::once(after).chain(self.entries.iter().map(|entry| &entry.id));
        let last = self.entries.last().map_or(after, |entry| &entry.id);
        keys.is_sorted_by(|left, right| left < right)
            && last.token <= through
            && self.resume.as_ref().is_none_or(|resume| after < resume && last <= resume && resume.token <= through)
    }
}

impl From<RangePage> for Page {
    fn from(RangePage { rows, resume, mut rest }: RangePage) -> Page {
        if planted(Mutant::ScanSkipsWidePartition) {
            rest = None;
        }
        let mut entries =
            Vec::from_iter(rows.into_iter().map(|(id, partition)| Entry { id, partition, is_apart: false }));
        if let Some(wide) = resume.clone().filter(|_| rest.is_some()) {
            entries.pop_if(|entry| entry.id == wide);
            entries.push(Entry { is_apart: true, ..Entry::bare(wide) });
        }
        Page { entries, resume }
    }
}

impl From<CandidatePage> for Page {
    fn from(page: CandidatePage) -> Page {
        Page { entries: page.keys.into_iter().map(Entry::bare).collect(), resume: page.resume }
    }
}
