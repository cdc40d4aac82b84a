//! The masks and the audit that a restore adds, so that it shows no hidden value and records each read (`docs/develop/masks.md`).

use crate::{BackupError, Node, table::change_schema};
use kula_catalog::{Command, NewMask};
use kula_schema::{AUDIT, Audit, IndexedColumn, Mask, Schema, Table, TableChange, TableOptions};
use std::{collections::BTreeMap, sync::Arc};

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

/// Sets the masks that `lacking` finds, and returns the names of their columns.
pub(crate) async fn add_masks(
    node: &Node,
    present: &Schema,
    source: &Table,
    later: &[Arc<Table>],
    target: &Table,
) -> Result<Vec<String>, BackupError> {
    let masks = lacking(present, source, later, target);
    let columns = Vec::from_iter(masks.iter().map(|mask| mask.column.to_string()));
    if !masks.is_empty() {
        alter(node, target, TableOptions::default(), masks).await.map_err(|error| {
            BackupError::refused(format!("{} needs masks for {}, but {error}", target.name, columns.join(", ")))
        })?;
    }
    Ok(columns)
}

/// Gives the target the highest audit that a table of the source's name is known to have had since. A copy from an older
/// backup would otherwise show the same rows unrecorded.
pub(crate) async fn raise_audit(
    node: &Node,
    present: &Schema,
    source: &Table,
    later: &[Arc<Table>],
    target: &Table,
) -> Result<(), BackupError> {
    let present = present.resolve(source.keyspace.as_str(), source.name.as_str()).ok();
    let level = later.iter().chain(&present).map(|it| it.options.audit()).fold(source.options.audit(), Audit::max);
    if level <= target.options.audit() {
        return Ok(());
    }
    let mut options = TableOptions::default();
    options.set_cql(AUDIT.name, &format!("'{level}'")).map_err(|it| BackupError::failed(it.to_string()))?;
    alter(node, target, options, Vec::new()).await
}

async fn alter(node: &Node, table: &Table, options: TableOptions, masks: Vec<NewMask>) -> Result<(), BackupError> {
    let (keyspace, name, change) = (table.keyspace.clone(), table.name.clone(), TableChange::Options(options));
    change_schema(node, Command::AlterTable { keyspace, name, change, masks }).await
}
