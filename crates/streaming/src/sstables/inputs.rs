//! Decides what becomes of each offered SSTable: it is copied whole, merged with others, or left out. Pure.

use super::{
    Piece, Writes,
    mutant::{Mutant, planted},
};
use crate::limits;
use kula_lattice::idempotency;
use kula_schema::Table;
use kula_storage::engine::{Sharding, sstable::SstableMeta};
use kula_types::{Horizon, NodeId, Seal, Timestamp, TokenSpan, Window};
use kula_wire::verbs::sstables::{Offer, OfferedSstable};
use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

/// The part of an offered SSTable that lies in one range of the piece.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Input {
    pub source: NodeId,
    pub meta: SstableMeta,
    pub tokens: TokenSpan,
    pub extent: Range<u64>,
    /// As in `ArrivingMerge::add`.
    pub covered_below: Option<Horizon>,
    pub is_sealed: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Inputs {
    pub whole: Vec<Input>,
    /// The inputs of each run of new SSTables, ordered by their ranges and then by their first tokens.
    pub runs: Vec<Vec<Input>>,
}

/// The receiver's side of the decision.
pub(super) struct Receiver<'a> {
    pub table: &'a Table,
    pub sharding: Sharding,
    pub window: Window,
    /// The most SSTables over one token that a shard has now.
    pub overlap: usize,
    /// Whether all SSTables form one run, so that each piece of the merge has everything of its rows.
    pub joins_all: bool,
}

impl Inputs {
    /// The error is a source whose offer does not fit the request.
    pub fn of(piece: &Piece, offers: &BTreeMap<NodeId, Offer>, receiver: &Receiver<'_>) -> Result<Inputs, NodeId> {
        let agreed = Vec::from_iter(piece.ranges.iter().map(|range| {
            let seals = range.sources.iter().flat_map(|source| &offers[source].seals);
            let seals = seals.filter(|(span, _)| range.tokens.overlaps((*span).into())).map(|(_, seal)| *seal);
            seals.fold(receiver.table.lowest_seal_over(range.tokens), Seal::meet).agreed()
        }));
        let mut all = Vec::new();
        for (&source, offer) in offers {
            for sstable in &offer.sstables {
                let meta = sstable.entry.0[..].try_into().ok().and_then(SstableMeta::from_bytes);
                let meta = meta.filter(|meta| meta.table == piece.table).ok_or(source)?;
                let ranges = piece.ranges.iter().zip(&agreed);
                let ranges = ranges.filter(|(it, _)| it.sources.contains(&source) && it.tokens.overlaps(meta.tokens()));
                if ranges.clone().count() != sstable.extents.len() {
                    return Err(source);
                }
                for ((range, &agreed), extent) in ranges.zip(&sstable.extents) {
                    let is_sealed = agreed.zip(sstable.ceiling).is_some_and(|(agreed, ceiling)| agreed.covers(ceiling));
                    // All owners hold the same below the seal, so the first source stands for the others.
                    let mut covered_below = agreed.filter(|_| source != range.sources[0]);
                    if covered_below.is_some() && is_sealed {
                        continue;
                    }
                    if planted(Mutant::SealedValuesOfAllSources) {
                        covered_below = None;
                    }
                    let input =
                        Input { source, meta, tokens: range.tokens, extent: extent.clone(), covered_below, is_sealed };
                    // Data that other sources have too is merged, so that it is written once.
                    let is_alone = range.sources.len() == 1 || is_sealed;
                    let may_stay_whole = is_alone
                        && meta.bytes() >= piece.whole_bytes_min
                        && !may_have_records(piece, sstable)
                        && receiver.takes_whole(offer, sstable, &input);
                    let window = receiver.window.number_of(sstable.highest_timestamp.unwrap_or(Timestamp::MIN));
                    all.push((input, may_stay_whole, (window, is_sealed)));
                }
            }
        }
        // The new SSTables must not take a shard to the overlap at which it refuses writes.
        let room = limits::OVERLAP_MAX.saturating_sub(receiver.overlap).max(2);
        let runs_max = if receiver.joins_all { 1 } else { limits::RUNS_MAX.min(room / 2) };
        let (mut whole, mut groups) = (Vec::<Input>::new(), BTreeMap::<(i64, bool), Vec<Input>>::new());
        all.sort_by_key(|(input, ..)| Reverse(input.meta.bytes()));
        for (input, may_stay_whole, group) in all {
            let shard_of = |input: &Input| receiver.sharding.shard_of(input.meta.first);
            let meets =
                |it: &&Input| it.meta.tokens().overlaps(input.meta.tokens()) && shard_of(it) == shard_of(&input);
            if may_stay_whole && whole.iter().filter(meets).count() < room - runs_max {
                whole.push(input);
            } else {
                groups.entry(group).or_default().push(input);
            }
        }
        let groups = Vec::from_iter(groups.into_values());
        let mut runs = Vec::from_iter(groups.chunks(groups.len().div_ceil(runs_max).max(1)).map(<[_]>::concat));
        runs.iter_mut().for_each(|run| run.sort_by_key(|input| (input.tokens, input.meta.first)));
        Ok(Inputs { whole, runs })
    }

    /// An estimate of the disk space that the piece takes. The sources of one range mostly hold the same.
    pub fn stored_bytes(&self) -> u64 {
        let mut by_range = BTreeMap::<TokenSpan, BTreeMap<NodeId, u64>>::new();
        for input in self.whole.iter().chain(self.runs.iter().flatten()) {
            let bytes = by_range.entry(input.tokens).or_default().entry(input.source).or_default();
            *bytes = bytes.saturating_add(input.extent.end.saturating_sub(input.extent.start));
        }
        by_range.values().filter_map(|sources| sources.values().max()).fold(0, |sum, it| sum.saturating_add(*it))
    }
}

impl Receiver<'_> {
    fn takes_whole(&self, offer: &Offer, sstable: &OfferedSstable, Input { meta, tokens, .. }: &Input) -> bool {
        let is_in_one_shard = (offer.shards, offer.shard_bits) == (self.sharding.shards(), self.sharding.bits())
            || (offer.shards, self.sharding.shards()) == (1, 1);
        if planted(Mutant::FutureTombstoneCopied) {
            return sstable.can_be_copied && is_in_one_shard;
        }
        // Conditional writes that this node has taken during the move are dated after the open horizon. A purged tombstone
        // above that date would hide them (ADR 0077), and only a merge can look for one.
        let opened = self.table.lowest_seal_over(meta.tokens()).opened.map(|opened| opened.date);
        let may_hide =
            self.table.purge_horizons().highest(meta.tokens()).is_some() && sstable.highest_tombstone > opened;
        let is_within = tokens.contains(meta.first) && tokens.contains(meta.last);
        sstable.can_be_copied && is_within && is_in_one_shard && !may_hide && !self.joins_all
    }
}

/// Whether a healing must read the SSTable's rows for the records of their Idempotency-Keys.
fn may_have_records(piece: &Piece, sstable: &OfferedSstable) -> bool {
    if planted(Mutant::RecentSstableHealsWhole) {
        return false;
    }
    let Writes::Before { wall, .. } = piece.writes else { return false };
    sstable.highest_timestamp.is_some_and(|highest| idempotency::may_be_recorded(highest, wall))
}
