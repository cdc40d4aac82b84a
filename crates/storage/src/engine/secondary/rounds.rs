//! The rounds of a search in one shard: find candidates, check them against the shard's rows, and find again without the stale
//! ones (`docs/mechanism/indexes.md`).
//!
//! Each step begins on the shard's thread, which alone reads the memtable, and ends on any. The answer is always the whole
//! page of one `IndexRead`: a page with its stale candidates removed would lack a row that was updated between two steps.

use super::{
    IndexRead, SearchSpan, StaleEntries,
    admission::Offered,
    checks::{Refuted, Suspect, scope_of},
};
use crate::{
    StorageError,
    engine::{reading::ReadStep, shard::Shard},
    limits::{CHECKED_AT_LEAST, CHECKED_INLINE_MAX, CHECKED_ONE_IN, SEARCH_ROUNDS_MAX},
};
use kula_index::{CandidatePage, IndexQuery, Secondary, Sought, limits::CANDIDATES_MAX};
use kula_types::Mono;
use std::ops::ControlFlow::{self, Break, Continue};

/// The state of a search between two steps.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    /// Pages that were checked whole.
    done: u32,
    /// Candidates of the present round, if it looks further than the request asks.
    depth: Option<usize>,
    stage: Stage,
    /// The time from which no row is checked, so that the answer comes before its deadline.
    checks_until: Option<Mono>,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Find,
    /// A few candidates are checked, because most pages have no stale one.
    Sample(Found),
    Check(Found),
    FindLast,
}

/// A page with the entries that gave it, and the place for those that turn out stale.
#[derive(Debug)]
pub(super) struct Found {
    pub page: CandidatePage,
    pub offered: Vec<Offered>,
    pub stale: StaleEntries,
}

/// The part of a step that needs no shard.
pub(crate) struct SearchStep {
    rounds: Rounds,
    work: Work,
    is_long: Box<dyn Fn() -> bool + Send>,
}

enum Work {
    Find(Box<IndexRead>),
    Check(Box<Secondary>, Vec<(Suspect, ReadStep)>),
}

/// The positions of a page's sample. Steps by the golden ratio follow no period of the keys.
fn sample(length: usize) -> impl Iterator<Item = usize> {
    let count = length.min(CHECKED_AT_LEAST + length / CHECKED_ONE_IN);
    (0..count).map(move |step| if count == length { step } else { step * 40_503 % 65_536 * length / 65_536 })
}

impl Rounds {
    pub fn begin(self, shard: &Shard, query: &IndexQuery, span: &SearchSpan) -> Result<SearchStep, StorageError> {
        let check = |found: &Found, positions: Vec<usize>| {
            let index = shard.searched_index(query.index, span)?;
            let suspects = positions.into_iter().filter_map(|at| Suspect::of(&found.page.keys[at], index));
            Ok::<_, StorageError>(Work::Check(
                Box::new(index.clone()),
                shard.begin_checks(span.table, suspects.collect()),
            ))
        };
        let work = match &self.stage {
            Stage::Find | Stage::FindLast => {
                let span = SearchSpan { count_max: self.depth.unwrap_or(span.count_max), ..span.clone() };
                Work::Find(Box::new(shard.begin_search(query.clone(), span)?))
            }
            Stage::Sample(found) => check(found, sample(found.page.keys.len()).collect())?,
            Stage::Check(found) => check(found, (0..found.page.keys.len()).collect())?,
        };
        Ok(SearchStep { rounds: self, work, is_long: Box::new(|| false) })
    }
}

impl SearchStep {
    /// Whether `run` is short, and needs no device.
    pub fn is_quick(&self) -> bool {
        match &self.work {
            Work::Find(read) => read.is_quick(),
            Work::Check(_, reads) => {
                reads.len() <= CHECKED_INLINE_MAX && reads.iter().all(|(_, read)| matches!(read, ReadStep::Done(_)))
            }
        }
    }

    pub fn is_linear(&self) -> bool {
        matches!(&self.work, Work::Find(read) if read.is_linear())
    }

    /// Ends the search at its deadline, and its checks after a quarter of its time.
    pub fn set_deadline(&mut self, deadline: Mono, now: impl Fn() -> Mono + Send + 'static) {
        let until =
            *self.rounds.checks_until.get_or_insert_with(|| now().after(deadline.since(now().min(deadline)) / 4));
        match &mut self.work {
            Work::Find(read) => read.is_late = Box::new(move || now() >= deadline),
            Work::Check(..) => self.is_long = Box::new(move || now() >= until),
        }
    }

    /// The answer, or the state for the next step. May wait for the device.
    pub fn run(self, query: &IndexQuery, wanted: usize) -> Result<ControlFlow<CandidatePage, Rounds>, StorageError> {
        let SearchStep { mut rounds, work, is_long } = self;
        let sought = &query.sought;
        let refute = |index: &Secondary, reads: Vec<_>| {
            Refuted::among(reads.into_iter().take_while(|_| !is_long()), index, query)
        };
        rounds.stage = match (work, rounds.stage) {
            (Work::Find(read), stage) => {
                let (found, is_last) = (read.find()?, matches!(stage, Stage::FindLast));
                if is_last || found.page.keys.is_empty() || matches!(sought, Sought::Fingerprints(_)) {
                    return Ok(Break(found.page));
                }
                if rounds.done == 0 { Stage::Sample(found) } else { Stage::Check(found) }
            }
            (Work::Check(index, reads), Stage::Sample(found)) => match refute(&index, reads).len() {
                0 => return Ok(Break(found.page)),
                _ => Stage::Check(found),
            },
            (Work::Check(index, reads), Stage::Check(Found { page, offered, stale })) => {
                let (checked, refuted) = (reads.len(), refute(&index, reads));
                let origins = offered.into_iter().filter(|it| refuted.has(it)).map(|it| it.origin);
                stale.add(&scope_of(&index, sought), origins.collect(), refuted.expired);
                // A ranking is longer than its query needs, and another one costs a scan of all codes.
                let (harmless, growth) = if matches!(sought, Sought::Nearest(_)) { (checked / 2, 16) } else { (0, 4) };
                if rounds.depth.is_none() && refuted.len() <= harmless {
                    return Ok(Break(page));
                }
                rounds.done += 1;
                // A few stale candidates may come from rows that change all the time, which no further round would settle.
                let is_enough = refuted.len() < CHECKED_AT_LEAST.min(wanted)
                    || checked - refuted.len() >= wanted.min(CANDIDATES_MAX * 7 / 8);
                let goes_on = !is_enough && rounds.done < SEARCH_ROUNDS_MAX && !is_long();
                rounds.depth =
                    goes_on.then(|| rounds.depth.unwrap_or(wanted).saturating_mul(growth).min(CANDIDATES_MAX));
                if goes_on { Stage::Find } else { Stage::FindLast }
            }
            (Work::Check(..), Stage::Find | Stage::FindLast) => unreachable!("only a page is checked"),
        };
        Ok(Continue(rounds))
    }
}
