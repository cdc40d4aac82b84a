//! The stored form of seals that differ by token. Tables refer to seals by position, and seals likewise to their
//! divisions and horizons, so each is stored once.

use super::{SchemaFormError, check};
use crate::{
    guest_epochs::GuestEpochs,
    retention::Retention,
    seal_state::{DividedSeal, SealPool, SealState, SealStates},
};
use kula_types::{ByToken, Division, Horizon, Map, Seal, Timestamp};
use serde::{Deserialize, Serialize};
use std::{hash::Hash, sync::Arc};

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DividedForm {
    divisions: Vec<Division>,
    horizons: Vec<Horizon>,
    seals: Vec<SealForm>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SealForm {
    division: usize,
    regions: Vec<StateForm>,
}

/// The phases, the purge horizon followed by the remembered rounds, the prior seal, `given_up`, and the guests' `heard`
/// and `awaited`. It has no names of fields, because a seal may have hundreds of regions.
#[derive(Serialize, Deserialize)]
struct StateForm([Option<usize>; 3], Vec<usize>, Option<u32>, Option<Timestamp>, Option<u32>, u32);

/// A list without repetitions.
struct Distinct<T> {
    items: Vec<T>,
    positions: Map<T, usize>,
}

impl<T> Default for Distinct<T> {
    fn default() -> Self {
        Distinct { items: Vec::new(), positions: Map::default() }
    }
}

impl<T: Clone + Eq + Hash> Distinct<T> {
    fn position_of(&mut self, item: &T) -> usize {
        *self.positions.entry(item.clone()).or_insert_with(|| {
            self.items.push(item.clone());
            self.items.len() - 1
        })
    }
}

/// Collects the seals to which a schema or a patch refers.
#[derive(Default)]
pub(super) struct SealWriter(Distinct<Arc<DividedSeal>>);

impl SealWriter {
    pub fn position_of(&mut self, seal: &Arc<DividedSeal>) -> usize {
        self.0.position_of(seal)
    }

    pub fn finish(self) -> DividedForm {
        let (mut divisions, mut horizons, mut seals) = (Distinct::default(), Distinct::default(), Vec::new());
        for divided in self.0.items {
            let Some(division) = divided.states.division() else { unreachable!("a divided seal has borders") };
            let regions = divided.states.values().iter().map(|state| StateForm::of(state, &mut horizons)).collect();
            seals.push(SealForm { division: divisions.position_of(division), regions });
        }
        DividedForm { divisions: divisions.items, horizons: horizons.items, seals }
    }
}

impl DividedForm {
    pub fn is_empty(&self) -> bool {
        self.seals.is_empty()
    }

    pub fn read(&self) -> Result<Vec<SealStates>, SchemaFormError> {
        let mut pool = SealPool::default();
        let seal = |SealForm { division, regions }: &SealForm| {
            let states = regions.iter().map(|state| state.read(&self.horizons)).collect::<Result<_, _>>()?;
            let states = ByToken::of_regions(item(&self.divisions, *division)?, states);
            Ok(pool.share(states.ok_or(SchemaFormError::Contradiction { what: "a seal does not fit its regions" })?))
        };
        self.seals.iter().map(seal).collect()
    }
}

impl StateForm {
    fn of(
        SealState { seal, prior_seal, retention, guest_epochs }: &SealState,
        horizons: &mut Distinct<Horizon>,
    ) -> StateForm {
        let phases = [seal.opened, seal.fenced, seal.sealed].map(|phase| Some(horizons.position_of(&phase?)));
        let retention = retention.iter().flat_map(|it| it.horizons()).map(|it| horizons.position_of(it));
        StateForm(phases, retention.collect(), *prior_seal, seal.given_up, guest_epochs.heard, guest_epochs.awaited)
    }

    fn read(&self, horizons: &[Horizon]) -> Result<SealState, SchemaFormError> {
        let StateForm(phases, retention, prior_seal, given_up, heard, awaited) = self;
        let [opened, fenced, sealed] = phases.map(|phase| phase.map(|it| item(horizons, it)).transpose());
        let retention = retention.iter().map(|it| item(horizons, *it)).collect::<Result<Vec<_>, _>>()?;
        checked(SealState {
            seal: Seal { opened: opened?, fenced: fenced?, sealed: sealed?, given_up: *given_up },
            prior_seal: *prior_seal,
            retention: Retention::of_horizons(&retention),
            guest_epochs: GuestEpochs { heard: *heard, awaited: *awaited },
        })
    }
}

/// The states of a stored table or group of tables, which has either its `own` or a position among the `divided` seals.
pub(super) fn states_of(
    own: SealStates,
    position: Option<usize>,
    divided: &[SealStates],
) -> Result<SealStates, SchemaFormError> {
    match (own, position) {
        (SealStates::Uniform(own), None) => checked(own).map(SealStates::Uniform),
        (SealStates::Uniform(own), Some(position)) if own == SealState::default() => item(divided, position),
        _ => Err(SchemaFormError::Contradiction { what: "a table has two seals" }),
    }
}

fn checked(state: SealState) -> Result<SealState, SchemaFormError> {
    check("a purge horizon is not sealed", state.retention.iter().all(|it| it.is_within(state.seal)))?;
    check("a prior seal is no earlier seal", crate::prior_seal::is_within(state.prior_seal, state.seal))?;
    check("the phases of a seal are out of order", state.seal.is_valid())?;
    check("the epochs of guests do not fit the fence", state.guest_epochs == state.normal_guest_epochs())?;
    Ok(state)
}

fn item<T: Clone>(list: &[T], position: usize) -> Result<T, SchemaFormError> {
    list.get(position).cloned().ok_or(SchemaFormError::Contradiction { what: "a part of a seal is missing" })
}
