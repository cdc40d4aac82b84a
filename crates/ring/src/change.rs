//! The changes that members can agree on, and the ring that results from each. Pure.
//!
//! A change is a function of the current ring, and is applied just before it is proposed. So changes that others
//! committed first are kept. Changes that would move data are refused.

use crate::RingError;
use kula_placement::{
    Datacentre, KeyspaceSettings, PhaseStep, ProposalId, Ring, RingContextKey, RingFacts, RingNode, StagedChange,
    TransferError,
};
use kula_types::{Name, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// A change of the ring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RingChange {
    /// Sets the replication of a new keyspace. `instead_of` holds the unused settings that the proposer saw under this
    /// name, left over from a dropped keyspace. The change is refused if the ring holds other settings by now.
    CreateKeyspace { name: Name, settings: KeyspaceSettings, instead_of: Option<KeyspaceSettings> },
    /// Sets the replication of a keyspace, whether or not it had settings before.
    SetKeyspace { name: Name, settings: KeyspaceSettings },
    /// Removes the settings of a dropped keyspace, unless the ring has changed since `version`: a new keyspace of that
    /// name may have been created. The crate `operator` removes settings that stay unused.
    DropKeyspace { name: Name, version: u64 },
    /// Sets a member's name and address. The member itself proposes it.
    UpdateMember { node: NodeId, name: String, address: String },
    /// Makes the next version, with nothing changed. A member that has lost votes proposes it, and counts again afterwards.
    Renew,
    /// Raises the cluster format, if the ring is still the one with this version, whose members all know that format.
    RaiseFormat { format: u8, version: u64 },
    /// Sets the keyspaces and the context keys of a backup. No data moves, so the cluster must have none yet.
    Restore { keyspaces: BTreeMap<Name, KeyspaceSettings>, context_keys: Vec<RingContextKey> },
    /// Plans a change of members.
    Stage(StagedChange),
    /// Drops all planned changes.
    ClearStaged,
    /// Commits the planned changes, if the ring still has the plan of this version. `accepts_loss`: also if data may be
    /// missing at the owners that are left.
    BeginTransfer { version: u64, accepts_loss: bool },
    /// Moves partitions from phase to phase.
    StepTransfer { steps: Vec<PhaseStep> },
    /// Ends the transfer that began with this ring version: members that leave are removed.
    EndTransfer { begun: u64 },
    /// Aborts the transfer: data that has moved goes back to its old owners.
    AbortTransfer,
    /// Pauses or resumes the transfer.
    PauseTransfer { is_paused: bool },
    /// Removes members whose data is lost, so many that no majority is left. This node decides it alone, because an operator
    /// said that they will never return.
    Recover { lost: BTreeSet<NodeId> },
    /// Decides a delta of the schema, unless another proposal has followed `after`. Only the settings of new `keyspaces` make
    /// a new version.
    Statements { id: ProposalId, after: Option<ProposalId>, delta: String, keyspaces: BTreeMap<Name, KeyspaceSettings> },
    /// Decides nothing, so that no proposal that was begun earlier can be decided later.
    Conclude,
}

impl RingChange {
    /// The next ring, or None if the change makes no difference.
    pub fn apply(&self, ring: &Ring) -> Result<Option<Ring>, RingError> {
        match self {
            RingChange::Conclude => Ok(Some(ring.with_next_decree())),
            RingChange::Statements { after, .. } if ring.statements().last() != *after => Err(RingError::Contested),
            RingChange::Statements { id, delta, .. } => {
                let next = self.next_version(ring)?.unwrap_or_else(|| ring.with_next_decree());
                Ok(Some(next.with_decided(*id, delta.clone())))
            }
            _ => self.next_version(ring),
        }
    }

    fn next_version(&self, ring: &Ring) -> Result<Option<Ring>, RingError> {
        let next = self.next_ring(ring)?;
        // A transfer waits for its lost members, and no replication can change until it ends.
        let gives_up_members =
            ring.transfer.is_some() && matches!(self, RingChange::BeginTransfer { accepts_loss: true, .. });
        if let Some(next) = next.as_ref().filter(|_| !gives_up_members) {
            ring.check_none_stranded(next)?;
        }
        Ok(next.map(|next| next.succeeding(ring)))
    }

    fn next_ring(&self, ring: &Ring) -> Result<Option<Ring>, RingError> {
        let mut keyspaces = ring.keyspaces.clone();
        match self {
            RingChange::CreateKeyspace { name, settings, instead_of } => {
                let found = keyspaces.insert(name.clone(), settings.clone());
                if found != *instead_of && found.as_ref() != Some(settings) {
                    return Err(RingError::KeyspaceDiffers { keyspace: name.clone() });
                }
            }
            RingChange::SetKeyspace { name, settings } => {
                let next = keyspaces.get(name).and_then(|present| present.next.clone());
                let settings = KeyspaceSettings { next, ..settings.clone() };
                if let Some(present) = keyspaces.insert(name.clone(), settings.clone()) {
                    check_alteration(ring, name, &present, &settings)?;
                }
            }
            RingChange::DropKeyspace { name, version } => {
                keyspaces.retain(|known, _| known != name || ring.version > *version);
            }
            RingChange::UpdateMember { node, name, address } => return with_facts(ring, *node, name, address),
            RingChange::Restore { keyspaces: restored, context_keys } => {
                keyspaces.extend(restored.clone());
                return with_restored(ring, keyspaces, context_keys);
            }
            RingChange::Renew => return Ok(Some(Ring::new(ring.facts().next())?)),
            RingChange::RaiseFormat { format, .. } if ring.format >= *format => return Ok(None),
            RingChange::RaiseFormat { format, version } => {
                if ring.version != *version {
                    return Err(RingError::Contested);
                }
                return Ok(Some(Ring::new(RingFacts { format: *format, is_converted: false, ..ring.facts().next() })?));
            }
            RingChange::Stage(change) if ring.staged.contains(change) => return Ok(None),
            RingChange::Stage(change) => return Ok(Some(ring.with_staged(change.clone())?)),
            RingChange::ClearStaged if ring.staged.is_empty() => return Ok(None),
            RingChange::ClearStaged => return Ok(Some(ring.without_staged()?)),
            RingChange::BeginTransfer { version, accepts_loss } => {
                if !ring.has_plan_of(*version, *accepts_loss) {
                    return Err(RingError::PlanChanged { shown: *version, now: ring.version });
                }
                let next = ring.begin_transfer(*accepts_loss);
                // A keyspace without any replica is the greater harm, so the operator hears of that first.
                if let Err(TransferError::TooFewSources { .. }) = next {
                    ring.check_none_stranded(&ring.begin_transfer(true)?)?;
                }
                return Ok(Some(next?));
            }
            RingChange::StepTransfer { steps } => return Ok(ring.with_steps(steps)?),
            RingChange::EndTransfer { begun } => return Ok(ring.with_end_of(*begun)?),
            RingChange::AbortTransfer => return Ok(Some(ring.with_abort()?)),
            RingChange::PauseTransfer { is_paused } => return Ok(ring.with_pause(*is_paused)?),
            RingChange::Statements { keyspaces: created, .. } => keyspaces.extend(created.clone()),
            RingChange::Conclude => {}
            // Never proposed: `Machine::recover` carries it out.
            RingChange::Recover { .. } => return Err(RingError::MajorityLeft),
        }
        // A keyspace that is created anew makes a new version even with the old settings: then the clean-up after its
        // predecessor's drop no longer applies.
        let replaces_dropped = matches!(self, RingChange::CreateKeyspace { instead_of: Some(_), .. })
            || matches!(self, RingChange::Statements { keyspaces, .. } if !keyspaces.is_empty());
        if keyspaces == ring.keyspaces && !replaces_dropped {
            return Ok(None);
        }
        // A node with an earlier ring lacks these settings and may ask other owners, so no earlier version stays valid.
        let owned_since = Vec::new();
        let version = ring.version + 1;
        Ok(Some(Ring::new(RingFacts { version, keyspaces, owned_since, ..ring.facts().clone() })?))
    }
}

/// Refuses another number of copies: data would have to be copied first.
fn check_alteration(
    ring: &Ring,
    name: &Name,
    present: &KeyspaceSettings,
    settings: &KeyspaceSettings,
) -> Result<(), RingError> {
    // An invalid factor gets its own error later.
    if settings.check().is_ok() && moves_data(ring, present, settings) {
        let what = format!("{} copies of keyspace {name} instead of {}", settings.replication(), present.replication());
        return Err(RingError::MovesData { what });
    }
    Ok(())
}

fn with_restored(
    ring: &Ring,
    keyspaces: BTreeMap<Name, KeyspaceSettings>,
    context_keys: &[RingContextKey],
) -> Result<Option<Ring>, RingError> {
    if ring.transfer.is_some() {
        return Err(RingError::MovesData { what: "a restore during a transfer".into() });
    }
    if keyspaces == ring.keyspaces && context_keys == ring.context_keys {
        return Ok(None);
    }
    let (context_keys, owned_since) = (context_keys.to_vec(), Vec::new());
    Ok(Some(Ring::new(RingFacts { keyspaces, context_keys, owned_since, ..ring.facts().next() })?))
}

fn with_facts(ring: &Ring, node: NodeId, name: &str, address: &str) -> Result<Option<Ring>, RingError> {
    let mut nodes = ring.nodes.clone();
    let Some(member) = nodes.iter_mut().find(|member| member.id == node) else {
        return Err(RingError::MovesData { what: format!("adding node {name}") });
    };
    if member.name == name && member.address == address {
        return Ok(None);
    }
    (member.name, member.address) = (name.to_owned(), address.to_owned());
    Ok(Some(Ring::new(RingFacts { nodes, ..ring.facts().next() })?))
}

/// Whether some key has other owners with these settings.
pub fn moves_data(ring: &Ring, present: &KeyspaceSettings, settings: &KeyspaceSettings) -> bool {
    if ring.transfer.is_some() {
        return present.replication() != settings.replication();
    }
    let copies = |settings: &KeyspaceSettings| -> Vec<usize> {
        let of = |dc: &Datacentre| {
            let owning: BTreeSet<u16> = dc.owners.iter().copied().collect();
            owning.len().min(settings.rf_in(&dc.name) as usize)
        };
        ring.datacentres.iter().map(of).collect()
    };
    let owners = |settings: &KeyspaceSettings| -> Vec<BTreeSet<u16>> {
        let of_partitions = (0..ring.datacentres.len()).flat_map(|ordinal| ring.owners_in(ordinal, settings));
        of_partitions.map(BTreeSet::from_iter).collect()
    };
    copies(present) != copies(settings)
        || (present.strategy != settings.strategy && owners(present) != owners(settings))
}

/// An error if this node's configured data centre, rack or weight differs from the ring. The ring cannot follow the
/// configuration, because these values decide where data is.
pub(crate) fn moving_difference(ring: &Ring, me: &RingNode) -> Option<RingError> {
    let member = ring.node(me.id)?;
    let texts = [("data centre", &member.dc, &me.dc), ("rack", &member.rack, &me.rack)];
    let text = texts.into_iter().find(|(_, known, configured)| known != configured);
    let what = match text {
        Some((what, known, configured)) => format!("{what} {configured:?} instead of {known:?} for node {}", me.name),
        None if member.weight != me.weight => {
            format!("weight {} instead of {} for node {}", me.weight, member.weight, me.name)
        }
        None => return None,
    };
    Some(RingError::MovesData { what })
}
