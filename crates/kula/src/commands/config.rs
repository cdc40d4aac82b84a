//! `kula config`: check, show and explain, without a node.

use crate::{
    cli::{Config, Global, Output},
    client::Failure,
    commands::node,
    exit::Verdict,
    print,
};
use kula_node::config::{effective, keys, load};
use serde_json::json;
use std::path::Path;

pub fn run(command: &Config, global: &Global) -> Result<Verdict, Failure> {
    match command {
        Config::Check { config, insecure } => match loaded(config.as_deref()) {
            Ok(loaded) => {
                // The exit code stays 0, because a flag, a unit's environment or the real machine may lift each obstacle.
                let obstacles = kula_node::obstacles(&loaded, *insecure);
                for error in &obstacles {
                    let is_exposed = matches!(error, kula_node::StartError::Insecure { .. });
                    let needs = if is_exposed { "; it needs tls.certs and auth.roles, or --insecure" } else { "" };
                    errln!("note {}: {error}{needs}\n  next: {}", error.code(), error.next());
                }
                outln!(
                    "{}",
                    if obstacles.is_empty() {
                        "ok"
                    } else {
                        "valid, but no node would start here with these settings alone"
                    }
                );
                Ok(Verdict::Ok)
            }
            Err(refused) => Ok(refused),
        },
        Config::Show { config, origin } => {
            let loaded = match loaded(config.as_deref()) {
                Ok(loaded) => loaded,
                Err(refused) => return Ok(refused),
            };
            let values = effective(&loaded.fitted(kula_node::config::memory_bytes()));
            if global.output == Output::Json {
                let entry = |(key, value, origin): &(&keys::Key, String, _)| json!({ "key": key.name, "value": value, "origin": origin });
                outln!("{}", json!(values.iter().map(entry).collect::<Vec<_>>()));
            } else {
                let row = |(key, value, from): (&keys::Key, String, kula_node::config::Origin)| {
                    let mut row = vec![key.name.to_string(), value];
                    if *origin {
                        row.push(format!("{from:?}").to_ascii_lowercase());
                    }
                    row
                };
                let headers: &[&str] = if *origin { &["KEY", "VALUE", "FROM"] } else { &["KEY", "VALUE"] };
                outln!("{}", print::table(headers, values.into_iter().map(row).collect()));
            }
            Ok(Verdict::Ok)
        }
        Config::Explain { key } => {
            match keys::KEYS.iter().find(|known| known.names().any(|name| name == key || keys::variable(name) == *key))
            {
                Some(known) => {
                    outln!("{}\n  {}", known.name, known.about);
                    if !known.default.is_empty() {
                        outln!("  default: {}", known.default);
                    }
                    outln!("  environment: {}", known.variable());
                    Ok(Verdict::Ok)
                }
                None => {
                    let near = keys::nearest(key).map(|near| format!("kula config explain {near}; or "));
                    let near = near.unwrap_or_default();
                    errln!("error K0601: there is no key `{key}`\n  next: {near}kula config show: every key");
                    Ok(Verdict::Error)
                }
            }
        }
    }
}

fn loaded(file: Option<&Path>) -> Result<kula_node::config::Loaded, Verdict> {
    node::layers(file, Vec::new())
        .inspect(|layers| layers.former_names().for_each(|renamed| errln!("note: {renamed}")))
        .and_then(|layers| load(&layers).map_err(kula_node::StartError::from))
        .map_err(|error| node::refused(&error))
}
