//! The masks that a restore must add or name, so that it shows no hidden value in silence (`docs/masks.md`).

use crate::{Backup, BackupError, Repository, backup::if_readable};
use kula_catalog::NewMask;
use kula_schema::{IndexedColumn, Mask, Schema, Table};
use std::collections::{BTreeMap, BTreeSet};

/// The masks that `target` lacks for the data of `source`: those of the source, and of the table that has its name now. Pure.
pub(crate) fn lacking(present: &Schema, source: &Table, target: &Table) -> Vec<NewMask> {
    let mut masks = BTreeMap::from_iter(source.masks().map(|(column, mask)| (column, mask.clone())));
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

impl Repository {
    /// The columns, as `keyspace.table.column`, that are clear in a source and masked in its cluster's latest backup or mark.
    pub fn masked_later(&self, source: &Backup) -> Result<BTreeSet<String>, BackupError> {
        let (mut schemas, cluster) = (Vec::new(), source.cluster());
        if let Some((latest, _)) = self.clusters()?.iter().rfind(|(name, it)| **it == cluster && **name > source.name) {
            schemas.extend(if_readable(Backup::salvage_for(self, latest, &mut |_| false))?.map(|it| it.schema));
        }
        let archive = self.archive()?.of_cluster(Some(cluster));
        if let Some(newest) = archive.tips(|_| true).first().filter(|it| source.name.is_before(it.nothing_after)) {
            schemas.extend(if_readable(self.last_catalog(*newest))?.map(|it| it.schema));
        }
        let mut columns = BTreeSet::new();
        for table in source.schema.tables() {
            let added = schemas.iter().flat_map(|later| added_in(later, table).into_keys());
            let names = added.filter_map(|column| table.name_and_type(column));
            columns.extend(names.map(|(name, _)| format!("{}.{}.{name}", table.keyspace, table.name)));
        }
        Ok(columns)
    }
}
