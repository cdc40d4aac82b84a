//! `kula migrate verify`: scans both clusters, and reads each row again that has no equal counterpart.
//!
//! Only the second reads decide. So neither the order of the scans nor writes in flight can make a row differ.

use crate::{
    MigrateError, Migration, Outcome,
    checkpoint::Counts,
    limits,
    ranges::Range,
    rows::{Likeness, Mode, Reader, Row, Writer, compare},
    run::Run,
    scan::Source,
    schema::{Keyspace, Table},
};
use futures::{StreamExt, TryStreamExt, future::try_join, stream};
use kula_types::Map;

/// The treatment of rows that differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mend {
    Nothing,
    /// The rows are copied again, and newer data of the target stays.
    Copy,
    /// Rows that still differ after `Copy` are deleted and written anew.
    Overwrite,
}

type Key = Vec<Vec<u8>>;

/// A row that may differ.
struct Suspect {
    key: Key,
    bytes: usize,
    /// Whether only the target's scan has named it. The source's scan names it too if the source has it.
    is_of_target: bool,
    /// The result of the last comparison.
    likeness: Likeness,
}

/// The rows of one cluster that the other's scan has not returned yet, each with its position in the ring.
#[derive(Default)]
struct Unmatched {
    rows: Map<Key, (f64, Row)>,
    bytes: usize,
}

struct TableCheck<'a> {
    run: &'a Run<'a>,
    table: &'a Table,
    /// The source, and the target.
    sides: [&'a Source<'a>; 2],
    writer: Option<&'a Writer>,
    mend: Mend,
}

impl Migration<'_> {
    pub async fn verify(&self, mend: Mend) -> Result<Outcome, MigrateError> {
        let (keyspace, targets) = (self.source_keyspace().await?, Keyspace::read(self.target, &self.keyspace).await?);
        let pairs = keyspace.tables.iter().map(|table| Ok((table, table.counterpart(targets.as_ref())?)));
        let pairs: Vec<_> = pairs.collect::<Result<_, MigrateError>>()?;
        let run = Run::open(self, &keyspace.tables, format!("verify {} {mend:?}", self.keyspace))?;
        run.drive(async {
            for (table, target) in pairs {
                self.verify_table(&run, table, target, mend).await?;
            }
            Ok(())
        })
        .await
    }

    async fn verify_table(&self, run: &Run<'_>, table: &Table, target: &Table, mend: Mend) -> Result<(), MigrateError> {
        let reader = async |client: &_| Reader::prepare(client, table.shape.clone()).await;
        let (of_source, of_target) = try_join(self.source.run(&reader), self.target.run(&reader)).await?;
        let source = Source::prepare(self.source, &of_source, run.page_rows_max()).await?;
        let in_target = Source::prepare(self.target, &of_target, run.page_rows_max()).await?;
        let writer = match mend {
            Mend::Nothing => None,
            Mend::Copy | Mend::Overwrite => {
                run.settle(table).await;
                Some(self.target.run(async |client| Writer::prepare(client, table.shape.clone()).await).await?)
            }
        };
        let check = TableCheck { run, table, sides: [&source, &in_target], writer: writer.as_ref(), mend };
        let identity = format!("{} {} {}", table.id, target.id, source.text());
        run.each_range(table, identity, async |range, _| check.range(range).await).await
    }
}

impl Unmatched {
    /// Takes the rows before a position, for which the other scan has no counterpart.
    fn take_before(&mut self, position: f64, is_of_target: bool) -> impl Iterator<Item = Suspect> {
        let Unmatched { rows, bytes } = self;
        rows.extract_if(move |_, (at, _)| *at < position).map(move |(key, (_, row))| {
            *bytes -= row.bytes();
            Suspect { key, bytes: row.bytes(), is_of_target, likeness: Likeness::Same }
        })
    }
}

impl TableCheck<'_> {
    async fn range(&self, range: Range) -> Result<Counts, MigrateError> {
        let mut scans = self.sides.map(|side| side.scan(range, None));
        let (mut unmatched, mut suspects, mut counts) =
            ([Unmatched::default(), Unmatched::default()], Vec::new(), Counts::default());
        loop {
            let reached = [0, 1].map(|side| if scans[side].is_over() { f64::INFINITY } else { scans[side].position });
            let is_over = scans.iter().all(|scan| scan.is_over());
            let held = |unmatched: &[Unmatched; 2]| unmatched[0].bytes + unmatched[1].bytes;
            // Within one wide partition the position does not advance.
            for position in [reached[0].min(reached[1]), f64::INFINITY] {
                if is_over || held(&unmatched) > limits::UNMATCHED_BYTES_MAX {
                    unmatched
                        .iter_mut()
                        .zip([false, true])
                        .for_each(|(rows, side)| suspects.extend(rows.take_before(position, side)));
                }
            }
            if is_over || suspects.iter().map(|it: &Suspect| it.bytes).sum::<usize>() > limits::UNMATCHED_BYTES_MAX {
                self.judge(std::mem::take(&mut suspects), &mut counts).await?;
            }
            if is_over {
                return Ok(counts);
            }
            let side = usize::from((reached[1], unmatched[1].bytes) < (reached[0], unmatched[0].bytes));
            let rows = scans[side].next().await?.map(|page| page.rows).unwrap_or_default();
            if side == 0 {
                counts.rows += rows.len() as u64;
                self.run.pace(range, scans[0].position, rows.len()).await;
            }
            for (position, row) in rows {
                suspects.extend(self.pair(&mut unmatched, side, (position, row), &mut counts));
            }
        }
    }

    /// Compares a row with its counterpart, or keeps it until that comes.
    fn pair(
        &self,
        unmatched: &mut [Unmatched; 2],
        side: usize,
        (position, row): (f64, Row),
        counts: &mut Counts,
    ) -> Option<Suspect> {
        let Some((_, other)) = unmatched[1 - side].rows.remove(&row.key) else {
            unmatched[side].bytes += row.bytes();
            let replaced = unmatched[side].rows.insert(row.key.clone(), (position, row));
            unmatched[side].bytes -= replaced.map_or(0, |(_, row)| row.bytes());
            return None;
        };
        unmatched[1 - side].bytes -= other.bytes();
        let (source, target) = if side == 0 { (&row, &other) } else { (&other, &row) };
        let likeness = compare(&self.table.shape, Some(source), Some(target));
        counts.later += u64::from(likeness == Likeness::Later);
        let bytes = row.bytes().max(other.bytes());
        (likeness > Likeness::Later).then_some(Suspect { key: row.key, bytes, is_of_target: false, likeness })
    }

    async fn judge(&self, mut suspects: Vec<Suspect>, counts: &mut Counts) -> Result<(), MigrateError> {
        suspects = self.still_differing(suspects, Mend::Nothing).await?;
        for pause in limits::RECHECK_PAUSES {
            if !suspects.is_empty() {
                tokio::time::sleep(pause).await;
                suspects = self.still_differing(suspects, Mend::Nothing).await?;
            }
        }
        let differing = suspects.len();
        for mend in [Mend::Copy, Mend::Overwrite].into_iter().filter(|mend| *mend <= self.mend) {
            suspects = self.still_differing(suspects, mend).await?;
        }
        counts.mended += (differing - suspects.len()) as u64;
        for Suspect { key, likeness, .. } in suspects {
            if let Likeness::Differs(how) = likeness {
                counts.fault(format!("{} {}: {how}", self.table.name, self.table.shape.key_text(&key)));
            }
        }
        Ok(())
    }

    /// The suspects that differ after they were mended in this way.
    async fn still_differing(&self, suspects: Vec<Suspect>, mend: Mend) -> Result<Vec<Suspect>, MigrateError> {
        let largest = suspects.iter().map(|suspect| suspect.bytes).max().unwrap_or(1);
        let recheck = async |suspect: Suspect| {
            let refusal = self.mend(&suspect.key, mend).await?;
            let (source, target) = try_join(self.get(0, &suspect.key), self.get(1, &suspect.key)).await?;
            let likeness = compare(&self.table.shape, source.as_ref(), target.as_ref());
            let differs = likeness > Likeness::Later && !(suspect.is_of_target && source.is_some());
            Ok::<_, MigrateError>(
                differs.then(|| Suspect { likeness: refusal.map_or(likeness, Likeness::Differs), ..suspect }),
            )
        };
        let width = (limits::PAGE_BYTES / largest).clamp(1, limits::ROWS_IN_FLIGHT);
        let left: Vec<_> = stream::iter(suspects).map(recheck).buffer_unordered(width).try_collect::<Vec<_>>().await?;
        Ok(left.into_iter().flatten().collect())
    }

    /// Returns the target's reason if it refuses the row.
    async fn mend(&self, key: &Key, mend: Mend) -> Result<Option<String>, MigrateError> {
        let Some(writer) = self.writer.filter(|_| mend > Mend::Nothing) else { return Ok(None) };
        let (row, target) = (self.get(0, key).await?, self.sides[1].cluster);
        let written = target.run(async |client| match (&row, mend) {
            (row, Mend::Overwrite) => writer.overwrite(client, key, row.as_ref(), &target.options()).await,
            (Some(row), _) => writer.write_as(client, row, Mode::Replace, &target.options()).await,
            (None, _) => Ok(()),
        });
        match written.await {
            Err(MigrateError::Refused { why, .. }) => Ok(Some(format!("the target refuses it: {why}"))),
            written => written.map(|()| None),
        }
    }

    async fn get(&self, side: usize, key: &Key) -> Result<Option<Row>, MigrateError> {
        let Source { cluster, reader, .. } = self.sides[side];
        cluster.run(async |client| reader.get(client, key, &cluster.options()).await).await
    }
}
