//! Reads the SSTables of a backup or a snapshot before they are needed, and finds the tokens that cannot be read.
//!
//! Checksums of whole objects or files tell which SSTables are damaged. Only those are then scanned, block by block.

use crate::{
    Backup, BackupError, LeftOut, Repository,
    background::{Pool, in_parallel},
    coverage::Source,
    limits::{OBJECT_BYTES, OBJECTS_IN_FLIGHT, REQUESTS_IN_FLIGHT},
    stored_files::{Segments, StoredFiles},
};
use kula_fault::DrillMutant;
use kula_storage::engine::sstable::{ScanLimits, SstableError, TokenSpan};
use kula_types::{DecoratedKey, Token};
use std::{collections::BTreeSet, ops::Bound, sync::Arc};

#[derive(Default)]
pub(crate) struct Survey {
    /// Invariant: each `is_damage`, and none is there twice.
    pub findings: Vec<BackupError>,
    pub left_out: Vec<LeftOut>,
}

/// One step of a survey.
pub(crate) enum Check {
    /// An object of a store, by its digest.
    Object(String),
    /// The opening of an SSTable.
    Open,
    /// The opening, and the checksums of the files. A snapshot has no digests.
    Files,
}

/// Is told the bytes of each good step. Its error ends the survey.
pub(crate) type Advance<'a> = &'a mut dyn FnMut(u64) -> Result<(), BackupError>;

impl Backup {
    /// Reads every object, compares it with its digest, and opens every SSTable. Returns the objects that are damaged
    /// or missing; fails if the store does. `advance` is told the bytes of each good object.
    pub fn verify(&self, repository: &Repository, advance: impl FnMut(u64)) -> Result<Vec<BackupError>, BackupError> {
        self.clone().verify_and_leave_out(repository, advance)
    }

    /// As `verify`, and leaves the damaged places out. The findings include those of `salvage`.
    pub fn verify_and_leave_out(
        &mut self,
        repository: &Repository,
        mut advance: impl FnMut(u64),
    ) -> Result<Vec<BackupError>, BackupError> {
        let mut advance = |bytes| {
            advance(bytes);
            Ok(())
        };
        let survey = in_store(repository, &Vec::from_iter(self.sources_of_all()), |_| true, &mut advance)?;
        self.leave_out(&survey.left_out);
        Ok([self.findings.clone(), survey.findings].concat())
    }
}

/// Surveys SSTables of a store. Only the objects for which `is_read` holds are read.
pub(crate) fn in_store(
    repository: &Repository,
    sources: &[Source<'_>],
    is_read: impl Fn(&str) -> bool,
    advance: Advance<'_>,
) -> Result<Survey, BackupError> {
    let checks = |source: &Source<'_>| {
        let objects = source.sstable.content.digests.iter().filter(|digest| is_read(digest));
        let mut checks = Vec::from_iter(objects.cloned().map(Check::Object));
        checks.extend((!checks.is_empty()).then_some(Check::Open));
        checks
    };
    survey(Arc::new(repository.clone()), sources, checks, advance)
}

pub(crate) fn survey(
    segments: Arc<dyn Segments>,
    sources: &[Source<'_>],
    checks_of: impl Fn(&Source<'_>) -> Vec<Check>,
    advance: Advance<'_>,
) -> Result<Survey, BackupError> {
    let pool = Pool::new(REQUESTS_IN_FLIGHT);
    let checks = sources.iter().enumerate().flat_map(|(number, source)| {
        let (node, sstable) = (source.node, Arc::new(source.sstable.clone()));
        checks_of(source).into_iter().map(move |check| (number, node, sstable.clone(), check))
    });
    let (own_segments, own_pool) = (segments.clone(), pool.clone());
    let mut memory = segments.buffer();
    let width = memory.fit(2..=2 * OBJECTS_IN_FLIGHT, OBJECT_BYTES);
    let checked = in_parallel(checks, width, move |(number, node, sstable, check)| {
        let files = || StoredFiles::new(own_segments.clone(), own_pool.clone(), node, sstable.clone(), false);
        let bytes = match check {
            Check::Object(digest) => own_segments.verify_object(&digest),
            Check::Open => files().open_sstable().map(|_| 0),
            Check::Files => files().check_files(),
        };
        Ok((number, bytes))
    });
    let (mut survey, mut damaged) = (Survey::default(), BTreeSet::new());
    for checked in checked {
        match checked? {
            (number, Err(finding)) if finding.is_damage() && !DrillMutant::DamageStopsRestore.is_planted() => {
                damaged.insert(number);
                survey.findings.push(finding);
            }
            (_, bytes) => advance(bytes?)?,
        }
    }
    // The opening of an SSTable meets the damage of its objects again.
    survey.findings.sort_by_cached_key(BackupError::to_string);
    survey.findings.dedup();
    let damaged = damaged.into_iter().map(|number| (sources[number].node, Arc::new(sources[number].sstable.clone())));
    let scanned = in_parallel(damaged, width.div_ceil(4), move |(node, sstable)| {
        let spans = unreadable(&StoredFiles::new(segments.clone(), pool.clone(), node, sstable.clone(), true))?;
        Ok(Vec::from_iter(spans.into_iter().map(|span| LeftOut::new(sstable.meta.file, span))))
    });
    for left_out in scanned {
        survey.left_out.extend(left_out?);
        advance(0)?;
    }
    Ok(survey)
}

/// The tokens of a damaged SSTable whose blocks fail their checksums.
fn unreadable(files: &StoredFiles) -> Result<Vec<TokenSpan>, BackupError> {
    let all = files.tokens();
    let sstable = match files.open_sstable() {
        Err(damage) if damage.is_damage() => return Ok(vec![all]),
        opened => opened?,
    };
    files.read_ahead(OBJECTS_IN_FLIGHT);
    let (mut spans, mut next) = (Vec::new(), Some(all.first));
    while let Some(from) = next.take() {
        let limits = ScanLimits { piece_bytes: crate::limits::PIECE_BYTES, ..ScanLimits::all() };
        let Some(error) = sstable.scan(Bound::Included(DecoratedKey::before(from)), limits).find_map(Result::err)
        else {
            break;
        };
        let cause = files.cause_of(&error);
        let span = match error {
            _ if !cause.is_damage() => return Err(cause),
            SstableError::Damaged { tokens, .. } if tokens.last >= from => tokens,
            _ => TokenSpan { first: from, last: all.last },
        };
        spans.push(TokenSpan { first: span.first.max(from), last: span.last.min(all.last) });
        next = (span.last < all.last).then(|| Token(span.last.0 + 1));
    }
    Ok(spans)
}
