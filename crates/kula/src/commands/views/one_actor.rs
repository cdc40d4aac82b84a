//! `kula actors PATH --tap` and `--restart`.

use super::text;
use crate::{
    client::{Client, Failure},
    commands::cql::escaped,
    exit::Verdict,
    sse, streams,
};
use kula_types::span::micros_text;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::time::Duration;

/// Slashes stay, so that the audit shows the path as it was typed.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_');
const RECONNECT_AFTER: Duration = Duration::from_millis(500);

fn route(path: &str, action: &str) -> String {
    format!("/v1/actors/{}/{action}", utf8_percent_encode(path, ESCAPED))
}

pub fn restart(client: &Client, path: &str, json: bool) -> Result<Verdict, Failure> {
    let done = client.expect("POST", &route(path, "restart"), &[], b"")?.json(&client.at)?;
    outln!("{}", if json { done.to_string() } else { format!("restarted {path} on {}", text(&done["node"])) });
    Ok(Verdict::Ok)
}

pub fn tap(client: &Client, path: &str, json: bool) -> Result<Verdict, Failure> {
    let open = || client.stream(&route(path, "tap"), None);
    let mut stream = open()?;
    if !json {
        outln!("{}", columns(["TIME (UTC)", "WAIT", "TOOK", "DEPTH", "MESSAGE"]));
    }
    while streams::is_read() {
        if let Ok(event) = sse::next_event(&mut stream) {
            outln!("{}", if json { event.data.to_string() } else { row(&event.data) });
        } else {
            // The refusal of a new stream says why the old one ended: the actor, the node or the permission is gone.
            std::thread::sleep(RECONNECT_AFTER);
            stream = open()?;
            errln!("the tap was interrupted; the messages of that time are missing");
        }
    }
    Ok(Verdict::Ok)
}

fn row(message: &Value) -> String {
    if let Some(dropped) = message["dropped"].as_u64() {
        return format!("… {dropped} not shown: messages come faster than a tap passes them on");
    }
    let time = message["ts"].as_str().and_then(|ts| ts.split(['T', 'Z']).nth(1)).unwrap_or("-");
    let span = |key: &str| message[key].as_u64().map_or("-".into(), micros_text);
    escaped(&columns([time, &span("wait_us"), &span("took_us"), &text(&message["depth"]), &text(&message["kind"])]))
}

fn columns([time, wait, took, depth, kind]: [&str; 5]) -> String {
    format!("{time:<15}  {wait:>8}  {took:>8}  {depth:>5}  {kind}")
}
