//! The form of failures, tables, sizes and counts.

use crate::{
    cli::{Colour, Command, Global, Output},
    client::Failure,
    next::{self, Invocation},
};
use serde_json::{Value, json};
use std::io::IsTerminal;

/// A failure on standard error: what, the numbers, why, what next, and the page behind it.
pub fn failure(failure: &Failure, asked: &Invocation<'_>) {
    let next = next::after(failure, asked);
    if asked.global.output == Output::Json {
        let object = match failure {
            Failure::Problem(problem) => problem.clone(),
            other => json!({ "title": other.to_string(), "code": other.code(), "detail": other.why(), "hint": next }),
        };
        errln!("{object}");
        return;
    }
    let (red, plain) = if colour(asked.global) { ("\x1b[31m", "\x1b[0m") } else { ("", "") };
    let code = failure.code();
    let named = code.map(|code| format!(" {code}")).unwrap_or_default();
    let problem = match failure {
        Failure::Problem(problem) => problem,
        _ => &Value::Null,
    };
    errln!("{red}error{named}{plain}: {failure}{}", numbers(problem));
    if let Failure::Cql(failure) = failure {
        failure.excerpt.iter().for_each(|line| errln!("  {line}"));
    }
    if let Some(why) = failure.why() {
        errln!("  why: {}", asked.in_options(&why));
    }
    if let Some(next) = next {
        errln!("  next: {next}");
    }
    for replica in replicas(problem) {
        errln!("  {replica}");
    }
    if let Some(applied) = applied(problem, asked) {
        errln!("  applied: {applied}");
    }
    if let Some(code) = code {
        errln!("  more: kula explain {code}");
    }
}

/// Whether a write that failed changed anything.
fn applied(problem: &Value, asked: &Invocation<'_>) -> Option<&'static str> {
    match problem["applied"].as_str()? {
        "unknown" => Some("unknown, the write may or may not have happened"),
        "no" if matches!(asked.command, Some(Command::Put(_) | Command::Del(_) | Command::Resolve(_))) => {
            Some("no, nothing was written")
        }
        _ => None,
    }
}

/// Each replica's outcome, if the problem lists them: `n2: no answer yet, 5000 ms`.
fn replicas(problem: &Value) -> Vec<String> {
    let line = |replica: &Value| {
        let (name, outcome) = (replica["name"].as_str()?, replica["outcome"].as_str()?);
        let wait = replica["wait_ms"].as_u64().filter(|&wait| wait > 0).map(|wait| format!(", {wait} ms"));
        Some(format!("{name}: {outcome}{}", wait.unwrap_or_default()))
    };
    problem["replicas"].as_array().into_iter().flatten().filter_map(line).collect()
}

/// The numbers of a problem: ` (need 2, alive 1)`.
fn numbers(problem: &Value) -> String {
    let known = ["need", "alive", "acked", "limit", "found", "depth", "cap"];
    let pairs: Vec<String> =
        known.iter().filter_map(|key| problem[*key].as_u64().map(|number| format!("{key} {number}"))).collect();
    if pairs.is_empty() { String::new() } else { format!(" ({})", pairs.join(", ")) }
}

/// Whether standard error takes colour.
fn colour(global: &Global) -> bool {
    wants_colour(global, std::io::stderr().is_terminal())
}

/// Whether standard output takes colour.
pub fn colour_of_stdout(global: &Global) -> bool {
    wants_colour(global, std::io::stdout().is_terminal())
}

fn wants_colour(global: &Global, is_terminal: bool) -> bool {
    match global.color {
        Colour::Always => true,
        Colour::Never => false,
        Colour::Auto => is_terminal && std::env::var_os("NO_COLOR").is_none(),
    }
}

/// `text` in a style of the terminal's (the numbers between `ESC[` and `m`), where colour is wanted.
pub fn painted(text: &str, style: &str, colour: bool) -> String {
    if colour { format!("\x1b[{style}m{text}\x1b[0m") } else { text.to_string() }
}

/// Columns of standard output; 120 where it is no terminal.
pub fn width() -> usize {
    let size = rustix::termios::tcgetwinsize(std::io::stdout());
    size.map(|size| usize::from(size.ws_col)).ok().filter(|&columns| columns > 0).unwrap_or(120)
}

/// A plain table: headers, rows, two spaces between columns, no lines.
pub fn table(headers: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_header(headers.iter().copied());
    table.add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let text = table.to_string();
    text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

/// Bytes as people read them: 182 MiB.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let mut scaled = count;
    let mut unit = 0;
    while scaled >= 1024 * 1024 && unit + 1 < UNITS.len() {
        scaled /= 1024;
        unit += 1;
    }
    let tenths = scaled * 10 / 1024;
    if tenths >= 100 {
        format!("{} {}", tenths / 10, UNITS[unit])
    } else {
        format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
    }
}

/// A count as people read it: 1.2k.
pub fn count(number: u64) -> String {
    const UNITS: [&str; 5] = ["k", "M", "G", "T", "P"];
    if number < 1000 {
        return number.to_string();
    }
    let mut scaled = number;
    let mut unit = 0;
    while scaled >= 1_000_000 && unit + 1 < UNITS.len() {
        scaled /= 1000;
        unit += 1;
    }
    if scaled >= 10_000 {
        format!("{}{}", scaled / 1000, UNITS[unit])
    } else {
        format!("{}.{}{}", scaled / 1000, scaled % 1000 / 100, UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Arguments;
    use clap::Parser;

    #[test]
    fn a_write_that_failed_says_whether_it_was_applied() {
        let told = |line: &str, applied: &str| {
            let arguments = Arguments::try_parse_from(line.split(' ')).unwrap();
            super::applied(&json!({ "applied": applied }), &Invocation::of(&arguments, ""))
        };
        assert_eq!(told("kula put k v", "no"), Some("no, nothing was written"));
        assert_eq!(told("kula del k", "unknown"), Some("unknown, the write may or may not have happened"));
        assert_eq!(told("kula get k", "no"), None);
    }

    #[test]
    fn a_problem_says_what_each_replica_did() {
        let problem = json!({ "replicas": [
            { "name": "n1", "id": "x", "outcome": "applied", "wait_ms": 0 },
            { "name": "n2", "id": "y", "outcome": "no answer yet", "wait_ms": 5000 },
            "?",
        ]});
        assert_eq!(replicas(&problem), ["n1: applied", "n2: no answer yet, 5000 ms"]);
        assert!(replicas(&json!({})).is_empty());
    }

    #[test]
    fn sizes_and_counts_read_as_people_write_them() {
        assert_eq!(
            [0, 1023, 1024, 190_840_832, u64::MAX].map(bytes),
            ["0 B", "1023 B", "1.0 KiB", "182 MiB", "16383 PiB"]
        );
        assert_eq!([7, 999, 1_200, 12_345, 999_999, 1_000_000].map(count), ["7", "999", "1.2k", "12k", "999k", "1.0M"]);
    }
}
