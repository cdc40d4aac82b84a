//! Lines of input, cut into statements. Pure.

use super::setting;
use crate::client::Failure;
use kula_cql::syntax::{Invalid, Position, Symbol, TokenKind, limits::STATEMENT_BYTES_MAX, split, tokens};

/// One statement, without its `;`.
#[derive(Debug, PartialEq, Eq)]
pub struct Statement {
    pub text: String,
    /// Place of the first character in the input.
    pub start: Position,
}

pub struct Script {
    /// The beginning of a statement that has no end yet; otherwise empty.
    pending: String,
    /// Place of `pending` in the input.
    start: Position,
    /// Whether `pending` is a batch whose `APPLY` has not come, so that a `;` cannot end it.
    is_in_batch: bool,
    /// The opening of the string, name or comment in which `pending` ends; otherwise empty.
    opening: &'static str,
}

impl Default for Script {
    fn default() -> Self {
        Script { pending: String::new(), start: Position { line: 1, column: 1 }, is_in_batch: false, opening: "" }
    }
}

impl Script {
    pub fn pending(&self) -> &str {
        &self.pending
    }

    /// Takes a line with its line break, and returns the statements that it completes.
    pub fn push(&mut self, line: &str) -> Result<Vec<Statement>, Failure> {
        if self.pending.len() + line.len() > STATEMENT_BYTES_MAX {
            let line = std::mem::take(self).start.line;
            return Err(Failure::Usage(format!("line {line}: a statement has at most {STATEMENT_BYTES_MAX} bytes")));
        }
        let has_apply = |text: &str| text.as_bytes().windows(5).any(|word| word.eq_ignore_ascii_case(b"apply"));
        self.is_in_batch &= !has_apply(line);
        // Cutting reads all that is pending, which a long statement must not pay for with each line.
        let may_end = (self.has_semicolon(line) && !self.is_in_batch) || self.pending.is_empty();
        self.pending.push_str(line);
        if !may_end {
            return Ok(Vec::new());
        }
        let statements = self.cut(false);
        let is_batch = self.pending.get(..5).is_some_and(|word| word.eq_ignore_ascii_case("begin"));
        self.is_in_batch = is_batch && !has_apply(&self.pending);
        Ok(statements)
    }

    /// Whether the next line has a `;` outside of strings, names and comments.
    fn has_semicolon(&mut self, line: &str) -> bool {
        let opening = std::mem::take(&mut self.opening);
        let (text, mut is_found) = (format!("{} {line}", if self.pending.is_empty() { "" } else { opening }), false);
        for token in tokens(&text) {
            is_found |= token.kind == TokenKind::Symbol(Symbol::Semicolon);
            if matches!(
                token.kind,
                TokenKind::Invalid(Invalid::OpenString | Invalid::OpenQuotedName | Invalid::OpenComment)
            ) {
                let mut openings = ["'", "\"", "$$", "/*"].into_iter();
                self.opening = openings.find(|opening| text[token.start..].starts_with(opening)).unwrap_or_default();
            }
        }
        is_found
    }

    /// The last statement of the input, which needs no `;`.
    pub fn finish(&mut self) -> Vec<Statement> {
        self.cut(true)
    }

    fn cut(&mut self, is_over: bool) -> Vec<Statement> {
        let text = std::mem::take(&mut self.pending);
        let (mut statements, mut passed) = (Vec::new(), 0);
        for piece in split(&text) {
            self.start = after(self.start, &text[passed..piece.start]);
            passed = piece.start;
            // A command of the shell ends with its line.
            if !(piece.is_complete || is_over || setting::is_command(piece.text)) {
                self.pending = text[piece.start..].to_string();
                return statements;
            }
            statements.push(Statement { text: piece.text.to_string(), start: self.start });
        }
        self.start = after(self.start, &text[passed..]);
        statements
    }
}

/// The place behind `text`, which begins at `start`.
fn after(start: Position, text: &str) -> Position {
    text.chars().fold(start, |Position { line, column }, letter| match letter {
        '\n' => Position { line: line + 1, column: 1 },
        _ => Position { line, column: column + 1 },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each statement: the line that completed it, its place, and its text.
    fn cut(input: &str) -> Vec<String> {
        let mut script = Script::default();
        let mut rounds: Vec<_> = input.split_inclusive('\n').map(|line| script.push(line).unwrap()).collect();
        rounds.push(script.finish());
        let told = |round, Statement { text, start }| format!("{round} {}:{} {text}", start.line, start.column);
        (1..).zip(rounds).flat_map(|(round, all)| all.into_iter().map(move |one| told(round, one))).collect()
    }

    #[test]
    fn statements_end_with_a_semicolon_and_commands_with_their_line() {
        let input = "-- a; b\nUSE a; SELECT ';\n' -- c\nFROM t;\n  paging 2\n/* d;\n*/ begin batch x;\ny;\napply\nbatch;\nUSE b";
        let expected = [
            "2 2:1 USE a",
            "4 2:8 SELECT ';\n' -- c\nFROM t",
            "5 5:3 paging 2",
            "10 7:4 begin batch x;\ny;\napply\nbatch",
            "12 11:1 USE b",
        ];
        assert_eq!(cut(input), expected);
    }

    #[test]
    fn a_statement_without_end_is_bounded() {
        let (mut script, line) = (Script::default(), format!("'{}\n", "x".repeat(1 << 20)));
        assert!((0..17).any(|_| script.push(&line).is_err()));
    }

    #[test]
    fn lines_behind_a_stray_apostrophe_do_not_have_the_whole_statement_read_again() {
        let mut script = Script::default();
        script.push("VALUES ('O'Brien');\n").unwrap();
        assert!(!script.has_semicolon("VALUES ('Alpha');\n") && script.has_semicolon("';\n"));
    }
}
