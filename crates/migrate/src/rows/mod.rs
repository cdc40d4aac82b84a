//! Rows as their cells, each with its timestamp and expiry: how they are selected, compared and written through CQL.

mod access;
mod compare;
mod guess;
mod row;
mod shape;
#[cfg(test)]
mod tests;
mod writes;

pub use access::{Reader, Writer, wall_micros};
pub(crate) use compare::{Likeness, compare};
pub use guess::{Guess, StatedTtls, TTL_OF_CELLS};
pub use row::{Cell, Marker, Row, Stamp, cells_of, value_of};
pub(crate) use row::{Key, literal};
pub use shape::{Column, Shape};
pub(crate) use writes::Mode;
