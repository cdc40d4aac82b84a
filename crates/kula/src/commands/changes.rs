//! `kula changes`: prints a table's change feed, and resumes it from the last mark through any node.
#![allow(clippy::disallowed_methods, reason = "the command line reads and writes the user's files")]

use super::admin::changes_path;
use crate::{
    cli::{Changes, Global, Output},
    client::{Client, Failure, with_query},
    commands::members::Members,
    exit::Verdict,
    print, streams,
};
use anyhow::Context;
use rustix::fs::{FileType, fdatasync, fstat};
use serde_json::Value;
use std::{
    fs,
    io::{self, BufRead, BufReader, BufWriter, IsTerminal, Read, Write},
    os::unix::fs::FileExt,
    path::Path,
    thread,
    time::Duration,
};

/// Pause before the next attempt to reach a node.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Failed attempts and stalled marks without progress between them, after which `--once` gives up.
const ONCE_PATIENCE: u32 = 30;

/// Stalled marks in a row, after which another node is tried. This one may be cut off from its peers.
const STALLED_MARKS_MAX: u32 = 10;
/// Streams that end without a new cursor, from which on the command warns.
const FRUITLESS_MAX: u32 = 3;

struct Follower<'a> {
    wanted: &'a Changes,
    /// The path and the query, without the cursor.
    path: String,
    cursor: Option<String>,
    /// The file in which cursors are saved; None if the output is a pipe.
    saves_to: Option<&'a Path>,
    out: BufWriter<streams::Stdout>,
    /// Failed attempts and stalled marks since the last mark that followed an event.
    setbacks: u32,
    /// Streams that have ended since the last new cursor.
    fruitless: u32,
    unreadable: u64,
}

pub fn run(wanted: &Changes, global: &Global) -> Result<Verdict, Failure> {
    let seed = Client::new(global)?;
    let Some(table) = &wanted.table else { return status(&seed, global) };
    let is_file = fstat(io::stdout()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile);
    let saves_to = wanted.cursor_file.as_deref().filter(|_| is_file || io::stdout().is_terminal());
    if let (Some(file), None) = (&wanted.cursor_file, saves_to) {
        errln!("note: the output is no file, so its reader must save the cursor of each mark in {}", file.display());
    }
    let cursor = wanted.cursor_file.as_deref().map_or(Ok(wanted.cursor.clone()), saved_cursor)?;
    if is_file && cursor.is_some() {
        drop_torn_line().context("the end of the output file cannot be checked")?;
    }
    let path = changes_path(table)? + &query(wanted);
    let out = BufWriter::with_capacity(1 << 16, streams::Stdout);
    let mut follower = Follower { wanted, path, cursor, saves_to, out, setbacks: 0, fruitless: 0, unreadable: 0 };
    let (mut members, mut has_begun, mut is_news) = (Members::new(seed.at.clone()), false, true);
    loop {
        let client = Client::with_timeout(members.current(), global.timeout, seed.credentials.clone());
        let failure = match follower.open(&client) {
            Ok(stream) => {
                (has_begun, is_news) = (true, true);
                members.learn(&client);
                match follower.print(stream, &client, &mut members) {
                    Ok(()) if follower.unreadable == 0 => return Ok(Verdict::Ok),
                    Ok(()) => {
                        errln!("warning: rows were skipped; unreadable events: {}", follower.unreadable);
                        return Ok(Verdict::Degraded);
                    }
                    Err(failure) => failure,
                }
            }
            Err(failure) => failure,
        };
        // A node of another data centre refuses the cursor of a local feed.
        let is_elsewhere = wanted.local && client.at != seed.at && matches!(failure.code(), Some("K0138" | "K0118"));
        follower.setbacks += 1;
        let gives_up = !has_begun || (wanted.once && follower.setbacks > ONCE_PATIENCE);
        if gives_up || (failure.verdict() != Verdict::Unavailable && !is_elsewhere) {
            return Err(failure);
        }
        if std::mem::take(&mut is_news) {
            errln!(
                "note: {}; the feed resumes from its last mark",
                failure.why().unwrap_or_else(|| failure.to_string())
            );
            follower.fruitless += 1;
            if follower.fruitless >= FRUITLESS_MAX {
                errln!("warning: the feed makes no progress: {} streams have ended at one mark", follower.fruitless);
            }
        }
        members.turn_to_next(&client);
        thread::sleep(RETRY_AFTER);
    }
}

fn query(wanted: &Changes) -> String {
    let form = if wanted.writes { "writes" } else { "rows" };
    let mut query = format!("?form={form}&snapshot={}&local={}&once={}", wanted.snapshot, wanted.local, wanted.once);
    if let Some((part, parts)) = wanted.part {
        let start = |part: u32| i128::from(i64::MIN) + (i128::from(part) << 64) / i128::from(parts);
        query += &format!("&first-token={}&last-token={}", start(part - 1), start(part) - 1);
    }
    query.extend(wanted.skip_unreadable.then_some("&skip-unreadable=true"));
    query
}

fn saved_cursor(file: &Path) -> anyhow::Result<Option<String>> {
    match fs::read_to_string(file) {
        Ok(text) if text.trim().is_empty() => {
            anyhow::bail!("{} is empty; put its cursor back, or delete it to begin anew", file.display())
        }
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("{} cannot be read", file.display())),
    }
}

/// Cuts off a last line of the output file that a killed run has left unfinished. Its event comes again.
fn drop_torn_line() -> io::Result<()> {
    let file = fs::OpenOptions::new().read(true).write(true).open("/proc/self/fd/1")?;
    let (length, mut block) = (file.metadata()?.len(), [0; 4096]);
    let mut end = length;
    while end > 0 {
        let start = end.saturating_sub(block.len() as u64);
        let block = &mut block[..usize::try_from(end - start).unwrap_or(0)];
        file.read_exact_at(block, start)?;
        let newline = block.iter().rposition(|byte| *byte == b'\n');
        end = newline.map_or(start, |at| start + at as u64 + 1);
        if newline.is_some() {
            break;
        }
    }
    let mut first = [0; 1];
    // Text of another origin is left alone.
    if end < length && file.read_exact_at(&mut first, end).is_ok() && first == *b"{" {
        file.set_len(end)
    } else {
        Ok(())
    }
}

impl Follower<'_> {
    fn open(&self, client: &Client) -> Result<BufReader<impl Read + use<>>, Failure> {
        client.stream(&with_query(&self.path, self.cursor.as_deref().map(|cursor| ("cursor", cursor))), None)
    }

    /// Prints a stream until it ends or its reader has gone.
    fn print(
        &mut self,
        mut stream: BufReader<impl Read>,
        client: &Client,
        members: &mut Members,
    ) -> Result<(), Failure> {
        let broken = |why: String| Failure::Unreachable { at: client.at.clone(), why };
        let (mut line, mut stalled_marks, mut has_events) = (Vec::new(), 0, false);
        while streams::is_read() {
            line.clear();
            stream.read_until(b'\n', &mut line).map_err(|error| broken(error.to_string()))?;
            let op = line.strip_prefix(b"{\"op\":\"").filter(|_| line.ends_with(b"\n"));
            let op = op.and_then(|rest| rest.split(|byte| *byte == b'"').next());
            let parsed = || serde_json::from_slice::<Value>(&line).map_err(|error| broken(error.to_string()));
            match op.ok_or_else(|| broken("the stream broke off".into()))? {
                b"end" => break,
                b"error" => return Err(Failure::Problem(parsed()?)),
                b"mark" => {
                    let mark = parsed()?;
                    self.out.write_all(&line).ok();
                    self.take_mark(&mark)?;
                    if std::mem::take(&mut has_events) {
                        self.setbacks = 0;
                    }
                    members.learn(client);
                    stalled_marks = if mark["stalled"] == true { stalled_marks + 1 } else { 0 };
                    if stalled_marks >= STALLED_MARKS_MAX && (members.has_others() || self.wanted.once) {
                        self.setbacks += stalled_marks;
                        return Err(stalled(&mark));
                    }
                }
                // A failure of the output is remembered, and ends the loop.
                b"schema" => drop(self.out.write_all(&line)),
                op => {
                    self.unreadable += u64::from(op == b"unreadable");
                    self.out.write_all(&line).ok();
                    (stalled_marks, has_events) = (0, true);
                }
            }
            if stream.buffer().is_empty() {
                self.out.flush().ok();
            }
        }
        self.out.flush().ok();
        Ok(())
    }

    fn take_mark(&mut self, mark: &Value) -> Result<(), Failure> {
        let cursor = mark["cursor"].as_str().map(str::to_owned);
        let is_written = self.out.flush().is_ok();
        if let (Some(file), Some(text)) =
            (self.saves_to, cursor.as_ref().filter(|_| is_written && cursor != self.cursor))
        {
            save(file, text).with_context(|| format!("the cursor cannot be saved in {}", file.display()))?;
        }
        if cursor != self.cursor {
            (self.cursor, self.fruitless) = (cursor, 0);
        }
        Ok(())
    }
}

fn stalled(mark: &Value) -> Failure {
    let detail = format!("the feed stands still: {}", mark["reason"].as_str().unwrap_or_default());
    let code = kula_operator::codes::UNAVAILABLE.code;
    Failure::Problem(serde_json::json!({ "code": code, "status": 503, "detail": detail, "hint": "kula status" }))
}

/// Replaces the cursor file once the events before the cursor are on the disk.
fn save(file: &Path, cursor: &str) -> io::Result<()> {
    if !io::stdout().is_terminal() {
        fdatasync(io::stdout())?;
    }
    let new = file.with_added_extension("new");
    let mut written = fs::File::create(&new)?;
    writeln!(written, "{cursor}")?;
    written.sync_data()?;
    fs::rename(new, file)
}

fn status(client: &Client, global: &Global) -> Result<Verdict, Failure> {
    let status = client.expect("GET", "/changes", &[], b"")?.json(&client.at)?;
    let nodes = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    if global.output == Output::Json {
        outln!("{status}");
    } else {
        let tables: Vec<&str> = status["tables"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        outln!("tables with cdc = true: {}", if tables.is_empty() { "none".into() } else { tables.join(", ") });
        let row = |node: &Value| {
            let covers = match node["seconds"].as_u64() {
                Some(seconds) => kula_types::span::in_words(seconds * 1_000, " "),
                None if node["answered"] == true => "no log".into(),
                None => "no answer".into(),
            };
            let shown = |name: &str, show: fn(u64) -> String| node[name].as_u64().map_or_else(|| "-".into(), show);
            let name = node["node"].as_str().unwrap_or_default().to_owned();
            let count = |count: u64| count.to_string();
            vec![name, covers, shown("bytes", print::bytes), shown("trimmed", count), shown("breaks", count)]
        };
        outln!(
            "{}",
            print::table(&["NODE", "COVERS", "DISK", "TRIMMED EARLY", "BREAKS"], nodes.iter().map(row).collect())
        );
    }
    Ok(if nodes.iter().all(|node| node["answered"] == true) { Verdict::Ok } else { Verdict::Degraded })
}
