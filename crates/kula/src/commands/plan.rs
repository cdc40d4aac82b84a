//! `kula plan`: nodes join, leave, are replaced or get other shares.

use super::members::Members;
use crate::{
    cli::{Global, Output, Plan},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_types::span::in_words;
use serde_json::{Value, json};
use std::time::Duration;

/// Interval at which the progress of a transfer is polled.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Polls in a row that may fail, each at another member. Several nodes of one plan stop at the same moment.
const FAILED_POLLS_MAX: usize = 8;

pub fn run(command: &Plan, global: &Global) -> Result<Verdict, Failure> {
    let mut client = Client::new(global)?;
    let change = match command {
        Plan::Show => {
            show(&plan(&client)?, global);
            return Ok(Verdict::Ok);
        }
        Plan::Commit { ring, accept_loss, wait } => {
            let commit = json!({ "version": ring, "accept_loss": accept_loss });
            let before = if *wait { placement(&client).ok() } else { None };
            let begun = client.post_json("/v1/plan/commit", &commit)?;
            let moves = !begun["transfer"].is_null();
            let plan = if *wait { awaited(&mut client, begun)? } else { begun };
            // An abort can end a transfer between two polls, so only the result shows it.
            if moves && before.is_some_and(|before| placement(&client).is_ok_and(|after| after.is_as(&before))) {
                if global.output == Output::Json {
                    outln!("{plan}");
                }
                errln!("aborted: the members and the replication are as before (ring {})", plan["version"]);
                return Ok(Verdict::Error);
            }
            return Ok(report(&plan, global));
        }
        Plan::Abort => {
            let begun = client.post_json("/v1/plan/abort", &json!({}))?;
            return Ok(report(&begun, global));
        }
        Plan::Recover { accept_loss } => {
            let begun = client.post_json("/v1/plan/recover", &json!({ "accept_loss": accept_loss }))?;
            return Ok(report(&awaited(&mut client, begun)?, global));
        }
        Plan::Join { node } => json!({ "change": "join", "node": node }),
        Plan::Leave { node } => json!({ "change": "leave", "node": node }),
        Plan::Replace { node, with: None } => json!({ "change": "replace", "node": node }),
        Plan::Replace { node, with } => json!({ "change": "replace", "node": node, "with": with }),
        Plan::Remove { node } => json!({ "change": "remove", "node": node }),
        Plan::Weight { node, weight } => json!({ "change": "weight", "node": node, "weight": weight }),
        Plan::Move { node, dc: None, rack } => json!({ "change": "move", "node": node, "rack": rack }),
        Plan::Move { node, dc, rack } => json!({ "change": "move", "node": node, "dc": dc, "rack": rack }),
        Plan::Partitions { partitions } => json!({ "change": "partitions", "partitions": partitions }),
        Plan::Clear => json!({ "change": "clear" }),
    };
    show(&client.post_json("/v1/plan", &change)?, global);
    Ok(Verdict::Ok)
}

fn plan(client: &Client) -> Result<Value, Failure> {
    client.expect("GET", "/v1/plan", &[], b"")?.json(&client.at)
}

/// The facts that a transfer changes: the members with their places, and the replication of each keyspace.
struct Placement {
    members: Vec<Value>,
    /// Each entry begins with the keyspace's name.
    keyspaces: Vec<Value>,
}

impl Placement {
    /// A keyspace that was created or dropped meanwhile is no sign of a transfer.
    fn is_as(&self, before: &Placement) -> bool {
        let is_altered = |now: &Value| before.keyspaces.iter().any(|then| then[0] == now[0] && then != now);
        self.members == before.members && !self.keyspaces.iter().any(is_altered)
    }
}

fn placement(client: &Client) -> Result<Placement, Failure> {
    let facts = |path: &str, items: &str, keys: &[&str]| {
        let view: Value = client.expect("GET", path, &[], b"")?.json(&client.at)?;
        let of_item = |item: &Value| keys.iter().map(|key| item[*key].clone()).collect::<Value>();
        Ok::<Vec<Value>, Failure>(list(&view[items]).iter().map(of_item).collect())
    };
    let members = facts("/v1/ring", "nodes", &["id", "dc", "rack", "weight"])?;
    Ok(Placement { members, keyspaces: facts("/v1/keyspaces", "keyspaces", &["name", "rf", "strategy"])? })
}

/// The plan after the end of its transfer, whose progress is printed meanwhile. The client turns to another member if its
/// node stops, as one that has left does.
fn awaited(client: &mut Client, mut plan: Value) -> Result<Value, Failure> {
    let (mut members, mut last, mut failed_polls) = (Members::new(client.at.clone()), String::new(), 0);
    while !plan["transfer"].is_null() {
        members.learn(client);
        let line = progress(&plan["transfer"]);
        if line != last {
            errln!("{line}");
            last = line;
        }
        std::thread::sleep(LOOK_EVERY);
        match plan_since(client, number(&plan["version"])) {
            Ok(newer) => (plan, failed_polls) = (newer, 0),
            Err(failure) if failure.verdict() == Verdict::Unavailable && failed_polls < FAILED_POLLS_MAX => {
                members.turn_to_next(client);
                (*client, failed_polls) = (client.at_url(members.current()), failed_polls + 1);
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(plan)
}

/// A node with a ring before `version` counts as one that does not answer, because it would show the transfer as over.
fn plan_since(client: &Client, version: u64) -> Result<Value, Failure> {
    let plan = plan(client)?;
    if number(&plan["version"]) < version {
        let why = format!("it has ring {}, and the transfer is at ring {version}", plan["version"]);
        return Err(Failure::Unreachable { at: client.at.clone(), why });
    }
    Ok(plan)
}

fn report(plan: &Value, global: &Global) -> Verdict {
    match (global.output, plan["transfer"].is_null()) {
        (Output::Json, _) => outln!("{plan}"),
        (Output::Human, true) => outln!("done: ring {}", plan["version"]),
        (Output::Human, false) => outln!("{}\nkula plan show: how far it is", progress(&plan["transfer"])),
    }
    Verdict::Ok
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn words(value: &Value, between: &str) -> String {
    list(value).iter().filter_map(Value::as_str).collect::<Vec<_>>().join(between)
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

/// `moving: 12 partitions left, 31 MiB arrived  n4 joins  n2: waits for n3`
fn progress(transfer: &Value) -> String {
    let what = if transfer["is_abort"] == true { "moving back" } else { "moving" };
    let mut parts = vec![format!(
        "{what}: {} partitions left, {} arrived",
        number(&transfer["partitions"]).saturating_sub(number(&transfer["partitions_done"])),
        print::bytes(number(&transfer["bytes_done"]))
    )];
    parts.extend(list(&transfer["joining"]).iter().filter_map(Value::as_str).map(|node| format!("{node} joins")));
    parts.extend(list(&transfer["leaving"]).iter().filter_map(Value::as_str).map(|node| format!("{node} leaves")));
    parts.extend(list(&transfer["causes"]).iter().filter_map(Value::as_str).map(str::to_string));
    if transfer["is_paused"] == true {
        parts.push(format!("paused: kula task resume ring-{}", transfer["begun"]));
    }
    parts.join("  ")
}

/// The lines before the planned changes: the transfer, and the nodes that still need a decision.
fn situation(plan: &Value) -> Vec<String> {
    let is_moving = !plan["transfer"].is_null();
    let is_undecided = |node: &&Value| !list(&plan["outcome"]["given_up"]).contains(node);
    let recover = "or, if no majority is left, kula plan recover";
    let mut lines = Vec::from_iter(is_moving.then(|| progress(&plan["transfer"])));
    for node in list(&plan["transfer"]["down"]).iter().filter(is_undecided).filter_map(Value::as_str) {
        lines.push(format!("if {node} never returns: kula plan replace {node}, or kula plan remove {node}; {recover}"));
    }
    if !list(&plan["waiting"]).is_empty() {
        lines.push(format!("not in the ring: {}", words(&plan["waiting"], " ")));
    }
    for node in list(&plan["replaceable"]).iter().filter(is_undecided).filter_map(Value::as_str) {
        lines.push(format!("{node} has a new directory, and waits: kula plan replace {node}; {recover}"));
    }
    if !is_moving && list(&plan["changes"]).is_empty() {
        lines.push("nothing is planned".into());
    }
    lines
}

/// `509 KiB move in about 3 s`
fn estimate(outcome: &Value) -> String {
    let (bytes, takes) = (print::bytes(number(&outcome["bytes"])), in_words(number(&outcome["seconds"]) * 1_000, " "));
    match words(&outcome["unknown_sources"], ", ").as_str() {
        "" if outcome["is_blocked"] == true => {
            format!("{bytes} move in about {takes}, plus the wait for nodes that are down")
        }
        "" => format!("{bytes} move in about {takes}"),
        silent => format!("size and duration are unknown, because {silent} did not answer"),
    }
}

fn show(plan: &Value, global: &Global) {
    if global.output == Output::Json {
        return outln!("{plan}");
    }
    for line in situation(plan) {
        outln!("{line}");
    }
    if list(&plan["changes"]).is_empty() {
        return;
    }
    outln!("{}", words(&plan["changes"], "\n"));
    let outcome = &plan["outcome"];
    let percent = |value: &Value| format!("{:.1}%", value.as_f64().unwrap_or(0.0) * 100.0);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let node = |node: &Value| {
        vec![text(&node["name"]), text(&node["becomes"]), percent(&node["owns_before"]), percent(&node["owns_after"])]
    };
    if !list(&outcome["nodes"]).is_empty() {
        let rows = list(&outcome["nodes"]).iter().map(node).collect();
        outln!("\n{}", print::table(&["NODE", "", "OWNS", "WILL OWN"], rows));
    }
    if !list(&outcome["moves"]).is_empty() {
        let moved = |planned: &Value| {
            let is_unknown = list(&outcome["unknown_sources"]).contains(&planned["from"]);
            let bytes = if is_unknown { "unknown".into() } else { print::bytes(number(&planned["bytes"])) };
            vec![text(&planned["from"]), text(&planned["to"]), planned["partitions"].to_string(), bytes]
        };
        let rows = list(&outcome["moves"]).iter().map(moved).collect();
        outln!("\n{}", print::table(&["FROM", "TO", "PARTITIONS", "DATA"], rows));
        outln!("\n{}; each key has at least {} copies meanwhile", estimate(outcome), outcome["copies_min"]);
    }
    if let Some(copies) = outcome["copies_after"].as_u64().filter(|_| !list(&outcome["nodes"]).is_empty()) {
        outln!("each key has at least {copies} copies afterwards");
    }
    for warning in list(&outcome["warnings"]).iter().filter_map(Value::as_str) {
        outln!("note: {warning}");
    }
    match outcome["stranded"][0].as_str().filter(|_| plan["transfer"].is_null()) {
        Some(name) => outln!("\nnext: kula keyspace alter {name} --rf DC=N, with a data centre that will have nodes"),
        None => outln!("\nnext: kula plan commit --version {}", plan["version"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_that_never_move_are_no_progress() {
        let plan = json!({ "transfer": { "partitions": 512, "partitions_done": 341, "joining": ["n7"] } });
        assert_eq!(situation(&plan), ["moving: 171 partitions left, 0 B arrived  n7 joins"]);
        assert_eq!(situation(&json!({})), ["nothing is planned"]);
    }

    #[test]
    fn a_change_that_is_planned_is_not_advised() {
        let dead = ["n3", "n4"];
        let plan = json!({ "transfer": { "down": dead }, "replaceable": dead, "outcome": { "given_up": ["n3"] } });
        let text = situation(&plan).concat();
        assert_eq!(dead.map(|node| text.matches(&format!("kula plan replace {node}")).count()), [0, 2]);
    }

    #[test]
    fn an_estimate_says_what_it_leaves_out() {
        let mut outcome = json!({ "bytes": 0, "seconds": 3 });
        assert_eq!(estimate(&outcome), "0 B move in about 3 s");
        outcome["is_blocked"] = json!(true);
        assert!(estimate(&outcome).ends_with("plus the wait for nodes that are down"));
        outcome["unknown_sources"] = json!(["n3", "n6"]);
        assert_eq!(estimate(&outcome), "size and duration are unknown, because n3, n6 did not answer");
    }
}
