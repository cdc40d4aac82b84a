//! One backup, as its parts describe it.

use crate::{
    BackupError, BackupName, Manifest, Repository,
    background::{Pool, in_parallel},
    coverage::Source,
    format::{Part, StoredSstable},
    limits::{OBJECT_BYTES, OBJECTS_IN_FLIGHT, REQUESTS_IN_FLIGHT},
    stored_files::StoredFiles,
};
use kula_access::Roles;
use kula_lattice::Join;
use kula_placement::{Partitioner, Ring};
use kula_schema::Schema;
use kula_storage::engine::sstable::FORMAT_VERSION;
use kula_types::NodeId;
use std::sync::Arc;

pub struct Backup {
    pub name: BackupName,
    /// Invariant: not empty.
    pub(crate) nodes: Vec<NodeSnapshot>,
    /// The newest ring of the parts.
    pub(crate) ring: Ring,
    /// The joins of all parts.
    pub(crate) schema: Schema,
    pub(crate) roles: Roles,
}

/// A part with its ring, schema and roles decoded.
pub(crate) struct NodeSnapshot {
    pub node: NodeId,
    pub ring: Ring,
    pub schema: Schema,
    roles: Roles,
    pub part: Part,
}

impl NodeSnapshot {
    /// The snapshot that a part describes; None if this release cannot read the part.
    pub fn decode(node: NodeId, part: Part) -> Option<NodeSnapshot> {
        let is_sound = |StoredSstable { content, .. }: &StoredSstable| {
            let is_digest = |digest: &String| blake3::Hash::from_hex(digest).is_ok();
            content.digests.len() as u64 == content.bytes().div_ceil(OBJECT_BYTES as u64)
                && content.digests.iter().all(is_digest)
        };
        if part.sstables.iter().all(is_sound) { NodeSnapshot::of_local_files(node, part) } else { None }
    }

    /// As `decode`, for a snapshot on the node's own disk, whose SSTables have no digests.
    pub fn of_local_files(node: NodeId, part: Part) -> Option<NodeSnapshot> {
        if part.sstable_format > FORMAT_VERSION {
            return None;
        }
        let (ring, schema) = (part.ring.clone().try_into().ok()?, kula_schema::form::decode(&part.schema.0).ok()?);
        Some(NodeSnapshot { node, ring, schema, roles: kula_access::form::decode(&part.roles.0)?, part })
    }
}

impl Backup {
    /// Reads the manifest and the parts of a finished backup, and none of its data.
    pub fn load(repository: &Repository, name: &BackupName) -> Result<Backup, BackupError> {
        let what = format!("backup {name} does not exist or is not finished: {} is missing", name.manifest());
        let manifest = repository.manifest(name)?.ok_or(BackupError::NotFound { what })?;
        Backup::of_senders(repository, name, &manifest.parts)
    }

    /// Writes the manifest of a backup that consists of the parts of these nodes, unless it has one.
    pub fn finish(repository: &Repository, name: &BackupName, senders: &[NodeId]) -> Result<(), BackupError> {
        if repository.manifest(name)?.is_some() {
            return Ok(());
        }
        repository.put_document(&name.manifest(), &Backup::of_senders(repository, name, senders)?.manifest())
    }

    fn of_senders(repository: &Repository, name: &BackupName, senders: &[NodeId]) -> Result<Backup, BackupError> {
        let repository = repository.clone();
        let read = move |(node, object): (NodeId, String)| {
            let Some(part) = repository.document(&object)? else { return Err(BackupError::Missing { object }) };
            NodeSnapshot::decode(node, part).ok_or(BackupError::Newer { object })
        };
        let parts = senders.iter().map(|node| (*node, name.part(*node)));
        Backup::new(name.clone(), in_parallel(parts, OBJECTS_IN_FLIGHT, read).collect::<Result<_, _>>()?)
    }

    pub(crate) fn new(name: BackupName, nodes: Vec<NodeSnapshot>) -> Result<Backup, BackupError> {
        let newest = nodes.iter().map(|node| &node.ring).max_by_key(|ring| ring.version);
        let ring = newest.ok_or_else(|| BackupError::NotFound { what: format!("backup {name} has no parts") })?.clone();
        let (mut schema, mut roles) = (Schema::default(), Roles::default());
        for node in &nodes {
            schema.join(node.schema.clone());
            roles.join(node.roles.clone());
        }
        Ok(Backup { name, nodes, ring, schema, roles })
    }

    pub fn manifest(&self) -> Manifest {
        let parts: Vec<NodeId> = self.nodes.iter().map(|node| node.node).collect();
        let absent = self.ring.nodes.iter().filter(|member| !parts.contains(&member.id));
        Manifest {
            cluster: self.ring.name.clone(),
            absent: absent.map(|member| member.name.clone()).collect(),
            parts,
            bytes: self.bytes(),
            sent_bytes: self.nodes.iter().fold(0, |sum, node| sum.saturating_add(node.part.sent_bytes)),
            is_complete: self.gaps().is_empty(),
        }
    }

    /// Bytes of the SSTables of all nodes.
    pub fn bytes(&self) -> u64 {
        self.sstables().map(|sstable| sstable.content.bytes()).sum()
    }

    pub fn partitioner(&self) -> Partitioner {
        self.ring.partitioner
    }

    /// Reads every object, compares it with its digest, and opens every SSTable. Returns the objects that are damaged
    /// or missing; fails if the store does. `advance` is told the bytes of each good object.
    pub fn verify(
        &self,
        repository: &Repository,
        mut advance: impl FnMut(u64),
    ) -> Result<Vec<BackupError>, BackupError> {
        let mut findings = Vec::new();
        for verified in verify(repository, self.sources_of_all()) {
            match verified {
                Err(finding @ (BackupError::Damaged { .. } | BackupError::Missing { .. })) => findings.push(finding),
                verified => advance(verified?),
            }
        }
        // The opening of an SSTable meets the damage of its objects again.
        findings.sort_by_key(BackupError::to_string);
        findings.dedup();
        Ok(findings)
    }

    pub(crate) fn sources_of_all(&self) -> impl Iterator<Item = Source<'_>> {
        self.nodes.iter().flat_map(|snapshot| {
            snapshot.part.sstables.iter().map(|sstable| Source { node: snapshot.node, sstable, stale_below: None })
        })
    }

    fn sstables(&self) -> impl Iterator<Item = &StoredSstable> {
        self.nodes.iter().flat_map(|node| &node.part.sstables)
    }
}

/// Reads each object of these SSTables and opens them. An item is the bytes of a good object, or an error.
pub(crate) fn verify<'a>(
    repository: &Repository,
    sources: impl Iterator<Item = Source<'a>>,
) -> impl Iterator<Item = Result<u64, BackupError>> {
    let checks = sources.flat_map(|Source { node, sstable, .. }| {
        sstable.content.digests.iter().cloned().map(Check::Object).chain([Check::Open(node, sstable.clone())])
    });
    let (repository, pool) = (repository.clone(), Pool::new(REQUESTS_IN_FLIGHT));
    in_parallel(checks, 2 * OBJECTS_IN_FLIGHT, move |check| match check {
        Check::Object(digest) => repository.verify_data(&digest),
        Check::Open(node, sstable) => {
            StoredFiles::new(Arc::new(repository.clone()), pool.clone(), node, sstable).open_sstable().map(|_| 0)
        }
    })
}

enum Check {
    Object(String),
    Open(NodeId, StoredSstable),
}
