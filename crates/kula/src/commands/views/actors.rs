//! `kula actors`: every mailbox of a node.

use super::one_actor;
use crate::{
    cli::{Actors, Global, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_types::span::micros_text;
use serde_json::Value;

pub fn actors(wanted: &Actors, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let json = wanted.json || global.output == Output::Json;
    match &wanted.path {
        Some(path) if wanted.tap => return one_actor::tap(&client, path, json),
        Some(path) if wanted.restart => return one_actor::restart(&client, path, json),
        _ => {}
    }
    let mut all = client.expect("GET", "/v1/actors", &[], b"")?.json(&client.at)?;
    if let (Some(path), Some(actors)) = (&wanted.path, all["actors"].as_array_mut()) {
        actors.retain(|actor| actor["path"].as_str().is_some_and(|found| found.starts_with(path.as_str())));
    }
    if json {
        outln!("{all}");
        return Ok(Verdict::Ok);
    }
    let row = |actor: &Value| {
        let number = |key: &str| actor[key].as_f64().map_or("-".into(), |rate| format!("{rate:.0}"));
        let wait = |quantile: &str| actor["wait_us"][quantile].as_u64().map_or("-".into(), micros_text);
        vec![
            actor["path"].as_str().unwrap_or_default().to_string(),
            actor["state"].as_str().unwrap_or_default().to_string(),
            format!("{}/{}", actor["depth"], actor["cap"]),
            number("in_s"),
            number("out_s"),
            wait("p50"),
            wait("p99"),
            wait("max"),
            actor["busy"].as_f64().map_or("-".into(), |busy| format!("{:.0}%", busy * 100.0)),
            actor["shed"].to_string(),
            actor["restarts"].to_string(),
        ]
    };
    let rows = all["actors"].as_array().map_or(Vec::new(), |actors| actors.iter().map(row).collect());
    let headers = ["ACTOR", "STATE", "MAILBOX", "IN/S", "OUT/S", "WAIT P50", "P99", "MAX", "BUSY", "SHED", "RESTARTS"];
    outln!("{}", print::table(&headers, rows));
    Ok(Verdict::Ok)
}
