//! The state that one node publishes of itself: entries, each with a version (Scuttlebutt, van Renesse et al. 2008 §3).
//!
//! Only the node itself writes its entries. So two entries with the same version are equal, and the higher version
//! wins. Deltas can therefore be joined in any order and any number of times. A restarted process has a higher
//! *generation*, and its state replaces that of the earlier process whatever the versions are.

use crate::limits;
use bytes::Bytes;
use kula_types::NodeId;
use kula_wire::verbs::{
    gossip::{About, Delta, Digest, StateEntry, Suspicion},
    link::Introduction,
};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Versioned<T> {
    number: u64,
    value: T,
}

/// The state of one node, as far as it is known here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeState {
    pub generation: u64,
    /// This copy has every entry up to this version.
    pub version: u64,
    introduction: Versioned<Introduction>,
    about: Versioned<About>,
    heartbeat: Versioned<u64>,
    incarnation: Versioned<u64>,
    /// Version of the farewell; 0 while the node runs.
    leaving: u64,
    facts: BTreeMap<u16, Versioned<Bytes>>,
    suspicions: Versioned<Vec<Suspicion>>,
}

/// The changes that a delta made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// The node is new, or its process restarted.
    pub process: bool,
    pub about: bool,
    pub incarnation: bool,
    pub leaving: bool,
    pub facts: Vec<u16>,
    pub suspicions: bool,
}

/// The defect for which a delta was refused. No part of the delta was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidDelta {
    #[error("its versions are out of order or out of bounds")]
    Versions,
    #[error("the first delta of a node lacks its introduction")]
    NoIntroduction,
    #[error("it introduces another node, or one of another cluster, or one whose texts are out of bounds")]
    Introduction,
    #[error("a text, a fact or a list is longer than it may be")]
    TooLong,
}

impl NodeState {
    /// The state of a process that just started.
    pub fn new(generation: u64, introduction: Introduction, about: About) -> Self {
        NodeState {
            generation,
            version: 2,
            introduction: Versioned { number: 1, value: introduction },
            about: Versioned { number: 2, value: about },
            heartbeat: Versioned { number: 0, value: 0 },
            incarnation: Versioned { number: 0, value: 0 },
            leaving: 0,
            facts: BTreeMap::new(),
            suspicions: Versioned { number: 0, value: Vec::new() },
        }
    }

    /// Writes an entry of this node's own state.
    pub fn say(&mut self, saying: StateEntry) {
        self.version += 1;
        self.set(self.version, saying);
    }

    pub fn introduction(&self) -> &Introduction {
        &self.introduction.value
    }

    pub fn about(&self) -> &About {
        &self.about.value
    }

    pub fn heartbeat(&self) -> u64 {
        self.heartbeat.value
    }

    pub fn incarnation(&self) -> u64 {
        self.incarnation.value
    }

    pub fn is_leaving(&self) -> bool {
        self.leaving > 0
    }

    pub fn fact(&self, key: u16) -> Option<&Bytes> {
        self.facts.get(&key).map(|fact| &fact.value)
    }

    pub fn facts(&self) -> impl Iterator<Item = (u16, &Bytes)> {
        self.facts.iter().map(|(key, fact)| (*key, &fact.value))
    }

    pub fn suspicions(&self) -> &[Suspicion] {
        &self.suspicions.value
    }

    /// The highest version of this state. The heartbeat and the suspicions do not count, because a non-member keeps
    /// renewing them.
    pub fn last_change(&self) -> u64 {
        let others = [self.introduction.number, self.about.number, self.incarnation.number];
        self.facts.values().map(|fact| fact.number).chain(others).fold(self.leaving, u64::max)
    }

    pub fn digest(&self) -> Digest {
        Digest { node: self.introduction.value.node, generation: self.generation, version: self.version }
    }

    /// The entries above version `base`.
    pub fn since(&self, base: u64) -> Delta {
        let mut entries = vec![
            (self.introduction.number, StateEntry::Introduction(self.introduction.value.clone())),
            (self.about.number, StateEntry::About(self.about.value.clone())),
            (self.heartbeat.number, StateEntry::Heartbeat(self.heartbeat.value)),
            (self.incarnation.number, StateEntry::Incarnation(self.incarnation.value)),
            (self.leaving, StateEntry::Leaving),
            (self.suspicions.number, StateEntry::Suspicions(self.suspicions.value.clone())),
        ];
        let fact = |(key, fact): (&u16, &Versioned<Bytes>)| {
            (fact.number, StateEntry::Fact { key: *key, value: fact.value.clone().into() })
        };
        entries.extend(self.facts.iter().map(fact));
        entries.retain(|(number, _)| *number > base);
        entries.sort_by_key(|(number, _)| *number);
        let (node, generation) = (self.introduction.value.node, self.generation);
        Delta { node, generation, base, version: self.version, entries }
    }

    /// Creates the state of a new node, or of a restarted process, from its first delta.
    pub fn first(delta: Delta) -> Result<NodeState, InvalidDelta> {
        let (mut introduction, mut about) = (None, None);
        let (generation, version) = (delta.generation, delta.version);
        let mut rest = Vec::new();
        for (number, saying) in delta.entries {
            match saying {
                StateEntry::Introduction(value) => introduction = Some(Versioned { number, value }),
                StateEntry::About(value) => about = Some(Versioned { number, value }),
                other => rest.push((number, other)),
            }
        }
        let (Some(introduction), Some(about), 0) = (introduction, about, delta.base) else {
            return Err(InvalidDelta::NoIntroduction);
        };
        let mut state = NodeState::new(generation, introduction.value.clone(), about.value.clone());
        (state.introduction, state.about, state.version) = (introduction, about, version);
        rest.into_iter().for_each(|(number, saying)| state.set(number, saying));
        Ok(state)
    }

    /// Joins a delta. Ignores a delta of another generation, and one that begins above the known version, because it
    /// would leave a gap.
    pub fn join(&mut self, delta: Delta) -> Result<Changes, InvalidDelta> {
        let mut changes = Changes::default();
        if delta.generation != self.generation || delta.base > self.version {
            return Ok(changes);
        }
        let more = delta.entries.iter().filter(|(_, saying)| match saying {
            StateEntry::Fact { key, .. } => !self.facts.contains_key(key),
            _ => false,
        });
        if self.facts.len() + more.count() > limits::FACTS_MAX {
            return Err(InvalidDelta::TooLong);
        }
        for (number, saying) in delta.entries {
            if number > self.number_of(&saying) {
                changes.note(&saying, self);
                self.set(number, saying);
            }
        }
        self.version = self.version.max(delta.version);
        Ok(changes)
    }

    fn number_of(&self, saying: &StateEntry) -> u64 {
        match saying {
            StateEntry::Introduction(_) => self.introduction.number,
            StateEntry::About(_) => self.about.number,
            StateEntry::Heartbeat(_) => self.heartbeat.number,
            StateEntry::Incarnation(_) => self.incarnation.number,
            StateEntry::Leaving => self.leaving,
            StateEntry::Fact { key, .. } => self.facts.get(key).map_or(0, |fact| fact.number),
            StateEntry::Suspicions(_) => self.suspicions.number,
        }
    }

    fn set(&mut self, number: u64, saying: StateEntry) {
        match saying {
            StateEntry::Introduction(value) => self.introduction = Versioned { number, value },
            StateEntry::About(value) => self.about = Versioned { number, value },
            StateEntry::Heartbeat(value) => self.heartbeat = Versioned { number, value },
            StateEntry::Incarnation(value) => self.incarnation = Versioned { number, value },
            StateEntry::Leaving => self.leaving = number,
            StateEntry::Fact { key, value } => drop(self.facts.insert(key, Versioned { number, value: value.0 })),
            StateEntry::Suspicions(value) => self.suspicions = Versioned { number, value },
        }
    }
}

impl Changes {
    fn note(&mut self, saying: &StateEntry, known: &NodeState) {
        match saying {
            StateEntry::Introduction(_) => self.process = true,
            StateEntry::About(_) => self.about = true,
            StateEntry::Heartbeat(_) => {}
            StateEntry::Incarnation(_) => self.incarnation = true,
            StateEntry::Leaving => self.leaving = true,
            StateEntry::Fact { key, value } => {
                if known.fact(*key) != Some(&value.0) {
                    self.facts.push(*key);
                }
            }
            StateEntry::Suspicions(_) => self.suspicions = true,
        }
    }

    /// All changes that a newly created state implies.
    pub fn all_of(state: &NodeState) -> Self {
        Changes {
            process: true,
            about: true,
            incarnation: false,
            leaving: state.is_leaving(),
            facts: state.facts.keys().copied().collect(),
            suspicions: !state.suspicions.value.is_empty(),
        }
    }
}

/// Checks the bounds of a peer's delta. `cluster` is the name of this node's cluster.
pub(crate) fn check(delta: &Delta, cluster: &str) -> Result<(), InvalidDelta> {
    let bounded = [(delta.generation, limits::GENERATION_MAX), (delta.version, limits::VERSION_MAX)];
    if bounded.iter().any(|(number, max)| number > max) || delta.base > delta.version {
        return Err(InvalidDelta::Versions);
    }
    let ascending = delta.entries.windows(2).all(|pair| pair[0].0 < pair[1].0);
    let within = delta.entries.iter().all(|(number, _)| delta.base < *number && *number <= delta.version);
    if !ascending || !within {
        return Err(InvalidDelta::Versions);
    }
    let facts = delta.entries.iter().filter(|(_, saying)| matches!(saying, StateEntry::Fact { .. }));
    if facts.count() > limits::FACTS_MAX {
        return Err(InvalidDelta::TooLong);
    }
    delta.entries.iter().try_for_each(|(_, saying)| check_saying(saying, delta.node, cluster))
}

fn check_saying(saying: &StateEntry, node: NodeId, cluster: &str) -> Result<(), InvalidDelta> {
    let short = match saying {
        StateEntry::Introduction(it) if it.node == node && it.cluster_name == cluster && it.is_sound() => true,
        StateEntry::Introduction(_) => return Err(InvalidDelta::Introduction),
        StateEntry::About(about) => {
            [&about.http_address, &about.dc, &about.rack].iter().all(|text| text.len() <= limits::LOCATION_BYTES_MAX)
        }
        StateEntry::Heartbeat(_) | StateEntry::Incarnation(_) | StateEntry::Leaving => true,
        StateEntry::Fact { value, .. } => value.0.len() <= limits::FACT_BYTES_MAX,
        StateEntry::Suspicions(list) => list.len() <= limits::SUSPICIONS_MAX,
    };
    if short { Ok(()) } else { Err(InvalidDelta::TooLong) }
}
