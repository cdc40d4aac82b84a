//! A scan's life: join the owners' pages in token order, and show what exists, until the page is full, the table ends, or
//! the deadline comes (`docs/mechanism/scan.md`). A search of an index is a scan of its candidates.
//!
//! | file | decides |
//! |---|---|
//! | `layout` | which owners each token needs |
//! | `window` | how far to read ahead |
//! | `cover` | whom to ask, and which keys are complete |
//! | `listing`, `candidates` | what the client's page takes |
//!
//! Only a scan at level `all` repairs: a key whose owners differ is then read by itself. So is a partition that is too wide
//! for an owner's page. A page that ends early says where the next one begins.

mod candidates;
#[cfg(test)]
mod costs;
mod cover;
#[cfg(test)]
mod faults;
mod layout;
mod listing;
#[cfg(test)]
mod model;
mod page;
mod queued;
#[cfg(test)]
mod scripts;
mod window;

pub(crate) use layout::Layouts;
pub(crate) use queued::{AnyScan, Queued};

use crate::{
    Cancellation,
    error::{Applied, CoordinatorError},
    events::{Effect, HintAnswer, ReplicaAnswer, Tag, Times, View},
    level::LevelRule,
    limits,
    messages::{Counted, IndexSearch, KeysScan, RowsAnswer, RowsScan, ScanPosition},
    plan::{Plan, check_read, passes, read_repair_of},
    read::{EntryRead, Found, Narrowing, Purpose, Reading, RowsOptions},
    rows::RowsReading,
    seal_mutant::SealMutant,
    shortfall::Shortfall,
    turn::{Pending, Request, Turn},
};
use candidates::Candidates;
use cover::{Ask, Cover, Open, Standing};
use kula_fault::{Mutant, planted};
use kula_placement::ReadRepair;
use kula_replica::{Fence, ReplicaOp, Response, SearchSpan};
use kula_schema::Table;
use kula_types::{
    ClusteringKey, Consistency, DecoratedKey, Mono, NodeId, PartitionKey, Timestamp, Token, limits::KEY_BYTES_MAX,
};
use layout::Layout;
use listing::{Keys, Listing, OfferOutcome, Rows};
use page::{Entry, Page};
use std::{collections::VecDeque, ops::Bound, sync::Arc};
use window::{Density, Kind, Window};

pub(crate) struct Scanning {
    listing: Listing,
    times: Times,
    table: Arc<Table>,
    consistency: Consistency,
    /// Last token of the range.
    through: Token,
    /// Whether the scan repairs owners that differ: it asks all of them, and the table has read repair.
    repairs: bool,
    /// The time at which values are visible or have expired, the same for all entries.
    visible_at: Timestamp,
    /// Whether the scan lists only this node's data (`RowsScan::is_of_own_copy`).
    is_of_own_copy: bool,
    /// Until the scan is planned, the cover's layout is an empty one of ring 0.
    cover: Cover,
    /// The digests for `ReplicaOp::ReadRange`. Invariant: each was seen before the cover's first request.
    seals: Vec<u64>,
    density: Density,
    window: Option<Window>,
    /// Settled keys that wait to be shown, in order.
    ready: VecDeque<Entry>,
    /// Every key up to this one has been read.
    reached: DecoratedKey,
    /// The last key that was read.
    last: Option<PartitionKey>,
    /// Last attempt of the keys that were read by themselves. The next one goes on from it: a late answer about one key must
    /// not be taken for that about another.
    attempt: u16,
    /// Time of the next retry, after an owner refused because it and this node know different rings or schemas.
    retry_at: Option<Mono>,
    tries: u32,
    cancellation: Cancellation,
}

/// The part of a table that a scan reads.
struct ScanRange {
    table: Arc<Table>,
    from: ScanPosition,
    through: Token,
    is_of_own_copy: bool,
    cancellation: Cancellation,
}

/// The reason why `show` stopped.
enum StopReason {
    /// All available partitions were taken.
    All,
    /// The page is full.
    Full,
    /// The next key must be read by itself.
    Apart(PartitionKey),
    /// The next key must be read by itself, but only after the open requests are answered.
    Waits,
    Damaged,
}

impl Scanning {
    pub fn begin(turn: &mut Turn<'_, '_>, scan: KeysScan, times: Times) -> Option<Pending> {
        let KeysScan { table, after, limit, resolve_lww, consistency, deadline: _, cancellation, reply } = scan;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX).clamp(1, limits::SCAN_ENTRIES_MAX);
        let listing = Listing::Keys(Keys { reply, resolve_lww, limit, entries: Vec::new(), bytes: 0 });
        let from = after.map_or(ScanPosition::From(Token::MIN), ScanPosition::After);
        let range = ScanRange { table, from, through: Token::MAX, is_of_own_copy: false, cancellation };
        Scanning::begin_at(turn, listing, range, consistency, times)
    }

    pub fn begin_rows(turn: &mut Turn<'_, '_>, scan: RowsScan, times: Times) -> Option<Pending> {
        let RowsScan { table, from, through, rows_max, rows_of_partition_max, bytes_max, has_statics, .. } = scan;
        let listing = Listing::Rows(Rows {
            reply: scan.reply,
            rows_left: rows_max.max(1),
            bytes_left: bytes_max.clamp(1, limits::ROWS_ANSWER_BYTES_MAX),
            rows_of_partition_max: rows_of_partition_max.max(1),
            has_statics,
            columns: scan.columns,
            entries: Vec::new(),
            within: None,
            tombstones: scan.tombstones,
            passed: 0,
            rows_wanted: scan.isolation.rows_wanted,
            snapshot: scan.isolation.snapshot.filter(|_| matches!(from, ScanPosition::Within { .. })),
        });
        let range =
            ScanRange { table, from, through, is_of_own_copy: scan.is_of_own_copy, cancellation: scan.cancellation };
        Scanning::begin_at(turn, listing, range, scan.consistency, times)
    }

    pub fn begin_search(turn: &mut Turn<'_, '_>, search: IndexSearch, times: Times) -> Option<Pending> {
        let IndexSearch { table, mut query, after, through, count_max, consistency, deadline: _, cancellation, reply } =
            search;
        query.now = Some(turn.view.wall);
        let listing = Listing::Candidates(Candidates::new(reply, query, count_max));
        let mut scanning = Scanning::new(listing, (table, after, through), consistency, times, turn.view);
        scanning.cancellation = cancellation;
        match check_read(consistency) {
            Ok(()) => scanning.begin_anew(turn),
            Err(error) => scanning.fail(turn, error),
        }
    }

    fn begin_at(
        turn: &mut Turn<'_, '_>,
        listing: Listing,
        ScanRange { table, from, through, is_of_own_copy, cancellation }: ScanRange,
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
        let mut scanning = Scanning::new(listing, (table, reached, through), consistency, times, turn.view);
        (scanning.is_of_own_copy, scanning.cancellation) = (is_of_own_copy, cancellation);
        if planted(Mutant::ScanRepairsFirstPage) && within.is_some() {
            scanning.repairs = false;
        }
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
        view: &View<'_>,
    ) -> Box<Scanning> {
        let has_repair = |settings| read_repair_of(&table, settings) != ReadRepair::Off;
        // The reads of a search's candidates do the repairs.
        let repairs = consistency == Consistency::All
            && !matches!(listing, Listing::Candidates(_))
            && view.ring.settings(&table.keyspace).is_some_and(has_repair);
        let is_of_vectors = matches!(&listing, Listing::Candidates(it) if it.is_ranked() && !it.is_of_view());
        let hedge_after = if is_of_vectors { limits::RANKED_HEDGE_AFTER } else { limits::SCAN_HEDGE_AFTER };
        let snapshot = if let Listing::Rows(rows) = &listing { rows.snapshot.as_deref() } else { None };
        Box::new(Scanning {
            visible_at: snapshot.map_or(view.wall, |it| it.visible_at),
            listing,
            times,
            table,
            consistency,
            through,
            repairs,
            is_of_own_copy: false,
            cover: Cover::new(Arc::default(), reached.clone(), through, hedge_after),
            seals: Vec::new(),
            density: Density::default(),
            window: None,
            ready: VecDeque::new(),
            reached,
            last: None,
            attempt: 0,
            retry_at: None,
            tries: 0,
            cancellation: Cancellation::default(),
        })
    }

    fn is_search(&self) -> bool {
        matches!(self.listing, Listing::Candidates(_))
    }

    fn is_ranked(&self) -> bool {
        matches!(&self.listing, Listing::Candidates(it) if it.is_ranked())
    }

    fn has_old_ring(&self, view: &View<'_>) -> bool {
        self.cover.layout.ring_version != view.ring.version
    }

    /// Asks again after an owner refused because it and this node knew different rings or schemas. Under a newer ring
    /// the rest of the scan is planned anew; else the owner is asked again.
    fn retry(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        self.retry_at = None;
        self.tries = self.tries.saturating_add(1);
        if self.has_old_ring(turn.view) {
            return self.begin_anew(turn);
        }
        if let Some(window) = self.window.as_ref().filter(|_| !self.cancellation.is_cancelled()) {
            let asks = self.cover.retry(window, turn.view.now, |error| passes(turn.view, error));
            asks.into_iter().for_each(|ask| self.send(turn, window, ask));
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
        let own = self.is_of_own_copy.then(|| Arc::new(Layout::of_node(rule.ring, rule.me)));
        match own.map_or_else(|| turn.layouts.of(rule), Ok) {
            Ok(layout) => self.cover = self.cover.renewed(layout, self.reached.clone()),
            Err(error) => return self.fail(turn, error),
        }
        self.cover.avoid(|node| node != turn.view.me && turn.speeds.stalls(turn.view.now, node));
        if let Some(table) = turn.view.schema.table(self.table.id) {
            self.note_seals(table.sealed_digest());
        }
        self.ready.clear();
        self.window = None;
        self.retry_at = None;
        self.proceed(turn)
    }

    /// Accepts pages that are read under these seals. The cover must be renewed with it.
    fn note_seals(&mut self, digest: u64) {
        if digest != 0 && !self.seals.contains(&digest) {
            self.seals.insert(0, digest);
            self.seals.truncate(limits::SCAN_SEALS_MAX);
        }
    }

    /// Shows the available rows, then ends the page or asks for more.
    fn proceed(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if let Some(truncated) = turn.view.schema.successor(&self.table) {
            self.table = Arc::clone(truncated);
            return self.begin_anew(turn);
        }
        // The front end awaits no answer, and an error would count as a failed request.
        if self.cancellation.is_cancelled() {
            return None;
        }
        // A ranked search would lose all its work. Its answers are right unless an owner's fence refuses them.
        if self.has_old_ring(turn.view) && !self.is_ranked() {
            return self.begin_anew(turn);
        }
        match self.show() {
            StopReason::Full => return self.finish(turn, true),
            StopReason::Apart(key) => return self.read_apart(turn, key, None),
            StopReason::Waits => return Some(self),
            StopReason::Damaged => return self.fail_as_damaged(turn),
            StopReason::All if self.cover.is_settled_through(self.through) => return self.finish(turn, false),
            // The next page shows whether there are more keys.
            StopReason::All if self.listing.is_full() => return self.finish(turn, true),
            StopReason::All => self.ask_for_more(turn),
        }
        if !self.cover.is_stuck(turn.view) {
            return Some(self);
        }
        let Standing { need, acked, alive, refusals } = self.cover.standing(turn.view);
        if self.has_old_ring(turn.view) || refusals.iter().any(|error| passes(turn.view, error)) {
            self.retry_at.get_or_insert(turn.retry_at(self.tries, self.times.deadline));
            return Some(self);
        }
        let shortfall = Shortfall { table: &self.table, need, acked, alive, refusals, applied: Applied::No };
        let error = shortfall.error().with_reports(|| self.cover.reports(turn.view));
        self.fail(turn, error)
    }

    /// Moves the settled keys into the page.
    fn show(&mut self) -> StopReason {
        loop {
            if self.ready.front().is_some_and(|entry| entry.is_apart) && self.awaits_many() {
                return StopReason::Waits;
            }
            let Some(Entry { id, mut partition, is_apart }) = self.ready.pop_front() else { break };
            // Pages of owners may still have rows from before a truncate.
            partition.floor = partition.floor.max(self.table.floor());
            let (rows, room) = (partition.rows.len(), self.listing.room().rows);
            match self.listing.take(&id, partition, is_apart, &self.table, self.visible_at) {
                OfferOutcome::Yes => self.density.note_offer(rows, room - self.listing.room().rows),
                OfferOutcome::Full => return StopReason::Full,
                OfferOutcome::Apart => return StopReason::Apart(id.key),
                OfferOutcome::Damaged => return StopReason::Damaged,
            }
            self.last = Some(id.key.clone());
            self.reached = id;
        }
        self.reached = self.cover.settled.key();
        StopReason::All
    }

    /// Whether requests for a whole window are still open. A read of a single key now could discard all their answers.
    fn awaits_many(&self) -> bool {
        let is_open = |window: &Window| window.kind == Kind::ByNode && !self.cover.is_settled_through(window.through);
        self.window.as_ref().is_some_and(is_open) && self.cover.hedge_at().is_some() && !self.listing.is_full()
    }

    /// Reads one key by itself, its rows from `from` on. Answers to the scan's open requests are ignored from now on, and
    /// the requests are sent again later.
    fn read_apart(
        mut self: Box<Self>,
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
        match &mut self.listing {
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
                let (gathered, isolation) = rows.apart(from);
                let wanted = (gathered.until(self.cancellation.clone()), isolation);
                let id = DecoratedKey::new(plan.token, plan.key.clone());
                // A scan that repairs promises equal owners, in all columns.
                let columns = rows.columns.clone().filter(|_| !self.repairs);
                let narrowing = columns.and_then(|columns| Narrowing::of(&plan, columns, rows.has_statics));
                let options = RowsOptions {
                    visible_at,
                    read_repair,
                    is_of_scan: true,
                    takes_turns: false,
                    wants_reports: false,
                    wants_last_write: false,
                };
                let then = Box::new(move |turn: &mut Turn<'_, '_>, read, attempt| match read {
                    Ok(answer) => Box::new(Scanning { attempt, ..*self }).rows_apart(turn, id, answer),
                    Err(error) => self.fail(turn, error),
                });
                RowsReading::ask_for(turn, plan, wanted, narrowing, times, options, then)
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
            return self.fail_as_damaged(turn);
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
            let room = rows.bytes_left;
            rows.add(id.clone(), read.page.partition, read.page.next);
            rows.snapshot = read.snapshot.filter(|_| rows.within.is_some());
            // The next partition is likely as large, and its rows beyond the page's end would be read twice.
            if rows.bytes_left < (room / 2).min(limits::ROWS_PAGE_BYTES_MAX) {
                rows.bytes_left = 0;
            }
        }
        self.go_on_after(turn, id)
    }

    fn go_on_after(mut self: Box<Self>, turn: &mut Turn<'_, '_>, id: DecoratedKey) -> Option<Pending> {
        self.last = Some(id.key.clone());
        self.reached = id;
        if self.listing.is_full() {
            return self.finish(turn, true);
        }
        self.cover.forget_questions();
        self.proceed(turn)
    }

    fn ask_for_more(&mut self, turn: &mut Turn<'_, '_>) {
        let current = self.window.take().filter(|window| !self.cover.is_settled_through(window.through));
        let window = current.unwrap_or_else(|| self.next_window(turn.view));
        self.cover.plan(turn.view, &window).into_iter().for_each(|ask| self.send(turn, &window, ask));
        self.window = Some(window);
    }

    fn next_window(&mut self, view: &View<'_>) -> Window {
        self.cover.begin_window();
        let (layout, from) = (&self.cover.layout, self.cover.settled.clone());
        if self.is_ranked() {
            return Window { from, through: self.through, kind: Kind::ByNode };
        }
        self.density.window(layout, (from, self.through), self.listing.room(), &|node| view.reaches(layout.nodes[node]))
    }

    fn send(&self, turn: &mut Turn<'_, '_>, window: &Window, Ask { node, number, after, through, rounds }: Ask) {
        let (layout, table, token) = (&self.cover.layout, self.table.id, after.token);
        let (wanted, bytes_max) = window.page_size(layout, node, through, self.listing.partitions_wanted());
        let op = match &self.listing {
            Listing::Candidates(it) => {
                let span = SearchSpan { table, after, through, count_max: wanted };
                ReplicaOp::Search(Box::new(it.request(layout, node, span)))
            }
            Listing::Keys(_) | Listing::Rows(_) => ReplicaOp::ReadRange {
                table,
                after,
                through,
                // The number doubles each round, because a node may hold mostly deleted keys.
                partitions_max: (wanted << rounds.min(16)).min(limits::SCAN_PARTITIONS_MAX),
                bytes_max,
                seals: (!SealMutant::ScanIsNotTold.is_planted()).then(|| self.seals.clone()),
            },
        };
        // The exact version costs a look at each ring partition of the span.
        let is_short = layout.count_runs(token, through) <= limits::SCAN_RUNS_MAX;
        let since = if is_short { turn.view.ring.all_owned_since(token, through) } else { layout.owned_since };
        turn.effects.push(Effect::Send {
            to: layout.nodes[node],
            token,
            tag: Tag { request: turn.request, owner: number, attempt: 0 },
            fence: Fence { ring_version: layout.ring_version, since: since.min(layout.ring_version) },
            deadline: self.times.deadline,
            op,
        });
    }

    /// Asks other owners in the place of those that are slow or suspected. Their answers still count.
    fn hedge(mut self: Box<Self>, turn: &mut Turn<'_, '_>, suspect: Option<NodeId>) -> Option<Pending> {
        let now = turn.view.now;
        self.cover.mark_overdue(now, suspect, |node, waited| turn.speeds.outwaited(now, node, waited));
        let before = turn.effects.len();
        let pending = self.proceed(turn);
        if pending.is_some() && turn.effects.len() > before {
            turn.effects.push(Effect::Hedged);
        }
        pending
    }

    fn take_page(&mut self, question: Open, mut page: Page) {
        // A ranked search keeps only the best candidates so far, and no pages. Candidates from stale range data stay
        // among them, because otherwise a truncated list could look complete.
        if let Listing::Candidates(best) = &mut self.listing
            && best.is_ranked()
        {
            std::mem::take(&mut page.entries).iter().for_each(|entry| best.add(&entry.id));
        }
        self.cover.told(question, page, &mut self.density);
        self.cover.settle(self.repairs, &mut self.ready);
    }

    fn finish(self: Box<Self>, turn: &mut Turn<'_, '_>, more: bool) -> Option<Pending> {
        let Scanning { listing, times, visible_at, last, reached, .. } = *self;
        listing.answer(turn, times, visible_at, last.filter(|_| more), more.then_some(reached));
        None
    }

    /// Ends the scan early. If any keys were read they become the page, and the next page meets the error. Else the
    /// error is the answer.
    fn fail(self: Box<Self>, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        if self.last.is_some() && !self.is_ranked() {
            return self.finish(turn, true);
        }
        let Scanning { listing, times, .. } = *self;
        listing.refuse(turn, times, error);
        None
    }

    /// Ends the scan at a key whose joined state cannot be shown.
    fn fail_as_damaged(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let (Standing { need, acked, .. }, replicas) = (self.cover.standing(turn.view), self.cover.reports(turn.view));
        self.fail(turn, CoordinatorError::Damaged { need, acked, damaged: need, replicas })
    }
}

impl Request for Scanning {
    fn wake_at(&self) -> Mono {
        self.cover.hedge_at().into_iter().chain(self.retry_at).fold(self.times.deadline, Mono::min)
    }

    /// Scans are bounded by their number. Only candidates can outgrow a page, so they are charged too.
    fn bytes(&self) -> usize {
        if let Listing::Candidates(candidates) = &self.listing {
            candidates.counted_bytes() + self.cover.key_bytes()
        } else {
            0
        }
    }

    fn is_of_scan(&self) -> bool {
        !self.is_search()
    }

    fn is_answered(&self) -> bool {
        false
    }

    fn waits_for(&self, node: NodeId) -> bool {
        self.cover.waits_for(node)
    }

    fn woken(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let now = turn.view.now;
        if now >= self.times.deadline {
            let Standing { need, acked, .. } = self.cover.standing(turn.view);
            let replicas = self.cover.reports(turn.view);
            return self.fail(turn, CoordinatorError::Timeout { need, acked, replicas });
        }
        if self.retry_at.is_some_and(|at| at <= now) { self.retry(turn) } else { self.hedge(turn, None) }
    }

    fn suspected(self: Box<Self>, turn: &mut Turn<'_, '_>, node: NodeId) -> Option<Pending> {
        self.hedge(turn, Some(node))
    }

    fn replied(mut self: Box<Self>, turn: &mut Turn<'_, '_>, tag: Tag, answer: ReplicaAnswer) -> Option<Pending> {
        let Some(question) = self.cover.open(tag) else {
            turn.effects.push(Effect::Late);
            return Some(self);
        };
        let page = match answer {
            ReplicaAnswer::Served(Response::Range(page)) if !self.is_search() => Ok(Page::from(page)),
            ReplicaAnswer::Served(Response::Candidates(page)) if self.is_search() => Ok(Page::from(page)),
            // The pages that are held may have values whose tombstones this owner has purged.
            ReplicaAnswer::Served(Response::OtherSeals(digest)) if digest != 0 && !self.seals.contains(&digest) => {
                turn.pull_schema(self.cover.layout.nodes[question.node]);
                self.note_seals(digest);
                return self.begin_anew(turn);
            }
            // An answer of the wrong kind counts as lost.
            ReplicaAnswer::Served(_) | ReplicaAnswer::Lost => Err(None),
            ReplicaAnswer::Refused(error) => Err(Some(error)),
        };
        match page {
            Ok(page) if self.cover.is_sound(question, &page) => self.take_page(question, page),
            Ok(_) | Err(None) => self.cover.failed(question, None, false),
            Err(Some(error)) => {
                turn.learn_from(self.cover.layout.nodes[question.node], &error);
                let passes = passes(turn.view, &error);
                if passes {
                    self.retry_at.get_or_insert(turn.retry_at(self.tries, self.times.deadline));
                }
                self.cover.failed(question, Some(error), passes);
            }
        }
        self.proceed(turn)
    }

    fn hinted(self: Box<Self>, _: &mut Turn<'_, '_>, _: NodeId, _: HintAnswer) -> Option<Pending> {
        Some(self)
    }

    fn abandon(self: Box<Self>, _: &mut Turn<'_, '_>) {}
}
