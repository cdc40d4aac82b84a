//! `kula migrate copy`: the schema, and then the rows of each table.

use crate::{
    Cause, Cluster, MigrateError, Migration, Outcome, TableOutcome,
    checkpoint::TableProgress,
    journal::Account,
    limits::{self, GRACE_DURING_COPY},
    ranges::Range,
    rows::{Reader, Row, Writer, wall_micros},
    run::{Ended, Part, Run},
    scan::{Page, Piece, Source},
    schema::{Keyspace, Table},
};
use futures::{StreamExt, future::try_join, stream};

impl Migration<'_> {
    /// Creates what the target lacks of the keyspace, its types, tables and indexes.
    pub async fn copy_schema(&self) -> Result<usize, MigrateError> {
        let keyspace = self.source_keyspace().await?;
        keyspace.create_in(self).await.map(|_| keyspace.tables.len())
    }

    /// Copies schema and rows. Rows that cannot be written and places that cannot be read are counted and named.
    pub async fn copy(&self) -> Result<Outcome, MigrateError> {
        let keyspace = self.source_keyspace().await?;
        let run = Run::open(self, &keyspace.tables, &format!("copy {}", self.keyspace))?;
        let refused_indexes = keyspace.create_in(self).await?;
        let targets = Keyspace::read(self.target, &self.keyspace).await?;
        let copy = async |part: &Part<'_>| {
            let (table, target) = (part.table, part.table.counterpart(targets.as_ref())?);
            if !part.is_static {
                self.hold_tombstones(&run, table, target).await?;
            }
            let copied = self.copy_part(&run, part, target).await;
            let grace = run.checkpoint.borrow().graces.get(&table.name).copied();
            let is_last = part.is_static == table.shape.has_statics();
            if let Some(grace) = grace.filter(|_| {
                is_last && matches!(copied, Ok(()) | Err(MigrateError::Refused { .. } | MigrateError::Undecided { .. }))
            }) {
                self.set_grace(table, grace).await?;
                run.checkpoint.borrow_mut().graces.remove(&table.name);
            }
            copied
        };
        let outcome = run.drive(copy).await?;
        if outcome.by_table.iter().all(TableOutcome::is_read) {
            run.close()?;
        }
        Ok(Outcome { not_covered: [keyspace.not_covered(), refused_indexes].concat(), ..outcome })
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

    async fn copy_part(&self, run: &Run<'_>, part: &Part<'_>, target: &Table) -> Result<(), MigrateError> {
        let shape = &part.table.shape;
        let reader = self.source.run(async |client| Reader::prepare(client, shape.clone()).await).await?;
        let writer = self.target.run(async |client| Writer::prepare(client, shape.clone()).await).await?;
        let source = Source::new(self.source, &reader, part, run.page_rows_max());
        run.settle(part.table).await;
        if let Some(key) = run.change(part, |progress| progress.witness.clone())
            && self.target_lacks(&key, &reader, &writer).await?
        {
            self.observer.note(&format!("the target has lost copied rows of {}, so that table begins anew", part.name));
            run.change(part, |progress| *progress = TableProgress::default());
        }
        let copy = TableCopy { run, part, target, source: &source, writer: &writer };
        run.each_range(part, target, async |range, left, account| copy.range(range, left, account).await).await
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
    part: &'a Part<'a>,
    target: &'a Table,
    source: &'a Source<'a>,
    writer: &'a Writer,
}

enum Fate {
    Written,
    Expired,
    Refused(String),
}

impl TableCopy<'_> {
    /// Reads each page while the one before is written.
    async fn range(
        &self,
        range: Range,
        left: Option<Vec<Piece>>,
        account: &mut Account<'_>,
    ) -> Result<Ended, MigrateError> {
        let mut scan = self.source.scan(range, left);
        let mut next = scan.next().await?;
        while let Some(page) = next {
            self.run.pace(range, scan.position, page.received).await;
            let left = scan.left();
            let store = async {
                self.write(page, account).await?;
                self.run.stored(self.part, range, left, account);
                Ok(())
            };
            (next, ()) = try_join(scan.next(), store).await?;
        }
        Ok(Ended { unread: scan.unread(), left: scan.left() })
    }

    async fn write(&self, page: Page, account: &mut Account<'_>) -> Result<(), MigrateError> {
        self.part.table.check_ttls(&page)?;
        account.read(&page)?;
        let (target, shape) = (self.run.migration.target, self.writer.shape());
        let options = target.options();
        let write = async |(_, row): (f64, Row)| {
            if row.has_expired(shape, wall_micros()) {
                return Ok((row, Fate::Expired));
            }
            if let Some(why) = self.target.shape.cannot_hold(&row) {
                return Ok((row, Fate::Refused(why.into())));
            }
            let refusal = target.write(async |client| self.writer.write(client, &row, &options).await).await?;
            Ok::<_, MigrateError>((row, refusal.map_or(Fate::Written, Fate::Refused)))
        };
        let mut fates = stream::iter(page.rows).map(write).buffer_unordered(limits::ROWS_IN_FLIGHT);
        let (mut witness, now) = (None, wall_micros());
        while let Some(fate) = fates.next().await {
            match fate? {
                (row, Fate::Written) => {
                    account.tally.counts.written += 1;
                    account.tally.counts.guess(row.guessed(shape, now));
                    witness = Some(row.key);
                }
                (_, Fate::Expired) => account.tally.counts.gone += 1,
                (row, Fate::Refused(why)) => account.leave_out(&row.key, Cause::Refused, &why)?,
            }
        }
        if witness.is_none() && account.tally.counts.left_out.contains_key(&Cause::Refused) {
            // A dropped table or column refuses every row, and must end the table.
            target.run(async |client| Writer::prepare(client, shape.clone()).await).await?;
        }
        self.run.change(self.part, |progress| progress.witness = witness.or(progress.witness.take()));
        Ok(())
    }
}
