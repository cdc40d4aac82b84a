//! Heals ranges that have lost most of their data by copying other owners' SSTables, in place of a comparison
//! (`docs/mechanism/moving-sstables.md`).

use crate::{CompareError, effect::Effect, local::Local, node::Node};
use futures::{Stream, StreamExt, future::try_join_all, stream};
use kula_actor::Reply;
use kula_placement::Ring;
use kula_schema::Table;
use kula_storage::engine::IncompleteReads;
use kula_streaming::sstables::{Control, Failure, Piece, SourcedRange, Writes, bytes_within, divide};
use kula_types::{NodeId, TokenSet, TokenSpan};
use kula_wire::verbs::{repair::Scope, sstables::AskSizes};
use std::sync::Arc;

/// Cancels a piece when its task is dropped.
struct Running(Arc<Control>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// The pieces for those of `tokens` that are cheaper to copy than to compare. All `sources` must be read, and own
/// them in `ring`.
pub async fn plan(
    node: &Node,
    ring: &Ring,
    table: &Table,
    sources: &[NodeId],
    tokens: &TokenSet,
) -> Result<Vec<Piece>, CompareError> {
    let is_allowed = ring.moves_sstables() && !kula_replica::logs_changes(ring, &node.schema(), table.id);
    let Some((rules, first)) = node.piece_rules.get().zip(sources.first()).filter(|_| is_allowed) else {
        return Ok(Vec::new());
    };
    let segments = (0..ring.partitions).flat_map(|partition| ring.segments(partition)).flat_map(|it| it.spans());
    let mut spans =
        Vec::from_iter(segments.flat_map(|it| tokens.within(TokenSpan { first: *it.start(), last: *it.end() })));
    spans.sort_unstable();
    let ranges = spans.iter().map(|span| (table.keyspace.to_string(), (*span).into())).collect();
    let sizes = node.ask(*first, &AskSizes { ranges, bytes_min: rules.sstables_from }).await?.answer;
    let theirs = sizes.tables.into_iter().filter(|sizes| sizes.table == table.id).flat_map(|sizes| sizes.ranges);
    let list = |shard| {
        let (reply, sstables) = Reply::pair();
        node.effect(Effect::ListSstables { shard, reply });
        sstables
    };
    let mut own =
        try_join_all((0..node.sharding.shards()).map(list)).await.map_err(|_| CompareError::Storage)?.concat();
    own.retain(|meta| meta.table == table.id);
    let mut lost = Vec::from_iter(theirs.filter_map(|(at, bytes)| Some((*spans.get(at as usize)?, bytes))));
    lost.retain(|(span, bytes)| bytes_within(&own, *span) < bytes.div_ceil(2));
    lost.sort_unstable();
    lost.dedup_by_key(|(span, _)| *span);
    if lost.iter().fold(0, |sum: u64, (_, bytes)| sum.saturating_add(*bytes)) < rules.sstables_from {
        return Ok(Vec::new());
    }
    let (ring_version, writes, whole_bytes_min) =
        (ring.version, Writes::Before(node.now.get()), rules.whole_bytes_min());
    let piece = |spans: Vec<(TokenSpan, ())>| {
        let tokens = TokenSet::from_iter(spans.into_iter().map(|(span, ())| span));
        let ranges = tokens.spans().iter().map(|&tokens| SourcedRange { tokens, sources: sources.to_vec() }).collect();
        Piece { table: table.id, ring_version, writes, ranges, whole_bytes_min }
    };
    Ok(divide(lost.into_iter().map(|(span, bytes)| (span, bytes, ())), rules).into_iter().map(piece).collect())
}

/// Runs pieces on all movers. Each item is the tokens that are whole now, and need no comparison.
pub fn run(node: &Node, scope: Scope, pieces: Vec<Piece>) -> impl Stream<Item = Result<TokenSet, CompareError>> {
    let threads = node.piece_rules.get().map_or(1, |rules| rules.threads);
    stream::iter(pieces).map(move |piece| heal_by(node, scope, piece)).buffer_unordered(threads)
}

async fn heal_by(node: &Node, scope: Scope, mut piece: Piece) -> Result<TokenSet, CompareError> {
    // Only a comparison finds the values below the seal that were deleted while this node had lost their tombstones (rule 6).
    let local = Local { incomplete: IncompleteReads::Served, ..Local::within(node, scope) };
    let mut may_be_stale = false;
    for (range, sealed) in piece.ranges.iter().filter_map(|range| Some((range, scope.seal.agreed()?))) {
        may_be_stale = may_be_stale || local.reaches_below(range.tokens, sealed).await != Ok(false);
    }
    while !piece.ranges.is_empty() {
        let (running, (reply, outcome)) = (Running(Arc::default()), Reply::pair());
        node.effect(Effect::Copy { piece: piece.clone(), control: running.0.clone(), reply });
        match outcome.await {
            Ok(Ok(_)) => break,
            Ok(Err(Failure::NeedsRows(tokens))) => piece.leave_out(&node.ring(), &tokens),
            Ok(Err(Failure::Unanswered(_))) => return Err(CompareError::Silent),
            Ok(Err(Failure::Later(_) | Failure::Disk(_))) | Err(_) => return Err(CompareError::Storage),
        }
    }
    if !crate::scope::holds(node, scope, &piece.tokens()) {
        return Err(CompareError::OtherScope);
    }
    Ok(if may_be_stale { TokenSet::default() } else { piece.tokens() })
}
