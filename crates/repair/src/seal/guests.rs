//! A member's word that it keeps no guest of some tokens, and the fences that wait for it (`docs/mechanism/hints.md`).

use crate::{effect::Effect, node::Node};
use kula_actor::Reply;
use kula_handoff::Hinted;
use kula_placement::{KeyspaceSettings, Mode, Ring};
use kula_schema::{Schema, Table};
use kula_types::{NodeId, Token, TokenSet, TokenSpan};
use kula_wire::verbs::{round::Scope, seal::Blocker};

/// The tokens whose fence waits for the word of every member. Elsewhere a guest that misses the fence gets a new epoch.
pub fn needs_words(ring: &Ring, schema: &Schema, table: &Table) -> TokenSet {
    // The change that starts the schema's eras notes the guests without a mark. It may be this very fence.
    if is_strict(ring, table) && schema.eras().is_some() { table.awaiting_guests() } else { TokenSet::all() }
}

fn is_strict(ring: &Ring, table: &Table) -> bool {
    ring.settings(&table.keyspace).is_some_and(|settings| settings.mode == Mode::Strict)
}

/// The parts of the scope for which this node cannot give its word, each with the node that it owes writes. Every hint
/// counts, because a guest that is passed on to a new owner is kept like any other.
pub async fn held(node: &Node, scope: &Scope) -> Result<Vec<(NodeId, Scope)>, Blocker> {
    let (reply, hinted) = Reply::pair();
    node.effect(Effect::FindHinted { reply });
    let hinted = hinted.await.map_err(|_| Blocker::Busy)?;
    let (ring, schema) = (node.ring(), node.schema());
    let held_by = |hinted: &Hinted| {
        let kind =
            |id| (schema.table(id).and_then(|table| ring.settings(&table.keyspace)), hinted.tables.contains(&id));
        (hinted.target, scope.map_by(kind, |kind, tokens| tokens.intersection(&ranges_of(&ring, kind, hinted))))
    };
    Ok(hinted.iter().map(held_by).filter(|(_, held)| !held.is_empty()).collect())
}

/// Whole ranges are held, so that single hints add no borders to the schema.
fn ranges_of(
    ring: &Ring,
    (settings, has_hints): (Option<&KeyspaceSettings>, bool),
    Hinted { target, tokens, has_guests, .. }: &Hinted,
) -> TokenSet {
    let owns = |token| settings.is_none_or(|settings| ring.owners(settings, token).owners.contains(target));
    let may_have_guests = |token| *has_guests && (ring.node(*target).is_none() || owns(token));
    ranges(ring).filter(|range| (has_hints && tokens.overlaps(*range)) || may_have_guests(range.last)).collect()
}

/// The spans of tokens within which no keyspace changes its owners.
pub(super) fn ranges(ring: &Ring) -> impl Iterator<Item = TokenSpan> {
    let segments = (0..ring.partitions).flat_map(|partition| ring.segments(partition));
    segments.map(|segment| TokenSpan { first: Token(segment.after.0.wrapping_add(1)), last: segment.through })
}
