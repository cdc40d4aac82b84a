//! The restore of a cluster stops on one node. The operator repeats or abandons it, before or after another node's event.

use super::{Story, events::Event, files, replicas, tables};
use crate::{
    actions::maintain::SEAL,
    draw::layout::Layout,
    drill::Drill,
    failure::{Outcome, wrong},
    world::{cluster::Cluster, node::Node, require, text, wait_for, wait_within},
};
use std::{fs, time::Duration};

const RESTORE: &str = "backup restore --from STORE --skip-verify";
/// The time that an event gets beside the unfinished restore. It may rightly wait, and a healing begins after 5 s.
const EVENT_WITHIN: Duration = Duration::from_secs(8);

/// Backs the sealed rows up, loses the cluster, and starts an empty one like it.
pub fn begin_anew(story: &mut Story) -> Outcome {
    tables::change(story)?;
    let drill = &mut story.drill;
    (SEAL.run)(drill)?;
    // The store is emptied, so that it has the backup of only one cluster.
    fs::remove_dir_all(drill.sandbox.directory.join("store")).ok();
    drill.succeed("backup create --to STORE")?;
    let places = drill.cluster.nodes.drain(..).map(|node| node.place).collect();
    let layout = Layout { places, partitions: Some(super::PARTITIONS) };
    drill.tell(format!("the cluster is lost, and a new one of {layout} starts"));
    let (number, settings) = (drill.cluster.number + 1, drill.cluster.settings.clone());
    drill.cluster = Cluster::start_with(drill.sandbox, number, &layout, true, settings)?;
    Ok(())
}

pub fn stop_at(story: &mut Story, victim: &str, event: &Event) -> Outcome {
    let drill = &mut story.drill;
    let have_others_finished = fail_at(drill, victim)?;
    let (table, ring) = (drill.any_table(), drill.cluster.ring().clone());
    let [wants_repetition, wants_event_first] = [50, 70].map(|percent| drill.dice.percent(percent));
    let can_be_first = match event {
        Event::Heal(..) => true,
        Event::Join(_) | Event::Leave(_) => have_others_finished,
        // A replacement needs both other replicas.
        Event::Replace(_) => false,
    };
    let running = (wants_event_first && can_be_first).then(|| event.begin(drill, &table)).transpose()?;
    let has_ended = running.is_some() && wait_within(EVENT_WITHIN, "the event", || require_calm(drill)).is_ok();
    drill.count_if(has_ended, "short replicas: events that ended beside an unfinished restore");
    // A repetition needs members that stay the same.
    let is_moving = running.is_some() && !has_ended && !matches!(event, Event::Heal(..));
    let is_repeated = !have_others_finished || (wants_repetition && !is_moving);
    if is_repeated {
        drill.succeed(RESTORE)?;
    } else {
        abandon(drill);
    }
    drill.count(if is_repeated { "short replicas: restores repeated" } else { "short replicas: restores abandoned" });
    running.map_or_else(|| event.begin(drill, &table), Ok)?.end(drill)?;
    // Until the round after an abandoned restore the victim lacks rows, and so may a replica that has taken its place since.
    let replication = drill.replication();
    let is_new = |node: &str, token| !has_ended && !ring.replicas_of(replication, token).contains(node);
    replicas::await_whole(story, |node, token| !is_repeated && (node == victim || is_new(node, token)))
}

fn require_calm(drill: &Drill) -> Result<(), String> {
    drill.cluster.up().try_for_each(|node| {
        let (plan, sentence) = (node.get("/v1/plan")?, text(&node.get("/v1/status")?["sentence"]));
        require(plan["transfer"].is_null() && !sentence.contains("incomplete"), sentence)
    })
}

/// The victim's first shard has no folder during the restore, as if its volume were not mounted, so its part fails.
/// The command is killed, because it would then cancel the other parts. Returns whether that was in time.
fn fail_at(drill: &mut Drill, victim: &str) -> Outcome<bool> {
    let data = drill.cluster.node_mut(victim).data();
    let (shard, aside) = (data.join(&files::shards(&data)[0]), data.with_file_name("aside"));
    while drill.node().name == victim {
        drill.coordinator += 1;
    }
    drill.tell(format!("{victim} cannot write SSTables"));
    fs::rename(&shard, &aside).unwrap();
    let mut running = drill.start(RESTORE);
    running.wait_until(|running| running.said().contains("has begun"))?;
    let ended = drill.tell_end(running.kill()?);
    if ended.is(0) || !ended.says("has begun") {
        return wrong(format!("the restore must begin, and fail on {victim}, but ended with {ended}"));
    }
    let log = |node: &Node| fs::read_to_string(node.log()).unwrap();
    let has_ended = |node: &Node| ["\"backup_ended\"", "\"backup_failed\""].iter().any(|it| log(node).contains(it));
    wait_for("the other nodes' parts", || drill.cluster.up().try_for_each(|it| require(has_ended(it), &it.name)))?;
    let is_stopped = |node: &Node| log(node).contains("is cancelled") || log(node).contains("\"backup_failed\"");
    let have_others_finished = !drill.cluster.up().any(|node| node.name != victim && is_stopped(node));
    drill.count_if(have_others_finished, "short replicas: restores that stopped on only one node");
    drill.tell(format!("{victim} is killed, and starts again with its folder"));
    let (sandbox, node) = (drill.sandbox, drill.cluster.node_mut(victim));
    node.kill();
    fs::rename(&aside, &shard).unwrap();
    node.spawn(sandbox);
    node.wait_ready()?;
    drill.cluster.wait_agreed().map(|()| have_others_finished)
}

/// The steps of `docs/codes/K0762.md`. Nodes that have joined meanwhile have no such file.
fn abandon(drill: &mut Drill) {
    drill.tell("restore.state is deleted in every data directory");
    let nodes = fs::read_dir(drill.cluster.nodes[0].directory.parent().unwrap()).unwrap();
    nodes.flatten().for_each(|node| drop(fs::remove_file(node.path().join("data/restore.state"))));
}
