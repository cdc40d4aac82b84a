//! The departures and changes of replication that led to a ring. A reader of the change feed who was away learns from
//! them which logs it has missed, and how many of those the quorums of that time could do without.

use crate::{KeyspaceSettings, Ring, former::Former, limits::TURNOVERS_MAX};
use kula_types::{Name, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The latest turnovers of a ring.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct History {
    /// Version of the latest turnover that is no longer listed; 0 if all are.
    forgotten: u64,
    /// Oldest first.
    turnovers: Vec<Turnover>,
    #[serde(default, skip_serializing_if = "Former::is_empty")]
    former: Former,
}

/// A version of the ring in which members left their data centre, or keyspaces got more copies.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Turnover {
    pub version: u64,
    /// Start of the transfer that ended with it, if one did.
    pub begun: Option<u64>,
    /// The members that left or moved, each with the data centre that it had.
    pub left: Vec<(NodeId, String)>,
    /// `Ring::fewest_copies` before the turnover, of the keyspaces in which it rose.
    pub copies: BTreeMap<Name, u32>,
}

impl History {
    pub fn is_empty(&self) -> bool {
        self.turnovers.is_empty() && self.former.is_empty()
    }

    pub(crate) fn former(&self) -> &Former {
        &self.former
    }

    /// The turnovers after a version; None if some of them are forgotten.
    pub fn since(&self, version: u64) -> Option<impl Iterator<Item = &Turnover>> {
        (self.forgotten <= version).then(|| self.turnovers.iter().filter(move |turnover| turnover.version > version))
    }
}

impl Ring {
    /// The lowest number of replicas that a key has in a data centre which has any, before and after the transfer under
    /// way. With `only`, in that data centre. None if there are no replicas.
    pub fn fewest_copies(&self, settings: &KeyspaceSettings, only: Option<&str>) -> Option<u32> {
        let copies = |owners: &[u16], rf: u32| {
            u32::try_from(BTreeSet::from_iter(owners).len()).map_or(rf, |owning| owning.min(rf))
        };
        let wanted = self.datacentres.iter().enumerate().filter(|(_, dc)| only.is_none_or(|only| only == dc.name));
        let all = wanted.flat_map(|(ordinal, dc)| {
            let after = self.transfer.as_ref().and_then(|transfer| transfer.owners.get(ordinal));
            let after = after.map_or(0, |owners| copies(owners, settings.rf_after_in(&dc.name)));
            [copies(&dc.owners, settings.rf_in(&dc.name)), after]
        });
        all.filter(|copies| *copies > 0).min()
    }

    /// This ring with the history and the statements of its predecessor, and with the turnover between the two.
    #[must_use]
    pub fn succeeding(self, before: &Ring) -> Ring {
        let has_left = |node: &&crate::RingNode| self.node(node.id).is_none_or(|now| now.dc != node.dc);
        let left: Vec<_> = before.nodes.iter().filter(has_left).map(|node| (node.id, node.dc.clone())).collect();
        let mut copies = BTreeMap::new();
        for (name, now) in &self.keyspaces {
            let Some(then) = before.keyspaces.get(name) else { continue };
            if then == now
                && before.datacentres == self.datacentres
                && before.transfer.is_some() == self.transfer.is_some()
            {
                continue;
            }
            // A data centre of its own may have gained copies although the lowest number of all has stayed.
            let has_risen = |dc: Option<&str>| before.fewest_copies(then, dc) < self.fewest_copies(now, dc);
            if has_risen(None) || self.datacentres.iter().any(|dc| has_risen(Some(&dc.name))) {
                copies.extend(before.fewest_copies(then, None).map(|fewest| (name.clone(), fewest)));
            }
        }
        let mut history = before.history().clone();
        history.former = history.former.succeeded(before, &self);
        if !left.is_empty() || !copies.is_empty() {
            let begun = before.transfer.as_ref().filter(|transfer| transfer.is_moved()).map(|transfer| transfer.begun);
            history.turnovers.push(Turnover { version: self.version, begun, left, copies });
        }
        if history.turnovers.len() > TURNOVERS_MAX {
            history.forgotten = history.turnovers.remove(0).version;
        }
        self.with_history(history).with_statements_of(before)
    }
}
