//! `kula upgrade`: how far a rolling upgrade is, and its end.

use super::admin::confirm;
use crate::{
    cli::{Global, Output, Upgrade},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use serde_json::{Value, json};

pub fn run(command: &Upgrade, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let view = match command {
        Upgrade::Status => client.expect("GET", "/v1/upgrade", &[], b"")?.json(&client.at)?,
        Upgrade::Finalize => {
            confirm(global, "Finish the upgrade, so that no node can go back to an older release")?;
            client.post_json("/v1/upgrade/finalize", &json!({}))?
        }
    };
    match global.output {
        Output::Json => outln!("{view}"),
        Output::Human => outln!("{}", page(&view)),
    }
    Ok(Verdict::Ok)
}

fn page(view: &Value) -> String {
    let nodes = view["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    let known = |node: &Value| node["format_newest"].as_u64();
    let newest = view["format_newest"].as_u64();
    let state = if newest <= view["format"].as_u64() {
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
    format!("the cluster writes format {}; {state}\n{table}", view["format"])
}
