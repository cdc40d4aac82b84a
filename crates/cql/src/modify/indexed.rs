//! Refuses values that the index of their column does not take.

use crate::{
    definitions::Table,
    limits::{INDEXED_BYTES_MAX, SAI_INDEXED_BYTES_MAX},
    refusal::Reason,
};
use kula_coordinator::{CellChange, RowAction};
use kula_index::{Form, Part, Source};

pub(super) fn check(table: &Table, action: &RowAction) -> Result<(), Reason> {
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
