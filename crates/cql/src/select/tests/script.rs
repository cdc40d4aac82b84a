//! `testdata/selects.txt`: statements and their results. Each result is the same for pages of any size.

use super::store::{Row, Store};
use crate::{fixture, select::Plan};
use kula_values::to_literal;
use std::{fmt::Write, time::Duration};

fn row_text(plan: &Plan, row: &Row) -> String {
    let literal = |(column, value): (&crate::protocol::Column, &Option<Vec<u8>>)| match value {
        Some(value) => to_literal(&column.ty, value).unwrap(),
        None => "null".into(),
    };
    plan.columns.iter().zip(row).map(literal).collect::<Vec<_>>().join(" | ")
}

fn result(store: &Store, text: &str) -> Vec<String> {
    let rows = match store.pages(text, None) {
        Ok(pages) => pages.concat(),
        Err(refusal) => return vec![refusal.message(text)],
    };
    let plan = store.plan(text).unwrap();
    let head = plan.columns.iter().map(|column| format!("{}: {}", column.name, column.ty));
    let mut lines = vec![head.collect::<Vec<_>>().join(" | ")];
    lines.extend(rows.iter().map(|row| row_text(&plan, row)));
    for size in [3, 2, 1] {
        match store.pages(text, Some(size)) {
            Ok(pages) => assert_eq!(pages.concat(), rows, "{text} in pages of {size}"),
            Err(refusal) => return [lines, vec![format!("in pages of {size}: {}", refusal.message(text))]].concat(),
        }
    }
    lines
}

/// The lines of a script, each with its result.
fn transcript(mut store: Store, script: &str) -> String {
    let mut output = String::new();
    for line in script.lines() {
        writeln!(output, "{line}").unwrap();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["" | "#" | "CREATE", ..] => {}
            ["SELECT", ..] => result(&store, line).iter().for_each(|line| writeln!(output, "    {line}").unwrap()),
            ["put", key, value] => store.put(key, "", value),
            ["put", key, value, content_type] => store.put(key, content_type, value),
            ["wait", seconds] => store.now = store.now.saturating_add(Duration::from_secs(seconds.parse().unwrap())),
            ["compute", table] => store.compute(table),
            _ => store.write(line),
        }
    }
    output
}

#[test]
fn statements_give_the_results_that_a_person_has_read() {
    let output = transcript(Store::new(fixture::SHOP), include_str!("../../../testdata/selects.txt"));
    insta::assert_snapshot!("selects", output);
}

#[test]
fn indexes_groups_and_json_give_the_recorded_results() {
    let script = include_str!("../../../testdata/indexes.txt");
    let schema: Vec<&str> = script.lines().filter(|line| line.starts_with("CREATE")).collect();
    let output = transcript(Store::new(&schema), script);
    insta::assert_snapshot!("indexes", output);
}

#[test]
fn decimals_have_the_digits_with_which_they_were_written() {
    let script = include_str!("../../../testdata/scales.txt");
    let schema: Vec<&str> = script.lines().filter(|line| line.starts_with("CREATE")).collect();
    insta::assert_snapshot!("scales", transcript(Store::new(&schema), script));
}
