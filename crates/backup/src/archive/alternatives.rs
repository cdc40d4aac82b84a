//! The other sources in a store that give a restore's result, if its first choice is damaged or incomplete (ADR 0068).
//!
//! A source is any backup of the cluster, finished or not, with any way through the archive from there. The parts decide what
//! it covers. The nodes' verification may find more damage, which the search then avoids.

use super::{
    ArchivePart, Bridge,
    index::{Archive, Base, Located},
    name::{ChunkName, Cut, rounded_up},
    route::Place,
};
use crate::{Backup, BackupError, BackupName, LeftOut, Repository, backup::if_readable, limits};
use kula_types::{ClusterId, Name, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The result that a restore should have.
#[derive(Clone, Debug)]
pub enum Goal {
    /// The data of a time, and if a backup is named, only from that.
    Time(Timestamp, Option<BackupName>),
    /// The quorum writes from before the start of this backup.
    Backup(BackupName),
}

/// A chunk in which a replay can end.
#[derive(Clone, Copy)]
struct End {
    chunk: ChunkName,
    time: Timestamp,
    /// A mark that holds only for the wanted table; None for the last mark up to `time`.
    of_table: Option<Cut>,
}

pub struct Alternatives {
    repository: Repository,
    archive: Archive,
    ends: Vec<End>,
    /// The time before which a source must have every quorum write.
    complete_until: Timestamp,
    /// The start of the backup that is the goal, and the time of its snapshots if that is known.
    replaced: Option<(Timestamp, Option<Timestamp>)>,
    keyspace: Option<Name>,
    /// The backups that may serve, oldest first.
    bases: BTreeSet<BackupName>,
    damaged: BTreeSet<Place>,
    left_out: Vec<LeftOut>,
}

impl Repository {
    /// `table` is set if only one is wanted. Without a `cluster` there are alternatives only if the archive has just one.
    pub fn alternatives(
        &self,
        goal: &Goal,
        cluster: Option<ClusterId>,
        table: Option<(&Name, &Name)>,
    ) -> Result<Alternatives, BackupError> {
        let archive = Some(self.salvaged_archive()?.of_cluster(cluster))
            .filter(|it| it.clusters().len() == 1)
            .unwrap_or_default();
        let (ends, complete_until) = match goal {
            Goal::Time(time, _) => {
                let holding = archive.first_chunks(|it| it.nothing_after >= *time, *time);
                let untouched = table.map_or(Ok(Vec::new()), |table| self.cuts_of_untouched(&archive, *time, table))?;
                let all = holding.map(|it| (it, None)).chain(untouched.into_iter().map(|(it, cut)| (it, Some(cut))));
                (
                    all.map(|(chunk, of_table)| End { chunk, time: *time, of_table }).collect(),
                    time.saturating_sub(limits::PAUSE_MAX),
                )
            }
            Goal::Backup(name) => {
                // A name has its time rounded down.
                let began = name.began().map_or(Timestamp::MAX, |began| rounded_up(began.next()));
                (self.first_marks_after(&archive, began)?, began)
            }
        };
        let replaced = match goal {
            Goal::Backup(name) => name
                .began()
                .zip(Some(if_readable(self.manifest(name))?.flatten().and_then(|it| Some(it.anchor?.taken)))),
            Goal::Time(..) => None,
        };
        let mut bases = match goal {
            Goal::Time(_, Some(named)) => [named.clone()].into(),
            Goal::Time(_, None) | Goal::Backup(_) => self.names()?,
        };
        bases.retain(|name| ends.iter().any(|end| name.is_before(end.time)));
        let (repository, keyspace, (damaged, left_out)) =
            (self.clone(), table.map(|(keyspace, _)| keyspace.clone()), Default::default());
        Ok(Alternatives { repository, archive, ends, complete_until, replaced, keyspace, bases, damaged, left_out })
    }

    /// Each follower's first mark that has the writes before a time, if it came within a pause.
    fn first_marks_after(&self, archive: &Archive, time: Timestamp) -> Result<Vec<End>, BackupError> {
        let (mut found, latest) = (Vec::new(), time.saturating_add(limits::PAUSE_MAX));
        for name in archive.first_chunks(|it| it.complete_until >= time, latest) {
            let marks = if_readable(self.chunk(name))?.map(|chunk| chunk.head.marks).unwrap_or_default();
            let first = marks.iter().find(|mark| mark.complete_until >= time && mark.nothing_after <= latest);
            found.extend(first.map(|mark| End { chunk: name, time: mark.nothing_after, of_table: None }));
        }
        Ok(found)
    }
}

impl Archive {
    /// The first chunk of each branch that `has_come`, if it ends within a pause of this time.
    fn first_chunks(&self, has_come: impl Fn(&ChunkName) -> bool, time: Timestamp) -> impl Iterator<Item = ChunkName> {
        let near = self.chunks().filter(move |it| it.nothing_after <= time.saturating_add(limits::PAUSE_MAX));
        near.filter(move |it| has_come(it) && !self.before(*it).ok().flatten().is_some_and(|it| has_come(&it)))
    }
}

impl Alternatives {
    /// The source with the latest backup for which `is_enough` holds, by all that is known of damage. Its backup is not offered
    /// again, unless `learn_from` finds that the archive was at fault.
    pub fn find(&mut self, is_enough: &dyn Fn(&Backup) -> bool) -> Result<Option<Backup>, BackupError> {
        for name in self.bases.clone().iter().rev() {
            if let Some(source) = self.source_from(name, &|it| !self.is_late(it) && is_enough(it))? {
                self.bases.remove(name);
                return Ok(Some(source));
            }
        }
        Ok(None)
    }

    /// Takes the damage that a verification has left out of a source, since backups share SSTables. If it has failed at a
    /// chunk, this reads all chunks of the source, and returns their damage.
    pub fn learn_from(&mut self, source: &Backup, reads_chunks: bool) -> Result<Vec<BackupError>, BackupError> {
        self.left_out.extend(source.source_set().left_out);
        let (mut findings, replay) = (Vec::new(), source.replay.iter().filter(|_| reads_chunks));
        for (name, chunk) in self.repository.chunks(&self.archive, replay.flat_map(|it| it.chunks.clone())) {
            match chunk {
                Err(damage) if damage.is_damage() => {
                    findings.extend(self.damaged.insert(name.place()).then_some(damage))
                }
                chunk => drop(chunk?),
            }
        }
        self.bases.extend(findings.first().map(|_| source.name.clone()));
        Ok(findings)
    }

    /// Whether a source may have writes from after the end of the backup that is the goal, such as the mistake to undo.
    fn is_late(&self, source: &Backup) -> bool {
        self.replaced.zip(source.cut()).is_some_and(|((began, taken), cut)| {
            // The format never falls, so the goal had that of the source's older backup.
            let earliest_end = (source.ring.format >= limits::STAND_IN_FORMAT)
                .then(|| began.saturating_add(limits::STAND_IN_LATER_MAX));
            Some(cut.nothing_after) > taken.max(earliest_end)
        })
    }

    /// A source that would do but for such writes. Only the user can choose its time.
    pub fn find_late(&self, is_enough: &dyn Fn(&Backup) -> bool) -> Result<Option<Backup>, BackupError> {
        let mut bases = self.bases.iter().rev().filter(|_| self.replaced.is_some());
        bases.find_map(|name| self.source_from(name, &|it| self.is_late(it) && is_enough(it)).transpose()).transpose()
    }

    fn source_from(
        &self,
        name: &BackupName,
        is_enough: &dyn Fn(&Backup) -> bool,
    ) -> Result<Option<Backup>, BackupError> {
        // The manifest is much smaller than the parts, and rules most backups out.
        if let Some(manifest) = if_readable(self.repository.manifest(name))?.flatten() {
            let has_route = |base| {
                self.ends
                    .iter()
                    .any(|end| self.archive.route(&base, true, end.chunk, end.time, &self.damaged).is_some())
            };
            if !Base::new(name, manifest.anchor).is_some_and(has_route) {
                return Ok(None);
            }
        }
        let Some(mut backup) = if_readable(Backup::salvage_for(&self.repository, name, &mut |_| false))? else {
            return Ok(None);
        };
        let files = BTreeSet::from_iter(backup.sstables().map(|sstable| sstable.meta.file.to_string()));
        backup.leave_out(&Vec::from_iter(self.left_out.iter().filter(|it| files.contains(&it.file)).cloned()));
        let ways = self.ways_from(&backup)?;
        // Each way is tried beside the best ones of the other parts, because one follower may have read a keyspace that another lacks.
        for (part, way) in ways.iter().flat_map(|(part, own)| own.iter().map(move |way| (*part, way))) {
            let division = part.division().map(|it| if it == part { Some(way) } else { ways.get(&it)?.first() });
            let Some((cuts, bridges)) = division.map(|it| it.cloned()).collect::<Option<(Vec<_>, Vec<_>)>>() else {
                continue;
            };
            let (Some((cut, others)), mut source) = (Cut::of_parts(cuts), backup.clone()) else { continue };
            let joined = source.go_on_in(&self.repository, self.archive.clone(), cut, others, bridges.concat());
            if if_restorable(joined)?.is_some() && is_enough(&source) {
                return Ok(Some(source));
            }
        }
        Ok(None)
    }

    /// The marks that a replay from this backup can reach in each part, the most complete one first.
    fn ways_from(&self, backup: &Backup) -> Result<BTreeMap<ArchivePart, Vec<Way>>, BackupError> {
        let (mut ways, archive) = (BTreeMap::<_, Vec<Way>>::new(), &self.archive);
        let Some(base) = backup.base() else { return Ok(ways) };
        let mut tables =
            backup.schema.tables().filter(|it| self.keyspace.as_ref().is_none_or(|name| it.keyspace == *name));
        let has_every_copy = tables.all(|table| backup.has_every_copy_of(table));
        for &End { chunk, time, of_table } in self.ends.iter().filter(|end| base.anchor.taken <= end.time) {
            let located = Located { base: &base, chunk, before: archive.before(chunk).ok().flatten() };
            let cut = match of_table {
                Some(cut) => Some(Cut { nothing_after: cut.nothing_after.max(base.anchor.taken), ..cut }),
                None => if_restorable(self.repository.cut_at(archive, &located, time, self.keyspace.as_ref()))?,
            };
            let Some(cut) = cut.filter(|cut| cut.complete_until >= self.complete_until) else { continue };
            let last = archive.chunk_at((cut.volume, cut.chunk))?;
            let bridges = archive.route(&base, has_every_copy, last, cut.nothing_after, &self.damaged);
            let way = bridges.map(|bridges| (cut, bridges));
            ways.entry(archive.part_of(chunk)).or_default().extend(way);
        }
        ways.values_mut()
            .for_each(|own| own.sort_by_key(|(cut, bridges)| (std::cmp::Reverse(cut.complete_until), bridges.len())));
        Ok(ways)
    }
}

type Way = (Cut, Vec<Bridge>);

fn if_restorable<T>(result: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
    if matches!(result, Err(BackupError::NotRestorable { .. })) { Ok(None) } else { if_readable(result) }
}

impl Backup {
    /// Whether the source has this table, without a gap.
    pub fn has_whole(&self, keyspace: &Name, table: &Name) -> bool {
        self.schema.resolve(keyspace.as_str(), table.as_str()).is_ok_and(|it| self.gaps_of([&*it]).is_empty())
    }

    /// Whether the tables of `earlier`, or the one of this name, have been neither dropped nor truncated in this source.
    pub fn has_tables_of(&self, earlier: &Backup, only: Option<(&Name, &Name)>) -> bool {
        let mut tables = earlier.schema.tables().filter(|it| only.is_none_or(|name| name == (&it.keyspace, &it.name)));
        tables.all(|table| self.schema.table(table.id).is_some())
    }
}
