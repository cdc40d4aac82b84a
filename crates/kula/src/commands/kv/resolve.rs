//! `kula resolve`: the siblings of a key, merged by a person.

use super::{absent, path, shown, summary};
use crate::{
    cli::{Global, Output, Resolve},
    client::{Client, Failure},
    exit::Verdict,
    next::{self, Invocation},
};
use anyhow::Context;
use kula_clock::stopwatch::now;
use serde_json::Value;
use std::io::IsTerminal;

const OCTETS: &str = "application/octet-stream";

/// The value that is to replace the siblings.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Choice {
    /// The sibling with this number, counted from 1.
    Pick(usize),
    Value(String),
    /// The lines of all siblings, each once.
    Join,
}

/// The value that replaces the siblings.
#[derive(Debug, PartialEq, Eq)]
struct Merged {
    value: Vec<u8>,
    content_type: String,
}

pub fn resolve(resolve: &Resolve, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let (keyed, path) = (&resolve.keyed, path(&resolve.keyed)?);
    let level = ("Kula-Consistency", keyed.consistency.as_str());
    let answer = client.ask("GET", &path, &[level], b"")?;
    match answer.status {
        200 => {
            errln!("nothing to merge: {} has one value", keyed.key);
            return Ok(Verdict::Ok);
        }
        300 => {}
        _ => return absent(&client, &answer, keyed, global),
    }
    let found = answer.json(&client.at)?;
    let siblings = shown::by_age(&found["siblings"]);
    let choice = match chosen(resolve) {
        Some(choice) => choice,
        None => {
            outln!("{}", if global.output == Output::Json { found.to_string() } else { shown::siblings(&found) });
            match ask(siblings.len(), global)? {
                Some(choice) => choice,
                None => {
                    let keep = next::on_key("resolve", &[&keyed.key], &keyed.table, &["--pick", "1"]);
                    let next =
                        format!("{keep}: keeps the first; --value TEXT writes another one, --join all their lines");
                    errln!("  next: {}", next::typed(&next, &Invocation { global, command: None, name: "resolve" }));
                    return Ok(Verdict::Error);
                }
            }
        }
    };
    let Merged { value, content_type } = merged(&choice, &siblings)?;
    let context = summary::context(&answer);
    let started = now();
    let headers = [level, ("Kula-Context", context), ("Content-Type", content_type.as_str())];
    let written = client.expect("PUT", &path, &headers, &value)?;
    outln!("{}", summary::summary(&written, started, global));
    summary::explained(&written, keyed, global);
    if let Some(more) = found["more"].as_u64().filter(|&more| more > 0) {
        errln!("{more} more siblings are there, which were not shown: the same command again");
        return Ok(Verdict::Error);
    }
    Ok(Verdict::Ok)
}

fn chosen(resolve: &Resolve) -> Option<Choice> {
    let Resolve { pick, value, join, .. } = resolve;
    pick.map(Choice::Pick).or_else(|| value.clone().map(Choice::Value)).or_else(|| join.then_some(Choice::Join))
}

/// Asks the person at a terminal. None if nobody is there, or nothing was chosen.
fn ask(siblings: usize, global: &Global) -> Result<Option<Choice>, Failure> {
    if global.output == Output::Json || !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() {
        return Ok(None);
    }
    errln!("which one stays? 1 to {siblings}; j: all their lines; = and a text: that; nothing: leave them");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("cannot read the answer")?;
    Ok(answered(answer.trim_end_matches(['\r', '\n'])))
}

fn answered(answer: &str) -> Option<Choice> {
    match answer.trim() {
        "j" => Some(Choice::Join),
        number => match answer.strip_prefix('=') {
            Some(text) => Some(Choice::Value(text.trim_start().into())),
            None => number.parse().ok().map(Choice::Pick),
        },
    }
}

fn merged(choice: &Choice, siblings: &[&Value]) -> Result<Merged, Failure> {
    let type_of = |sibling: &Value| sibling["content_type"].as_str().unwrap_or(OCTETS).to_string();
    // A new value has the type that all have.
    let common = || {
        let first = siblings.first().map_or(OCTETS.into(), |first| type_of(first));
        if siblings.iter().all(|sibling| type_of(sibling) == first) { first } else { OCTETS.into() }
    };
    match choice {
        Choice::Pick(number) => {
            let sibling = number.checked_sub(1).and_then(|index| siblings.get(index)).ok_or_else(|| {
                Failure::Usage(format!("there are siblings 1 to {}, no sibling {number}", siblings.len()))
            })?;
            Ok(Merged { value: shown::value(sibling), content_type: type_of(sibling) })
        }
        Choice::Value(text) => Ok(Merged { value: text.as_bytes().to_vec(), content_type: common() }),
        Choice::Join => Ok(Merged { value: joined(siblings)?.into_bytes(), content_type: common() }),
    }
}

/// The lines of all siblings, the oldest sibling's first. It ends with a line break if one of them does.
fn joined(siblings: &[&Value]) -> Result<String, Failure> {
    let text = |(index, sibling): (usize, &&Value)| {
        let none = |_| Failure::Usage(format!("--join takes lines of text, and sibling {} is no text", index + 1));
        String::from_utf8(shown::value(sibling)).map_err(none)
    };
    let texts = siblings.iter().enumerate().map(text).collect::<Result<Vec<String>, Failure>>()?;
    let mut lines: Vec<&str> = Vec::new();
    for line in texts.iter().flat_map(|text| text.lines()) {
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    let end = if texts.iter().any(|text| text.ends_with('\n')) { "\n" } else { "" };
    Ok(lines.join("\n") + end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine, engine::general_purpose::STANDARD};
    use serde_json::json;

    fn sibling(value: &[u8], content_type: &str) -> Value {
        json!({ "value": STANDARD.encode(value), "content_type": content_type })
    }

    #[test]
    fn a_choice_is_the_value_that_replaces_all() {
        let (first, second) = (sibling(b"milk\neggs\n", "text/plain"), sibling(b"flour\nmilk", "text/plain"));
        let told = |choice, siblings: &[&Value]| {
            let Merged { value, content_type } = merged(&choice, siblings).map_err(|error| error.to_string())?;
            Ok::<_, String>(format!("{content_type} {}", String::from_utf8_lossy(&value)))
        };
        let both = [&first, &second];
        assert_eq!(told(Choice::Pick(2), &both).unwrap(), "text/plain flour\nmilk");
        assert_eq!(told(Choice::Value("tea".into()), &both).unwrap(), "text/plain tea");
        assert_eq!(told(Choice::Join, &both).unwrap(), "text/plain milk\neggs\nflour\n");
        for number in [0, 3] {
            assert!(told(Choice::Pick(number), &both).unwrap_err().contains("siblings 1 to 2"));
        }
        let picture = sibling(b"\x89PNG", "image/png");
        assert!(told(Choice::Join, &[&first, &picture]).unwrap_err().contains("sibling 2 is no text"));
        assert_eq!(told(Choice::Value("x".into()), &[&first, &picture]).unwrap(), "application/octet-stream x");
    }

    #[test]
    fn an_answer_is_a_number_a_text_or_nothing() {
        assert_eq!(answered(" 2"), Some(Choice::Pick(2)));
        assert_eq!(answered("j"), Some(Choice::Join));
        assert_eq!(answered("= milk 2"), Some(Choice::Value("milk 2".into())));
        assert_eq!((answered(""), answered("q")), (None, None));
    }
}
