//! Views of a node and of its cluster: printed once, or every two seconds with `--watch`.

mod actors;
mod followers;
mod hints;
mod one_actor;
mod ring;
pub mod status;

pub use actors::actors;

use crate::{
    cli::{Global, Hints, Output, Watch},
    client::{Client, Failure},
    exit::Verdict,
    next::Invocation,
    print, streams,
};
use serde_json::Value;
use std::{io::IsTerminal, time::Duration};

/// Interval of `--watch`.
pub const WATCH_EVERY: Duration = Duration::from_secs(2);
/// Puts the cursor home and clears what is below it.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// One page: where it comes from, how people read it, and what it says for scripts.
struct View {
    path: &'static str,
    page: fn(&Value, OutputStyle) -> String,
    verdict: fn(&Value) -> Verdict,
}

/// Form of the output.
#[derive(Clone, Copy, Debug)]
struct OutputStyle {
    colour: bool,
    /// Characters of a line.
    width: usize,
}

pub fn status(watch: &Watch, global: &Global) -> Result<Verdict, Failure> {
    output_style(&View { path: "/v1/status", page: status::page, verdict: status::verdict }, watch, global)
}

pub fn ring(watch: &Watch, global: &Global) -> Result<Verdict, Failure> {
    output_style(&View { path: "/v1/ring", page: ring::page, verdict: |_| Verdict::Ok }, watch, global)
}

pub fn hints(hints: &Hints, global: &Global) -> Result<Verdict, Failure> {
    if let Some(node) = &hints.healed {
        return hints::healed(node, global);
    }
    output_style(&View { path: "/v1/hints", page: hints::page, verdict: |_| Verdict::Ok }, &hints.watch, global)
}

fn output_style(view: &View, watch: &Watch, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let json = watch.json || global.output == Output::Json;
    let clear = watch.watch && !json && std::io::stdout().is_terminal();
    loop {
        let asked = client.expect("GET", view.path, &[], b"").and_then(|answer| answer.json(&client.at));
        let shown = asked.map(|value| {
            let output_style = OutputStyle { colour: print::colour_of_stdout(global), width: print::width() };
            let page = if json { value.to_string() } else { (view.page)(&value, output_style) };
            outln!("{}{page}", if clear { CLEAR } else { "" });
            (view.verdict)(&value)
        });
        match shown {
            shown if !watch.watch || !streams::is_read() => return shown,
            // The view goes on: a watcher waits for the node to return.
            Err(failure) => print::failure(&failure, &Invocation { global, command: None, name: "" }),
            Ok(_) => {}
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

/// A string without quotes, any other value as JSON; null is a dash.
fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// A list, or nothing.
fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// `33.4%`.
fn share(value: &Value) -> String {
    value.as_f64().map_or("-".into(), |share| format!("{:.1}%", share * 100.0))
}
