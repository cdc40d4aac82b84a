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
//! | | `index_rules` | what Cassandra refuses beside an index, and when it needs `ALLOW FILTERING` |
//! | | `access`, `ordering`, `groups` | the other steps of the `plan`: which indexes are searched, the order, the groups |
//! | each page | `execute`, `by_index`, `nearest`, `rows`, `view` | which reads are made, of which kind of table |
//! | | `isolation` | how the reads of one partition see the same writes |
//! | | `together`, `resorted` | when many rows of one partition take one read |
//! | | `budget`, `warnings` | how much is read, when the page ends, and what the client is told about it |
//! | each row | `collector` | the way of a row through the steps below |
//! | | `sieve`, `filter` | whether the row passes |
//! | | `groups`, `aggregate`, `sink`, `projection` | its group, its place in the order, and its bytes |

mod access;
mod aggregate;
mod budget;
mod by_index;
mod collector;
mod execute;
mod filter;
mod groups;
mod index_rules;
mod inputs;
mod isolation;
mod names;
mod nearest;
mod needed;
mod ordering;
mod plan;
mod position;
mod prepare;
mod projection;
mod reader;
mod relations;
mod resorted;
mod restrictions;
mod rows;
mod scales;
mod selectors;
mod sieve;
mod sink;
#[cfg(test)]
mod tests;
mod together;
mod typed;
mod view;
mod warnings;

pub use execute::{Page, PageRequest, SelectError};
pub use plan::Plan;
pub use position::{NoPosition, Position};
pub use prepare::prepare;
pub use reader::{Reader, RowScan, RowSearch};
