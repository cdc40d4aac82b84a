//! `SELECT` (`docs/mechanism/rows.md`).
//!
//! `prepare` checks a statement against its table and makes a plan, which owns what it needs. `Plan::page` answers one
//! request with one page. The rows come from a `Reader`; everything else here is pure. A page leaves nothing behind but its
//! position, so the next page may be asked of any node.
//!
//! | when | file | decides |
//! |---|---|---|
//! | prepared | `selectors`, `names`, `inputs` | what a row shows, and what is taken from a stored row for it |
//! | | `relations`, `restrictions` | which conditions choose partitions and slices, and which are filters |
//! | each page | `plan`, `rows` | which reads are made, of which kind of table |
//! | each row | `collector`, `filter`, `projection`, `sink`, `aggregate` | whether the row is shown, and when the page ends |

mod aggregate;
mod collector;
mod filter;
mod inputs;
mod names;
mod plan;
mod position;
mod prepare;
mod projection;
mod reader;
mod relations;
mod restrictions;
mod rows;
mod selectors;
mod sink;
#[cfg(test)]
mod tests;
mod typed;

pub use plan::{Page, PageRequest, Plan, SelectError};
pub use position::{NoPosition, Position};
pub use prepare::prepare;
pub use reader::{Reader, RowScan};
