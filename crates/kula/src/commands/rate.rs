//! `kula rate`: the rates of one node's background work.

use crate::{
    cli::{Global, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use serde_json::{Map, Value};

const RATES: &str = "/v1/rates";
const KINDS: [&str; 3] = ["compaction", "repair", "streaming"];

pub fn run(settings: &[String], global: &Global) -> Result<Verdict, Failure> {
    let wanted: Map<String, Value> = settings.iter().map(|setting| parse(setting)).collect::<Result<_, _>>()?;
    let client = Client::new(global)?;
    let rates: Value = if wanted.is_empty() {
        client.expect("GET", RATES, &[], b"")?.json(&client.at)?
    } else {
        client.post_json(RATES, &Value::Object(wanted))?
    };
    outln!("{}", if global.output == Output::Json { rates.to_string() } else { page(&rates) });
    Ok(Verdict::Ok)
}

fn parse(setting: &str) -> Result<(String, Value), Failure> {
    let rate = |(kind, size): (&str, &str)| {
        let bytes = if size == "off" { 0 } else { kula_types::size::parse(size.trim_end_matches("/s"))? };
        KINDS.contains(&kind).then(|| (kind.to_owned(), bytes.into()))
    };
    let usage = || format!("a rate is set as in compaction=64MiB, repair=8MiB or streaming=off, not {setting:?}");
    setting.split_once('=').and_then(rate).ok_or_else(|| Failure::Usage(usage()))
}

fn page(rates: &Value) -> String {
    let row = |kind: &str| {
        let rate = rates[kind].as_u64().filter(|bytes| *bytes > 0);
        vec![kind.to_owned(), rate.map_or("no bound".to_owned(), |bytes| format!("{}/s", print::bytes(bytes)))]
    };
    let table = print::table(&["WORK", "RATE"], KINDS.into_iter().map(row).collect::<Vec<_>>());
    format!("{}, until it restarts:\n{table}", rates["node"].as_str().unwrap_or_default())
}
