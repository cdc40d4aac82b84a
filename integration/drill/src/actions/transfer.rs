//! One transfer from its plan to its end, with the nodes that die, return or are replaced meanwhile.
//!
//! A transfer must end without any node that its plan does not name. No interface shows the next ring beforehand, so the
//! plan's names are judged afterwards, by the rings before and after.

use super::outage;
use crate::{
    drill::Drill,
    failure::{Failure, Outcome, wrong},
    model::ring::{BUILT_IN, Names, Place, Replication, Ring},
    world::{cluster::Stage, items, node::Node, require, text, wait_for},
};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Transfer {
    /// Nodes that the story does not use before the end.
    newcomers: Vec<Node>,
    departing: Vec<Node>,
    /// The names of the replaced nodes, by those of their successors.
    predecessors: BTreeMap<String, String>,
    /// The rack of the node that joins or departs.
    place: Option<Place>,
    /// The nodes that are given up with their data, and those that were started for the transfer's sake.
    lost: Names,
    returned: Names,
    /// Whether the next commit leaves a data centre with fewer nodes than a keyspace has copies.
    lowers_copies: bool,
    /// The nodes for which any plan said that it would wait.
    named: Names,
    /// The nodes for which the last plan may wait, and those that send its data.
    pub awaited: Names,
    pub sources: Names,
}

impl Transfer {
    pub fn join(&mut self, drill: &mut Drill, place: Place) -> Outcome {
        let newcomer = drill.cluster.spawn_newcomer(drill.sandbox, place, None);
        let change = format!("join {}", newcomer.name);
        self.place = Some(place);
        self.meet(drill, newcomer, "waiting")?;
        self.commit(drill, &change).map(drop)
    }

    /// A node that is up leaves, and one that is down is removed.
    pub fn depart(&mut self, drill: &mut Drill, name: &str) -> Outcome {
        let node = drill.cluster.take(name);
        let change = format!("{} {name}", if node.is_up() { "leave" } else { "remove" });
        self.place = Some(node.place);
        self.lost.extend((!node.is_up()).then(|| name.to_owned()));
        let (dc, ring) = (node.place.dc, drill.cluster.ring());
        let factor = drill.replication().factor(dc).max(BUILT_IN.factor(dc));
        self.lowers_copies = ring.names_in(|place| place.dc == dc).len() <= factor;
        self.departing.push(node);
        self.commit(drill, &change).map(drop)
    }

    /// Replaces a dead node, under its own name and address or under new ones. Returns whether data was moving already.
    pub fn replace(&mut self, drill: &mut Drill, name: &str) -> Outcome<bool> {
        let (dead, keeps_name) = (drill.cluster.take(name), drill.dice.percent(50));
        let successor = drill.cluster.spawn_newcomer(drill.sandbox, dead.place, keeps_name.then_some(&dead));
        let change = format!("replace {name} {}", if keeps_name { "" } else { &successor.name });
        self.predecessors.insert(successor.name.clone(), name.into());
        self.lost.insert(name.into());
        self.departing.push(dead);
        self.meet(drill, successor, if keeps_name { "replaceable" } else { "waiting" })?;
        let was_moving = self.commit(drill, &change)?;
        drill.count("members: replacements");
        drill.count_if(was_moving, "members: replacements during a transfer");
        Ok(was_moving)
    }

    /// Whether the cluster serves without this node too, and each of its ranges has a quorum from which to rebuild it.
    pub fn can_lose(&self, drill: &Drill, name: &str) -> bool {
        let (ring, mut absent) = (drill.cluster.ring(), &drill.cluster.down() | &self.lost);
        absent.insert(name.into());
        ring.serves(drill.replication(), &absent)
            && ring.awaited(ring, BUILT_IN, &absent, &[name.into()].into()).is_empty()
    }

    pub fn bring_back(&mut self, drill: &mut Drill, name: &str) -> Outcome {
        self.awaited.remove(name);
        self.returned.insert(name.into());
        outage::restart(drill, &[name.into()].into())
    }

    /// Demands the end of the transfer, and the model's rows.
    pub fn finish(self, drill: &mut Drill) -> Outcome {
        self.end(drill)?;
        drill.table_names().try_for_each(|name| drill.reader(&name).scan())
    }

    /// Demands the end of the transfer, and brings the model up to date. No read repairs the new replicas.
    pub fn end(mut self, drill: &mut Drill) -> Outcome {
        let down = drill.cluster.down();
        if let Err(failure) = wait_moved(drill) {
            return wrong(format!("the transfer must end while {down:?} are down: {failure}"));
        }
        self.newcomers.iter_mut().try_for_each(Node::wait_ready)?;
        drill.cluster.nodes.append(&mut self.newcomers);
        let departed = Names::from_iter(self.departing.drain(..).map(|node| node.name.clone()));
        drill.cluster.wait_agreed()?;
        let after = drill.cluster.read_ring()?;
        let unreplaced = after.renamed(&self.predecessors);
        self.judge_waits(drill, &unreplaced)?;
        drill.cluster.stages.extend([unreplaced, after].map(|ring| Stage { ring, lost: self.lost.clone() }));
        drill.snapshots.iter_mut().for_each(|snapshot| snapshot.copies.lost.extend(departed.clone()));
        drill.cluster.check_replicas(drill.replication())?;
        if !self.returned.is_empty() {
            outage::check_returned(drill, &self.returned)?;
        }
        drill.keyspace_mut().tables.values_mut().for_each(|table| table.narrow_outage(&down));
        drill.cluster.wait_complete()?;
        drill.count("members: transfers");
        drill.count_if(!self.named.is_empty(), "members: transfers that rightly waited for a node");
        drill
            .count_if(!down.is_empty() && self.place.is_some(), "members: joins and departures ended with a node down");
        drill.count_if(
            !down.is_empty() && !self.predecessors.is_empty(),
            "members: replacements ended with a node down",
        );
        drill.count_moved();
        Ok(())
    }

    fn judge_waits(&self, drill: &Drill, after: &Ring) -> Outcome {
        let (before, keyspaces) = (drill.cluster.ring(), [drill.replication(), BUILT_IN]);
        let absent = &(&drill.cluster.down() | &self.lost) | &self.returned;
        let replaced = Names::from_iter(self.predecessors.values().cloned());
        let mut needed =
            Names::from_iter(keyspaces.iter().flat_map(|it| before.awaited(after, *it, &absent, &replaced)));
        // Where each rack holds one copy, a change in one rack is no business of the others.
        if let Some(place) = self.place
            && matches!(drill.replication(), Replication::Topology(factors) if factors[place.dc] == 3)
            && [before, after]
                .iter()
                .all(|ring| ring.racks(place.dc) == 3 && ring.replicas(BUILT_IN).have_quorums(&absent))
        {
            needed = &needed & &before.names_in(|it| it == place);
        }
        match self.named.difference(&needed).next() {
            Some(name) => {
                wrong(format!("the plan waited for {name}, but of {absent:?} the move needed only {needed:?}"))
            }
            None => Ok(()),
        }
    }

    /// Waits until the plan has a new node in one of its lists.
    fn meet(&mut self, drill: &mut Drill, newcomer: Node, list: &str) -> Outcome {
        drill.tell(format!("{} starts empty in {}", newcomer.name, newcomer.place));
        wait_for("the newcomer", || {
            let plan = drill.node().get("/v1/plan")?;
            require(items(&plan[list]).any(|name| *name == newcomer.name), &plan)
        })?;
        self.newcomers.push(newcomer);
        Ok(())
    }

    /// Returns whether data was moving already.
    fn commit(&mut self, drill: &mut Drill, change: &str) -> Outcome<bool> {
        drill.succeed(&format!("plan {change}"))?;
        self.commit_staged(drill)
    }

    fn commit_staged(&mut self, drill: &mut Drill) -> Outcome<bool> {
        let plan = drill.node().get("/v1/plan").map_err(Failure::Stuck)?;
        let down = drill.cluster.down();
        let named_after = |words: &str| {
            let lines = items(&plan["outcome"]["warnings"]).filter_map(|line| line.as_str()?.strip_prefix(words));
            let words = lines.flat_map(|line| line.split(|letter: char| !letter.is_alphanumeric()));
            &Names::from_iter(words.map(String::from)) & &down
        };
        self.awaited = &named_after("the transfer waits for") | &named_after("the transfer may wait for");
        self.named.extend(self.awaited.clone());
        self.sources = items(&plan["outcome"]["moves"]).map(|it| text(&it["from"])).collect();
        if !self.awaited.is_empty() {
            drill.tell(format!("the plan waits for {:?}", self.awaited));
        }
        let consent = if std::mem::take(&mut self.lowers_copies) { " --accept-loss" } else { "" };
        let ended = drill.run(&format!("plan commit --version {} --yes{consent}", plan["version"]))?;
        let was_moving = !plan["transfer"].is_null();
        if ended.is(0) {
            return Ok(was_moving);
        }
        // The end of the running transfer makes it another plan, which the operator must see first.
        let has_ended = was_moving && drill.node().get("/v1/plan").map_err(Failure::Stuck)?["transfer"].is_null();
        if has_ended && ended.says("K0413") {
            self.commit_staged(drill)
        } else {
            wrong(format!("the commit must succeed, and ended with {ended}"))
        }
    }
}

fn wait_moved(drill: &Drill) -> Outcome {
    // Only the coordinator is sure to know of the commit, so it is asked first.
    [drill.node()].into_iter().chain(drill.cluster.up()).try_for_each(|node| {
        wait_for("the data to move", || {
            let plan = node.get("/v1/plan")?;
            require(plan["transfer"].is_null() && items(&plan["changes"]).next().is_none(), &plan)
        })
    })
}
