//! `kula explain tombstone KEY`: the first thing that keeps a delete from being forgotten.

use super::PLAIN;
use crate::{
    cli::{Global, Output},
    client::{Client, Failure},
    commands::{admin::split, views::status},
    exit::Verdict,
};
use percent_encoding::utf8_percent_encode;

pub fn tombstone(table: &str, key: &str, global: &Global) -> Result<Verdict, Failure> {
    let (client, (keyspace, table)) = (Client::new(global)?, split(table)?);
    let path = format!("/v1/tombstone/{keyspace}/{table}/{}", utf8_percent_encode(key, PLAIN));
    let view = client.expect("GET", &path, &[], b"")?.json(&client.at)?;
    match global.output {
        Output::Json => outln!("{view}"),
        Output::Human => {
            outln!("{}", view["why"].as_str().unwrap_or_default());
            outln!("horizon of the last round: {}", view["sealed_until"].as_str().unwrap_or("no round has ended yet"));
            // The node lists the table's share under its keyspace.
            let mut seal = view["seal"].clone();
            if let Some(share) = view["seal"]["held"].as_object().and_then(|held| held.values().next()) {
                seal["held"] = serde_json::json!({ format!("{keyspace}.{table}"): share });
            }
            if let Some(seal) = status::seal(&seal) {
                outln!("the table's {seal}");
            }
        }
    }
    Ok(Verdict::Ok)
}
