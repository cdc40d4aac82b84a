//! The reader's side of the nodes' logs, which the feeds of tables and of the archive share.

use crate::{
    FeedError, Feeds, limits,
    machine::{Members, Progress},
    verbs::{LogPage, NoPage},
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use kula_actor::Reply;
use kula_types::{NodeId, Timestamp};
use kula_wire::Verb;

pub const UNREACHABLE: &str = "it cannot be reached";

pub type Asked = BoxFuture<'static, Answer>;

pub struct Answer {
    pub node: NodeId,
    pub asked: Timestamp,
    /// The page, or the reason why there is none.
    pub page: Result<LogPage, &'static str>,
}

impl Feeds {
    /// Asks one node for a page. `serve` answers if that is this node.
    pub(crate) fn ask_log<V: Verb<Answer = Result<LogPage, NoPage>>>(
        &self,
        node: NodeId,
        read: V,
        serve: fn(&Feeds, V, Reply<V::Answer>),
    ) -> Asked {
        let (parts, asked) = (&self.node, self.wall());
        let answered = if node == parts.me {
            let (reply, answer) = Reply::pair();
            serve(self, read, reply);
            answer.map(Result::ok).boxed()
        } else {
            let (reply, answer) = Reply::pair();
            parts.peers.ask(node, &read, self.mono().after(limits::PAGE_TIMEOUT), reply);
            answer.map(|answer| answer.ok()?.ok()).boxed()
        };
        let page = |answer: Option<Result<LogPage, NoPage>>| {
            answer.ok_or(UNREACHABLE)?.map_err(|refusal| match refusal {
                NoPage::OtherSchema => "it has another schema",
                NoPage::Busy => "its change log is busy, or its disk is full",
            })
        };
        answered.map(move |answer| Answer { node, asked, page: page(answer) }).boxed()
    }

    /// Gives a new feed its places. `ask_end` asks a node for the end of its log, and a node of every quorum must answer.
    pub(crate) async fn take_places(
        &self,
        progress: &mut Progress,
        ask_end: impl Fn(NodeId) -> Asked,
    ) -> Result<(), FeedError> {
        let deadline = self.mono().after(limits::START_TIMEOUT);
        loop {
            let missing = progress.holes().filter(|node| self.coordinators.reaches(*node));
            let mut asked: FuturesUnordered<_> = missing.map(&ask_end).collect();
            let mut is_whole = true;
            while let Ok(Some(answer)) = tokio::time::timeout(deadline.since(self.mono()), asked.next()).await {
                match answer.page {
                    Ok(page) => progress.begin_at(answer.node, page.about.head),
                    Err(_) => is_whole = false,
                }
            }
            if is_whole || self.mono() >= deadline {
                break;
            }
            tokio::time::sleep(limits::POLL_EVERY).await;
        }
        if progress.has_gap() {
            let why = format!("a feed cannot begin without the change logs of {}", self.names(progress.holes()));
            return Err(FeedError::Unavailable { why });
        }
        Ok(())
    }

    /// Follows the ring, and fails at a gap.
    pub(crate) fn follow_members(&self, progress: &mut Progress, members: Members<'_>) -> Result<(), FeedError> {
        if !progress.follow(members, self.wall()) {
            return Err(FeedError::Gap { why: "the members have changed too often since".into() });
        }
        if progress.has_gap() {
            let why =
                format!("the logs of {} are trimmed, lost or gone with their nodes", self.names(progress.holes()));
            return Err(FeedError::Gap { why });
        }
        Ok(())
    }

    /// The sentence that names the logs with holes; None if there are none.
    pub(crate) fn unread_logs(&self, progress: &Progress) -> Option<String> {
        let holes = self.names(progress.holes());
        (!holes.is_empty()).then(|| format!("a part of the log of {holes} was not read"))
    }

    pub(crate) fn names(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        let ring = self.node.ring.load();
        let name = |node| ring.node(node).map_or_else(|| "a former member".into(), |node| node.name.clone());
        nodes.into_iter().map(name).collect::<Vec<_>>().join(", ")
    }
}
