//! The cluster that made each backup of a store. Every part of every release has its ring, and so its cluster's id.

use crate::{BackupError, BackupName, Repository, order::States};
use kula_fault::DrillMutant;
use kula_placement::Ring;
use kula_types::{ClusterId, NodeId};
use std::collections::BTreeMap;

impl Repository {
    /// Leaves out a backup whose cluster no readable part tells. A node belongs to one cluster, so few parts are read.
    pub fn clusters(&self) -> Result<BTreeMap<BackupName, ClusterId>, BackupError> {
        let (mut of_nodes, mut senders) = (BTreeMap::new(), BTreeMap::<BackupName, Vec<NodeId>>::new());
        self.parts()?.into_iter().for_each(|(backup, node)| senders.entry(backup).or_default().push(node));
        let mut clusters = BTreeMap::new();
        for (backup, nodes) in senders {
            let known = nodes.iter().find_map(|node| of_nodes.get(node).copied());
            let Some(cluster) = known.map_or_else(|| self.cluster_of(&backup, &nodes), |it| Ok(Some(it)))? else {
                continue;
            };
            of_nodes.extend(nodes.into_iter().map(|node| (node, cluster)));
            clusters.insert(backup, cluster);
        }
        Ok(clusters)
    }

    fn cluster_of(&self, backup: &BackupName, senders: &[NodeId]) -> Result<Option<ClusterId>, BackupError> {
        for node in senders {
            match self.part(backup, *node) {
                Err(error) if error.is_damage() || matches!(error, BackupError::Newer { .. }) => {}
                part => return Ok(Ring::try_from(part?.ring).ok().map(|ring| ring.cluster)),
            }
        }
        Ok(None)
    }

    /// Fails unless the store has no backups, this cluster made one of them, or it was restored from one. The nightly
    /// backup of a lost cluster's empty successor would otherwise become the latest.
    pub(crate) fn check_own(&self, ring: &Ring, states: &States) -> Result<(), BackupError> {
        let parts = self.parts()?;
        let Some((latest, _)) = parts.last() else { return Ok(()) };
        let restored = states.values().filter_map(|state| state.restore.as_ref()).filter(|restore| restore.is_done);
        let restored = Vec::from_iter(restored.map(|restore| &restore.backup));
        let is_own = parts.iter().any(|(backup, node)| {
            ring.node(*node).is_some() || restored.iter().any(|it| it.starts_with(&backup.to_string()))
        }) || self.clusters()?.values().any(|cluster| *cluster == ring.cluster);
        if DrillMutant::PruneIgnoresClusters.is_planted() {
            return Ok(());
        }
        if is_own { Ok(()) } else { Err(BackupError::Foreign { latest: latest.clone() }) }
    }
}
