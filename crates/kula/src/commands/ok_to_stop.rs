//! `kula ok-to-stop`: asks a node whether the cluster can do without some nodes.

use super::tasks::list;
use crate::{
    cli::{Global, OkToStop, Output},
    client::{Client, Failure, with_query},
    exit::Verdict,
};
use kula_operator::codes;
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
        Err(failure) if failure.code() == Some(codes::NO_SUCH_ROUTE.code) => from_status(&get("/v1/status")?, nodes),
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

/// A stricter answer for releases before 0.4.0, whose upgrade needs one too: a single node may stop while all others serve.
fn from_status(status: &Value, names: &[String]) -> Result<Value, Failure> {
    if let Some(name) = names.iter().find(|name| list(&status["nodes"]).iter().all(|node| node["name"] != **name)) {
        let (code, detail) = (codes::NO_SUCH_NODE.code, format!("no node is named {name:?}"));
        let (title, hint) = ("No such node", "kula ring: the names of the nodes");
        return Err(Failure::Problem(
            json!({ "code": code, "status": 404, "title": title, "detail": detail, "hint": hint }),
        ));
    }
    let members = || list(&status["nodes"]).iter().filter(|node| node["is_member"] == true);
    let runs = |node: &&Value| node["stage"] == "ready";
    let running = members().filter(runs).count();
    let serves = |node: &&Value| runs(node) && node["state"] == "up" && list(&node["seen_by"]).len() >= running;
    let away = Vec::from_iter(members().filter(|node| !serves(node)));
    let is_named_running = members().filter(runs).any(|node| is_among(node, names));
    // Only the sentence tells of damage, full disks and incomplete ranges. "because" names keyspaces with few copies.
    let sentence = status["sentence"].as_str().unwrap_or_default();
    let has_spare = sentence.contains("can lose")
        && (!sentence.contains("can lose 0") || sentence.contains("nodes, because") || members().count() < 3);
    let gone = members().filter(|node| is_among(node, names) || !serves(node)).count();
    let ok = running > 0 && gone <= 1 && (has_spare || !is_named_running);
    let rule = "the node that answers is older than 0.4.0, so only one node may stop, and only while all others serve";
    let absent =
        |node: &&Value| json!({ "name": node["name"], "why": "is down, or not seen by all members", "is_away": true });
    let loss = |sentence: &str| json!({ "keyspace": null, "datacentre": null, "ranges": 0, "sentence": sentence });
    let few_copies = (ok && sentence.contains("can lose 0")).then_some(sentence);
    Ok(json!({
        "ok": ok,
        "non_members": Vec::from_iter(names.iter().filter(|name| members().all(|node| node["name"] != **name))),
        "idle": !is_named_running || running == 1,
        "obstacles": Vec::from_iter((!ok).then(|| loss(if gone > 1 { rule } else { sentence }))),
        "warnings": Vec::from_iter((gone <= 1).then_some(rule).into_iter().chain(few_copies).map(loss)),
        "absent": Vec::from_iter(away.iter().map(absent)),
    }))
}

fn is_among(node: &Value, names: &[String]) -> bool {
    names.iter().any(|name| node["name"] == *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_release_spares_one_node_while_all_others_serve() {
        let ok = |stage: Option<&str>, can_lose: &str, names: &str| {
            let node = |(name, stage): (&str, Option<&str>)| json!({ "name": name, "stage": stage, "state": "up", "is_member": true, "seen_by": ["a", "b", "c"] });
            let nodes = [("a", stage), ("b", Some("ready")), ("c", Some("ready"))].map(node);
            let status = json!({ "nodes": nodes, "sentence": format!("can lose {can_lose}") });
            from_status(&status, &Vec::from_iter(names.split(' ').map(String::from))).unwrap()["ok"] == true
        };
        assert!(ok(Some("ready"), "1 more node", "b") && ok(None, "0 more nodes", "a"));
        assert!(ok(Some("ready"), "0 more nodes, because keyspace logs has only 1 copy", "b"));
        assert!(!ok(Some("ready"), "1 more node", "b c") && !ok(Some("ready"), "0 more nodes", "b"));
        assert!(!ok(None, "1 more node", "b") && !ok(Some("starting"), "1 more node", "b"));
    }
}
