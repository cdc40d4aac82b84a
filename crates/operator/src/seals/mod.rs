//! The operator's view of seals: the oldest range's age, the share that is held, and who holds it (`docs/mechanism/seal.md`).
//!
//! Age and share come from this node's schema, the holders from the leader of the rounds, and the causes of slow comparisons
//! from each member. `words.rs` turns them into sentences.

#[cfg(test)]
mod tests;
mod words;

use crate::{Operator, limits, views::Status};
use futures::future::{OptionFuture, join};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_gossip::{PeerView, State};
use kula_placement::Ring;
use kula_repair::{GetHolds, GetLag, SealAge, Watch};
use kula_schema::Table;
use kula_types::{Mono, NodeId, TableId, Token};
use kula_wire::verbs::{repair::Lag, round::Holds, status::AskLag};
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The answer of `GET /v1/status`.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct StatusWithSeal {
    #[serde(flatten)]
    pub status: Status,
    pub seal: SealView,
    #[serde(flatten)]
    pub followers: crate::followers::Followers,
    /// The ids of the master keys, by the names of the encrypted nodes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub master_keys: BTreeMap<String, String>,
    /// The transfer and the restores under way.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<crate::tasks::TaskView>,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct SealView {
    /// The age of the oldest range's seal; None while rounds are off.
    pub age_ms: Option<u64>,
    /// By keyspace: the share of the tokens that has fallen behind, above 0 and up to 1.
    pub held: BTreeMap<String, f64>,
    /// The members that hold ranges, with the largest share first.
    pub holders: Vec<Holder>,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Holder {
    pub node: String,
    pub share: f64,
    pub keyspaces: Vec<String>,
    /// The age of the oldest seal in these ranges; None if some have none.
    pub age_ms: Option<u64>,
    /// The cause and its remedy, as a sentence.
    pub why: String,
}

/// The state of the seals, as far as this node could learn it.
pub(crate) struct Seals {
    pub ring: Arc<Ring>,
    pub watch: Watch,
    pub age: SealAge,
    /// The leader's report; None if no leader has answered.
    pub holds: Option<Holds>,
    /// The members whose comparison is late. They are asked only if rounds are behind.
    pub lags: Vec<(NodeId, Lag)>,
    /// This node, and those that it has heard of since its start. The leader's report may be older than these.
    pub sights: BTreeMap<NodeId, Sight>,
}

/// A member as the table of a status shows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sight {
    pub is_heard: bool,
    /// The time for which that has been so, at least.
    pub lasts: Duration,
}

impl Sight {
    fn of(view: &PeerView, now: Mono) -> Sight {
        let is_heard = crate::view::health(view).is_heard();
        // A suspicion of this node alone has no start, and `since` is that of the member's health.
        let is_dated = is_heard == matches!(view.state, State::Up | State::Slow);
        Sight { is_heard, lasts: if is_dated { now.since(view.since) } else { Duration::ZERO } }
    }
}

impl Operator {
    /// The seals of all tables, or of one. With a token, only the holders of that token are named.
    pub(crate) async fn seals(&self, table: Option<&Arc<Table>>, token: Option<Token>) -> Seals {
        let parts = self.parts();
        let (ring, schema) = (parts.ring.load(), parts.schema.load());
        let interval = parts.repair.seal_every;
        let watch = Watch { now: parts.clock.wall(), interval, running: parts.clock.mono().since(self.started) };
        let age = match table {
            Some(table) => watch.age_of(&ring, &schema, [table].into_iter()),
            None => watch.age_of(&ring, &schema, schema.tables()),
        };
        // A silent member must cost one timeout, not two.
        let lags = OptionFuture::from(age.is_overdue.then(|| self.lags()));
        let (mut holds, lags) = join(self.holds(table.map(|table| table.id).zip(token)), lags).await;
        if let Some((holds, table)) = holds.as_mut().zip(table) {
            let keyspace = table.keyspace.to_string();
            holds.held.retain(|held| held.keyspaces.contains(&keyspace));
        }
        let (membership, now) = (parts.gossip.membership().load(), parts.clock.mono());
        let others = membership.nodes.iter().map(|(id, view)| (*id, Sight::of(view, now)));
        let sights = others.chain([(parts.me, Sight { is_heard: true, lasts: watch.running })]).collect();
        let mut seals = Seals { ring, watch, age, holds, lags: lags.unwrap_or_default(), sights };
        if !seals.age.is_overdue && seals.is_slow() {
            seals.lags = self.lags().await;
        }
        seals
    }

    async fn lags(&self) -> Vec<(NodeId, Lag)> {
        let (own, others) = join(self.own_lag(), self.ask_members(&AskLag, limits::VIEW_TIMEOUT)).await;
        let others = others.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()??)));
        others.chain(own.map(|lag| (self.parts().me, lag))).collect()
    }

    pub(crate) async fn own_lag(&self) -> Option<Lag> {
        let (reply, answer) = Reply::pair();
        self.parts().repair.actor.tell(GetLag::new(reply)).ok()?;
        tokio::time::timeout(limits::PART_TIMEOUT_OF_A_VIEW, answer).await.ok()?.ok()?
    }

    async fn holds(&self, about: Option<(TableId, Token)>) -> Option<Holds> {
        let (reply, answer) = Reply::pair();
        self.parts().repair.actor.tell(GetHolds::new(about, reply)).ok()?;
        tokio::time::timeout(limits::VIEW_TIMEOUT, answer).await.ok()?.ok()?
    }
}
