//! The first stages of an exchange: from the hashes of token ranges down to the keys that differ.

use super::{
    Exchange,
    direction::Direction,
    walk::{Chunked, check_count, in_order_of_pair, replace_front},
};
use crate::{
    CompareError, leaves, limits,
    local::{Budget, Data, Keys, Listing, Local, Prefix, Rows},
    serve::{decorated, key_at, position_of},
};
use futures::future::join;
use kula_lattice::Partition;
use kula_storage::engine::{RangeHash, sstable::TokenSpan};
use kula_types::{DecoratedKey, Mono, Token};
use kula_wire::verbs::repair::{HashRanges, KeyList, KeyRange, ListKeys, OfCopy, Refused, Tokens};
use std::{collections::BTreeMap, ops::ControlFlow};

/// Estimates from the peer's answers so far. A wrong estimate costs only bytes.
#[derive(Clone, Copy)]
pub(super) struct Guesses {
    /// Most roots in the next request: twice as many as the last answer covered. An answer that needs reading covers few.
    roots_max: usize,
    /// Most listings in the next request. Falls when this node gets through fewer than the peer has answered.
    listings_max: usize,
    /// Fetched differences in a row in which only the peer lacked something (`limits::PUSH_FIRST_AFTER`).
    pub peer_behind_count: u32,
    /// Whether rows of the first listings were pushed over versions that the peer may still have to give.
    pub is_listing_again: bool,
}

impl Guesses {
    /// The first differences are fetched, and show which side is behind.
    pub const FIRST: Guesses = Guesses {
        roots_max: limits::RANGES_MAX,
        listings_max: limits::PUSH_FIRST_AFTER as usize,
        peer_behind_count: 0,
        is_listing_again: false,
    };
}

/// A partition as one node has listed it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Listed {
    #[default]
    Absent,
    Hash(u128),
    Wide,
}

#[derive(Default)]
struct Sides {
    mine: Listed,
    theirs: Listed,
}

impl Sides {
    /// Whether a peer that is behind needs all of this node's partition. Of several rows it may lack only one.
    fn is_needed_whole(&self, partition: &Partition) -> bool {
        match (self.mine, self.theirs) {
            (Listed::Hash(_), Listed::Absent) => true,
            (Listed::Hash(mine), Listed::Hash(theirs)) => mine != theirs && partition.rows.len() <= 1,
            (Listed::Absent | Listed::Wide, _) | (_, Listed::Wide) => false,
        }
    }
}

/// The first listings of the queue, as far as both nodes have listed them.
#[derive(Default)]
struct Matched {
    /// Number of listings that were begun, and the parts that are left of them.
    done: usize,
    rests: Vec<Keys>,
    sides: BTreeMap<DecoratedKey, Sides>,
    /// This node's partitions for which `Sides::is_needed_whole` holds.
    needed: Vec<(DecoratedKey, Partition)>,
}

/// A range whose hashes differ.
struct Differing {
    tokens: TokenSpan,
    my_keys: u64,
    their_keys: u64,
}

impl Differing {
    /// Whether a list of its keys is cheaper than the hashes of its children. `dense_keys` is a further bound for both sides.
    fn is_listed(&self, dense_keys: u64) -> bool {
        self.my_keys.min(self.their_keys) <= limits::LISTED_KEYS
            || self.tokens.first == self.tokens.last
            || self.my_keys.max(self.their_keys) <= dense_keys
    }
}

impl From<Option<u128>> for Listed {
    fn from(hash: Option<u128>) -> Listed {
        hash.map_or(Listed::Wide, Listed::Hash)
    }
}

/// Hashes the first roots while the peer does, so that neither leaves its budget unused. Errors are
/// ignored, because the comparison meets them again.
async fn read_ahead(local: Local<'_>, ranges: &[TokenSpan], are_roots: bool) {
    let mut budget = Budget::of_an_answer();
    for range in ranges.iter().filter(|_| are_roots) {
        if local.hash_prefix(*range, true, &mut budget).await.is_err() || budget.is_used_up() {
            return;
        }
    }
}

/// The hash of these tokens. A root that is not read by `until` ends with its last token read, whose leaves are kept.
async fn hash_until(
    local: Local<'_>,
    mut tokens: TokenSpan,
    is_root: bool,
    until: Mono,
) -> Result<ControlFlow<Token, RangeHash>, Refused> {
    if !is_root {
        return local.hash_all(tokens, false).await.map(ControlFlow::Continue);
    }
    let mut whole = RangeHash::default();
    loop {
        let Prefix { last, sum } = local.hash_prefix(tokens, true, &mut Budget::of_an_answer()).await?;
        whole += sum.ok_or(Refused::Unknown)?;
        if last == tokens.last {
            return Ok(ControlFlow::Continue(whole));
        }
        if local.node.now.get() >= until {
            return Ok(ControlFlow::Break(last));
        }
        tokens.first = Token(last.0 + 1);
    }
}

impl Exchange<'_> {
    /// Compares the hashes of the first roots or children. A range that differs is divided, or listed if it has few keys.
    pub(super) async fn compare_ranges(&mut self, are_roots: bool) -> Result<(), CompareError> {
        let queue = if are_roots { &self.walk.roots } else { &self.walk.children };
        let count = if are_roots { self.retries.batch.min(self.guesses.roots_max) } else { self.retries.batch };
        let asked: Vec<TokenSpan> = queue.iter().take(count).copied().collect();
        let ranges = asked.iter().map(|&TokenSpan { first, last }| Tokens { first, last }).collect();
        let (local, request) = (self.local, HashRanges { scope: self.local.scope, ranges, are_roots });
        let ask = async {
            match local.is_of_copy && local.node.ring().hashes_copies() {
                true => self.ask(&OfCopy(request)).await,
                false => self.ask_about_data(request).await,
            }
        };
        let (answer, ()) = join(ask, read_ahead(local, &asked, are_roots)).await;
        let hashes = answer?.hashes;
        check_count(hashes.len(), asked.len())?;
        let (mut rests, mut differing, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
        let (mut keys, mut done, until) = (0, 0, local.node.now.get().after(limits::PROGRESS_EVERY));
        // A peer that knows its hashes answers far more than this node can read before its progress is due.
        for (range, theirs) in asked.iter().zip(&hashes).take_while(|_| local.node.now.get() < until) {
            done += 1;
            if theirs.through.is_some_and(|through| through < range.first || through >= range.last) {
                return Err(CompareError::Invalid);
            }
            let tokens = TokenSpan { last: theirs.through.unwrap_or(range.last), ..*range };
            let mine = match theirs.hash {
                Some(_) => hash_until(local, tokens, are_roots, until).await?,
                None => ControlFlow::Continue(RangeHash::default()),
            };
            let mine = match mine {
                ControlFlow::Continue(mine) => mine,
                ControlFlow::Break(last) => {
                    rests.extend([TokenSpan { last, ..*range }, TokenSpan { first: Token(last.0 + 1), ..*range }]);
                    break;
                }
            };
            rests.extend(theirs.through.map(|through| TokenSpan { first: Token(through.0 + 1), ..*range }));
            let Some(hash) = theirs.hash else {
                unknown.push(tokens);
                continue;
            };
            keys += mine.keys;
            if mine.hash != hash {
                differing.push(Differing { tokens, my_keys: mine.keys, their_keys: theirs.keys });
            }
        }
        let dense_keys = match local.data {
            _ if done < limits::DENSE_RANGES_MIN || differing.len() * 100 < done * limits::DENSE_PERCENT => 0,
            Data::All | Data::Recent { .. } => limits::DENSE_LISTED_KEYS,
            Data::Unsealed => limits::DENSE_LISTED_KEYS_CLOSED,
        };
        let (mut children, mut listings) = (Vec::new(), Vec::new());
        for range in differing {
            if are_roots && range.my_keys.max(range.their_keys) >= limits::SECTORS_FROM_KEYS {
                children.extend(in_order_of_pair(
                    self.local.node.me,
                    self.peer,
                    leaves::sectors(range.tokens).into_iter(),
                ));
            } else if range.is_listed(dense_keys) {
                listings.push(Keys { after: DecoratedKey::before(range.tokens.first), last: range.tokens.last });
            } else {
                children.extend(leaves::children(range.tokens, limits::HALVINGS));
            }
        }
        if are_roots {
            self.guesses.roots_max = 2 * done;
            rests = in_order_of_pair(self.local.node.me, self.peer, rests.into_iter().flat_map(leaves::sectors));
        }
        replace_front(if are_roots { &mut self.walk.roots } else { &mut self.walk.children }, done, rests);
        replace_front(&mut self.walk.children, 0, children);
        self.walk.listings.extend(listings);
        for tokens in unknown {
            self.findings.skip(&tokens.into(), CompareError::Unknown);
            self.credit.earn_for_unreadable();
        }
        self.findings.totals.keys += if are_roots { keys } else { 0 };
        self.credit.earn(keys);
        Ok(())
    }

    /// Compares the keys of the first listings, as far as both nodes have listed them.
    pub(super) async fn compare_keys(&mut self) -> Result<(), CompareError> {
        let asked: Vec<Keys> =
            self.walk.listings.iter().take(self.retries.batch.min(self.guesses.listings_max)).cloned().collect();
        let range = |keys: &Keys| KeyRange { after: position_of(keys.after.clone()), last: keys.last };
        let lists = self
            .ask_about_data(ListKeys { scope: self.local.scope, ranges: asked.iter().map(range).collect() })
            .await?
            .lists;
        check_count(lists.len(), asked.len())?;
        let answered = lists.len();
        let Matched { done, rests, mut sides, needed } = self.match_lists(asked, lists).await?;
        self.guesses.listings_max =
            if done < answered { done } else { (2 * self.guesses.listings_max).min(limits::RANGES_MAX) };
        // A listing of unsealed data has only parts of rows, and only a fetch shows whether those are enough.
        let may_push = self.direction == Direction::Both && self.local.sealed().is_none();
        if may_push && self.guesses.peer_behind_count >= limits::PUSH_FIRST_AFTER && !self.guesses.is_listing_again {
            // A key that the peer does not list may have a purged tombstone there, which swallows the push.
            let mut has_other_versions = self.local.for_transfer(Data::All).is_unpurged && !needed.is_empty();
            for (key, _) in &needed {
                has_other_versions |= sides.remove(key).is_some_and(|sides| sides.theirs != Listed::Absent);
            }
            self.push_first(needed).await?;
            if has_other_versions {
                (self.guesses.is_listing_again, self.guesses.listings_max) = (true, done);
                return Ok(());
            }
        }
        self.guesses.is_listing_again = false;
        replace_front(&mut self.walk.listings, done, rests);
        sides.into_iter().for_each(|(key, sides)| self.queue_rows(key, &sides));
        // A difference counts only if the rows still differ when they are read. Writes under way arrive meanwhile.
        if (1..=limits::FEW_DIFFERENCES).contains(&self.walk.transfers.len()) {
            self.local.node.sleep(limits::SECOND_LOOK_AFTER).await;
        }
        Ok(())
    }

    /// Lists this node's keys beside the peer's, for one listing at least.
    async fn match_lists(&self, asked: Vec<Keys>, lists: Vec<KeyList>) -> Result<Matched, CompareError> {
        let (mut matched, mut budget) = (Matched::default(), Budget::of_an_answer());
        let Matched { done, rests, sides, needed } = &mut matched;
        for (keys, list) in asked.into_iter().zip(lists) {
            let theirs = self.checked(list, &keys)?;
            let last = theirs.through.as_ref().map_or(keys.last, |through| through.token);
            let mine = self.local.list(&Keys { last, ..keys.clone() }, &mut budget).await?;
            let through = mine.through.into_iter().chain(theirs.through).min();
            let is_covered = |(key, _): &(DecoratedKey, _)| through.as_ref().is_none_or(|through| key <= through);
            for (key, hash) in mine.keys.into_iter().filter(is_covered) {
                sides.entry(key).or_default().mine = hash.into();
            }
            for (key, hash) in theirs.keys.into_iter().filter(is_covered) {
                sides.entry(key).or_default().theirs = hash.into();
            }
            let is_needed = |(key, partition): &(DecoratedKey, Partition)| {
                sides.get(key).is_some_and(|sides| sides.is_needed_whole(partition))
            };
            needed.extend(mine.partitions.into_iter().filter(is_needed));
            rests.extend(through.map(|after| Keys { after, last: keys.last }));
            *done += 1;
            if budget.is_used_up() || needed.len() >= limits::STEP_DIFFERENCES {
                break;
            }
        }
        Ok(matched)
    }

    fn queue_rows(&mut self, key: DecoratedKey, sides: &Sides) {
        self.credit.earn(2 * u64::from(sides.mine != Listed::Absent));
        let rows = Rows::all_of(key.clone());
        match (sides.mine, sides.theirs) {
            (_, Listed::Absent) if self.direction == Direction::Pull && self.stale_below().is_none() => {}
            // All rows of a wide partition may be sealed, and so absent from a listing.
            (Listed::Wide, _) | (_, Listed::Wide) if self.local.sealed().is_some() => {
                self.walk.chunks.push_back(Chunked { rows, chunk_bytes: limits::CHUNK_BYTES_LARGE });
            }
            (Listed::Absent, _) | (_, Listed::Absent) => self.walk.transfers.push_back(rows),
            (Listed::Wide, _) | (_, Listed::Wide) => {
                self.walk.chunks.push_back(Chunked { rows, chunk_bytes: limits::CHUNK_BYTES_LARGE });
            }
            (Listed::Hash(mine), Listed::Hash(theirs)) if mine != theirs => self.walk.transfers.push_back(rows),
            (Listed::Hash(_), Listed::Hash(_)) => {}
        }
        if [sides.mine, sides.theirs].contains(&Listed::Wide) {
            self.let_others_pass(key);
        }
    }

    /// The peer's list, if all of it lies within the range that was asked for.
    fn checked(&self, KeyList { keys, through }: KeyList, asked: &Keys) -> Result<Listing, CompareError> {
        let keys: Vec<_> =
            keys.into_iter().map(|listed| (decorated(self.local.node, listed.key), listed.hash)).collect();
        let through = through.map(key_at);
        let is_within = |key: &DecoratedKey| *key > asked.after && key.token <= asked.last;
        let is_sound = keys.iter().all(|(key, _)| !key.key.as_bytes().is_empty() && is_within(key));
        if is_sound && through.iter().all(is_within) {
            Ok(Listing { keys, partitions: Vec::new(), through })
        } else {
            Err(CompareError::Invalid)
        }
    }
}
