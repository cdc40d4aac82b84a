//! The results of `kula migrate copy` and `verify` as text: exact counts for each table, and a verdict.

use super::printable;
use crate::{
    commands::transfer::{grouped, many},
    print,
};
use kula_migrate::{Cause, Counts, Outcome, TableOutcome, limits::NAMED_ROWS_MAX, rows::Guess};

pub fn of_copy(outcome: &Outcome, keyspace: &str) -> String {
    let mut lines = named(outcome);
    lines.extend(counts(outcome, ["WRITTEN", "LEFT OUT"], |counts| counts.written));
    lines.extend(section("with a stated TTL, because CQL hides theirs:", guesses(outcome, true)));
    lines.extend(section("left out:", causes(outcome)));
    lines.extend(section("not read:", unread(outcome)));
    lines.extend(section("not copied:", outcome.not_covered.clone()));
    lines.extend(ending(outcome, "copied", keyspace));
    lines.extend(outcome.complete.then(|| "no row was left out".into()));
    joined(&lines)
}

/// `clusters` are the names of the source and of the target.
pub fn of_verify(outcome: &Outcome, keyspace: &str, [source, target]: &[String; 2]) -> String {
    let mut lines = named(outcome);
    lines.extend(counts(outcome, ["EQUAL", "DIFFERENT"], |counts| counts.equal));
    lines.extend(section("different:", causes(outcome)));
    let not_compared = [unread(outcome), guesses(outcome, false), outcome.not_covered.clone()].concat();
    let caveat = if not_compared.is_empty() { "" } else { ", except for what is listed as not compared" };
    lines.extend(section("not compared:", not_compared));
    lines.extend(ending(outcome, "compared", keyspace));
    let Outcome { mended, later, faulty, .. } = *outcome;
    lines.extend((mended > 0).then(|| format!("rows that differed and are equal now: {mended}")));
    lines.extend((later > 0).then(|| format!("rows with equal values and later write times in the target: {later}")));
    lines.push(match outcome.complete {
        true if outcome.rows == 0 => {
            "verdict: no differences, and no rows: both clusters have none in these tables".into()
        }
        true => {
            let times = if later > 0 { "" } else { ", write times" };
            format!(
                "verdict: no differences. {target} has the rows of {source}, with equal values{times} and TTLs{caveat}"
            )
        }
        false if faulty > 0 => format!("verdict: NOT EQUAL, in {}", many(faulty, "row")),
        false => "verdict: INCOMPLETE. Not all rows could be compared".into(),
    });
    joined(&lines)
}

/// The detail of an error for rows that are not right in the target.
pub fn faults(outcome: &Outcome, what: &str) -> String {
    match outcome.by_table.iter().map(|table| table.counts.unaccounted()).sum() {
        0_u64 => format!("{what}: {}", outcome.faulty),
        lost => {
            format!("{what}: {}; rows that the counts do not account for, by a fault of Kula: {lost}", outcome.faulty)
        }
    }
}

fn named(Outcome { named, faulty, .. }: &Outcome) -> Vec<String> {
    let more = faulty.saturating_sub(named.len() as u64);
    named.iter().cloned().chain((more > 0).then(|| format!("and {more} more"))).collect()
}

fn name(table: &TableOutcome) -> String {
    if table.is_static { format!("{} (static columns)", table.table) } else { table.table.clone() }
}

/// The table of counts. `right` gives the rows under the first of the two headers.
fn counts(outcome: &Outcome, headers: [&str; 2], right: fn(&Counts) -> u64) -> Vec<String> {
    let row = |table: &TableOutcome| {
        let counts = &table.counts;
        let remarks = [
            (counts.only_static > 0)
                .then(|| format!("{} with only static columns", many(counts.only_static, "partition"))),
            (counts.gone > 0).then(|| format!("{} expired or deleted meanwhile", grouped(counts.gone))),
            (counts.unaccounted() > 0).then(|| format!("{} NOT ACCOUNTED FOR", grouped(counts.unaccounted()))),
            (!table.is_read()).then(|| "NOT READ WHOLE".into()),
        ];
        let numbers = [counts.read, right(counts), counts.guessed.values().sum(), counts.faulty()].map(grouped);
        let remarks = Vec::from_iter(remarks.into_iter().flatten()).join("; ");
        [name(table)].into_iter().chain(numbers).chain([remarks]).collect()
    };
    let headers = ["TABLE", "READ", headers[0], "STATED TTL", headers[1], ""];
    print::table(&headers, outcome.by_table.iter().map(row).collect()).lines().map(String::from).collect()
}

fn guesses(outcome: &Outcome, is_copy: bool) -> Vec<String> {
    let line = |table: &TableOutcome, guess: Guess, count: u64| {
        let (hidden, choice, option) = match guess {
            Guess::CollectionsExpire => {
                ("with collections whose TTL is hidden", "a copy lets those expire", "--collection-ttl")
            }
            Guess::CollectionsStay => {
                ("with collections whose TTL is hidden", "a copy gives those none", "--collection-ttl")
            }
            Guess::KeyOnlyExpires => ("with only a key, whose TTL is hidden", "a copy lets them expire", "--row-ttl"),
            Guess::KeyOnlyStays => ("with only a key, whose TTL is hidden", "a copy gives them none", "--row-ttl"),
            Guess::RowExpires => {
                ("whose cells all expire, and whose own TTL is hidden", "a copy lets them expire too", "--row-ttl")
            }
            Guess::RowStays => {
                ("whose cells all expire, and whose own TTL is hidden", "a copy keeps their keys", "--row-ttl")
            }
            _ => ("with collections whose TTL the target hides", "", ""),
        };
        let rows = format!("{}: {} {hidden}", name(table), many(count, "row"));
        match is_copy {
            true => format!("{rows}; {choice}, by {option}"),
            false if option.is_empty() => format!("{rows}; their values are equal"),
            false => format!("{rows}; {choice}, and all else of these rows is equal"),
        }
    };
    let tables = outcome.by_table.iter();
    tables
        .flat_map(|table| table.counts.guessed.iter().map(move |(guess, count)| line(table, *guess, *count)))
        .collect()
}

fn causes(outcome: &Outcome) -> Vec<String> {
    let line = |table: &TableOutcome, cause: Cause, count: u64| {
        let why = match cause {
            Cause::IncompleteKey => "without a value for each clustering column",
            Cause::Refused => "that the target refused",
            Cause::Missing => "missing in the target",
            Cause::Different => "with another value, write time or TTL",
            Cause::OnlyInTarget => "only in the target",
            _ => "that cannot be read",
        };
        format!("{}: {} {why}", name(table), many(count, "row"))
    };
    let tables = outcome.by_table.iter();
    tables
        .flat_map(|table| table.counts.left_out.iter().map(move |(cause, count)| line(table, *cause, *count)))
        .collect()
}

fn unread(outcome: &Outcome) -> Vec<String> {
    let of_table = |table: &TableOutcome| {
        let places = table.unread.iter().take(NAMED_ROWS_MAX).map(|place| {
            let more = if place.more > 0 {
                format!(", and {} beside it", many(place.more as u64, "part"))
            } else {
                String::new()
            };
            format!("{} {}{more}: {}", name(table), place.condition, place.why)
        });
        Vec::from_iter(places.chain(table.failure.iter().map(|why| format!("the rest of {}: {why}", name(table)))))
    };
    outcome.by_table.iter().flat_map(of_table).collect()
}

fn section(title: &str, lines: Vec<String>) -> Vec<String> {
    let title = (!lines.is_empty()).then(|| title.to_owned());
    title.into_iter().chain(lines.iter().map(|line| format!("  {line}"))).collect()
}

fn ending(Outcome { tables, rows, seconds, left_out_file, .. }: &Outcome, done: &str, keyspace: &str) -> Vec<String> {
    let file = left_out_file.iter().map(|file| format!("{} names all of these rows and places", file.display()));
    file.chain([format!("{done} {keyspace} in {seconds:.1} s (tables: {tables}, rows: {})", grouped(*rows))]).collect()
}

fn joined(lines: &[String]) -> String {
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
