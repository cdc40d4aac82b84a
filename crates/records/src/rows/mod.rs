//! Tables with columns, whose records are rows. They are written and read through CQL (`docs/develop/import.md`).
//!
//! The record of a row is the JSON object of [`kula_kv::row::object`]: the same for a line of a file that is imported and
//! for the row that is read back, so digests compare as those of values do.

mod columns;
mod date_format;
mod define;
mod field;
mod instants;
mod json;
mod link;
mod pages;
mod spelling;
mod stamps;
mod writer;

pub use columns::Columns;
pub(crate) use columns::column_name;
pub use date_format::DateFormat;
pub use define::{Defined, define_columns};
pub(crate) use field::FieldReader;
pub(crate) use instants::local_millis;
pub(crate) use link::Link;
pub(crate) use pages::RowPages;
pub(crate) use writer::{RowPut, RowWriter};
