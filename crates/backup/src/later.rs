//! A cluster's roles and schemas from after the source of a restore, which limit the access that the restore gives (ADR 0092).

use crate::{Backup, BackupError, Repository, backup::if_readable, masks};
use kula_access::Roles;
use kula_schema::{Schema, Table};
use kula_types::{TableId, Timestamp};
use std::{collections::BTreeSet, sync::Arc};

/// A cluster's roles and schema at one time.
type Version = (Option<Timestamp>, Roles, Schema);

/// The newest version of a cluster, and the last one with each table that has been dropped since; oldest first.
#[derive(Default)]
pub struct Later(Vec<Version>);

impl Later {
    /// The later tables with the name of this one, latest first.
    pub(crate) fn tables(&self, table: &Table) -> Vec<Arc<Table>> {
        let named = |(_, _, schema): &Version| schema.resolve(table.keyspace.as_str(), table.name.as_str()).ok();
        self.0.iter().rev().filter_map(named).collect()
    }

    /// The roles of `source`, without what they have lost since.
    pub(crate) fn roles(&self, source: &Backup) -> Roles {
        source.roles.limited_by(self.0.iter().map(|(_, roles, schema)| (roles, schema)))
    }

    /// The roles of `source` that have since been dropped, lost a right, or got another password or a higher audit.
    pub fn limited_roles(&self, source: &Backup) -> Vec<String> {
        source.roles.differing_from(&self.roles(source)).map(ToString::to_string).collect()
    }

    /// The columns, as `keyspace.table.column`, that are clear in `source` and were masked later.
    pub fn masked_columns(&self, source: &Backup) -> Vec<String> {
        let of_table = |table: &Arc<Table>| {
            let masks = masks::lacking(&source.schema, table, &self.tables(table), table);
            Vec::from_iter(masks.iter().map(|mask| format!("{}.{}.{}", table.keyspace, table.name, mask.column)))
        };
        source.schema.tables().flat_map(of_table).collect()
    }

    /// Reads, for each table, the last of these `objects` that has it and the next one, by bisection. An object has a few
    /// versions, oldest first, or none if it is damaged.
    fn search<T>(
        &mut self,
        objects: &[T],
        tables: Vec<TableId>,
        read: &dyn Fn(&T) -> Result<Vec<Version>, BackupError>,
    ) -> Result<(), BackupError> {
        // The newest object comes first, because it usually has all tables.
        let mut open = vec![(objects, objects.len().saturating_sub(1), tables)];
        while let Some((objects, at, tables)) = open.pop() {
            let Some(object) = objects.get(at).filter(|_| !tables.is_empty()) else { continue };
            let versions = read(object)?;
            for (side, is_alive) in [(&objects[..at], false), (&objects[at + 1..], true)] {
                let may_end_there =
                    |id: &TableId| versions.last().is_none_or(|(.., it)| it.current(*id).is_some() == is_alive);
                open.push((side, side.len() / 2, tables.iter().copied().filter(may_end_there).collect()));
            }
            self.0.extend(versions);
        }
        Ok(())
    }
}

impl Repository {
    /// Searches the backups and the archive of the source's cluster.
    pub fn later(&self, source: &Backup) -> Result<Later, BackupError> {
        let (mut found, cluster) = (Later::default(), source.cluster());
        let tables = Vec::from_iter(source.schema.tables().map(|table| table.id));
        let time = source.cut().map(|cut| cut.nothing_after).or(source.name.began());
        let later = self.clusters()?.into_iter().filter(|(name, it)| *it == cluster && name.began() > time);
        found.search(&Vec::from_iter(later), tables.clone(), &|(name, _)| {
            let backup = if_readable(Backup::salvage_for(self, name, &mut |_| false))?;
            Ok(Vec::from_iter(backup.map(|it| (name.began(), it.roles, it.schema))))
        })?;
        let archive = self.salvaged_archive()?.of_cluster(Some(cluster));
        let mut chunks = Vec::from_iter(archive.chunks().filter(|it| Some(it.nothing_after) > time));
        chunks.sort_by_key(|chunk| chunk.nothing_after);
        found.search(&chunks, tables, &|name| {
            let marks = if_readable(self.chunk(*name))?.map(|chunk| chunk.head.marks).unwrap_or_default();
            let numbers =
                BTreeSet::from_iter(marks.iter().filter(|it| Some(it.nothing_after) > time).map(|it| it.catalog));
            let version = |number| {
                let catalog = if_readable(self.catalog(name.volume, number))?;
                Ok(catalog.map(|it| (Some(name.nothing_after), it.roles, it.schema)))
            };
            numbers.into_iter().map(version).filter_map(Result::transpose).collect()
        })?;
        found.0.sort_by_key(|(time, ..)| *time);
        Ok(found)
    }
}
