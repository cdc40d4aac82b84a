//! The masks that a restore must add or name, so that it shows no hidden value in silence (`docs/develop/masks.md`).

use crate::{Backup, BackupError, Repository, backup::if_readable};
use kula_catalog::NewMask;
use kula_schema::{IndexedColumn, Mask, Schema, Table};
use kula_types::TableId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The masks that `target` lacks for the data of `source`: those of the source, of the tables of its name that have `ended` since,
/// and of the one that has its name now. Pure.
pub(crate) fn lacking(present: &Schema, source: &Table, ended: &[Arc<Table>], target: &Table) -> Vec<NewMask> {
    let mut masks = BTreeMap::from_iter(source.masks().map(|(column, mask)| (column, mask.clone())));
    masks.extend(ended.iter().rev().flat_map(|later| source.clear_but_masked_in(later)));
    masks.extend(added_in(present, source));
    let for_target = |(column, mask): (IndexedColumn, Mask)| {
        // The target has the source's key, perhaps under other names, and its other columns by name.
        let own = match column {
            IndexedColumn::Cell(_) => target.column_to_index(source.name_and_type(column)?.0)?.0,
            key => key,
        };
        let (name, ty) = target.name_and_type(own).filter(|_| target.masks().all(|(masked, _)| masked != own))?;
        Some(NewMask { column: name.clone(), ty: ty.clone(), mask: Some(mask) })
    };
    masks.into_iter().filter_map(for_target).collect()
}

fn added_in(later: &Schema, table: &Table) -> BTreeMap<IndexedColumn, Mask> {
    later
        .resolve(table.keyspace.as_str(), table.name.as_str())
        .map(|it| table.clear_but_masked_in(&it))
        .unwrap_or_default()
}

/// The masks that later schemas have for the tables of a source.
struct LaterMasks<'a> {
    source: &'a Schema,
    columns: BTreeSet<String>,
}

impl LaterMasks<'_> {
    /// Reads, for each table, the last of these `versions` that has it and the next one, by bisection. A version is a few schemas,
    /// oldest first, or none if it is damaged.
    fn search<T>(
        &mut self,
        versions: &[T],
        tables: Vec<TableId>,
        read: &dyn Fn(&T) -> Result<Vec<Schema>, BackupError>,
    ) -> Result<(), BackupError> {
        // The newest version comes first, because it usually has all tables.
        let mut open = vec![(versions, versions.len().saturating_sub(1), tables)];
        while let Some((versions, at, tables)) = open.pop() {
            let Some(version) = versions.get(at).filter(|_| !tables.is_empty()) else { continue };
            let schemas = read(version)?;
            schemas.iter().for_each(|schema| self.note(schema));
            for (side, is_alive) in [(&versions[..at], false), (&versions[at + 1..], true)] {
                let may_end_there =
                    |id: &TableId| schemas.last().is_none_or(|it| it.current(*id).is_some() == is_alive);
                open.push((side, side.len() / 2, tables.iter().copied().filter(may_end_there).collect()));
            }
        }
        Ok(())
    }

    fn note(&mut self, later: &Schema) {
        for table in self.source.tables() {
            let names = added_in(later, table).into_keys().filter_map(|column| table.name_and_type(column));
            self.columns.extend(names.map(|(name, _)| format!("{}.{}.{name}", table.keyspace, table.name)));
        }
    }
}

impl Repository {
    /// The columns, as `keyspace.table.column`, that are clear in a source and masked in the store's last version of their table.
    pub fn masked_later(&self, source: &Backup) -> Result<BTreeSet<String>, BackupError> {
        let (mut found, cluster) = (LaterMasks { source: &source.schema, columns: BTreeSet::new() }, source.cluster());
        let tables = Vec::from_iter(source.schema.tables().map(|table| table.id));
        let time = source.cut().map(|cut| cut.nothing_after).or(source.name.began());
        let later = self.clusters()?.into_iter().filter(|(name, it)| *it == cluster && name.began() > time);
        found.search(&Vec::from_iter(later), tables.clone(), &|(name, _)| {
            Ok(Vec::from_iter(if_readable(Backup::salvage_for(self, name, &mut |_| false))?.map(|it| it.schema)))
        })?;
        let archive = self.salvaged_archive()?.of_cluster(Some(cluster));
        let mut chunks = Vec::from_iter(archive.chunks().filter(|it| Some(it.nothing_after) > time));
        chunks.sort_by_key(|chunk| chunk.nothing_after);
        found.search(&chunks, tables, &|name| {
            let marks = if_readable(self.chunk(*name))?.map(|chunk| chunk.head.marks).unwrap_or_default();
            let numbers =
                BTreeSet::from_iter(marks.iter().filter(|it| Some(it.nothing_after) > time).map(|it| it.catalog));
            let read = |number| if_readable(self.catalog(name.volume, number).map(|it| it.schema)).transpose();
            numbers.into_iter().filter_map(read).collect()
        })?;
        Ok(found.columns)
    }
}
