//! `kula export`.

use super::{
    is_standard, level,
    progress::{ProgressLine, many},
    table_name,
};
use crate::{
    cli::{self, Global},
    client::{Client, Failure, HttpClients},
    exit::Verdict,
    print,
    streams::{self, Stdout},
};
use kula_clock::stopwatch::now;
use kula_records::{Columns, Export, Exported, Format, Output, Table};
use kula_types::span::{micros, micros_text};
use serde_json::json;
use std::time::Duration;

pub fn run(wanted: &cli::Export, global: &Global) -> Result<Verdict, Failure> {
    let format = wanted.format.map(Format::from).or_else(|| Format::of(&wanted.file)).unwrap_or(Format::Jsonl);
    let consistency = level(&wanted.consistency)?;
    let table = table_name(&wanted.table)?;
    let client = Client::new(global)?;
    let http = HttpClients(client.credentials.clone());
    let nodes = super::nodes(&http, &client.at, wanted.cql.as_deref(), global)?;
    let table = Table::find(&nodes, table)?;
    if table.columns.is_some() {
        check_unmasked(&client, &table_name(&wanted.table)?)?;
    }
    if wanted.timestamps && !table.can_have_stamps() {
        let why =
            "--timestamps needs a table with columns, none of them called _cells; a backup keeps those of any table";
        return Err(Failure::Usage(why.into()));
    }
    let mut output = if is_standard(&wanted.file) {
        Output::stream(Box::new(Stdout), "standard output")
    } else {
        Output::file(&wanted.file)?
    };
    let began = now();
    let export = Export {
        table: &table,
        nodes: &nodes,
        format,
        key: wanted.key.clone(),
        consistency,
        newest: wanted.newest,
        observer: &ProgressLine::new("export", global),
    };
    let written = if wanted.timestamps { export.write_with_timestamps(&mut output) } else { export.write(&mut output) };
    let bytes = output.bytes();
    let finished = match written {
        Ok(exported) => output.finish().map(|()| exported),
        Err(error) => {
            output.abandon();
            Err(error)
        }
    };
    match finished {
        // The records went to standard output, whose end is judged for all commands alike.
        Err(_) if !streams::is_read() => Ok(Verdict::Ok),
        Err(error) => Err(error.into()),
        Ok(exported) => {
            let text = summary(&exported, &table, bytes, began.elapsed(), format, wanted, global);
            // Beside the records if those go to standard output.
            if is_standard(&wanted.file) {
                errln!("{text}")
            } else {
                outln!("{text}")
            }
            Ok(Verdict::Ok)
        }
    }
}

/// A file with masks in place of values would pass for a copy. HTTP refuses the scan of a role that would get them, and does so
/// before it finds that this one is malformed.
fn check_unmasked(client: &Client, table: &kula_records::TableName) -> Result<(), Failure> {
    let is_about_request = |status: u64| (400..500).contains(&status) && ![401, 403, 429].contains(&status);
    match client.expect("GET", &format!("/kv/{}/{}?limit=none", table.keyspace, table.table), &[], b"") {
        Err(Failure::Problem(problem)) if problem["status"].as_u64().is_some_and(is_about_request) => Ok(()),
        answer => answer.map(drop),
    }
}

fn summary(
    exported: &Exported,
    of: &Table,
    bytes: u64,
    took: Duration,
    format: Format,
    wanted: &cli::Export,
    global: &Global,
) -> String {
    let Exported { digest, expiring, turned_to_text } = exported;
    let table = &wanted.table;
    if global.output == cli::Output::Json {
        return json!({
            "table": table, "records": digest.records, "bytes": bytes, "digest": digest.to_string(),
            "format": format.name(), "turned_to_text": turned_to_text, "expiring": expiring,
            "seconds": took.as_secs_f64(),
        })
        .to_string();
    }
    let (records, size, took) = (many(digest.records, "record"), print::bytes(bytes), micros_text(micros(took)));
    let mut text = format!("exported {records} of {table}, {size} of {format}, in {took}\ndigest {digest}");
    if wanted.format.is_none() && Format::of(&wanted.file).is_none() && Format::of_input(&wanted.file).is_some() {
        text.push_str("\nnote: despite its name the file holds uncompressed jsonl; import it with --format jsonl");
    }
    if *turned_to_text > 0 {
        let fields = many(*turned_to_text, "field");
        text.push_str(&format!("\nnote: {fields} held no text and would come back as text; jsonl keeps them"));
    }
    if of.can_have_stamps() && !wanted.timestamps && !of.columns.as_ref().is_some_and(Columns::has_counters) {
        let ttls =
            if *expiring > 0 { format!(", and lacks the TTLs of {}", many(*expiring, "row")) } else { String::new() };
        text.push_str(&format!("\nnote: the file has no write times{ttls}; --timestamps keeps them"));
    } else if *expiring > 0 {
        let records = many(*expiring, "record");
        text.push_str(&format!("\nnote: {records} will expire in the table; jsonl without --key would say when"));
    }
    text
}
