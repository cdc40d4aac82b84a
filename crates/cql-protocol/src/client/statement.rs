//! A prepared statement.

use super::ClientError;
use crate::protocol::{BoundValue, Column, Prepared, Values};
use bytes::Bytes;
use std::sync::{Arc, Mutex, PoisonError};

/// Good on every connection to the cluster that is in the same keyspace.
#[derive(Debug)]
pub struct Statement {
    text: String,
    id: Bytes,
    markers: Arc<[Column]>,
    /// Replaced when the node says that the table has changed.
    result: Mutex<ResultColumns>,
}

#[derive(Clone, Debug)]
pub(super) struct ResultColumns {
    /// Version 5 only.
    pub id: Option<Bytes>,
    pub columns: Arc<[Column]>,
}

impl Statement {
    pub(super) fn new(text: &str, prepared: Prepared) -> Self {
        let result = ResultColumns { id: prepared.result_metadata_id, columns: prepared.result.columns };
        Statement { text: text.into(), id: prepared.id, markers: prepared.markers, result: Mutex::new(result) }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn id(&self) -> &Bytes {
        &self.id
    }

    pub fn markers(&self) -> &[Column] {
        &self.markers
    }

    /// The columns of the result, as the node last described them; empty for a statement that answers no rows.
    pub fn columns(&self) -> Arc<[Column]> {
        self.result().columns
    }

    /// One value for each marker, from texts as [`kula_values::from_text`] reads them. `null` is null.
    pub fn bind(&self, texts: &[&str]) -> Result<Values, ClientError> {
        if texts.len() != self.markers.len() || texts.len() > usize::from(u16::MAX) {
            let why = format!("{} values for {} markers", texts.len(), self.markers.len());
            return Err(ClientError::Values { why });
        }
        let value = |(text, marker): (&&str, &Column)| {
            let value = (*text != "null").then(|| kula_values::from_text(&marker.ty, text)).transpose();
            value.map_err(|error| ClientError::Values { why: format!("{}: {error}", marker.name) })
        };
        let values: Vec<_> = texts.iter().zip(&*self.markers).map(value).collect::<Result<_, _>>()?;
        Ok(Values::of(values.iter().map(|value| value.as_deref().map_or(BoundValue::Null, BoundValue::Bytes))))
    }

    pub(super) fn result(&self) -> ResultColumns {
        self.result.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set_result(&self, id: Option<Bytes>, columns: Arc<[Column]>) {
        *self.result.lock().unwrap_or_else(PoisonError::into_inner) = ResultColumns { id, columns };
    }
}
