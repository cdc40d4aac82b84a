//! `kula get`, `put`, `del`, `history`, `resolve`: one key over HTTP; and `lost`, what became of writes.

mod condition;
mod history;
mod lost;
mod resolve;
mod shown;
mod summary;
mod tombstone;
mod typed;

use crate::{
    cli::{Del, Get, Global, Keyed, Output, Put},
    client::{Client, Failure, Response},
    exit::Verdict,
    input,
    next::{self, Invocation},
    streams,
};
use anyhow::Context;
pub use history::history;
use kula_clock::stopwatch::now;
pub use lost::lost;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
pub use resolve::resolve;
use std::io::IsTerminal;
use summary::{context, explained, summary};
pub use tombstone::tombstone;
pub use typed::update;

/// Escapes all characters of a key in a path except the unreserved ones (RFC 3986).
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub fn get(get: &Get, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let mut path = path(&get.keyed)?;
    if get.newest {
        path.push_str("?resolve=lww");
    }
    let started = now();
    let answer = client.ask("GET", &path, &[("Kula-Consistency", &get.keyed.consistency)], b"")?;
    let is_for_a_person = std::io::stdout().is_terminal() && global.output == Output::Human;
    match answer.status {
        200 => {
            if is_for_a_person {
                let shown = shown::readable(&answer.body, answer.header("Content-Type").unwrap_or_default());
                // The summary begins on its own line.
                outln!("{}", shown.strip_suffix('\n').unwrap_or(&shown));
            } else {
                streams::bytes(&answer.body);
            }
            errln!("{}", summary(&answer, started, global));
            explained(&answer, &get.keyed, global);
            Ok(Verdict::Ok)
        }
        300 => {
            let body = String::from_utf8_lossy(&answer.body);
            outln!("{}", if is_for_a_person { shown::siblings(&answer.json(&client.at)?) } else { body.into_owned() });
            let merge = shown::merge(&get.keyed, context(&answer));
            errln!(
                "siblings: concurrent writes, which wait to be merged\n  next: {}",
                next::typed(&merge, &Invocation { global, command: None, name: "get" })
            );
            explained(&answer, &get.keyed, global);
            Ok(Verdict::Error)
        }
        _ if typed::is_typed(&answer) => typed::get(&client, &get.keyed, global),
        _ => absent(&client, &answer, &get.keyed, global),
    }
}

/// Tells that the key is missing, if it is that.
fn absent(client: &Client, answer: &Response, keyed: &Keyed, global: &Global) -> Result<Verdict, Failure> {
    if answer.status != 404 || !is_absent(answer) {
        return Err(client.problem(answer));
    }
    match global.output {
        Output::Json => errln!("{}", answer.json(&client.at)?),
        Output::Human => errln!("not found: {}", keyed.key),
    }
    explained(answer, keyed, global);
    Ok(Verdict::Error)
}

pub fn put(put: &Put, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let value = value(put)?;
    let path = path(&put.keyed)?;
    let started = now();
    let condition = condition::headers(put.if_absent, put.if_seen.as_deref())?;
    // A bucket keeps what no context covers: read first, so that a second put replaces. In other tables the context tells that
    // the value was read, so that it does not count as lost.
    let seen = match (&put.context, put.blind || !condition.is_empty()) {
        (Some(context), _) => PriorState { context: Some(context.clone()), siblings: 0 },
        (None, true) => PriorState::default(),
        (None, false) => PriorState::by(&client, &path, &put.keyed)?,
    };
    let ttl = put.ttl.map(|ttl| ttl.as_secs().to_string());
    let mut headers = vec![("Kula-Consistency", put.keyed.consistency.as_str())];
    headers.extend(seen.context.as_deref().map(|context| ("Kula-Context", context)));
    headers.extend(ttl.as_deref().map(|ttl| ("Kula-TTL", ttl)));
    headers.push(("Content-Type", put.content_type.as_deref().unwrap_or("application/octet-stream")));
    headers.extend(condition);
    let answer = match client.ask("PUT", &path, &headers, &value)? {
        answer if answer.status == condition::UNMET => return condition::unmet(&client, &answer, &put.keyed, global),
        answer if answer.status >= 300 => return Err(client.problem(&answer)),
        answer => answer,
    };
    outln!("{}", summary(&answer, started, global));
    if seen.siblings > 0 && global.output == Output::Human {
        errln!("replaced {} siblings", seen.siblings);
    }
    explained(&answer, &put.keyed, global);
    Ok(Verdict::Ok)
}

pub fn del(del: &Del, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let started = now();
    let mut headers = vec![("Kula-Consistency", del.keyed.consistency.as_str())];
    headers.extend(del.context.as_deref().map(|context| ("Kula-Context", context)));
    headers.extend(condition::headers(false, del.if_seen.as_deref())?);
    let answer = match client.ask("DELETE", &path(&del.keyed)?, &headers, b"")? {
        answer if typed::is_typed(&answer) => {
            client.expect("DELETE", &path_below("/crdt", &del.keyed)?, &headers, b"")?
        }
        answer if answer.status == condition::UNMET => return condition::unmet(&client, &answer, &del.keyed, global),
        answer if answer.status >= 400 => return Err(client.problem(&answer)),
        answer => answer,
    };
    outln!("{}", summary(&answer, started, global));
    explained(&answer, &del.keyed, global);
    Ok(Verdict::Ok)
}

/// State of the key before a put.
#[derive(Default)]
struct PriorState {
    /// Causal context of the stored value. None if the key never had a value.
    context: Option<String>,
    /// Number of siblings; 0 for a single value.
    siblings: u64,
}

impl PriorState {
    fn by(client: &Client, path: &str, keyed: &Keyed) -> Result<PriorState, Failure> {
        let answer = client.ask("GET", path, &[("Kula-Consistency", &keyed.consistency)], b"")?;
        let siblings = match answer.status {
            200 => 0,
            300 => {
                let shown = answer.json(&client.at)?;
                let listed = shown["siblings"].as_array().map_or(0, Vec::len);
                u64::try_from(listed).unwrap_or(u64::MAX).saturating_add(shown["more"].as_u64().unwrap_or(0))
            }
            404 if is_absent(&answer) => 0,
            _ => return Err(client.problem(&answer)),
        };
        Ok(PriorState { context: answer.header("Kula-Context").map(str::to_string), siblings })
    }
}

/// Whether the key is missing, not its table.
fn is_absent(answer: &Response) -> bool {
    answer.json("").is_ok_and(|problem| problem["code"] == "K0404")
}

/// `/kv/keyspace/table/key`.
fn path(keyed: &Keyed) -> Result<String, Failure> {
    path_below("/kv", keyed)
}

fn path_below(route: &str, keyed: &Keyed) -> Result<String, Failure> {
    let (keyspace, table) = crate::commands::admin::split(&keyed.table)?;
    Ok(format!("{route}/{keyspace}/{table}/{}", utf8_percent_encode(&keyed.key, PLAIN)))
}

fn value(put: &Put) -> Result<Vec<u8>, Failure> {
    // The node refuses a value that is only somewhat too large, with its usual code.
    let bytes_max = kula_types::limits::MUTATION_BYTES_MAX;
    Ok(match (&put.file, &put.value) {
        (Some(file), _) => {
            let read = input::open(file).and_then(|file| input::bytes(file, bytes_max));
            read.with_context(|| format!("cannot read {}", file.display()))?
        }
        (None, Some(text)) if text != "-" => text.clone().into_bytes(),
        (None, _) => input::bytes(std::io::stdin(), bytes_max).context("cannot read standard input")?,
    })
}
