//! `kula backup follow`: reads the cluster's writes from any node, and stores them until it is stopped.
//!
//! One thread reads, one stores, and one tells the cluster the newest restorable time. The store alone holds the progress, so a
//! process that is killed loses only what the nodes' logs still have.

use super::{archive::Setting, client, newest_time::NewestTime, patience, store};
use crate::{
    cli::{Follow, Global, Output},
    client::{Client, Failure},
    commands::members::Members,
    exit::Verdict,
    signals::until_stopped,
};
use kula_backup::{
    ArchivePart, ArchiveScope, BackupError, Chunker, Frame, Repository, Stored, Unstored, Uploader, limits, shown_time,
};
use kula_clock::stopwatch::now;
use kula_feed::{FeedError, Shortfall};
use kula_operator::codes;
use kula_tls::Credentials;
use kula_types::{Name, Timestamp};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread::{self, sleep},
    time::{Duration, Instant},
};

/// Pause before the next attempt to reach a node or the store, and between two looks at the last stored chunk.
const PAUSE: Duration = Duration::from_millis(250);
/// Time for which the marks may stand still before another node is tried. This one may be cut off from its peers.
const STALL_MAX: Duration = Duration::from_secs(10);
/// Shortest pause after a check for a backup that has failed.
const BASE_RETRIED_EVERY: Duration = Duration::from_secs(10);
/// A check lists the archive back to the latest backup, so the pause after it is this many times its duration, up to a minute.
const CHECK_SPACING: u32 = 20;
/// Pause between two checks that the store still has what the follower wrote.
const PLACE_CHECKED_EVERY: Duration = Duration::from_secs(10);

/// The state that the threads share.
struct Follower {
    repository: Repository,
    part: ArchivePart,
    credentials: Credentials,
    timeout: Duration,
    output: Output,
    /// The URL of the node that serves the stream.
    at: Mutex<String>,
    stored: Mutex<Option<Stored>>,
    is_stopping: AtomicBool,
}

/// The last check for a backup before a chunk.
#[derive(Clone, Copy)]
struct BaseCheck {
    of: Stored,
    /// Whether the chunk follows a backup; None if the store did not answer.
    has_base: Option<bool>,
    /// The time of the first check with this result.
    since: Instant,
    next_due: Instant,
}

/// The reading thread.
struct Reader<'a> {
    follower: &'a Follower,
    members: Members,
    chunker: Chunker,
    chunks: SyncSender<Unstored>,
    /// The codes of the failures of which the operator has been told since the marks last advanced.
    interruptions: BTreeSet<Option<String>>,
    /// The shortfalls of which the operator has been told.
    short: BTreeMap<Name, Shortfall>,
    lost_tables: BTreeMap<String, Timestamp>,
    /// The time before which a backup has made up for the gaps of keyspaces.
    backed_up: Option<Timestamp>,
}

pub fn run(wanted: &Follow, global: &Global) -> Result<Verdict, Failure> {
    let seed = client(global)?;
    let setting = Setting::of(&seed)?;
    if setting.scope == ArchiveScope::Off {
        let (error, code) = (FeedError::ArchiveOff, &codes::ARCHIVE_OFF);
        return Err(Failure::Problem(
            json!({ "title": code.title, "code": code.code, "detail": error.to_string(), "hint": error.next() }),
        ));
    }
    let repository = store::open_or_create(&wanted.to, &wanted.store)?;
    let part = wanted.part.unwrap_or_default();
    let resume = once_it_answers(|| repository.resume(setting.cluster_id, part))?;
    let short = resume.as_ref().map(|resume| resume.last()).filter(|last| last.short_until().is_some());
    let backed_up = short.map(|last| once_it_answers(|| repository.latest_base(last))).transpose()?.flatten();
    let chunker = Chunker::new(resume.as_ref(), wanted.chunk_every.unwrap_or(limits::CHUNK_EVERY));
    let uploader = Uploader::new(repository.clone(), part, resume.as_ref(), wanted.overlap.unwrap_or(limits::OVERLAP));
    let follower = Follower {
        repository,
        part,
        credentials: seed.credentials,
        timeout: global.timeout,
        output: global.output,
        at: Mutex::new(seed.at.clone()),
        stored: Mutex::new(None),
        is_stopping: AtomicBool::new(false),
    };
    let after = resume.map(|resume| format!(", after {}", shown_time(resume.time()))).unwrap_or_default();
    let share = if part.is_whole() { String::new() } else { format!("part {part} of ") };
    follower.say(
        "started",
        &format!("archiving {share}{} to {}{after}", setting.in_words(), follower.repository.access.location.url),
    );
    let ((chunks, unstored), (ended, has_ended)) = (sync_channel(1), futures::channel::oneshot::channel::<()>());
    thread::scope(|scope| {
        let reading = scope.spawn(|| {
            Reader {
                follower: &follower,
                members: Members::new(seed.at),
                chunker,
                chunks,
                interruptions: BTreeSet::new(),
                short: BTreeMap::new(),
                lost_tables: BTreeMap::new(),
                backed_up,
            }
            .run()
        });
        let storing = scope.spawn(|| {
            let _ended = ended;
            follower.store(uploader, unstored)
        });
        scope.spawn(|| follower.report());
        let signalled = until_stopped(async { Ok(has_ended.await) });
        follower.is_stopping.store(true, Relaxed);
        if !storing.is_finished() {
            follower.say("stopping", "storing the last chunk, for at most the time of --store-timeout");
        }
        let panicked = |_| Failure::Local(anyhow::anyhow!("a thread of the follower has panicked"));
        storing.join().map_err(panicked)??;
        reading.join().map_err(panicked)??;
        signalled.map(drop)
    })?;
    let until = follower.last_stored().and_then(|stored| stored.complete_until());
    follower.say(
        "stopped",
        &format!("stopped{}", until.map(|it| format!("; the archive reaches {}", shown_time(it))).unwrap_or_default()),
    );
    Ok(Verdict::Ok)
}

/// Repeats a request while the store is silent. The store has been opened, so its address is right.
fn once_it_answers<T>(request: impl Fn() -> Result<T, BackupError>) -> Result<T, BackupError> {
    loop {
        match request() {
            Err(error @ BackupError::Silent { .. }) => errln!("{}: {error}; trying again", error.code().code),
            answer => return answer,
        }
    }
}

impl Follower {
    fn say(&self, event: &str, text: &str) {
        match self.output {
            Output::Json => outln!("{}", json!({ "event": event, "text": text })),
            Output::Human => outln!("{text}"),
        }
    }

    fn goes_on(&self) -> bool {
        !self.is_stopping.load(Relaxed)
    }

    fn at(&self) -> std::sync::MutexGuard<'_, String> {
        self.at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn client(&self) -> Client {
        Client::with_timeout(&self.at(), self.timeout, self.credentials.clone())
    }

    fn last_stored(&self) -> Option<Stored> {
        *self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the chunks in order. While the store fails, the nodes' logs keep the writes.
    fn store(&self, mut uploader: Uploader, chunks: Receiver<Unstored>) -> Result<(), Failure> {
        let mut place_checked = now();
        for chunk in chunks {
            let stored = self.patiently(|| uploader.store(&chunk))?;
            *self.stored.lock().unwrap_or_else(PoisonError::into_inner) = Some(stored);
            if place_checked.elapsed() >= PLACE_CHECKED_EVERY {
                self.check_in_place(stored)?;
                place_checked = now();
            }
        }
        self.last_stored().map_or(Ok(()), |stored| self.check_in_place(stored))
    }

    /// Repeats a request for as long as its failure may pass, and the follower goes on.
    fn patiently<T>(&self, mut request: impl FnMut() -> Result<T, BackupError>) -> Result<T, Failure> {
        // Each kind of failure has its own time, because a store that returns from a long outage may refuse at first.
        let mut failures = BTreeMap::new();
        loop {
            let error = match request() {
                Ok(done) if failures.is_empty() => return Ok(done),
                Ok(done) => {
                    self.say("store_recovered", "the store takes chunks again");
                    return Ok(done);
                }
                Err(error) => error,
            };
            let (code, url) = (error.code().code, &self.repository.access.location.url);
            let waited = failures.get(code).map(Instant::elapsed).unwrap_or_default();
            if !self.goes_on() || waited >= patience::with(&error, self.last_stored().is_some()) {
                if !patience::is_absence(&error) {
                    return Err(error.into());
                }
                return Err(anyhow::anyhow!(
                    "{url} was emptied, moved or replaced while the follower wrote to it: {error}"
                )
                .into());
            }
            failures.entry(code).or_insert_with(|| {
                self.say("store_failed", &format!("{code}: {error}; trying again"));
                now()
            });
            sleep(PAUSE * 8);
        }
    }

    /// Only a missing object shows that the store is another one. The next chunk meets any other failure that lasts.
    fn check_in_place(&self, stored: Stored) -> Result<(), Failure> {
        self.patiently(|| self.repository.check_in_place(stored).err().filter(patience::is_absence).map_or(Ok(()), Err))
    }

    /// Says whether the chain has a backup, and while it has, tells the cluster each newly restorable time.
    fn report(&self) {
        let (mut checked, mut told, mut has_failed) = (None::<BaseCheck>, None, false);
        let mut newest = NewestTime::default();
        while self.goes_on() {
            sleep(PAUSE);
            let Some(stored) = self.last_stored() else { continue };
            checked.take_if(|check| !stored.is_of_chain_of(check.of));
            if checked.is_none_or(|check| check.next_due <= now()) {
                let (began, had_base) = (now(), checked.and_then(|check| check.has_base));
                let found = self.repository.has_base(stored);
                match &found {
                    Ok(has_base) if had_base == Some(*has_base) => {}
                    Ok(true) if !self.part.is_whole() => self.say(
                        "restorable",
                        "this part follows a backup, so its times can be restored if all parts have them",
                    ),
                    Ok(true) => self.say("restorable", "the archive follows a backup, so its times can be restored"),
                    Ok(false) => self.say(
                        "needs_backup",
                        "new times cannot be restored until a backup is made: run `kula backup create` now",
                    ),
                    Err(_) if has_failed => {}
                    Err(error) => {
                        let text = format!("{}: cannot tell whether a backup exists: {error}", error.code().code);
                        self.say("check_failed", &text);
                    }
                }
                let since = checked.filter(|_| had_base == found.as_ref().ok().copied()).map_or(began, |it| it.since);
                let least = match found {
                    Ok(true) => patience::CHECK_PAUSE_MAX,
                    Ok(false) => patience::pause_after(since.elapsed()),
                    Err(_) => BASE_RETRIED_EVERY,
                };
                has_failed = found.is_err();
                let next_due = now() + least.max(began.elapsed() * CHECK_SPACING).min(patience::CHECK_PAUSE_MAX);
                checked = Some(BaseCheck { of: stored, has_base: found.ok(), since, next_due });
            }
            let based = checked.filter(|check| check.has_base == Some(true));
            let time = based.and_then(|_| newest.find(&self.repository, self.part, stored));
            if time.is_some() && time != told {
                told = time;
                // The next chunk tries again.
                drop(self.client().post_json("/v1/backups/restorable", &json!(time)));
            }
        }
    }
}

impl Reader<'_> {
    fn run(mut self) -> Result<(), Failure> {
        let (follower, mut ended) = (self.follower, Ok(()));
        let seed = follower.client().at;
        while follower.goes_on() && ended.is_ok() {
            let client = follower.client();
            let mut order = json!({ "cursor": self.chunker.cursor() });
            if !follower.part.is_whole() {
                order["part"] = json!(follower.part);
            }
            let opened = client.post_for_stream("/v1/backups/follow", &order);
            let Err(failure) = opened.and_then(|stream| self.read(stream, &client)) else { break };
            let why = failure.why().unwrap_or_else(|| failure.to_string());
            if failure.code() == Some(codes::CHANGES_GAP.code) {
                let until = follower.last_stored().and_then(|stored| stored.complete_until());
                let after = until.map(|time| format!(" after {}", shown_time(time))).unwrap_or_default();
                follower
                    .say("gap", &format!("GAP{after}: {why}; the archive goes on, and later times need a new backup"));
                let last = self.chunker.end_chain();
                self.send(last);
            } else if failure.verdict() == Verdict::Unavailable
                || (client.at != seed && failure.code() != Some(codes::ARCHIVE_OFF.code))
            {
                if self.interruptions.insert(failure.code().map(str::to_owned)) {
                    follower.say(
                        "interrupted",
                        &format!(
                            "{}; the restorable time stands still while all members are tried",
                            why.escape_debug()
                        ),
                    );
                }
                self.members.turn_to_next(&client);
                self.members.current().clone_into(&mut follower.at());
            } else {
                ended = Err(failure);
            }
            sleep(PAUSE);
        }
        let last = self.chunker.finish();
        self.send(last);
        ended
    }

    /// Reads a stream until the follower stops.
    fn read(&mut self, mut stream: impl Read, client: &Client) -> Result<(), Failure> {
        let broken = |why: String| Failure::Unreachable { at: client.at.clone(), why };
        let mut advanced = now();
        while self.follower.goes_on() {
            self.members.learn(client);
            let batch = match Frame::read(&mut stream).map_err(|error| broken(error.to_string()))? {
                Frame::Batch(batch) => *batch,
                Frame::Problem(problem) => return Err(Failure::Problem(problem)),
            };
            let stall = batch.stall().map(str::to_owned);
            batch.shortfalls().into_iter().for_each(|short| self.tell_of(short));
            batch.lost_tables().into_iter().for_each(|lost| self.tell_of_tables(lost));
            let chunk = self.chunker.take(batch)?;
            self.send(chunk);
            match stall {
                Some(why) if advanced.elapsed() > STALL_MAX => {
                    let detail = format!("the node cannot read enough logs: {why}");
                    return Err(Failure::Problem(json!({ "status": 503, "detail": detail })));
                }
                Some(_) => {}
                None => {
                    advanced = now();
                    if !std::mem::take(&mut self.interruptions).is_empty() {
                        self.follower.say("resumed", &format!("following again through {}", client.at));
                    }
                }
            }
        }
        Ok(())
    }

    /// Says which keyspaces the marks have left out or taken in again.
    fn tell_of(&mut self, short: BTreeMap<Name, Shortfall>) {
        let told = std::mem::replace(&mut self.short, short);
        for keyspace in BTreeSet::from_iter(told.keys().chain(self.short.keys())) {
            let [before, now] = [&told, &self.short].map(|all| all.get(keyspace).copied().unwrap_or_default());
            let say = |event, text: &str| self.follower.say(event, &format!("keyspace {keyspace} {text}"));
            if let Some(lost) =
                now.lost_until.filter(|_| now.lost_until > before.lost_until.max(self.backed_up)).map(shown_time)
            {
                say(
                    "keyspace_gap",
                    &format!("has a GAP at {lost}; its later times need a backup that began after that"),
                );
            }
            match (before.complete_until, now.complete_until) {
                (None, Some(_)) => say(
                    "keyspace_behind",
                    "is behind: its new times cannot be restored until more of its logs are read",
                ),
                (Some(_), None) => say("keyspace_resumed", "is no longer behind"),
                (None, None) | (Some(_), Some(_)) => {}
            }
        }
    }

    /// Names the tables that newly lack restored rows.
    fn tell_of_tables(&mut self, mut lost: BTreeMap<String, Timestamp>) {
        lost.retain(|_, until| Some(*until) > self.backed_up);
        // The time rises with each page of one restore.
        let is_told = |table: &String, until: Timestamp| {
            self.lost_tables.get(table).is_some_and(|told| until <= told.saturating_add(limits::PAUSE_MAX))
        };
        for (table, _) in lost.iter().filter(|(table, until)| !is_told(table, **until)) {
            let text =
                "has a GAP: the logs have dropped restored rows; its later times need a backup after that restore";
            self.follower.say("table_gap", &format!("table {table} {text}"));
        }
        self.lost_tables = lost;
    }

    fn send(&self, chunk: Option<Unstored>) {
        // The storing thread has ended with an error, which ends the command.
        chunk.into_iter().for_each(|chunk| drop(self.chunks.send(chunk)));
    }
}
