//! `kula upgrade`: how far a rolling upgrade is, its end, and the conversion of an older node's directory.

use super::{admin::confirm, node};
use crate::{
    cli::{Convert, Global, Output, Upgrade},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_node::{Converted, StartError};
use kula_storage::StorageError;
use serde_json::{Value, json};

pub fn run(command: &Upgrade, global: &Global) -> Result<Verdict, Failure> {
    let view = match command {
        Upgrade::Status => status(&Client::new(global)?)?,
        Upgrade::Finalize => finalize(&Client::new(global)?, global)?,
        Upgrade::Convert(arguments) => return convert(arguments, global),
    };
    match global.output {
        Output::Json => outln!("{view}"),
        Output::Human => outln!("{}", page(&view)),
    }
    Ok(Verdict::Ok)
}

fn convert(arguments: &Convert, global: &Global) -> Result<Verdict, Failure> {
    let named = [
        ("node.data", node::text_of("--data", arguments.data.as_deref())?),
        ("tls.certs", node::text_of("--certs", global.certs.as_deref())?),
        ("encryption.key", arguments.encryption_key.as_ref().map(|key| key.expose().clone())),
    ];
    let flags = named.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
    let converted = node::layers(arguments.config.as_deref(), flags).and_then(|layers| {
        let config = kula_node::config::load(&layers)?.config;
        Ok((kula_node::convert(&config)?, config.node.data.display().to_string()))
    });
    let (state, from, said) = match &converted {
        Err(error @ StartError::Storage(StorageError::Locked)) => {
            return Ok(node::refused_with(error, "stop all nodes of the cluster first"));
        }
        Err(error @ (StartError::Storage(_) | StartError::Ring(_) | StartError::Catalog(_))) => {
            let next = format!("{}; then run the conversion again, which may have begun", error.next());
            return Ok(node::refused_with(error, &next));
        }
        Err(error) => return Ok(node::refused(error)),
        Ok((Converted::NoNode, data)) => {
            return Err(Failure::Usage(format!("no node has run in {data}; name its directory with --data")));
        }
        Ok((Converted::Unchanged, data)) => {
            ("unchanged", None, format!("{data} needs no conversion: this release starts in it"))
        }
        Ok((Converted::Converted { from }, data)) => {
            let next = "start the nodes once all are converted, and then run kula upgrade finalize";
            ("converted", Some(from), format!("{data} is converted from cluster format {from}; {next}"))
        }
    };
    match global.output {
        Output::Json => outln!("{}", json!({ "state": state, "from_format": from })),
        Output::Human => outln!("{said}"),
    }
    Ok(Verdict::Ok)
}

fn status(client: &Client) -> Result<Value, Failure> {
    client.expect("GET", "/v1/upgrade", &[], b"")?.json(&client.at)
}

fn finalize(client: &Client, global: &Global) -> Result<Value, Failure> {
    let before = match status(client) {
        // A role may have the permission to finalize without the one to monitor.
        Err(Failure::Problem(problem)) if problem["status"] == 403 => {
            errln!("note: finalizing may change defaults, which `kula upgrade status` shows to a role with MONITOR");
            Value::Null
        }
        view => view?,
    };
    changes(&before).for_each(|change| errln!("note: {change}"));
    confirm(global, "Finish the upgrade, so that no node can go back to an older release")?;
    // Each table takes one change of the schema, so thousands of them take longer than one request may.
    let mut left = lacking_grace(&before).count();
    loop {
        match client.post_json("/v1/upgrade/finalize", &json!({})) {
            Ok(view) => return Ok(view),
            Err(failure) => match status(client).map(|view| lacking_grace(&view).count()) {
                Ok(now) if now < left => left = now,
                _ => return Err(failure),
            },
        }
    }
}

fn lacking_grace(view: &Value) -> impl Iterator<Item = &str> {
    view["gives_grace_to"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// The defaults that finalizing changes, each with the way back.
fn changes(view: &Value) -> impl Iterator<Item = String> {
    let strict = (view["makes_kv_strict"] == true).then(|| {
        "finalizing will make the keyspace kv strict; the way back, afterwards: kula keyspace alter kv --mode sloppy".to_owned()
    });
    strict.into_iter().chain(lacking_grace(view).map(str::escape_debug).map(|table| {
        format!("finalizing will keep the tombstones of {table} for ten days; the way back: kula table alter {table} --option gc_grace_seconds=0")
    }))
}

fn page(view: &Value) -> String {
    let nodes = view["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    let known = |node: &Value| node["format_newest"].as_u64();
    let newest = view["format_newest"].as_u64();
    let state = if !view["format"].as_u64().is_some_and(kula_placement::is_runnable) {
        "this release needs a cluster that is finalized under 0.5.0, or converted: kula explain K0634"
    } else if newest <= view["format"].as_u64() {
        "no node that is up knows a newer one"
    } else if nodes.iter().all(|node| known(node) == newest) {
        "every node is upgraded, and can go back until: kula upgrade finalize"
    } else {
        "some nodes are not upgraded yet, or not up"
    };
    let row = |node: &Value| {
        let name = node["name"].as_str().unwrap_or_default().escape_debug().to_string();
        vec![name, known(node).map_or_else(|| "not up".into(), |format| format.to_string())]
    };
    let table = print::table(&["NODE", "KNOWS FORMAT"], nodes.iter().map(row).collect::<Vec<_>>());
    let notes = String::from_iter(changes(view).map(|change| format!("note: {change}\n")));
    format!("{notes}the cluster writes format {}; {state}\n{table}", view["format"])
}
