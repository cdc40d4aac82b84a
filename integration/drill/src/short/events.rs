//! The healings and moves that follow a fault. None of them is given `--accept-loss` for another node's sake.

use super::{
    Fault,
    files::{self, Snapshot},
};
use crate::{
    actions::{outage, transfer::Transfer},
    drill::Drill,
    failure::{Outcome, wrong},
    model::{
        ring::{Names, Place},
        schema::KEYSPACE,
    },
};

const NODES_MAX: usize = 5;

#[derive(Debug)]
pub enum Event {
    Heal(String, Healing),
    Join(Place),
    Leave(String),
    Replace(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Healing {
    /// The directory is an earlier copy, which has rows that were deleted and purged since.
    WentBack,
    /// A table's files are gone, so it is copied as SSTables.
    LostTable,
    /// A scrub finds a damaged block in each SSTable of a table.
    DamagedBlocks,
}

/// An event that has begun; a healing has no transfer.
pub struct Running(Option<Transfer>);

impl Event {
    /// An event at another node than the victim. A damaged source may also leave itself.
    pub fn any(drill: &mut Drill, fault: Fault, victim: &str) -> Event {
        let first = drill.cluster.ring().names_in(|place| place.dc == 0);
        let other = drill.dice.any(first.iter().filter(|name| *name != victim).cloned()).unwrap();
        let healing =
            drill.dice.pick(&[Healing::WentBack, Healing::WentBack, Healing::LostTable, Healing::DamagedBlocks]);
        let is_leaver = drill.dice.percent(50) && fault == Fault::DamagedSource && first.contains(victim);
        let weights = [
            if fault == Fault::DamagedSource { 0 } else { 5 },
            2 * usize::from(drill.cluster.nodes.len() < NODES_MAX.min(drill.sandbox.nodes_max())),
            3 * usize::from(first.len() > drill.replication().factor(0)),
            3,
        ];
        match drill.dice.weighted(&weights) {
            // A restored cluster has no earlier state to go back to.
            0 if fault == Fault::RestoreStops && healing == Healing::WentBack => Event::Heal(other, Healing::LostTable),
            0 => Event::Heal(other, healing),
            1 => Event::Join(drill.cluster.node_mut(&other).place),
            2 => Event::Leave(if is_leaver { victim.into() } else { other }),
            _ => Event::Replace(other),
        }
    }

    /// Whether the event must compare the sealed data of all these replicas. The drill cannot tell a block's keys, and
    /// a replacement reads only two of the others.
    pub fn compares(&self, replicas: &Names) -> bool {
        match self {
            Event::Heal(name, Healing::WentBack | Healing::LostTable) => replicas.contains(name),
            Event::Replace(name) => replicas.contains(name) && replicas.len() == 3,
            Event::Heal(_, Healing::DamagedBlocks) | Event::Join(_) | Event::Leave(_) => false,
        }
    }

    /// A healing that loses only one table loses this one.
    pub fn begin(&self, drill: &mut Drill, table: &str) -> Outcome<Running> {
        let mut transfer = Transfer::default();
        match self {
            Event::Heal(name, healing) => return healing.begin(drill, name, table).map(|()| Running(None)),
            Event::Join(place) => transfer.join(drill, *place)?,
            Event::Leave(name) => transfer.depart(drill, name)?,
            Event::Replace(name) => {
                outage::stop(drill, &[name.clone()].into())?;
                transfer.replace(drill, name)?;
            }
        }
        Ok(Running(Some(transfer)))
    }
}

impl Healing {
    fn begin(self, drill: &mut Drill, name: &str, table: &str) -> Outcome {
        drill.count("short replicas: healings of another node");
        if self == Healing::DamagedBlocks {
            let folder = Snapshot::take(drill)?.folder(drill.cluster.node_mut(name));
            drill.tell(format!("a bit flips in each of {name}'s SSTables of {table}"));
            files::sstables(drill, &folder)?.iter().filter(|it| it.table == table).for_each(|it| it.damage(&folder));
            return drill.run(&format!("scrub {KEYSPACE}.{table}")).map(drop);
        }
        let (sandbox, node) = (drill.sandbox, drill.cluster.node_mut(name));
        node.stop()?;
        let data = node.data();
        if self == Healing::WentBack {
            files::replace(&data, &files::earlier(node));
            drill.tell(format!("{name} is stopped, goes back, and starts with --accept-loss"));
        } else {
            files::sstables(drill, &data)?.iter().filter(|it| it.table == table).for_each(|it| it.remove(&data));
            drill.tell(format!("{name} is stopped, loses the files of {table}, and starts with --accept-loss"));
        }
        drill.cluster.node_mut(name).spawn_with(sandbox, &["--accept-loss"]);
        drill.cluster.node_mut(name).wait_ready()?;
        drill.cluster.wait_agreed()
    }
}

impl Running {
    pub fn end(self, drill: &mut Drill) -> Outcome {
        let Some(transfer) = self.0 else {
            drill.cluster.wait_tasks_ended()?;
            if let Err(failure) = drill.cluster.wait_complete() {
                return wrong(format!("a node does not heal by itself: {failure}"));
            }
            drill.count_moved();
            return Ok(());
        };
        transfer.end(drill)
    }
}

/// Finds and heals all damaged blocks.
pub fn scrub(drill: &mut Drill) -> Outcome {
    drill.run("scrub")?;
    Running(None).end(drill)
}
