//! Hashes the data of a closed set, and keeps the hashes for all peers and all levels of a comparison.

use super::{ClosedSet, find, leaves::Leaves};
use crate::{
    exchange::single,
    limits,
    local::{Budget, Local, Prefix, Rows},
};
use futures::{
    FutureExt,
    channel::oneshot,
    future::{Shared, join_all},
};
use kula_lattice::{Digest, RowDigest};
use kula_storage::engine::RangeHash;
use kula_types::{ClusteringKey, DecoratedKey, Horizon, TableId, Timestamp, Token, TokenSpan, span::millis};
use kula_wire::verbs::repair::Refused;
use std::{
    cell::RefMut,
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};
use xxhash_rust::xxh3::xxh3_64;

/// A table, with all else that its hashes depend on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Tree {
    table: TableId,
    truncated: Option<Timestamp>,
    sealed: Option<Horizon>,
}

/// The place at which a read begins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Start {
    Token { shard: u16, token: Token },
    Row { key: DecoratedKey, position: ClusteringKey },
}

/// Consecutive rows of a wide partition. Their keys decide where a run ends, so owners cut alike around a difference.
#[derive(Clone)]
pub struct Run {
    /// Start of the next run; None at the end of the partition.
    pub to: Option<ClusteringKey>,
    pub hash: u128,
}

#[derive(Default)]
pub(super) struct Hashes {
    trees: BTreeMap<Tree, Leaves>,
    leaf_count: usize,
    runs: BTreeMap<(Tree, Start), Run>,
    run_bytes: usize,
    /// The reads under way. Each ends by dropping its sender.
    reading: BTreeMap<(Tree, Start), Shared<oneshot::Receiver<()>>>,
}

impl Hashes {
    pub fn is_reading_ranges(&self) -> bool {
        self.reading.keys().any(|(_, start)| matches!(start, Start::Token { .. }))
    }
}

struct Reader<'a> {
    local: Local<'a>,
    set: &'a ClosedSet,
    tree: Tree,
}

/// As `Local::hash_prefix`. Hashes that are known cost nothing of the budget.
pub async fn hash_prefix(local: Local<'_>, tokens: TokenSpan, budget: &mut Budget) -> Result<Prefix, Refused> {
    let (set, tokens) = find(local.node, local.scope.table, tokens);
    Reader::new(local, &set).hash_prefix(tokens, budget).await
}

/// The first runs from a position on: one at least, and as many as the budget and an answer allow.
pub async fn runs(
    local: Local<'_>,
    key: &DecoratedKey,
    mut from: ClusteringKey,
    budget: &mut Budget,
) -> Result<Vec<Run>, Refused> {
    let (set, _) = find(local.node, local.scope.table, single(key.token));
    let (reader, mut runs, mut bytes) = (Reader::new(local, &set), Vec::new(), 0);
    while bytes < limits::LIST_BYTES_MAX {
        let start = Start::Row { key: key.clone(), position: from.clone() };
        let known = set.hashes.borrow().runs.get(&(reader.tree, start.clone())).cloned();
        let Some(run) = known else {
            if budget.is_used_up() && !runs.is_empty() {
                break;
            }
            reader
                .once(start, budget, async |budget| reader.read_runs(key, from.clone(), budget).await)
                .await
                .transpose()?;
            continue;
        };
        runs.push(run.clone());
        let Some(to) = run.to else { break };
        (bytes, from) = (bytes + size_of::<Run>() + to.as_bytes().len(), to);
    }
    Ok(runs)
}

impl<'a> Reader<'a> {
    fn new(local: Local<'a>, set: &'a ClosedSet) -> Self {
        let tree = Tree { table: local.scope.table, truncated: local.scope.truncated, sealed: local.sealed() };
        Reader { local: Local { closed: Some(set), ..local }, set, tree }
    }

    fn leaves(&self) -> RefMut<'_, Leaves> {
        RefMut::map(self.set.hashes.borrow_mut(), |hashes| hashes.trees.entry(self.tree).or_default())
    }

    /// Runs a read, or waits for the one that began at the same place and returns None. Peers begin at the same time.
    async fn once<T>(&self, start: Start, budget: &mut Budget, read: impl AsyncFnOnce(&mut Budget) -> T) -> Option<T> {
        let (node, place) = (self.local.node, (self.tree, start));
        let other = self.set.hashes.borrow().reading.get(&place).cloned();
        if let Some(other) = other.filter(|other| other.peek().is_none()) {
            let began = node.now.get();
            _ = other.await;
            // An answer has a deadline, so waiting uses up its budget as reading would.
            let bytes = millis(node.now.get().since(began)).saturating_mul(node.budget.get() / 1_000);
            budget.spend(usize::try_from(bytes).unwrap_or(usize::MAX));
            return None;
        }
        let (_until_the_end, ended) = oneshot::channel();
        self.set.hashes.borrow_mut().reading.insert(place.clone(), ended.shared());
        let outcome = read(budget).await;
        self.set.hashes.borrow_mut().reading.remove(&place);
        Some(outcome)
    }

    async fn hash_prefix(&self, mut tokens: TokenSpan, budget: &mut Budget) -> Result<Prefix, Refused> {
        let shards = self.local.node.sharding.shards_of(tokens.first, tokens.last);
        let first_unread = |tokens| {
            let unread = shards.iter().filter_map(|shard| Some((self.leaves().unread(*shard, tokens)?, *shard)));
            Vec::from_iter(BTreeSet::from_iter(unread).into_iter().take(self.local.node.reads_at_once()))
        };
        while let ref next @ [(unread, _), ..] = first_unread(tokens)[..] {
            let is_first = unread.first == tokens.first;
            if is_first || !budget.is_used_up() {
                let left = budget.0;
                let read = async |&(unread, shard): &(TokenSpan, u16)| {
                    let mut own = Budget(left);
                    let read = async |own: &mut Budget| self.read_leaves(shard, unread, shards.len(), own).await;
                    (self.once(Start::Token { shard, token: unread.first }, &mut own, read).await, left - own.0)
                };
                let mut reads = join_all(next.iter().map(read)).await;
                reads.iter().for_each(|(_, spent)| budget.spend(*spent));
                // The failures of the other shards come again when their turn has come.
                let Some(unknown) = reads.swap_remove(0).0.transpose()?.flatten() else { continue };
                if is_first {
                    return Ok(Prefix { last: unknown.last, sum: None });
                }
            }
            tokens.last = Token(unread.first.0 - 1);
        }
        let (mut sum, ends) = self.leaves().sum(tokens);
        for end in ends {
            sum += self.read_again(end, budget).await?;
        }
        Ok(Prefix { last: tokens.last, sum: Some(sum) })
    }

    /// Reads the first tokens with one shard's share of the budget. Returns them if they are damaged or incomplete.
    async fn read_leaves(
        &self,
        shard: u16,
        tokens: TokenSpan,
        shards: usize,
        budget: &mut Budget,
    ) -> Result<Option<TokenSpan>, Refused> {
        let share = budget.0.min(limits::READ_BYTES_MAX / shards);
        let mut own = Budget(share);
        let read = self.local.read_unsealed(shard, tokens, &mut own).await?;
        let tokens = TokenSpan { last: read.last, ..tokens };
        let Some(partitions) = read.partitions else { return Ok(Some(tokens)) };
        budget.spend(share - own.0);
        let Hashes { trees, leaf_count, .. } = &mut *self.set.hashes.borrow_mut();
        let leaves = trees.entry(self.tree).or_default();
        *leaf_count -= leaves.count();
        leaves.add(shard, tokens, partitions.iter().map(|it| (it.token, it.hash)));
        *leaf_count += leaves.count();
        while *leaf_count > limits::CLOSED_LEAVES_MAX
            && trees.values_mut().max_by_key(|leaves| leaves.count()).is_some_and(Leaves::coarsen)
        {
            *leaf_count = trees.values().map(Leaves::count).sum();
        }
        Ok(None)
    }

    /// The hash of a part of one leaf.
    async fn read_again(&self, tokens: TokenSpan, budget: &mut Budget) -> Result<RangeHash, Refused> {
        let mut sum = RangeHash::default();
        for shard in self.local.node.sharding.shards_of(tokens.first, tokens.last) {
            let mut unbounded = Budget(usize::MAX);
            let read = self.local.read_unsealed(shard, tokens, &mut unbounded).await?;
            budget.spend(usize::MAX - unbounded.0);
            let partitions = read.partitions.filter(|_| read.last == tokens.last).ok_or(Refused::Unknown)?;
            partitions.iter().for_each(|it| sum += RangeHash { hash: it.hash, keys: 1 });
        }
        Ok(sum)
    }

    /// Reads and keeps runs, until the budget is used up or the next one is known.
    async fn read_runs(&self, key: &DecoratedKey, from: ClusteringKey, budget: &mut Budget) -> Result<(), Refused> {
        // Keys are slices of whole blocks and messages, which must not stay in memory.
        let own_key = DecoratedKey::new(key.token, kula_types::PartitionKey::copy_from(key.key.as_bytes()));
        let copy = |position: &ClusteringKey| ClusteringKey::copy_from(position.as_bytes());
        let place = |position| (self.tree, Start::Row { key: own_key.clone(), position });
        let (mut runs, mut open, mut open_bytes, mut last) = (Vec::new(), Some(0_u128), 0, from.clone());
        let add = |row: RowDigest| {
            let must_end = budget.is_used_up() && open_bytes >= limits::RUN_BYTES_MAX;
            // Digests of one position stay together, because a run is a range of positions.
            if row.position > last && (begins_run(&row) || must_end) {
                runs.extend(open.take().map(|hash| Run { to: Some(copy(&row.position)), hash }));
                if budget.is_used_up() || self.set.hashes.borrow().runs.contains_key(&place(row.position.clone())) {
                    return ControlFlow::Break(());
                }
                open_bytes = 0;
            }
            (open, open_bytes) = (Some(open.unwrap_or(0).wrapping_add(row.digest.0)), open_bytes + row.bytes);
            budget.spend(row.bytes);
            if row.digest != Digest(0) {
                last = row.position;
            }
            ControlFlow::Continue(())
        };
        self.local.walk_rows(Rows { key: key.clone(), from: from.clone(), to: None }, add).await?;
        let (mut hashes, mut from) = (self.set.hashes.borrow_mut(), copy(&from));
        if hashes.run_bytes > limits::CLOSED_RUN_BYTES_MAX {
            (hashes.runs, hashes.run_bytes) = (BTreeMap::new(), 0);
        }
        hashes.run_bytes += key.key.as_bytes().len();
        for run in runs.into_iter().chain(open.map(|hash| Run { to: None, hash })) {
            hashes.run_bytes += size_of::<(Tree, Start, Run)>() + from.as_bytes().len();
            hashes.runs.insert(place(std::mem::replace(&mut from, run.to.clone().unwrap_or_default())), run);
        }
        Ok(())
    }
}

/// The size is rounded, because it depends a little on the file that a row comes from.
fn begins_run(row: &RowDigest) -> bool {
    row.digest != Digest(0)
        && xxh3_64(row.position.as_bytes()) % limits::RUN_BYTES < row.bytes.next_power_of_two() as u64
}
