//! Chooses the SSTables to merge next. Pure.
//!
//! The strategy is Cassandra's UnifiedCompactionStrategy. The *density* of an SSTable is its size divided by the share
//! of the token range that it spans. The density determines the level: each level is `fanout` times as dense as the one
//! below. Once `threshold` SSTables of one level overlap, they are merged into the next level. The option `scaling`
//! trades cheap writes (`T8`: a merge waits for eight SSTables) for cheap reads (`L10`: one SSTable per token and
//! level, rewritten up to ten times).
//!
//! With the option `window`, an SSTable belongs to the time window of its highest timestamp, and only SSTables of one
//! window are merged. Once a window is over, its SSTables become one run. Late data is merged into that run only when
//! it amounts to a quarter of it, so that the run is not rewritten again and again. Windows are mixed only in a
//! table that has too many SSTables (`neighbours`).

use super::{
    extra::{InputSize, extra_bytes},
    neighbours::{self, Lifetime},
};
use crate::{engine::sstable::FileId, limits};
use kula_fault::AgeingMutant;
use kula_types::{TableId, TableSettings, Timestamp, Token, Window};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Number of SSTables that are merged at a time when a table has too many. A larger number would be cheaper, but
/// would mix more windows.
const NEIGHBOURS: usize = 4;

/// Properties of a live SSTable on which the plan depends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Candidate {
    pub file: FileId,
    pub table: TableId,
    /// Estimates for the part that no merge has used up.
    pub bytes: u64,
    pub partitions: u64,
    pub first: Token,
    pub last: Token,
    /// Highest timestamp in the SSTable; None if nothing in it has a timestamp.
    pub highest: Option<Timestamp>,
    pub lifetime: Lifetime,
}

/// SSTables to merge into one run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    pub table: TableId,
    /// Usually 2 to `limits::MERGE_INPUTS_MAX` files. A single file is rewritten by itself; the last merge of an
    /// operator's command may have more.
    pub inputs: Vec<FileId>,
    /// Sum of the inputs' `Candidate::bytes`, which is an upper bound for the output.
    pub bytes: u64,
}

/// Bounds of the next merge, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MergeBounds {
    /// Larger merges are not considered.
    pub input_bytes_max: u64,
    /// Disk space that the merge may take beside its inputs. A merge that would need more gets fewer inputs, but at least
    /// two.
    pub extra_bytes_max: u64,
}

impl MergeBounds {
    pub const ANY: MergeBounds = MergeBounds { input_bytes_max: u64::MAX, extra_bytes_max: u64::MAX };
}

/// The SSTables that are merged for their number, also if they do not overlap. The default merges none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SmallRule {
    /// Size below which an SSTable is small.
    pub bytes: u64,
    /// Small SSTables that each table may keep while its shard has too many.
    pub share: Option<usize>,
}

/// A possible merge.
struct Choice<'a> {
    /// Number of overlapping SSTables beyond the threshold: the urgency of the merge.
    past: usize,
    /// SSTables that share a token.
    crowd: Vec<&'a Candidate>,
    /// SSTables that may be merged along with the crowd.
    others: Vec<&'a Candidate>,
}

/// The most urgent merge; None if nowhere too many SSTables overlap. SSTables below `level_bytes` share one level,
/// because for tiny files the syncs cost more than the bytes.
pub fn plan(
    candidates: &[Candidate],
    level_bytes: u64,
    bounds: MergeBounds,
    settings: impl Fn(TableId) -> TableSettings,
) -> Option<Plan> {
    plans(candidates, level_bytes, SmallRule::default(), bounds, settings, |_| false).into_iter().next()
}

/// As `plan`: one merge for each table of the schema that needs one, the most urgent first. The SSTables of each
/// `round` have levels of their own, so that later seal rounds need not read their data again.
pub fn plans<R: Ord + Copy>(
    candidates: &[Candidate],
    level_bytes: u64,
    small: SmallRule,
    bounds: MergeBounds,
    settings: impl Fn(TableId) -> TableSettings,
    round: impl Fn(&Candidate) -> R,
) -> Vec<Plan> {
    let mut tables: BTreeMap<TableId, Vec<&Candidate>> = BTreeMap::new();
    for candidate in candidates {
        tables.entry(candidate.table).or_default().push(candidate);
    }
    let fits = |plan: &Plan| plan.bytes <= bounds.input_bytes_max;
    let (mut due, mut crowded) = (Vec::new(), Vec::new());
    for (table, candidates) in &tables {
        let choices = choices(candidates, level_bytes, settings(*table), &round).into_iter();
        // The cheaper of two equally urgent merges wins.
        let ranked = choices.map(|choice| ((choice.past, Reverse(density_of(&choice.crowd))), choice.plan(bounds)));
        match ranked.filter(|(_, plan)| fits(plan)).max_by_key(|(rank, _)| *rank) {
            Some(best) => due.push(best),
            None => {
                let (settings, medium_bytes) = (settings(*table), small.bytes * limits::MEDIUM_SSTABLE_FACTOR);
                let choice = overlapping_neighbours(candidates, settings, &round)
                    .or_else(|| many_small_ones(candidates, small.bytes, settings, &round))
                    .or_else(|| {
                        surplus_neighbours(candidates, medium_bytes, limits::MEDIUM_SSTABLES_MAX, settings, &round)
                    })
                    .or_else(|| surplus_neighbours(candidates, small.bytes, small.share?, settings, &round));
                crowded.extend(choice.map(|choice| choice.plan(bounds)));
            }
        }
    }
    due.sort_by_key(|(rank, _)| *rank);
    due.into_iter().rev().map(|(_, plan)| plan).chain(crowded.into_iter().filter(fits)).collect()
}

/// The largest set of SSTables that share a token.
pub(super) fn largest_crowd<'a>(candidates: &[&'a Candidate]) -> Vec<&'a Candidate> {
    best_crowd(candidates, 1, |_| true).map_or_else(Vec::new, |choice| choice.crowd)
}

/// Possible merges in one table of the schema.
fn choices<'a, R: Ord>(
    candidates: &[&'a Candidate],
    level_bytes: u64,
    settings: TableSettings,
    round: impl Fn(&Candidate) -> R,
) -> Vec<Choice<'a>> {
    let mut windows: BTreeMap<i64, Vec<&Candidate>> = BTreeMap::new();
    for candidate in candidates {
        windows.entry(window_of(candidate, settings)).or_default().push(candidate);
    }
    let newest = windows.last_key_value().map(|(window, _)| *window);
    let mut choices = Vec::new();
    for (window, candidates) in windows.into_iter().filter(|(_, candidates)| candidates.len() > 1) {
        if Some(window) != newest {
            let mut rounds: BTreeMap<R, Vec<&Candidate>> = BTreeMap::new();
            candidates.iter().for_each(|candidate| rounds.entry(round(candidate)).or_default().push(candidate));
            choices.extend(rounds.values().filter_map(|candidates| best_crowd(candidates, 2, is_worth_a_run)));
        }
        let mut levels: BTreeMap<(u32, R), Vec<&Candidate>> = BTreeMap::new();
        for candidate in candidates {
            let level = level(candidate, level_bytes, settings);
            levels.entry((level, round(candidate))).or_default().push(candidate);
        }
        let threshold = settings.scaling.threshold();
        choices.extend(levels.values().filter_map(|candidates| best_crowd(candidates, threshold, |_| true)));
    }
    choices
}

/// Whether the other SSTables together have at least a quarter of the densest one's density.
fn is_worth_a_run(crowd: &[&Candidate]) -> bool {
    let densest = crowd.iter().map(|table| density(table)).max().unwrap_or(0);
    (density_of(crowd) - densest) * 4 >= densest
}

/// The largest crowd that has at least `threshold` SSTables and for which `worth` holds.
fn best_crowd<'a>(
    candidates: &[&'a Candidate],
    threshold: usize,
    worth: impl Fn(&[&Candidate]) -> bool,
) -> Option<Choice<'a>> {
    let mut best: Vec<&Candidate> = Vec::new();
    each_crowd(candidates, |crowd| {
        if crowd.len() >= threshold && crowd.len() > best.len() && worth(crowd) {
            best = crowd.to_vec();
        }
    });
    let past = best.len().checked_sub(threshold)?;
    Some(Choice { past, crowd: best, others: candidates.to_vec() })
}

/// Calls `visit` for the first token of each SSTable, with all SSTables over that token. One of these sets is the
/// largest overlap.
fn each_crowd<'a>(candidates: &[&'a Candidate], mut visit: impl FnMut(&[&'a Candidate])) {
    let mut sorted = candidates.to_vec();
    sorted.sort_by_key(|table| (table.first, table.file));
    let mut crowd: Vec<&Candidate> = Vec::new();
    for starting in sorted.chunk_by(|one, other| one.first == other.first) {
        crowd.retain(|table| table.last >= starting[0].first);
        crowd.extend(starting);
        visit(&crowd);
    }
}

/// If more SSTables share a token than a read should ask, chooses some that are neighbours in time and density. This
/// bounds the overlap for any number of windows and levels. The newest window is not mixed with older ones.
fn overlapping_neighbours<'a, R: Ord + Copy>(
    candidates: &[&'a Candidate],
    settings: TableSettings,
    round: impl Fn(&Candidate) -> R,
) -> Option<Choice<'a>> {
    let four_levels = 4 * (settings.scaling.threshold() - 1);
    let max = match settings.window {
        Window::NONE => four_levels.clamp(overlap_max(candidates.iter().copied().copied()), limits::OVERLAP_MAX),
        _ => limits::OVERLAP_MAX,
    };
    let crowd = best_crowd(candidates, max + 1, |_| true)?.crowd;
    let place = neighbours::places(&crowd, settings);
    let order = |table: &Candidate| (place(table), round(table), density(table));
    let crowd = neighbours::choose(&crowd, NEIGHBOURS, order)?;
    let between = order(crowd[0])..=order(crowd[NEIGHBOURS - 1]);
    let others = candidates.iter().filter(|table| between.contains(&order(table))).copied().collect();
    Some(Choice { past: 0, crowd, others })
}

/// The SSTables of a table that may share a token with the default scaling. Each level of a large table adds two, because
/// a fixed bound would have its levels merged before they are full, and so more often the more there are.
pub fn overlap_max(candidates: impl Iterator<Item = Candidate>) -> usize {
    let densest = candidates.map(|candidate| density(&candidate)).max().unwrap_or(0);
    let levels = (densest / u128::from(limits::OVERLAP_GROWS_FROM)).checked_ilog(4).map_or(0, |levels| levels + 1);
    (limits::OVERLAP_MAX_DEFAULT + 2 * levels as usize).min(limits::OVERLAP_MAX)
}

/// If more than `max` SSTables are below `bytes`, chooses some that are neighbours in time and size. So the number of a
/// table's SSTables follows its data, and not the calendar.
fn surplus_neighbours<'a, R: Ord + Copy>(
    candidates: &[&'a Candidate],
    bytes: u64,
    max: usize,
    settings: TableSettings,
    round: impl Fn(&Candidate) -> R,
) -> Option<Choice<'a>> {
    if AgeingMutant::WindowsStayApart.is_planted() {
        return None;
    }
    let below = Vec::from_iter(candidates.iter().copied().filter(|candidate| candidate.bytes < bytes));
    let surplus = below.len().checked_sub(max + 1)?;
    // A backlog goes in larger steps.
    let count = (surplus / NEIGHBOURS).clamp(NEIGHBOURS, limits::MERGE_INPUTS_MAX).min(below.len());
    let place = neighbours::places(candidates, settings);
    let crowd = neighbours::choose(&below, count, |table| (place(table), round(table), table.bytes.into()))?;
    Some(Choice { past: 0, crowd, others: Vec::new() })
}

/// The small SSTables of a window and round that has too many. A quiet table flushes a few keys at a time, which seldom overlap.
fn many_small_ones<'a, R: Ord>(
    candidates: &[&'a Candidate],
    small_bytes: u64,
    settings: TableSettings,
    round: impl Fn(&Candidate) -> R,
) -> Option<Choice<'a>> {
    let mut windows: BTreeMap<(i64, R), Vec<&Candidate>> = BTreeMap::new();
    for candidate in candidates.iter().filter(|candidate| candidate.bytes < small_bytes) {
        windows.entry((window_of(candidate, settings), round(candidate))).or_default().push(candidate);
    }
    let max = limits::SMALL_SSTABLES_MAX.max(settings.scaling.threshold());
    let crowd = windows.into_values().find(|small| small.len() > max)?;
    Some(Choice { past: 0, crowd, others: Vec::new() })
}

impl Plan {
    pub(super) fn of(inputs: &[&Candidate]) -> Plan {
        let bytes = inputs.iter().map(|table| table.bytes).sum();
        Plan { table: inputs[0].table, inputs: inputs.iter().map(|table| table.file).collect(), bytes }
    }
}

impl Choice<'_> {
    /// SSTables within the token range of the crowd join the merge. Otherwise a wide SSTable would be rewritten once
    /// for each narrow one that it overlaps.
    fn plan(mut self, bounds: MergeBounds) -> Plan {
        self.crowd.sort_by_key(|table| (table.bytes, table.file));
        self.others.sort_by_key(|table| (table.first, table.file));
        let first = self.crowd.iter().map(|table| table.first).min();
        let last = self.crowd.iter().map(|table| table.last).max();
        let within = self.others.iter().filter(|table| Some(table.first) >= first && Some(table.last) <= last);
        let mut chosen = BTreeSet::new();
        let all = self.crowd.iter().chain(within).filter(|table| chosen.insert(table.file));
        let inputs: Vec<&Candidate> = all.take(limits::MERGE_INPUTS_MAX).copied().collect();
        Plan::of(inputs_that_fit(&inputs, bounds.extra_bytes_max))
    }
}

/// Whether a merge of these inputs fits into the extra disk space.
pub(super) fn fits_extra_bytes(inputs: &[&Candidate], extra_bytes_max: u64) -> bool {
    extra_bytes(inputs.iter().map(|input| InputSize::from(*input))) <= extra_bytes_max
}

/// The first inputs that fit together into the extra disk space, at least two.
pub(super) fn inputs_that_fit<'a, 'b>(inputs: &'b [&'a Candidate], extra_bytes_max: u64) -> &'b [&'a Candidate] {
    let fits = |count: &usize| fits_extra_bytes(&inputs[..*count], extra_bytes_max);
    let count = (3..=inputs.len()).take_while(fits).last().unwrap_or(2);
    &inputs[..count.min(inputs.len())]
}

pub(super) fn window_of(candidate: &Candidate, settings: TableSettings) -> i64 {
    settings.window.number_of(candidate.highest.unwrap_or(Timestamp::MIN))
}

fn density_of(candidates: &[&Candidate]) -> u128 {
    candidates.iter().map(|table| density(table)).sum()
}

/// Level of an SSTable: 0 up to a density of `fanout * level_bytes`, and one more each time the density grows by
/// `fanout`.
fn level(candidate: &Candidate, level_bytes: u64, settings: TableSettings) -> u32 {
    let fanout = u128::from(settings.scaling.fanout());
    let (density, mut level, mut next) = (density(candidate), 0, u128::from(level_bytes) * fanout);
    while density >= next {
        level += 1;
        next *= fanout;
    }
    level
}

/// Size that the SSTable would have if it covered the whole token range equally densely, in bytes.
fn density(candidate: &Candidate) -> u128 {
    over_all_tokens(candidate, candidate.bytes)
}

/// Scales `number`, a count or size of the SSTable, from its token span up to the whole token range.
pub(super) fn over_all_tokens(candidate: &Candidate, number: u64) -> u128 {
    let tokens = u128::from(candidate.last.0.abs_diff(candidate.first.0)) + 1;
    // On a large node many SSTables fit into one slot. Measured in slots, they would all share a level.
    if tokens <= 1 << (u64::BITS - limits::TOKEN_SLOT_BITS - 1) && candidate.partitions >= limits::SPAN_PARTITIONS_MIN {
        return (u128::from(number) << u64::BITS) / tokens;
    }
    let slots = slot_of(candidate.last) - slot_of(candidate.first) + 1;
    (u128::from(number) << limits::TOKEN_SLOT_BITS) / u128::from(slots)
}

/// Slot of a token. The token range is divided into 2^`TOKEN_SLOT_BITS` equal slots. Pieces of merges end at slot
/// boundaries, and the span of a wide SSTable is measured in slots.
pub(super) fn slot_of(token: Token) -> u64 {
    token.to_unsigned() >> (u64::BITS - limits::TOKEN_SLOT_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEVEL: u64 = 1_000;

    fn table(number: u8, bytes: u64, slots: std::ops::Range<u64>) -> Candidate {
        let token = |slot: u64| Token(i64::MIN.wrapping_add((slot << 56).cast_signed()));
        let last = Token(token(slots.end).0.wrapping_sub(1));
        let (file, table) = (FileId([number; 16]), TableId([7; 16]));
        Candidate {
            file,
            table,
            bytes,
            partitions: 0,
            first: token(slots.start),
            last,
            highest: None,
            lifetime: Lifetime::Unlimited,
        }
    }

    #[test]
    fn sealed_sstables_are_merged_only_with_each_other_on_every_level() {
        let inputs = |bytes, sealed: u8| {
            let candidates = [1, 2, 3, 4].map(|number| table(number, bytes, 0..256));
            let is_sealed = |candidate: &Candidate| candidate.file.0[0] <= sealed;
            let plans = plans(
                &candidates,
                1_000,
                SmallRule::default(),
                MergeBounds::ANY,
                |_| TableSettings::default(),
                is_sealed,
            );
            plans.first().map_or(0, |plan| plan.inputs.len())
        };
        assert_eq!([0, 3, 4].map(|sealed| inputs(1 << 20, sealed)), [4, 0, 4]);
        assert_eq!([0, 3, 4].map(|sealed| inputs(100, sealed)), [4, 0, 4]);
    }

    #[test]
    fn many_small_sstables_are_merged_although_none_overlaps_another() {
        let inputs = |count: u8, bytes| {
            let apart: Vec<_> = (0..count).map(|it| table(it, bytes, it.into()..u64::from(it) + 1)).collect();
            let plans = plans(
                &apart,
                LEVEL,
                SmallRule { bytes: 500, share: None },
                MergeBounds::ANY,
                |_| TableSettings::default(),
                |_| false,
            );
            plans.first().map_or(0, |plan| plan.inputs.len())
        };
        assert_eq!([inputs(4, 499), inputs(5, 499), inputs(5, 500)], [0, 5, 0]);
    }

    /// A table over all tokens whose newest data is of this hour.
    fn of_hour(number: u8, bytes: u64, hour: i64) -> Candidate {
        let highest = Timestamp::from_micros(hour * 3_600_000_000 + 1).ok();
        Candidate { highest, ..table(number, bytes, 0..256) }
    }

    fn chosen_with(candidates: &[Candidate], settings: TableSettings) -> Vec<u8> {
        let plan = plan(candidates, LEVEL, MergeBounds::ANY, |_| settings);
        plan.map_or(Vec::new(), |plan| plan.inputs.iter().map(|file| file.0[0]).collect())
    }

    fn chosen(candidates: &[Candidate], scaling: &str) -> Vec<u8> {
        chosen_with(candidates, TableSettings { scaling: scaling.parse().unwrap(), ..TableSettings::default() })
    }

    #[test]
    fn a_level_is_merged_when_as_many_tables_overlap_as_the_scaling_says() {
        let flushed: Vec<Candidate> = (1..=4).map(|number| table(number, LEVEL, 0..256)).collect();
        assert_eq!(chosen(&flushed[..3], "T4"), [0; 0]);
        assert_eq!(chosen(&flushed, "T4"), [1, 2, 3, 4]);
        assert_eq!(chosen(&flushed, "T8"), [0; 0]);
        assert_eq!(chosen(&flushed[..2], "L10"), [1, 2]);
    }

    #[test]
    fn tables_side_by_side_are_a_run_and_stay() {
        let run: Vec<Candidate> = (0..8)
            .map(|part| table(part + 1, 4 * LEVEL / 8, u64::from(part) * 32..u64::from(part) * 32 + 32))
            .collect();
        assert_eq!(chosen(&run, "L10"), [0; 0]);
        let crowded = [&run[..], &[table(9, LEVEL / 8, 32..64)]].concat();
        assert_eq!(chosen(&crowded, "L10"), [9, 2], "only where they overlap");
        let wide = [&run[..], &[table(9, LEVEL, 16..160)]].concat();
        assert_eq!(chosen(&wide, "L10"), [1, 9, 2, 3, 4, 5], "a wide table is rewritten once, not with each of them");
    }

    #[test]
    fn denser_tables_lie_on_higher_levels_and_the_fuller_level_comes_first() {
        let old: Vec<Candidate> = (1..=5).map(|number| table(number, 4 * LEVEL, 0..256)).collect();
        let new: Vec<Candidate> = (6..=9).map(|number| table(number, LEVEL, 0..256)).collect();
        assert_eq!(chosen(&[&old[..3], &new[..3]].concat(), "T4"), [0; 0], "levels do not mix");
        assert_eq!(chosen(&[&old[..4], &new[..]].concat(), "T4"), [6, 7, 8, 9], "the cheaper one of equals");
        assert_eq!(chosen(&[&old[..], &new[..]].concat(), "T4"), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_merge_that_is_too_large_gives_way_to_smaller_ones() {
        let old: Vec<Candidate> = (1..=5).map(|number| table(number, 4 * LEVEL, 0..256)).collect();
        let new: Vec<Candidate> = (6..=9).map(|number| table(number, LEVEL, 0..256)).collect();
        let all = [&old[..], &new[..]].concat();
        let inputs = |input_bytes_max| {
            let bounds = MergeBounds { input_bytes_max, ..MergeBounds::ANY };
            let plan = plan(&all, LEVEL, bounds, |_| TableSettings::default());
            plan.map(|plan| plan.inputs.iter().map(|file| file.0[0]).collect::<Vec<_>>())
        };
        assert_eq!(inputs(20 * LEVEL), Some(vec![1, 2, 3, 4, 5]));
        assert_eq!(inputs(20 * LEVEL - 1), Some(vec![6, 7, 8, 9]));
        assert_eq!(inputs(4 * LEVEL - 1), None);
    }

    #[test]
    fn a_merge_that_needs_too_much_extra_space_gets_fewer_inputs() {
        let wide: Vec<Candidate> = (1..=8).map(|number| table(number, LEVEL, 0..256)).collect();
        let inputs = |extra_bytes_max| {
            let bounds = MergeBounds { extra_bytes_max, ..MergeBounds::ANY };
            plan(&wide, LEVEL, bounds, |_| TableSettings::default()).unwrap().inputs.len()
        };
        assert_eq!((inputs(8 * LEVEL), inputs(8 * LEVEL - 1), inputs(3 * LEVEL)), (8, 7, 3));
        assert_eq!(inputs(0), 2, "two are always merged");
    }

    #[test]
    fn windows_stay_apart_and_one_that_is_over_becomes_one_run() {
        let settings = TableSettings { window: "1h".parse().unwrap(), ..TableSettings::default() };
        let chosen = |tables: &[Candidate]| chosen_with(tables, settings);
        let apart: Vec<Candidate> = (1..=8).map(|number| of_hour(number, LEVEL, number.into())).collect();
        assert_eq!(chosen(&apart), [0; 0], "each window is one run");
        let newest = [of_hour(9, LEVEL, 8), of_hour(10, LEVEL, 8)];
        assert_eq!(chosen(&[&apart[..], &newest].concat()), [0; 0], "the newest follows the scaling");
        let newest = [&newest[..], &[of_hour(11, LEVEL, 8)]].concat();
        assert_eq!(chosen(&[&apart[..], &newest].concat()), [8, 9, 10, 11]);
        assert_eq!(chosen(&[&apart[..], &[of_hour(9, LEVEL, 3)]].concat()), [3, 9]);
        let late = [&apart[..], &[of_hour(9, LEVEL / 8, 3)]].concat();
        assert_eq!(chosen(&late), [0; 0], "a little late data does not rewrite the run");
    }

    #[test]
    fn past_the_bound_of_a_read_the_smallest_neighbours_in_time_are_merged() {
        let settings = TableSettings { window: "1h".parse().unwrap(), ..TableSettings::default() };
        let bytes = |hour| if (11..=14).contains(&hour) { LEVEL / 2 } else { LEVEL };
        let hours: Vec<Candidate> = (1..=29).map(|hour| of_hour(hour, bytes(hour), hour.into())).collect();
        assert_eq!(chosen_with(&hours[1..], settings), [0; 0]);
        assert_eq!(chosen_with(&hours, settings), [11, 12, 13, 14]);
    }
}
