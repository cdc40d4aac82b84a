//! Definitions, values and statements, drawn from a seed. Pure.

pub mod schema;
pub mod values;
pub mod writes;
