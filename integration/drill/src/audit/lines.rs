//! A node's audit files, with each failure joined to its request (`docs/reference/audit-lines.md`).

use crate::{
    consumer::{Micros, time},
    world::{items, sandbox::files, text},
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

/// One request as the audit tells it.
#[derive(Debug)]
pub struct Entry {
    pub time: Micros,
    pub is_cql: bool,
    pub access: String,
    pub tables: BTreeSet<String>,
    pub statement: String,
    pub ending: Ending,
}

#[derive(Debug)]
pub enum Ending {
    Unmarked,
    Refused { code: String },
    Failed { code: String, applied: String },
}

/// The whole lines of a node, oldest first. A kill may leave a part of one at the end of a file.
pub fn read(node: &Path) -> Vec<Value> {
    let texts = files(&node.join("data/audit")).into_iter().map(|file| fs::read_to_string(file).unwrap());
    let parse = |text: String| {
        let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        Vec::from_iter(whole.map(|line| serde_json::from_str::<Value>(line).unwrap_or_else(|_| line.into())))
    };
    texts.flat_map(parse).collect()
}

/// The requests of these lines, by time.
pub fn join(lines: &[Value]) -> Result<Vec<Entry>, String> {
    let (mut entries, mut places, mut last) = (Vec::<Entry>::new(), BTreeMap::new(), 0);
    for line in lines {
        let number = line["number"].as_u64().filter(|number| *number == 1 || *number == last + 1);
        last = number.ok_or_else(|| format!("line {last} is followed by {line}"))?;
        if last == 1 {
            places.clear();
        }
        let code = text(&line["code"]);
        let (request, ending) = match line["access"].as_str() {
            Some("failed") => {
                let place = line["of"].as_u64().and_then(|of| places.remove(&of));
                let place: usize = place.ok_or_else(|| format!("no unmarked request precedes {line}"))?;
                entries[place].ending = Ending::Failed { code, applied: text(&line["applied"]) };
                continue;
            }
            Some("refused") => (&line["attempt"], Ending::Refused { code }),
            Some("omitted") => return Err(format!("a story stays within the budgets, but there is {line}")),
            _ => {
                places.insert(last, entries.len());
                (line, Ending::Unmarked)
            }
        };
        entries.push(Entry {
            time: time(&line["time"]).ok_or_else(|| format!("no time in {line}"))?,
            is_cql: line["protocol"] == "cql",
            access: text(&request["access"]),
            tables: items(&request["tables"]).map(text).collect(),
            statement: text(&request["statement"]),
            ending,
        });
    }
    entries.sort_by_key(|entry| entry.time);
    Ok(entries)
}
