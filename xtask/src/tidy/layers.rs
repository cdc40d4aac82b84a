//! The list is the order: a crate depends only on crates above it (dev-dependencies apart).

use super::{Fault, read};
use std::path::Path;

/// Every crate, lowest first, as `docs/architecture.md` lists them.
pub const CRATES: &[&str] = &[
    "features",
    "fault",
    "types",
    "clock",
    "lattice",
    "values",
    "index",
    "schema",
    "placement",
    "wire",
    "disk",
    "net",
    "tls",
    "issuer",
    "cql-protocol",
    "usage",
    "resources",
    "actor",
    "codes",
    "transport",
    "storage",
    "gossip",
    "ring",
    "catalog",
    "handoff",
    "replica",
    "streaming",
    "repair",
    "upgrade",
    "coordinator",
    "paxos",
    "kv",
    "crdt",
    "access",
    "settings",
    "access-log",
    "operator",
    "feed",
    "backup",
    "extension",
    "http",
    "http-admin",
    "rpc",
    "cql",
    "node",
    "client",
    "migrate",
    "records",
    "testkit",
    "seal-model",
    "paxos-model",
    "sim",
    "sim-actors",
    "kula",
];

pub fn check(root: &Path, faults: &mut Vec<Fault>) -> anyhow::Result<()> {
    let mut found = Vec::new();
    for entry in root.join("crates").read_dir()? {
        found.push(entry?.file_name().to_string_lossy().to_string());
    }
    found.sort();
    for krate in &found {
        let file = format!("crates/{krate}/Cargo.toml");
        let manifest: toml::Table = toml::from_str(&read(&root.join(&file))?)?;
        check_crate(krate, &manifest, &file, faults);
        let readme = format!("crates/{krate}/README.md");
        match read(&root.join(&readme)) {
            Err(_) => faults.push(Fault { file: readme, line: 0, what: "a crate needs a README.md".into() }),
            Ok(text) if text.lines().count() > 25 => {
                faults.push(Fault { file: readme, line: 26, what: "a crate's README has at most 25 lines".into() });
            }
            Ok(_) => {}
        }
    }
    Ok(())
}

fn check_crate(krate: &str, manifest: &toml::Table, file: &str, faults: &mut Vec<Fault>) {
    let mut fault = |what: String| faults.push(Fault { file: file.to_string(), line: 0, what });
    let layer = |name: &str| CRATES.iter().position(|known| *known == name);
    let is_added = layer(krate).is_none() && depends_on(manifest, "kula-extension");
    let Some(own) = layer(if is_added { "http" } else { krate }) else {
        return fault(format!("{krate} is not in the list of crates: xtask/src/tidy/layers.rs, docs/architecture.md"));
    };
    if asks_for_mutants(manifest) && !["fault", "sim", "sim-actors"].contains(&krate) {
        fault("only `cargo xtask sim` plants mistakes: no other crate names the feature mutants".into());
    }
    let dependencies = manifest.get("dependencies").and_then(toml::Value::as_table);
    for name in dependencies.into_iter().flat_map(toml::Table::keys) {
        let Some(other) = name.strip_prefix("kula-") else { continue };
        match layer(other) {
            Some(below) if below < own => {}
            // An added actor: only the node knows it.
            None if krate == "node" => {}
            _ => fault(format!(
                "{krate} must not depend on {other}: a crate depends only on crates above it in the list"
            )),
        }
    }
}

fn depends_on(manifest: &toml::Table, name: &str) -> bool {
    manifest.get("dependencies").and_then(toml::Value::as_table).is_some_and(|table| table.contains_key(name))
}

/// Whether a feature or a dependency names the feature with which mistakes can be planted, or a default turns it on.
fn asks_for_mutants(manifest: &toml::Table) -> bool {
    let named = |table: &str| manifest.get(table).is_some_and(|table| table.to_string().contains("mutants"));
    ["features", "dependencies", "dev-dependencies", "build-dependencies"].into_iter().any(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_that_looks_up_the_stairs_is_a_fault() {
        let manifest = toml::from_str("[dependencies]\nkula-http = 1\nkula-types = 1\nserde = 1").unwrap();
        let mut faults = Vec::new();
        check_crate("storage", &manifest, "crates/storage/Cargo.toml", &mut faults);
        assert_eq!(faults.len(), 1);
        assert!(faults[0].what.contains("storage must not depend on http"));
    }

    #[test]
    fn an_added_actor_needs_no_line_in_the_list_and_stays_below_the_front_ends() {
        let faults_of = |dependencies: &str| {
            let mut faults = Vec::new();
            let manifest = toml::from_str(&format!("[dependencies]\n{dependencies}")).unwrap();
            check_crate("greeter", &manifest, "crates/greeter/Cargo.toml", &mut faults);
            faults.len()
        };
        assert_eq!(faults_of("kula-extension = 1\nkula-storage = 1"), 0);
        assert_eq!(faults_of("kula-extension = 1\nkula-http = 1"), 1);
        assert_eq!(faults_of("kula-storage = 1"), 1);
    }

    #[test]
    fn a_crate_that_would_plant_mistakes_is_a_fault_and_the_simulator_may() {
        let of = |krate: &str, text: &str| {
            let mut faults = Vec::new();
            check_crate(krate, &toml::from_str(text).unwrap(), "Cargo.toml", &mut faults);
            faults.len()
        };
        let dependency = "[dependencies]\nkula-fault = { workspace = true, features = [\"mutants\"] }";
        let feature = "[features]\nmutants = [\"kula-fault/mutants\"]";
        assert_eq!([of("kula", dependency), of("storage", feature), of("sim", feature)], [1, 1, 0]);
    }
}
