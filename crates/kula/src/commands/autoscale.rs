//! `kula autoscale`: what the autoscaler does and why; pause and resume; its policy on a trace, without a node.

use crate::{
    cli::{Autoscale, Global, Output},
    client::{Client, Failure},
    commands::node,
    exit::Verdict,
    input, print,
};
use anyhow::Context;
use kula_node::{
    autoscale::{Change, Decided, simulate},
    config::load,
};
use serde_json::Value;
use std::path::Path;

const PATH: &str = "/v1/autoscale";

pub fn run(command: &Autoscale, global: &Global) -> Result<Verdict, Failure> {
    let (method, path) = match command {
        Autoscale::Status => ("GET", PATH.to_owned()),
        Autoscale::Pause => ("POST", format!("{PATH}?paused=true")),
        Autoscale::Resume => ("POST", format!("{PATH}?paused=false")),
        Autoscale::Simulate { trace, nodes, config, set } => {
            return simulated(trace, *nodes, config.as_deref(), set, global);
        }
    };
    let client = Client::new(global)?;
    let status = client.expect(method, &path, &[], b"")?.json(&client.at)?;
    match global.output {
        Output::Json => outln!("{status}"),
        Output::Human => outln!("{}", page(&status)),
    }
    Ok(Verdict::Ok)
}

fn page(status: &Value) -> String {
    let text = |key: &str| status[key].as_str().filter(|text| !text.is_empty());
    let mut lines = vec![match (text("state"), text("change")) {
        (Some("changing"), Some(change)) => change.to_owned(),
        (state, _) => state.unwrap_or("unknown").to_owned(),
    }];
    let named = [("why", "reason"), ("problem", "problem"), ("acts", "acts")];
    lines.extend(named.iter().filter_map(|(name, key)| Some(format!("  {name}: {}", text(key)?))));
    let events = status["events"].as_array().map_or(&[][..], Vec::as_slice);
    let field = |event: &Value, key: &str| event[key].as_str().unwrap_or_default().to_owned();
    if !events.is_empty() {
        let rows = events.iter().map(|event| vec![field(event, "at"), field(event, "what")]).collect();
        lines.push(format!("\n{}", print::table(&["AT", "WHAT"], rows)));
    }
    lines.join("\n")
}

fn simulated(
    trace: &Path,
    nodes: Option<usize>,
    config: Option<&Path>,
    set: &[String],
    global: &Global,
) -> Result<Verdict, Failure> {
    let flags = set.iter().map(|text| node::key_and_value(text)).collect::<Result<Vec<_>, Failure>>()?;
    let loaded = match node::layers(config, flags).and_then(|layers| Ok(load(&layers)?)) {
        Ok(loaded) => loaded,
        Err(error) => return Ok(node::refused(&error)),
    };
    let policy = loaded.config.autoscale;
    let nodes = nodes.unwrap_or_else(|| usize::try_from(policy.min_nodes).unwrap_or(usize::MAX));
    if !(1..=1000).contains(&nodes) {
        return Err(Failure::Usage("--nodes is 1 to 1000".into()));
    }
    let decided = simulate(&read(trace)?, nodes, &policy);
    for decision in decided.map_err(|error| Failure::Usage(format!("{}: {error}", trace.display())))? {
        match global.output {
            Output::Json => outln!("{}", serde_json::to_string(&decision).unwrap_or_default()),
            Output::Human => outln!("{}", line(&decision)),
        }
    }
    Ok(Verdict::Ok)
}

/// `minute 412, 3 nodes: add n4: a node's cores are 71% busy (target 60%)`
fn line(Decided { minute, nodes, change, reason }: &Decided) -> String {
    let change = change.as_ref().map_or_else(|| "nothing".into(), Change::to_string);
    let plural = if *nodes == 1 { "node" } else { "nodes" };
    format!("minute {minute}, {nodes} {plural}: {change}: {reason}")
}

fn read(trace: &Path) -> Result<String, Failure> {
    if trace == Path::new("-") {
        return Ok(
            input::text(std::io::stdin(), input::TRACE_BYTES_MAX).context("standard input cannot be read as text")?
        );
    }
    let text = input::open(trace).and_then(|file| input::text(file, input::TRACE_BYTES_MAX));
    Ok(text.with_context(|| format!("{} cannot be read as text", trace.display()))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_status_says_what_why_and_who() {
        let watching = json!({ "state": "watching", "reason": "the size fits", "acts": "n1", "problem": null });
        assert_eq!(page(&watching), "watching\n  why: the size fits\n  acts: n1");
        let changing = json!({ "state": "changing", "change": "add n4", "reason": "too busy", "problem": "no machine is free",
            "acts": "n1", "events": [{ "at": "2026-11-03T07:40:12Z", "what": "n5 joins" }] });
        let page = page(&changing);
        assert!(page.starts_with("add n4\n  why: too busy\n  problem: no machine is free\n  acts: n1\n\n"), "{page}");
        assert!(page.contains("n5 joins"), "{page}");
    }
}
