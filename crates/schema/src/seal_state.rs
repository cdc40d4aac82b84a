//! The state that seal rounds keep for each token of a table, and its join.
//!
//! Every rule applies token by token, so a range that rounds leave out inherits nothing from the others. A healthy table has
//! one state for all tokens. The states of the others are large, and tables with the same history share them.

use crate::{Table, canonical::Canonical, guest_epochs::GuestEpochs, retention::Retention};
use kula_types::{ByToken, Division, Horizon, Horizons, Map, Seal, Set, Timestamp, TokenSpan};
use std::{
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

/// The state of one token.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SealState {
    pub seal: Seal,
    pub prior_seal: Option<u32>,
    pub retention: Option<Box<Retention>>,
    pub guest_epochs: GuestEpochs,
}

/// The states of all tokens of a table.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum SealStates {
    Uniform(SealState),
    Divided(Arc<DividedSeal>),
}

/// States that differ by token, with all that follows from them and would otherwise be computed for each table.
pub(crate) struct DividedSeal {
    pub states: ByToken<SealState>,
    pub digest: u128,
    pub seals: ByToken<Seal>,
    pub fenced: Horizons,
    pub purged: Horizons,
    pub sealed_digest: u64,
    pub highest: Seal,
    pub round_ended: Option<Timestamp>,
    lowest: SealState,
}

/// The results within one change of a schema, so that equal ones are computed once and share their memory.
#[derive(Default)]
pub(crate) struct SealPool {
    divisions: Set<Division>,
    divided: Map<ByToken<SealState>, Arc<DividedSeal>>,
    joins: Map<(SealStates, SealStates), SealStates>,
}

impl SealState {
    fn joined(&self, other: &SealState) -> SealState {
        let mut seal = self.seal;
        seal.join(other.seal);
        let retention = (&self.retention).max(&other.retention).clone();
        let awaited = self.guest_epochs.awaited.max(other.guest_epochs.awaited);
        let guest_epochs = GuestEpochs::new(seal, self.heard().max(other.heard()), awaited);
        SealState { seal, prior_seal: self.prior_seal.max(other.prior_seal), retention, guest_epochs }
    }

    fn hashed(&self, hash: Canonical) -> Canonical {
        let Seal { opened, fenced, sealed, given_up } = self.seal;
        let hash = [opened, fenced, sealed].iter().fold(hash, hashed_horizon);
        let hash = given_up.iter().fold(hash, |hash, at| hash.text("given up").number(at.micros().cast_unsigned()));
        let hash = self.prior_seal.into_iter().fold(hash, |hash, epoch| hash.text("prior seal").number(epoch.into()));
        self.retention.iter().fold(self.guest_epochs.hashed(hash), |hash, retention| retention.hashed(hash))
    }
}

fn hashed_horizon(hash: Canonical, horizon: &Option<Horizon>) -> Canonical {
    match horizon {
        None => hash.text("none"),
        Some(it) => hash.text("horizon").number(it.epoch.into()).number(it.date.micros().cast_unsigned()),
    }
}

fn hashed_by_token<T>(function: &ByToken<T>, hashed: impl Fn(Canonical, &T) -> Canonical) -> Canonical {
    let hash = Canonical::of("kula.seal").bytes(&function.division().map_or(0, Division::digest).to_le_bytes());
    function.values().iter().fold(hash, hashed)
}

/// A hash that is the same on all nodes; 0 if no token has a horizon.
pub(crate) fn digest_of(horizons: &Horizons) -> u64 {
    if horizons.values() == [None] { 0 } else { hashed_by_token(horizons, hashed_horizon).hash_64() }
}

impl SealStates {
    pub fn by_token(&self) -> ByToken<SealState> {
        match self {
            SealStates::Uniform(state) => state.clone().into(),
            SealStates::Divided(divided) => divided.states.clone(),
        }
    }
}

impl DividedSeal {
    fn new(states: ByToken<SealState>, divisions: &mut Set<Division>) -> DividedSeal {
        let seals = states.map(|state| state.seal).sharing(divisions);
        let purged = states.map(SealState::purged).sharing(divisions);
        let mut highest = Seal::default();
        seals.values().iter().for_each(|seal| highest.join(*seal));
        let lowest = SealState {
            seal: seals.values().iter().copied().fold(highest, Seal::meet),
            prior_seal: states.values().iter().map(|state| state.prior_seal).min().flatten(),
            retention: purged.lowest(TokenSpan::ALL).map(Retention::new),
            guest_epochs: GuestEpochs::default(),
        };
        DividedSeal {
            digest: hashed_by_token(&states, |hash, state| state.hashed(hash)).hash_128(),
            fenced: seals.map(|seal| seal.fenced).sharing(divisions),
            sealed_digest: digest_of(&seals.map(|seal| seal.sealed)),
            round_ended: states.values().iter().filter_map(|state| state.retention.as_ref()?.round_ended()).max(),
            states,
            seals,
            purged,
            highest,
            lowest,
        }
    }
}

impl SealPool {
    pub fn share(&mut self, states: ByToken<SealState>) -> SealStates {
        if let Some(state) = states.as_uniform() {
            return SealStates::Uniform(state.clone());
        }
        let known = self.divided.entry(states.sharing(&mut self.divisions));
        let divided = known.or_insert_with_key(|it| Arc::new(DividedSeal::new(it.clone(), &mut self.divisions)));
        SealStates::Divided(divided.clone())
    }

    fn joined(&mut self, own: SealStates, theirs: SealStates) -> SealStates {
        if let (SealStates::Uniform(own), SealStates::Uniform(theirs)) = (&own, &theirs) {
            return SealStates::Uniform(own.joined(theirs));
        }
        if own == theirs {
            return own;
        }
        let both = (own, theirs);
        if let Some(known) = self.joins.get(&both) {
            return known.clone();
        }
        let states = both.0.by_token().zip(&both.1.by_token(), SealState::joined);
        let later = [&both.0, &both.1].into_iter().find(|it| it.by_token() == states);
        let joined = later.cloned().unwrap_or_else(|| self.share(states));
        self.joins.insert(both, joined.clone());
        joined
    }
}

impl Table {
    pub(crate) fn seal_states(&self) -> SealStates {
        let uniform = || SealState {
            seal: self.seal,
            prior_seal: self.prior_seal,
            retention: self.retention.clone(),
            guest_epochs: self.guest_epochs,
        };
        self.divided_seal.clone().map_or_else(|| SealStates::Uniform(uniform()), SealStates::Divided)
    }

    pub(crate) fn set_seal_states(&mut self, states: SealStates) {
        let (SealState { seal, prior_seal, retention, guest_epochs }, divided) = match states {
            SealStates::Uniform(state) => (state, None),
            SealStates::Divided(divided) => (divided.lowest.clone(), Some(divided)),
        };
        (self.seal, self.prior_seal, self.retention, self.divided_seal) = (seal, prior_seal, retention, divided);
        self.guest_epochs = guest_epochs;
    }

    pub(crate) fn join_seal_states(&mut self, theirs: SealStates, pool: &mut SealPool) {
        self.set_seal_states(pool.joined(self.seal_states(), theirs));
    }
}

impl PartialEq for DividedSeal {
    fn eq(&self, other: &DividedSeal) -> bool {
        self.digest == other.digest
    }
}

impl Eq for DividedSeal {}

impl Hash for DividedSeal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.digest.hash(state);
    }
}

impl fmt::Debug for DividedSeal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.states.fmt(f)
    }
}
