//! Long jobs on every node: `kula compact`, `kula flush`, `kula snapshot`, `kula scrub`, `kula repair`, `kula task`.
//!
//! A command prints the task's id and, on a terminal, follows it until it is over. The task belongs to the nodes: Ctrl-C
//! ends only the watching.

use super::admin::split;
use crate::{
    cli::{Global, OnTable, Output, Scrub, Snapshot, Snapshots, Task},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_types::span::in_words;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io::{IsTerminal, Write},
    time::Duration,
};

/// Interval at which a followed task is polled.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Polls between two lines of progress, if the output is no terminal.
const LOOKS_A_LINE: usize = 20;

/// Starts a task of this kind on every node.
pub fn start(kind: &str, on: &OnTable, global: &Global) -> Result<Verdict, Failure> {
    begin(&order(kind, on)?, global)
}

pub fn scrub(Scrub { on, accept_loss }: &Scrub, global: &Global) -> Result<Verdict, Failure> {
    let mut order = order("scrub", on)?;
    order["accept_loss"] = json!(accept_loss);
    let begun = begin(&order, global)?;
    // A scrub that failed may have given up nothing.
    if *accept_loss && begun != Verdict::Error {
        errln!(
            "note: if ranges were damaged or incomplete, writes that only they had are lost, and a read at QUORUM may miss others"
        );
        errln!("  next: kula repair: brings each owner what the others have");
    }
    Ok(begun)
}

fn order(kind: &str, on: &OnTable) -> Result<Value, Failure> {
    let mut order = json!({ "kind": kind });
    if let Some(table) = &on.table {
        split(table)?;
        order["table"] = json!(table);
    }
    Ok(order)
}

pub fn snapshot(wanted: &Snapshot, global: &Global) -> Result<Verdict, Failure> {
    match &wanted.command {
        None => start("snapshot", &wanted.on, global),
        Some(Snapshots::List) => {
            let client = Client::new(global)?;
            let all = client.expect("GET", "/v1/snapshots", &[], b"")?.json(&client.at)?;
            match (global.output, list(&all["snapshots"])) {
                (Output::Json, _) => outln!("{all}"),
                (Output::Human, []) => outln!("no snapshots"),
                (Output::Human, snapshots) => {
                    let rows = snapshots.iter().map(snapshot_row).collect();
                    outln!("{}", print::table(&["ID", "TABLE", "NODE", "SIZE", "AGE"], rows));
                }
            }
            Ok(name_silent(&all))
        }
        Some(Snapshots::Remove { snapshot }) => {
            let client = Client::new(global)?;
            let id = percent_encoding::utf8_percent_encode(snapshot, percent_encoding::NON_ALPHANUMERIC);
            let answer = client.expect("DELETE", &format!("/v1/snapshots/{id}"), &[], b"")?.json(&client.at)?;
            outln!("removed {snapshot} from {}", names(&answer["nodes"]));
            Ok(name_missing(&answer))
        }
    }
}

fn snapshot_row(snapshot: &Value) -> Vec<String> {
    let text = |key: &str| snapshot[key].as_str().unwrap_or("not finished").to_string();
    let size = snapshot["bytes"].as_u64().map_or("-".into(), print::bytes);
    let age = snapshot["age_ms"].as_u64().map_or("-".into(), |millis| in_words(millis, " "));
    vec![text("id"), text("target"), text("node"), size, age]
}

fn names(nodes: &Value) -> String {
    list(nodes).iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
}

fn begin(order: &Value, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let started = client.post_json("/v1/tasks", order)?;
    let id = started["id"].as_str().unwrap_or_default();
    match global.output {
        Output::Json => outln!("{started}"),
        Output::Human => outln!("{id}"),
    }
    let missing = name_missing(&started);
    if !std::io::stderr().is_terminal() {
        return Ok(missing);
    }
    let ended = follow(&client, id)?;
    Ok(if ended == Verdict::Ok { missing } else { ended })
}

/// Names the nodes that a command did not reach.
fn name_missing(answer: &Value) -> Verdict {
    let missing = answer["missing"].as_array().map_or(&[][..], Vec::as_slice);
    for node in missing {
        let text = |key: &str| node[key].as_str().unwrap_or_default().to_string();
        errln!("note: not on {}: {}", text("node"), text("why"));
    }
    if missing.is_empty() { Verdict::Ok } else { Verdict::Degraded }
}

pub fn run(command: &Task, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    match command {
        Task::List => {
            let all = tasks(&client)?;
            shown(&all, rows(&all, None), global);
            Ok(name_silent(&all))
        }
        Task::Show { task } => {
            let all = tasks(&client)?;
            let of_task = known(&all, task)?;
            match global.output {
                Output::Json => outln!("{}", json!({ "tasks": of_task, "silent": all["silent"] })),
                Output::Human => outln!("{}", table(rows(&all, Some(task)))),
            }
            Ok(name_silent(&all))
        }
        Task::Watch { task } => {
            known(&tasks(&client)?, task)?;
            follow(&client, task)
        }
        Task::Pause { task } => steer(&client, task, "pause", "paused"),
        Task::Resume { task } => steer(&client, task, "resume", "resumed"),
        Task::Cancel { task } => steer(&client, task, "cancel", "cancelled"),
    }
}

fn steer(client: &Client, task: &str, command: &str, done: &str) -> Result<Verdict, Failure> {
    let id = percent_encoding::utf8_percent_encode(task, percent_encoding::NON_ALPHANUMERIC);
    let answer = client.expect("POST", &format!("/v1/tasks/{id}/{command}"), &[], b"")?.json(&client.at)?;
    outln!("{done} {task} on {}", names(&answer["nodes"]));
    Ok(name_missing(&answer))
}

pub(super) fn tasks(client: &Client) -> Result<Value, Failure> {
    client.expect("GET", "/v1/tasks", &[], b"")?.json(&client.at)
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn of_task<'a>(all: &'a Value, id: &str) -> Vec<&'a Value> {
    list(&all["tasks"]).iter().filter(|task| task["id"] == id).collect()
}

/// The task on each node that has it; a problem if there is none.
fn known<'a>(all: &'a Value, id: &str) -> Result<Vec<&'a Value>, Failure> {
    let found = of_task(all, id);
    if found.is_empty() {
        let code = kula_operator::codes::NO_SUCH_TASK;
        let detail = format!("no node knows a task {id:?}");
        let hint = "kula task list: the tasks of all nodes";
        return Err(Failure::Problem(json!({
            "title": code.title, "status": code.status, "code": code.code, "detail": detail, "hint": hint,
        })));
    }
    Ok(found)
}

fn name_silent(all: &Value) -> Verdict {
    let silent: Vec<&str> = list(&all["silent"]).iter().filter_map(Value::as_str).collect();
    if silent.is_empty() {
        return Verdict::Ok;
    }
    errln!("note: no answer from {}", silent.join(" "));
    Verdict::Degraded
}

fn shown(all: &Value, rows: Vec<Vec<String>>, global: &Global) {
    match global.output {
        Output::Json => outln!("{all}"),
        Output::Human if rows.is_empty() => outln!("no tasks"),
        Output::Human => outln!("{}", table(rows)),
    }
}

fn table(rows: Vec<Vec<String>>) -> String {
    print::table(&["ID", "KIND", "TABLE", "NODE", "STATE", "DONE", "RATE", "LEFT", "CAUSE"], rows)
}

fn rows(all: &Value, id: Option<&str>) -> Vec<Vec<String>> {
    let text = |value: &Value| value.as_str().unwrap_or("-").to_string();
    let row = |task: &Value| {
        vec![
            text(&task["id"]),
            text(&task["kind"]),
            text(&task["target"]),
            text(&task["node"]),
            text(&task["state"]),
            format!("{} of {}", print::bytes(number(task, "bytes_done")), print::bytes(number(task, "bytes_total"))),
            format!("{}/s", print::bytes(number(task, "bytes_s"))),
            task["left_s"].as_u64().map_or("-".into(), |seconds| in_words(seconds.max(1) * 1_000, " ")),
            text(&task["cause"]),
        ]
    };
    let is_wanted = |task: &&Value| id.is_none_or(|id| task["id"] == id);
    list(&all["tasks"]).iter().filter(is_wanted).map(row).collect()
}

fn number(task: &Value, key: &str) -> u64 {
    task[key].as_u64().unwrap_or(0)
}

pub(super) fn is_over(task: &Value) -> bool {
    matches!(task["state"].as_str(), Some("done" | "failed" | "cancelled"))
}

/// Shows the task until it is over on every node that had it.
fn follow(client: &Client, id: &str) -> Result<Verdict, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(anyhow::Error::from)?.block_on(following(client, id))
}

async fn following(client: &Client, id: &str) -> Result<Verdict, Failure> {
    let is_terminal = std::io::stderr().is_terminal();
    let mut nodes: BTreeSet<String> = BTreeSet::new();
    for look in 0usize.. {
        let all = tasks(client)?;
        let found = of_task(&all, id);
        nodes.extend(found.iter().filter_map(|task| task["node"].as_str()).map(str::to_string));
        let silent: Vec<&str> = list(&all["silent"]).iter().filter_map(Value::as_str).collect();
        let is_known = |node: &str| found.iter().any(|task| task["node"] == node);
        // A node that was started again has forgotten its tasks.
        let forgot = nodes.iter().find(|node| !is_known(node) && !silent.contains(&node.as_str()));
        let waits = nodes.iter().any(|node| silent.contains(&node.as_str()));
        let is_over = !waits && found.iter().all(|task| is_over(task));
        let line = summary(&found, &silent);
        if is_terminal {
            let width = print::width().saturating_sub(1);
            let shown: String = line.chars().take(width).collect();
            let mut err = std::io::stderr().lock();
            // A closed terminal is no error.
            write!(err, "\r\x1b[K{shown}{}", if is_over || forgot.is_some() { "\n" } else { "" }).ok();
        } else if look % LOOKS_A_LINE == 0 || is_over {
            errln!("{line}");
        }
        if let Some(node) = forgot {
            errln!("{node} was started again and has forgotten the task; what it had finished stays");
            return Ok(Verdict::Error);
        }
        if is_over {
            return Ok(match (ended(&found), absent(client, &all, &found)?) {
                (Verdict::Ok, absent) => absent,
                (failed, _) => failed,
            });
        }
        tokio::select! {
            _ = crate::signals::ctrl_c() => {
                errln!("{}the task goes on; kula task watch {id}", if is_terminal { "\n" } else { "" });
                return Ok(Verdict::Error);
            }
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
    Ok(Verdict::Ok)
}

/// Names the members that do not know the task: whether they did it is unknown.
fn absent(client: &Client, all: &Value, found: &[&Value]) -> Result<Verdict, Failure> {
    let status = client.expect("GET", "/v1/status", &[], b"")?.json(&client.at)?;
    let silent = list(&all["silent"]);
    let members = list(&status["nodes"]).iter().filter(|node| node["is_member"] == true);
    let table = found.first().and_then(|task| task["target"].as_str()).unwrap_or_default();
    let mut verdict = Verdict::Ok;
    for node in members.filter_map(|node| node["name"].as_str()) {
        if found.iter().any(|task| task["node"] == node) || list(&all["not_concerned"][table]).contains(&json!(node)) {
            continue;
        }
        let why = if silent.iter().any(|silent| silent == node) { "does not answer" } else { "does not know the task" };
        errln!("note: {node} {why}, and may not have done it");
        verdict = Verdict::Degraded;
    }
    Ok(verdict)
}

/// Says why the task failed where it did.
fn ended(found: &[&Value]) -> Verdict {
    let text = |task: &Value, key: &str| task[key].as_str().unwrap_or_default().to_string();
    for task in found.iter().filter(|task| task["state"] == "failed") {
        errln!("failed on {}: {}", text(task, "node"), text(task, "cause"));
    }
    if found.iter().all(|task| task["state"] == "done") { Verdict::Ok } else { Verdict::Error }
}

/// `compact shop.orders  62%  1.2 GiB of 2.0 GiB  120 MiB/s  41 s left  n1 running, n2 done`
pub(super) fn summary(found: &[&Value], silent: &[&str]) -> String {
    let Some(first) = found.first() else { return "no task".into() };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let sum = |key: &str| found.iter().map(|task| number(task, key)).sum::<u64>();
    let (done, total, rate) = (sum("bytes_done"), sum("bytes_total"), sum("bytes_s"));
    let mut parts = vec![format!("{} {}", text(&first["kind"]), text(&first["target"]))];
    parts.extend(done.saturating_mul(100).checked_div(total).map(|percent| format!("{percent}%")));
    parts.push(format!("{} of {}", print::bytes(done), print::bytes(total)));
    if rate > 0 {
        parts.push(format!("{}/s", print::bytes(rate)));
    }
    // The nodes work side by side: the slowest one decides.
    let left = found.iter().filter_map(|task| task["left_s"].as_u64()).max();
    parts.extend(left.map(|seconds| format!("{} left", in_words(seconds.max(1) * 1_000, " "))));
    let state = |task: &&Value| format!("{} {}", text(&task["node"]), text(&task["state"]));
    parts.push(
        found
            .iter()
            .map(state)
            .chain(silent.iter().map(|node| format!("{node} silent")))
            .collect::<Vec<_>>()
            .join(", "),
    );
    parts.extend(found.iter().filter_map(|task| task["cause"].as_str()).next().map(str::to_string));
    parts.join("  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_on_several_nodes_is_one_line() {
        let task = |node: &str, state: &str, done: u64, left: Option<u64>| {
            json!({
                "id": "9f31c2d4", "kind": "compact", "target": "shop.orders", "node": node, "state": state,
                "bytes_done": done << 20, "bytes_total": 100 << 20, "bytes_s": 10 << 20, "left_s": left, "cause": null,
            })
        };
        let (one, other) = (task("n1", "running", 50, Some(5)), task("n2", "running", 20, Some(8)));
        let line = summary(&[&one, &other], &["n3"]);
        let expected =
            "compact shop.orders  35%  70 MiB of 200 MiB  20 MiB/s  8 s left  n1 running, n2 running, n3 silent";
        assert_eq!(line, expected);
        let done = task("n1", "done", 100, None);
        assert_eq!((ended(&[&done]), ended(&[&done, &one])), (Verdict::Ok, Verdict::Error));
        let all = json!({ "tasks": [one, done] });
        assert!(known(&all, "9f31c2d4").unwrap().len() == 2 && known(&all, "00000000").is_err());
        assert!(table(rows(&all, None)).contains("50 MiB of 100 MiB"));
    }
}
