//! The serving half of a pull: the recent changes of this node's schema, and the pages in which
//! a peer gets them.

use crate::limits;
use bytes::Bytes;
use kula_schema::{
    Schema, SchemaDigest, Touched,
    form::{self, SchemaFormError},
};
use kula_types::Mono;
use kula_wire::verbs::catalog::{ChangesPlace, PullChanges, PulledChanges};
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct History {
    /// The changes, oldest first, each with the digest of the schema before it.
    changes: VecDeque<(SchemaDigest, Touched)>,
    /// Answers of several pages, which must stay the same while the schema changes.
    long_answers: VecDeque<LongAnswer>,
}

struct LongAnswer {
    start: ChangesPlace,
    bytes: Bytes,
    /// The first tick since a page was asked for.
    idle_since: Option<Mono>,
}

impl History {
    pub fn push(&mut self, before: SchemaDigest, touched: Touched) {
        self.changes.push_back((before, touched));
        let mut ids: usize = self.changes.iter().map(|(_, it)| it.count()).sum();
        while self.changes.len() > limits::CHANGES_KEPT || ids > limits::CHANGED_IDS_KEPT {
            ids -= self.changes.pop_front().map_or(0, |(_, it)| it.count());
        }
    }

    /// The digests of this node's earlier schemas, latest first.
    pub fn digests(&self) -> impl Iterator<Item = SchemaDigest> {
        self.changes.iter().rev().map(|(digest, _)| *digest)
    }

    pub fn tick(&mut self, now: Mono) {
        self.long_answers.retain_mut(|it| now.since(*it.idle_since.get_or_insert(now)) < limits::LONG_ANSWER_KEPT);
    }

    /// A page of the patch from the latest version that the peer includes, or of the whole schema if there is none.
    pub fn answer(&mut self, schema: &Schema, pull: &PullChanges) -> Result<PulledChanges, SchemaFormError> {
        let (digest, included) =
            (schema.digest().0, &pull.included[..pull.included.len().min(limits::DIGESTS_PER_PULL)]);
        if included.contains(&digest) {
            return Ok(PulledChanges::Included { digest });
        }
        let first = self.changes.iter().rposition(|(before, _)| included.contains(&before.0));
        let start = ChangesPlace { digest, since: first.map(|first| self.changes[first].0.0), offset: 0 };
        for place in pull.resume.into_iter().chain([start]) {
            if let Some(kept) = self.long_answers.iter_mut().find(|it| it.start == ChangesPlace { offset: 0, ..place })
            {
                kept.idle_since = None;
                return Ok(page(place, &kept.bytes));
            }
        }
        let bytes = Bytes::from(match first {
            Some(first) => form::encode_patch(&schema.patch(self.changes.range(first..).map(|(_, it)| it)))?,
            None => form::encode(schema)?,
        });
        if bytes.len() > limits::PAGE_BYTES {
            self.long_answers.truncate(limits::LONG_ANSWERS_MAX - 1);
            self.long_answers.push_front(LongAnswer { start, bytes: bytes.clone(), idle_since: None });
        }
        Ok(page(start, &bytes))
    }
}

fn page(place: ChangesPlace, all: &Bytes) -> PulledChanges {
    let start = usize::try_from(place.offset).unwrap_or(usize::MAX).min(all.len());
    let end = all.len().min(start + limits::PAGE_BYTES);
    PulledChanges::Page { place, bytes: all.slice(start..end).into(), is_last: end == all.len() }
}
