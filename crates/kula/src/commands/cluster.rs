//! `kula cluster`: output of the commands; `crate::cluster` runs the nodes.

use crate::{
    cli::{self, ChosenNodes, ClusterCommand, Global, Output},
    client::Failure,
    cluster::{CERTS, Cluster, ClusterOptions, Done, Listed, Member, Outdated, Up, log, place},
    exit::Verdict,
    next, print,
};
use kula_types::span::{micros, micros_text};
use serde_json::json;
use std::path::Path;

pub fn run(cluster: &cli::Cluster, global: &Global) -> Result<Verdict, Failure> {
    let directory = &cluster.dir;
    match &cluster.what {
        ClusterCommand::Up { nodes, base, dcs, racks, secure, set, accept_loss } => {
            let options = ClusterOptions {
                nodes: *nodes,
                base: *base,
                dcs: *dcs,
                racks: *racks,
                secure: *secure,
                set: set.clone(),
            };
            let up = Cluster::make(directory, &options)?.accepting_loss(*accept_loss).up()?;
            said_up(&up, global, || {
                outln!("{}, data and logs in {}", ready(&up), directory.display());
                for note in place::empty_racks(up.nodes.iter().map(|(member, _)| member), racks.unwrap_or(1)) {
                    outln!("note: {note}");
                }
                match kept_settings(&up.outdated) {
                    None => outln!("next: kula {}status", at(&up, directory)),
                    Some(note) => {
                        let [down, up] = ["down", "up"].map(|what| on_cluster(directory, what));
                        outln!("{note}\nnext: {down}; {up}: applies the new settings");
                    }
                }
            });
        }
        ClusterCommand::Down { wipe } => down(directory, *wipe, global)?,
        ClusterCommand::Kill { nodes } => {
            let cluster = Cluster::open(directory)?;
            for member in named(&cluster, nodes)? {
                let word = if cluster.kill(member)? { "killed" } else { "was not running" };
                said(global, member, word);
            }
        }
        ClusterCommand::Start { nodes, accept_loss } => {
            let cluster = Cluster::open(directory)?.accepting_loss(*accept_loss);
            let up = cluster.start(&named(&cluster, nodes)?)?;
            said_up(&up, global, || outln!("{}", ready(&up)));
        }
        ClusterCommand::Pause { nodes } => {
            let cluster = Cluster::open(directory)?;
            for member in named(&cluster, nodes)? {
                cluster.pause(member)?;
                said(global, member, "paused");
            }
        }
        ClusterCommand::Resume { nodes } => {
            let cluster = Cluster::open(directory)?;
            for member in named(&cluster, nodes)? {
                cluster.resume(member)?;
                said(global, member, "goes on");
            }
        }
        ClusterCommand::Logs { node, lines, event } => {
            let cluster = Cluster::open(directory)?;
            let mut log = cluster.log(cluster.member(node)?)?;
            if let Some(event) = event {
                log.retain(|line| log::event(line).as_ref() == Some(event));
            }
            for line in &log[log.len().saturating_sub(*lines)..] {
                match global.output {
                    Output::Json => outln!("{line}"),
                    Output::Human => outln!("{}", log::for_people(line)),
                }
            }
        }
        ClusterCommand::List => {
            let listed = Cluster::open(directory)?.list();
            match global.output {
                Output::Json => outln!("{}", json!({ "nodes": listed.iter().map(as_json).collect::<Vec<_>>() })),
                Output::Human => outln!("{}", list_page(&listed)),
            }
        }
    }
    Ok(Verdict::Ok)
}

fn down(directory: &Path, wipe: bool, global: &Global) -> Result<(), Failure> {
    let cluster = Cluster::open(directory)?;
    let ended = cluster.down()?;
    let removed = if wipe { Some(cluster.wipe()?) } else { None };
    if global.output == Output::Json {
        outln!("{}", json!({ "ended": ended, "removed": removed.unwrap_or(false) }));
        return Ok(());
    }
    let stopped = if ended.is_empty() { "no node ran".to_string() } else { format!("stopped {}", ended.join(", ")) };
    let place = directory.display();
    match removed {
        None => outln!("{stopped}; the data is in {place}"),
        Some(true) => outln!("{stopped}; {place} is removed"),
        Some(false) => outln!("{stopped}; the data is removed, {place} holds files that are not the cluster's"),
    }
    Ok(())
}

/// The members of these names, or of this place. All names are checked before any node is touched.
fn named<'a>(cluster: &'a Cluster, chosen: &ChosenNodes) -> Result<Vec<&'a Member>, Failure> {
    if chosen.nodes.is_empty() {
        return Ok(place::members_in(cluster.members(), chosen.dc.as_deref(), chosen.rack.as_deref())?);
    }
    chosen.nodes.iter().map(|name| cluster.member(name).map_err(Failure::from)).collect()
}

fn said(global: &Global, member: &Member, what: &str) {
    match global.output {
        Output::Json => outln!("{}", json!({ "node": member.name, "done": what })),
        Output::Human => outln!("{} {what}", member.name),
    }
}

fn said_up(up: &Up, global: &Global, ending: impl FnOnce()) {
    if global.output == Output::Json {
        let node =
            |(member, done): &(Member, Done)| json!({ "name": member.name, "at": member.url(), "done": word(*done) });
        let outdated: Vec<_> =
            up.outdated.iter().map(|one| json!({ "name": one.node, "settings": one.settings })).collect();
        outln!(
            "{}",
            json!({ "nodes": up.nodes.iter().map(node).collect::<Vec<_>>(), "ready_ms": up.took.as_millis(), "outdated": outdated })
        );
        return;
    }
    for (member, done) in &up.nodes {
        outln!("{}  {}  {}", member.name, member.url(), word(*done));
    }
    ending();
}

fn ready(up: &Up) -> String {
    let nodes = match up.nodes.as_slice() {
        [(member, _)] => format!("{} is", member.name),
        several => format!("{} nodes are", several.len()),
    };
    format!("{nodes} ready after {}", micros_text(micros(up.took)))
}

/// A note on the settings that nodes kept because they were running already.
fn kept_settings(outdated: &[Outdated]) -> Option<String> {
    let first = outdated.first()?;
    let is_alike = outdated.iter().all(|one| one.settings == first.settings);
    let note_for = |nodes: &str, settings: &[String]| {
        format!("note: {nodes} ran already, with the settings of that start: {}", settings.join("; "))
    };
    let names: Vec<&str> = outdated.iter().map(|one| one.node.as_str()).collect();
    Some(match is_alike {
        true => note_for(&names.join(", "), &first.settings),
        false => outdated.iter().map(|one| note_for(&one.node, &one.settings)).collect::<Vec<_>>().join("\n"),
    })
}

fn on_cluster(directory: &Path, what: &str) -> String {
    match directory == Path::new(cli::DIRECTORY) {
        true => next::command(&["cluster", what]),
        false => next::command(&["cluster", "--dir", &directory.to_string_lossy(), what]),
    }
}

/// The options that later commands need to reach the cluster; empty if a node without TLS listens at the default.
fn at(up: &Up, directory: &Path) -> String {
    let Some((first, _)) = up.nodes.first() else { return String::new() };
    let is_default = |(member, _): &(Member, Done)| [cli::AT, cli::AT_WITH_TLS].contains(&member.url().as_str());
    let at = if up.nodes.iter().any(is_default) { String::new() } else { format!("--at {} ", first.url()) };
    match first.certs {
        Some(_) => format!("{at}--certs {} ", next::word(&directory.join(CERTS).to_string_lossy())),
        None => at,
    }
}

const fn word(done: Done) -> &'static str {
    match done {
        Done::Started => "started",
        Done::RanAlready => "runs already",
        Done::WasPaused => "was paused, goes on",
    }
}

fn as_json(listed: &Listed) -> serde_json::Value {
    let member = &listed.member;
    json!({
        "name": member.name, "address": member.http.ip(), "at": member.url(), "peer": member.peer, "pid": listed.pid,
        "state": listed.state.name(), "ready": listed.ready, "dc": member.place.dc, "rack": member.place.rack,
    })
}

fn list_page(listed: &[Listed]) -> String {
    let has_racks = listed.iter().any(|one| one.member.place.rack != listed[0].member.place.rack);
    let row = |listed: &Listed| {
        let pid = listed.pid.map_or("-".into(), |pid| pid.to_string());
        let ready = if listed.ready { "yes" } else { "no" };
        let member = &listed.member;
        let mut row = vec![
            member.name.clone(),
            member.url(),
            member.peer.to_string(),
            pid,
            listed.state.name().into(),
            ready.into(),
        ];
        if has_racks {
            row.extend([member.place.dc.clone(), member.place.rack.clone()]);
        }
        row
    };
    let mut header = vec!["NODE", "HTTP", "PEER", "PID", "STATE", "READY"];
    if has_racks {
        header.extend(["DC", "RACK"]);
    }
    print::table(&header, listed.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::State;

    #[test]
    fn a_list_says_address_process_state_and_readiness() {
        let listed = |number: u8, state, pid, ready| Listed {
            member: Member {
                name: format!("n{number}"),
                http: ([127, 0, 0, number], 7080).into(),
                peer: ([127, 0, 0, number], 7000).into(),
                directory: "/c".into(),
                certs: None,
                place: place::Place { dc: "dc1".into(), rack: format!("r{number}") },
            },
            state,
            pid,
            ready,
        };
        let all = [
            listed(1, State::Running, Some(4711), true),
            listed(2, State::Paused, Some(12), false),
            listed(3, State::Dead, None, false),
        ];
        insta::assert_snapshot!(list_page(&all));
        insta::assert_snapshot!(all.iter().map(|one| as_json(one).to_string()).collect::<Vec<_>>().join("\n"));
    }
}
