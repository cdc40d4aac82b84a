//! The frame of a copy and of a verification: the ranges of each table in parallel, their rate, progress and checkpoint.

use crate::{
    Cluster, MigrateError,
    checkpoint::{Checkpoint, CheckpointFile, Counts, TableProgress},
    limits,
    ranges::Range,
    rows::Column,
    schema::Table,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use kula_clock::stopwatch::now;
use serde::Serialize;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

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
    pub observer: &'a dyn Observer,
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

#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    pub tables: usize,
    /// Rows, with the static columns of a partition as one more.
    pub rows: u64,
    /// Rows that the target refused, or that differ, and the first of each table in words.
    pub faulty: u64,
    pub named: Vec<String>,
    pub mended: u64,
    /// Rows that are equal but for later timestamps in the target.
    pub later: u64,
    pub seconds: f64,
}

pub(crate) struct Run<'a> {
    pub migration: &'a Migration<'a>,
    tables: &'a [Table],
    file: CheckpointFile,
    pub checkpoint: RefCell<Checkpoint>,
    /// The name of the table at work.
    current: RefCell<String>,
    began: Instant,
    /// The share and the rows of earlier runs.
    before: (f64, u64),
    next_read: Cell<Instant>,
    /// Whether an earlier run did not end, so that its last writes may still arrive.
    follows_kill: bool,
}

impl<'a> Run<'a> {
    pub fn open(migration: &'a Migration<'a>, tables: &'a [Table], job: String) -> Result<Run<'a>, MigrateError> {
        let (file, earlier) = CheckpointFile::open(&migration.checkpoint, migration.restarts)?;
        let follows_kill = earlier.is_some();
        let hosts = [migration.source, migration.target].map(|cluster| cluster.host_ids.clone());
        let earlier = earlier
            .filter(|it| it.hosts.iter().zip(&hosts).all(|(then, now)| !then.is_disjoint(now)))
            .unwrap_or_default();
        let resumes = earlier.job == job && !migration.restarts;
        let checkpoint = Checkpoint {
            job,
            hosts,
            tables: if resumes { earlier.tables } else { BTreeMap::new() },
            graces: earlier.graces,
        };
        file.save(&checkpoint)?;
        let (checkpoint, current) = (RefCell::new(checkpoint), RefCell::default());
        let mut run = Run {
            migration,
            tables,
            file,
            checkpoint,
            current,
            began: now(),
            before: (0.0, 0),
            next_read: Cell::new(now()),
            follows_kill,
        };
        run.before = (run.share(), run.counts().rows);
        if run.before.1 > 0 {
            let (path, percent) = (migration.checkpoint.display(), run.before.0 * 100.0);
            migration.observer.note(&format!("resuming from {path} at {percent:.0} %; --restart begins anew"));
        }
        Ok(run)
    }

    /// Carries out `work`, and saves the checkpoint meanwhile. The checkpoint goes once the work is done.
    pub async fn drive(&self, work: impl Future<Output = Result<(), MigrateError>>) -> Result<Outcome, MigrateError> {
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
        let Counts { rows, faulty, named, mended, later } = self.counts();
        let mut rest = self.checkpoint.take();
        rest.tables.retain(|name, _| self.tables.iter().all(|table| table.name != *name));
        // The file may also have the place of an interrupted run for other tables.
        if rest.tables.is_empty() && rest.graces.is_empty() {
            self.file.remove()?;
        } else {
            self.file.save(&rest)?;
        }
        Ok(Outcome {
            tables: self.tables.len(),
            rows,
            faulty,
            named,
            mended,
            later,
            seconds: self.began.elapsed().as_secs_f64(),
        })
    }

    /// Calls `work` for each range of a table that is not done, with the paging state at which it stopped.
    pub async fn each_range(
        &self,
        table: &Table,
        identity: String,
        work: impl AsyncFn(Range, Option<Bytes>) -> Result<Counts, MigrateError>,
    ) -> Result<(), MigrateError> {
        self.current.replace(table.name.clone());
        let ranges = (table.bytes / limits::RANGE_BYTES).clamp(u64::from(self.migration.parallel), limits::RANGES_MAX);
        let left: Vec<_> = self.change(table, |progress| {
            if progress.identity != identity {
                *progress =
                    TableProgress { identity, ranges: u32::try_from(ranges).unwrap_or(1), ..TableProgress::default() };
            }
            let state =
                |index| progress.begun.get(&index).and_then(|state| STANDARD.decode(state).ok()).map(Bytes::from);
            let left = (0..progress.ranges).filter(|index| !progress.done.contains(index));
            left.map(|index| (Range { index, count: progress.ranges }, state(index))).collect()
        });
        let one = async |(range, state): (Range, _)| {
            let counts = work(range, state).await?;

            self.change(table, |progress| {
                progress.begun.remove(&range.index);
                progress.shares.remove(&range.index);
                progress.done.insert(range.index);
                progress.counts.add(counts);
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

    /// Records that a range is stored up to the page `next`.
    pub fn stored(&self, table: &Table, range: Range, next: &Bytes, counts: Counts) {
        self.change(table, |progress| {
            progress.begun.insert(range.index, STANDARD.encode(next));
            progress.counts.add(counts);
        });
    }

    /// Shows the position of a range, and waits until the rate allows these rows.
    pub async fn pace(&self, range: Range, position: f64, rows: usize) {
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

    pub fn change<T>(&self, table: &Table, change: impl FnOnce(&mut TableProgress) -> T) -> T {
        change(self.checkpoint.borrow_mut().tables.entry(table.name.clone()).or_default())
    }

    pub fn save(&self) -> Result<(), MigrateError> {
        self.file.save(&self.checkpoint.borrow())
    }

    fn counts(&self) -> Counts {
        let (checkpoint, mut sum) = (self.checkpoint.borrow(), Counts::default());
        self.tables
            .iter()
            .filter_map(|table| checkpoint.tables.get(&table.name))
            .for_each(|it| sum.add(it.counts.clone()));
        sum
    }

    fn share(&self) -> f64 {
        let checkpoint = self.checkpoint.borrow();
        let weight = |table: &Table| table.bytes.max(1 << 20) as f64;
        let done = self.tables.iter().filter_map(|table| {
            let progress = checkpoint.tables.get(&table.name).filter(|progress| progress.ranges > 0)?;
            let begun: f64 = progress.shares.values().sum();
            Some(weight(table) * (progress.done.len() as f64 + begun) / f64::from(progress.ranges))
        });
        done.fold(0.0, |sum, done| sum + done) / self.tables.iter().map(weight).sum::<f64>().max(1.0)
    }

    fn report(&self) {
        let (share, rows, seconds) = (self.share(), self.counts().rows, self.began.elapsed().as_secs_f64());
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
