//! The cluster that made each backup of a store. Every part of every release has its ring, and so its cluster's id.

use crate::{BackupError, BackupName, Repository};
use kula_placement::Ring;
use kula_types::{ClusterId, NodeId};
use std::collections::BTreeMap;

/// One cluster's use of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenure {
    pub cluster: ClusterId,
    pub first: BackupName,
    pub last: BackupName,
}

impl Tenure {
    /// The tenures in the result of `Repository::clusters`, that with the latest backup first.
    pub fn all(clusters: &BTreeMap<BackupName, ClusterId>) -> Vec<Tenure> {
        let mut all = Vec::<Tenure>::new();
        for (name, cluster) in clusters.iter().rev() {
            match all.iter_mut().find(|it| it.cluster == *cluster) {
                Some(known) => known.first = name.clone(),
                None => all.push(Tenure { cluster: *cluster, first: name.clone(), last: name.clone() }),
            }
        }
        all
    }
}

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
}
