//! `kula config`: check, show and explain. The commands that ask a node are in `settings`.

use crate::{
    cli::{Config, Global},
    client::Failure,
    commands::{node, settings},
    exit::Verdict,
    print,
};
use kula_node::config::{effective, keys, load};
use serde_json::{Value, json};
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
        Config::Set(set) => settings::set(set, global),
        Config::Unset(unset) => settings::unset(unset, global),
        Config::Show { config: None, running, has_at, .. } if *running || *has_at => {
            // Scripts of earlier releases pass `--at`, and do not expect a node that is down to change the exit code.
            settings::show(global).map(|verdict| if *running { verdict } else { Verdict::Ok })
        }
        Config::Show { config, origin, has_at, .. } => {
            if *has_at || std::env::var_os("KULA_AT").is_some() {
                errln!("note: no node was asked; `kula config show --running` shows the settings in force");
            }
            let loaded = match loaded(config.as_deref()) {
                Ok(loaded) => loaded,
                Err(refused) => return Ok(refused),
            };
            let values = effective(&loaded.fitted(kula_node::config::memory_bytes()));
            let entry = |(key, value, origin): &(&keys::Key, String, _)| json!({ "key": key.name, "value": value, "origin": origin });
            show(&values.iter().map(entry).collect(), *origin, global);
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
                    if kula_node::config::is_changeable(known.name) {
                        outln!("  on running nodes: kula config set {}=VALUE", known.name);
                    }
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

fn show(settings: &Value, with_origin: bool, global: &Global) {
    let columns = if with_origin { 3 } else { 2 };
    let row = |it: &Value| {
        let [key, value, origin] = ["key", "value", "origin"].map(|key| it[key].as_str().unwrap_or_default());
        [key.to_owned(), settings::sizes::shown_value(key, value), origin.to_owned()][..columns].to_vec()
    };
    let rows = settings.as_array().into_iter().flatten().map(row).collect();
    super::admin::shown(global, settings, || print::table(&["KEY", "VALUE", "FROM"][..columns], rows));
}

fn loaded(file: Option<&Path>) -> Result<kula_node::config::Loaded, Verdict> {
    node::layers(file, Vec::new())
        .inspect(|layers| layers.former_names().for_each(|renamed| errln!("note: {renamed}")))
        .and_then(|layers| load(&layers).map_err(kula_node::StartError::from))
        .map_err(|error| node::refused(&error))
}
