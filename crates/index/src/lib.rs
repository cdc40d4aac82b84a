//! The part of secondary indexes that looks into values (`docs/mechanism/indexes.md`). Pure.
//!
//! An `Index` turns a row into terms or a vector, and a condition into an `IndexQuery`. A search finds *candidates*: the `Place`
//! of each row of which some version matches. The reader of these rows decides whether they match now.

mod analyzer;
pub mod codes;
pub mod encoded_ranges;
mod extract;
mod fingerprints;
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
pub use fingerprints::{RowList, RowSet, fingerprint};
pub use kula_values::Order;
pub use leading::Leading;
pub use place::{Place, put_place};
pub use search::{CandidatePage, IndexQuery, Nearest, Sought, TermRange};
pub use secondary::Secondary;
pub use vector::{Probe, Score, SearchMode, Similarity};
pub use view::ViewKey;
