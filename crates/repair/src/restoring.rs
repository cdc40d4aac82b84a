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
use std::sync::Arc;

pub fn is_behind(node: &Node) -> bool {
    let restoring = node.restoring.borrow();
    !restoring.is_empty() && node.schema().tables().any(|table| restoring.is_behind(table.id))
}

/// Lets each table that is behind count again, if all its ranges have a whole owner within reach.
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

/// Returns whether all tokens were pulled.
async fn pull_all(node: &Node, table: &Table, goes_on: &dyn Fn() -> bool) -> bool {
    let (ring, mut is_whole) = (node.ring(), true);
    let split =
        |(owners, owned): (Vec<_>, _)| (Sources::of(node, &ring, &owners).others, scope::split(node, table, &owned));
    for (others, parts) in Vec::from_iter(owners::by_owners(&ring, table, node.me).into_iter().map(split)) {
        for (scope, tokens) in parts {
            is_whole &= pull::from_one_owner(node, (scope, &tokens), &others, None, goes_on).await.tokens == tokens;
        }
    }
    is_whole
}
