//! Stories of a replica that is wrong without knowing it, after which another node heals, joins, leaves or is replaced.
//!
//! A read at `QUORUM` would hide such a replica and repair it. So these stories judge each replica by its own SSTables, and
//! read through the cluster only at the end of a turn.

mod events;
mod faults;
mod files;
mod replicas;
mod restore;
mod tables;

use crate::{
    actions::maintain::{self, SEAL},
    dice::Dice,
    draw::layout::{Layout, in_turn},
    drill::{Drill, Record},
    failure::{Outcome, wrong},
    model::ring::Replication,
    world::{cluster::Cluster, require, sandbox::Sandbox, wait_for},
};
use events::{Event, Healing};
use replicas::Tokens;
use std::fs;

/// The mutant that these stories find.
pub const MUTANT: &str = "OneSourceProvesDelete";

/// The stream of the stories' dice, apart from all others.
const SHORT_DICE: u64 = 1 << 53;
const TURNS: u64 = 2;
/// Few ring partitions make rounds and transfers cheap.
const PARTITIONS: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    LosesRows,
    OldShard,
    RestoreStops,
    /// The one fault here that a checksum shows, but only once a move reads the block.
    DamagedSource,
}

struct Story<'a> {
    drill: Drill<'a>,
    tokens: Tokens,
}

/// The default story of a seed. Five shares no factor with the other draws by a seed's number.
pub fn act_or_other(seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    if seed.is_multiple_of(5) { act(seed, sandbox, record) } else { crate::story::act(seed, sandbox, record) }
}

pub fn act(seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    let mut dice = Dice::new(seed, SHORT_DICE);
    let (layout, replication) = any_layout(&mut dice);
    let shards = dice.pick(&[1, 2]);
    record.tell(&format!("a cluster of {layout}, with storage.shards = {shards} and no sweep"));
    let settings =
        vec!["repair.sweep_every=off".into(), "repair.seal_every=2s".into(), format!("storage.shards={shards}")];
    let cluster = Cluster::start_with(sandbox, 0, &layout, true, settings)?;
    let mut story = Story { drill: Drill::new(dice, sandbox, record, cluster, true), tokens: Tokens::new() };
    story.drill.count("stories of short replicas");
    tables::create(&mut story, replication)?;
    (1..=TURNS).try_for_each(|turn| {
        story.drill.dice = Dice::new(seed, SHORT_DICE + turn);
        story.take_turn()
    })
}

/// Two copies are left out, because a healing believes its only source.
fn any_layout(dice: &mut Dice) -> (Layout, Replication) {
    let (size, factors) =
        dice.pick(&[(3, [3, 0]), (3, [3, 0]), (3, [3, 0]), (4, [3, 0]), (4, [3, 0]), (4, [4, 0]), (3, [3, 1])]);
    let first = if dice.percent(50) { Layout::one_rack(size).places } else { in_turn(0, size).collect() };
    let places = first.into_iter().chain(in_turn(1, factors[1])).collect();
    (Layout { places, partitions: Some(PARTITIONS) }, Replication::Topology(factors))
}

impl Story<'_> {
    /// One fault, one event at another node, and the judgement.
    fn take_turn(&mut self) -> Outcome {
        let drill = &mut self.drill;
        drill.coordinator = drill.dice.below(12);
        let faults = [(Fault::LosesRows, 4), (Fault::OldShard, 2), (Fault::RestoreStops, 2), (Fault::DamagedSource, 2)];
        let fault = faults[drill.dice.weighted(&faults.map(|(_, weight)| weight))].0;
        if fault == Fault::RestoreStops {
            restore::begin_anew(self)?;
        }
        let drill = &mut self.drill;
        let victim = drill.dice.any(drill.cluster.names()).unwrap();
        let event = Event::any(drill, fault, &victim);
        drill.tell(format!("the turn: {fault:?} at {victim}, then {event:?}"));
        if fault == Fault::RestoreStops {
            restore::stop_at(self, &victim, &event)?;
            return self.drill.check_all();
        }
        if fault == Fault::OldShard || matches!(event, Event::Heal(_, Healing::WentBack)) {
            files::keep_earlier(drill)?;
        }
        tables::change(self)?;
        (SEAL.run)(&mut self.drill)?;
        let voided = self.voided_count();
        let short = match fault {
            Fault::LosesRows => Some(faults::lose_rows(self, &victim)?),
            Fault::OldShard => faults::put_old_shard_back(self, &victim).map(|()| None)?,
            Fault::DamagedSource => faults::damage(self, &victim).map(|()| None)?,
            Fault::RestoreStops => None,
        };
        let table = short.as_ref().map_or_else(|| self.drill.any_table(), |short| short.table.clone());
        event.begin(&mut self.drill, &table)?.end(&mut self.drill)?;
        if fault == Fault::DamagedSource {
            // A block that the move did not need is still damaged, and could not be dumped.
            events::scrub(&mut self.drill)?;
        }
        match short {
            Some(short) => self.judge_short(&short, &event, voided)?,
            None if self.voided_count() > voided => return wrong("a seal was voided, but no whole replicas differed"),
            None => replicas::demand_whole(self)?,
        }
        self.drill.check_all()
    }

    /// No other replica may have become short, and what the event has noticed must be mended and reported.
    fn judge_short(&mut self, short: &replicas::Short, event: &Event, voided: usize) -> Outcome {
        let is_noticed = |replicas: &_| event.compares(replicas);
        let is_left = replicas::demand_mended(self, short, is_noticed)?;
        let has_noticed = short.partitions.values().any(is_noticed);
        let is_reported = || require(!has_noticed || self.voided_count() > voided, "no node has logged it");
        if let Err(failure) = wait_for("the event seal_voided", is_reported) {
            return wrong(format!("{} was short, and nobody was told: {failure}", short.node));
        }
        self.drill.count_if(has_noticed, "short replicas: noticed and mended");
        self.drill.count_if(is_left, "short replicas: left to kula repair");
        if is_left {
            maintain::task(&mut self.drill, "repair")?;
            replicas::demand_whole(self)?;
        }
        Ok(())
    }

    /// The events `seal_voided` in the logs of all nodes, also of former ones.
    fn voided_count(&self) -> usize {
        let nodes = fs::read_dir(self.drill.cluster.nodes[0].directory.parent().unwrap()).unwrap();
        let log = |node: fs::DirEntry| fs::read_to_string(node.path().join("log.jsonl")).unwrap();
        nodes.flatten().map(|node| log(node).matches("\"seal_voided\"").count()).sum()
    }
}
