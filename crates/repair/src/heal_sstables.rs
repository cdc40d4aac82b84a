//! Heals ranges that have lost most of their data by copying other owners' SSTables, in place of a comparison
//! (`docs/mechanism/moving-sstables.md`).

use crate::{CompareError, copies::Checked, effect::Effect, local::Local, node::Node, pull::Sources};
use futures::{Stream, StreamExt, future::try_join_all, stream};
use kula_actor::Reply;
use kula_schema::Table;
use kula_storage::engine::{IncompleteReads, sstable::SstableMeta};
use kula_streaming::sstables::{Control, Failure, Piece, SourcedRange, Writes, bytes_within, divide};
use kula_types::{Mono, NodeId, TableId, TokenSet, TokenSpan, span::millis};
use kula_wire::verbs::{repair::Scope, sstables::AskSizes, status::Healing};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc};

/// Cancels a piece when its task is dropped.
struct Running(Arc<Control>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// The ranges of one attempt that are cheaper to copy than to compare.
pub struct Copying {
    /// By set of owners and table, once a source has told its sizes: ascending ranges, each with that source's bytes.
    lost: RefCell<BTreeMap<Vec<NodeId>, BTreeMap<TableId, SizedRanges>>>,
    began: Mono,
    /// Counts the bytes of all pieces.
    control: Control,
    /// Each running piece has a reference.
    running: Rc<()>,
}

type SizedRanges = Vec<(TokenSpan, u64)>;

impl Copying {
    pub fn new(began: Mono) -> Copying {
        Copying { lost: RefCell::default(), began, control: Control::default(), running: Rc::default() }
    }

    /// Asks `source` for the sizes of those `tables` that it was not asked for yet. All are of one keyspace, in which `owners`
    /// have the tokens `owned`. Returns false if it has not answered.
    pub async fn survey(
        &self,
        node: &Node,
        tables: &[&Table],
        (owners, owned): (&[NodeId], &TokenSet),
        source: NodeId,
    ) -> bool {
        let (ring, schema) = (node.ring(), node.schema());
        let is_new = |table: &&&Table| !self.lost.borrow().get(owners).is_some_and(|it| it.contains_key(&table.id));
        let wanted = |table: &&Table| (table.id, node.unknown(table.id).intersection(owned));
        let wanted = BTreeMap::from_iter(tables.iter().filter(is_new).map(wanted).filter(|(_, it)| !it.is_empty()));
        let Some(rules) = node.piece_rules.get().filter(|_| !wanted.is_empty()) else {
            return true;
        };
        let segments = (0..ring.partitions).flat_map(|partition| ring.segments(partition)).flat_map(|it| it.spans());
        let spans = segments.flat_map(|it| owned.within(TokenSpan { first: *it.start(), last: *it.end() }));
        let mut spans = Vec::from_iter(spans.filter(|span| wanted.values().any(|tokens| tokens.overlaps(*span))));
        spans.sort_unstable();
        let ranges = spans.iter().map(|span| (tables[0].keyspace.to_string(), (*span).into())).collect();
        let ask = AskSizes { ranges, bytes_min: rules.sstables_from };
        let (Ok(sizes), Some(mut own)) = (node.ask(source, &ask).await, own_sstables(node).await) else { return false };
        let mut theirs = BTreeMap::from_iter(sizes.answer.tables.into_iter().map(|it| (it.table, it.ranges)));
        for (table, wanted) in tables.iter().filter_map(|table| Some((table, wanted.get(&table.id)?))) {
            let (own, mut lost) = (own.remove(&table.id).unwrap_or_default(), SizedRanges::new());
            let is_logged = kula_replica::logs_changes(&schema, table.id);
            let ranges = theirs.remove(&table.id).into_iter().flatten();
            for (span, bytes) in ranges.filter_map(|(at, bytes)| Some((*spans.get(at as usize)?, bytes))) {
                // Without a seal all rows of a logged table go through the commit log anyway.
                let saves_work = !is_logged || table.lowest_seal_over(span).agreed().is_some();
                if saves_work && bytes_within(&own, span) < bytes.div_ceil(2) {
                    lost.extend(parts_within(wanted, span, bytes));
                }
            }
            lost.sort_unstable();
            lost.dedup_by_key(|(span, _)| *span);
            self.lost.borrow_mut().entry(owners.to_vec()).or_default().insert(table.id, lost);
        }
        true
    }

    /// None unless a piece is running.
    pub fn progress(&self, now: Mono) -> Option<Healing> {
        let lost = self.lost.borrow();
        let bytes = lost.values().flat_map(BTreeMap::values).map(|lost| bytes_of(lost)).fold(0, u64::saturating_add);
        let (bytes_done, age_ms) = (self.control.received_bytes(), millis(now.since(self.began)));
        // Further sources add their unsealed data to the estimate.
        (Rc::strong_count(&self.running) > 1).then_some(Healing {
            bytes_done,
            bytes_total: bytes.max(bytes_done),
            age_ms,
        })
    }

    /// Copies the lost ranges within `tokens` on all movers, with the writes from before `since`. All `sources` must be read.
    /// `ring_version` names the ring that has these `owners`. A piece with the scope's older one would not wait for a busy source.
    /// Each item is the tokens that are whole now, and need no comparison.
    pub fn run<'a>(
        &'a self,
        node: &'a Node,
        (scope, tokens): (Scope, &TokenSet),
        (ring_version, owners, sources): (u64, &[NodeId], &'a Sources),
        since: Mono,
    ) -> impl Stream<Item = Result<TokenSet, CompareError>> + use<'a> {
        let (others, sources) = (&sources.others[..], sources.enough());
        let lost = self.lost.borrow().get(owners).and_then(|it| it.get(&scope.table)).cloned().unwrap_or_default();
        let parts = Vec::from_iter(lost.into_iter().flat_map(|(span, bytes)| parts_within(tokens, span, bytes)));
        let rules = node.piece_rules.get().filter(|it| !sources.is_empty() && bytes_of(&parts) >= it.sstables_from);
        let mut pieces = Vec::new();
        if let Some(rules) = rules {
            for spans in divide(parts.into_iter().map(|(span, bytes)| (span, bytes, ())), rules) {
                let tokens = TokenSet::from_iter(spans.into_iter().map(|(span, ())| span));
                let ranges = tokens.spans().iter().map(|&tokens| SourcedRange { tokens, sources: sources.to_vec() });
                pieces.push((ranges.collect(), rules.whole_bytes_min()));
            }
        }
        let heal = move |(ranges, whole_bytes_min)| async move {
            // The cluster's time is that of the piece's start, which may be hours after `since`.
            let (writes, _running) = (Writes::Before { time: since, wall: node.wall.get() }, self.running.clone());
            let piece = Piece { table: scope.table, ring_version, writes, ranges, whole_bytes_min };
            heal_by(node, scope, piece, others, &self.control).await
        };
        stream::iter(pieces).map(heal).buffer_unordered(rules.map_or(1, |rules| rules.threads))
    }
}

/// The parts of a span that lie in `tokens`, each with its share of the span's bytes.
fn parts_within(tokens: &TokenSet, span: TokenSpan, bytes: u64) -> SizedRanges {
    tokens.within(span).map(|part| (part, span.share(bytes, part))).collect()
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

async fn heal_by(
    node: &Node,
    scope: Scope,
    mut piece: Piece,
    others: &[NodeId],
    all: &Control,
) -> Result<TokenSet, CompareError> {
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
    if may_be_stale {
        return Ok(TokenSet::default());
    }
    let mut checked = Checked::default();
    if scope.seal.agreed().is_some() {
        checked.add(node, &piece, (scope, &piece.tokens()), others, &|| true).await;
    }
    // The comparison with all owners judges a difference, and voids the seal after its last row.
    Ok(if checked.is_partial || !checked.short.is_empty() { TokenSet::default() } else { piece.tokens() })
}
