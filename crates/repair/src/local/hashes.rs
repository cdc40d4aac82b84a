//! The hashes of partitions and of ranges of tokens, from the shards' trees as far as those know them.

use super::{Budget, Data, Local, Rows, bytes_in_memory};
use crate::{
    closed,
    effect::Effect,
    leaves::{self, Cutter},
    limits,
};
use futures::future::try_join_all;
use kula_actor::Reply;
use kula_lattice::{Partition, RowDigest, RowDigests, Slice};
use kula_storage::{
    ClosedRequest, RepairRequest, UnsealedRequest,
    engine::{HashTerms, Hashed, HashedPage, RangeHash, TreeRead, TreeStep},
};
use kula_types::{ClusteringKey, DecoratedKey, Token, TokenSpan};
use kula_wire::verbs::repair::{Refused, Scope};
use std::ops::ControlFlow;

/// The partitions of a shard from some token through `last`.
pub struct HashedPrefix {
    pub last: Token,
    /// The partitions in ascending order; None if the tokens are damaged or incomplete.
    pub partitions: Option<Vec<Hashed>>,
}

/// The beginning of a range of tokens.
#[derive(Clone, Copy, Debug)]
pub struct Prefix {
    pub last: Token,
    /// The hash; None if the tokens are damaged or incomplete.
    pub sum: Option<RangeHash>,
}

impl Local<'_> {
    /// The hash of as many of the first tokens as the budget allows, and of one at least.
    pub async fn hash_prefix(&self, tokens: TokenSpan, keeps: bool, budget: &mut Budget) -> Result<Prefix, Refused> {
        if self.data == Data::Unsealed {
            return closed::hash_prefix(*self, tokens, budget).await;
        }
        let (mut last, mut of_shards) = (tokens.last, Vec::new());
        let shards = self.node.sharding.shards_of(tokens.first, tokens.last);
        // Each shard gets the same share, or the first would read far beyond the point at which the last one stops.
        let share = budget.0 / shards.len();
        for shards in shards.chunks(self.node.reads_at_once()) {
            let wanted = TokenSpan { last, ..tokens };
            let read = async |shard: &u16| {
                let mut own = Budget(share);
                Ok::<_, Refused>((*shard, self.hash_in_shard(*shard, wanted, keeps, &mut own).await?, share - own.0))
            };
            for (shard, prefix, spent) in try_join_all(shards.iter().map(read)).await? {
                budget.spend(spent);
                let Some(sum) = prefix.sum else { return Ok(prefix) };
                last = last.min(prefix.last);
                of_shards.push((shard, prefix.last, sum));
            }
        }
        let mut whole = RangeHash::default();
        for (shard, reached, sum) in of_shards {
            whole += if reached == last {
                sum
            } else {
                self.hash_all_in(shard, TokenSpan { last, ..tokens }, keeps).await?
            };
        }
        Ok(Prefix { last, sum: Some(whole) })
    }

    /// The hash of all these tokens.
    pub async fn hash_all(&self, tokens: TokenSpan, keeps: bool) -> Result<RangeHash, Refused> {
        if self.data == Data::Unsealed {
            return sum_of_prefixes(tokens, async |rest, budget| closed::hash_prefix(*self, rest, budget).await).await;
        }
        let mut whole = RangeHash::default();
        for shard in self.node.sharding.shards_of(tokens.first, tokens.last) {
            whole += self.hash_all_in(shard, tokens, keeps).await?;
        }
        Ok(whole)
    }

    async fn hash_all_in(&self, shard: u16, tokens: TokenSpan, keeps: bool) -> Result<RangeHash, Refused> {
        sum_of_prefixes(tokens, async |rest, budget| self.hash_in_shard(shard, rest, keeps, budget).await).await
    }

    fn tree_read(&self, tokens: TokenSpan, keeps: bool) -> TreeRead {
        let Scope { table, truncated, .. } = self.scope;
        let sealed = self.node.schema().table(table).and_then(|table| table.purged_at(tokens.first));
        TreeRead { table, truncated, sealed, tokens, keeps, incomplete: self.incomplete }
    }

    /// Adds up the shard's leaves, and reads the marked ranges between them.
    async fn hash_in_shard(
        &self,
        shard: u16,
        mut tokens: TokenSpan,
        keeps: bool,
        budget: &mut Budget,
    ) -> Result<Prefix, Refused> {
        let (mut whole, mut reached) = (RangeHash::default(), None);
        loop {
            let (read, recent, (reply, step)) = (self.tree_read(tokens, keeps), self.recent(), Reply::pair());
            self.node.effect(Effect::Closed { shard, request: ClosedRequest::ReadTree { read, recent, reply } });
            let next = match step.await.map_err(|_| Refused::Storage)? {
                TreeStep::Known { last, sum } => Prefix { last, sum: Some(sum) },
                TreeStep::Unknown { last } => Prefix { last, sum: None },
                TreeStep::Marked { last, claim, leaf_bytes } => {
                    let HashedPrefix { last, partitions } =
                        self.read_up_to_damage(shard, TokenSpan { last, ..tokens }, keeps, budget).await?;
                    let keep = |partitions: Vec<Hashed>| {
                        let (mut cutter, mut sum) = (Cutter::new(tokens.first, leaf_bytes), RangeHash::default());
                        partitions.into_iter().for_each(|hashed| cutter.add(hashed));
                        let leaves = cutter.finish(last);
                        leaves.iter().for_each(|leaf| sum += leaf.sum);
                        if let Some(claim) = claim {
                            self.node
                                .effect(Effect::Shard { shard, request: RepairRequest::KeepLeaves { claim, leaves } });
                        }
                        sum
                    };
                    Prefix { last, sum: partitions.map(keep) }
                }
            };
            let Some(sum) = next.sum else { return Ok(reached.map_or(next, |last| Prefix { last, sum: Some(whole) })) };
            whole += sum;
            if next.last == tokens.last || budget.is_used_up() {
                return Ok(Prefix { last: next.last, sum: Some(whole) });
            }
            (reached, tokens.first) = (Some(next.last), Token(next.last.0 + 1));
        }
    }

    /// Hashes a shard's first partitions for a closed set.
    pub async fn read_unsealed(
        &self,
        shard: u16,
        tokens: TokenSpan,
        budget: &mut Budget,
    ) -> Result<HashedPrefix, Refused> {
        let read = self.tree_read(tokens, false);
        match self
            .node
            .ask_shard(shard, |reply| RepairRequest::Unsealed(UnsealedRequest::ReadTree { read, reply }))
            .await?
        {
            TreeStep::Unknown { last } => Ok(HashedPrefix { last, partitions: None }),
            TreeStep::Known { last, .. } | TreeStep::Marked { last, .. } => {
                self.read_up_to_damage(shard, TokenSpan { last, ..tokens }, true, budget).await
            }
        }
    }

    /// Reads a marked range. A damaged block that storage has not isolated makes only a narrow range around it unknown.
    async fn read_up_to_damage(
        &self,
        shard: u16,
        mut tokens: TokenSpan,
        keeps: bool,
        budget: &mut Budget,
    ) -> Result<HashedPrefix, Refused> {
        loop {
            match self.read_marked(shard, tokens, keeps, budget).await {
                Err(Refused::Unknown) if leaves::is_narrow(tokens) => {
                    return Ok(HashedPrefix { last: tokens.last, partitions: None });
                }
                Err(Refused::Unknown) => tokens = leaves::children(tokens, 1)[0],
                read => return read,
            }
        }
    }

    /// Hashes whole pages until the budget is used up. A large partition is read only for a hash that is kept: a busy one would
    /// otherwise be read again at each level of the tree, before its neighbours are compared.
    async fn read_marked(
        &self,
        shard: u16,
        tokens: TokenSpan,
        keeps: bool,
        budget: &mut Budget,
    ) -> Result<HashedPrefix, Refused> {
        let (mut after, mut last, mut partitions) = (Some(DecoratedKey::before(tokens.first)), tokens.last, Vec::new());
        // A closed set keeps the runs of a large partition, so that it is not read again if it differs.
        let is_hashed_whole = keeps && self.closed.is_none();
        let whole_bytes_max = self.wide_hash_bytes_max().min(limits::HASHED_WHOLE_BYTES_MAX);
        let partition_bytes_max = if is_hashed_whole { whole_bytes_max } else { limits::PAGE_BYTES as u64 };
        while let Some(position) = after {
            let terms = HashTerms {
                floor: self.floor(),
                bytes_max: budget.0.min(limits::HASH_READ_BYTES),
                partition_bytes_max,
            };
            let read = self.hashed_page(shard, position, last, terms).await?;
            let HashedPage { partitions: hashed, resume, is_wide } = read.answer;
            // The hashes of tiny partitions take more memory than their rows take on disk.
            budget.spend(read.stored_bytes.max(size_of_val(&hashed[..])));
            partitions.extend(hashed);
            after = resume;
            if let Some(key) = after.as_ref().filter(|_| is_wide) {
                let before = partitions.last().map(|it: &Hashed| it.token).filter(|before| *before < key.token);
                if let Some(before) = before.filter(|_| budget.is_used_up()) {
                    last = Cutter::end_between(before, key.token);
                    break;
                }
                let hashed = if keeps { self.hash_wide(key.clone()).await? } else { self.no_hash(limits::PAGE_BYTES) };
                budget.spend(hashed.bytes);
                // Only the digests of its parts are seen here, so it may have tombstones.
                let (token, bytes) = (key.token, hashed.bytes);
                partitions.extend(hashed.of(key).map(|hash| Hashed { token, hash, bytes, may_be_purged: true }));
            }
            // Further keys may have the token of the last one.
            last = after.as_ref().filter(|_| budget.is_used_up()).map_or(last, |after| after.token);
        }
        Ok(HashedPrefix { last, partitions: Some(partitions) })
    }

    pub(super) fn hash_whole(&self, partition: &Partition) -> PartitionHash {
        kula_resources::courtesy::offer();
        let mut hashed = PartitionHash { sum: None, bytes: bytes_in_memory(partition) };
        let rows = RowDigests::new(self.floor()).next_sum(partition, &Slice::all());
        partition.head_digest(self.floor()).map(|head| head.0).into_iter().chain(rows).for_each(|sum| hashed.add(sum));
        hashed
    }

    /// A hash that no other node has. Every comparison therefore descends to the partition's chunks, which take as many
    /// answers as they need.
    fn no_hash(&self, bytes: usize) -> PartitionHash {
        PartitionHash { sum: Some(self.node.me.0.as_u128()), bytes }
    }

    fn wide_hash_bytes_max(&self) -> u64 {
        self.node.budget.get().saturating_mul(limits::WIDE_HASH_TIME_MAX.as_secs())
    }

    /// Hashes in parts a partition that storage has left out. One that is too large for one answer gets `no_hash`.
    async fn hash_wide(&self, key: DecoratedKey) -> Result<PartitionHash, Refused> {
        let bytes_max = self.wide_hash_bytes_max();
        if self.closed.is_some() {
            // Runs are kept, so the comparison of the chunks goes on where this read ends.
            let mut budget = Budget::of_an_answer();
            let runs = closed::runs(*self, &key, ClusteringKey::default(), &mut budget).await?;
            let mut hashed = PartitionHash { sum: None, bytes: limits::READ_BYTES_MAX - budget.0 };
            runs.iter().filter(|run| run.hash != 0).for_each(|run| hashed.add(run.hash));
            return Ok(if runs.last().is_some_and(|run| run.to.is_none()) {
                hashed
            } else {
                self.no_hash(hashed.bytes)
            });
        }
        let (now, place) = (self.node.now.get(), (self.scope.table, key.token));
        self.node.too_large.borrow_mut().retain(|_, until| now < *until);
        if self.node.too_large.borrow().contains_key(&place) {
            return Ok(self.no_hash(limits::PAGE_BYTES));
        }
        let mut hashed = PartitionHash { sum: None, bytes: size_of::<Partition>() };
        let add = |row: RowDigest| {
            hashed.add(row.digest.0);
            hashed.bytes += row.bytes;
            if hashed.bytes as u64 > bytes_max {
                self.node.too_large.borrow_mut().insert(place, now.after(limits::TOO_LARGE_FOR));
                hashed = self.no_hash(hashed.bytes);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        self.walk_rows(Rows::all_of(key), add).await?;
        Ok(hashed)
    }
}

async fn sum_of_prefixes(
    mut tokens: TokenSpan,
    prefix: impl AsyncFn(TokenSpan, &mut Budget) -> Result<Prefix, Refused>,
) -> Result<RangeHash, Refused> {
    let mut whole = RangeHash::default();
    loop {
        let Prefix { last, sum } = prefix(tokens, &mut Budget::of_an_answer()).await?;
        whole += sum.ok_or(Refused::Unknown)?;
        if last == tokens.last {
            return Ok(whole);
        }
        tokens.first = Token(last.0 + 1);
    }
}

/// The digests of a partition, added up.
pub(super) struct PartitionHash {
    /// The sum; None if the normal form is empty.
    pub sum: Option<u128>,
    /// Size of the partition in memory.
    pub bytes: usize,
}

impl PartitionHash {
    fn add(&mut self, digest: u128) {
        self.sum = Some(self.sum.unwrap_or(0).wrapping_add(digest));
    }

    /// The hash with the key, so that equal rows under different keys do not cancel out.
    pub fn of(&self, key: &DecoratedKey) -> Option<u128> {
        Some(Hashed::hash_of(self.sum?, key))
    }
}
