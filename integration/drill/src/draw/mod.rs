//! Definitions, values and statements, drawn from a seed. Pure.

pub mod layout;
pub mod schema;
pub mod values;
pub mod writes;
