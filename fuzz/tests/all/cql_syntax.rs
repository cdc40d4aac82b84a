//! Statements of CQL, as clients and shells bring them.
//!
//! Promise: P19

use crate::{input::Input, meter::Meter, target};
use bytes::Bytes;
use kula_cql::syntax::{parse, split, tokens};

/// The costliest text is a list of columns with short names and types, in vectors that double.
const FACTOR: usize = 150;

fn statements() -> Vec<Bytes> {
    let lines = include_str!("../../../crates/cql-protocol/testdata/statements.txt").lines();
    let statements = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(String::from);
    let dense = [
        format!("ALTER TABLE t ADD ({}a b)", "a b<c>,".repeat(2_000)),
        format!("INSERT INTO t (a) VALUES ({}1)", "1,".repeat(5_000)),
    ];
    statements.chain(dense).map(Bytes::from).collect()
}

/// A parsed statement prints as a text that parses to the same statement.
fn statement(input: &Input, meter: &Meter) -> bool {
    let text = String::from_utf8_lossy(&input.bytes);
    let parsed = meter.bounded(text.len(), FACTOR, || parse(&text));
    let covered = tokens(&text).fold(0, |end, token| {
        assert!(end <= token.start && token.start < token.end && token.end <= text.len());
        token.end
    });
    assert!(text[covered..].trim().is_empty());
    let pieces = split(&text).map(|piece| piece.text).collect::<Vec<_>>();
    let Ok(parsed) = parsed else { return false };
    assert_eq!(pieces.len(), 1, "one statement is one piece");
    let canonical = parsed.statement.to_string();
    assert_eq!(parse(&canonical).as_ref(), Ok(&parsed), "{canonical}");
    true
}

target!(a_statement_of_any_bytes, 1, statements(), statement);
