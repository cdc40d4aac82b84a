//! `kula log`: the events of all nodes, and the log levels of one.

mod follow;

use crate::{
    cli::{Global, Log, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_types::span;
use serde_json::{Value, json};
use std::time::Duration;

const LEVELS: &str = "/v1/log/levels";

pub fn run(log: &Log, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let levels = match log {
        Log::Follow => return follow::run(client, global),
        Log::Level { setting: None, .. } => client.expect("GET", LEVELS, &[], b"")?.json(&client.at)?,
        Log::Level { setting: Some(setting), span } => {
            let usage = || Failure::Usage(format!("a level is set as in storage=debug, not {setting:?}"));
            let (actor, level) = setting.split_once('=').ok_or_else(usage)?;
            client.post_json(LEVELS, &json!({ "actor": actor, "level": level, "for_ms": span.map(span::millis) }))?
        }
    };
    outln!("{}", if global.output == Output::Json { levels.to_string() } else { page(&levels) });
    Ok(Verdict::Ok)
}

fn page(levels: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let row = |set: &Value| {
        let left = Duration::from_secs(set["left_ms"].as_u64().unwrap_or(0).div_ceil(1_000));
        vec![text(&set["actor"]), text(&set["level"]), humantime::format_duration(left).to_string()]
    };
    let rows: Vec<_> = levels["overrides"].as_array().into_iter().flatten().map(row).collect();
    let sentence = format!("{} logs at level {}", text(&levels["node"]), text(&levels["level"]));
    if rows.is_empty() {
        return sentence;
    }
    format!("{sentence}, except:\n{}", print::table(&["ACTOR", "LEVEL", "TIME LEFT"], rows))
}
