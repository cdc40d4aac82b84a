//! The value of a key in a typed table as the one column of a row: a counter, a set of texts, a boolean, or JSON.

use super::inputs::{Sibling, Times};
use crate::refusal::{Reason, Refusal};
use bytes::Bytes;
use kula_coordinator::{RowSelection, RowsAnswer, limits::ROWS_ANSWER_BYTES_MAX};
use kula_schema::{Table, TableKind};
use kula_values::{Type, assemble};
use serde_json::Value;

/// The read of a whole value.
pub(super) fn selection() -> RowSelection {
    RowSelection { bytes_max: ROWS_ANSWER_BYTES_MAX, ..kula_crdt::selection(None, usize::MAX) }
}

/// The column that shows a typed value; None if the value is empty, and so has no row.
pub(super) fn column(table: &Table, answer: &RowsAnswer) -> Result<Option<Sibling>, Refusal> {
    if answer.next.is_some() {
        let rule = "has too many elements for one row; read it page by page over HTTP";
        return Err(Reason::rule(format!("a value of {}", table.name), rule).into());
    }
    let refused = |error| Reason::Typed { code: kula_operator::codes::of_crdt(&error), problem: error.to_string() };
    let (Some(value), Some(written)) =
        (kula_crdt::value(table, &answer.partition).map_err(refused)?, answer.partition.highest_timestamp())
    else {
        return Ok(None);
    };
    let value = match (table.kind, value) {
        (TableKind::Counter, value) => Bytes::copy_from_slice(&value.as_i64().unwrap_or(0).to_be_bytes()),
        (TableKind::Flag, _) => Bytes::from_static(&[1]),
        (_, Value::Array(elements)) => {
            let set =
                assemble(&Type::Set(Type::TEXT.into()), elements.iter().map(|text| text.as_str().map(str::as_bytes)));
            set.map_err(|error| Reason::Value { name: "value".into(), error })?.into()
        }
        (_, value) => value.to_string().into(),
    };
    Ok(Some(Sibling { value, content_type: None, times: Times { written, expires: None } }))
}
