//! Reads a page of a token range: asks the shards that hold part of it, and merges their answers in token order.
//!
//! The token space is divided into slots, and each slot lies in one shard. So no partition comes from two shards, and
//! merging is sorting. The page is filled in rounds: the first round reads one slot, and each further round twice as
//! many, or 16 times after a round without rows. In a large table one shard therefore fills the page, and nothing is read
//! in vain; in a small table few rounds cover all slots. Memory is bounded: only one round is under way, with one request for each shard, and no shard
//! returns more than the page has room for.

use crate::{
    ReplicaError,
    machine::bodies_bytes_max,
    messages::{Response, ResponseReply},
    seal,
};
use kula_actor::{Lost, Reply};
use kula_schema::Schema;
use kula_storage::{
    RangePage, ReadRange, StorageError, StorageHandles,
    engine::Sharding,
    limits::{RANGE_BYTES_MAX, RANGE_PARTITIONS_MAX},
};
use kula_types::{DecoratedKey, TableId, Token};
use std::sync::{Arc, Mutex, PoisonError};

/// A request for a page that passed the replica's checks.
pub struct RangeOp {
    pub(crate) range: Range,
    /// The digests of `ReplicaOp::ReadRange`.
    pub(crate) seals: Option<Vec<u64>>,
    pub(crate) reply: ResponseReply,
}

impl RangeOp {
    /// Compares the seals once more when the page is complete, because a shard may get a seal between two rounds.
    #[must_use]
    pub fn checked_by(mut self, latest: impl FnOnce() -> Arc<Schema> + Send + 'static) -> RangeOp {
        let Some(seals) = self.seals.take() else { return self };
        let RangeOp { range, reply, .. } = self;
        let table = range.table;
        let reply = Reply::new(move |served: Result<Result<Response, ReplicaError>, Lost>| {
            let Ok(served) = served else { return };
            let unknown = latest().table(table).and_then(|table| seal::unknown_to_scan(table, &seals));
            reply.send(served.map(|page| unknown.map_or(page, Response::OtherSeals)));
        });
        RangeOp { range, seals: None, reply }
    }
}

/// Range and size limits of a page.
#[derive(Clone, Debug)]
pub(crate) struct Range {
    pub table: TableId,
    /// The page begins right after this key.
    pub after: DecoratedKey,
    /// Last token of the range.
    pub through: Token,
    pub partitions_max: usize,
    pub bytes_max: usize,
}

/// One round of requests. Each of the shards gets the same range.
#[derive(Debug)]
struct ShardRequests {
    shards: Vec<u16>,
    range: Range,
}

#[derive(Debug)]
enum Step {
    Wait,
    Ask(ShardRequests),
    Done(RangePage),
}

/// The page as far as it is gathered. Pure.
#[derive(Debug)]
struct Gather {
    sharding: Sharding,
    /// The part of the range that is still to be read. Invariant: `rows` has everything up to `after`.
    range: Range,
    rows: Vec<(DecoratedKey, kula_lattice::Partition)>,
    /// The current round: the number of slots of the next one, its last token, the number of outstanding answers, and
    /// the answers.
    slots: u64,
    through: Token,
    waiting: usize,
    pages: Vec<RangePage>,
}

impl Gather {
    fn new(sharding: Sharding, range: Range) -> Self {
        let (partitions_max, bytes_max) =
            (range.partitions_max.clamp(1, RANGE_PARTITIONS_MAX), range.bytes_max.min(RANGE_BYTES_MAX));
        let through = range.after.token;
        let range = Range { partitions_max, bytes_max, ..range };
        Gather { sharding, range, rows: Vec::new(), slots: 1, through, waiting: 0, pages: Vec::new() }
    }

    fn next_round(&mut self) -> Step {
        let (from, through) = (self.range.after.token, self.range.through);
        self.through = self.sharding.end_of(from, self.slots).min(through);
        self.slots = self.slots.saturating_mul(2);
        let shards = self.sharding.shards_of(from, self.through);
        if shards.is_empty() {
            // The range ends before it begins.
            return Step::Done(RangePage::default());
        }
        self.waiting = shards.len();
        Step::Ask(ShardRequests { shards, range: Range { through: self.through, ..self.range.clone() } })
    }

    fn take(&mut self, page: RangePage) -> Step {
        assert!(self.waiting > 0, "an answer for each question");
        self.waiting -= 1;
        self.pages.push(page);
        if self.waiting > 0 {
            return Step::Wait;
        }
        let pages = std::mem::take(&mut self.pages);
        let RangePage { rows, resume, rest } = merge(pages);
        if rows.is_empty() {
            self.slots = self.slots.saturating_mul(8);
        }
        for (key, mut partition) in rows {
            let bytes = key.key.as_bytes().len() + partition.heap_bytes();
            // The shards together may return more than the page has room for. The first partition always fits.
            if self.range.partitions_max == 0 || (bytes > self.range.bytes_max && !self.rows.is_empty()) {
                return Step::Done(self.so_far());
            }
            self.range.partitions_max -= 1;
            self.range.bytes_max = self.range.bytes_max.saturating_sub(bytes);
            self.range.after = key.clone();
            partition.outline(bodies_bytes_max());
            self.rows.push((key, partition));
        }
        if resume.is_some() {
            return Step::Done(RangePage { rest, ..self.page(resume) });
        }
        match self.through.0.checked_add(1) {
            Some(next) if self.through < self.range.through => {
                self.range.after = DecoratedKey::before(Token(next));
                let full = self.range.partitions_max == 0 || self.range.bytes_max == 0;
                if full { Step::Done(self.so_far()) } else { self.next_round() }
            }
            _ => Step::Done(self.page(None)),
        }
    }

    /// Ends the page after the last key that was taken.
    fn so_far(&mut self) -> RangePage {
        let reached = self.range.after.clone();
        self.page(Some(reached))
    }

    fn page(&mut self, resume: Option<DecoratedKey>) -> RangePage {
        RangePage { rows: std::mem::take(&mut self.rows), resume, rest: None }
    }

    fn has_rows(&self) -> bool {
        !self.rows.is_empty()
    }
}

/// Merges the pages of several shards. The result is complete only up to the lowest key at which a shard stopped.
fn merge(pages: Vec<RangePage>) -> RangePage {
    let resume = pages.iter().filter_map(|page| page.resume.clone()).min();
    let rest = pages.iter().find(|page| page.resume == resume).and_then(|page| page.rest.clone());
    let rows = pages.into_iter().flat_map(|page| page.rows);
    let mut rows: Vec<_> = rows.filter(|(key, _)| resume.as_ref().is_none_or(|end| key <= end)).collect();
    rows.sort_unstable_by(|(key, _), (other, _)| key.cmp(other));
    RangePage { rows, resume, rest }
}

/// A page that is being gathered. The thread that delivers the last answer of a round starts the next round.
struct Gathering {
    shards: Shards,
    /// The progress and the reply; None once the request is answered.
    state: Mutex<Option<(Gather, ResponseReply)>>,
}

/// Sends a request to a shard. A refusal comes through the request's reply.
pub type Shards = Arc<dyn Fn(u16, ReadRange) + Send + Sync>;

/// Gathers the page and answers the request.
pub(crate) fn begin(storage: &StorageHandles, op: RangeOp) {
    let (sharding, storage) = (storage.sharding(), storage.clone());
    let ask = move |shard: u16, question: ReadRange| {
        if let Err(back) = storage.shards[usize::from(shard)].try_tell(question) {
            back.message.refuse(&back.error);
        }
    };
    begin_over(sharding, Arc::new(ask), op);
}

/// Like `begin`, with any way to reach the shards. For simulations.
pub fn begin_over(sharding: Sharding, shards: Shards, RangeOp { range, reply, .. }: RangeOp) {
    let mut gather = Gather::new(sharding, range);
    match gather.next_round() {
        Step::Ask(round) => {
            let state = Mutex::new(Some((gather, reply)));
            ask(&Arc::new(Gathering { shards, state }), &round);
        }
        Step::Done(page) => reply.send(Ok(Response::Range(page))),
        Step::Wait => unreachable!("nothing was asked yet"),
    }
}

fn ask(gathering: &Arc<Gathering>, ShardRequests { shards, range }: &ShardRequests) {
    for shard in shards {
        let own = Arc::clone(gathering);
        let reply = Reply::new(move |answer| answered(&own, answer));
        let Range { table, after, through, partitions_max, bytes_max } = range.clone();
        let question = ReadRange { table, after, within: None, through, partitions_max, bytes_max, reply };
        (gathering.shards)(*shard, question);
    }
}

fn answered(gathering: &Arc<Gathering>, answer: Result<Result<RangePage, StorageError>, Lost>) {
    let mut state = gathering.state.lock().unwrap_or_else(PoisonError::into_inner);
    // The request was answered by an earlier refusal of this round.
    let Some((mut gather, reply)) = state.take() else { return };
    let step = match answer {
        Ok(Ok(page)) => gather.take(page),
        // The rows of earlier rounds are valid, so they are returned. The next page will meet the error again.
        Ok(Err(_)) if gather.has_rows() => Step::Done(gather.so_far()),
        Ok(Err(error)) => {
            drop(state);
            return reply.send(Err(error.into()));
        }
        // Returning drops the request's reply, which means *unknown*.
        Err(Lost) => return,
    };
    match step {
        Step::Done(page) => {
            drop(state);
            reply.send(Ok(Response::Range(page)));
        }
        Step::Wait => *state = Some((gather, reply)),
        Step::Ask(round) => {
            *state = Some((gather, reply));
            drop(state);
            ask(gathering, &round);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::{Cell, CellId, Partition};
    use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, PartitionKey, Timestamp};
    use std::collections::BTreeMap;

    /// A partition worth telling apart, of so many bytes.
    fn partition(number: u64, bytes: usize) -> Partition {
        let (at, dot) = (Timestamp::from_micros(1).unwrap(), Dot::new(Actor(number), 0, 1).unwrap());
        let cell = Cell::put(Key::of(at, dot), None, vec![7; bytes].into());
        Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell)
    }

    type Table = BTreeMap<DecoratedKey, Partition>;

    /// A shard's answer: its own part of the range, as storage pages it.
    fn shard(table: &Table, sharding: Sharding, shard: u16, range: &Range) -> RangePage {
        let behind = (std::ops::Bound::Excluded(range.after.clone()), std::ops::Bound::Unbounded);
        let (mut page, mut bytes) = (RangePage::default(), 0);
        for (key, partition) in table.range(behind) {
            if key.token > range.through {
                break;
            }
            if sharding.shard_of(key.token) != shard {
                continue;
            }
            bytes += key.key.as_bytes().len() + partition.heap_bytes();
            if page.rows.len() == range.partitions_max || (bytes > range.bytes_max && !page.rows.is_empty()) {
                page.resume = page.rows.last().map(|(key, _)| key.clone());
                break;
            }
            page.rows.push((key.clone(), partition.clone()));
        }
        page
    }

    /// One page, with the answers of each round in the order that `pick` chooses.
    fn page(table: &Table, sharding: Sharding, range: Range, pick: &mut impl FnMut(usize) -> usize) -> RangePage {
        let mut gather = Gather::new(sharding, range);
        let mut step = gather.next_round();
        let mut rounds = 0;
        loop {
            match step {
                Step::Done(page) => return page,
                Step::Wait => unreachable!("all answers were given"),
                Step::Ask(ShardRequests { mut shards, range }) => {
                    rounds += 1;
                    assert!(rounds <= 9, "rounds double");
                    step = Step::Wait;
                    while !shards.is_empty() {
                        let index = shards.swap_remove(pick(shards.len()));
                        assert!(matches!(step, Step::Wait), "only the last answer ends a round");
                        step = gather.take(shard(table, sharding, index, &range));
                    }
                }
            }
        }
    }

    fn small_table(keys: impl IntoIterator<Item = u64>) -> Table {
        let of = |key: u64| {
            // Some share a token; some lie at its ends.
            let token = match key % 7 {
                0 => Token::MAX,
                1 => Token(i64::MIN + 1),
                _ => Token((key / 2).wrapping_mul(0x9e37_79b9_7f4a_7c15).cast_signed()),
            };
            (DecoratedKey::new(token, PartitionKey::copy_from(&key.to_be_bytes())), partition(key, 10))
        };
        keys.into_iter().map(of).collect()
    }

    /// All pages of a range, one behind the other.
    fn walk(table: &Table, sharding: Sharding, whole: &Range, seed: u64) -> Vec<(DecoratedKey, Partition)> {
        let mut state = seed;
        let mut pick = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            usize::try_from(state >> 33).unwrap() % below
        };
        let (mut after, mut found) = (whole.after.clone(), Vec::new());
        for _ in 0..10_000 {
            let page = page(table, sharding, Range { after: after.clone(), ..whole.clone() }, &mut pick);
            assert!(page.rows.len() <= whole.partitions_max);
            let bytes: usize = page.rows.iter().map(|(key, of)| key.key.as_bytes().len() + of.heap_bytes()).sum();
            assert!(bytes <= whole.bytes_max || page.rows.len() == 1, "{bytes} bytes");
            found.extend(page.rows);
            let Some(resume) = page.resume else { return found };
            assert!(resume > after, "a page goes on");
            assert!(found.last().is_none_or(|(key, _)| *key <= resume));
            after = resume;
        }
        panic!("the pages come to no end");
    }

    #[test]
    fn any_split_over_shards_and_any_page_gives_the_same_rows() {
        let table = small_table(0..200);
        for (shards, bits) in [(1, 0), (1, 8), (3, 8), (8, 8), (64, 8)] {
            let sharding = Sharding::new(shards, bits).unwrap();
            for (partitions_max, bytes_max) in [(1, 1 << 20), (7, 1 << 20), (1_000, 1 << 20), (1_000, 1), (5, 900)] {
                let places = [
                    (Token::MIN, Token::MAX),
                    (Token(-5), Token(i64::MAX / 3)),
                    (Token(5), Token(4)),
                    (Token::MAX, Token::MAX),
                ];
                for (from, through) in places {
                    let after = DecoratedKey::before(from);
                    let range =
                        Range { table: TableId([1; 16]), after: after.clone(), through, partitions_max, bytes_max };
                    let found = walk(&table, sharding, &range, u64::from(shards) + 1);
                    let is_wanted = |(key, _): &(&DecoratedKey, &Partition)| **key > after && key.token <= through;
                    let wanted: Vec<_> =
                        table.iter().filter(is_wanted).map(|(key, of)| (key.clone(), of.clone())).collect();
                    assert_eq!(found, wanted, "{shards} shards, {partitions_max} partitions, {bytes_max} bytes");
                }
            }
        }
    }

    #[test]
    fn a_full_page_of_a_large_table_asks_one_shard_once() {
        let sharding = Sharding::new(8, 8).unwrap();
        let table = small_table(2..20_000);
        let after = DecoratedKey::before(Token::MIN);
        let range =
            Range { table: TableId([1; 16]), after, through: Token::MAX, partitions_max: 10, bytes_max: 1 << 20 };
        let mut gather = Gather::new(sharding, range);
        let Step::Ask(ShardRequests { shards, range }) = gather.next_round() else { panic!() };
        assert_eq!(shards.len(), 1);
        let Step::Done(page) = gather.take(shard(&table, sharding, shards[0], &range)) else { panic!() };
        assert_eq!((page.rows.len(), page.resume.is_some()), (10, true));
    }
}
