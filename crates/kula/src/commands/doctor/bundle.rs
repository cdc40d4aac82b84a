//! `kula doctor --bundle`: what all nodes show of themselves, in one JSON file for a bug report (`docs/operate/bug-reports.md`).

use super::{allowed, fetch::Source, printable};
use crate::{
    cli::Global,
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use anyhow::Context;
use kula_clock::stopwatch::now;
use serde_json::{Value, json};
use std::{
    fs::File,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    time::Duration,
};

/// Nodes that are asked at once. Each asks all others for its status, and a second bundle must find room too.
const NODES_AT_ONCE: usize = kula_operator::limits::DIAGNOSTICS_MAX / 2;
/// Time for all other nodes together, however many are frozen.
const COLLECTION_MAX: Duration = Duration::from_secs(60);

pub fn run(path: &Path, is_json: bool, global: &Global) -> Result<Verdict, Failure> {
    let source = Source::new(Client::new(global)?, global.timeout)?;
    let (own, ring) = (source.own()?, allowed::fields("ring", &source.ring));
    let unwritable = || format!("cannot write {}", path.display());
    let is_stdout = ["-", "/dev/stdout"].map(Path::new).contains(&path);
    let mut file = (!is_stdout).then(|| create(path)).transpose().with_context(unwritable)?;
    let others = other_nodes(&own);
    let fetch = move |node: &Value| source.of(node).map(|document| allowed::of_node(&document));
    let answers = in_parallel(others.clone(), COLLECTION_MAX, fetch).context("cannot start a thread")?;

    let (mut nodes, mut missing) = (vec![allowed::of_node(&own)], Vec::new());
    for (node, answer) in others.iter().zip(answers) {
        match answer.unwrap_or_else(|| Err(format!("no answer within {} s", COLLECTION_MAX.as_secs()))) {
            Ok(part) => {
                if part["status"].is_null() {
                    errln!(
                        "note: the part of {} lacks its status, which took too long",
                        printable(&part["name"].to_string())
                    );
                }
                nodes.push(part);
            }
            Err(why) => {
                errln!("missing {}", printable(&format!("{}: {why}", node["name"].as_str().unwrap_or_default())));
                missing.push(json!({ "name": node["name"], "why": why }));
            }
        }
    }
    let (answered, all) = (nodes.len(), nodes.len() + missing.len());
    let made = jiff::Timestamp::now().to_string();
    let mut bundle = json!({ "bundle": 1, "made": made, "missing": missing, "ring": ring });
    bundle["nodes"] = nodes.into();
    let text = format!("{bundle:#}\n");
    if let Some(file) = &mut file {
        overwrite(file, &text).with_context(unwritable)?;
    }
    if is_stdout {
        outln!("{}", text.trim_end());
    } else if is_json {
        outln!(
            "{}",
            json!({ "file": path.to_string_lossy(), "bytes": text.len(), "nodes": answered, "missing": missing })
        );
    } else {
        outln!("wrote {}: {answered} of {all} nodes, {}", path.display(), print::bytes(text.len() as u64));
    }
    Ok(if missing.is_empty() { Verdict::Ok } else { Verdict::Degraded })
}

fn overwrite(file: &mut File, text: &str) -> std::io::Result<()> {
    if file.metadata()?.is_file() {
        file.set_len(0)?;
    }
    file.write_all(text.as_bytes())
}

/// An earlier bundle keeps its content, because the collection may yet be interrupted.
fn create(path: &Path) -> std::io::Result<File> {
    File::options().write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// The rows of a node's status about other nodes. Those that are up come first, so that frozen ones cannot use up their time.
fn other_nodes(own: &Value) -> Vec<Value> {
    let mut nodes = own["status"]["nodes"].as_array().cloned().unwrap_or_default();
    let has_own_name = |node: &Value| node["name"] == own["mailboxes"]["node"];
    // Of two nodes with one name both are asked, because the name does not tell which has answered.
    if nodes.iter().filter(|node| has_own_name(node)).count() == 1 {
        nodes.retain(|node| !has_own_name(node));
    }
    nodes.sort_by_key(|node| (node["stage"].is_null(), node["state"] != "up"));
    nodes
}

/// The result for each item, or None if it did not come `within` that time. A late thread ends with the process.
fn in_parallel<T: Send + Sync + 'static, R: Send + 'static>(
    items: Vec<T>,
    within: Duration,
    work: impl Fn(&T) -> R + Send + Sync + 'static,
) -> std::io::Result<Vec<Option<R>>> {
    let (began, mut results) = (now(), Vec::from_iter(items.iter().map(|_| None)));
    let (sender, done) = mpsc::sync_channel(items.len());
    let shared = Arc::new((items, AtomicUsize::new(0), work));
    for sender in vec![sender; NODES_AT_ONCE.min(results.len())] {
        let shared = shared.clone();
        std::thread::Builder::new().spawn(move || {
            let (items, next, work) = &*shared;
            let mut taken = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            taken.try_for_each(|index| sender.send((index, work(items.get(index)?))).ok())
        })?;
    }
    while let Ok((index, result)) = done.recv_timeout(within.saturating_sub(began.elapsed())) {
        results[index] = Some(result);
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frozen_rack_of_a_hundred_nodes_is_asked_last_and_not_awaited() {
        let row = |number: u32| json!({ "name": number, "state": "up", "stage": (number % 3 != 1).then_some("ready") });
        let own = json!({ "mailboxes": { "node": 0 }, "status": { "nodes": Vec::from_iter((0..100).map(row)) } });
        let is_frozen = |node: &Value| node["stage"].is_null();
        let answers = in_parallel(other_nodes(&own), COLLECTION_MAX, is_frozen).unwrap();
        assert_eq!(answers, [vec![Some(false); 66], vec![Some(true); 33]].concat());
        let never = |_: &Value| -> bool {
            loop {
                std::thread::park();
            }
        };
        assert_eq!(in_parallel(other_nodes(&own), Duration::ZERO, never).unwrap(), [None; 99]);
    }
}
