//! The open horizons under which tokens must not be sealed, because an owner may have lost data there. Pure.
//!
//! A repair that is still on its way may carry a write that only this owner had. It has the fence's version, so replicas
//! would take it even after their comparison. Only a later fence refuses it. An owner knows `opened` before there is a
//! fence, so its own schema names every horizon that its loss spends.

use super::{
    mutant::{Mutant, planted},
    rules,
};
use kula_schema::Schema;
use kula_types::{Horizon, TableId, TokenSet};
use kula_wire::verbs::round::Scope;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Invariant: no horizon is listed twice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spent(Vec<(Horizon, Scope)>);

impl Spent {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn under(&self, horizon: Horizon) -> Scope {
        self.0.iter().filter(|(of, _)| *of == horizon).map(|(_, scope)| scope).collect()
    }

    /// Returns whether some of the tokens are new.
    pub fn add(&mut self, horizon: Horizon, scope: &Scope) -> bool {
        if planted(Mutant::LossKeepsHorizon) {
            return false;
        }
        let known = self.under(horizon);
        let is_new = !scope.without(&known).is_empty();
        if is_new {
            self.0.retain(|(of, _)| *of != horizon);
            self.0.push((horizon, known.union(scope)));
        }
        is_new
    }

    /// Adds these tokens of each table under the horizons that are open there. Returns whether some are new.
    pub fn add_loss(&mut self, schema: &Schema, lost: impl Fn(TableId) -> TokenSet) -> bool {
        let (mut tables, mut horizons) = (Vec::new(), BTreeSet::new());
        for table in schema.tables().filter(|table| !lost(table.id).is_empty()) {
            tables.push(table.id);
            horizons.extend(table.seals().values().iter().filter_map(rules::open_horizon));
        }
        let (lost, mut is_new) = (Scope::new(tables, TokenSet::all()).map_by(lost, |lost, _| lost), false);
        for horizon in horizons {
            is_new |= self.add(horizon, &rules::open_under(schema, &lost, horizon));
        }
        is_new
    }

    /// Forgets the tokens that are sealed or have a later horizon.
    pub fn prune(&mut self, schema: &Schema) {
        self.0.iter_mut().for_each(|(horizon, scope)| *scope = rules::open_under(schema, scope, *horizon));
        self.0.retain(|(_, scope)| !scope.is_empty());
    }
}
