//! A model of the horizons of two ranges under two leaders: their epochs, dates, prior seals and graces (ADR 0056).
//!
//! The model has no data, and takes the steps between `opened` and `sealed` as proved. Each leader acts on its own schema, and gets
//! the other's when it will. A round covers either range or both, and any leader may finish it at any later time.
//! A range may be opened again before it is sealed, as after a loss.

use crate::{
    invariants::{Violation, ensure},
    search::require,
    search::{Model, Outcome, explore},
};
use std::{fmt, hash::Hash};

/// The epochs of three rounds, and 0.
const EPOCHS: usize = 4;
const GRACE: u8 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A voter answers the check once for each epoch.
    PromiseOnce,
    /// The promise outlasts a restart.
    StorePromise,
    /// A later epoch has no earlier date than one that was only promised.
    DateAfterPromise,
    /// A table with counters is sealed only with the word of every member, and so of both leaders.
    AwaitWords,
    /// A member gives its word only for the latest horizon that it knows.
    WordForLatest,
    /// A range remembers only the rounds that sealed it.
    RememberOwnRounds,
    /// A range's grace runs from its own seal, not from the first under that horizon.
    RememberOwnEnd,
}

#[derive(Clone, Copy)]
pub struct Scenario {
    pub leaders: usize,
    pub epochs: u8,
    /// The last value of the clock.
    pub ticks: u8,
    /// The ticks by which the second leader's horizons lie further back than the first's.
    pub lag: u8,
    pub has_counters: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
struct Horizon {
    epoch: u8,
    date: u8,
}

/// The order of the fields is that of the join.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
struct Retention {
    purged: Horizon,
    /// By epoch: the end of a round whose grace still runs.
    ended: [Option<u8>; EPOCHS],
}

/// A range in a leader's schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
struct Range {
    opened: Horizon,
    sealed: Horizon,
    prior_seal: u8,
    retention: Retention,
}

/// The true course of a round in one range.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Round {
    date: u8,
    prior_seal: u8,
    has_words: bool,
    sealed_at: Option<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    now: u8,
    /// The schemas, by leader and range.
    schemas: [[Range; 2]; 2],
    /// The promise of a voter that the majorities of both leaders share.
    promised: Horizon,
    /// The rounds, by range and epoch.
    rounds: [[Option<Round>; EPOCHS]; 2],
    has_two_dates: bool,
}

/// The first field is a leader, and the second names ranges.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Open(usize, &'static [usize]),
    Seal(usize, usize),
    PullSchema(usize),
    RestartVoter,
    Tick,
}

type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule>;

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome<Action, World> {
    explore(&Setup::new(scenario, removed_rules))
}

impl Setup<'_> {
    fn next_horizon(&self, world: &World, leader: usize) -> Horizon {
        let known = world.schemas[leader][0].opened.max(world.schemas[leader][1].opened);
        let promised = |rule| if self.obeys(rule) { world.promised } else { known };
        let date = if leader == 0 { world.now } else { world.now.saturating_sub(self.scenario.lag) };
        Horizon {
            epoch: known.epoch.max(promised(Rule::PromiseOnce).epoch) + 1,
            date: date.max(known.date).max(promised(Rule::DateAfterPromise).date),
        }
    }

    fn open(&self, world: &mut World, leader: usize, scope: &[usize]) -> Option<()> {
        let horizon = self.next_horizon(world, leader);
        require(horizon.epoch <= self.scenario.epochs)?;
        world.promised = horizon;
        for &at in scope {
            let (range, rounds) = (&mut world.schemas[leader][at], &mut world.rounds[at]);
            range.opened = horizon;
            if self.scenario.has_counters {
                range.prior_seal = range.prior_seal.max(range.sealed.epoch);
            }
            let round = Round { date: horizon.date, prior_seal: range.prior_seal, has_words: false, sealed_at: None };
            world.has_two_dates |= rounds[usize::from(horizon.epoch)].get_or_insert(round).date != horizon.date;
        }
        Some(())
    }

    /// The leaders give their words as soon as they may.
    fn give_words(&self, world: &mut World) {
        for (at, rounds) in world.rounds.iter_mut().enumerate() {
            let [one, other] = world.schemas.map(|schema| usize::from(schema[at].opened.epoch));
            if let Some(round) = &mut rounds[one.min(other)] {
                round.has_words |= self.scenario.has_counters && self.allows(Rule::WordForLatest, one == other);
            }
        }
    }

    fn seal(&self, world: &mut World, leader: usize, at: usize) -> Option<()> {
        let [range, other] = world.schemas[leader].get_disjoint_mut([at, 1 - at]).ok()?;
        require(range.sealed < range.opened)?;
        range.sealed = range.opened;
        let (epoch, Retention { purged, ended }) = (usize::from(range.sealed.epoch), &mut range.retention);
        let round = world.rounds[at][epoch].as_mut()?;
        require(self.allows(Rule::AwaitWords, round.has_words || !self.scenario.has_counters))?;
        round.sealed_at.get_or_insert(world.now);
        purged.date = purged.date.max(range.sealed.date);
        for (ripe, end) in (0..).zip(ended.iter_mut()) {
            if end.take_if(|end| *end + GRACE <= range.sealed.date).is_some() {
                purged.epoch = purged.epoch.max(ripe);
            }
        }
        let shared_end = other.retention.ended[epoch].filter(|_| !self.obeys(Rule::RememberOwnEnd));
        ended[epoch] = shared_end.or(Some(world.now));
        if !self.obeys(Rule::RememberOwnRounds) {
            other.retention.ended[epoch].get_or_insert(world.now);
        }
        Some(())
    }
}

impl Range {
    fn join(self, other: Range) -> Range {
        Range {
            opened: self.opened.max(other.opened),
            sealed: self.sealed.max(other.sealed),
            prior_seal: self.prior_seal.max(other.prior_seal),
            retention: self.retention.max(other.retention),
        }
    }
}

impl Model for Setup<'_> {
    type Action = Action;
    type World = World;

    fn start(&self) -> World {
        World::default()
    }

    fn actions(&self) -> Vec<Action> {
        use Action::{Open, PullSchema, RestartVoter, Seal, Tick};
        let of_leader =
            |it| [Open(it, &[0]), Open(it, &[1]), Open(it, &[0, 1]), Seal(it, 0), Seal(it, 1), PullSchema(it)];
        (0..self.scenario.leaders).flat_map(of_leader).chain([RestartVoter, Tick]).collect()
    }

    fn after(&self, world: &World, action: Action) -> Option<World> {
        let (mut next, [one, other]) = (*world, world.schemas);
        match action {
            Action::Open(leader, scope) => self.open(&mut next, leader, scope)?,
            Action::Seal(leader, range) => self.seal(&mut next, leader, range)?,
            Action::PullSchema(leader) => next.schemas[leader] = [0, 1].map(|at| one[at].join(other[at])),
            Action::RestartVoter => next.promised = (!self.obeys(Rule::StorePromise)).then(Horizon::default)?,
            Action::Tick => next.now = self.scenario.ticks.min(world.now + 1),
        }
        self.give_words(&mut next);
        (next != *world).then_some(next)
    }

    fn check(&self, world: &World) -> Result<(), Violation> {
        ensure(!world.has_two_dates, Violation::Misdated)?;
        for (at, rounds) in world.rounds.iter().enumerate() {
            ensure(rounds.iter().flatten().is_sorted_by_key(|round| round.date), Violation::Misdated)?;
            let mut watermark = 0;
            for round in rounds.iter().flatten() {
                ensure(round.prior_seal >= watermark, Violation::Miscounted)?;
                watermark = round.sealed_at.map_or(watermark, |_| round.prior_seal);
            }
            for Range { sealed, retention: Retention { purged, .. }, .. } in world.schemas.map(|schema| schema[at]) {
                // The range could make tombstones below an epoch until that one or a later one was sealed there.
                let mut ends = rounds[usize::from(purged.epoch)..].iter().flatten().filter_map(|round| round.sealed_at);
                ensure(purged.epoch == 0 || ends.any(|end| end + GRACE <= sealed.date), Violation::PurgedEarly)?;
            }
        }
        Ok(())
    }

    /// One range purges, or has a prior seal, while the other is held.
    fn is_goal(&self, world: &World) -> bool {
        let goes_on =
            |one: &Range, held: &Range| one.retention.purged.epoch + one.prior_seal > 0 && held.sealed < held.opened;
        world.schemas.iter().any(|[one, other]| goes_on(one, other) || goes_on(other, one))
    }

    /// The two ranges are interchangeable.
    fn canonical(mut world: World) -> impl Hash {
        let of_range = |at: usize| (world.rounds[at], world.schemas.map(|schema| schema[at]));
        if of_range(0) > of_range(1) {
            world.rounds.reverse();
            world.schemas.iter_mut().for_each(|schema| schema.reverse());
        }
        world
    }
}

/// One line of a trace: each leader's ranges.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "time {}", self.now)?;
        self.schemas.iter().flatten().try_for_each(|Range { opened, sealed, prior_seal, retention }| {
            let (Horizon { epoch, date }, sealed, purged) = (opened, sealed.epoch, retention.purged.epoch);
            write!(f, "  [{epoch}/{sealed}/{sealed} dated {date}, prior {prior_seal}, purged {purged}]")
        })
    }
}
