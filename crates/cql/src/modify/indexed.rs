//! Refuses values that an index or a view of their table does not take.

use crate::{
    definitions::Table,
    limits::{INDEXED_BYTES_MAX, SAI_INDEXED_BYTES_MAX},
    refusal::Reason,
};
use kula_coordinator::{CellChange, RowAction};
use kula_index::{Form, Part, Source};
use kula_types::PartitionKey;

pub(super) fn check(table: &Table, key: &PartitionKey, action: &RowAction) -> Result<(), Reason> {
    check_indexes(table, action)?;
    check_views(table, key, action)
}

fn check_views(table: &Table, key: &PartitionKey, action: &RowAction) -> Result<(), Reason> {
    let (RowAction::Insert { clustering, cells } | RowAction::Update { clustering, cells }) = action else {
        return Ok(());
    };
    let values = cells.iter().filter_map(|cell| match cell {
        CellChange::Put { id, value } => Some((id.column, &value[..])),
        _ => None,
    });
    for (name, view) in &table.views {
        let is_too_long = |cell| view.is_too_long(key, clustering.as_bytes(), cell);
        let is_refused = match view.cell() {
            Some(own) => values.clone().any(|(column, value)| column == own && is_too_long(value)),
            // An update that only deletes cells gives the view no row.
            None => (matches!(action, RowAction::Insert { .. }) || values.clone().next().is_some()) && is_too_long(&[]),
        };
        if is_refused {
            let problem = format!("the row's partition key or clustering key in the view {name} would pass 64 KiB");
            return Err(Reason::Typed { problem, code: &kula_operator::codes::STATEMENT_TOO_LARGE });
        }
    }
    Ok(())
}

fn check_indexes(table: &Table, action: &RowAction) -> Result<(), Reason> {
    let (RowAction::Insert { cells, .. } | RowAction::Update { cells, .. } | RowAction::UpdateStatics { cells }) =
        action
    else {
        return Ok(());
    };
    for of in table.indexes.iter().filter(|of| of.index.part != Part::Keys) {
        let (Source::Static(column) | Source::Regular(column)) = of.index.source else { continue };
        let max = if of.is_sai { SAI_INDEXED_BYTES_MAX } else { INDEXED_BYTES_MAX };
        for cell in cells {
            match cell {
                CellChange::Put { id, value } if id.column == column && value.len() > max => {
                    let (column, found) = (&table.columns[of.column].name, value.len());
                    let problem =
                        format!("the value of {column} has {found} bytes; its index {} takes at most {max}", of.name);
                    return Err(Reason::Typed { problem, code: &kula_operator::codes::STATEMENT_TOO_LARGE });
                }
                CellChange::Put { id, value } if id.column == column && !value.is_empty() => {
                    if let Form::Vectors(similarity) = of.index.form
                        && let Some(rule) = similarity.fault(value)
                    {
                        return Err(Reason::rule(format!("the vector for the index {}", of.name), rule));
                    }
                }
                _ => {}
            }
        }
    }
    Ok(())
}
