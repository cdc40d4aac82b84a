//! The stored form of a patch.

use super::{
    Hex, ReadTable, SchemaForm, SchemaFormError, facts_of, form_of, parse,
    seals::{SealWriter, states_of},
    to_bytes,
};
use crate::{
    Patch,
    guest_epochs::GuestEpochs,
    patch::SharedSeal,
    retention::Retention,
    seal_state::{SealState, SealStates},
};
use kula_types::Seal;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PatchForm<T> {
    changed: SchemaForm<T>,
    seals: Vec<SealForm>,
    forgotten: Vec<Hex>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SealForm {
    seal: Box<Seal>,
    retention: Option<Box<Retention>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prior_seal: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    divided_seal: Option<usize>,
    #[serde(default, skip_serializing_if = "GuestEpochs::is_unset")]
    guest_epochs: GuestEpochs,
    tables: Vec<Hex>,
}

pub fn encode_patch(patch: &Patch) -> Result<Vec<u8>, SchemaFormError> {
    let hex = |ids: &[_]| ids.iter().copied().map(Hex).collect();
    let mut writer = SealWriter::default();
    let seal = |it: &SharedSeal| {
        let (SealState { seal, prior_seal, retention, guest_epochs }, divided_seal) = match &it.states {
            SealStates::Uniform(state) => (state.clone(), None),
            SealStates::Divided(divided) => (SealState::default(), Some(writer.position_of(divided))),
        };
        let tables = hex(&it.tables);
        SealForm { seal: Box::new(seal), retention, prior_seal, divided_seal, guest_epochs, tables }
    };
    let seals = patch.seals.iter().map(seal).collect();
    to_bytes(&PatchForm { changed: form_of(&patch.facts, writer), seals, forgotten: hex(&patch.forgotten) })
}

pub fn decode_patch(bytes: &[u8]) -> Result<Patch, SchemaFormError> {
    let PatchForm::<ReadTable> { changed, seals, forgotten } = parse(bytes)?;
    let ids = |ids: Vec<Hex>| ids.into_iter().map(|id| id.0).collect();
    let divided = changed.divided_seals.read()?;
    let seal = |SealForm { seal, retention, prior_seal, divided_seal, guest_epochs, tables }| {
        let own = SealStates::Uniform(SealState { seal: *seal, prior_seal, retention, guest_epochs });
        Ok(SharedSeal { states: states_of(own, divided_seal, &divided)?, tables: ids(tables) })
    };
    let seals = seals.into_iter().map(seal).collect::<Result<_, SchemaFormError>>()?;
    Ok(Patch { facts: facts_of(changed, &divided)?, seals, forgotten: ids(forgotten) })
}
