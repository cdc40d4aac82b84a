//! The types of CQL, and what can be done with a value whose bytes and type are known: check it, compare it, take it
//! apart, write it as text, and make it a part of a key.
//!
//! A value is the bytes that drivers send and get (native protocol, section 6 of its specification). They are stored as
//! they are, so most reads and writes never look into them. The crate is pure.

mod calendar;
mod check;
mod compare;
mod duration;
mod error;
#[cfg(test)]
mod generate;
mod history;
mod identifier;
pub mod key;
pub mod limits;
mod literal;
mod native;
mod number;
mod parts;
mod python;
pub mod scale;
mod text;
mod ty;
mod type_text;
mod vint;
mod zone;

pub use check::{check, normal};
pub use compare::compare;
pub use duration::Duration;
pub use error::ValueError;
pub use identifier::{Identifier, IdentifierError, Quoted, is_reserved};
pub use key::{KeyColumn, Order};
pub use literal::{Quotes, ReadWord, assemble_text, from_file_literal, from_literal};
pub use native::{Native, NoNativeType};
pub use number::Decimal;
pub use parts::{Part, Parts, append_by_paths, assemble, parts};
pub use text::{from_text, to_json, to_literal, to_text};
pub use ty::{Field, Type, TypeError, UserType};
pub use type_text::FindUserType;
