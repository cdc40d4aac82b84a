//! `kula ok-to-stop`: asks a node whether the cluster can do without some nodes.

use super::tasks::list;
use crate::{
    cli::{Global, OkToStop, Output},
    client::{Client, Failure, with_query},
    exit::Verdict,
};
use serde_json::{Value, json};

pub fn run(wanted: &OkToStop, global: &Global) -> Result<Verdict, Failure> {
    let mut answer = ask(&Client::new(global)?, &wanted.nodes)?;
    if wanted.serving {
        let away =
            list(&answer["absent"]).iter().filter(|node| node["is_away"] == true && is_among(node, &wanted.nodes));
        let outside = |name: &Value| json!({ "name": name, "why": "is not a member", "is_away": true });
        let absent = Vec::from_iter(away.cloned().chain(list(&answer["non_members"]).iter().map(outside)));
        answer = json!({ "ok": absent.is_empty(), "absent": absent });
    }
    let (not, verdict) = if answer["ok"] == true { ("", Verdict::Ok) } else { ("NOT ", Verdict::Degraded) };
    match global.output {
        Output::Json => outln!("{answer}"),
        Output::Human => {
            outln!("{not}{} {}", if wanted.serving { "SERVING:" } else { "OK to stop" }, wanted.nodes.join(", "));
            reasons(&answer).iter().for_each(|reason| outln!("  {reason}"));
            if answer["ok"] == false && answer["idle"] == true {
                outln!("  as far as this node can see, the stop takes no quorum that still exists");
            }
        }
    }
    Ok(verdict)
}

pub fn ask(client: &Client, nodes: &[String]) -> Result<Value, Failure> {
    let get = |path: &str| client.expect("GET", path, &[], b"")?.json(&client.at);
    match get(&with_query("/v1/ok-to-stop", nodes.iter().map(|node| ("node", &node[..])))) {
        Ok(answer) if !answer["ok"].is_boolean() => {
            Err(Failure::Strange { at: client.at.clone(), why: "the answer has no verdict".into() })
        }
        answer => answer,
    }
}

/// The obstacles, the absent members and the warnings of an answer, a sentence each.
pub fn reasons(answer: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().replace(char::is_control, " ");
    let obstacles = list(&answer["obstacles"]).iter().map(|loss| text(&loss["sentence"]));
    let absent = list(&answer["absent"]).iter().map(|node| format!("{} {}", text(&node["name"]), text(&node["why"])));
    let warnings = list(&answer["warnings"]).iter().map(|loss| format!("warning: {}", text(&loss["sentence"])));
    obstacles.chain(absent).chain(warnings).collect()
}

fn is_among(node: &Value, names: &[String]) -> bool {
    names.iter().any(|name| node["name"] == *name)
}
