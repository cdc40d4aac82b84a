//! The file `ring.state`, and the ring that a node starts with: the stored one, ring 1 of its own, or ring 0 while it
//! waits for one.
//!
//! The file is replaced atomically, before the ring is published, so a crash leaves the old ring or the new one. A
//! directory that belongs to a cluster never gets a new ring of its own: a node that lost its ring must not form
//! another one over its data.

use crate::{RingError, ballots};
use bytes::Bytes;
use kula_disk::{
    Disk,
    atomic::{self, Format, StateError},
};
use kula_fault::{Mutant, planted};
use kula_placement::{
    KeyspaceSettings, Partitioner, Ring, RingContextKey, RingFacts, RingNode, Secret, TransferError,
    form::{FORMAT_IMPLIED, FORMAT_NEWEST, FORMAT_OLDEST, RingForm},
};
use kula_types::{ClusterId, Name, NodeId};

pub(crate) const FILE: &str = "ring.state";
/// The keyspace that every cluster has from the start.
pub const BUILT_IN: &str = "kv";

/// The facts about this node and its cluster that `open` needs.
#[derive(Clone, Debug)]
pub struct OpenOptions {
    pub me: RingNode,
    /// `cluster` of the configuration.
    pub cluster_name: String,
    pub partitioner: Partitioner,
    /// The cluster that this directory belongs to. None in a new directory, and after a crash between the first ring
    /// and the binding of the directory.
    pub bound: Option<ClusterId>,
    /// Whether the configuration names other nodes that may have a ring. Without them this node forms ring 1 alone.
    pub seeds: bool,
    /// Used only if ring 1 is formed.
    pub drawn: FoundingRandoms,
    /// The number of partitions of that ring.
    pub partitions: u32,
}

/// The random numbers of a new cluster. The caller draws them (`ring::draw`), so that a simulation can choose them.
#[derive(Clone, Debug)]
pub struct FoundingRandoms {
    pub cluster: ClusterId,
    pub context_secret: Secret,
}

/// Loads the ring of this directory. If there is none, returns ring 0 if there are seeds, and otherwise forms ring 1.
/// The returned ring is durable, except ring 0, which is never stored. The caller then binds the directory to
/// `Ring::cluster`.
///
/// If the only member of a cluster has a new name, address, rack or weight, the next version is made at once. A member
/// of a larger cluster proposes its change later.
pub fn open(disk: &dyn Disk, options: OpenOptions) -> Result<Ring, RingError> {
    let Some(ring) = load_checked(disk, &options)? else {
        let OpenOptions { me, cluster_name, partitioner, drawn, seeds, partitions, .. } = options;
        let none = Ring::none(cluster_name, partitioner);
        if seeds {
            return Ok(none);
        }
        let ring = first(&none, drawn, vec![me], partitions, FORMAT_NEWEST)?;
        store(disk, &ring)?;
        return Ok(ring);
    };
    // A sole member without weight would own none of its data.
    if ring.nodes.len() > 1 || options.me.weight == 0 || ring.node(options.me.id) == Some(&options.me) {
        return Ok(ring);
    }
    let next = ring.with_nodes(vec![options.me])?.with_statements_of(&ring);
    store(disk, &next)?;
    Ok(next)
}

/// The stored ring after all checks of `open`, without any write; None if the directory belongs to no cluster yet.
pub fn load_checked(disk: &dyn Disk, options: &OpenOptions) -> Result<Option<Ring>, RingError> {
    let Some(ring) = load(disk)? else {
        return options.bound.map_or(Ok(None), |cluster| Err(RingError::Missing { cluster }));
    };
    check(&ring, options)?;
    // Unreadable promises must stop the start, not the first vote.
    ballots::load(disk, ring.decree())?;
    Ok(Some(ring))
}

/// Removes the file that caused an error of `open`, after an operator accepted its loss and `mark_votes_lost` has run.
/// Returns false, and removes nothing, if the error has another cause.
pub fn give_up(disk: &dyn Disk, error: &RingError) -> Result<bool, RingError> {
    let file = match error {
        RingError::Unreadable(StateError::Damaged { name, .. }) if name == ballots::FILE => ballots::FILE,
        RingError::BallotsAhead { .. } => ballots::FILE,
        RingError::Unreadable(StateError::Damaged { .. }) | RingError::Missing { .. } => FILE,
        _ => return Ok(false),
    };
    match disk.unlink(file) {
        Err(error) if !error.is_not_found() => Err(error.into()),
        Ok(()) | Err(_) => Ok(true),
    }
}

/// Ring 1 with these members and the built-in keyspace, for a node that has the ring `none`.
pub(crate) fn first(
    none: &Ring,
    drawn: FoundingRandoms,
    nodes: Vec<RingNode>,
    partitions: u32,
    format: u8,
) -> Result<Ring, RingError> {
    if nodes.iter().all(|node| node.weight == 0) {
        return Err(TransferError::NobodyLeft.into());
    }
    let key = RingContextKey { id: 1, secret: drawn.context_secret, retired: None };
    let ring = Ring::first(drawn.cluster, none.name.clone(), none.partitioner, partitions, nodes, key)?;
    let mut facts = RingFacts { format, ..ring.facts().clone() };
    let built_in: Name = match BUILT_IN.parse() {
        Ok(name) => name,
        Err(error) => panic!("{BUILT_IN}: {error}"),
    };
    facts.keyspaces.insert(built_in, KeyspaceSettings::default());
    Ok(Ring::new(facts)?)
}

fn check(ring: &Ring, options: &OpenOptions) -> Result<(), RingError> {
    if ring.name != options.cluster_name {
        return Err(RingError::OtherName { found: ring.name.clone(), configured: options.cluster_name.clone() });
    }
    if let Some(bound) = options.bound.filter(|bound| *bound != ring.cluster) {
        return Err(RingError::OtherCluster { found: ring.cluster, bound });
    }
    if ring.node(options.me.id).is_none() {
        let members = ring.nodes.iter().map(|node| node.id).collect();
        return Err(RingError::NotAMember { me: options.me.id, members });
    }
    if ring.partitioner != options.partitioner {
        let (found, configured) = (ring.partitioner, options.partitioner);
        return Err(RingError::OtherPartitioner { found, configured });
    }
    Ok(())
}

/// The file's version rises with the cluster format, so that an older release reports a newer directory, not a damaged one.
fn file_format(cluster_format: u8) -> Format {
    Format { magic: *b"KULARING", version: u32::from(cluster_format - 1) }
}

pub fn load(disk: &dyn Disk) -> Result<Option<Ring>, RingError> {
    load_bytes(disk)?.map(|bytes| from_bytes(&bytes)).transpose()
}

/// The stored form of the ring, of any cluster format.
pub fn load_bytes(disk: &dyn Disk) -> Result<Option<Vec<u8>>, RingError> {
    let stored = atomic::read_since(disk, FILE, file_format(FORMAT_NEWEST), file_format(FORMAT_IMPLIED).version)?;
    Ok(stored.map(|stored| stored.payload))
}

/// Stores the form of a ring in a file that no earlier release opens.
pub fn store_bytes(disk: &dyn Disk, ring: &[u8]) -> Result<(), RingError> {
    Ok(atomic::write_atomic(disk, FILE, file_format(FORMAT_NEWEST), ring)?)
}

/// The node and the cluster of this directory, if the node is the only member.
pub fn sole_member(disk: &dyn Disk) -> Option<(NodeId, ClusterId)> {
    let ring = load(disk).ok().flatten()?;
    match &ring.nodes[..] {
        [only] => Some((only.id, ring.cluster)),
        _ => None,
    }
}

/// Makes a ring durable. After an error the file holds either the old ring or the new one.
pub fn store(disk: &dyn Disk, ring: &Ring) -> Result<(), RingError> {
    assert!(!ring.is_none(), "ring 0 is the lack of a ring");
    if planted(Mutant::RingNotStored) {
        return Ok(());
    }
    let format = if ring.admits_last_release() { FORMAT_OLDEST } else { FORMAT_NEWEST };
    Ok(atomic::write_atomic(disk, FILE, file_format(format), &to_bytes(ring)?)?)
}

/// The encoding in which a ring is stored, sent and voted on. Equal rings have equal bytes.
pub(crate) fn to_bytes(ring: &Ring) -> Result<Bytes, RingError> {
    Ok(serde_json::to_vec(&RingForm::from(ring))?.into())
}

/// Every ring that a node takes from its disk or from a peer passes here, so none is older than the last release's.
pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Ring, RingError> {
    let ring = Ring::try_from(serde_json::from_slice::<RingForm>(bytes)?)?;
    if ring.is_runnable() { Ok(ring) } else { Err(RingError::TooOld { format: ring.format }) }
}
