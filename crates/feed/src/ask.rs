//! The shell of `LogReader`, which the feeds of tables and of the archive share: it sends the requests and awaits the answers.

use crate::{
    FeedError, Feeds, limits,
    machine::{Ask, Gap, LogReader, Members, Pace, Progress, Trouble},
    memory::PageRoom,
    verbs::{NoPage, ReadPage, Tables, TimedPage, Wanted},
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use kula_actor::{Lost, Reply};
use kula_storage::engine::ChangesFrom;
use kula_types::{Mono, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

type Answer = Result<TimedPage, Trouble>;

pub struct Logs {
    feeds: Feeds,
    /// A number that tells this feed from others.
    pub id: u64,
    pub reader: LogReader,
    asked: FuturesUnordered<BoxFuture<'static, (Ask, Answer)>>,
    /// The memory of each lane's page. The archive has none here, because its pages never wait for memory.
    rooms: BTreeMap<NodeId, PageRoom>,
    /// The leaving nodes whose whole logs the last mark's cursor has.
    finished: BTreeSet<NodeId>,
    /// The past time up to which the logs are read; None for their ends.
    pub until: Option<kula_types::Timestamp>,
    /// The writes that the last requests were for.
    wanted: Option<Wanted>,
}

/// A last request for the end of each log tells its node that a restore need not wait long for this feed.
impl Drop for Logs {
    fn drop(&mut self) {
        let Some(wanted @ Wanted { tables: Tables::One(_), .. }) = self.wanted else { return };
        for (node, _) in self.progress().logs() {
            let (reader, has_finished, from) = (self.id, self.finished.contains(&node), ChangesFrom::End);
            let read = ReadPage { reader, has_finished, wanted, from, bytes_max: 0, wait_ms: 0, until: None };
            drop(self.feeds.ask_log(node, read, None, ()));
        }
    }
}

impl Logs {
    pub fn new(feeds: Feeds, progress: Progress, pace: Pace) -> Logs {
        let id = feeds.node.disk.salt().unwrap_or(feeds.wall().micros().cast_unsigned());
        let (asked, rooms, finished) = Default::default();
        Logs { feeds, id, reader: LogReader::new(progress, pace), asked, rooms, finished, until: None, wanted: None }
    }

    pub fn progress(&self) -> &Progress {
        &self.reader.progress
    }

    /// Gives a new feed its places at the ends of the logs within reach. Fails unless they are `enough`.
    pub async fn take_places(
        &mut self,
        wanted: impl Fn() -> Wanted,
        enough: impl Fn(&Progress) -> bool,
    ) -> Result<(), FeedError> {
        let (feeds, progress, reader) = (&self.feeds, &mut self.reader.progress, self.id);
        let deadline = feeds.mono().after(limits::START_TIMEOUT);
        loop {
            let (wanted, from) = (wanted(), ChangesFrom::End);
            let read = ReadPage { reader, has_finished: false, wanted, from, bytes_max: 0, wait_ms: 0, until: None };
            let missing = progress.unplaced().filter(|node| feeds.coordinators.reaches(*node));
            let mut asked = FuturesUnordered::from_iter(missing.map(|node| feeds.ask_log(node, read, None, node)));
            let mut is_whole = true;
            while let Ok(Some((node, answer))) = tokio::time::timeout(deadline.since(feeds.mono()), asked.next()).await
            {
                match answer {
                    Ok(timed) => progress.begin_at(node, timed.page.about.head),
                    Err(_) => is_whole = false,
                }
            }
            if is_whole || feeds.mono() >= deadline {
                break;
            }
            tokio::time::sleep(limits::POLL_EVERY).await;
        }
        if !enough(progress) {
            let why = format!("a feed cannot begin without the change logs of {}", feeds.names(progress.unplaced()));
            return Err(FeedError::Unavailable { why });
        }
        Ok(())
    }

    pub fn follow(&mut self, members: &Members<'_>) -> Result<(), FeedError> {
        self.reader.follow(members, self.feeds.wall()).map_err(|gap| self.feeds.gap_error(gap))
    }

    /// Sends the requests that are due, for pages of `bytes` together, and returns their nodes.
    pub fn ask(&mut self, wanted: Wanted, bytes: usize, mark_at: Mono) -> BTreeSet<NodeId> {
        self.wanted = Some(wanted);
        let Logs { feeds, reader, rooms, .. } = self;
        let (now, new_room) = (feeds.mono(), || PageRoom::new(feeds.node.registry.memory()));
        rooms.retain(|node, _| reader.progress.follows(*node));
        let has_room = |node| {
            matches!(wanted.tables, Tables::Archived { .. }) || rooms.entry(node).or_insert_with(new_room).reserve(now)
        };
        let asks = reader.asks(now, feeds.wall(), mark_at, |node| feeds.coordinators.reaches(node), has_room);
        let bytes_max = u32::try_from(bytes / reader.progress.logs().count().max(4)).unwrap_or(u32::MAX);
        for ask in &asks {
            if ask.supersedes {
                rooms.entry(ask.node).and_modify(|room| *room = new_room());
            }
            let (has_finished, wait_ms) =
                (self.finished.contains(&ask.node), u16::try_from(ask.wait.as_millis()).unwrap_or(0));
            let read = ReadPage {
                reader: self.id,
                has_finished,
                wanted,
                from: ask.from,
                bytes_max,
                wait_ms,
                until: self.until,
            };
            self.asked.push(feeds.ask_log(ask.node, read, rooms.get(&ask.node).cloned(), *ask));
        }
        asks.iter().map(|ask| ask.node).collect()
    }

    /// Takes the answers that have arrived.
    pub fn take_arrived(&mut self) {
        while let Some(Some(answer)) = self.asked.next().now_or_never() {
            self.take(answer);
        }
    }

    /// Takes the answers of these nodes, as far as they come in time.
    pub async fn take_answers_of(&mut self, mut nodes: BTreeSet<NodeId>, until: Mono) {
        while !nodes.is_empty()
            && let Ok(Some(answer)) = tokio::time::timeout(until.since(self.feeds.mono()), self.asked.next()).await
        {
            nodes.remove(&answer.0.node);
            self.take(answer);
        }
    }

    /// Waits for an answer or until a lane is due, and at most until this time.
    pub async fn wait(&mut self, until: Mono) {
        let pause = self.reader.wake_at().map_or(until, |due| due.min(until)).since(self.feeds.mono());
        if !pause.is_zero() {
            self.take_next(pause).await;
        }
    }

    /// Takes the next answer, if one comes within this pause.
    pub async fn take_next(&mut self, pause: Duration) {
        if self.asked.is_empty() {
            tokio::time::sleep(pause).await;
        } else if let Ok(Some(answer)) = tokio::time::timeout(pause, self.asked.next()).await {
            self.take(answer);
        }
    }

    fn take(&mut self, (ask, answer): (Ask, Answer)) {
        if self.reader.answered(ask, answer, self.feeds.mono(), self.feeds.wall()) {
            self.release(ask.node);
        }
    }

    /// Frees the memory of a lane's page.
    pub fn release(&self, node: NodeId) {
        self.rooms.get(&node).into_iter().for_each(PageRoom::release);
    }

    /// Gives up all requests and pages.
    pub fn clear(&mut self) {
        self.reader.clear();
        (self.asked, self.rooms) = Default::default();
    }

    /// Notes that a mark was sent whose cursor has the present log positions.
    pub fn marked(&mut self) {
        self.finished = self.progress().finished().collect();
    }

    /// The faults that may hold a mark back, in words.
    pub fn faults(&self) -> Vec<String> {
        let in_words = |(node, trouble): (NodeId, &Trouble)| format!("{}: {trouble}", self.feeds.names([node]));
        let guests = self.progress().has_guests().then(|| "fallback nodes keep writes that their replicas lack".into());
        self.reader.troubles().take(5).map(in_words).chain(guests).collect()
    }

    /// The circumstances, in words, that delay no mark by themselves but explain why a fault does.
    pub fn burdens(&self) -> Vec<String> {
        let holes = self.feeds.names(self.progress().holes());
        let holes = (!holes.is_empty()).then(|| format!("a part of the log of {holes} was not read"));
        let former = self.progress().has_former_replicas().then(|| "unread writes may have had other replicas".into());
        holes.into_iter().chain(former).collect()
    }
}

impl Feeds {
    /// Asks one node for a page, which comes with `tag`. `room` decides on its arrival whether it is kept.
    pub(crate) fn ask_log<T: Send + 'static>(
        &self,
        node: NodeId,
        read: ReadPage,
        room: Option<PageRoom>,
        tag: T,
    ) -> BoxFuture<'static, (T, Answer)> {
        let (done, answered) = Reply::<Answer>::pair();
        let reply = Reply::new(move |answer: Result<Result<TimedPage, NoPage>, Lost>| {
            let Ok(answer) = answer else { return };
            done.send(answer.map_err(Trouble::from).and_then(|timed| {
                let bytes = timed.page.changes.iter().map(|change| change.0.len()).sum();
                room.is_none_or(|room| room.admit(bytes, read.bytes_max as usize))
                    .then_some(timed)
                    .ok_or(Trouble::NoRoom)
            }));
        });
        if node == self.node.me {
            self.serve(read, reply);
        } else {
            self.ask_peer(node, &read, reply);
        }
        answered.map(move |answer| (tag, answer.unwrap_or(Err(Trouble::Unreachable)))).boxed()
    }

    /// The reply is dropped if the node does not answer.
    fn ask_peer(&self, node: NodeId, read: &ReadPage, reply: Reply<Result<TimedPage, NoPage>>) {
        let answered = Reply::new(move |answer: Result<Result<Result<TimedPage, NoPage>, _>, Lost>| {
            if let Ok(Ok(answer)) = answer {
                reply.send(answer);
            }
        });
        self.node.peers.ask(node, read, self.mono().after(limits::PAGE_TIMEOUT), answered);
    }

    pub(crate) fn gap_error(&self, gap: Gap) -> FeedError {
        let why = match gap {
            Gap::Turnovers => "the members have changed too often since".into(),
            Gap::Holes(nodes) => {
                format!("the logs of {} are trimmed, lost or gone with their nodes", self.names(nodes))
            }
        };
        FeedError::Gap { why }
    }

    fn names(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        let ring = self.node.ring.load();
        let name = |node| ring.node(node).map_or_else(|| "a former member".into(), |node| node.name.clone());
        nodes.into_iter().map(name).collect::<Vec<_>>().join(", ")
    }
}
