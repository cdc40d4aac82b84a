//! `kula migrate copy`: the schema, and then the rows of each table.

use crate::{
    Cluster, MigrateError, Migration, Outcome,
    checkpoint::{Counts, TableProgress},
    limits::{self, GRACE_DURING_COPY},
    ranges::Range,
    rows::{Reader, Row, Writer},
    run::Run,
    scan::{Page, Source},
    schema::{Keyspace, Table},
};
use bytes::Bytes;
use futures::{StreamExt, future::try_join, stream};
use std::cell::Cell;

impl Migration<'_> {
    /// Creates what the target lacks of the keyspace, its types, tables and indexes.
    pub async fn copy_schema(&self) -> Result<usize, MigrateError> {
        let keyspace = self.source_keyspace().await?;
        keyspace.create_in(self).await.map(|()| keyspace.tables.len())
    }

    /// Copies schema and rows. Rows that the target refuses are counted and named, unless a table has too many.
    pub async fn copy(&self) -> Result<Outcome, MigrateError> {
        let keyspace = self.source_keyspace().await?;
        let run = Run::open(self, &keyspace.tables, format!("copy {}", self.keyspace))?;
        keyspace.create_in(self).await?;
        let targets = Keyspace::read(self.target, &self.keyspace).await?;
        run.drive(async {
            for table in &keyspace.tables {
                let target = table.counterpart(targets.as_ref())?;
                self.hold_tombstones(&run, table, target).await?;
                self.copy_table(&run, table, target).await?;
                let grace = run.checkpoint.borrow().graces.get(&table.name).copied();
                if let Some(grace) = grace {
                    self.set_grace(table, grace).await?;
                    run.checkpoint.borrow_mut().graces.remove(&table.name);
                }
            }
            Ok(())
        })
        .await
    }

    /// Raises a short grace. A delete that reaches the target between the read and the write of its row must still hide it.
    async fn hold_tombstones(&self, run: &Run<'_>, table: &Table, target: &Table) -> Result<(), MigrateError> {
        if target.grace() == GRACE_DURING_COPY {
            run.checkpoint.borrow_mut().graces.entry(table.name.clone()).or_insert(table.grace());
        } else if target.grace() < GRACE_DURING_COPY - 1 && !table.shape.has_counters() {
            run.checkpoint.borrow_mut().graces.insert(table.name.clone(), target.grace());
            run.save()?;
            self.set_grace(table, GRACE_DURING_COPY).await?;
        }
        Ok(())
    }

    async fn set_grace(&self, table: &Table, seconds: u64) -> Result<(), MigrateError> {
        self.target.define(&format!("ALTER TABLE {} WITH gc_grace_seconds = {seconds}", table.shape.table)).await
    }

    async fn copy_table(&self, run: &Run<'_>, table: &Table, target: &Table) -> Result<(), MigrateError> {
        let reader = self.source.run(async |client| Reader::prepare(client, table.shape.clone()).await).await?;
        let writer = self.target.run(async |client| Writer::prepare(client, table.shape.clone()).await).await?;
        let source = Source::prepare(self.source, &reader, run.page_rows_max()).await?;
        run.settle(table).await;
        if let Some(key) = run.change(table, |progress| progress.witness.clone())
            && self.target_lacks(&key, &reader, &writer).await?
        {
            self.observer
                .note(&format!("the target has lost copied rows of {}, so that table begins anew", table.name));
            run.change(table, |progress| *progress = TableProgress::default());
        }
        let copy = TableCopy { run, table, source: &source, writer: &writer, refused: Cell::new(0) };
        let identity = format!("{} {} {}", table.id, target.id, source.text());
        run.each_range(table, identity, async |range, from| copy.range(range, from).await).await
    }

    async fn target_lacks(&self, key: &[Vec<u8>], reader: &Reader, writer: &Writer) -> Result<bool, MigrateError> {
        let has = async |cluster: &Cluster, reader: &Reader| {
            cluster.run(async |client| reader.get(client, key, &cluster.options()).await).await.map(|row| row.is_some())
        };
        Ok(!has(self.target, &writer.reader).await? && has(self.source, reader).await?)
    }
}

struct TableCopy<'a> {
    run: &'a Run<'a>,
    table: &'a Table,
    source: &'a Source<'a>,
    writer: &'a Writer,
    refused: Cell<usize>,
}

impl TableCopy<'_> {
    /// Reads each page while the one before is written. Returns the counts of the last page.
    async fn range(&self, range: Range, from: Option<Bytes>) -> Result<Counts, MigrateError> {
        let mut scan = self.source.scan(range, from);
        let mut page = scan.next().await?;
        while let Some(Page { rows, next }) = page {
            self.run.pace(range, scan.position, rows.len()).await;
            let (following, counts) = try_join(scan.next(), self.write(rows)).await?;
            let Some(next) = next else { return Ok(counts) };
            self.run.stored(self.table, range, &next, counts);
            page = following;
        }
        Ok(Counts::default())
    }

    async fn write(&self, rows: Vec<(f64, Row)>) -> Result<Counts, MigrateError> {
        let (target, mut counts) = (self.run.migration.target, Counts { rows: rows.len() as u64, ..Counts::default() });
        let options = target.options();
        let write = async |(_, row): (f64, Row)| {
            let written = target.run(async |client| self.writer.write(client, &row, &options).await).await;
            match written {
                Ok(()) => Ok(row),
                Err(error) => Err((row, error)),
            }
        };
        let mut written = stream::iter(rows).map(write).buffer_unordered(limits::ROWS_IN_FLIGHT);
        let mut witness = None;
        while let Some(written) = written.next().await {
            match written {
                Ok(row) => witness = Some(row.key),
                Err((row, MigrateError::Refused { why, .. })) if self.refused.get() < limits::NAMED_ROWS_MAX => {
                    self.refused.set(self.refused.get() + 1);
                    counts.fault(format!("{} {}: {why}", self.table.name, self.table.shape.key_text(&row.key)));
                }
                Err((_, error)) => return Err(error),
            }
        }
        self.run.change(self.table, |progress| progress.witness = witness.or(progress.witness.take()));
        Ok(counts)
    }
}
