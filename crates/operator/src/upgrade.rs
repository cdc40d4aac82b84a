//! The cluster format beside the formats that the members' releases know, and the end of an upgrade (`docs/operate/upgrade.md`).

use crate::{AlterKeyspace, Operator, OperatorError};
use kula_catalog::Command;
use kula_gossip::PeerView;
use kula_placement::{Mode, Ring, RingNode, StagedChange, form::FORMAT_NEWEST};
use kula_ring::{BUILT_IN, RingChange};
use kula_schema::{Schema, Table, TableChange, TableKind, TableOptions};
use serde::Serialize;
use std::{sync::Arc, time::Duration};

/// The answer to `GET /v1/upgrade`, without the defaults that finalizing changes.
#[derive(Clone, Debug, Serialize)]
pub struct UpgradeView {
    /// The format that all members write.
    pub format: u8,
    /// The newest format that any node which is up knows.
    pub format_newest: u8,
    /// Members, and nodes whose join is planned, by name.
    pub nodes: Vec<NodeFormat>,
}

/// The answer to `GET /v1/upgrade`.
#[derive(Clone, Debug, Serialize)]
pub struct UpgradePlan {
    #[serde(flatten)]
    pub view: UpgradeView,
    /// Whether finalizing makes the built-in keyspace strict.
    pub makes_kv_strict: bool,
    /// The tables to which finalizing gives the default `gc_grace_seconds`, each with its keyspace.
    pub gives_grace_to: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct NodeFormat {
    pub name: String,
    /// The newest format that the node knows. None while it is not up, because it may return with another release.
    pub format_newest: Option<u8>,
}

impl UpgradeView {
    /// Refuses to raise the format unless every node is known to read it.
    fn check_finalize(&self) -> Result<(), OperatorError> {
        let obstacle = |NodeFormat { name, format_newest }: &NodeFormat| match format_newest {
            None => Some(format!("{name} is not up")),
            Some(known) => (*known < self.format_newest).then(|| format!("{name} knows only format {known}")),
        };
        let obstacles: Vec<String> = self.nodes.iter().filter_map(obstacle).collect();
        if obstacles.is_empty() {
            return Ok(());
        }
        Err(OperatorError::UpgradeUnfinished { format: self.format_newest, obstacles })
    }
}

impl Operator {
    pub fn upgrade(&self) -> UpgradeView {
        self.upgrade_of(&self.parts().ring.load())
    }

    pub fn upgrade_plan(&self) -> UpgradePlan {
        let (ring, schema) = (self.parts().ring.load(), self.parts().schema.load());
        // The ring can keep the settings of a dropped keyspace.
        let is_sloppy = schema.keyspace(BUILT_IN).is_some()
            && ring.keyspaces.iter().any(|(name, it)| name.as_str() == BUILT_IN && it.mode == Mode::Sloppy);
        UpgradePlan {
            view: self.upgrade_of(&ring),
            makes_kv_strict: is_sloppy && !ring.has_strict_default(),
            gives_grace_to: lacking_grace(&schema).map(|table| format!("{}.{}", table.keyspace, table.name)).collect(),
        }
    }

    /// Raises the cluster format to the newest one. Afterwards no member can go back to an older release. The built-in
    /// keyspace and the tables without a grace get the defaults of a new cluster.
    ///
    /// Fails with `UpgradeUnfinished`, and changes nothing, while a node is away or runs an older release.
    pub async fn finalize_upgrade(&self, timeout: Duration) -> Result<UpgradeView, OperatorError> {
        let UpgradePlan { view, makes_kv_strict, .. } = self.upgrade_plan();
        if view.format < view.format_newest {
            view.check_finalize()?;
            // The keyspace comes first, because under the new format a sloppy one is the operator's choice.
            if makes_kv_strict {
                let strict = AlterKeyspace { mode: Some(Mode::Strict.to_string()), ..AlterKeyspace::default() };
                self.alter_keyspace(BUILT_IN, strict, timeout).await?;
            }
            let ring = self.parts().ring.load();
            self.upgrade_of(&ring).check_finalize()?;
            self.change_ring(RingChange::RaiseFormat { format: FORMAT_NEWEST, version: ring.version }, timeout).await?;
        }
        // A finalizing that fails here is completed by the next.
        for table in lacking_grace(&self.parts().schema.load()) {
            let (keyspace, name) = (table.keyspace.clone(), table.name.clone());
            let change = TableChange::Options(TableOptions::default().with_default_grace());
            match self.submit(Command::AlterTable { keyspace, name, change, masks: Vec::new() }, timeout).await {
                Ok(()) | Err(OperatorError::NotEverywhere { .. } | OperatorError::UnknownTable { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(self.upgrade())
    }

    fn upgrade_of(&self, ring: &Ring) -> UpgradeView {
        let membership = self.parts().gossip.membership().load();
        let planned = ring.staged.iter().filter_map(|change| match change {
            StagedChange::Join { node } | StagedChange::Replace { new: node, .. } => Some(node),
            _ => None,
        });
        let known = |node: &RingNode| NodeFormat {
            name: node.name.clone(),
            format_newest: membership.get(node.id).filter(|_| self.is_up(node.id)).and_then(PeerView::format_newest),
        };
        let members = ring.nodes.iter().filter(|node| !ring.is_lost(node.id));
        let mut nodes: Vec<NodeFormat> = members.chain(planned).map(known).collect();
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        let format_newest = nodes.iter().filter_map(|node| node.format_newest).fold(FORMAT_NEWEST, u8::max);
        UpgradeView { format: ring.format, format_newest, nodes }
    }
}

/// The users' tables without a grace. A table whose name another has taken is left out, because a command would reach that one.
fn lacking_grace(schema: &Schema) -> impl Iterator<Item = &Arc<Table>> {
    let has_name =
        |table: &Table| schema.resolve(table.keyspace.as_str(), table.name.as_str()).is_ok_and(|it| it.id == table.id);
    let lacks_grace =
        |table: &Table| table.kind == TableKind::Lww && !table.is_internal() && !table.options.has_grace();
    schema.tables().filter(move |table| lacks_grace(table) && has_name(table))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(known: [Option<u8>; 3]) -> Result<(), String> {
        let nodes =
            (1..).zip(known).map(|(number, format_newest)| NodeFormat { name: format!("n{number}"), format_newest });
        UpgradeView { format: 2, format_newest: 3, nodes: nodes.collect() }
            .check_finalize()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_format_rises_only_when_every_node_is_up_and_knows_it() {
        assert_eq!(check([Some(3); 3]), Ok(()));
        let refusal = "the cluster cannot have format 3 yet: n2 knows only format 2; n3 is not up";
        assert_eq!(check([Some(3), Some(2), None]), Err(refusal.into()));
    }
}
