//! CQL's language (version 3.4.7, that of Cassandra 5): text as tokens and as a syntax tree, and a tree as text.
//!
//! Everything here is pure, and bounded by `limits`: whatever a text contains, reading it ends soon, in a tree or in an
//! error with its place. The meaning of names and values is not looked at.

mod ast;
mod duration;
mod error;
mod keyword;
#[cfg(test)]
mod laws;
pub mod limits;
mod parser;
mod position;
mod print;
#[cfg(test)]
mod scripts;
mod split;
#[cfg(test)]
mod tests;
mod token;

pub use ast::*;
pub use error::{Problem, SyntaxError};
pub use keyword::Keyword;
pub use parser::{Parsed, parse};
pub use position::Position;
pub use split::{Piece, split};
pub use token::{Invalid, Symbol, Token, TokenKind, tokens};
