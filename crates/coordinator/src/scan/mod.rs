//! A scan's life: read the ring's partitions in token order from R owners each, join their pages, and show what exists,
//! until the page is full, the table ends, or the deadline comes.
//!
//! Neighbouring partitions with the same owners are read as one *run* (`run`). Runs are read one by one until some have
//! ended without filling the page, then several at a time. Entries are shown in token order, so a run that is read
//! ahead waits for its turn. Only a scan at level `all` repairs: a key whose owners differ is then read by itself. So is a
//! partition that is too wide for an owner's page. The number of runs and requests, and the bytes of requests and of the
//! page, are bounded; a page that ends early says where the next one begins.
//!
//! A search of a view or of codes first tries a `cover`, which is one run over its whole range.

mod candidates;
mod cover;
mod listing;
#[cfg(test)]
mod model;
mod run;
#[cfg(test)]
mod scripts;

use crate::{
    error::{Applied, CoordinatorError},
    events::{Effect, HintAnswer, ReplicaAnswer, Tag, Times, View},
    level::LevelRule,
    limits,
    messages::{Counted, IndexSearch, KeysScan, RowsAnswer, RowsScan, ScanPosition},
    plan::{Plan, check_read, passes},
    read::{EntryRead, Found, Purpose, Reading, RowsOptions},
    report::{ReplicaOutcome, ReplicaReport},
    rows::RowsReading,
    shortfall::Shortfall,
    turn::{Pending, Request, Turn},
};
use candidates::Candidates;
use cover::Cover;
use kula_index::Sought;
use kula_placement::ReadRepair;
use kula_replica::{Fence, ReplicaError, ReplicaOp, Response, SearchSpan};
use kula_schema::Table;
use kula_types::{
    ClusteringKey, Consistency, DecoratedKey, Mono, NodeId, PartitionKey, Timestamp, Token, limits::KEY_BYTES_MAX,
};
use listing::{Keys, Listing, OfferOutcome, Rows};
use run::{OwnerPage, OwnerRange, Part, Run, State, owner_range};
use std::{collections::VecDeque, ops::Bound, sync::Arc, time::Duration};

pub(crate) struct Scanning {
    listing: Listing,
    times: Times,
    table: Arc<Table>,
    consistency: Consistency,
    /// Last token of the range.
    through: Token,
    /// Whether the scan repairs owners that differ: it asks all of them, and the keyspace has read repair on.
    repairs: bool,
    /// The time at which values are visible or have expired, the same for all entries.
    visible_at: Timestamp,
    ring_version: u64,
    /// Owners of each run that must answer.
    need: u32,
    /// Runs in token order. Only rows of the first one are shown.
    runs: VecDeque<Run>,
    /// Start of the next run; None once the whole ring is planned.
    unplanned: Option<DecoratedKey>,
    /// Number of runs that have ended.
    ended: u32,
    /// Nodes that were slow or failed. They are asked last.
    slow: Vec<NodeId>,
    /// Every key up to this one has been read.
    reached: DecoratedKey,
    /// The last key that was read.
    last: Option<PartitionKey>,
    questions: usize,
    /// Last attempt of the keys that were read by themselves. The next one goes on from it: a late answer about one key must
    /// not be taken for that about another.
    attempt: u16,
    /// Time of the next retry, after an owner refused because it and this node know different rings or schemas.
    retry_at: Option<Mono>,
    tries: u32,
    /// Whether the first run is to be a cover. A search that is planned anew goes run by run, and so keeps its progress.
    wants_cover: bool,
    /// The rule by which the only run is answered, if that is a cover.
    cover: Option<Cover>,
}

/// The part of a table that a scan reads.
struct ScanRange {
    table: Arc<Table>,
    from: ScanPosition,
    through: Token,
}

/// The reason why `show` stopped.
enum StopReason {
    /// All available partitions were taken.
    All,
    /// The page is full.
    Full,
    /// The next key must be read by itself.
    Apart(PartitionKey),
    Damaged,
}

impl Scanning {
    pub fn begin(turn: &mut Turn<'_, '_>, scan: KeysScan, times: Times) -> Option<Pending> {
        let KeysScan { table, after, limit, resolve_lww, consistency, deadline: _, reply } = scan;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX).clamp(1, limits::SCAN_ENTRIES_MAX);
        let listing = Listing::Keys(Keys { reply, resolve_lww, limit, entries: Vec::new(), bytes: 0 });
        let from = after.map_or(ScanPosition::From(Token::MIN), ScanPosition::After);
        Scanning::begin_at(turn, listing, ScanRange { table, from, through: Token::MAX }, consistency, times)
    }

    pub fn begin_rows(turn: &mut Turn<'_, '_>, scan: RowsScan, times: Times) -> Option<Pending> {
        let RowsScan { table, from, through, rows_max, rows_of_partition_max, bytes_max, has_statics, .. } = scan;
        let listing = Listing::Rows(Rows {
            reply: scan.reply,
            rows_left: rows_max.max(1),
            bytes_left: bytes_max.clamp(1, limits::ROWS_ANSWER_BYTES_MAX),
            rows_of_partition_max: rows_of_partition_max.max(1),
            has_statics,
            entries: Vec::new(),
            within: None,
            tombstones: scan.tombstones,
            passed: 0,
        });
        Scanning::begin_at(turn, listing, ScanRange { table, from, through }, scan.consistency, times)
    }

    pub fn begin_search(turn: &mut Turn<'_, '_>, search: IndexSearch, times: Times) -> Option<Pending> {
        let IndexSearch { table, query, after, through, count_max, consistency, deadline: _, reply } = search;
        let wants_cover = match query.sought {
            Sought::Terms(_) => false,
            Sought::View { .. } => true,
            // An exact search for vectors would read each of them on all its owners.
            Sought::Nearest(_) => table.keeps_codes(query.index),
        };
        let listing = Listing::Candidates(Candidates::new(reply, query, count_max));
        let mut scanning = Scanning::new(listing, (table, after, through), consistency, times, turn.view.wall);
        scanning.wants_cover = wants_cover;
        match check_read(consistency) {
            Ok(()) => scanning.begin_anew(turn),
            Err(error) => scanning.fail(turn, error),
        }
    }

    fn begin_at(
        turn: &mut Turn<'_, '_>,
        listing: Listing,
        ScanRange { table, from, through }: ScanRange,
        consistency: Consistency,
        times: Times,
    ) -> Option<Pending> {
        let (reached, within) = match from {
            ScanPosition::From(token) => (DecoratedKey::before(token), None),
            ScanPosition::After(key) => (DecoratedKey::new(turn.view.ring.token(&key), key), None),
            ScanPosition::Within { key, from } => {
                (DecoratedKey::new(turn.view.ring.token(&key), key.clone()), Some((key, from)))
            }
        };
        let bytes = reached.key.as_bytes().len();
        if bytes > KEY_BYTES_MAX || within.as_ref().is_some_and(|(key, _)| key.as_bytes().is_empty()) {
            listing.refuse(turn, times, CoordinatorError::KeyLength { bytes, max: KEY_BYTES_MAX });
            return None;
        }
        let scanning = Scanning::new(listing, (table, reached, through), consistency, times, turn.view.wall);
        match (check_read(consistency), within) {
            (Err(error), _) => scanning.fail(turn, error),
            (Ok(()), Some((key, from))) => scanning.read_apart(turn, key, Some(from)),
            (Ok(()), None) => scanning.begin_anew(turn),
        }
    }

    /// A scan of a table after the key `reached`, up to the token `through`.
    fn new(
        listing: Listing,
        (table, reached, through): (Arc<Table>, DecoratedKey, Token),
        consistency: Consistency,
        times: Times,
        visible_at: Timestamp,
    ) -> Box<Scanning> {
        Box::new(Scanning {
            listing,
            times,
            table,
            consistency,
            through,
            repairs: false,
            visible_at,
            ring_version: 0,
            need: 0,
            runs: VecDeque::new(),
            unplanned: None,
            ended: 0,
            slow: Vec::new(),
            reached,
            last: None,
            questions: 0,
            attempt: 0,
            retry_at: None,
            tries: 0,
            wants_cover: false,
            cover: None,
        })
    }

    fn is_search(&self) -> bool {
        matches!(self.listing, Listing::Candidates(_))
    }

    /// Whether this searches a view. It needs every range, and an owner's work does not grow with the length of a run.
    fn is_of_view(&self) -> bool {
        matches!(&self.listing, Listing::Candidates(it) if it.is_of_view())
    }

    /// Asks again after an owner refused because it and this node knew different rings or schemas. Under a newer ring
    /// the rest of the scan is planned anew; else the owner is asked again.
    fn retry(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        self.retry_at = None;
        self.tries = self.tries.saturating_add(1);
        for index in 0..self.runs.len() {
            let run = &mut self.runs[index];
            if run.forgive(|error| passes(turn.view, error)) && run.answers() >= run.need {
                self.ask_spare(turn, index);
            }
        }
        self.proceed(turn)
    }

    /// Plans the rest of the scan, after `reached`, under the current ring.
    fn begin_anew(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        // Ring and schema change separately, so the ring may lack a keyspace that the schema has.
        let Some(settings) = turn.view.ring.settings(&self.table.keyspace) else {
            let error = CoordinatorError::UnknownKeyspace { keyspace: self.table.keyspace.to_string() };
            return self.fail(turn, error);
        };
        let rule = LevelRule { ring: turn.view.ring, me: turn.view.me, settings, consistency: self.consistency };
        match owner_range(rule, self.reached.token, 1) {
            Ok(OwnerRange { need, .. }) => self.need = need,
            Err(error) => return self.fail(turn, error),
        }
        // The reads of a search's candidates do the repairs.
        self.repairs =
            !self.is_search() && self.consistency == Consistency::All && settings.read_repair != ReadRepair::Off;
        self.ring_version = turn.view.ring.version;
        self.runs.clear();
        self.cover = None;
        self.unplanned = Some(self.reached.clone()).filter(|reached| reached.token <= self.through);
        self.retry_at = None;
        self.proceed(turn)
    }

    /// Shows the available rows, then ends the page or asks for more.
    fn proceed(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if let Some(truncated) = turn.view.schema.successor(&self.table) {
            self.table = Arc::clone(truncated);
            return self.begin_anew(turn);
        }
        if self.ring_version != turn.view.ring.version {
            return self.begin_anew(turn);
        }
        loop {
            match self.show() {
                StopReason::Full => return self.finish(turn, true),
                StopReason::Apart(key) => return self.read_apart(turn, key, None),
                StopReason::Damaged => {
                    let error = self.damaged(turn.view, self.need);
                    return self.fail(turn, error);
                }
                StopReason::All if self.runs.front().is_some_and(|run| run.complete) => self.end_run(),
                StopReason::All => break,
            }
        }
        if self.runs.is_empty() && self.unplanned.is_none() {
            return self.finish(turn, false);
        }
        if self.listing.is_full() {
            // The next page shows whether there are more keys.
            return self.finish(turn, true);
        }
        self.ask_for_more(turn);
        if self.cover.is_some() {
            return self.keep_cover(turn);
        }
        let Some(error) = self.failure(turn.view) else { return Some(self) };
        if !self.may_catch_up(turn.view) {
            return self.fail(turn, error);
        }
        self.retry_at.get_or_insert(turn.retry_at(self.tries, self.times.deadline));
        Some(self)
    }

    /// Asks all other owners once a node of the cover has failed. If they are too few, the runs are asked one by one, which
    /// retries what may pass and names the run that fails.
    fn keep_cover(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let is_asked = |it: &Self| it.cover.as_ref().is_some_and(|cover| cover.is_asked(&it.runs[0]));
        if !is_asked(&self) {
            while self.ask_spare(turn, 0) {}
        }
        if !is_asked(&self) {
            return self.begin_anew(turn);
        }
        // A node that lacks one range refuses all of them, but may stand in for a silent node when the runs are asked one by one.
        let (hedge_after, run) = (self.hedge_after(), &mut self.runs[0]);
        if run.count(|state| matches!(state, State::Refused(ReplicaError::Damaged))) > 0 {
            run.hedge_at.get_or_insert(turn.view.now.after(hedge_after));
        }
        Some(self)
    }

    /// Moves the available partitions of the first run into the page.
    fn show(&mut self) -> StopReason {
        let Some(run) = self.runs.front_mut() else { return StopReason::All };
        while let Listing::Candidates(page) = &mut self.listing
            && let Some(id) = run.candidates.pop_front()
        {
            if page.is_full() {
                return StopReason::Full;
            }
            page.add(&id);
            self.last = Some(id.key.clone());
            self.reached = id;
        }
        while let Some((id, mut partition)) = run.ready.pop_front() {
            // Pages of owners may still have rows from before a truncate.
            partition.floor = partition.floor.max(self.table.floor());
            let is_apart = run.apart.pop_front_if(|next| *next == id).is_some();
            match self.listing.take(&id, partition, is_apart, &self.table, self.visible_at) {
                OfferOutcome::Yes => {}
                OfferOutcome::Full => return StopReason::Full,
                OfferOutcome::Apart => return StopReason::Apart(id.key),
                OfferOutcome::Damaged => return StopReason::Damaged,
            }
            self.last = Some(id.key.clone());
            self.reached = id;
        }
        self.reached = run.after.clone();
        StopReason::All
    }

    /// Reads one key by itself, its rows from `from` on. Answers to the scan's open requests are ignored from now on, and
    /// the requests are sent again later.
    fn read_apart(
        self: Box<Self>,
        turn: &mut Turn<'_, '_>,
        key: PartitionKey,
        from: Option<Bound<ClusteringKey>>,
    ) -> Option<Pending> {
        let plan = match Plan::new(turn.view, Arc::clone(&self.table), key, self.consistency) {
            Ok(plan) => plan.after_attempt(self.attempt),
            Err(error) => return self.fail(turn, error),
        };
        let (times, visible_at) = (self.times, self.visible_at);
        let read_repair = if self.repairs { ReadRepair::Blocking } else { ReadRepair::Off };
        match &self.listing {
            Listing::Keys(keys) => {
                let entry = EntryRead { visible_at, resolve_lww: keys.resolve_lww, read_repair };
                let then = Box::new(move |turn: &mut Turn<'_, '_>, read| match read {
                    Ok(found) => self.shown_apart(turn, found),
                    Err(error) => self.fail(turn, error),
                });
                Reading::ask(turn, plan, times, Purpose::Entry { entry, then })
            }
            Listing::Candidates(_) => unreachable!("a search reads no partition"),
            Listing::Rows(rows) => {
                let gathered = rows.gathering(from);
                let id = DecoratedKey::new(plan.token, plan.key.clone());
                let options = RowsOptions { visible_at, read_repair, is_of_scan: true, takes_turns: false };
                let then = Box::new(move |turn: &mut Turn<'_, '_>, read, attempt| match read {
                    Ok(answer) => Box::new(Scanning { attempt, ..*self }).rows_apart(turn, id, answer),
                    Err(error) => self.fail(turn, error),
                });
                RowsReading::ask_for(turn, plan, gathered, times, options, then)
            }
        }
    }

    /// Continues the scan after a key that was read by itself.
    fn shown_apart(mut self: Box<Self>, turn: &mut Turn<'_, '_>, found: Found) -> Option<Pending> {
        let Found { plan, partition, .. } = found;
        self.attempt = plan.last_attempt();
        let id = DecoratedKey::new(plan.token, plan.key);
        if let Listing::Keys(keys) = &mut self.listing
            && keys.add(id.clone(), partition, &self.table, self.visible_at).is_err()
        {
            let error = self.damaged(turn.view, self.need);
            return self.fail(turn, error);
        }
        self.go_on_after(turn, id)
    }

    /// As `shown_apart`, for rows.
    fn rows_apart(
        mut self: Box<Self>,
        turn: &mut Turn<'_, '_>,
        id: DecoratedKey,
        read: Counted<RowsAnswer>,
    ) -> Option<Pending> {
        if let Listing::Rows(rows) = &mut self.listing {
            rows.passed += read.tombstones;
            rows.add(id.clone(), read.page.partition, read.page.next);
        }
        self.go_on_after(turn, id)
    }

    fn go_on_after(mut self: Box<Self>, turn: &mut Turn<'_, '_>, id: DecoratedKey) -> Option<Pending> {
        self.last = Some(id.key.clone());
        self.reached = id;
        if self.listing.is_full() {
            return self.finish(turn, true);
        }
        self.runs.iter_mut().for_each(Run::forget_questions);
        self.proceed(turn)
    }

    /// Removes the first run, all of whose keys have been read and shown.
    fn end_run(&mut self) {
        let Some(run) = self.runs.pop_front() else { return };
        self.ended += 1;
        // After the run of the last token the scan is over, so the saturated sum is never used.
        self.reached = DecoratedKey::before(Token(run.through.0.saturating_add(1)));
    }

    /// Number of runs read at the same time: one, doubled for each run that has ended without filling the page.
    fn width(&self) -> usize {
        if self.is_of_view() { limits::SCAN_RUNS_MAX } else { limits::SCAN_RUNS_MAX.min(1 << self.ended.min(16)) }
    }

    fn ask_for_more(&mut self, turn: &mut Turn<'_, '_>) {
        while self.runs.len() < self.width()
            && let Some(run) = self.cut_run(turn.view)
        {
            self.runs.push_back(run);
        }
        for index in 0..self.runs.len() {
            let run = &self.runs[index];
            // A run that is read ahead gets one page. A run with too few owners left is not begun.
            if run.complete || run.has_ready() || run.answers() + run.spares() < run.need {
                continue;
            }
            while self.runs[index].answers() < self.runs[index].need && self.ask_spare(turn, index) {}
        }
    }

    /// The next run of the ring, with its owners.
    fn cut_run(&mut self, view: &View<'_>) -> Option<Run> {
        let settings = view.ring.settings(&self.table.keyspace)?;
        let after = self.unplanned.take()?;
        // The level was checked when the scan was planned.
        let partitions_max = if self.is_of_view() { usize::MAX } else { limits::SCAN_RUN_PARTITIONS_MAX };
        let rule = LevelRule { ring: view.ring, me: view.me, settings, consistency: self.consistency };
        let OwnerRange { through, mut owners, need } = owner_range(rule, after.token, partitions_max).ok()?;
        if std::mem::take(&mut self.wants_cover)
            && through < self.through
            && let Some(cover) = Cover::plan(rule, after.token..=self.through)
            && let Some((nodes, need)) = cover.choose(|node| view.reaches(node))
        {
            self.cover = Some(cover);
            return Some(Run::new(after, self.through, need, nodes.into_iter().map(|node| (node, true))));
        }
        let through = through.min(self.through);
        let next = through.0.checked_add(1).filter(|_| through < self.through);
        self.unplanned = next.map(|next| DecoratedKey::before(Token(next)));
        owners.sort_by_key(|node| (self.slow.contains(node), *node != view.me));
        Some(Run::new(after, through, need, owners.into_iter().map(|node| (node, view.reaches(node)))))
    }

    fn hedge_after(&self) -> Duration {
        let is_ranked = matches!(&self.listing, Listing::Candidates(it) if it.is_ranked() && !it.is_of_view());
        if is_ranked { limits::RANKED_HEDGE_AFTER } else { limits::SCAN_HEDGE_AFTER }
    }

    /// Asks one more owner of a run for its page. False if no owner is left.
    fn ask_spare(&mut self, turn: &mut Turn<'_, '_>, index: usize) -> bool {
        let (width, hedge_after) = (self.width(), self.hedge_after());
        let run = &mut self.runs[index];
        let Some(spare) = run.spare() else {
            run.hedge_at = None;
            return false;
        };
        let question = self.questions;
        self.questions += 1;
        run.parts[spare].ask(question, turn.view.now);
        let has_other = run.spare().is_some();
        run.hedge_at = has_other.then(|| turn.view.now.after(hedge_after).min(self.times.deadline));
        // One partition more than the page needs shows whether more keys follow. The number doubles each round, because
        // a run may hold mostly deleted keys.
        let (wanted, table, after, through) =
            (self.listing.partitions_wanted(), self.table.id, run.after.clone(), run.through);
        let op = match &self.listing {
            Listing::Candidates(it) => {
                ReplicaOp::Search(Box::new((it.query.clone(), SearchSpan { table, after, through, count_max: wanted })))
            }
            Listing::Keys(_) | Listing::Rows(_) => ReplicaOp::ReadRange {
                table,
                after,
                through,
                partitions_max: (wanted << run.rounds.min(16)).min(limits::SCAN_PARTITIONS_MAX),
                bytes_max: limits::SCAN_BYTES_MAX / width,
            },
        };
        // A hedge may be sent before the scan is planned anew under a newer ring.
        let since = turn.view.ring.all_owned_since(run.after.token, run.through).min(self.ring_version);
        turn.effects.push(Effect::Send {
            to: run.parts[spare].node,
            token: run.after.token,
            tag: Tag { request: turn.request, owner: question, attempt: 0 },
            fence: Fence { ring_version: self.ring_version, since },
            deadline: self.times.deadline,
            op,
        });
        true
    }

    /// Asks another owner as well, because one is slow. A cover asks all others.
    fn hedge(&mut self, turn: &mut Turn<'_, '_>, index: usize) {
        for part in self.runs[index].parts.iter().filter(|part| matches!(part.state, State::Waiting)) {
            if !self.slow.contains(&part.node) {
                self.slow.push(part.node);
            }
        }
        if self.ask_spare(turn, index) {
            turn.effects.push(Effect::Hedged);
        }
        while self.cover.is_some() && self.ask_spare(turn, index) {}
    }

    fn finish(self: Box<Self>, turn: &mut Turn<'_, '_>, more: bool) -> Option<Pending> {
        let Scanning { listing, times, visible_at, last, reached, .. } = *self;
        listing.answer(turn, times, visible_at, last.filter(|_| more), more.then_some(reached));
        None
    }

    /// Ends the scan early. If any keys were read they become the page, and the next page meets the error. Else the
    /// error is the answer.
    fn fail(self: Box<Self>, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        if self.last.is_some() && !matches!(&self.listing, Listing::Candidates(it) if it.is_ranked()) {
            return self.finish(turn, true);
        }
        let Scanning { listing, times, .. } = *self;
        listing.refuse(turn, times, error);
        None
    }

    /// Reports of the owners of the first run.
    fn reports(&self, view: &View<'_>) -> Vec<ReplicaReport> {
        self.runs.front().map_or_else(Vec::new, |run| run.parts.iter().map(|part| report(part, view)).collect())
    }

    fn acked(&self) -> u32 {
        self.runs.front().map_or(0, |run| self.cover.as_ref().map_or_else(|| run.pages(), |cover| cover.acked(run)))
    }

    fn timeout(&self, view: &View<'_>) -> CoordinatorError {
        CoordinatorError::Timeout { need: self.need, acked: self.acked(), replicas: self.reports(view) }
    }

    fn damaged(&self, view: &View<'_>, damaged: u32) -> CoordinatorError {
        CoordinatorError::Damaged { need: self.need, acked: self.acked(), damaged, replicas: self.reports(view) }
    }

    /// Whether the first run waits only for two nodes to agree on ring or schema.
    fn may_catch_up(&self, view: &View<'_>) -> bool {
        let mut parts = self.runs.front().into_iter().flat_map(|run| &run.parts);
        parts.any(|part| matches!(&part.state, State::Refused(error) if passes(view, error)))
    }

    /// The error of the first run, if too few of its owners can still answer.
    fn failure(&self, view: &View<'_>) -> Option<CoordinatorError> {
        let run = self.runs.front().filter(|run| run.answers() < run.need)?;
        let refusals = run.parts.iter().filter_map(|part| match &part.state {
            State::Refused(error) => Some(error),
            _ => None,
        });
        let shortfall = Shortfall {
            table: &self.table,
            need: run.need,
            acked: run.pages(),
            alive: run.count(|state| !matches!(state, State::Unreachable)),
            refusals: refusals.collect(),
            applied: Applied::No,
        };
        Some(shortfall.error().with_reports(|| self.reports(view)))
    }
}

impl Request for Scanning {
    fn wake_at(&self) -> Mono {
        let hedges = self.runs.iter().filter_map(|run| run.hedge_at);
        hedges.chain(self.retry_at).fold(self.times.deadline, Mono::min)
    }

    /// Scans are bounded by their number. Only candidates can outgrow a page, so they are charged too.
    fn bytes(&self) -> usize {
        if let Listing::Candidates(candidates) = &self.listing { candidates.counted_bytes() } else { 0 }
    }

    fn is_of_scan(&self) -> bool {
        !self.is_search()
    }

    fn is_answered(&self) -> bool {
        false
    }

    fn waits_for(&self, node: NodeId) -> bool {
        self.runs.iter().any(|run| run.waits_for(node))
    }

    fn woken(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let now = turn.view.now;
        if now >= self.times.deadline {
            let error = self.timeout(turn.view);
            return self.fail(turn, error);
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            return self.retry(turn);
        }
        for index in 0..self.runs.len() {
            if self.runs[index].hedge_at.is_some_and(|at| at <= now) {
                let gives_cover_up = self.cover.is_some() && self.runs[index].spares() == 0;
                self.runs[index].hedge_at = None;
                self.hedge(turn, index);
                if gives_cover_up {
                    return self.begin_anew(turn);
                }
            }
        }
        Some(self)
    }

    /// Asks another owner at once. An answer of the suspected one still counts.
    fn suspected(mut self: Box<Self>, turn: &mut Turn<'_, '_>, node: NodeId) -> Option<Pending> {
        for index in 0..self.runs.len() {
            if self.runs[index].waits_for(node) {
                self.hedge(turn, index);
            }
        }
        Some(self)
    }

    fn replied(mut self: Box<Self>, turn: &mut Turn<'_, '_>, tag: Tag, answer: ReplicaAnswer) -> Option<Pending> {
        let is_search = self.is_search();
        // Requests of a scan have attempt 0. Any other attempt belongs to a key that was read by itself, whose `owner` is
        // an index.
        let asked = |run: &'_ Run| run.asked(tag.owner).filter(|_| tag.attempt == 0);
        let Some((run, at)) = self.runs.iter_mut().find_map(|run| asked(run).map(|at| (run, at))) else {
            turn.effects.push(Effect::Late);
            return Some(self);
        };
        let node = run.parts[at].node;
        let state = match answer {
            ReplicaAnswer::Served(Response::Range(page))
                if !is_search && run.is_sound(page.rows.iter().map(|(key, _)| key), page.resume.as_ref()) =>
            {
                State::Page(OwnerPage::Partitions(page))
            }
            ReplicaAnswer::Served(Response::Candidates(page))
                if is_search && run.is_sound(page.keys.iter(), page.resume.as_ref()) =>
            {
                State::Page(OwnerPage::Candidates(page))
            }
            // An answer of the wrong kind counts as lost.
            ReplicaAnswer::Served(_) | ReplicaAnswer::Lost => State::Lost,
            ReplicaAnswer::Refused(error) => {
                turn.other_ring(node, &error);
                State::Refused(error)
            }
        };
        let is_slow = match &state {
            State::Refused(error) => !passes(turn.view, error),
            state => matches!(state, State::Lost),
        };
        if is_slow && !self.slow.contains(&node) {
            self.slow.push(node);
        }
        if matches!(&state, State::Refused(_)) && !is_slow {
            self.retry_at.get_or_insert(turn.retry_at(self.tries, self.times.deadline));
        }
        run.parts[at].state = state;
        if self.cover.as_ref().map_or(run.pages() >= run.need, |cover| cover.is_answered(run)) {
            run.join(self.repairs);
        }
        self.proceed(turn)
    }

    fn hinted(self: Box<Self>, _: &mut Turn<'_, '_>, _: NodeId, _: HintAnswer) -> Option<Pending> {
        Some(self)
    }

    fn abandon(self: Box<Self>, _: &mut Turn<'_, '_>) {}
}

fn report(part: &Part, view: &View<'_>) -> ReplicaReport {
    ReplicaReport {
        node: part.node,
        name: view.ring.node(part.node).map_or_else(String::new, |node| node.name.clone()),
        outcome: match &part.state {
            State::NotAsked => ReplicaOutcome::NotAsked,
            State::Unreachable => ReplicaOutcome::Unreachable,
            State::Waiting => ReplicaOutcome::Waiting,
            State::Page(_) | State::Served => ReplicaOutcome::Data,
            State::Refused(error) => ReplicaOutcome::Refused(error.clone()),
            State::Lost => ReplicaOutcome::Lost,
        },
        wait: part.asked_at.map_or(Duration::ZERO, |asked| view.now.since(asked)),
        digest: None,
        repaired: false,
    }
}
