//! The reader's side of the nodes' logs, which the feeds of tables and of the archive share.

use crate::{
    FeedError, Feeds, limits,
    machine::{Members, Progress},
    memory::NO_ROOM,
    verbs::{LogPage, NoPage},
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use kula_actor::{Lost, Reply};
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
    /// Asks one node for a page. `serve` answers if that is this node. `admit` is told the bytes of the page as it arrives,
    /// and decides whether it is kept.
    pub(crate) fn ask_log<V: Verb<Answer = Result<LogPage, NoPage>>>(
        &self,
        node: NodeId,
        read: V,
        serve: fn(&Feeds, V, Reply<V::Answer>),
        admit: impl FnOnce(usize) -> bool + Send + 'static,
    ) -> Asked {
        let (parts, asked) = (&self.node, self.wall());
        let (done, answered) = Reply::pair();
        let arrived = move |answer: Option<V::Answer>| {
            done.send(match answer {
                Some(Ok(page)) => {
                    admit(page.changes.iter().map(|change| change.0.len()).sum()).then_some(page).ok_or(NO_ROOM)
                }
                Some(Err(NoPage::OtherSchema)) => Err("it has another schema"),
                Some(Err(NoPage::Busy)) => Err("its change log is busy, or its disk is full"),
                None => Err(UNREACHABLE),
            });
        };
        if node == parts.me {
            serve(self, read, Reply::new(move |answer: Result<_, Lost>| arrived(answer.ok())));
        } else {
            let reply = Reply::new(move |answer: Result<Result<_, _>, Lost>| arrived(answer.ok().and_then(Result::ok)));
            parts.peers.ask(node, &read, self.mono().after(limits::PAGE_TIMEOUT), reply);
        }
        answered.map(move |page| Answer { node, asked, page: page.unwrap_or(Err(UNREACHABLE)) }).boxed()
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
