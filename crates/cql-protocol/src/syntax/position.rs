//! Lines and columns: how people find a place in a text.

use super::ast::Offset;
use std::fmt;

/// A place in a text; both numbers begin at 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    pub line: usize,
    /// In characters.
    pub column: usize,
}

impl Position {
    /// An offset past the text, or within a character, counts as the beginning of what follows.
    pub fn of(text: &str, offset: Offset) -> Position {
        let mut position = Position { line: 1, column: 1 };
        for (index, letter) in text.char_indices() {
            if index >= offset.0 as usize {
                break;
            }
            position = match letter {
                '\n' => Position { line: position.line + 1, column: 1 },
                _ => Position { column: position.column + 1, ..position },
            };
        }
        position
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}
