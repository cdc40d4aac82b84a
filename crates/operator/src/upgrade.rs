//! The cluster format beside the formats that the members' releases know, and the end of an upgrade (`docs/operate/upgrade.md`).

use crate::{Operator, OperatorError};
use kula_gossip::PeerView;
use kula_placement::{Ring, RingNode, StagedChange, form::FORMAT_NEWEST};
use kula_ring::RingChange;
use serde::Serialize;
use std::time::Duration;

/// The answer to `GET /v1/upgrade`.
#[derive(Clone, Debug, Serialize)]
pub struct UpgradeView {
    /// The format that all members write.
    pub format: u8,
    /// The newest format that any node which is up knows.
    pub format_newest: u8,
    /// Members, and nodes whose join is planned, by name.
    pub nodes: Vec<NodeFormat>,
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

    /// Raises the cluster format to the newest one. Afterwards no member can go back to an older release.
    ///
    /// Fails with `UpgradeUnfinished`, and changes nothing, while a node is away or runs an older release.
    pub async fn finalize_upgrade(&self, timeout: Duration) -> Result<UpgradeView, OperatorError> {
        let ring = self.parts().ring.load();
        let view = self.upgrade_of(&ring);
        if view.format < view.format_newest {
            view.check_finalize()?;
            self.change_ring(RingChange::RaiseFormat { format: FORMAT_NEWEST, version: ring.version }, timeout).await?;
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
