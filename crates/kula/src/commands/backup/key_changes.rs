//! `kula backup changes`: when a partition was changed, and the time to restore for the state before each change.

use super::{ProgressLine, choice, outcome, store, table};
use crate::{
    cli::{Global, KeyChanges, Output},
    client::Failure,
    exit::Verdict,
    print,
};
use kula_backup::{BackupError, KeyChange, KeyHistory, KeyQuery, TableRequest, shown_time};
use kula_schema::Table;
use kula_types::{PartitionKey, Timestamp};
use kula_values::{Native, Type, from_text, key::partition_key, normal};
use serde_json::{Value, json};
use std::cell::RefCell;

/// Characters of a write's description in a line for people.
const SHOWN_CHARS_MAX: usize = 200;

pub fn run(wanted: &KeyChanges, global: &Global) -> Result<Verdict, Failure> {
    let TableRequest { keyspace, table, .. } = &table::request(&wanted.table, None, false)?;
    let times = wanted.since.unwrap_or(Timestamp::MIN)..=wanted.until.unwrap_or(Timestamp::MAX);
    if times.is_empty() {
        return Err(Failure::Usage("--since lies after --until".into()));
    }
    let repository = store::open(&wanted.from, &wanted.store)?;
    let archive = repository.salvaged_archive()?;
    let cluster = wanted.cluster.as_deref().map(|given| choice::cluster(given, archive.clusters())).transpose()?;
    let archive = archive.of_cluster(cluster);
    let ids = Vec::from_iter(archive.clusters().into_iter().map(choice::short));
    if ids.len() > 1 {
        let why = format!("the archive has changes of several clusters; --cluster chooses one of {}", ids.join(", "));
        return Err(BackupError::Refused { why }.into());
    }
    let query = KeyQuery { keyspace, table, key: &|table| stored_key(table, &wanted.key), times };
    let (line, mut done, mut count) = (RefCell::new(ProgressLine::new()), 0, 0_u64);
    let advance = |bytes| {
        done += bytes;
        line.borrow_mut().show(&format!("read  {} of the archive", print::bytes(done)));
    };
    let found = |change: KeyChange| {
        line.borrow_mut().clear();
        if count == 0 && global.output == Output::Human {
            outln!("{:<24}  {:<24}  CHANGE", "STILL WITHOUT IT AT", "MADE BY");
        }
        count += 1;
        print_change(&change, global.output);
    };
    let KeyHistory { searched, was_left_out, findings, unfit, .. } =
        repository.key_history(&archive, &query, advance, found)?;
    drop(line);
    if let Some((first, last)) = searched {
        errln!("changes of that key between {} and {}: {count}", shown_time(first), shown_time(last));
    }
    if was_left_out {
        errln!(
            "note: {keyspace}.{table} was not archived all the time, and its changes of the other times are not listed"
        );
    }
    if let Some((first, others)) = findings.split_first() {
        errln!("note: the list lacks the changes in the objects that cannot be read");
        outcome::print_some(others, |finding| format!("also {}: {finding}", finding.code().code));
        return Err(first.clone().into());
    }
    match (searched, unfit) {
        (None, Some(why)) => Err(Failure::Usage(why)),
        (None, None) => {
            let when = if wanted.since.or(wanted.until).is_some() { " in that time" } else { "" };
            Err(BackupError::NotRestorable { why: format!("the archive has no table {keyspace}.{table}{when}") }.into())
        }
        (Some(_), unfit) => {
            unfit.iter().for_each(|why| errln!("note: another table of that name was not searched: {why}"));
            Ok(if was_left_out { Verdict::Degraded } else { Verdict::Ok })
        }
    }
}

fn stored_key(table: &Table, texts: &[String]) -> Result<PartitionKey, String> {
    let columns = &table.partition_key;
    if columns.len() != texts.len() {
        let names = Vec::from_iter(columns.iter().map(|column| column.name.as_str())).join(", ");
        return Err(format!("--key is needed once for each column of the partition key: {}", names.escape_debug()));
    }
    let value = |(ty, text): (&Type, &String)| match from_text(ty, text) {
        // A key of `kula put` is its own text.
        Err(_) if *ty == Type::Native(Native::Blob) => Ok(text.clone().into_bytes()),
        value => value.and_then(|value| Ok(normal(ty, &value)?.to_vec())),
    };
    let values = columns.iter().map(|column| &column.ty).zip(texts).map(value).collect::<Result<Vec<_>, _>>();
    values.and_then(|values| partition_key(&values)).map_err(|error| format!("--key: {error}"))
}

fn print_change(KeyChange { before, by, op, changes, .. }: &KeyChange, output: Output) {
    let (before, by) = (before.map(shown_time), shown_time(*by));
    if output == Output::Json {
        return outln!("{}", json!({ "before": before, "by": by, "op": op, "changes": changes }));
    }
    let listed = changes.as_array().map(|changes| Vec::from_iter(changes.iter().map(in_words)).join("; "));
    let text = listed.unwrap_or_else(|| (*op).into());
    let more = if text.chars().count() > SHOWN_CHARS_MAX { ".." } else { "" };
    let shown: String = text.chars().take(SHOWN_CHARS_MAX).map(|it| if it.is_control() { '?' } else { it }).collect();
    outln!("{:<24}  {by}  {shown}{more}", before.as_deref().unwrap_or("-"));
}

/// One change of a write, as in `set status = "paid" in {"line":1}`.
fn in_words(change: &Value) -> String {
    let part = |before: &str, value: &Value| if value.is_null() { String::new() } else { format!("{before}{value}") };
    let text = |name: &str| change[name].as_str().map(|text| format!(" {text}")).unwrap_or_default();
    let row = Some(&change["clustering"]).filter(|row| **row != json!({})).unwrap_or(&Value::Null);
    let parts = [
        text("do"),
        text("column"),
        part(" element ", &change["element"]),
        part(" = ", &change["value"]),
        part(" in ", row),
        part(" from ", &change["from"]["clustering"]),
        part(" to ", &change["to"]["clustering"]),
    ];
    parts.concat().trim_start().into()
}
