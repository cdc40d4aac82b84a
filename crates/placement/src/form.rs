//! The stored form of a ring, which `docs/format/ring.md` describes. Only this form writes the ring's secrets.
//!
//! A ring with unknown fields is refused, because writing it back would lose them.

#![doc = include_str!("../../../docs/format/ring.md")]

use crate::{
    Datacentre, KeyspaceSettings, Partitioner, Phase, Ring, RingContextKey, RingFacts, RingNode, RingValueError,
    Secret, StagedChange, Transfer, limits,
    replace::{Origin, Replacement, Replacements},
};
use kula_types::{ClusterId, Name, NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The newest cluster format that this release knows (`docs/mechanism/upgrade.md`). `next.rs` lists what it adds.
pub const FORMAT_NEWEST: u8 = 8;
/// The format of the last release, which is the oldest that a node runs. The rings of backups may be older.
pub const FORMAT_OLDEST: u8 = FORMAT_NEWEST - 1;
/// The format of a ring that names none.
pub const FORMAT_IMPLIED: u8 = 2;

/// A ring as it is stored. It has no `Debug`, because its secrets are in plain text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RingForm {
    version: u64,
    cluster: ClusterId,
    name: String,
    partitioner: Partitioner,
    partitions: u32,
    rf_balanced: u32,
    nodes: Vec<RingNode>,
    datacentres: Vec<DatacentreForm>,
    keyspaces: BTreeMap<Name, KeyspaceSettings>,
    context_keys: Vec<ContextKeyForm>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    staged: Vec<StagedChange>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    transfer: Option<TransferForm>,
    /// Runs of partitions: how many, and the version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    owned_since: Vec<(u32, u64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    format: Option<u8>,
    #[serde(default, skip_serializing_if = "crate::History::is_empty")]
    history: crate::History,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replacements: Vec<Replacement>,
    /// Runs of partitions, as in `owned_since`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    origins: Vec<(u32, Origin)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    plan_since: Option<u64>,
    #[serde(default, skip_serializing_if = "crate::Statements::is_empty")]
    statements: crate::Statements,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_converted: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TransferForm {
    begun: u64,
    is_abort: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_paused: bool,
    owners: Vec<Vec<u16>>,
    phases: Vec<PhaseRun>,
    voters: Vec<NodeId>,
    joining: Vec<NodeId>,
    leaving: Vec<NodeId>,
    lost: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_loss_final: bool,
    before: Vec<RingNode>,
}

/// Consecutive partitions in the same phase.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PhaseRun {
    count: u32,
    phase: Phase,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DatacentreForm {
    name: String,
    owners: Vec<u16>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ContextKeyForm {
    id: u32,
    /// 64 hexadecimal digits.
    secret: String,
    /// Microseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    retired: Option<i64>,
}

/// Errors of decoding a stored ring.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RingFormError {
    #[error(transparent)]
    Value(#[from] RingValueError),
    #[error("a context key is not 64 hexadecimal digits")]
    Secret,
    #[error("a context key's retirement is not a timestamp")]
    Retired,
    #[error("more partitions are described than a ring has")]
    Phases,
}

impl From<&Ring> for RingForm {
    fn from(ring: &Ring) -> RingForm {
        let facts = ring.facts().clone();
        let replacements = facts.transfer.as_ref().map(|it| it.replacements.clone()).unwrap_or_default();
        let key = |key: RingContextKey| ContextKeyForm {
            id: key.id,
            secret: data_encoding::HEXLOWER.encode(key.secret.expose()),
            retired: key.retired.map(Timestamp::micros),
        };
        RingForm {
            version: facts.version,
            cluster: facts.cluster,
            name: facts.name,
            partitioner: facts.partitioner,
            partitions: facts.partitions,
            rf_balanced: facts.rf_balanced,
            nodes: facts.nodes,
            datacentres: facts
                .datacentres
                .into_iter()
                .map(|dc| DatacentreForm { name: dc.name, owners: dc.owners })
                .collect(),
            keyspaces: facts.keyspaces,
            context_keys: facts.context_keys.into_iter().map(key).collect(),
            staged: facts.staged,
            transfer: facts.transfer.map(TransferForm::from),
            owned_since: runs(&facts.owned_since),
            format: (facts.format != FORMAT_IMPLIED).then_some(facts.format),
            history: ring.history().clone(),
            replacements: replacements.list,
            origins: runs(&replacements.origins),
            plan_since: ring.plan_since,
            statements: ring.statements.clone(),
            is_converted: facts.is_converted,
        }
    }
}

impl TryFrom<RingForm> for Ring {
    type Error = RingFormError;

    fn try_from(form: RingForm) -> Result<Ring, RingFormError> {
        let context_keys = form.context_keys.into_iter().map(context_key).collect::<Result<_, _>>()?;
        let datacentre = |dc: DatacentreForm| Datacentre { name: dc.name, owners: dc.owners };
        let mut facts = RingFacts {
            version: form.version,
            cluster: form.cluster,
            name: form.name,
            partitioner: form.partitioner,
            partitions: form.partitions,
            rf_balanced: form.rf_balanced,
            nodes: form.nodes,
            datacentres: form.datacentres.into_iter().map(datacentre).collect(),
            keyspaces: form.keyspaces,
            context_keys,
            staged: form.staged,
            transfer: form.transfer.map(Transfer::try_from).transpose()?,
            owned_since: expanded(&form.owned_since)?,
            format: form.format.unwrap_or(FORMAT_IMPLIED),
            is_converted: form.is_converted,
        };
        let replacements = Replacements { list: form.replacements, origins: expanded(&form.origins)? };
        match &mut facts.transfer {
            Some(transfer) => transfer.replacements = replacements,
            None if replacements == Replacements::default() => {}
            None => return Err(RingValueError::Transfer("replacements of members").into()),
        }
        let mut ring = Ring::new(facts)?;
        (ring.plan_since, ring.statements) = (form.plan_since, form.statements);
        Ok(ring.with_history(form.history))
    }
}

fn runs<T: Copy + PartialEq>(values: &[T]) -> Vec<(u32, T)> {
    let mut runs: Vec<(u32, T)> = Vec::new();
    for value in values {
        match runs.last_mut() {
            Some((count, same)) if same == value => *count += 1,
            Some(_) | None => runs.push((1, *value)),
        }
    }
    runs
}

fn expanded<T: Copy>(runs: &[(u32, T)]) -> Result<Vec<T>, RingFormError> {
    if runs.iter().map(|(count, _)| u64::from(*count)).sum::<u64>() > u64::from(limits::PARTITIONS_MAX) {
        return Err(RingFormError::Phases);
    }
    Ok(runs.iter().flat_map(|(count, value)| std::iter::repeat_n(*value, *count as usize)).collect())
}

impl From<Transfer> for TransferForm {
    fn from(transfer: Transfer) -> TransferForm {
        let Transfer {
            begun,
            is_abort,
            is_paused,
            owners,
            phases,
            voters,
            joining,
            leaving,
            lost,
            is_loss_final,
            before,
            replacements: _,
        } = transfer;
        let mut runs: Vec<PhaseRun> = Vec::new();
        for phase in phases {
            match runs.last_mut() {
                Some(run) if run.phase == phase => run.count += 1,
                Some(_) | None => runs.push(PhaseRun { count: 1, phase }),
            }
        }
        TransferForm {
            begun,
            is_abort,
            is_paused,
            owners,
            phases: runs,
            voters,
            joining,
            leaving,
            lost,
            is_loss_final,
            before,
        }
    }
}

impl TryFrom<TransferForm> for Transfer {
    type Error = RingFormError;

    fn try_from(form: TransferForm) -> Result<Transfer, RingFormError> {
        let TransferForm {
            begun,
            is_abort,
            is_paused,
            owners,
            phases,
            voters,
            joining,
            leaving,
            lost,
            is_loss_final,
            before,
        } = form;
        let count: u64 = phases.iter().map(|run| u64::from(run.count)).sum();
        if count > u64::from(limits::PARTITIONS_MAX) {
            return Err(RingFormError::Phases);
        }
        let phases = phases.into_iter().flat_map(|run| std::iter::repeat_n(run.phase, run.count as usize)).collect();
        Ok(Transfer {
            begun,
            is_abort,
            is_paused,
            owners,
            phases,
            voters,
            joining,
            leaving,
            lost,
            is_loss_final,
            before,
            replacements: Replacements::default(),
        })
    }
}

fn context_key(form: ContextKeyForm) -> Result<RingContextKey, RingFormError> {
    let retired = form.retired.map(Timestamp::from_micros).transpose().map_err(|_| RingFormError::Retired)?;
    Ok(RingContextKey { id: form.id, secret: secret(&form.secret)?, retired })
}

fn secret(hex: &str) -> Result<Secret, RingFormError> {
    let bytes = data_encoding::HEXLOWER.decode(hex.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.map(Secret::new).ok_or(RingFormError::Secret)
}
