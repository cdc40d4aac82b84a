//! The stored form of a patch.

use super::{Hex, ReadTable, SchemaForm, SchemaFormError, check, facts_of, form_of, parse, to_bytes};
use crate::{Patch, patch::SharedSeal, retention::Retention};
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
    tables: Vec<Hex>,
}

pub fn encode_patch(patch: &Patch) -> Result<Vec<u8>, SchemaFormError> {
    let hex = |ids: &[_]| ids.iter().copied().map(Hex).collect();
    let seal = |it: &SharedSeal| SealForm {
        seal: Box::new(it.seal),
        retention: it.retention.clone(),
        prior_seal: it.prior_seal,
        tables: hex(&it.tables),
    };
    let seals = patch.seals.iter().map(seal).collect();
    to_bytes(&PatchForm { changed: form_of(&patch.facts), seals, forgotten: hex(&patch.forgotten) })
}

pub fn decode_patch(bytes: &[u8]) -> Result<Patch, SchemaFormError> {
    let PatchForm::<ReadTable> { changed, seals, forgotten } = parse(bytes)?;
    let ids = |ids: Vec<Hex>| ids.into_iter().map(|id| id.0).collect();
    let seal = |SealForm { seal, retention, prior_seal, tables }| {
        check("a seal contradicts itself", seal.is_valid() && retention.iter().all(|it| it.is_within(*seal)))?;
        check("a prior seal is no earlier seal", crate::prior_seal::is_within(prior_seal, *seal))?;
        Ok(SharedSeal { seal: *seal, retention, prior_seal, tables: ids(tables) })
    };
    let seals = seals.into_iter().map(seal).collect::<Result<_, SchemaFormError>>()?;
    Ok(Patch { facts: facts_of(changed)?, seals, forgotten: ids(forgotten) })
}
