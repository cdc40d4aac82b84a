//! The actions of clients and of an operator. An action acts on the cluster and on the model, and judges what it sees.
//!
//! A new feature joins with a file here and a line in `ACTIONS`.

mod alter;
pub mod backup;
pub mod create;
mod damage;
pub mod end_table;
pub mod forget;
pub mod held;
mod interrupt;
pub mod maintain;
mod members;
pub mod outage;
pub mod prune;
mod race;
mod restore_cluster;
pub mod restore_table;
pub mod transfer;
pub mod write;

use crate::{drill::Drill, failure::Outcome};

#[derive(Clone, Copy)]
pub struct Action {
    /// Its share of the draw; 0 while it is impossible.
    pub weight: fn(&Drill) -> usize,
    pub run: fn(&mut Drill) -> Outcome,
    /// Whether a seed may go without it.
    pub is_optional: bool,
}

pub const ACTIONS: [Action; 20] = [
    write::WRITE,
    create::CREATE,
    alter::ALTER_TABLE,
    alter::ALTER_TYPE,
    end_table::END_TABLE,
    end_table::DROP_KEYSPACE,
    restore_table::FROM_SNAPSHOT,
    restore_table::FROM_BACKUP,
    restore_cluster::RESTORE_CLUSTER,
    backup::BACK_UP,
    backup::VERIFY,
    prune::PRUNE,
    prune::REMOVE,
    damage::HARM_STORE,
    damage::HARM_SNAPSHOT,
    outage::STOP,
    outage::RETURN,
    members::CHANGE_MEMBERS,
    maintain::MAINTAIN,
    maintain::SEAL,
];

/// The weight of an action that has a condition.
fn when(is_possible: bool, weight: usize) -> usize {
    if is_possible { weight } else { 0 }
}

/// The start of every story: two tables with rows.
pub fn open(drill: &mut Drill) -> Outcome {
    if drill.is_never_whole() && drill.dice.percent(50) {
        outage::keep_going(drill)?;
    }
    create::table(drill)?;
    create::table(drill)
}

/// The end of every story: all nodes are back, and all rows are right.
pub fn close(drill: &mut Drill) -> Outcome {
    if !drill.cluster.is_whole() {
        outage::bring_back(drill, &drill.cluster.down())?;
    }
    drill.cluster.wait_complete()?;
    drill.check_all()
}
