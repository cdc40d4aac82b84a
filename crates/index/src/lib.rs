//! The part of secondary indexes that looks into values (`docs/mechanism/indexes.md`). Pure.
//!
//! An `Index` turns a row into terms or a vector, and a condition into a `Search`. A search finds *candidates*: the `Place`
//! of each row of which some version matches. The reader of these rows decides whether they match now.

mod analyzer;
pub mod codes;
mod extract;
mod leading;
pub mod limits;
mod place;
mod rotation;
mod search;
mod secondary;
mod term;
#[cfg(test)]
mod tests;
mod vector;
pub mod view;

pub use analyzer::Analyzer;
pub use extract::{Cells, Entry, Form, Index, IndexId, Part, Source};
pub use kula_values::Order;
pub use leading::Leading;
pub use place::{Place, put_place};
pub use search::{Nearest, Search, TermRange, Wanted};
pub use secondary::Secondary;
pub use vector::{Probe, Score, SearchMode, Similarity};
pub use view::ViewKey;
