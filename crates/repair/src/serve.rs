//! Answers the requests of a peer that compares its data with this node's. No answer depends on an earlier request.

use crate::{
    closed,
    effect::Effect,
    exchange::single,
    limits,
    local::{Budget, Data, Keys, Listing, Local, Part, Rows},
    node::Node,
    scope,
};
use bytes::Bytes;
use kula_lattice::{Mutation, RowDigest, codec::encode_partition};
use kula_storage::{
    ClosedRequest,
    engine::{TokenSet, sstable::TokenSpan},
};
use kula_types::{ClusteringKey, DecoratedKey, PartitionKey};
use kula_wire::{
    Blob,
    verbs::repair::{
        ChunkHash, ChunkHashes, FetchRows, FetchedRange, FetchedRanges, ForgetHashes, HashRanges, HashRows, KeyHash,
        KeyList, KeyLists, KeyRange, ListKeys, OfCopy, Position, Push, RangeHash, RangeHashes, Refused, RowRange,
        Scope, Split, Tokens,
    },
};
use std::ops::ControlFlow;
use xxhash_rust::xxh3::Xxh3;

/// Runs `answer` on the table of the scope. The scope must also hold afterwards: a node that has given a range up meanwhile
/// may have answered with less than an owner has.
async fn within<T>(
    node: &Node,
    scope: Scope,
    tokens: TokenSet,
    data: Data,
    answer: impl AsyncFnOnce(Local<'_>) -> Result<T, Refused>,
) -> Result<T, Refused> {
    if !scope::holds(node, scope, &tokens) {
        return Err(Refused::OtherScope);
    }
    if !node.is_source(scope.table) {
        return Err(Refused::Unknown);
    }
    let answer = answer(Local { data, ..Local::within(node, scope) }).await;
    if scope::holds(node, scope, &tokens) { answer } else { Err(Refused::OtherScope) }
}

pub async fn hash_ranges(node: &Node, request: HashRanges, data: Data) -> Result<RangeHashes, Refused> {
    hash_ranges_for(node, request, data, false).await
}

pub async fn hash_copied_ranges(node: &Node, OfCopy(request): OfCopy<HashRanges>) -> Result<RangeHashes, Refused> {
    hash_ranges_for(node, request, Data::All, true).await
}

async fn hash_ranges_for(
    node: &Node,
    request: HashRanges,
    data: Data,
    is_of_copy: bool,
) -> Result<RangeHashes, Refused> {
    // A refusal would make the peer search for the part that can be read.
    if !node.is_source(request.scope.table) {
        let unknown = |_| RangeHash { through: None, hash: None, keys: 0 };
        return Ok(RangeHashes { hashes: request.ranges.iter().take(limits::RANGES_MAX).map(unknown).collect() });
    }
    let tokens = request.ranges.iter().map(|&Tokens { first, last }| TokenSpan { first, last }).collect();
    within(node, request.scope, tokens, data, async |local| {
        let local = Local { is_of_copy, ..local };
        let (mut hashes, mut budget) = (Vec::new(), Budget::of_an_answer());
        for Tokens { first, last } in request.ranges.into_iter().take(limits::RANGES_MAX) {
            if first > last {
                return Err(Refused::Invalid);
            }
            let prefix = local.hash_prefix(TokenSpan { first, last }, request.are_roots, &mut budget).await?;
            let through = (prefix.last < last).then_some(prefix.last);
            let (hash, keys) = (prefix.sum.map(|sum| sum.hash), prefix.sum.map_or(0, |sum| sum.keys));
            hashes.push(RangeHash { through, hash, keys });
            if through.is_some() || budget.is_used_up() {
                break;
            }
        }
        Ok(RangeHashes { hashes })
    })
    .await
}

pub async fn list_keys(node: &Node, request: ListKeys, data: Data) -> Result<KeyLists, Refused> {
    let tokens = request.ranges.iter().map(|keys| TokenSpan { first: keys.after.token, last: keys.last }).collect();
    within(node, request.scope, tokens, data, async |local| {
        let (mut lists, mut budget) = (Vec::new(), Budget::of_an_answer());
        let (mut listed, mut listed_bytes) = (0, 0);
        for KeyRange { after, last } in request.ranges.into_iter().take(limits::RANGES_MAX) {
            if after.token > last {
                return Err(Refused::Invalid);
            }
            let Listing { keys, through, .. } = local.list(&Keys { after: key_at(after), last }, &mut budget).await?;
            listed += keys.len();
            listed_bytes += keys.iter().map(|(key, _)| key.key.as_bytes().len()).sum::<usize>();
            let keys = keys.into_iter().map(|(key, hash)| KeyHash { key: Blob(key.key.0), hash }).collect();
            lists.push(KeyList { keys, through: through.map(position_of) });
            if listed >= limits::LIST_KEYS_MAX || listed_bytes >= limits::LIST_BYTES_MAX || budget.is_used_up() {
                break;
            }
        }
        Ok(KeyLists { lists })
    })
    .await
}

pub async fn hash_rows(node: &Node, request: HashRows, data: Data) -> Result<ChunkHashes, Refused> {
    let rows = rows_of(node, request.rows)?;
    within(node, request.scope, single(rows.key.token).into(), data, async |local| {
        if local.has_runs(&rows, request.chunk_bytes) {
            let runs = closed::runs(local, &rows.key, rows.from, &mut Budget::of_an_answer()).await?;
            let chunk = |run: closed::Run| ChunkHash { to: run.to.map(|to| Blob(to.0)), hash: run.hash };
            return Ok(ChunkHashes { chunks: runs.into_iter().map(chunk).collect() });
        }
        let chunk_bytes = request.chunk_bytes.max(limits::CHUNK_BYTES_SMALL) as usize;
        let (mut chunks, mut budget) = (Vec::new(), Budget::of_an_answer());
        // The open chunk; None once the answer is full.
        let mut open = Some(ChunkHash { to: None, hash: 0 });
        let (mut open_bytes, mut last) = (0, rows.from.clone());
        let add = |RowDigest { position, digest, bytes }: RowDigest| {
            // Digests of one position stay together, because a chunk is a range of positions.
            if open_bytes >= chunk_bytes && position > last {
                chunks.extend(open.take().map(|chunk| ChunkHash { to: Some(Blob(position.0.clone())), ..chunk }));
                if budget.is_used_up() {
                    return ControlFlow::Break(());
                }
                open_bytes = 0;
            }
            let chunk = open.get_or_insert(ChunkHash { to: None, hash: 0 });
            chunk.hash = chunk.hash.wrapping_add(digest.0);
            (open_bytes, last) = (open_bytes + bytes, position);
            budget.spend(bytes);
            ControlFlow::Continue(())
        };
        local.walk_rows(rows, add).await?;
        chunks.extend(open);
        Ok(ChunkHashes { chunks })
    })
    .await
}

pub async fn fetch_rows(node: &Node, request: FetchRows, data: Data) -> Result<FetchedRanges, Refused> {
    let asked = request.ranges.into_iter().take(limits::RANGES_MAX).map(|range| rows_of(node, range));
    let asked = asked.collect::<Result<Vec<_>, _>>()?;
    let tokens = asked.iter().map(|rows| single(rows.key.token)).collect();
    within(node, request.scope, tokens, Data::All, async |local| {
        let (mut ranges, mut bytes) = (Vec::new(), 0);
        for Part { partition, rest } in local.for_transfer(data).parts(&asked, limits::ROWS_BYTES).await? {
            let parts = if partition.is_empty() {
                Vec::new()
            } else {
                kula_streaming::parts::parts(partition, limits::PART_BYTES)
            };
            let parts: Vec<Blob> = parts.iter().map(encoded).collect();
            let range_bytes: usize = parts.iter().map(|part| part.0.len()).sum();
            let (rest, is_large) = (rest.map(|rest| Blob(rest.0)), range_bytes > limits::PART_BYTES);
            if is_large && ranges.is_empty() {
                ranges.push(some_parts(parts, request.skip_parts, rest));
            } else if !is_large {
                ranges.push(FetchedRange { parts, split: None, rest });
            }
            bytes += range_bytes;
            if bytes >= limits::ROWS_BYTES {
                break;
            }
        }
        Ok(FetchedRanges { ranges })
    })
    .await
}

fn encoded(part: &kula_lattice::Partition) -> Blob {
    let mut bytes = Vec::new();
    encode_partition(part, &mut bytes);
    Blob(bytes.into())
}

/// The parts after the first `skip` ones, up to `limits::SPLIT_ANSWER_BYTES` but at least one, of rows that may not fit a frame together.
fn some_parts(parts: Vec<Blob>, skip: u32, rest: Option<Blob>) -> FetchedRange {
    let mut hash = Xxh3::new();
    parts.iter().for_each(|part| hash.update(&part.0));
    let split = Split { parts: u32::try_from(parts.len()).unwrap_or(u32::MAX), hash: hash.digest128() };
    let mut bytes = 0;
    let fits = |part: &Blob| {
        let is_first = bytes == 0;
        bytes += part.0.len();
        is_first || bytes <= limits::SPLIT_ANSWER_BYTES
    };
    FetchedRange { parts: parts.into_iter().skip(skip as usize).take_while(fits).collect(), split: Some(split), rest }
}

pub async fn push(node: &Node, Push { scope, mutations }: Push) -> Result<(), Refused> {
    let tokens = mutations.iter().filter_map(|Blob(bytes)| Mutation::token_of(bytes)).map(single).collect();
    within(node, scope, tokens, Data::All, async |_| {
        let (ring, schema) = (node.ring(), node.schema());
        let settings = schema.table(scope.table).and_then(|table| ring.settings(&table.keyspace));
        let is_ours = |Blob(bytes): &Blob| {
            let Some((mutation, settings)) = Mutation::decode(bytes).ok().zip(settings) else { return false };
            mutation.table == scope.table && ring.owners(settings, mutation.token).owners.contains(&node.me)
        };
        if mutations.len() > limits::RANGES_MAX || !mutations.iter().all(is_ours) {
            return Err(Refused::Invalid);
        }
        node.mended_bytes.update(|sum| sum + mutations.iter().map(|it| it.0.len() as u64).sum::<u64>());
        node.apply(scope, mutations.into_iter().map(|blob| blob.0).collect::<Vec<Bytes>>()).await
    })
    .await
}

pub fn forget_hashes(node: &Node, ForgetHashes { ranges }: &ForgetHashes) {
    for &Tokens { first, last } in ranges.iter().take(limits::RANGES_MAX).filter(|range| range.first <= range.last) {
        for shard in node.sharding.shards_of(first, last) {
            node.effect(Effect::Closed { shard, request: ClosedRequest::ForgetLeaves(TokenSpan { first, last }) });
        }
    }
}

fn rows_of(node: &Node, RowRange { key, from, to }: RowRange) -> Result<Rows, Refused> {
    if to.as_ref().is_some_and(|to| to.0 <= from.0) {
        return Err(Refused::Invalid);
    }
    Ok(Rows { key: decorated(node, key), from: ClusteringKey(from.0), to: to.map(|to| ClusteringKey(to.0)) })
}

pub fn decorated(node: &Node, key: Blob) -> DecoratedKey {
    let key = PartitionKey(key.0);
    DecoratedKey::new(node.ring.borrow().token(&key), key)
}

pub fn key_at(Position { token, key }: Position) -> DecoratedKey {
    DecoratedKey::new(token, PartitionKey(key.0))
}

pub fn position_of(DecoratedKey { token, key }: DecoratedKey) -> Position {
    Position { token, key: Blob(key.0) }
}
