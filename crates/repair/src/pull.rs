//! Fetches what this node lacks of a range from its other owners: from so many that no acknowledged write is missed, or from one.

use crate::{
    CompareError,
    effect::{Effect, Note},
    exchange::{Direction, Exchange, Lanes, OtherOwners},
    heal::{Obstacle, flush},
    local::Data,
    node::Node,
    owners::{self, meets_every_majority},
};
use kula_actor::Reply;
use kula_placement::Ring;
use kula_storage::engine::DamagedRange;
use kula_types::{NodeId, TokenSet, TokenSpan};
use kula_wire::verbs::repair::Scope;
use std::collections::BTreeSet;

/// The other owners of a range, and how many of them must be read.
pub struct Sources {
    /// The owners within reach. The first `near` are of this node's data centre.
    pub others: Vec<NodeId>,
    near: usize,
    away: Vec<NodeId>,
    pub need: usize,
    near_need: usize,
}

/// The result of asking one or more owners.
#[derive(Default)]
pub struct Pulled {
    /// The tokens for which enough of them have sent all that they have.
    pub tokens: TokenSet,
    /// The first failure, other than that an owner is not whole.
    pub failure: Option<CompareError>,
    /// As in `Findings`.
    pub short: BTreeSet<NodeId>,
}

/// The owners whose data makes a range whole.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Enough {
    /// As many as meet every quorum.
    Quorum,
    /// One is enough if no more are whole, because all that this node lacks is sealed.
    One,
    /// As `Quorum`, but even too few are asked and believed, because the range is about to be given up.
    Last,
}

impl Sources {
    pub fn of(node: &Node, ring: &Ring, owners: &[NodeId]) -> Sources {
        let dc_of = |owner: NodeId| ring.node(owner).map(|node| &node.dc);
        let is_near = |owner: NodeId| dc_of(owner) == dc_of(node.me);
        let (mut others, away): (Vec<NodeId>, Vec<NodeId>) = owners
            .iter()
            .filter(|owner| **owner != node.me && !ring.is_lost(**owner))
            .partition(|it| node.reaches(**it));
        others.sort_by_key(|owner| !is_near(*owner));
        let need = meets_every_majority(owners.len());
        // A write at LOCAL_QUORUM may be on no owner of another data centre.
        let near = owners.iter().filter(|owner| is_near(**owner));
        let near_need = meets_every_majority(near.clone().count()).min(near.filter(|owner| **owner != node.me).count());
        Sources { near: others.partition_point(|owner| is_near(*owner)), others, away, need, near_need }
    }

    /// The fewest owners that suffice if each is whole; none if too few are within reach.
    pub fn enough(&self) -> &[NodeId] {
        self.others.get(..self.need).filter(|_| self.near >= self.near_need).unwrap_or_default()
    }

    /// The number of whole owners that must lack a sealed value before it counts as deleted. One is believed only where no second
    /// can be waited for: the range has no other, or a transfer needs this replica.
    fn prove_delete(&self, enough: Enough, is_moving: impl FnOnce() -> bool) -> usize {
        match enough {
            Enough::Last => 1,
            Enough::One if self.away.is_empty() || is_moving() => 1,
            Enough::One | Enough::Quorum => self.need.min(2),
        }
    }
}

/// Heals these tokens from the other owners. Also returns why some are still missing.
pub async fn from_owners(
    node: &Node,
    scope: Scope,
    sources: &Sources,
    tokens: &TokenSet,
    enough: Enough,
) -> (Pulled, Option<Obstacle>) {
    let &Sources { ref others, near, ref away, need, near_need } = sources;
    let obstacle = if away.is_empty() { Obstacle::TooFewOwners } else { Obstacle::Away(away.clone()) };
    if others.len() < need && enough == Enough::Quorum {
        return (Pulled::default(), Some(obstacle));
    }
    let (mut all, mut nearby) = (Coverage::new(tokens, need), Coverage::new(tokens, near_need));
    let is_moving = || {
        let arriving = node.schema().table(scope.table).map(|table| owners::arriving(&node.ring(), table, |_| true));
        arriving.is_some_and(|arriving| !arriving.intersection(tokens).is_empty())
    };
    let (mut whole, deletes_from) = (Pulled::default(), Some(sources.prove_delete(enough, is_moving)));
    for (at, peer) in others.iter().enumerate() {
        let asked = tokens.without(&whole.tokens);
        let exchange = Exchange::new(node, *peer, scope, Direction::Pull, &asked);
        let exchange = exchange.beside(OtherOwners { up: others, has_read_one: at > 0, deletes_from });
        let has_sealed_data = has_sealed_data(node, scope, &asked);
        let exchange = if has_sealed_data { exchange.of_data(Data::Recent { since: None }) } else { exchange };
        let pulled = whole.take_findings(run(node, exchange, &asked, &|| true).await);
        all.add(&pulled);
        if at < near {
            nearby.add(&pulled);
        }
        whole.tokens = all.enough().intersection(nearby.enough());
    }
    if enough == Enough::One && whole.failure.is_none() {
        whole.tokens = all.at_least.get(1).cloned().unwrap_or_default();
    }
    // A log that is synced by periods has acknowledged the rows before they are durable, those of an earlier attempt too.
    if (enough == Enough::Last || !whole.tokens.is_empty()) && !flush(node).await {
        (whole.tokens, whole.failure) = (TokenSet::default(), Some(CompareError::Storage));
    }
    let is_missing = whole.tokens != *tokens;
    let obstacle = is_missing.then(|| whole.failure.map_or(obstacle, Obstacle::Failed));
    (whole, obstacle)
}

/// The copy of SSTables that a pull checks.
#[derive(Clone, Copy)]
pub struct CopyOf {
    /// The owner whose sealed data this node has.
    pub source: NodeId,
    pub is_transfer: bool,
}

/// Fetches what this node lacks of these tokens from the first of `owners` that is whole there, and deletes nothing. Ends
/// early unless `goes_on`.
pub async fn from_one_owner(
    node: &Node,
    (scope, tokens): (Scope, &TokenSet),
    owners: &[NodeId],
    copy: Option<CopyOf>,
    goes_on: &dyn Fn() -> bool,
) -> Pulled {
    let mut all = Pulled::default();
    for peer in owners.iter().filter(|owner| copy.is_none_or(|copy| copy.source != **owner)) {
        let asked = tokens.without(&all.tokens);
        let mut exchange = Exchange::new(node, *peer, scope, Direction::Pull, &asked);
        if let Some(CopyOf { is_transfer, .. }) = copy {
            exchange = exchange.of_copy(is_transfer).beside(OtherOwners {
                up: owners,
                has_read_one: true,
                deletes_from: None,
            });
        }
        let pulled = all.take_findings(run(node, exchange, &asked, goes_on).await);
        all.tokens = all.tokens.union(&pulled);
    }
    all
}

/// Steps an exchange to its end.
async fn run(node: &Node, exchange: Exchange<'_>, asked: &TokenSet, goes_on: &dyn Fn() -> bool) -> Pulled {
    let (mut lanes, mut broke_off) = (Lanes::new(exchange), None);
    while !lanes.is_done() && broke_off.is_none() {
        broke_off = if goes_on() { lanes.step().await.err() } else { Some(CompareError::Cancelled) };
    }
    lanes.settle().await;
    node.note(Note::Pulled { totals: lanes.findings.totals });
    Pulled {
        tokens: asked.without(&lanes.left()).without(&lanes.findings.skipped),
        failure: broke_off.or(lanes.findings.failure.filter(|failure| *failure != CompareError::Unknown)),
        short: lanes.findings.short,
    }
}

impl Pulled {
    /// Adds the failure and the short owners of one exchange, and returns its tokens.
    fn take_findings(&mut self, Pulled { tokens, failure, short }: Pulled) -> TokenSet {
        self.failure = self.failure.or(failure);
        self.short.extend(short);
        tokens
    }
}

/// Whether this node has all sealed data of these incomplete tokens: it has lost only records of its commit log, and a round
/// ends with a flush. A directory that went back is no such case, because it began with an earlier seal.
fn has_sealed_data(node: &Node, scope: Scope, tokens: &TokenSet) -> bool {
    let Some(table) = node.flushed_under.borrow().as_ref().and_then(|schema| schema.table(scope.table).cloned()) else {
        return false;
    };
    let is_same = |span: &TokenSpan| table.seals_over(*span).all(|(_, seal)| seal.agreed() == scope.seal.agreed());
    let is_damaged =
        node.damaged.borrow().iter().flatten().any(|it| it.table == table.id && tokens.overlaps(it.tokens));
    scope.seal.agreed().is_some() && tokens.spans().iter().all(is_same) && !is_damaged
}

/// The tokens in which this node lacks only damaged blocks of sealed SSTables. Every whole owner has that data.
pub async fn lacking_only_sealed(node: &Node, scope: Scope, tokens: &TokenSet) -> TokenSet {
    let Some(sealed) = scope.seal.agreed() else { return TokenSet::default() };
    let (damaged, mut unsealed) = (node.damaged.borrow().clone(), Vec::new());
    let is_here = |range: &DamagedRange| range.table == scope.table && tokens.overlaps(range.tokens);
    for (shard, ranges) in (0..).zip(damaged) {
        for range in ranges.into_iter().filter(is_here) {
            let (reply, ceiling) = Reply::pair();
            node.effect(Effect::FindCeiling { shard, range, reply });
            if !ceiling.await.ok().flatten().is_some_and(|ceiling| sealed.covers(ceiling)) {
                unsealed.push(range.tokens);
            }
        }
    }
    tokens.without(&node.incomplete().of(scope.table)).without(&unsealed.into_iter().collect())
}

/// Counts for each token how many owners have sent it.
struct Coverage {
    /// At index k: the tokens that at least k owners have sent.
    at_least: Vec<TokenSet>,
}

impl Coverage {
    fn new(tokens: &TokenSet, need: usize) -> Coverage {
        let mut at_least = vec![TokenSet::default(); need + 1];
        at_least[0] = tokens.clone();
        Coverage { at_least }
    }

    fn add(&mut self, sent: &TokenSet) {
        for count in (1..self.at_least.len()).rev() {
            self.at_least[count] = self.at_least[count].union(&self.at_least[count - 1].intersection(sent));
        }
    }

    fn enough(&self) -> &TokenSet {
        &self.at_least[self.at_least.len() - 1]
    }
}
