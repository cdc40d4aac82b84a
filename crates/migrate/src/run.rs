//! The frame of a copy and of a verification: the ranges of each table in parallel, their rate, progress and checkpoint.

use crate::{
    Cluster, MigrateError, Outcome, TableOutcome, Unread,
    checkpoint::{Checkpoint, CheckpointFile, TableProgress},
    counts::Tally,
    journal::{Account, Journal},
    limits,
    ranges::Range,
    rows::Column,
    scan::Piece,
    schema::Table,
};
use futures::{StreamExt, TryStreamExt, stream};
use kula_clock::stopwatch::now;
use serde_json::json;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

/// The version of a checkpoint's progress, as a part of its job. Only the raised graces of another version are kept.
const VERSION: u32 = 2;

pub struct Migration<'a> {
    pub source: &'a Cluster,
    pub target: &'a Cluster,
    pub keyspace: String,
    /// The tables to take; empty for all.
    pub tables: Vec<String>,
    /// The target's names of the source's data centres.
    pub datacentres: BTreeMap<String, String>,
    /// Token ranges in flight.
    pub parallel: u32,
    /// Most rows a second that are read from the source; 0 for any number.
    pub rate: u32,
    pub checkpoint: PathBuf,
    /// Whether an existing checkpoint is ignored.
    pub restarts: bool,
    /// Whether the user has said that the source's role reads masked columns in the clear.
    pub is_unmasked: bool,
    /// The TTLs of rows that the user has stated, and those of collections.
    pub row_ttls: Vec<StatedTtl>,
    pub collection_ttls: Vec<StatedTtl>,
    pub observer: &'a dyn Observer,
}

/// A TTL that CQL hides, as the user states it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct StatedTtl {
    /// The table; None for all that have no statement of their own.
    pub table: Option<String>,
    /// 0 is no TTL, as in CQL.
    pub seconds: u32,
}

pub trait Observer {
    fn note(&self, note: &str);
    fn progress(&self, progress: &Progress<'_>);
}

pub struct Progress<'a> {
    pub table: &'a str,
    /// Rows so far, with those of earlier runs, and the rate of this run.
    pub rows: u64,
    pub rows_per_second: f64,
    /// The share of the keyspace that is done, by the source's estimates of sizes.
    pub share: f64,
    pub time_left: Option<Duration>,
}

/// The rows of a table, or its static columns. They are scanned apart, because CQL repeats static columns in every row.
pub(crate) struct Part<'a> {
    pub table: &'a Table,
    pub is_static: bool,
    /// The name in the checkpoint and in the progress.
    pub name: String,
}

/// The end of a range's work.
pub(crate) struct Ended {
    pub unread: Vec<Unread>,
    /// The pieces that a later run takes up.
    pub left: Vec<Piece>,
}

pub(crate) struct Run<'a> {
    pub migration: &'a Migration<'a>,
    pub parts: Vec<Part<'a>>,
    file: CheckpointFile,
    journal: Journal,
    pub checkpoint: RefCell<Checkpoint>,
    /// The errors that have ended parts, by their names.
    failures: RefCell<BTreeMap<String, String>>,
    /// The name of the part at work.
    current: RefCell<String>,
    began: Instant,
    /// The share and the rows of earlier runs.
    before: (f64, u64),
    next_read: Cell<Instant>,
    /// Whether an earlier run did not end, so that its last writes may still arrive.
    follows_kill: bool,
}

impl Table {
    pub fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let statics = Part { table: self, is_static: true, name: format!("{} (static columns)", self.name) };
        let rows = Part { table: self, is_static: false, name: self.name.clone() };
        [rows].into_iter().chain(self.shape.has_statics().then_some(statics))
    }
}

impl<'a> Run<'a> {
    pub fn open(migration: &'a Migration<'a>, tables: &'a [Table], job: &str) -> Result<Run<'a>, MigrateError> {
        let job = format!("{job} {VERSION}");
        let (file, earlier) = CheckpointFile::open(&migration.checkpoint, migration.restarts)?;
        let follows_kill = earlier.is_some();
        let hosts = [migration.source, migration.target].map(|cluster| cluster.host_ids.clone());
        let earlier = earlier
            .filter(|it| it.hosts.iter().zip(&hosts).all(|(then, now)| !then.is_disjoint(now)))
            .unwrap_or_default();
        let resumes = earlier.job == job && !migration.restarts;
        let parts = Vec::from_iter(tables.iter().flat_map(Table::parts));
        let mut progress = if resumes { earlier.tables } else { BTreeMap::new() };
        // With nothing left to take up, the command is a new request for these tables.
        if parts.iter().all(|part| progress.get(&part.name).is_some_and(TableProgress::is_done)) {
            progress.retain(|name, _| parts.iter().all(|part| part.name != *name));
        }
        let checkpoint = Checkpoint { job, hosts, tables: progress, graces: earlier.graces };
        file.save(&checkpoint)?;
        let (checkpoint, current) = (RefCell::new(checkpoint), RefCell::default());
        let mut run = Run {
            migration,
            parts,
            file,
            journal: Journal::beside(&migration.checkpoint),
            failures: RefCell::default(),
            checkpoint,
            current,
            began: now(),
            before: (0.0, 0),
            next_read: Cell::new(now()),
            follows_kill,
        };
        run.before = (run.share(), run.rows());
        if run.before != (0.0, 0) {
            let (path, percent) = (migration.checkpoint.display(), run.before.0 * 100.0);
            migration.observer.note(&format!("resuming from {path} at {percent:.0} %; --restart begins anew"));
        }
        Ok(run)
    }

    /// Carries out `work` for each part, and saves the checkpoint meanwhile. A refusal ends only its part.
    pub async fn drive(
        &self,
        work: impl AsyncFn(&Part<'a>) -> Result<(), MigrateError>,
    ) -> Result<Outcome, MigrateError> {
        let work = async {
            for part in &self.parts {
                self.current.replace(part.name.clone());
                match work(part).await {
                    Err(error @ (MigrateError::Refused { .. } | MigrateError::Undecided { .. })) => {
                        self.failures.borrow_mut().insert(part.name.clone(), error.to_string());
                    }
                    ended => ended?,
                }
            }
            Ok(())
        };
        let ticks = async {
            loop {
                tokio::time::sleep(limits::CHECKPOINT_EVERY).await;
                self.report();
                self.save()?;
            }
        };
        let ended: Result<(), MigrateError> = tokio::select! { ended = work => ended, failed = ticks => failed };
        if let Err(error) = ended {
            self.save()?;
            let (table, path) = (self.current.borrow(), self.migration.checkpoint.display());
            let percent = self.share() * 100.0;
            self.migration
                .observer
                .note(&format!("stopped at {percent:.0} %, in table {table}; the same command resumes from {path}"));
            return Err(error);
        }
        self.save()?;
        self.outcome()
    }

    fn outcome(&self) -> Result<Outcome, MigrateError> {
        let (mut sum, mut by_table, mut places) = (Tally::default(), Vec::new(), Vec::new());
        for Part { table, is_static, name } in &self.parts {
            let progress = self.checkpoint.borrow().tables.get(name).cloned().unwrap_or_default();
            let (counts, failure) = (progress.tally.counts.clone(), self.failures.borrow().get(name).cloned());
            let unread = Vec::from_iter(progress.unread.into_values().flatten());
            let of_unread = unread.iter().map(|it| (Some(&it.condition), it.more, &it.why));
            places.extend(of_unread.chain(failure.iter().map(|why| (None, 0, why))).map(|(condition, more, why)| {
                json!({
                    "table": table.name, "static": is_static, "where": condition, "more": more, "cause": "unread", "why": why
                })
            }));
            by_table.push(TableOutcome { table: table.name.clone(), is_static: *is_static, counts, unread, failure });
            sum.add(progress.tally);
        }
        let Tally { counts, named, lines } = sum;
        Ok(Outcome {
            tables: self.parts.iter().filter(|part| !part.is_static).count(),
            rows: counts.read - counts.only_static,
            faulty: counts.faulty(),
            named,
            mended: counts.mended,
            later: counts.later,
            seconds: self.began.elapsed().as_secs_f64(),
            complete: by_table.iter().all(|it| it.is_read() && it.counts.faulty() + it.counts.unaccounted() == 0),
            by_table,
            not_covered: Vec::new(),
            left_out_file: self.journal.publish(&self.parts, lines, &places)?,
        })
    }

    /// Forgets the progress of this run's tables. The checkpoint goes unless it has the place of a run for other tables.
    pub fn close(&self) -> Result<(), MigrateError> {
        let mut rest = self.checkpoint.take();
        rest.tables.retain(|name, _| self.parts.iter().all(|part| part.name != *name));
        if rest.tables.is_empty() && rest.graces.is_empty() {
            self.journal.remove().and_then(|()| self.file.remove())
        } else {
            self.file.save(&rest)
        }
    }

    /// Calls `work` for each range that is not done, with the pieces that an earlier run has left of it.
    pub async fn each_range(
        &self,
        part: &Part<'_>,
        target: &Table,
        work: impl AsyncFn(Range, Option<Vec<Piece>>, &mut Account<'_>) -> Result<Ended, MigrateError>,
    ) -> Result<(), MigrateError> {
        let (table, shape) = (part.table, &part.table.shape);
        let columns = Vec::from_iter(shape.columns.iter().map(|it| format!("{} {}", it.name, it.ty)));
        let identity = format!("{} {} {columns:?} {:?}", table.id, target.id, shape.ttls);
        let ranges = (table.bytes / limits::RANGE_BYTES).clamp(u64::from(self.migration.parallel), limits::RANGES_MAX);
        let left: Vec<_> = self.change(part, |progress| {
            if progress.identity != identity {
                if !progress.identity.is_empty() {
                    let why = "its definition or its stated TTLs have changed";
                    self.migration.observer.note(&format!("{} begins anew, because {why}", part.name));
                }
                *progress =
                    TableProgress { identity, ranges: u32::try_from(ranges).unwrap_or(1), ..TableProgress::default() };
            }
            let left = (0..progress.ranges).filter(|index| !progress.done.contains(index));
            left.map(|index| (Range { index, count: progress.ranges }, progress.left.get(&index).cloned())).collect()
        });
        let one = async |(range, pieces): (Range, _)| {
            let mut account = self.journal.account(part);
            let Ended { unread, left } = work(range, pieces, &mut account).await?;
            self.stored(part, range, left, &mut account);
            self.change(part, |progress| {
                progress.unread.remove(&range.index);
                progress.unread.extend((!unread.is_empty()).then_some((range.index, unread)));
            });
            Ok(())
        };
        stream::iter(left).map(one).buffer_unordered(self.migration.parallel as usize).try_collect().await
    }

    /// Waits for the last writes of a killed run, if a repetition would add them again.
    pub async fn settle(&self, table: &Table) {
        if self.follows_kill && table.shape.columns.iter().any(Column::needs_read) {
            tokio::time::sleep_until((self.began + limits::UNKNOWN_SETTLES).into()).await;
        }
    }

    /// Records that all of a range but `left` is done, and takes the account's counts so far.
    pub fn stored(&self, part: &Part<'_>, range: Range, left: Vec<Piece>, account: &mut Account<'_>) {
        self.change(part, |progress| {
            progress.tally.add(std::mem::take(&mut account.tally));
            if left.is_empty() {
                progress.left.remove(&range.index);
                progress.shares.remove(&range.index);
                progress.unread.remove(&range.index);
                progress.done.insert(range.index);
            } else {
                progress.left.insert(range.index, left);
            }
        });
    }

    /// Shows the position of a range, and waits until the rate allows these rows.
    pub async fn pace(&self, range: Range, position: f64, rows: u64) {
        if let Some(progress) = self.checkpoint.borrow_mut().tables.get_mut(&*self.current.borrow()) {
            progress.shares.insert(range.index, range.done_at(position));
        }
        if self.migration.rate > 0 {
            let begins = self.next_read.get().max(now());
            self.next_read.set(begins + Duration::from_secs_f64(rows as f64 / f64::from(self.migration.rate)));
            tokio::time::sleep_until(begins.into()).await;
        }
    }

    /// Rows of a page, so that the ranges in flight together read about a second of the rate at once.
    pub fn page_rows_max(&self) -> u32 {
        let Migration { rate, parallel, .. } = self.migration;
        if *rate == 0 { limits::PAGE_ROWS_MAX } else { (rate / parallel).clamp(1, limits::PAGE_ROWS_MAX) }
    }

    pub fn change<T>(&self, part: &Part<'_>, change: impl FnOnce(&mut TableProgress) -> T) -> T {
        change(self.checkpoint.borrow_mut().tables.entry(part.name.clone()).or_default())
    }

    pub fn save(&self) -> Result<(), MigrateError> {
        self.journal.sync()?;
        self.file.save(&self.checkpoint.borrow())
    }

    fn rows(&self) -> u64 {
        let checkpoint = self.checkpoint.borrow();
        self.parts.iter().filter_map(|part| checkpoint.tables.get(&part.name)).map(|it| it.tally.counts.read).sum()
    }

    fn share(&self) -> f64 {
        let checkpoint = self.checkpoint.borrow();
        // The estimates do not tell static columns apart, and those are mostly the smaller part.
        let weight = |part: &Part<'_>| part.table.bytes.max(1 << 20) as f64 / if part.is_static { 8.0 } else { 1.0 };
        let done = self.parts.iter().filter_map(|part| {
            let progress = checkpoint.tables.get(&part.name).filter(|progress| progress.ranges > 0)?;
            let begun: f64 = progress.shares.values().sum();
            Some(weight(part) * (progress.done.len() as f64 + begun) / f64::from(progress.ranges))
        });
        done.fold(0.0, |sum, done| sum + done) / self.parts.iter().map(weight).sum::<f64>().max(1.0)
    }

    fn report(&self) {
        let (share, rows, seconds) = (self.share(), self.rows(), self.began.elapsed().as_secs_f64());
        let time_left = Duration::try_from_secs_f64(seconds * (1.0 - share) / (share - self.before.0)).ok();
        let rows_per_second = rows.saturating_sub(self.before.1) as f64 / seconds;
        self.migration.observer.progress(&Progress {
            table: &self.current.borrow(),
            rows,
            rows_per_second,
            share,
            time_left,
        });
    }
}
