//! A model of one piece that moves as SSTables, from two sources to a receiver (`docs/mechanism/moving-sstables.md`).
//!
//! Both sources have taken an old value and its tombstone, in either order. At least one has taken a later write to another
//! column, which lies above the seal. The model takes the round as proved: each node learns the seal when it will.

use crate::{
    invariants::{Violation, ensure},
    search::require,
    search::{Model, Outcome, explore},
};
use std::{fmt, hash::Hash};

/// A set of the three writes.
type Data = u8;
const VALUE: Data = 1;
const TOMBSTONE: Data = 2;
const LATER: Data = 4;
const SEALED: Data = VALUE | TOMBSTONE;

/// The SSTables that a source may have.
const FILES: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A source flushes its memtable before it offers its SSTables.
    FlushBeforeOffer,
    /// An offer keeps the SSTables of one moment readable, whatever is merged later.
    OfferOneMoment,
    /// Where a further source's sealed SSTables are left out, so is the sealed data in its other ones.
    ForgetSealedOfFurtherSource,
    /// One manifest edit adopts all SSTables of a piece.
    AdoptTogether,
    /// A start deletes staged SSTables, although it takes other unlisted ones back.
    DeleteStagedAtStart,
    /// The piece counts as arrived only after that edit.
    ArriveAfterAdoption,
}

#[derive(Clone, Copy)]
pub struct Scenario {
    /// 1 or 2.
    pub sources: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Source {
    /// All that it has ever taken.
    taken: Data,
    memtable: Data,
    files: [Data; FILES],
    knows_seal: bool,
    offer: Option<Offer>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Offer {
    files: [Data; FILES],
    knows_seal: bool,
    /// The number of SSTables that the receiver has read.
    read: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    sources: [Source; 2],
    /// The receiver's unlisted SSTables, one for each that it has read.
    staged: [[Data; FILES]; 2],
    live: Data,
    has_arrived: bool,
}

/// The first field is a source.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Write(usize, Data),
    Flush(usize),
    LearnSeal(usize),
    Merge(usize),
    Open(usize),
    Read(usize),
    Adopt,
    Arrive,
    RestartReceiver,
}

type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule>;

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome<Action, World> {
    explore(&Setup::new(scenario, removed_rules))
}

impl Source {
    fn flush(&mut self) -> Option<()> {
        if self.memtable != 0 {
            *self.files.iter_mut().find(|file| **file == 0)? = std::mem::take(&mut self.memtable);
        }
        Some(())
    }

    fn merge(&mut self) {
        let purged = if self.knows_seal && self.memtable & SEALED == 0 { SEALED } else { 0 };
        self.files = [(self.files[0] | self.files[1]) & !purged, 0];
    }
}

impl Setup<'_> {
    fn sources<'w>(&self, world: &'w World) -> impl Iterator<Item = &'w Source> + use<'w> {
        world.sources.iter().take(self.scenario.sources)
    }

    fn is_written(&self, world: &World) -> bool {
        self.sources(world).all(|it| it.taken & SEALED == SEALED) && self.sources(world).any(|it| it.taken & LATER != 0)
    }

    fn has_read_all(&self, world: &World) -> bool {
        self.sources(world).all(|source| source.offer.is_some_and(|offer| offer.read == FILES))
    }

    fn open(&self, source: &mut Source) -> Option<()> {
        require(source.offer.is_none())?;
        if self.obeys(Rule::FlushBeforeOffer) {
            source.flush()?;
        }
        source.offer = Some(Offer { files: source.files, knows_seal: source.knows_seal, read: 0 });
        Some(())
    }

    fn read(&self, world: &mut World, at: usize) -> Option<()> {
        let offers: Option<Vec<Offer>> = self.sources(world).map(|source| source.offer).collect();
        let is_covered = offers?.iter().all(|offer| offer.knows_seal) && at > 0;
        let Source { files, offer, .. } = &mut world.sources[at];
        let offer = offer.as_mut()?;
        let file = *if self.obeys(Rule::OfferOneMoment) { &offer.files } else { &*files }.get(offer.read)?;
        let forgets = is_covered && (file & LATER == 0 || self.obeys(Rule::ForgetSealedOfFurtherSource));
        world.staged[at][offer.read] = if forgets { file & !SEALED } else { file };
        offer.read += 1;
        Some(())
    }

    /// Makes the first `count` staged SSTables live.
    fn list(world: &mut World, count: usize) {
        for file in world.staged.as_flattened_mut().iter_mut().filter(|file| **file != 0).take(count) {
            world.live |= std::mem::take(file);
        }
    }

    fn restart_receiver(&self, world: &mut World) {
        Self::list(world, if self.obeys(Rule::DeleteStagedAtStart) { 0 } else { usize::MAX });
        world.staged = Default::default();
        world.sources.iter_mut().for_each(|source| source.offer = None);
    }
}

impl Model for Setup<'_> {
    type Action = Action;
    type World = World;

    fn start(&self) -> World {
        World::default()
    }

    fn actions(&self) -> Vec<Action> {
        use Action::{Adopt, Arrive, Flush, LearnSeal, Merge, Open, Read, RestartReceiver, Write};
        let writes = |it| [VALUE, TOMBSTONE, LATER].map(|write| Write(it, write));
        let of_source = |it| writes(it).into_iter().chain([Flush(it), LearnSeal(it), Merge(it), Open(it), Read(it)]);
        (0..self.scenario.sources).flat_map(of_source).chain([Adopt, Arrive, RestartReceiver]).collect()
    }

    fn after(&self, world: &World, action: Action) -> Option<World> {
        let (mut next, is_staged) = (*world, world.staged != [[0; FILES]; 2]);
        match action {
            Action::Write(at, write) => {
                require(!self.is_written(world) && world.sources[at].taken & write == 0)?;
                next.sources[at].taken |= write;
                next.sources[at].memtable |= write;
            }
            Action::Flush(at) => next.sources[at].flush()?,
            Action::LearnSeal(at) => next.sources[at].knows_seal = self.is_written(world),
            Action::Merge(at) => next.sources[at].merge(),
            Action::Open(at) => {
                require(self.is_written(world) && !world.has_arrived)?;
                self.open(&mut next.sources[at])?;
            }
            Action::Read(at) => self.read(&mut next, at)?,
            Action::Adopt => {
                require(self.has_read_all(world))?;
                Self::list(&mut next, if self.obeys(Rule::AdoptTogether) { usize::MAX } else { 1 });
            }
            Action::Arrive => {
                require(self.has_read_all(world) && self.allows(Rule::ArriveAfterAdoption, !is_staged))?;
                next.has_arrived = true;
            }
            Action::RestartReceiver => self.restart_receiver(&mut next),
        }
        (next != *world).then_some(next)
    }

    /// A read repair or a comparison would spread the value as soon as the receiver has it without its tombstone.
    fn check(&self, world: &World) -> Result<(), Violation> {
        ensure(world.live & SEALED != VALUE, Violation::Resurrected)?;
        ensure(!world.has_arrived || world.live & LATER != 0, Violation::Lost)
    }

    /// The piece has arrived without the purged writes.
    fn is_goal(&self, world: &World) -> bool {
        world.has_arrived && world.live == LATER
    }

    fn canonical(world: World) -> impl Hash {
        world
    }
}

/// One line of a trace. A set of writes is the sum of 1 for the value, 2 for its tombstone and 4 for the later write.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        self.sources.iter().try_for_each(|it| write!(f, "[memtable {}, SSTables {:?}]  ", it.memtable, it.files))?;
        write!(f, "staged {:?}, live {}", self.staged, self.live)
    }
}
