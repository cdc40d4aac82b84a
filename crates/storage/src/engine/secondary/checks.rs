//! Compares the candidates of a page with the shard's own rows.

use super::{admission::Offered, stale::Scope};
use crate::engine::reading::ReadStep;
use kula_index::{Entry, Form, Place, Probe, Score, Secondary, Sought, view::Candidate};
use kula_lattice::{Partition, Slice};
use kula_types::{ClusteringKey, DecoratedKey};
use std::collections::BTreeSet;

/// The scope in which the findings of a search hold. A row that has lost one element of a collection may still have the others.
pub(super) fn scope_of(index: &Secondary, sought: &Sought) -> Scope {
    match (index, sought) {
        (Secondary::Index(index), Sought::Terms(ranges) | Sought::Fingerprints(ranges)) if !index.has_one_term() => {
            ranges.clone()
        }
        _ => Scope::new(),
    }
}

/// A candidate, and its row; None for the partition itself.
pub(in crate::engine) struct Suspect {
    candidate: DecoratedKey,
    pub key: DecoratedKey,
    row: Option<ClusteringKey>,
}

impl Suspect {
    /// None for a term without a key in its view, which the row may give in another form by now.
    pub(super) fn of(candidate: &DecoratedKey, index: &Secondary) -> Option<Suspect> {
        let (key, row) = if index.form().is_none() {
            let (key, row) = Candidate::of(candidate.key.as_bytes()).filter(|it| it.place.is_some())?.row;
            (key, Some(row))
        } else {
            match Place::of(candidate)? {
                Place::Row(key, row) => (key, Some(row)),
                place => (place.key()?.clone(), None),
            }
        };
        Some(Suspect { candidate: candidate.clone(), key: DecoratedKey::new(candidate.token, key), row })
    }

    pub fn slice(&self) -> Slice {
        self.row.clone().map_or_else(Slice::void, Slice::row)
    }

    /// Whether the row, joined from all its versions, still gives the candidate. Expired values count, as in the index.
    fn holds(&self, partition: Partition, index: &Secondary, sought: &Sought, probe: Option<&Probe>) -> bool {
        let (partition, candidate, mut holds) = (partition.normal(None), self.candidate.key.as_bytes(), false);
        let row = self.row.as_ref().map(ClusteringKey::as_bytes);
        for entry in Entry::all_of(self.key.key.as_bytes(), &partition).filter(|entry| entry.row == row) {
            index.extract(entry, &mut Vec::new(), |term| {
                holds |= match (probe, sought) {
                    (Some(probe), _) => candidate.ends_with(&probe.score(term).to_bytes()),
                    (None, Sought::Terms(ranges)) if index.form().is_some() => {
                        ranges.iter().any(|range| *range.start <= *term && *term < *range.end)
                    }
                    (None, _) => term == candidate,
                };
            });
        }
        holds
    }
}

/// The candidates that their rows no longer give.
pub(super) struct Refuted(BTreeSet<(bytes::Bytes, Option<Score>)>);

impl Refuted {
    /// Finishes the reads, and may wait for the device. A row that cannot be read is left to the coordinator, who has other replicas.
    pub fn among(reads: impl Iterator<Item = (Suspect, ReadStep)>, index: &Secondary, sought: &Sought) -> Refuted {
        let probe = match (index.form(), sought) {
            (Some(Form::Vectors(similarity)), Sought::Nearest(vector)) => Probe::new(similarity, vector),
            _ => None,
        };
        let refuted = reads.filter_map(|(suspect, read)| {
            let holds = suspect.holds(read.finish().ok()?.partition, index, sought, probe.as_ref());
            let key = (!holds).then_some(suspect.candidate.key.0)?;
            Some(match key.split_last_chunk().filter(|_| probe.is_some()) {
                Some((place, score)) => (key.slice_ref(place), Some(Score::from_bytes(*score))),
                None => (key, None),
            })
        });
        Refuted(refuted.collect())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn has(&self, offered: &Offered) -> bool {
        self.0.contains(&(offered.key.clone(), offered.score))
    }
}
