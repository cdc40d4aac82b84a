//! Checks a copy of sealed data, which has come from one source, against a second whole owner.
//!
//! Without the check a source that lacks sealed rows would get a twin, and the two would outvote the third replica.

use crate::{
    CompareError,
    heal::flush,
    node::Node,
    owners,
    pull::{self, CopyOf, Sources},
    scope, void,
};
use kula_fault::{Mutant, planted};
use kula_streaming::sstables::{Control, Piece};
use kula_types::{NodeId, TokenSet};
use kula_wire::verbs::repair::Scope;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Checked {
    /// The owners that lack a sealed value.
    pub short: BTreeSet<NodeId>,
    /// Whether some tokens were compared with no second owner.
    pub is_partial: bool,
    /// The first failure of an owner that was asked for such tokens.
    failure: Option<CompareError>,
}

impl Checked {
    /// Compares the piece's part of these tokens with a second of the `others`, and fetches the rows that this node lacks.
    pub async fn add(
        &mut self,
        node: &Node,
        piece: &Piece,
        (scope, tokens): (Scope, &TokenSet),
        others: &[NodeId],
        goes_on: &dyn Fn() -> bool,
    ) {
        if planted(Mutant::CopyNotCompared) {
            return;
        }
        for (source, read) in piece.read_alone() {
            let (read, copy) = (read.intersection(tokens), CopyOf { source, is_transfer: piece.is_transfer() });
            if read.is_empty() {
                continue;
            }
            let pulled = pull::from_one_owner(node, (scope, &read), others, Some(copy), goes_on).await;
            self.short.extend(pulled.short);
            if pulled.tokens != read {
                (self.is_partial, self.failure) = (true, self.failure.or(pulled.failure));
            }
        }
    }
}

/// Checks a transfer's piece. Ends once this node also has the rows of a second owner, wherever one is whole and within reach.
pub async fn compare(node: &Node, piece: &Piece, control: &Control) -> Result<(), CompareError> {
    let (ring, schema, mut checked) = (node.ring(), node.schema(), Checked::default());
    let Some(table) = schema.table(piece.table) else { return Ok(()) };
    // All scopes are of one ring, so a change of it during a comparison ends the later ones.
    let mut parts = Vec::new();
    // An owner that stays has a copy of its own, and gains none.
    for (owners, owned) in owners::by_owners(&ring, table, node.me).iter().filter(|(it, _)| !it.contains(&node.me)) {
        let scopes = scope::split(node, table, &piece.tokens().intersection(owned)).into_iter();
        let sealed = scopes.filter(|(scope, _)| scope.seal.sealed.is_some());
        parts.extend(sealed.map(|(scope, tokens)| (scope, tokens, Sources::of(node, &ring, owners).others)));
    }
    for (scope, tokens, others) in parts {
        checked.add(node, piece, (scope, &tokens), &others, &|| !control.is_cancelled()).await;
    }
    let Checked { short, failure, .. } = checked;
    let is_voided =
        short.is_empty() || void::of_short_owners(node, table.id, short.clone(), &TokenSet::default()).await;
    // A log that is synced by periods has acknowledged the rows before they are durable.
    if !is_voided || (!short.is_empty() && !flush(node).await) {
        return Err(CompareError::Storage);
    }
    failure.map_or(Ok(()), Err)
}
