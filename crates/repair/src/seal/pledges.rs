//! The file `seal.state` (`docs/format/round.md`): what a member has promised, and what others have. Unlike progress, that
//! stays true when the member loses data.

use super::rules;
use kula_disk::{
    Disk,
    atomic::{self, Format},
};
use kula_placement::Ring;
use kula_schema::Schema;
use kula_types::Horizon;
use kula_wire::verbs::round::{Cause, Hold, Scope, Word};
use serde::{Deserialize, Serialize};

const FILE: &str = "seal.state";
const FORMAT: Format = Format { magic: *b"KulaSeal", version: 1 };

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pledges {
    pub(crate) promised: Option<Promise>,
    /// Invariant: a member is in one word of a horizon at most.
    words: Vec<Word>,
    /// The ring's version at the last flush for a seal, unless sealed rows may have entered the commit log since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) flushed_ring: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Promise {
    pub horizon: Horizon,
    pub proposer: u64,
}

impl Pledges {
    /// An unreadable file counts as empty, because the other members have the same pledges.
    pub(crate) fn load(disk: &dyn Disk) -> Pledges {
        let json = atomic::read_atomic(disk, FILE, FORMAT).ok().flatten();
        json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }

    /// Whether the pledges are durable now.
    pub fn store(&self, disk: &dyn Disk) -> bool {
        serde_json::to_vec(self).is_ok_and(|json| atomic::write_atomic(disk, FILE, FORMAT, &json).is_ok())
    }

    pub(crate) fn words_of(&self, horizon: Horizon) -> impl Iterator<Item = &Word> {
        self.words.iter().filter(move |word| word.horizon == horizon)
    }

    /// Whether `words` already imply `word`.
    pub(crate) fn is_among(word: &Word, words: &[Word]) -> bool {
        let shares = |other: &&Word| other.members.iter().any(|member| word.members.contains(member));
        let covering =
            Vec::from_iter(words.iter().filter(shares).filter(|it| word.scope.without(&it.scope).is_empty()));
        word.members.iter().all(|member| covering.iter().any(|other| other.members.contains(member)))
    }

    pub(crate) fn add(&mut self, mut word: Word) {
        let mut grown = Vec::new();
        for known in self.words.iter_mut().filter(|known| known.horizon == word.horizon) {
            let members = Vec::from_iter(word.members.extract_if(.., |member| known.members.contains(member)));
            if !members.is_empty() && !word.scope.without(&known.scope).is_empty() {
                known.members.retain(|member| !members.contains(member));
                let (scope, ring_version) = (known.scope.union(&word.scope), known.ring_version.max(word.ring_version));
                grown.push(Word { horizon: word.horizon, scope, ring_version, members });
            }
        }
        self.words.retain(|known| !known.members.is_empty());
        for word in grown.into_iter().chain([word]).filter(|word| !word.members.is_empty() && !word.scope.is_empty()) {
            match self.words.iter_mut().find(|known| (known.horizon, &known.scope) == (word.horizon, &word.scope)) {
                Some(known) => {
                    known.ring_version = known.ring_version.max(word.ring_version);
                    known.members.extend(word.members);
                }
                None => self.words.push(word),
            }
        }
    }

    /// The tokens of the scope for which members have given no word. A word from a later ring does not count yet, because
    /// that ring may have further members.
    pub(crate) fn missing(&self, ring: &Ring, horizon: Horizon, scope: &Scope) -> Vec<Hold> {
        let counted = self.words_of(horizon).filter(|word| word.ring_version <= ring.version);
        let rests: Vec<(&Word, Scope)> = counted.map(|word| (word, scope.without(&word.scope))).collect();
        let hold = |member| {
            let rest = rests.iter().find(|(word, _)| word.members.contains(&member)).map_or(scope, |(_, rest)| rest);
            (!rest.is_empty()).then(|| Hold { member, cause: Cause::NoWord, scope: rest.clone() })
        };
        ring.nodes.iter().map(|member| member.id).filter(|member| !ring.is_lost(*member)).filter_map(hold).collect()
    }

    /// Forgets the words that no fence waits for.
    pub(crate) fn prune(&mut self, schema: &Schema) {
        self.words.retain(|word| !rules::awaiting(schema, &word.scope, word.horizon, |seal| seal.fenced).is_empty());
    }
}
