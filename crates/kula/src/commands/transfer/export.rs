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
use kula_records::{Export, Exported, Format, Output, Table};
use kula_types::span::{micros, micros_text};
use serde_json::json;
use std::{
    io::{self, IsTerminal, Write},
    path::Path,
    time::Duration,
};

pub fn run(wanted: &cli::Export, global: &Global) -> Result<Verdict, Failure> {
    let format = wanted.format.map(Format::from).or_else(|| Format::of(&wanted.file));
    let format = format.or(wanted.file.extension().is_none().then_some(Format::Jsonl)).ok_or_else(|| {
        let file = wanted.file.display();
        Failure::Usage(format!(
            "an export cannot write the format of {file}; name it .jsonl, .csv or .deb822, or give --format"
        ))
    })?;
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
    let is_streamed = is_standard(&wanted.file) || is_standard_output(&wanted.file);
    let mut output = match is_streamed {
        true if io::stdout().is_terminal() => Output::stream(Box::new(Terminal), "standard output"),
        true => Output::stream(Box::new(Stdout), "standard output"),
        false => Output::file(&wanted.file)?,
    };
    let began = now();
    let export = Export {
        table: &table,
        nodes: &nodes,
        format,
        key: wanted.key.clone(),
        consistency,
        newest: wanted.newest,
        has_timestamps: wanted.timestamps,
        keeps_formulas: wanted.keep_formulas,
        accepts_loss: wanted.accept_loss,
        observer: &ProgressLine::new("export", global),
    };
    let (written, bytes) = (export.write(&mut output), output.bytes);
    match written.and_then(|exported| output.finish().map(|()| exported)) {
        // The records went to standard output, whose end is judged for all commands alike.
        Err(_) if !streams::is_read() => Ok(Verdict::Ok),
        Err(error) => Err(error.into()),
        Ok(exported) => {
            let text = summary(&exported, bytes, began.elapsed(), format, wanted, global);
            // Beside the records if those go to standard output.
            if is_streamed {
                errln!("{text}")
            } else {
                outln!("{text}")
            }
            Ok(Verdict::Ok)
        }
    }
}

/// Whether the path leads to this process's standard output, as `/dev/stdout` does.
fn is_standard_output(path: &Path) -> bool {
    let both = rustix::fs::stat(path).and_then(|file| Ok((file, rustix::fs::fstat(io::stdout())?)));
    both.is_ok_and(|(file, own)| (file.st_dev, file.st_ino) == (own.st_dev, own.st_ino))
}

/// Standard output without the characters that a terminal would obey. Each write has whole records.
struct Terminal;

impl Write for Terminal {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = crate::commands::cql::escaped_lines(&String::from_utf8_lossy(bytes));
        Stdout.write_all(text.as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Stdout.flush()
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
    bytes: u64,
    took: Duration,
    format: Format,
    wanted: &cli::Export,
    global: &Global,
) -> String {
    let Exported { digest, expiring, turned_to_text, marked } = exported;
    let table = &wanted.table;
    if global.output == cli::Output::Json {
        return json!({
            "table": table, "records": digest.records, "bytes": bytes, "digest": digest.to_string(),
            "format": format.name(), "turned_to_text": turned_to_text, "expiring": expiring, "marked": marked,
            "seconds": took.as_secs_f64(),
        })
        .to_string();
    }
    let (records, size, took) = (many(digest.records, "record"), print::bytes(bytes), micros_text(micros(took)));
    let mut text = format!("exported {records} of {table}, {size} of {format}, in {took}\ndigest {digest}");
    for (count, noun, what) in [
        (marked, "cell", "marked with an apostrophe against formulas; --keep-formulas writes them as stored"),
        (turned_to_text, "field", "turned into text"),
        (expiring, "record", "written without expiry"),
    ] {
        text.extend((*count > 0).then(|| format!("\n{} {what}", many(*count, noun))));
    }
    text
}
