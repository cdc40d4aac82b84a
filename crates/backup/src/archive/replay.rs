//! A backup together with the archive's writes up to a mark.

use super::{
    ArchivePart, Bridge,
    chunk::{Decoded, Mark, fields},
    index::{Archive, Base, Located, nearest_times},
    name::{Anchor, ChunkName, Cut, rounded_down, shown_time},
};
use crate::{Backup, BackupError, Repository, SourceSet, limits, words::BROKEN_ARCHIVE};
use kula_feed::Shortfall;
use kula_lattice::Join;
use kula_placement::Ring;
use kula_schema::{Schema, Table};
use kula_types::{Name, TableId, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const LOST_SCHEMA: &str = "the schema of that time is lost";

#[derive(Clone)]
pub(crate) struct Replay {
    /// The mark with the earliest first time, with the times that hold for all parts, and the marks of the other parts.
    pub cut: Cut,
    pub other_cuts: Vec<Cut>,
    pub bridges: Vec<Bridge>,
    /// The keyspaces for which one of those marks does not hold.
    short: Vec<(Name, Shortfall)>,
    /// The tables, as `keyspace.table`, with rows that were restored after the backup and are not in the archive.
    lost_tables: BTreeSet<String>,
    /// The ring at the mark, which has the settings of keyspaces that are newer than the backup.
    pub ring: Ring,
    /// The schema of the backup alone, whose seals say which of its copies are stale.
    pub base_schema: Schema,
    /// The tables into which a restore had not finished by the mark's first time. Its catalog may be later than its writes.
    half_restored: BTreeSet<TableId>,
    pub(super) archive: Arc<Archive>,
    /// The chunks whose writes count, oldest first within each part.
    pub chunks: Vec<ChunkName>,
}

impl Repository {
    /// The backup and the archive that restore a time. Without `named` it takes the latest complete backup before that time.
    pub fn at_time(&self, time: Timestamp, named: Option<Backup>) -> Result<Backup, BackupError> {
        self.at_time_in(self.salvaged_archive()?, time, named, None)
    }

    /// As `at_time`, from this part of the archive. With a `keyspace`, the backup need cover only that.
    pub fn at_time_in(
        &self,
        archive: Archive,
        time: Timestamp,
        named: Option<Backup>,
        keyspace: Option<&Name>,
    ) -> Result<Backup, BackupError> {
        let bases = match &named {
            Some(backup) => vec![backup.base().ok_or_else(|| backup.without_anchor())?],
            None => self.bases_for(&archive, time, keyspace)?,
        };
        let may_choose_again = named.is_none() && keyspace.is_none();
        let backup = self.at_time_from(&bases, archive, time, named, keyspace)?;
        if !may_choose_again || backup.fills_cluster() {
            return Ok(backup);
        }
        // A strict keyspace may have lost logs since the last complete backup, and have a later base that lacks only sloppy ones.
        let archive = self.salvaged_archive()?.of_cluster(Some(backup.cluster()));
        let later = self.at_time_from(&self.bases()?, archive, time, None, None)?;
        Ok(if later.fills_cluster() { later } else { backup })
    }

    fn at_time_from(
        &self,
        bases: &[Base],
        archive: Archive,
        time: Timestamp,
        named: Option<Backup>,
        keyspace: Option<&Name>,
    ) -> Result<Backup, BackupError> {
        let (mut best, mut failure) = (BTreeMap::<ArchivePart, (Cut, &Base)>::new(), None);
        let of_named = |error| match (error, &named) {
            (BackupError::NotRestorable { why }, Some(backup)) => {
                BackupError::NotRestorable { why: format!("from backup {}, {why}", backup.name) }
            }
            (error, _) => error,
        };
        for located in archive.locate(time, bases).map_err(of_named)? {
            let part = archive.part_of(located.chunk);
            match self.cut_at(&archive, &located, time, keyspace) {
                Ok(cut) if best.get(&part).is_some_and(|(best, _)| best.complete_until >= cut.complete_until) => {}
                Ok(cut) => _ = best.insert(part, (cut, located.base)),
                Err(BackupError::NotRestorable { why }) => failure = Some((why, located.chunk)),
                Err(error) => return Err(error),
            }
        }
        let of_division = |part: &ArchivePart| {
            let (cut, others) =
                Cut::of_parts(part.division().map(|part| Some(best.get(&part)?.0)).collect::<Option<_>>()?)?;
            Some((cut, others, best[part].1))
        };
        let Some((cut, others, base)) = best.keys().filter_map(of_division).max_by_key(|(cut, ..)| cut.complete_until)
        else {
            let (mut why, chunk) =
                failure.ok_or_else(|| BackupError::failed("the archive has no mark for that time"))?;
            if why.starts_with(LOST_SCHEMA) {
                let cluster = archive.volume(chunk.volume).map(|it| it.cluster);
                let own = archive.of_cluster(cluster);
                let (before, after) =
                    self.nearest_with_catalog(&own.of_part(own.part_of(chunk)), &own.intervals(bases), time)?;
                why = format!("{why}; {}", nearest_times(before, after).as_deref().unwrap_or("no time is restorable"));
            }
            return Err(BackupError::NotRestorable { why });
        };
        let mut backup = named.map_or_else(|| Backup::salvage(self, &base.name), Ok)?;
        backup.go_on_in(self, archive, cut, others, Vec::new()).map(|()| backup)
    }

    /// The last mark that has nothing from after this time.
    pub(super) fn cut_at(
        &self,
        archive: &Archive,
        located: &Located<'_>,
        time: Timestamp,
        keyspace: Option<&Name>,
    ) -> Result<Cut, BackupError> {
        let chunks = [located.chunk].into_iter().chain(located.before);
        let Some((name, number, mark)) = self.last_mark_until(archive, chunks, time)? else {
            return Err(lost(archive, located.chunk, BackupError::damaged(&located.chunk.object())));
        };
        // Another follower may have an intact catalog of that time.
        let catalog = self.catalog(name.volume, mark.catalog).map_err(|error| match error.is_damage() {
            true => BackupError::NotRestorable { why: format!("{LOST_SCHEMA}, because {error}") },
            false => error,
        })?;
        // A keyspace that has only just fallen behind is restored up to its own time.
        let wanted = catalog
            .short
            .iter()
            .filter(|(name, short)| keyspace.map_or(short.unused_since.is_none(), |it| it == *name));
        let own = wanted.filter_map(|(_, short)| short.complete_until.map(rounded_down));
        let recent = own.filter(|own| time <= own.saturating_add(limits::PAUSE_MAX));
        let nothing_after = mark.nothing_after.max(located.base.anchor.taken);
        Ok(Cut {
            volume: name.volume,
            chunk: name.number,
            mark: number,
            complete_until: recent.fold(mark.complete_until, Timestamp::min),
            nothing_after,
        })
    }

    /// The chunk and the catalog of a mark.
    fn catalog_at(&self, archive: &Archive, cut: &Cut) -> Result<(ChunkName, Decoded), BackupError> {
        let last = archive.chunk_at((cut.volume, cut.chunk))?;
        let marks = self.chunk(last).map_err(|error| lost(archive, last, error))?.head.marks;
        let mark = marks.get(cut.mark).ok_or_else(|| BackupError::failed("the order names no mark of the archive"))?;
        Ok((last, self.catalog(cut.volume, mark.catalog)?))
    }

    /// The last mark up to a time in these chunks, which come newest first, with its chunk and its number there.
    fn last_mark_until(
        &self,
        archive: &Archive,
        chunks: impl Iterator<Item = ChunkName>,
        time: Timestamp,
    ) -> Result<Option<(ChunkName, usize, Mark)>, BackupError> {
        for name in chunks {
            let marks = self.chunk(name).map_err(|error| lost(archive, name, error))?.head.marks;
            if let Some(number) = marks.iter().rposition(|mark| mark.nothing_after <= time) {
                return Ok(Some((name, number, marks[number])));
            }
        }
        Ok(None)
    }

    /// The schema of a mark before this time. None if the chunks have no such mark, or its catalog is damaged.
    fn schema_before(
        &self,
        archive: &Archive,
        chunks: &[ChunkName],
        time: Timestamp,
    ) -> Result<Option<Schema>, BackupError> {
        let holder = chunks.iter().position(|chunk| chunk.nothing_after > time).map_or(chunks.len(), |at| at + 1);
        let Some((name, _, mark)) = self.last_mark_until(archive, chunks[..holder].iter().rev().copied(), time)? else {
            return Ok(None);
        };
        match self.catalog(name.volume, mark.catalog) {
            Err(damage) if damage.is_damage() => Ok(None),
            catalog => Ok(Some(catalog?.schema)),
        }
    }
}

impl Backup {
    /// The mark to which the restore goes on; None if it is that of the backup alone.
    pub fn cut(&self) -> Option<Cut> {
        self.replay.as_ref().map(|replay| replay.cut)
    }

    pub(crate) fn anchor(&self) -> Option<Anchor> {
        Anchor::of_parts(self.nodes.iter().map(|snapshot| snapshot.part.anchor.as_ref()))
    }

    pub(crate) fn base(&self) -> Option<Base> {
        Base::new(&self.name, self.anchor())
    }

    /// The ring whose keyspaces are restored.
    pub(crate) fn latest_ring(&self) -> &Ring {
        self.replay
            .as_ref()
            .map(|replay| &replay.ring)
            .filter(|ring| ring.version > self.ring.version)
            .unwrap_or(&self.ring)
    }

    /// Whether the archive lacks writes to a table up to the mark: it is not archived, or was half restored then.
    pub(crate) fn archive_lacks(&self, table: &Table) -> bool {
        let is_left_out = !self.schema.archives(table) && !table.is_internal();
        self.replay.as_ref().is_some_and(|replay| {
            let lacks_overlap = replay.bridges.iter().any(|it| it.by.is_none()) && !self.has_every_copy_of(table);
            is_left_out || lacks_overlap || self.lacks_restored_rows(table) || replay.half_restored.contains(&table.id)
        })
    }

    pub(crate) fn lacks_restored_rows(&self, Table { keyspace, name, .. }: &Table) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.lost_tables.contains(&format!("{keyspace}.{name}")))
    }

    pub(super) fn has_every_copy_of(&self, table: &Table) -> bool {
        self.nodes.iter().all(|it| it.part.has_all_guests) && self.absent().is_empty() && !self.has_lacks(table)
    }

    /// The time at which a table was created or truncated, if that was after the backup's snapshots. The archive alone has its writes.
    pub(crate) fn begun_in_archive(&self, table: &Table) -> Option<Timestamp> {
        self.replay.as_ref().filter(|replay| replay.base_schema.table(table.id).is_none())?;
        let taken = self.anchor()?.taken;
        Some(table.emptied_at().unwrap_or(table.created)).filter(|begun| *begun > taken)
    }

    /// The shortfalls of a table's keyspace, without the gaps from before the table began.
    pub(crate) fn shortfalls_of(&self, table: &Table) -> impl Iterator<Item = Shortfall> {
        let begun = self.begun_in_archive(table);
        let all = self.replay.iter().flat_map(|replay| &replay.short);
        let of_keyspace = all.filter(|(name, _)| *name == table.keyspace).map(|(_, short)| *short);
        of_keyspace.filter(move |it| it.complete_until.is_some() || it.lost_until >= begun)
    }

    /// Adds the archive up to the marks of an order, if it has any, with their schema and roles. Reads no writes yet.
    pub(crate) fn go_on_to(&mut self, repository: &Repository, sources: Option<&SourceSet>) -> Result<(), BackupError> {
        let Some(SourceSet { cut: Some(cut), other_cuts, bridges, .. }) = sources else { return Ok(()) };
        let base_schema = self.schema.clone();
        match self.go_on_in(repository, repository.archive()?, *cut, other_cuts.clone(), bridges.clone()) {
            Err(BackupError::Missing { .. }) => {
                // The first try may have joined the schemas of some parts.
                self.schema = base_schema;
                self.go_on_in(repository, repository.salvaged_archive()?, *cut, other_cuts.clone(), bridges.clone())
            }
            joined => joined,
        }
    }

    pub(super) fn go_on_in(
        &mut self,
        repository: &Repository,
        archive: Archive,
        cut: Cut,
        other_cuts: Vec<Cut>,
        bridges: Vec<Bridge>,
    ) -> Result<(), BackupError> {
        let (base, base_schema) = (self.base().ok_or_else(|| self.without_anchor())?, self.schema.clone());
        let (mut paths, mut parts, mut shortfalls, mut latest) = (Vec::new(), Vec::new(), Vec::new(), None::<Ring>);
        let mut lost_rows = Vec::new();
        for end in [&cut].into_iter().chain(&other_cuts) {
            let (last, Decoded { ring, schema, roles, short, lost_tables }) = repository.catalog_at(&archive, end)?;
            paths.push(archive.path(&base, last, &bridges)?);
            parts.push(archive.part_of(last));
            shortfalls.extend(short);
            lost_rows.extend(lost_tables);
            latest = latest.filter(|latest| latest.version > ring.version).or(Some(ring));
            self.schema.join(schema);
            self.roles.join(roles);
        }
        for place in bridges.iter().filter_map(|bridge| bridge.by) {
            let catalog = repository.last_catalog(archive.chunk_at(place)?)?;
            shortfalls.extend(catalog.short);
            lost_rows.extend(catalog.lost_tables);
        }
        parts.sort_unstable();
        let ring = latest.filter(|_| parts[0].division().eq(parts.iter().copied()));
        let ring =
            ring.ok_or_else(|| BackupError::refused("the order does not name a mark in each part of the archive"))?;
        let mut half_restored = half_restored_in(&self.schema, &base_schema);
        if !half_restored.is_empty()
            && let Some(proven) = repository.schema_before(&archive, &paths[0], cut.complete_until)?
        {
            half_restored = &half_restored & &half_restored_in(&self.schema, &proven);
        }
        shortfalls.retain_mut(|(_, short)| {
            short.complete_until.take_if(|until| *until >= cut.complete_until);
            short.lost_until.take_if(|until| *until < base.began);
            short.complete_until.or(short.lost_until).is_some()
        });
        let (archive, chunks) = (Arc::new(archive), paths.concat());
        self.replay = Some(Replay {
            cut,
            other_cuts,
            bridges,
            short: shortfalls,
            lost_tables: lost_rows
                .into_iter()
                .filter(|(_, until)| *until >= base.began)
                .map(|(name, _)| name)
                .collect(),
            ring,
            base_schema,
            half_restored,
            archive,
            chunks,
        });
        Ok(())
    }

    fn without_anchor(&self) -> BackupError {
        BackupError::NotRestorable { why: format!("backup {} began before the archive did", self.name) }
    }
}

impl Replay {
    pub fn stored_bytes(&self, chunks: &[ChunkName]) -> u64 {
        chunks.iter().map(|chunk| self.archive.stored_bytes(*chunk)).sum()
    }

    /// Reads these chunks of the replay. `take` gets the stored bytes of each, and its writes before the mark.
    pub fn read(
        &self,
        repository: &Repository,
        chunks: &[ChunkName],
        mut take: impl FnMut(u64, &mut dyn Iterator<Item = &[u8]>) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        for (name, chunk) in repository.chunks(&self.archive, chunks.iter().copied()) {
            let chunk = chunk.map_err(|error| lost(&self.archive, name, error))?;
            let cut = self
                .other_cuts
                .iter()
                .chain([&self.cut])
                .find(|it| (it.volume, it.chunk) == (name.volume, name.number));
            let end = cut.and_then(|cut| chunk.head.marks.get(cut.mark)).map_or(chunk.writes.len(), |mark| mark.bytes);
            take(self.archive.stored_bytes(name), &mut fields(&chunk.writes[..end]))?;
        }
        Ok(())
    }
}

/// The tables of `schema` with a restore that `earlier` does not know as finished.
fn half_restored_in(schema: &Schema, earlier: &Schema) -> BTreeSet<TableId> {
    let is_half_restored = |table: &&Arc<Table>| {
        table.restores().any(|(source, record)| {
            let known = earlier.table(table.id).and_then(|table| table.restore(source));
            !record.is_finished || !known.is_some_and(|known| known.is_finished && known.began == record.began)
        })
    };
    schema.tables().filter(is_half_restored).map(|table| table.id).collect()
}

/// The error for a chunk that a restore needs.
fn lost(archive: &Archive, chunk: ChunkName, error: BackupError) -> BackupError {
    if !error.is_damage() {
        return error;
    }
    let before = archive.before(chunk).ok().flatten().map(|before| shown_time(before.nothing_after));
    let rest = before.map(|before| format!("; it is not needed for times up to {before}")).unwrap_or_default();
    BackupError::NotRestorable { why: format!("{BROKEN_ARCHIVE} before that time, because {error}{rest}") }
}
