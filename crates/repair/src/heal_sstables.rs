//! Heals ranges that have lost most of their data by copying other owners' SSTables, in place of a comparison
//! (`docs/mechanism/moving-sstables.md`).

use crate::{CompareError, effect::Effect, local::Local, node::Node, owners};
use futures::{Stream, StreamExt, future::try_join_all, stream};
use kula_actor::Reply;
use kula_placement::Ring;
use kula_schema::Table;
use kula_storage::engine::{IncompleteReads, sstable::SstableMeta};
use kula_streaming::sstables::{Control, Failure, Piece, SourcedRange, Writes, bytes_within, divide};
use kula_types::{Mono, NodeId, TableId, TokenSet, TokenSpan, span::millis};
use kula_wire::verbs::{
    repair::Scope,
    sstables::{AskSizes, TableSizes},
    status::Healing,
};
use std::{collections::BTreeMap, sync::Arc};

/// Cancels a piece when its task is dropped.
struct Running(Arc<Control>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// The ranges of one attempt that are cheaper to copy than to compare. Operators see its progress while it lives.
pub struct Copying {
    /// By table: ascending ranges, each with the bytes that its first source has there.
    lost: BTreeMap<TableId, Vec<(TokenSpan, u64)>>,
    began: Mono,
    /// Counts the bytes of all pieces.
    control: Control,
}

impl Copying {
    /// Asks once for each keyspace and set of owners. `first_source` names the owner that will be read first.
    pub async fn survey(
        node: &Node,
        tables: &[Arc<Table>],
        first_source: impl Fn(&[NodeId]) -> Option<NodeId>,
    ) -> Copying {
        let (ring, schema) = (node.ring(), node.schema());
        let mut copying = Copying { lost: BTreeMap::new(), began: node.now.get(), control: Control::default() };
        let Some(rules) = node.piece_rules.get().filter(|_| ring.moves_sstables() && !tables.is_empty()) else {
            return copying;
        };
        let Some(mut own) = own_sstables(node).await else { return copying };
        let segments = (0..ring.partitions).flat_map(|partition| ring.segments(partition)).flat_map(|it| it.spans());
        let segments = Vec::from_iter(segments.map(|it| TokenSpan { first: *it.start(), last: *it.end() }));
        let mut by_keyspace = BTreeMap::<_, BTreeMap<_, _>>::new();
        for table in tables {
            by_keyspace.entry(&table.keyspace).or_default().insert(table.id, (table, node.unknown(table.id)));
        }
        for (keyspace, tables) in by_keyspace {
            let Some((any, _)) = tables.values().next() else { continue };
            for (owners, owned) in owners::by_owners(&ring, any, node.me) {
                let is_wanted = |span: &TokenSpan| tables.values().any(|(_, unknown)| unknown.overlaps(*span));
                let spans = Vec::from_iter(segments.iter().flat_map(|it| owned.within(*it)).filter(is_wanted));
                let Some(source) = first_source(&owners).filter(|_| !spans.is_empty()) else { continue };
                let ranges = spans.iter().map(|span| (keyspace.to_string(), (*span).into())).collect();
                // A source that does not answer is left to the comparison, which goes on to the next owner.
                let Ok(sizes) = node.ask(source, &AskSizes { ranges, bytes_min: 1 }).await else { continue };
                for TableSizes { table: id, ranges } in sizes.answer.tables {
                    let Some((table, unknown)) = tables.get(&id) else { continue };
                    let (own, lost) = (own.entry(id).or_default(), copying.lost.entry(id).or_default());
                    let is_logged = kula_replica::logs_changes(&ring, &schema, id);
                    for (span, bytes) in ranges.into_iter().filter_map(|(at, it)| Some((*spans.get(at as usize)?, it)))
                    {
                        // Without a seal all rows of a logged table go through the commit log anyway.
                        let saves_work = !is_logged || table.lowest_seal_over(span).agreed().is_some();
                        if saves_work && bytes_within(own, span) < bytes.div_ceil(2) {
                            lost.extend(unknown.within(span).into_iter().map(|part| (part, span.share(bytes, part))));
                        }
                    }
                }
            }
        }
        copying.lost.retain(|_, lost| {
            lost.sort_unstable();
            lost.dedup_by_key(|(span, _)| *span);
            bytes_of(lost) >= rules.sstables_from
        });
        copying
    }

    /// None if nothing is copied.
    pub fn progress(&self, now: Mono) -> Option<Healing> {
        let bytes_total = self.lost.values().map(|lost| bytes_of(lost)).reduce(u64::saturating_add)?;
        let (bytes_done, age_ms) = (self.control.received_bytes(), millis(now.since(self.began)));
        // Further sources add their unsealed data to the estimate.
        Some(Healing { bytes_done, bytes_total: bytes_total.max(bytes_done), age_ms })
    }

    /// The pieces within `tokens`. All `sources` must be read, and own them in `ring`.
    pub fn pieces(
        &self,
        node: &Node,
        ring: &Ring,
        table: TableId,
        sources: &[NodeId],
        tokens: &TokenSet,
    ) -> Vec<Piece> {
        let Some((rules, lost)) = node.piece_rules.get().zip(self.lost.get(&table)).filter(|_| !sources.is_empty())
        else {
            return Vec::new();
        };
        let parts = lost.iter().flat_map(|&(span, bytes)| {
            tokens.within(span).into_iter().map(move |part| (part, span.share(bytes, part), ()))
        });
        let writes = Writes::Before { time: node.now.get(), wall: node.wall.get() };
        let piece = |spans: Vec<(TokenSpan, ())>| {
            let tokens = TokenSet::from_iter(spans.into_iter().map(|(span, ())| span));
            let ranges =
                tokens.spans().iter().map(|&tokens| SourcedRange { tokens, sources: sources.to_vec() }).collect();
            Piece { table, ring_version: ring.version, writes, ranges, whole_bytes_min: rules.whole_bytes_min() }
        };
        divide(parts, rules).into_iter().map(piece).collect()
    }

    /// Runs pieces on all movers. Each item is the tokens that are whole now, and need no comparison.
    pub fn run(
        &self,
        node: &Node,
        scope: Scope,
        pieces: Vec<Piece>,
    ) -> impl Stream<Item = Result<TokenSet, CompareError>> {
        let threads = node.piece_rules.get().map_or(1, |rules| rules.threads);
        stream::iter(pieces).map(move |piece| heal_by(node, scope, piece, &self.control)).buffer_unordered(threads)
    }
}

/// A source may claim any size.
fn bytes_of(ranges: &[(TokenSpan, u64)]) -> u64 {
    ranges.iter().fold(0, |sum, (_, bytes)| sum.saturating_add(*bytes))
}

/// The SSTables of all shards, by table; None while the node stops.
async fn own_sstables(node: &Node) -> Option<BTreeMap<TableId, Vec<SstableMeta>>> {
    let list = |shard| {
        let (reply, sstables) = Reply::pair();
        node.effect(Effect::ListSstables { shard, reply });
        sstables
    };
    let (lists, mut by_table) =
        (try_join_all((0..node.sharding.shards()).map(list)).await.ok()?, BTreeMap::<_, Vec<_>>::new());
    lists.into_iter().flatten().for_each(|meta| by_table.entry(meta.table).or_default().push(meta));
    Some(by_table)
}

async fn heal_by(node: &Node, scope: Scope, mut piece: Piece, all: &Control) -> Result<TokenSet, CompareError> {
    // Only a comparison finds the values below the seal that were deleted while this node had lost their tombstones (rule 6).
    let local = Local { incomplete: IncompleteReads::Served, ..Local::within(node, scope) };
    let mut may_be_stale = false;
    for (range, sealed) in piece.ranges.iter().filter_map(|range| Some((range, scope.seal.agreed()?))) {
        may_be_stale = may_be_stale || local.reaches_below(range.tokens, sealed).await != Ok(false);
    }
    while !piece.ranges.is_empty() {
        let (running, (reply, outcome)) = (Running(Arc::new(all.sibling())), Reply::pair());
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
