//! Reads rows of one partition, page by page, until as many as wanted exist, or the slices end.
//!
//! Each page is a `Reading`: R owners send the rows at one end of a slice, and how far they looked. Their join is complete
//! up to where all of them looked, and is repaired like any other read. Rows that are deleted or have expired do not
//! count, whichever owner knows of it; so while rows are missing the next page is asked for. Memory is bounded: a page of
//! each owner, and the rows of the answer.
//!
//! All pages of an answer are read from one snapshot. A read whose first page is too short and has none begins again.

#[cfg(test)]
mod digests;
mod gathered;
#[cfg(test)]
mod model;

use crate::{
    error::CoordinatorError,
    events::{Effect, Times},
    isolation::Isolation,
    limits,
    messages::{Counted, RowsAnswer},
    plan::Plan,
    read::{Found, Narrowing, Purpose, Reading, RowsOptions, RowsPage, Source},
    report::ReplicaReport,
    turn::{Pending, Turn},
};
pub use gathered::Gathered;
use kula_actor::Reply;
use kula_fault::{Mutant, planted};
use kula_lattice::SliceLimit;
use kula_types::Mono;

pub(crate) struct RowsReading {
    times: Times,
    options: RowsOptions,
    gathered: Gathered,
    narrowing: Option<Narrowing>,
    source: Source,
    /// Whether the read goes on in snapshots. Those need cluster format 8.
    is_isolated: bool,
    /// As in `Isolation`.
    rows_wanted: usize,
    /// `gathered` before its first page, if the read may have to begin again.
    start: Option<gathered::Start>,
    /// Number of snapshots that the read may still lose. That of the reader cannot be replaced.
    losses_left: u32,
    /// As in `Isolation`.
    is_patient: bool,
    /// As in `Counted`.
    last_write: Option<Mono>,
    /// The owners' answers to the last page that was read.
    served: Served,
    then: Continuation,
}

/// Takes the rows, and the attempt in which owners were asked for the last page of them.
type Continuation =
    Box<dyn FnOnce(&mut Turn<'_, '_>, Result<Counted<RowsAnswer>, CoordinatorError>, u16) -> Option<Pending> + Send>;

#[derive(Default)]
struct Served {
    acked: u32,
    rf: u32,
    has_guests: bool,
    attempt: u16,
    replicas: Vec<ReplicaReport>,
}

impl RowsReading {
    pub fn begin(
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        wanted: (Gathered, Isolation),
        narrowing: Option<Narrowing>,
        options: RowsOptions,
        times: Times,
        reply: Reply<Result<Counted<RowsAnswer>, CoordinatorError>>,
    ) -> Option<Pending> {
        let then: Continuation = Box::new(move |turn, answer, _| {
            turn.effects.push(Effect::AnswerRows { timing: times.timing(turn.view.now), reply, answer });
            None
        });
        RowsReading::ask_for(turn, plan, wanted, narrowing, times, options, then)
    }

    /// Reads rows for another request.
    pub fn ask_for(
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        (gathered, isolation): (Gathered, Isolation),
        narrowing: Option<Narrowing>,
        times: Times,
        options: RowsOptions,
        then: Continuation,
    ) -> Option<Pending> {
        let Isolation { rows_wanted, snapshot, reads_again, is_patient, .. } = isolation;
        let mut is_isolated = turn.view.ring.isolates_pages();
        if planted(Mutant::PageOfSeveralMoments) {
            is_isolated = false;
        }
        let losses_left = if snapshot.is_some() { 0 } else { limits::SNAPSHOT_LOSSES_MAX };
        let (_, rows_max) = gathered.counts();
        let may_go_on = rows_max >= limits::SNAPSHOT_ROWS_MIN || rows_wanted > rows_max;
        let source = match snapshot {
            Some(snapshot) => Source::Snapshot(snapshot),
            None if is_isolated && reads_again => Source::NewSnapshot,
            None if is_isolated && may_go_on => Source::SnapshotIfCut,
            None => Source::Present,
        };
        let (served, start, last_write) = Default::default();
        let reading = RowsReading {
            times,
            options,
            gathered,
            narrowing,
            source,
            is_isolated,
            rows_wanted,
            start,
            losses_left,
            is_patient,
            last_write,
            served,
            then,
        };
        reading.ask(turn, plan)
    }

    /// Asks for the next page, or answers if there is none.
    fn ask(mut self, turn: &mut Turn<'_, '_>, plan: Plan) -> Option<Pending> {
        // Fallbacks can serve a single row, but no page of several.
        let are_together = !plan.has_fallbacks();
        let (slices, (slice, limit)) = match are_together.then(|| self.gathered.next_together()).flatten() {
            Some((slices, limit)) => (Some(slices.clone()), (slices.hull(), limit)),
            None => match self.gathered.next(plan.table.has_one_row()) {
                Some(next) => (None, next),
                None => return self.answer(turn),
            },
        };
        // A snapshot of the first request's slice would lack the others, and a single row is never cut.
        if matches!(self.source, Source::SnapshotIfCut)
            && (limit == SliceLimit::NONE || !self.gathered.lies_within(&slice))
        {
            self.source = Source::Present;
        }
        let page = RowsPage {
            options: self.options,
            slice,
            slices,
            limit,
            held_bytes: self.gathered.bytes(),
            narrowing: self.narrowing.clone(),
            source: self.source.clone(),
            may_begin_again: self.losses_left > 0,
            is_patient: self.is_patient,
        };
        let times = self.times;
        let then = Box::new(move |turn: &mut Turn<'_, '_>, read| match read {
            Ok(found) => self.add(turn, found),
            Err(error) => self.fail(turn, error),
        });
        Reading::ask(turn, plan, times, Purpose::Rows { page, then })
    }

    fn add(mut self, turn: &mut Turn<'_, '_>, found: Found) -> Option<Pending> {
        let Found { plan, partition, covers, snapshot, is_lost, last_write, .. } = found;
        if is_lost {
            (self.losses_left, self.is_patient) = (self.losses_left - 1, true);
            return self.begin_again(turn, &plan);
        }
        if self.is_isolated && !self.gathered.has_begun() && !self.gathered.ends_with(&partition, &covers) {
            self.start = Some(self.gathered.start());
        }
        if !matches!(self.source, Source::Snapshot(_)) {
            self.source = snapshot.map_or(Source::Present, Source::Snapshot);
        }
        self.last_write = self.last_write.max(last_write);
        self.gathered.add(partition, &covers, self.options.visible_at);
        let has_guests = self.served.has_guests || plan.has_fallbacks();
        self.served = Served {
            acked: plan.need,
            rf: plan.rf,
            has_guests,
            attempt: plan.last_attempt(),
            replicas: if self.options.wants_reports { plan.reports(turn.view) } else { Vec::new() },
        };
        let (has_rest, is_full) =
            (self.gathered.resume().is_some() && !self.gathered.is_cancelled(), self.gathered.is_full());
        let goes_on = has_rest && (!is_full || self.gathered.counts().0 < self.rows_wanted);
        if goes_on && self.start.is_some() && matches!(self.source, Source::Present) {
            return self.begin_again(turn, &plan);
        }
        if is_full || !has_rest {
            return self.answer(turn);
        }
        match plan.again(turn.view) {
            Ok(plan) => self.ask(turn, plan),
            Err(error) => self.fail(turn, error),
        }
    }

    /// Drops the rows so far, and reads them from a new snapshot.
    fn begin_again(mut self, turn: &mut Turn<'_, '_>, plan: &Plan) -> Option<Pending> {
        let Some(start) = self.start.take() else { unreachable!("a read that goes on has kept its start") };
        self.gathered.begin_again(start);
        self.source = Source::NewSnapshot;
        match plan.again(turn.view) {
            Ok(plan) => self.ask(turn, plan),
            Err(error) => self.fail(turn, error),
        }
    }

    /// Ends the read early. If any page was read, its rows are the answer, and the next page meets the error.
    fn fail(self, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        if self.gathered.has_begun() { self.answer(turn) } else { (self.then)(turn, Err(error), 0) }
    }

    fn answer(self, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let RowsReading { times, options, gathered, source, last_write, served, then, .. } = self;
        let (next, timing) = (gathered.resume(), times.timing(turn.view.now));
        let Served { acked, rf, has_guests, attempt, replicas } = served;
        let (tombstones, partition, visible_at) = (gathered.tombstones(), gathered.into_found(), options.visible_at);
        let page = RowsAnswer { partition, visible_at, next, acked, rf, has_guests, replicas, timing };
        let snapshot = if let Source::Snapshot(snapshot) = source { Some(snapshot) } else { None };
        then(turn, Ok(Counted { page, tombstones, snapshot, last_write }), attempt)
    }
}
