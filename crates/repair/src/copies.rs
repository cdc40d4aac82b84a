//! Checks a transfer's copy of sealed data, which has come from one source, against a second whole owner.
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
use kula_types::TokenSet;
use std::collections::BTreeSet;

/// Ends once this node also has the rows of a second owner, wherever one is whole and within reach.
pub async fn compare(node: &Node, piece: &Piece, control: &Control) -> Result<(), CompareError> {
    if planted(Mutant::CopyNotCompared) {
        return Ok(());
    }
    let (ring, schema) = (node.ring(), node.schema());
    let Some(table) = schema.table(piece.table) else { return Ok(()) };
    let mut parts = Vec::new();
    // An owner that stays has a copy of its own, and gains none.
    for (owners, owned) in owners::by_owners(&ring, table, node.me).iter().filter(|(it, _)| !it.contains(&node.me)) {
        for (source, tokens) in piece.read_alone() {
            let scopes = scope::split(node, table, &tokens.intersection(owned)).into_iter();
            let sealed = scopes.filter(|(scope, _)| scope.seal.sealed.is_some());
            parts
                .extend(sealed.map(|(scope, tokens)| (scope, tokens, source, Sources::of(node, &ring, owners).others)));
        }
    }
    let (mut short, mut failure) = (BTreeSet::new(), None);
    for (scope, tokens, source, others) in parts {
        let copy = Some(CopyOf { source, is_transfer: true });
        let pulled = pull::from_one_owner(node, (scope, &tokens), &others, copy, &|| !control.is_cancelled()).await;
        failure = failure.or(pulled.failure.filter(|_| pulled.tokens != tokens));
        short.extend(pulled.short);
    }
    let is_voided =
        short.is_empty() || void::of_short_owners(node, table.id, short.clone(), &TokenSet::default()).await;
    // A log that is synced by periods has acknowledged the rows before they are durable.
    if !is_voided || (!short.is_empty() && !flush(node).await) {
        return Err(CompareError::Storage);
    }
    failure.map_or(Ok(()), Err)
}
