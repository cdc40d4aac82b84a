//! How far a scan reads ahead: over as many tokens as will fill its page, judging by the answers so far.
//!
//! A wrong estimate costs requests, or rows that are read in vain. It never changes a result.

use super::{
    layout::Layout,
    page::{Entry, Mark},
};
use crate::limits;
use kula_types::Token;

/// The tokens whose owners are asked now.
pub(super) struct Window {
    pub from: Mark,
    pub through: Token,
    pub kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// One run, whose owners are first asked for the whole rest of the scan. In a large table their pages end within the run.
    /// In a small one they tell all that they have, and are not asked again.
    Probe { count_max: usize },
    /// Each node is asked once, for the whole window.
    ByNode,
    /// Each run is asked for by itself, so that no row is sent more often than the level needs.
    ByRun,
}

impl Window {
    /// The partitions and bytes to ask a node for, if the page needs `wanted` partitions and the request ends at `through`.
    pub fn page_size(&self, layout: &Layout, node: usize, through: Token, wanted: usize) -> (usize, usize) {
        match self.kind {
            Kind::Probe { count_max } if through > self.through => {
                let count = wanted.min(count_max);
                (count, (count * limits::SCAN_PROBE_ROW_BYTES).min(limits::SCAN_BYTES_MAX))
            }
            Kind::Probe { .. } | Kind::ByNode | Kind::ByRun => (wanted, self.bytes_max(layout, node)),
        }
    }

    /// The bytes to ask a node for: four times its part of a full window, so that few pages end early.
    fn bytes_max(&self, layout: &Layout, node: usize) -> usize {
        let all = 4 * limits::SCAN_BYTES_MAX;
        let of_run = all / layout.count_runs(self.from.token(), self.through);
        let share = if self.kind == Kind::ByNode { layout.share(node, all as u128) } else { 0 };
        usize::try_from(share).unwrap_or(all).max(of_run).min(limits::SCAN_BYTES_MAX)
    }
}

/// The room that is left in the client's page.
#[derive(Clone, Copy)]
pub(super) struct Room {
    pub rows: usize,
    pub bytes: usize,
}

/// The sums over all answers of a scan, in which each copy counts.
#[derive(Default)]
pub(super) struct Density {
    tokens: u128,
    partitions: u128,
    rows: u128,
    bytes: u128,
    /// The rows that were offered to the page, and those that it took. Most others are deleted.
    offered: u128,
    taken: u128,
    has_probed: bool,
}

impl Density {
    /// Records that a node has found `entries` in a span of which it owns `tokens` tokens.
    pub fn note_answer(&mut self, tokens: u128, entries: &[Entry]) {
        self.tokens += tokens;
        self.partitions += entries.chunk_by(|one, other| one.id.token == other.id.token).count() as u128;
        for Entry { id, partition, is_apart } in entries {
            let bytes = if *is_apart { limits::ROWS_PAGE_BYTES_MAX } else { partition.heap_bytes() };
            self.rows += partition.rows.len().max(1) as u128;
            self.bytes += (id.key.as_bytes().len() + bytes) as u128;
        }
    }

    pub fn note_offer(&mut self, offered: usize, taken: usize) {
        self.offered += offered.max(1) as u128;
        self.taken += taken as u128;
    }

    /// The window that begins at `from`, in a scan that ends with the token `last`.
    pub fn window(
        &mut self,
        layout: &Layout,
        (from, last): (Mark, Token),
        room: Room,
        is_up: &dyn Fn(usize) -> bool,
    ) -> Window {
        let start = from.token();
        let end_of_run = layout.end_of_runs(start, 1).min(last);
        if !self.has_probed && self.partitions < limits::SCAN_SAMPLE_MIN as u128 {
            let kind = match self.tokens {
                0 if from == Mark::before(start) => Kind::Probe { count_max: usize::MAX },
                // A scan that goes on after a key has filled a page before, so one run may well tell enough.
                0 => Kind::ByRun,
                _ => Kind::Probe { count_max: limits::SCAN_SAMPLE_MIN },
            };
            self.has_probed = kind != Kind::ByRun;
            return Window { from, through: end_of_run, kind };
        }
        let through = Token(start.0.saturating_add_unsigned(self.tokens_to_fill(room))).clamp(end_of_run, last);
        if through > end_of_run && self.is_cheaper_by_node(layout, start, through, is_up) {
            return Window { from, through, kind: Kind::ByNode };
        }
        Window { from, through: through.min(layout.end_of_runs(start, limits::SCAN_RUNS_MAX)), kind: Kind::ByRun }
    }

    fn tokens_to_fill(&self, room: Room) -> u64 {
        if self.partitions == 0 {
            return u64::MAX;
        }
        let stored = |wanted: usize| {
            (wanted as u128 * (self.offered + 1) / (self.taken + 1)).min(limits::SCAN_BYTES_MAX as u128)
        };
        let partitions = |wanted: usize, seen: u128| (stored(wanted) * self.partitions).div_ceil(seen.max(1));
        let wanted = partitions(room.rows, self.rows).min(partitions(room.bytes, self.bytes));
        // Tokens are random, so the number of partitions in a window varies by its square root.
        u64::try_from((wanted + 2 * wanted.isqrt() + 2) * self.tokens / self.partitions).unwrap_or(u64::MAX)
    }

    /// A node that is asked for a whole window also sends the runs that have enough other owners. The requests that this
    /// saves must be worth those rows.
    fn is_cheaper_by_node(&self, layout: &Layout, from: Token, through: Token, is_up: &dyn Fn(usize) -> bool) -> bool {
        let expected = |seen: u128, tokens: u128| seen.saturating_mul(tokens) / self.tokens.max(1);
        if expected(self.partitions, through.0.abs_diff(from.0).into()) < layout.count_runs(from, through) as u128 {
            return true;
        }
        let mut is_asked = vec![false; layout.nodes.len()];
        for demand in layout.groups(from, through).flat_map(|(_, group)| &group.demands) {
            let mut owners = demand.owners.clone();
            owners.sort_by_key(|owner| !is_asked[*owner]);
            owners.into_iter().filter(|owner| is_up(*owner)).take(demand.need).for_each(|owner| is_asked[owner] = true);
        }
        let (mut surplus_tokens, mut requests) = (0, 0);
        for (tokens, group) in layout.runs(from, through) {
            let asked = group.owners.iter().filter(|owner| is_asked[**owner]).count();
            let need = asked.min(group.demands.iter().map(|demand| demand.need).sum());
            surplus_tokens += tokens * (asked - need) as u128;
            requests += need;
        }
        let saved = requests.saturating_sub(is_asked.iter().filter(|is_asked| **is_asked).count());
        expected(self.bytes, surplus_tokens) <= (saved * limits::SCAN_REQUEST_BYTES) as u128
    }
}
