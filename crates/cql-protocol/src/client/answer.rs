//! The result of a successful request.

use super::ClientError;
use crate::protocol::{Column, QueryResult, Rows};
use bytes::Bytes;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryAnswer {
    pub result: QueryResult,
    pub warnings: Vec<String>,
    /// The `session_id` in `system_traces`, if the request was traced.
    pub tracing_id: Option<Uuid>,
}

impl QueryAnswer {
    /// The page; `None` for a statement that answers no rows.
    pub fn rows(&self) -> Option<&Rows> {
        match &self.result {
            QueryResult::Rows(rows) => Some(rows),
            _ => None,
        }
    }

    /// Empty for a statement that answers no rows.
    pub fn columns(&self) -> &[Column] {
        self.rows().map_or(&[], |rows| &rows.metadata.columns)
    }

    /// Start of the next page; `None` after the last one.
    pub fn paging_state(&self) -> Option<Bytes> {
        self.rows()?.metadata.paging_state.clone()
    }

    /// The page with each value as [`kula_values::to_text`] writes it, and `null` for a missing one.
    pub fn texts(&self) -> Result<Vec<Vec<String>>, ClientError> {
        let text = |(value, column): (Option<&[u8]>, &Column)| match value {
            Some(value) => kula_values::to_text(&column.ty, value).map_err(ClientError::protocol),
            None => Ok("null".into()),
        };
        let rows = self.rows().into_iter().flat_map(Rows::iter);
        rows.map(|row| row.into_iter().zip(self.columns()).map(text).collect()).collect()
    }
}
