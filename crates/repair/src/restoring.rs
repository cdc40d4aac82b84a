//! Brings the rows of a restore that has stopped on this node from an owner that has finished it.
//!
//! One whole owner is enough, because each node restores the join of all copies in the backup.

use crate::{
    effect::Note,
    heal::flush,
    node::Node,
    owners,
    pull::{self, Sources},
    scope,
};
use kula_replica::Restoring;
use kula_schema::Table;
use kula_types::NodeId;
use std::sync::Arc;

pub fn is_behind(node: &Node) -> bool {
    let restoring = node.restoring.borrow();
    !restoring.is_empty() && node.schema().tables().any(|table| restoring.is_behind(table.id))
}

/// Lets each table that is behind count again, once each of its ranges has the rows of a whole owner, or can expect none.
pub async fn catch_up(node: &Node) {
    for table in node.schema().tables() {
        let began_under = node.restoring.borrow().clone();
        // Any other value may stand for another attempt of the restore.
        let goes_on = || Arc::ptr_eq(&began_under, &node.restoring.borrow());
        if began_under.is_behind(table.id) && pull_all(node, table, &goes_on).await && flush(node).await && goes_on() {
            let mut restoring = Restoring::clone(&began_under);
            restoring.repaired.insert(table.id);
            node.restoring.replace(Arc::new(restoring));
            node.note(Note::Restored { table: table.id });
        }
    }
}

/// Returns whether all tokens were pulled, except those whose owners have all stopped. There no replica is better than this one.
async fn pull_all(node: &Node, table: &Table, goes_on: &dyn Fn() -> bool) -> bool {
    let (ring, restoring, mut is_whole) = (node.ring(), node.restoring.borrow().clone(), true);
    let has_stopped = |owner: &NodeId| *owner == node.me || restoring.stopped.contains(owner) || ring.is_lost(*owner);
    for (owners, owned) in owners::by_owners(&ring, table, node.me) {
        let mut others = Sources::of(node, &ring, &owners).others;
        // A node of release 0.5.0 answers although its restore has stopped.
        others.sort_by_key(has_stopped);
        for (scope, tokens) in scope::split(node, table, &owned) {
            let pulled = pull::from_one_owner(node, (scope, &tokens), &others, None, goes_on).await;
            is_whole &= pulled.tokens == tokens || owners.iter().all(has_stopped);
        }
    }
    is_whole
}
