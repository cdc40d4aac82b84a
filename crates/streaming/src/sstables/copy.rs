//! Carries out one piece: reads its sources' SSTables, writes this node's own, and has the shards adopt them.

use super::{
    Control, Copied, Failure, Host, Piece, ask_shards,
    inputs::{Input, Inputs, Receiver},
    mutant::{Mutant, planted},
    rows::Rows,
    sources::{Download, Sources},
};
use crate::limits;
use kula_replica::{AdoptionTerms, adopt_all, logs_changes};
use kula_schema::Table;
use kula_storage::{
    MoveRequest, StorageError,
    engine::{
        ArrivingMerge, MergeStep, Staged, Staging, StagingError, StagingTerms,
        sstable::{Component, SstableError},
    },
};
use kula_types::TokenSpan;
use std::ops::ControlFlow;

/// One attempt to write a piece's SSTables.
struct Attempt<'a, 'b> {
    host: &'a dyn Host,
    table: &'a Table,
    sources: &'b mut Sources<'a>,
    staging: Staging<'a>,
    rows: &'b mut Rows<'a>,
    /// As in `Receiver`.
    joins_all: bool,
    copied: Copied,
}

/// The place to which a merge writes.
#[derive(Clone, Copy)]
enum Output {
    Sstables,
    ChangeLog,
}

enum Interruption {
    Failed(Failure),
    /// A purged tombstone with a timestamp in the future must be dropped, together with all that it hides (ADR 0077).
    FutureTombstone,
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Interruption::Failed(failure)
    }
}

/// Ends once this node has all that the sources held of the piece. Blocks its thread for the disk.
pub async fn copy(host: &dyn Host, piece: &Piece, control: &Control) -> Result<Copied, Failure> {
    if host.schema().is_dropped(piece.table) {
        return Ok(Copied::default());
    }
    let lacks_schema = || Failure::Later("waits for the schema of its sources".into());
    let (table, disk) = (&*host.schema().table(piece.table).cloned().ok_or_else(lacks_schema)?, host.disk());
    let terms = terms_of_shards(host, piece).await?;
    let mut sources = Sources::open(host, piece, control).await?;
    if !has_seals_of(&sources, table) {
        return Err(lacks_schema());
    }
    let (mut rows, logs) = (Rows::new(host, piece, table)?, logs_changes(&host.schema(), table.id));
    let (overlap, mut joins_all) = (terms.iter().map(|terms| terms.overlap).max().unwrap_or(0), false);
    let (staging, copied) = loop {
        let receiver = Receiver { table, sharding: host.sharding(), window: terms[0].window, overlap, joins_all };
        let inputs = Inputs::of(piece, &sources.offers, &receiver).map_err(|_| Failure::NeedsRows(piece.tokens()))?;
        let (staging, sources, rows) = (Staging::new(&*disk, host.sharding(), &terms), &mut sources, &mut rows);
        let mut attempt = Attempt { host, table, sources, staging, rows, joins_all, copied: Copied::default() };
        match attempt.write(&inputs, logs && !piece.is_transfer()).await {
            Ok(()) => break (attempt.staging, attempt.copied),
            Err(Interruption::FutureTombstone) => joins_all = true,
            Err(Interruption::Failed(failure)) => return Err(failure),
        }
    };
    // The change log takes only what the replica lacks, so the rows go before the SSTables.
    rows.finish(&mut sources).await?;
    drop(sources);
    let staged = staging.finish(&mut |_| {
        kula_resources::courtesy::offer();
        if control.check().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    let (tokens, is_logged) = (piece.tokens(), piece.is_transfer() || logs);
    let terms = AdoptionTerms { tokens, ring_version: piece.ring_version, seals: table.seals(), is_logged };
    adopt(host, &terms, staged.map_err(|error| failure_of(error, TokenSpan::ALL))?).await?;
    Ok(copied)
}

async fn terms_of_shards(host: &dyn Host, piece: &Piece) -> Result<Vec<StagingTerms>, Failure> {
    let ask = |shard, reply| host.tell_shard(shard, MoveRequest::GetTerms { table: piece.table, reply });
    let answers = ask_shards(host, ask).await.ok_or_else(Failure::silent)?;
    answers.into_iter().collect::<Result<_, _>>().map_err(|error| match error {
        StorageError::DiskFull { .. } => failure_of(StagingError::NoRoom, TokenSpan::ALL),
        _ => Failure::Later("waits for compaction on this node".into()),
    })
}

/// A source may have purged under a seal that was published late. Without that seal this node would not know what is
/// missing, and an owner that heals from it would keep deleted values.
fn has_seals_of(sources: &Sources<'_>, table: &Table) -> bool {
    if planted(Mutant::SourcesSealIgnored) {
        return true;
    }
    let mut seals = sources.offers.values().flat_map(|offer| &offer.seals);
    seals.all(|(span, theirs)| table.seals_over((*span).into()).all(|(_, own)| own.sealed >= theirs.sealed))
}

/// Each shard adopts its SSTables by one edit, because a value and its tombstone may lie in different ones.
async fn adopt(host: &dyn Host, terms: &AdoptionTerms, mut staged: Vec<Staged>) -> Result<(), Failure> {
    if planted(Mutant::AdoptedOneByOne) {
        let alone = |all: &Staged| Vec::from_iter(all.sstables.iter().map(|it| Staged { sstables: vec![*it], ..*all }));
        staged = staged.iter().flat_map(alone).collect();
    }
    let refusal = adopt_all(&staged, terms, &*host.disk(), |adopt| host.adopt(adopt)).await;
    if refusal == Ok(None) { Ok(()) } else { Err(Failure::silent()) }
}

/// `tokens` are those that were being written.
fn failure_of(error: StagingError, tokens: TokenSpan) -> Failure {
    match error {
        StagingError::NoRoom => Failure::Later(error.to_string()),
        StagingError::Unfit(_) => Failure::NeedsRows(tokens.into()),
        StagingError::Stopped => Failure::silent(),
        StagingError::Failed(_) => Failure::Disk(error.to_string()),
    }
}

impl Input {
    fn download(&self, extents: impl IntoIterator<Item = (Component, std::ops::Range<u64>)>) -> Download {
        let (first, last) = (self.tokens.first.max(self.meta.first), self.tokens.last.min(self.meta.last));
        Download::new(self.source, self.meta.file, TokenSpan { first, last }, extents)
    }
}

impl Attempt<'_, '_> {
    async fn write(&mut self, inputs: &Inputs, needs_log: bool) -> Result<(), Interruption> {
        if planted(Mutant::FutureTombstoneDroppedAlone) {
            self.joins_all = true;
        }
        let failed = |error| failure_of(error, TokenSpan::ALL);
        self.staging.check_room(inputs.stored_bytes()).map_err(failed)?;
        for run in &inputs.runs {
            for of_range in run.chunk_by(|one, other| one.tokens == other.tokens) {
                self.merge(of_range, Output::Sstables).await?;
            }
            self.staging.end_run().map_err(failed)?;
        }
        for input in &inputs.whole {
            self.copy_whole(input).await?;
        }
        if planted(Mutant::HealedRowsNotLogged) {
            return Ok(());
        }
        if needs_log {
            // Rows cannot be taken back, so they are read only now that any tombstone from the future is known.
            let all = inputs.whole.iter().chain(inputs.runs.iter().flatten());
            let mut unsealed = Vec::from_iter(all.filter(|input| self.joins_all || !input.is_sealed).cloned());
            unsealed.sort_by_key(|input| (input.tokens, input.meta.first));
            for of_range in unsealed.chunk_by(|one, other| one.tokens == other.tokens) {
                self.merge(of_range, Output::ChangeLog).await?;
            }
        }
        Ok(())
    }

    /// Merges the inputs of one range.
    async fn merge(&mut self, inputs: &[Input], output: Output) -> Result<(), Interruption> {
        let mut merge = ArrivingMerge::default();
        inputs.iter().for_each(|it| merge.add(&it.meta, it.extent.clone(), it.tokens, it.covered_below));
        let mut downloads = Vec::from_iter(inputs.iter().map(|it| it.download([(Component::Data, it.extent.clone())])));
        let (ring, purged) = (self.host.ring(), self.table.purge_horizons());
        // The merge begins its inputs in order, so only the first ones are read ahead.
        let mut read = 0;
        loop {
            match merge.step() {
                Ok(MergeStep::Piece { key, mut piece, is_first }) => {
                    let alone = TokenSpan { first: key.token, last: key.token };
                    if is_first && ring.token(&key.key) != key.token {
                        return Err(Failure::NeedsRows(alone.into()).into());
                    }
                    let has_future = purged.at(key.token).is_some_and(|it| piece.purge_future(self.table.floor(), it));
                    if has_future && !self.joins_all {
                        return Err(Interruption::FutureTombstone);
                    }
                    match output {
                        Output::Sstables => {
                            self.copied.partitions += u64::from(is_first);
                            self.rows.add_records(key, &mut piece);
                            self.staging.add(key, piece, is_first).map_err(|error| failure_of(error, alone))?;
                        }
                        Output::ChangeLog => self.rows.add_unsealed(key, piece, is_first),
                    }
                    if self.rows.are_due() {
                        self.rows.send(self.sources).await?;
                    }
                    kula_resources::courtesy::offer();
                }
                Ok(MergeStep::NeedsBytes(input)) => {
                    read = read.max(input + 1 + limits::INPUTS_AHEAD).min(downloads.len());
                    let bytes = self.sources.next(&mut downloads[..read], input).await?;
                    let bytes = bytes.ok_or_else(|| self.sources.found_damage(&downloads[input]))?;
                    self.copied.merged_bytes += bytes.len() as u64;
                    merge.push(input, &bytes);
                }
                Ok(MergeStep::End) => return Ok(()),
                Err(damaged) => return Err(self.sources.found_damage(&downloads[damaged.input]).into()),
            }
        }
    }

    async fn copy_whole(&mut self, input: &Input) -> Result<(), Failure> {
        let statistics_bytes =
            input.meta.statistics_bytes.min(kula_storage::engine::sstable::limits::STATISTICS_BYTES_MAX);
        let (mut download, mut statistics) =
            ([input.download([(Component::Statistics, 0..statistics_bytes)])], Vec::new());
        while let Some(bytes) = self.sources.next(&mut download, 0).await? {
            statistics.extend_from_slice(&bytes);
        }
        let failed = |sources: &mut Sources<'_>, error| match error {
            StagingError::Unfit(SstableError::Damaged { .. }) => sources.found_damage(&input.download([])),
            error => failure_of(error, input.meta.tokens()),
        };
        let mut copy =
            self.staging.begin_copy(&input.meta, statistics.into()).map_err(|it| failed(self.sources, it))?;
        let mut download = [input.download(copy.extents())];
        while let Some(bytes) = self.sources.next(&mut download, 0).await? {
            self.copied.whole_bytes += bytes.len() as u64;
            let written = copy.push(&bytes).map_err(StagingError::from);
            written
                .and_then(|()| self.staging.count_written(bytes.len() as u64))
                .map_err(|it| failed(self.sources, it))?;
        }
        self.copied.partitions += self.staging.end_copy(copy).map_err(|it| failed(self.sources, it))?;
        Ok(())
    }
}
