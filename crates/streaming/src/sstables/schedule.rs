//! Decides which data of a transfer moves as SSTables, cuts that into pieces, and starts them. Pure.
//!
//! The sources are asked for their sizes once for all ring partitions that have begun to move. A piece may cover many of
//! these, so that a small node gets few and large SSTables. When a partition's pieces are done, `Intake` fetches the rest
//! of it as rows.

use super::{Control, Failure, Piece, PieceRules, SourcedRange, Writes, divide};
use crate::{
    arrived::{CopiedTokens, Part},
    intake::{Effect, Ticket},
    limits,
};
use kula_placement::Ring;
use kula_types::{Mono, NodeId, TableId, TokenSet, TokenSpan};
use kula_wire::verbs::{
    sstables::{AskSizes, Sizes},
    streaming::Fetch,
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

#[derive(Default)]
pub(crate) struct Schedule {
    partitions: BTreeMap<u32, Moving>,
    sizing: Option<Sizing>,
    queued: VecDeque<Planned>,
    running: BTreeMap<Ticket, Running>,
    /// Numbers of this schedule's tickets, which never meet those of pages.
    tickets: u64,
}

/// A ring partition in `Phase::Both`.
struct Moving {
    since: u64,
    stage: Stage,
    copied: BTreeMap<TableId, TokenSet>,
    /// Tables that the present sources cannot give as SSTables.
    by_rows: BTreeSet<TableId>,
    /// As in `Copying`.
    faulty: Vec<NodeId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Unplanned {
        until: Mono,
    },
    Sizing,
    /// With `retry` the partition is planned again once its other pieces have ended.
    Copying {
        retry: Option<Mono>,
    },
    Rows,
}

/// The range of a keyspace within one ring partition.
#[derive(Clone)]
struct Range {
    partition: u32,
    since: u64,
    keyspace: String,
    sourced: SourcedRange,
}

struct Sizing {
    ranges: Vec<Range>,
    /// The unanswered sources, with the indexes in `ranges` of what they were asked.
    asked: BTreeMap<Ticket, (NodeId, Vec<usize>)>,
    /// The most that a source has of each table, by the index in `ranges`.
    bytes: BTreeMap<TableId, BTreeMap<usize, u64>>,
}

struct Planned {
    table: TableId,
    /// Ascending.
    ranges: Vec<Range>,
}

/// A piece that is being copied, or compared with a second owner after that.
struct Running {
    planned: Planned,
    piece: Piece,
    control: Arc<Control>,
    /// The time at which the comparison begins or is repeated; None while the piece waits for an answer.
    compares_at: Option<Mono>,
}

impl Moving {
    fn new(since: u64) -> Moving {
        let (copied, by_rows, faulty) = Default::default();
        Moving { since, stage: Stage::Unplanned { until: Mono::default() }, copied, by_rows, faulty }
    }
}

impl Schedule {
    /// Goes on from a checkpoint. `take_wanted` must follow.
    pub fn resume(copied: Vec<CopiedTokens>) -> Schedule {
        let mut schedule = Schedule::default();
        for CopiedTokens { partition, since, table, tokens } in copied {
            schedule.partitions.entry(partition).or_insert_with(|| Moving::new(since)).copied.insert(table, tokens);
        }
        schedule
    }

    pub fn checkpoint(&self) -> Vec<CopiedTokens> {
        let of = |(&partition, moving): (&u32, &Moving)| {
            let since = moving.since;
            moving.copied.clone().into_iter().map(move |(table, tokens)| CopiedTokens {
                partition,
                since,
                table,
                tokens,
            })
        };
        self.partitions.iter().flat_map(of).collect()
    }

    /// Takes the partitions that this node has yet to get, each with its `since`, and gives up the pieces of all others.
    pub fn take_wanted(&mut self, wanted: &BTreeMap<u32, u64>, is_paused: bool) {
        self.partitions.retain(|partition, moving| wanted.get(partition) == Some(&moving.since));
        for (partition, since) in wanted {
            self.partitions.entry(*partition).or_insert_with(|| Moving::new(*since));
        }
        let is_over =
            |it: &Planned| is_paused || it.ranges.iter().any(|it| wanted.get(&it.partition) != Some(&it.since));
        self.running.values().filter(|it| is_over(&it.planned)).for_each(|it| it.control.cancel());
        let (over, queued): (VecDeque<_>, _) = self.queued.drain(..).partition(is_over);
        self.queued = queued;
        over.iter().for_each(|planned| self.retry(planned, Mono::default()));
        self.end_copying();
    }

    /// Whether the rest of a partition may be fetched as rows.
    pub fn is_ready(&self, partition: u32) -> bool {
        self.partitions.get(&partition).is_none_or(|moving| moving.stage == Stage::Rows)
    }

    /// Notes that a partition's rows are being fetched, as after a restart.
    pub fn set_ready(&mut self, partition: u32) {
        self.partitions.entry(partition).and_modify(|moving| moving.stage = Stage::Rows);
    }

    pub fn forget(&mut self, partition: u32) {
        self.partitions.remove(&partition);
    }

    pub fn faulty(&self, partition: u32) -> &[NodeId] {
        self.partitions.get(&partition).map_or(&[], |moving| &moving.faulty)
    }

    /// Plans a partition again, without these sources. Returns false if its data moves as rows alone.
    pub fn avoid(&mut self, partition: u32, faulty: &[NodeId]) -> bool {
        let Some(moving) = self.partitions.get_mut(&partition) else { return false };
        *moving =
            Moving { copied: std::mem::take(&mut moving.copied), faulty: faulty.to_vec(), ..Moving::new(moving.since) };
        true
    }

    /// The tables of which no rows are needed in the range of a request.
    pub fn copied_tables(&self, partition: u32, fetch: &Fetch) -> Vec<TableId> {
        let copied = self.partitions.get(&partition).into_iter().flat_map(|moving| &moving.copied);
        let span = TokenSpan { first: fetch.first, last: fetch.last };
        copied.filter(|(_, tokens)| tokens.covers(span)).map(|(table, _)| *table).collect()
    }

    /// Bytes that the running pieces have received.
    pub fn running_bytes(&self) -> u64 {
        self.running.values().map(|it| it.control.received_bytes()).sum()
    }

    /// The partitions that should be planned now. None while the threads have work, so that the next pieces are large.
    pub fn unplanned(&self, now: Mono, rules: PieceRules) -> Vec<u32> {
        let has_work = self.sizing.is_some() || !self.queued.is_empty() || self.running.len() >= rules.threads;
        let is_due = |moving: &Moving| !has_work && matches!(moving.stage, Stage::Unplanned { until } if until <= now);
        self.partitions.iter().filter(|(_, moving)| is_due(moving)).map(|(partition, _)| *partition).collect()
    }

    /// Asks the sources of these partitions for their sizes.
    pub fn ask_sizes(&mut self, due: Vec<(u32, VecDeque<Part>)>, rules: PieceRules, effects: &mut Vec<Effect>) {
        let mut sources = BTreeMap::<(TokenSpan, String, u32, u64), Vec<NodeId>>::new();
        for (partition, parts) in due {
            self.partitions.entry(partition).and_modify(|moving| moving.stage = Stage::Sizing);
            for Part { source, fetch: Fetch { since, keyspace, first, last, .. }, .. } in parts {
                let known = sources.entry((TokenSpan { first, last }, keyspace, partition, since)).or_default();
                known.extend(Some(source).filter(|source| !known.contains(source)));
            }
        }
        let ranges = Vec::from_iter(sources.into_iter().map(|((tokens, keyspace, partition, since), sources)| Range {
            partition,
            since,
            keyspace,
            sourced: SourcedRange { tokens, sources },
        }));
        let mut by_source = BTreeMap::<NodeId, Vec<usize>>::new();
        for (index, range) in ranges.iter().enumerate() {
            range.sourced.sources.iter().for_each(|source| by_source.entry(*source).or_default().push(index));
        }
        let mut asked = BTreeMap::new();
        for (from, indexes) in by_source {
            let of_source = indexes.iter().map(|at| (ranges[*at].keyspace.clone(), ranges[*at].sourced.tokens.into()));
            let (ticket, ask) =
                (self.ticket(), AskSizes { ranges: of_source.collect(), bytes_min: rules.sstables_from });
            effects.push(Effect::AskSizes { ticket, from, ask });
            asked.insert(ticket, (from, indexes));
        }
        self.sizing = Some(Sizing { ranges, asked, bytes: BTreeMap::new() });
        self.plan(rules);
    }

    /// Takes a source's answer. Returns that source if it has given none.
    pub fn sized(&mut self, now: Mono, ticket: Ticket, sizes: Option<Sizes>, rules: PieceRules) -> Option<NodeId> {
        let sizing = self.sizing.as_mut()?;
        let (source, indexes) = sizing.asked.remove(&ticket)?;
        for table in sizes.iter().flat_map(|sizes| &sizes.tables) {
            for (at, bytes) in table.ranges.iter().filter_map(|(at, bytes)| Some((indexes.get(*at as usize)?, bytes))) {
                let most = sizing.bytes.entry(table.table).or_default().entry(*at).or_default();
                *most = (*bytes).max(*most);
            }
        }
        for range in indexes.iter().map(|at| &sizing.ranges[*at]).filter(|_| sizes.is_none()) {
            let moving = self.partitions.get_mut(&range.partition).filter(|moving| moving.stage == Stage::Sizing);
            moving.into_iter().for_each(|moving| moving.stage = Stage::Unplanned { until: now.after(limits::RETRY) });
        }
        self.plan(rules);
        sizes.is_none().then_some(source)
    }

    /// Queues the pieces, once all sources have answered.
    fn plan(&mut self, rules: PieceRules) {
        let Some(Sizing { ranges, bytes, .. }) = self.sizing.take_if(|sizing| sizing.asked.is_empty()) else { return };
        for (table, sizes) in bytes {
            let mut left = Vec::new();
            for (range, bytes) in sizes.into_iter().map(|(at, bytes)| (&ranges[at], bytes)) {
                let is_due = |it: &&Moving| it.stage == Stage::Sizing && !it.by_rows.contains(&table);
                let Some(moving) = self.partitions.get(&range.partition).filter(is_due) else { continue };
                let all = range.sourced.tokens;
                let missing = TokenSet::from(all).without(&moving.copied.get(&table).cloned().unwrap_or_default());
                left.extend(missing.spans().iter().map(|tokens| (*tokens, all.share(bytes, *tokens), range)));
            }
            let narrowed = |(tokens, range): (TokenSpan, &Range)| Range {
                sourced: SourcedRange { tokens, sources: range.sourced.sources.clone() },
                ..range.clone()
            };
            let pieces = divide(left, rules).into_iter();
            self.queued
                .extend(pieces.map(|ranges| Planned { table, ranges: ranges.into_iter().map(narrowed).collect() }));
        }
        let sized = self.partitions.values_mut().filter(|moving| moving.stage == Stage::Sizing);
        sized.for_each(|moving| moving.stage = Stage::Copying { retry: None });
        self.end_copying();
    }

    pub fn start_pieces(&mut self, ring: &Ring, rules: PieceRules, effects: &mut Vec<Effect>) {
        while self.running.len() < rules.threads
            && let Some(planned) = self.queued.pop_front()
        {
            let piece = Piece {
                table: planned.table,
                ring_version: ring.version,
                writes: Writes::OfRingsBefore(planned.ranges.iter().map(|range| range.since).max().unwrap_or(0)),
                ranges: joined(planned.ranges.iter().map(|range| range.sourced.clone())),
                whole_bytes_min: rules.whole_bytes_min(),
            };
            let (ticket, control) = (self.ticket(), Arc::<Control>::default());
            effects.push(Effect::Copy { ticket, piece: piece.clone(), control: control.clone() });
            self.running.insert(ticket, Running { planned, piece, control, compares_at: None });
        }
    }

    /// Plans the comparison of an adopted piece with a second owner. Returns false if it needs none.
    pub fn compare_at(&mut self, at: Mono, ticket: Ticket) -> bool {
        let running = self.running.get_mut(&ticket).filter(|it| !it.piece.read_alone().is_empty());
        running.map(|running| running.compares_at = Some(at)).is_some()
    }

    /// Starts the comparisons that are due. A cancelled piece ends without one, and is copied again if it is still wanted.
    pub fn start_comparisons(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let mut cancelled = Vec::new();
        for (&ticket, Running { piece, control, compares_at, .. }) in &mut self.running {
            match compares_at.take_if(|at| *at <= now) {
                Some(_) if control.is_cancelled() => cancelled.push(ticket),
                Some(_) => effects.push(Effect::Compare { ticket, piece: piece.clone(), control: control.clone() }),
                None => {}
            }
        }
        cancelled.into_iter().for_each(|ticket| _ = self.ended(now, ticket, Some(&Failure::silent())));
    }

    /// Takes the end of a piece. Returns the bytes that it has received.
    pub fn ended(&mut self, now: Mono, ticket: Ticket, failure: Option<&Failure>) -> u64 {
        let Some(Running { planned, control, .. }) = self.running.remove(&ticket) else { return 0 };
        match failure {
            None => {
                for range in &planned.ranges {
                    let Some(moving) = self.moving_of(range) else { continue };
                    let copied = moving.copied.entry(planned.table).or_default();
                    *copied = copied.union(&range.sourced.tokens.into());
                }
            }
            Some(Failure::NeedsRows(tokens)) => {
                // A source that names none of the piece's tokens must not cause a loop.
                let names_none = planned.ranges.iter().all(|range| !tokens.overlaps(range.sourced.tokens));
                for range in planned.ranges.iter().filter(|range| names_none || tokens.overlaps(range.sourced.tokens)) {
                    self.moving_of(range).into_iter().for_each(|moving| _ = moving.by_rows.insert(planned.table));
                }
                self.retry(&planned, now);
            }
            Some(Failure::Later(cause)) if cause.is_empty() => self.retry(&planned, now.after(limits::RETRY)),
            Some(Failure::Later(_) | Failure::Unanswered(_) | Failure::Disk(_)) => {
                self.retry(&planned, now.after(limits::PIECE_RETRY))
            }
        }
        self.end_copying();
        control.received_bytes()
    }

    fn retry(&mut self, planned: &Planned, at: Mono) {
        for range in &planned.ranges {
            self.moving_of(range).into_iter().for_each(|moving| moving.stage = Stage::Copying { retry: Some(at) });
        }
    }

    /// Moves the partitions on that have no piece left.
    fn end_copying(&mut self) {
        let planned = self.queued.iter().chain(self.running.values().map(|it| &it.planned));
        let busy = BTreeSet::from_iter(planned.flat_map(|it| &it.ranges).map(|range| (range.partition, range.since)));
        for (_, moving) in self.partitions.iter_mut().filter(|(partition, it)| !busy.contains(&(**partition, it.since)))
        {
            if let Stage::Copying { retry } = moving.stage {
                moving.stage = retry.map_or(Stage::Rows, |until| Stage::Unplanned { until });
            }
        }
    }

    fn moving_of(&mut self, range: &Range) -> Option<&mut Moving> {
        self.partitions.get_mut(&range.partition).filter(|moving| moving.since == range.since)
    }

    fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }
}

impl Drop for Schedule {
    fn drop(&mut self) {
        self.running.values().for_each(|it| it.control.cancel());
    }
}

/// Joins neighbours with the same sources, so that an SSTable over both can be copied whole.
fn joined(ranges: impl Iterator<Item = SourcedRange>) -> Vec<SourcedRange> {
    let mut joined: Vec<SourcedRange> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last)
                if last.sources == range.sources && last.tokens.last.0.checked_add(1) == Some(range.tokens.first.0) =>
            {
                last.tokens.last = range.tokens.last;
            }
            Some(_) | None => joined.push(range),
        }
    }
    joined
}
