//! `kula migrate verify`: scans both clusters, and reads each row again that has no equal counterpart.
//!
//! Only the second reads decide. So neither the order of the scans nor writes in flight can make a row differ.

use crate::{
    Cause, MigrateError, Migration, Outcome, Unread,
    counts::Counts,
    journal::Account,
    limits,
    ranges::Range,
    rows::{Guess, Key, Likeness, Mode, Reader, Row, Writer, compare, wall_micros},
    run::{Ended, Part, Run},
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

/// A row that may differ.
struct Suspect {
    key: Key,
    bytes: usize,
    /// Whether only the target's scan has named it. The source's scan names it too if the source has it.
    is_of_target: bool,
}

/// The result of reading a suspect again from both clusters.
enum Verdict {
    Equal {
        is_later: bool,
        guess: Option<Guess>,
    },
    /// Neither cluster has the row, or it is another suspect's to count.
    Absent,
    /// `is_expiring` says that a cell is about to expire, which it may do a little earlier in one cluster.
    Differs {
        cause: Cause,
        why: String,
        is_expiring: bool,
    },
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
    target: &'a Table,
    /// The source, and the target.
    sides: [&'a Source<'a>; 2],
    writer: Option<&'a Writer>,
    mend: Mend,
}

impl Migration<'_> {
    pub async fn verify(&self, mend: Mend) -> Result<Outcome, MigrateError> {
        let (keyspace, targets) = (self.source_keyspace().await?, Keyspace::read(self.target, &self.keyspace).await?);
        keyspace.tables.iter().try_for_each(|table| table.counterpart(targets.as_ref()).map(drop))?;
        let run = Run::open(self, &keyspace.tables, &format!("verify {} {mend:?}", self.keyspace))?;
        let verify =
            async |part: &Part<'_>| self.verify_part(&run, part, part.table.counterpart(targets.as_ref())?, mend).await;
        let outcome = run.drive(verify).await?;
        run.close()?;
        let of_target = targets.map(|targets| targets.beyond(&keyspace)).unwrap_or_default();
        Ok(Outcome { not_covered: [keyspace.not_covered(), of_target].concat(), ..outcome })
    }

    async fn verify_part(
        &self,
        run: &Run<'_>,
        part: &Part<'_>,
        target: &Table,
        mend: Mend,
    ) -> Result<(), MigrateError> {
        let table = part.table;
        let reader = async |client: &_| Reader::prepare(client, table.shape.clone()).await;
        let (of_source, of_target) = try_join(self.source.run(&reader), self.target.run(&reader)).await?;
        let source = Source::new(self.source, &of_source, part, run.page_rows_max());
        let in_target = Source::new(self.target, &of_target, part, run.page_rows_max());
        let writer = match mend {
            Mend::Nothing => None,
            Mend::Copy | Mend::Overwrite => {
                run.settle(table).await;
                Some(self.target.run(async |client| Writer::prepare(client, table.shape.clone()).await).await?)
            }
        };
        let check = TableCheck { run, table, target, sides: [&source, &in_target], writer: writer.as_ref(), mend };
        run.each_range(part, target, async |range, _, account| check.range(range, account).await).await
    }
}

impl Unmatched {
    /// Takes the rows before a position, for which the other scan has no counterpart.
    fn take_before(&mut self, position: f64, is_of_target: bool) -> impl Iterator<Item = Suspect> {
        let Unmatched { rows, bytes } = self;
        rows.extract_if(move |_, (at, _)| *at < position).map(move |(key, (_, row))| {
            *bytes -= row.bytes();
            Suspect { key, bytes: row.bytes(), is_of_target }
        })
    }
}

impl TableCheck<'_> {
    async fn range(&self, range: Range, account: &mut Account<'_>) -> Result<Ended, MigrateError> {
        let mut scans = self.sides.map(|side| side.scan(range, None));
        let (mut unmatched, mut suspects) = ([Unmatched::default(), Unmatched::default()], Vec::new());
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
                self.judge(std::mem::take(&mut suspects), !scans[0].unread().is_empty(), account).await?;
            }
            if is_over {
                let of_target = scans[1].unread().into_iter();
                let of_target = of_target.map(|it| Unread { why: format!("in the target: {}", it.why), ..it });
                return Ok(Ended {
                    unread: scans[0].unread().into_iter().chain(of_target).collect(),
                    left: Vec::new(),
                });
            }
            let side = usize::from((reached[1], unmatched[1].bytes) < (reached[0], unmatched[0].bytes));
            let page = scans[side].next().await?.unwrap_or_default();
            if side == 0 {
                self.table.check_ttls(&page)?;
                account.read(&page)?;
                self.run.pace(range, scans[0].position, page.received).await;
            } else {
                for (key, _, why) in &page.unfit {
                    account.leave_out(key, Cause::OnlyInTarget, &format!("in the target, {why}"))?;
                }
            }
            for (position, row) in page.rows {
                suspects.extend(self.pair(&mut unmatched, side, (position, row), &mut account.tally.counts));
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
        if let Verdict::Equal { is_later, guess } = self.verdict(Some(source), Some(target)) {
            count_equal(counts, is_later, guess);
            return None;
        }
        Some(Suspect { bytes: row.bytes().max(other.bytes()), key: row.key, is_of_target: false })
    }

    fn verdict(&self, source: Option<&Row>, target: Option<&Row>) -> Verdict {
        let (shape, now) = (&self.table.shape, wall_micros());
        let likeness = match source.zip(target).and_then(|(source, target)| source.unexpiring_in(shape, target, now)) {
            Some(column) => Likeness::Differs(format!("{column}: no TTL in the target, unlike the stated one")),
            None if source.zip(target).is_some_and(|(source, target)| source.has_other_life_in(shape, target, now)) => {
                Likeness::Differs("the row itself expires in only one cluster".into())
            }
            None => compare(shape, source, target),
        };
        match (likeness, source) {
            (_, Some(row)) if let (None, Some(why)) = (target, self.target.shape.cannot_hold(row)) => {
                Verdict::Differs { cause: Cause::Refused, why: why.into(), is_expiring: false }
            }
            (Likeness::Differs(why), _) => {
                let cause = match (source, target) {
                    (None, _) => Cause::OnlyInTarget,
                    (_, None) => Cause::Missing,
                    _ => Cause::Different,
                };
                let mut expiries = source.into_iter().chain(target).flat_map(Row::stamps).filter_map(|it| it.expires);
                let is_expiring = expiries.any(|it| it.abs_diff(now) <= limits::EXPIRY_TOLERANCE_MICROS);
                Verdict::Differs { cause, why, is_expiring }
            }
            (_, None) => Verdict::Absent,
            (likeness, Some(row)) => {
                let hidden = || self.sides[1].reader.hides_stamps_of(row).then_some(Guess::HiddenInTarget);
                Verdict::Equal { is_later: likeness == Likeness::Later, guess: row.guessed(shape, now).or_else(hidden) }
            }
        }
    }

    /// Reads the suspects again until they are equal or have had every chance, and counts each once.
    /// `has_gaps` says that a part of the source's range is unread, and is reported as such.
    async fn judge(
        &self,
        suspects: Vec<Suspect>,
        has_gaps: bool,
        account: &mut Account<'_>,
    ) -> Result<(), MigrateError> {
        let counts = &mut account.tally.counts;
        let mut differing = self.still_differing(suspects, Mend::Nothing, counts).await?;
        let suspects_of = |differing: Vec<(Suspect, Verdict)>| Vec::from_iter(differing.into_iter().map(|it| it.0));
        for pause in limits::RECHECK_PAUSES {
            if !differing.is_empty() {
                tokio::time::sleep(pause).await;
                differing = self.still_differing(suspects_of(differing), Mend::Nothing, counts).await?;
            }
        }
        for _ in 0..limits::EXPIRY_RECHECKS {
            let expiring = differing.extract_if(.., |it| matches!(it.1, Verdict::Differs { is_expiring: true, .. }));
            let expiring = suspects_of(expiring.collect());
            if !expiring.is_empty() {
                tokio::time::sleep(limits::EXPIRY_PAUSE).await;
                differing.extend(self.still_differing(expiring, Mend::Nothing, counts).await?);
            }
        }
        let before = differing.len();
        for mend in [Mend::Copy, Mend::Overwrite].into_iter().filter(|mend| *mend <= self.mend) {
            differing = self.still_differing(suspects_of(differing), mend, counts).await?;
        }
        counts.mended += (before - differing.len()) as u64;
        for (Suspect { key, is_of_target, .. }, verdict) in differing {
            let Verdict::Differs { cause, why, .. } = verdict else { continue };
            match (cause, is_of_target) {
                (Cause::Unreadable, true) if has_gaps => {}
                (_, true) => account.leave_out(&key, Cause::OnlyInTarget, &why)?,
                (_, false) => {
                    // The source has lost the row since its scan counted it.
                    account.tally.counts.gone += u64::from(cause == Cause::OnlyInTarget);
                    account.leave_out(&key, cause, &why)?;
                }
            }
        }
        Ok(())
    }

    /// The suspects that differ after they were mended in this way. The others are counted.
    async fn still_differing(
        &self,
        suspects: Vec<Suspect>,
        mend: Mend,
        counts: &mut Counts,
    ) -> Result<Vec<(Suspect, Verdict)>, MigrateError> {
        let largest = suspects.iter().map(|suspect| suspect.bytes).max().unwrap_or(1);
        let recheck = async |suspect: Suspect| match self.recheck(&suspect, mend).await {
            Err(error @ MigrateError::Refused { .. }) => {
                let why = format!("it cannot be compared: {error}");
                Ok((suspect, Verdict::Differs { cause: Cause::Unreadable, why, is_expiring: false }))
            }
            verdict => verdict.map(|verdict| (suspect, verdict)),
        };
        let width = (limits::PAGE_BYTES / largest).clamp(1, limits::ROWS_IN_FLIGHT);
        let mut judged: Vec<_> = stream::iter(suspects).map(recheck).buffer_unordered(width).try_collect().await?;
        judged.retain(|(suspect, verdict)| {
            match verdict {
                Verdict::Equal { is_later, guess } => count_equal(counts, *is_later, *guess),
                Verdict::Absent => counts.gone += u64::from(!suspect.is_of_target),
                Verdict::Differs { .. } => return true,
            }
            false
        });
        Ok(judged)
    }

    async fn recheck(&self, suspect: &Suspect, mend: Mend) -> Result<Verdict, MigrateError> {
        let refusal = self.mend(&suspect.key, mend).await?;
        let (source, target) = try_join(self.get(0, &suspect.key), self.get(1, &suspect.key)).await?;
        Ok(match (self.verdict(source.as_ref(), target.as_ref()), refusal) {
            _ if suspect.is_of_target && source.is_some() => Verdict::Absent,
            (Verdict::Differs { .. }, Some(why)) => Verdict::Differs {
                cause: Cause::Refused,
                why: format!("the target refuses it: {why}"),
                is_expiring: false,
            },
            (verdict, _) => verdict,
        })
    }

    /// Returns the target's reason if it refuses the row.
    async fn mend(&self, key: &Key, mend: Mend) -> Result<Option<String>, MigrateError> {
        let Some(writer) = self.writer.filter(|_| mend > Mend::Nothing) else { return Ok(None) };
        let (row, target) = (self.get(0, key).await?, self.sides[1].cluster);
        let written = target.write(async |client| match (&row, mend) {
            (row, Mend::Overwrite) => writer.overwrite(client, key, row.as_ref(), &target.options()).await,
            (Some(row), _) => writer.write_as(client, row, Mode::Replace, &target.options()).await,
            (None, _) => Ok(()),
        });
        written.await
    }

    async fn get(&self, side: usize, key: &Key) -> Result<Option<Row>, MigrateError> {
        let Source { cluster, reader, .. } = self.sides[side];
        cluster.run(async |client| reader.get(client, key, &cluster.options()).await).await
    }
}

fn count_equal(counts: &mut Counts, is_later: bool, guess: Option<Guess>) {
    counts.equal += 1;
    counts.later += u64::from(is_later);
    counts.guess(guess);
}
