//! Reads and hashes this node's data. Both sides of a comparison use these functions, so equal data gives equal answers.

mod hashes;
mod storage;

pub use hashes::Prefix;

use crate::{closed::ClosedSet, limits, node::Node};
use futures::future::try_join_all;
use kula_lattice::{Digest, Partition, RowDigest, RowDigests, Slice};
use kula_schema::Table;
use kula_storage::{
    RangePage,
    engine::{IncompleteReads, Recent, sstable::TokenSpan},
};
use kula_types::{ClusteringKey, DecoratedKey, Horizon, Key, Timestamp, Token};
use kula_wire::verbs::repair::{Refused, Scope};
use std::ops::{Bound, ControlFlow};

/// One table of this node.
#[derive(Clone, Copy)]
pub struct Local<'a> {
    pub node: &'a Node,
    pub scope: Scope,
    pub incomplete: IncompleteReads,
    pub priority: Priority,
    /// Whether the reads check a copy of SSTables, which has kept `streaming.rate`. `repair.budget` does not count those.
    pub is_of_copy: bool,
    /// Whether reads include the purged tombstones that are still on disk.
    pub is_unpurged: bool,
    pub data: Data,
    /// The set that is read in place of the present data.
    pub closed: Option<&'a ClosedSet>,
}

/// The part of a table that is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    All,
    /// All but the data below the agreed seal. The hashes of ranges and of large chunks are those of a closed set.
    Unsealed,
    /// All of the present data but that below the agreed seal, and that with a timestamp before `since`.
    Recent {
        since: Option<Timestamp>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// The batch log is small, and no tombstone ripens unless it is listed in time. So the budget does not count it.
    Unmetered,
    /// Answers have deadlines, and incomplete ranges count for no read.
    Urgent,
    /// A round yields to clients until it falls behind.
    Round,
    /// An operator's repair, and one after missed writes, yield to clients.
    Requested,
    /// A pass of the schedule also yields to a round that is behind.
    Background,
}

/// The partitions after a position, through the token `last`.
#[derive(Clone, Debug)]
pub struct Keys {
    pub after: DecoratedKey,
    pub last: Token,
}

/// The beginning of `Keys`.
#[derive(Debug, Default)]
pub struct Listing {
    /// Ascending, each with its hash; None for a wide partition.
    pub keys: Vec<(DecoratedKey, Option<u128>)>,
    /// The partitions that were read for the hashes, in no order and perhaps past `through`. Empty in a peer's listing.
    pub partitions: Vec<(DecoratedKey, Partition)>,
    /// The last position that is covered, if more may follow.
    pub through: Option<DecoratedKey>,
}

/// The rows of a partition from a position up to but not including another.
#[derive(Clone, Debug)]
pub struct Rows {
    pub key: DecoratedKey,
    pub from: ClusteringKey,
    pub to: Option<ClusteringKey>,
}

/// The beginning of `Rows`, in normal form, with the partition's floor and its static row.
pub struct Part {
    pub partition: Partition,
    /// Start of the other rows; None if there are none.
    pub rest: Option<ClusteringKey>,
}

/// A page that storage has read.
struct Page {
    read: RangePage,
    /// Memory of the rows that storage read and left out, because they are sealed.
    purged_bytes: usize,
}

/// Bytes that may still be read for an answer.
pub struct Budget(pub usize);

impl Budget {
    pub const fn of_an_answer() -> Budget {
        Budget(limits::READ_BYTES_MAX)
    }

    pub const fn is_used_up(&self) -> bool {
        self.0 == 0
    }

    pub const fn spend(&mut self, bytes: usize) {
        self.0 = self.0.saturating_sub(bytes);
    }
}

impl Rows {
    pub fn all_of(key: DecoratedKey) -> Rows {
        Rows { key, from: ClusteringKey::default(), to: None }
    }

    /// These rows before `rest`, or all of them.
    pub fn before(&self, rest: Option<&ClusteringKey>) -> Rows {
        Rows { to: rest.or(self.to.as_ref()).cloned(), ..self.clone() }
    }

    /// The slice of these rows before `rest`, or all of them.
    pub fn slice_before(&self, rest: Option<&ClusteringKey>) -> Slice {
        let to = rest.or(self.to.as_ref()).cloned();
        Slice { from: Bound::Included(self.from.clone()), to: to.map_or(Bound::Unbounded, Bound::Excluded) }
    }

    /// Whether the position divides the rows into two ranges.
    pub fn is_inside(&self, position: &ClusteringKey) -> bool {
        *position > self.from && self.to.as_ref().is_none_or(|to| position < to)
    }
}

impl<'a> Local<'a> {
    /// All data of a table, for reads that are compared with nobody's.
    pub fn new(node: &'a Node, table: &Table) -> Self {
        let (ring_version, seal) = (node.ring().version, table.highest_seal());
        Local::within(node, Scope { ring_version, table: table.id, truncated: table.truncated, seal })
    }

    pub fn within(node: &'a Node, scope: Scope) -> Self {
        let (incomplete, priority) = (IncompleteReads::Refused, Priority::Urgent);
        Local {
            node,
            scope,
            incomplete,
            priority,
            is_of_copy: false,
            is_unpurged: false,
            data: Data::All,
            closed: None,
        }
    }

    /// The horizon below which data is left out.
    pub fn sealed(&self) -> Option<Horizon> {
        self.recent().map(|recent| recent.sealed)
    }

    /// The part of the data that storage reads; None for all.
    fn recent(&self) -> Option<Recent> {
        let since = match self.data {
            Data::All => return None,
            Data::Unsealed => None,
            Data::Recent { since } => since,
        };
        Some(Recent { sealed: self.scope.seal.agreed()?, since })
    }

    /// Whether the runs of a closed set stand for the chunks of these rows.
    pub fn has_runs(&self, rows: &Rows, chunk_bytes: u32) -> bool {
        self.data == Data::Unsealed && chunk_bytes > limits::CHUNK_BYTES_SMALL && rows.to.is_none()
    }

    /// The floor of the table's latest truncate.
    pub fn floor(&self) -> Option<Key> {
        self.scope.truncated.map(Key::delete_at)
    }

    /// The view for rows that differ. A purged tombstone that one replica still has would swallow every repair of a write
    /// that came after its grace, so whole rows have that tombstone too (ADR 0027).
    pub fn for_transfer(self, data: Data) -> Self {
        let takes_late_writes = self
            .node
            .schema()
            .table(self.scope.table)
            .is_some_and(|table| table.takes_timestamps() && self.scope.seal.sealed.is_some());
        Local { is_unpurged: takes_late_writes, data, ..self }
    }

    /// Passes the digests of the rows to `visit` in order, until it breaks. The floor and the static row come first, at the
    /// empty position.
    pub async fn walk_rows(
        &self,
        mut rows: Rows,
        mut visit: impl FnMut(RowDigest) -> ControlFlow<()>,
    ) -> Result<(), Refused> {
        let mut digests = RowDigests::new(self.floor());
        loop {
            let (Part { partition, rest }, sealed_bytes) =
                self.part_and_sealed_bytes(&rows, limits::WALK_PART_BYTES).await?;
            // Rows that were read and left out count for the budgets, without a digest.
            let left_out = (sealed_bytes > 0).then(|| RowDigest {
                position: rows.from.clone(),
                digest: Digest(0),
                bytes: sealed_bytes,
            });
            let head = partition.head_digest(self.floor()).filter(|_| rows.from.as_bytes().is_empty());
            let head = head.map(|digest| RowDigest { position: ClusteringKey::default(), digest, bytes: 0 });
            let mut all =
                head.into_iter().chain(left_out).chain(digests.next(&partition, &rows.slice_before(rest.as_ref())));
            let goes_on = all.try_for_each(&mut visit).is_continue();
            let Some(rest) = rest.filter(|_| goes_on) else { return Ok(()) };
            rows.from = rest;
        }
    }

    /// The keys and hashes of the first partitions: a page of each shard at most.
    pub async fn list(&self, keys: &Keys, budget: &mut Budget) -> Result<Listing, Refused> {
        let mut shards = self.node.sharding.shards_of(keys.after.token, keys.last);
        // The first partitions are most likely in this shard, so its page narrows the range for the others.
        shards.sort_by_key(|shard| *shard != self.node.sharding.shard_of(keys.after.token));
        let mut listing = Listing::default();
        for shard in shards {
            let last = listing.through.as_ref().map_or(keys.last, |through| through.token);
            let page = self.page(shard, keys.after.clone(), last).await?;
            let RangePage { rows, resume, rest } = page.read;
            budget.spend(page.purged_bytes);
            for (key, partition) in rows {
                let hashed = self.hash_whole(&partition);
                budget.spend(hashed.bytes);
                listing.keys.extend(hashed.of(&key).map(|hash| (key.clone(), Some(hash))));
                listing.partitions.push((key, partition));
            }
            listing.keys.extend(resume.clone().filter(|_| rest.is_some()).map(|wide| (wide, None)));
            listing.through = listing.through.take().into_iter().chain(resume).min();
        }
        listing.keys.retain(|(key, _)| listing.through.as_ref().is_none_or(|through| key <= through));
        listing.keys.sort_unstable();
        Ok(listing)
    }

    /// Whether a partition has one of these tokens. The shards are asked at once, because a round asks this of every table.
    pub async fn has_keys(&self, tokens: TokenSpan) -> Result<bool, Refused> {
        let in_shard = async |shard| {
            let mut after = Some(DecoratedKey::before(tokens.first));
            while let Some(position) = after {
                let page = self.page(shard, position, tokens.last).await?;
                after = page.read.resume.clone();
                if page.into_partitions().any(|(_, found)| found.is_none_or(|it| self.hash_whole(&it).sum.is_some())) {
                    return Ok(true);
                }
            }
            Ok::<_, Refused>(false)
        };
        let shards = self.node.sharding.shards_of(tokens.first, tokens.last);
        Ok(try_join_all(shards.into_iter().map(in_shard)).await?.contains(&true))
    }

    /// Whether anything of these tokens is below the horizon.
    pub async fn reaches_below(&self, tokens: TokenSpan, sealed: Horizon) -> Result<bool, Refused> {
        for shard in self.node.sharding.shards_of(tokens.first, tokens.last) {
            let mut next = Some((DecoratedKey::before(tokens.first), None));
            while let Some((after, within)) = next {
                let page = match within {
                    Some(from) => {
                        self.page_of_rows(&Rows { key: after, from, to: None }, limits::PAGE_BYTES).await?.read
                    }
                    None => self.page(shard, after, tokens.last).await?.read,
                };
                if page.rows.iter().any(|(_, partition)| partition.reaches_below(sealed)) {
                    return Ok(true);
                }
                next = page.resume.map(|after| (after, page.rest));
            }
        }
        Ok(false)
    }

    /// Passes every partition to `visit`, in normal form. For small tables with one row a key.
    pub async fn for_each_partition(&self, mut visit: impl FnMut(DecoratedKey, Partition)) -> Result<(), Refused> {
        for shard in 0..self.node.sharding.shards() {
            let mut after = Some(DecoratedKey::before(Token::MIN));
            while let Some(position) = after {
                let page = self.page(shard, position, Token::MAX).await?;
                after = page.read.resume.clone();
                for (key, partition) in page.into_partitions() {
                    let partition = match partition {
                        Some(partition) => partition.normal(None),
                        None => self.part(&Rows::all_of(key.clone())).await?.partition,
                    };
                    visit(key, partition);
                }
            }
        }
        Ok(())
    }

    /// The beginnings of the first ranges: at least one, and more until they take `bytes_max` of memory.
    pub async fn parts(&self, mut ranges: &[Rows], bytes_max: usize) -> Result<Vec<Part>, Refused> {
        let (mut parts, mut bytes, mut largest_bytes) = (Vec::new(), 0, None);
        let mut is_dense = true;
        while !ranges.is_empty() && bytes < bytes_max {
            // The sizes so far keep large rows from being read ahead in vain.
            let may_read_ahead = self.node.now.get() >= self.node.single_reads_until.get();
            let fitting =
                largest_bytes.filter(|_| may_read_ahead).map_or(1, |largest: usize| (bytes_max - bytes) / largest);
            let some = &ranges[..fitting.clamp(1, ranges.len())];
            let mut read = Vec::new();
            if is_dense && some.len() > limits::READS_AT_ONCE {
                read = self.parts_in_page(some).await;
                is_dense = read.len() >= limits::READS_AT_ONCE;
            }
            if read.is_empty() {
                read = try_join_all(some.iter().take(limits::READS_AT_ONCE).map(|rows| self.part(rows))).await?;
            }
            ranges = &ranges[read.len()..];
            for part in read {
                let part_bytes = bytes_in_memory(&part.partition);
                (bytes, largest_bytes) = (bytes + part_bytes, largest_bytes.max(Some(part_bytes)));
                if part_bytes > limits::ROWS_BYTES {
                    self.node.single_reads_until.set(self.node.now.get().after(limits::SINGLE_READS_FOR));
                }
                parts.push(part);
            }
        }
        Ok(parts)
    }

    /// The first ranges, as far as they are whole partitions within one page. Where most keys differ, that is one request to
    /// a shard in place of one for each key.
    async fn parts_in_page(&self, ranges: &[Rows]) -> Vec<Part> {
        let is_whole = |rows: &Rows| rows.from.as_bytes().is_empty() && rows.to.is_none();
        let shard_of = |rows: &Rows| self.node.sharding.shard_of(rows.key.token);
        let follows = |one: &Rows, next: &Rows| {
            is_whole(one) && is_whole(next) && one.key < next.key && shard_of(one) == shard_of(next)
        };
        let Some(run @ [first, .., last]) = ranges.chunk_by(follows).next() else { return Vec::new() };
        let after = DecoratedKey::before(first.key.token);
        // A failure may be that of a key in between, so single reads decide.
        let Ok(page) = self.page(shard_of(first), after, last.key.token).await else { return Vec::new() };
        let RangePage { rows: mut found, resume, rest } = page.read;
        let is_covered =
            |rows: &&Rows| resume.as_ref().is_none_or(|end| rows.key < *end || (rows.key == *end && rest.is_none()));
        let part = |rows: &Rows| {
            let at = found.binary_search_by(|(key, _)| key.cmp(&rows.key));
            let partition = at.map(|at| std::mem::take(&mut found[at].1)).unwrap_or_default();
            Part { partition: partition.normal(self.floor()), rest: None }
        };
        run.iter().take_while(is_covered).map(part).collect()
    }

    pub async fn part(&self, rows: &Rows) -> Result<Part, Refused> {
        Ok(self.part_and_sealed_bytes(rows, limits::PAGE_BYTES).await?.0)
    }

    async fn part_and_sealed_bytes(&self, rows: &Rows, bytes_max: usize) -> Result<(Part, usize), Refused> {
        let Page { read: mut page, purged_bytes } = self.page_of_rows(rows, bytes_max).await?;
        let rest = page.rest.filter(|rest| rows.is_inside(rest));
        let partition = page.rows.pop().map(|(_, partition)| partition).unwrap_or_default();
        let partition = partition.clip(&rows.slice_before(rest.as_ref())).normal(self.floor());
        Ok((Part { partition, rest }, self.sealed().map_or(0, |_| purged_bytes)))
    }
}

impl Page {
    /// The keys in order, each with its partition; None for a last one that is too wide for the page.
    fn into_partitions(self) -> impl Iterator<Item = (DecoratedKey, Option<Partition>)> {
        let RangePage { rows, resume, rest } = self.read;
        let wide = resume.filter(|_| rest.is_some()).map(|key| (key, None));
        rows.into_iter().map(|(key, partition)| (key, Some(partition))).chain(wide)
    }
}

fn bytes_in_memory(partition: &Partition) -> usize {
    size_of::<Partition>() + partition.heap_bytes()
}
