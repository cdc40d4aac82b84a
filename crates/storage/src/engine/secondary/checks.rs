//! Compares the candidates of a page with the shard's own rows.

use super::{admission::Offered, stale::Scope};
use crate::engine::reading::ReadStep;
use kula_index::{Entry, Form, IndexQuery, Place, Probe, Score, Secondary, Sought, view::Candidate};
use kula_lattice::{Lww, Partition, Slice};
use kula_types::{ClusteringKey, DecoratedKey, Timestamp};
use std::{collections::BTreeSet, time::Duration};

/// Time after its expiry from which a value is stale. Searches whose times differ by less can share their findings.
const EXPIRY_MARGIN: Duration = Duration::from_millis(500);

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
    /// The row behind a candidate. A term without a key in its view is not checked, because its row may now give another form.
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

    /// Whether the row, joined from all its versions, still gives the candidate.
    fn holds(&self, partition: &Partition, index: &Secondary, sought: &Sought, probe: Option<&Probe>) -> bool {
        let (candidate, mut holds) = (self.candidate.key.as_bytes(), false);
        let row = self.row.as_ref().map(ClusteringKey::as_bytes);
        for entry in Entry::all_of(self.key.key.as_bytes(), partition).filter(|entry| entry.row == row) {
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

/// Removes the values that have expired well before `now`, and returns the latest of their expiries.
fn remove_expired(partition: &mut Partition, now: Timestamp) -> Option<Timestamp> {
    let is_over = |expiry: Timestamp| expiry.saturating_add(EXPIRY_MARGIN) <= now;
    let rows = partition.rows.iter_mut().map(|(_, row)| row).chain(partition.statics.as_deref_mut());
    let values = rows.flat_map(|row| row.cells.iter_mut().map(|(_, cell)| &mut cell.lww).chain([&mut row.marker]));
    values.filter_map(|value: &mut Option<Lww>| value.take_if(|it| it.exp.is_some_and(is_over))?.exp).max()
}

/// The candidates that their rows no longer give.
pub(super) struct Refuted {
    candidates: BTreeSet<(bytes::Bytes, Option<Score>)>,
    /// The latest expiry on which this rests.
    pub expired: Option<Timestamp>,
}

impl Refuted {
    /// Finishes the reads, and may wait for the device. A row that cannot be read is left to the coordinator, who has other replicas.
    pub fn among(reads: impl Iterator<Item = (Suspect, ReadStep)>, index: &Secondary, query: &IndexQuery) -> Refuted {
        let (sought, mut expired) = (&query.sought, None);
        let probe = match (index.form(), sought) {
            (Some(Form::Vectors(similarity)), Sought::Nearest(vector)) => Probe::new(similarity, vector),
            _ => None,
        };
        let refuted = reads.filter_map(|(suspect, read)| {
            let mut partition = read.finish().ok()?.partition.normal(None);
            if suspect.holds(&partition, index, sought, probe.as_ref()) {
                let latest = remove_expired(&mut partition, query.now?)?;
                if suspect.holds(&partition, index, sought, probe.as_ref()) {
                    return None;
                }
                expired = expired.max(Some(latest));
            }
            let key = suspect.candidate.key.0;
            Some(match key.split_last_chunk().filter(|_| probe.is_some()) {
                Some((place, score)) => (key.slice_ref(place), Some(Score::from_bytes(*score))),
                None => (key, None),
            })
        });
        Refuted { candidates: refuted.collect(), expired }
    }

    pub fn len(&self) -> usize {
        self.candidates.len()
    }

    pub fn has(&self, offered: &Offered) -> bool {
        self.candidates.contains(&(offered.key.clone(), offered.score))
    }
}
