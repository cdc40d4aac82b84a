//! Runs `testdata/*.txt`: each line is a statement. A snapshot shows its canonical text, or the fault with its place.

use super::{Statement, parse};
use std::fmt::Write;

fn run(script: &str) -> String {
    let mut output = String::new();
    for line in script.lines() {
        if line.is_empty() || line.starts_with('#') {
            writeln!(output, "{line}").unwrap();
            continue;
        }
        writeln!(output, "{line}").unwrap();
        match parse(line) {
            Ok(parsed) => {
                let canonical = parsed.statement.to_string();
                assert_eq!(
                    parse(&canonical).as_ref(),
                    Ok(&parsed),
                    "the canonical text {canonical} says something else"
                );
                match &parsed.statement {
                    Statement::Unsupported(unsupported) => writeln!(output, "    {}", unsupported.feature).unwrap(),
                    _ if canonical == line => writeln!(output, "    the same").unwrap(),
                    _ => writeln!(output, "    {canonical}").unwrap(),
                }
            }
            Err(error) => writeln!(output, "    {error}").unwrap(),
        }
    }
    output
}

#[test]
fn every_kind_of_statement_is_read_and_written() {
    insta::assert_snapshot!("statements", run(include_str!("../../testdata/statements.txt")));
}

#[test]
fn a_mistake_is_named_with_its_place_and_what_was_expected() {
    insta::assert_snapshot!("mistakes", run(include_str!("../../testdata/mistakes.txt")));
}

/// Parsing and printing could both be wrong in the same way. So a person has read some trees.
#[test]
fn trees_are_as_a_person_expects_them() {
    let statements = [
        "SELECT a, sum(m['k']) AS n FROM ks.t WHERE token(k) > ? AND (c, d) IN ((1, 'x')) LIMIT 3",
        "UPDATE t SET a = a - 1, b = [1 + 2 * 3] + b WHERE k = :Key",
        "CREATE TABLE t (a int, b map<text, frozen<ks.u>> STATIC, PRIMARY KEY ((a, c), d)) WITH CLUSTERING ORDER BY (d DESC) AND x = {'y': 1}",
    ];
    let trees: Vec<String> = statements.iter().map(|text| format!("{text}\n{:#?}", parse(text).unwrap())).collect();
    insta::assert_snapshot!("trees", trees.join("\n\n"));
}
