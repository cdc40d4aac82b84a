//! The facts on which two nodes agree while they compare some tokens. Only a change of those tokens' owners or seal, or a
//! truncate, ends a scope.

use crate::node::Node;
use kula_schema::Table;
use kula_types::{Seal, TokenSet, TokenSpan};
use kula_wire::verbs::repair::Scope;

/// Divides tokens of a table into the parts that have one seal each.
pub fn split(node: &Node, table: &Table, tokens: &TokenSet) -> Vec<(Scope, TokenSet)> {
    let mut by_seal: Vec<(Seal, Vec<TokenSpan>)> = Vec::new();
    for (span, seal) in tokens.spans().iter().flat_map(|span| table.seals_over(*span)) {
        match by_seal.iter_mut().find(|(known, _)| *known == seal) {
            Some((_, spans)) => spans.push(span),
            None => by_seal.push((seal, vec![span])),
        }
    }
    let part = |(seal, spans): (Seal, Vec<TokenSpan>)| {
        let ring_version = spans.iter().map(|span| owned_since(node, *span)).max().unwrap_or(0);
        (Scope { ring_version, table: table.id, truncated: table.truncated, seal }, spans.into_iter().collect())
    };
    by_seal.into_iter().map(part).collect()
}

/// Whether the owners of these tokens and their table are still, or already, as the scope says.
pub fn holds(node: &Node, scope: Scope, tokens: &TokenSet) -> bool {
    let (version, schema) = (node.ring().version, node.schema());
    let Some(table) = schema.table(scope.table).filter(|table| table.truncated == scope.truncated) else {
        return false;
    };
    let has_owners = |span| scope.ring_version == version || owned_since(node, span) <= scope.ring_version;
    let has_seal = |span| table.seals_over(span).all(|(_, seal)| seal == scope.seal);
    scope.ring_version <= version && tokens.spans().iter().all(|span| has_owners(*span) && has_seal(*span))
}

fn owned_since(node: &Node, span: TokenSpan) -> u64 {
    node.ring.borrow().all_owned_since(span.first, span.last)
}
