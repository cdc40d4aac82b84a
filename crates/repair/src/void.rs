//! Voids the seal of owners that lack sealed values (`docs/mechanism/seal.md`, rule 7).
//!
//! Passes and rounds leave sealed data alone. Without the seal they compare all of it, and so bring those owners every value.

use crate::{effect::Note, node::Node, owners};
use futures::future::join_all;
use kula_catalog::Command;
use kula_types::{NodeId, Seal, TableId, TableRanges, TokenSet};
use kula_wire::verbs::repair::{ForgetHashes, Tokens};
use std::collections::BTreeSet;

/// Voids the table's seal in all ranges of the `short` owners, except in the `spared` tokens. Returns whether that is stored.
pub async fn of_short_owners(node: &Node, id: TableId, short: BTreeSet<NodeId>, spared: &TokenSet) -> bool {
    let (ring, schema) = (node.ring(), node.schema());
    let Some(table) = schema.table(id) else { return true };
    let owned = short.iter().fold(TokenSet::default(), |all, owner| all.union(&owners::owned(&ring, table, *owner)));
    let owned = owned.without(spared);
    let seals = owned.spans().iter().flat_map(|span| table.seals_over(*span));
    let tokens = TokenSet::from_iter(seals.filter(|(_, seal)| seal.agreed().is_some()).map(|(span, _)| span));
    if tokens.is_empty() {
        return true;
    }
    // No round that has begun may count as a later one, whatever this node's clock shows.
    let given_up = table.highest_seal().opened.map(|opened| opened.date).max(Some(node.wall.get()));
    let (scope, seal) = (vec![TableRanges { tables: vec![id], tokens }], Seal { given_up, ..Seal::default() });
    if !node.submit(Command::AdvanceSeals { scope, seal, remembers: None, lacks_words: false }).await {
        return false;
    }
    // Hashes from before the loss would hide it. An owner that does not answer is left to the sweep.
    let all = kula_types::TokenSpan::ALL;
    let forget = ForgetHashes { ranges: vec![Tokens { first: all.first, last: all.last }] };
    join_all(short.iter().map(|owner| node.ask(*owner, &forget))).await;
    node.note(Note::Voided { table: id, short });
    true
}
