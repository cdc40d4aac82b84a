//! `--if-absent` and `--if`: their headers, and what is shown if they do not hold.

use super::{
    shown,
    summary::{context, explained},
};
use crate::{
    cli::{Global, Keyed, Output},
    client::{Client, Failure, Response},
    exit::Verdict,
    streams,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::io::IsTerminal;

/// The status of an unmet condition.
pub const UNMET: u16 = 412;

pub fn headers(if_absent: bool, if_seen: Option<&str>) -> Result<Vec<(&'static str, &str)>, Failure> {
    Ok(match if_seen {
        Some(context) if context.trim().is_empty() => {
            return Err(Failure::Usage(
                "--if needs the context of a value; a put for a key without one takes --if-absent".into(),
            ));
        }
        Some(context) => vec![("If-Match", "*"), ("Kula-Context", context)],
        None => Vec::from_iter(if_absent.then_some(("If-None-Match", "*"))),
    })
}

/// Prints the present values as `kula get` prints one, siblings on a line each.
pub fn unmet(client: &Client, answer: &Response, keyed: &Keyed, global: &Global) -> Result<Verdict, Failure> {
    let problem = answer.json(&client.at)?;
    let Some(values) = problem["values"].as_array() else { return Err(client.problem(answer)) };
    if global.output == Output::Json {
        outln!("{problem}");
        return Ok(Verdict::Error);
    }
    match values.len() {
        0 => errln!("not applied: the key has no value"),
        1 => errln!("not applied: the key has this value, context {}", context(answer)),
        count => errln!("not applied: the key has these {count} siblings, context {}", context(answer)),
    }
    explained(answer, keyed, global);
    for value in values {
        let bytes = STANDARD.decode(value["value"].as_str().unwrap_or_default()).unwrap_or_default();
        if std::io::stdout().is_terminal() || values.len() > 1 {
            outln!("{}", shown::readable(&bytes, value["content_type"].as_str().unwrap_or_default()).trim_end());
        } else {
            streams::bytes(&bytes);
        }
    }
    Ok(Verdict::Error)
}
