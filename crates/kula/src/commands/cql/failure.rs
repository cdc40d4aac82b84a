//! A statement that failed, with the place of its fault.

use super::{page::escaped, script::Statement};
use crate::{client::Failure, exit::Verdict};
use kula_cql::{
    client::ClientError,
    protocol::{ErrorKind, WriteKind},
    service::BEFORE_ADVICE,
    syntax::Position,
};
use kula_operator::codes::{self, Code};
use unicode_width::UnicodeWidthStr;

/// Characters of a faulty line that are shown on each side of the fault.
const EXCERPT_LETTERS: usize = 50;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct CqlFailure {
    message: String,
    pub code: Option<&'static Code>,
    /// The faulty line and a line with a caret; empty if the node names no place.
    pub excerpt: Vec<String>,
    pub verdict: Verdict,
    pub next: Option<&'static str>,
}

impl From<CqlFailure> for Failure {
    fn from(failure: CqlFailure) -> Self {
        Failure::Cql(Box::new(failure))
    }
}

impl CqlFailure {
    /// A failure that has no place in a statement.
    pub fn new(error: &ClientError) -> Self {
        const UNKNOWN: &str = "a write may or may not have happened; kula status: which nodes are slow or down";
        let failure = |code, verdict, next| CqlFailure {
            message: escaped(&error.to_string()),
            code,
            excerpt: Vec::new(),
            verdict,
            next,
        };
        match error {
            // Only a failed handshake has a code.
            ClientError::Unreachable { why, .. } if without_code(why).1.is_some() => {
                let whole = error.to_string();
                let (text, code) = without_code(&whole);
                let next = match code.map(|code| code.code) {
                    Some("K1012") => {
                        "without --certs: an --at that begins with http://, or with cql.tls=off the CQL address, as in kula cql db1:9042"
                    }
                    Some("K0621") => "name the node by a host that stands in its certificate",
                    _ => "check that --certs names the present files of this cluster",
                };
                CqlFailure { message: escaped(text), ..failure(code, Verdict::Error, Some(next)) }
            }
            ClientError::Unreachable { .. } | ClientError::Closed => {
                let next = "kula cluster up: starts nodes on this machine; or name another node, as in 10.0.0.1:9042";
                failure(Some(&codes::NO_ANSWER), Verdict::Unavailable, Some(next))
            }
            ClientError::Lost { .. } => failure(Some(&codes::NO_ANSWER), Verdict::Unavailable, Some(UNKNOWN)),
            ClientError::Timeout { .. } => {
                let next = "a write may or may not have happened; a long read needs more time, as in --timeout 60s";
                failure(Some(&codes::NO_ANSWER), Verdict::Unavailable, Some(next))
            }
            ClientError::Protocol { .. } => failure(Some(&codes::FOREIGN_ANSWER), Verdict::Error, None),
            ClientError::IdChanged { .. } | ClientError::Values { .. } => failure(None, Verdict::Error, None),
            ClientError::Node(error) => {
                let (text, code) = without_code(&error.text);
                let is_later = code == Some(&codes::STATEMENT_FEATURE);
                let verdict = if is_later { Verdict::Usage } else { verdict(&error.kind) };
                let next = match error.kind {
                    _ if code.is_some_and(|code| code.code == "K0134") => Some("kula explain K0134"),
                    ErrorKind::WriteTimeout { write: WriteKind::Conditional { .. }, .. } => {
                        Some("the write may or may not have happened; a SELECT at CONSISTENCY SERIAL settles it")
                    }
                    ErrorKind::WriteTimeout { .. } | ErrorKind::WriteFailure { .. } => Some(UNKNOWN),
                    // The node knows the cause, so its advice stands alone.
                    _ if text.contains(BEFORE_ADVICE) => None,
                    _ => (verdict == Verdict::Unavailable).then_some("kula status: which nodes are slow or down"),
                };
                CqlFailure { message: escaped(text), ..failure(code, verdict, next) }
            }
        }
    }

    /// The failure of a statement that the user did not write, so that a place in it would say nothing.
    pub fn unplaced(error: &ClientError) -> Self {
        let failure = CqlFailure::new(error);
        let message = without_place(&failure.message).map_or(&*failure.message, |(_, rest)| rest).to_owned();
        CqlFailure { message, ..failure }
    }

    /// The failure of a statement, with its place counted in the whole input. `source` names a file.
    pub fn of(error: &ClientError, statement: &Statement, source: Option<&str>) -> Self {
        let mut failure = CqlFailure::new(error);
        let Statement { text, start } = statement;
        let place = match without_place(&failure.message) {
            Some((Position { line, column }, rest)) => {
                if !may_hold_password(text) {
                    failure.excerpt = text.split('\n').nth(line - 1).map_or(Vec::new(), |line| excerpt(line, column));
                }
                failure.message = rest.to_string();
                let column = if line == 1 { start.column.saturating_add(column - 1) } else { column };
                Some(Position { line: start.line.saturating_add(line - 1), column }.to_string())
            }
            None => source.map(|_| format!("line {}", start.line)),
        };
        if let Some(place) = place {
            let source = source.map_or_else(String::new, |source| format!("{source}, "));
            failure.message = format!("{source}{place}: {}", failure.message);
        }
        failure
    }
}

/// The statement has a fault, so any one of the words may be misspelt.
pub(super) fn may_hold_password(statement: &str) -> bool {
    let words: Vec<&str> =
        statement.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|w| !w.is_empty()).collect();
    let is = |word: &str, names: &[&str]| names.iter().any(|name| word.eq_ignore_ascii_case(name));
    words.iter().any(|word| is(word, &["password"]))
        || words.windows(2).any(|pair| is(pair[0], &["create", "alter"]) && is(pair[1], &["role", "user"]))
}

fn verdict(kind: &ErrorKind) -> Verdict {
    match kind {
        ErrorKind::Unavailable { .. }
        | ErrorKind::Overloaded
        | ErrorKind::Bootstrapping
        | ErrorKind::Truncate
        | ErrorKind::WriteTimeout { .. }
        | ErrorKind::ReadTimeout { .. }
        | ErrorKind::ReadFailure { .. }
        | ErrorKind::WriteFailure { .. }
        | ErrorKind::ConditionalUnknown { .. } => Verdict::Unavailable,
        ErrorKind::Server
        | ErrorKind::Protocol
        | ErrorKind::BadCredentials
        | ErrorKind::Function { .. }
        | ErrorKind::ChangeDataCapture
        | ErrorKind::Syntax
        | ErrorKind::Unauthorized
        | ErrorKind::Invalid
        | ErrorKind::Configuration
        | ErrorKind::AlreadyExists { .. }
        | ErrorKind::Unprepared { .. } => Verdict::Error,
    }
}

/// A node's message without the ` (K1201)` at its end, and that code.
fn without_code(message: &str) -> (&str, Option<&'static Code>) {
    let coded = message.strip_suffix(')').and_then(|rest| rest.rsplit_once(" (K"));
    coded.and_then(|(text, code)| Some((text, Some(codes::find(code)?)))).unwrap_or((message, None))
}

/// The `line 2, column 7: ` with which a node's message begins, and the rest.
fn without_place(message: &str) -> Option<(Position, &str)> {
    let (place, rest) = message.strip_prefix("line ")?.split_once(": ")?;
    let (line, column) = place.split_once(", column ")?;
    let number = |text: &str| text.parse().ok().filter(|&number| number > 0);
    Some((Position { line: number(line)?, column: number(column)? }, rest))
}

/// The part of a line around a column, and a caret below that column.
fn excerpt(line: &str, column: usize) -> Vec<String> {
    let letters: Vec<char> = line.trim_end().chars().map(|letter| if letter == '\t' { ' ' } else { letter }).collect();
    let at = (column - 1).min(letters.len());
    let (from, to) = (at.saturating_sub(EXCERPT_LETTERS), (at + EXCERPT_LETTERS).min(letters.len()));
    let part = |letters: &[char]| escaped(&letters.iter().collect::<String>());
    let dots = |is_cut| if is_cut { ".." } else { "" };
    let before = format!("{}{}", dots(from > 0), part(&letters[from..at]));
    let caret = format!("{}^", " ".repeat(before.width()));
    vec![format!("{before}{}{}", part(&letters[at..to]), dots(to < letters.len())), caret]
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_cql::protocol::ErrorMessage;

    fn failed(text: &str, kind: ErrorKind, message: &str) -> CqlFailure {
        let statement = Statement { text: text.into(), start: Position { line: 10, column: 5 } };
        CqlFailure::of(&ClientError::Node(ErrorMessage::new(kind, message)), &statement, Some("a.cql"))
    }

    #[test]
    fn the_caret_stands_under_the_fault_and_the_place_counts_in_the_file() {
        let failure = failed("SELECT a\n\t'牛\x1b' FORM t", ErrorKind::Invalid, "line 2, column 7: no FORM (K1201)");
        assert_eq!(failure.to_string(), "a.cql, line 11, column 7: no FORM");
        assert_eq!(failure.excerpt, [" '牛\\x1b' FORM t", "          ^"]);
        assert_eq!((failure.code, failure.verdict), (Some(&codes::STATEMENT_NAME), Verdict::Error));

        let failure = failed(&"x".repeat(200), ErrorKind::Invalid, "line 1, column 101: later (K1204)");
        assert_eq!(
            (failure.to_string().as_str(), failure.verdict),
            ("a.cql, line 10, column 105: later", Verdict::Usage)
        );
        assert_eq!(failure.excerpt, [format!("..{}..", "x".repeat(100)), format!("{}^", " ".repeat(52))]);
    }

    #[test]
    fn a_message_with_the_advice_of_the_node_gets_no_second_one() {
        let next = |message| failed("USE a", ErrorKind::Overloaded, message).next;
        assert_eq!((next("no room; next: try again (K0360)"), next("busy").is_some()), (None, true));
    }

    #[test]
    fn no_excerpt_shows_a_password() {
        for text in ["CREATE ROLE a WITH PASWORD = 's3cret'", "ALTER ROL a WITH password = 's3cret'"] {
            assert!(failed(text, ErrorKind::Invalid, "line 1, column 20: no (K1201)").excerpt.is_empty());
        }
    }

    #[test]
    fn a_message_without_place_or_code_is_shown_as_it_is() {
        for message in ["busy (Kind of)", "line 0, column 0: busy"] {
            let failure = failed("USE a", ErrorKind::Overloaded, message);
            assert_eq!(failure.to_string(), format!("a.cql, line 10: {message}"));
            assert_eq!((failure.code, failure.verdict, failure.excerpt.len()), (None, Verdict::Unavailable, 0));
        }
    }
}
