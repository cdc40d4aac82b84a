//! One backup, as its parts describe it.

use crate::{
    BackupError, BackupName, Manifest, Repository, SourceSet,
    archive::Replay,
    coverage::Source,
    format::{Part, StoredSstable},
    limits::OBJECT_BYTES,
    parts::{self, IsRead},
};
use kula_access::Roles;
use kula_lattice::Join;
use kula_placement::{Partitioner, Ring};
use kula_schema::Schema;
use kula_storage::engine::{
    TokenSet,
    sstable::{FORMAT_VERSION, FileId},
};
use kula_types::{ClusterId, Name, NodeId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Clone)]
pub struct Backup {
    pub name: BackupName,
    /// Invariant: not empty.
    pub(crate) nodes: Vec<NodeSnapshot>,
    /// The newest ring of the parts.
    pub(crate) ring: Ring,
    /// The joins of all parts.
    pub(crate) schema: Schema,
    pub(crate) roles: Roles,
    /// By SSTable: the tokens that cannot be read. The parts list them as lacking.
    pub(crate) left_out: BTreeMap<FileId, TokenSet>,
    /// The manifest's `Coverage::used`; None if that is unknown, in which case every keyspace may be in use.
    pub(crate) used: Option<BTreeSet<Name>>,
    pub(crate) findings: Vec<BackupError>,
    /// The archive's writes that follow. `schema` and `roles` then include those of its mark.
    pub(crate) replay: Option<Replay>,
}

/// A part with its ring, schema and roles decoded.
#[derive(Clone)]
pub(crate) struct NodeSnapshot {
    pub node: NodeId,
    pub ring: Ring,
    pub schema: Schema,
    roles: Roles,
    pub part: Part,
    pub _memory: Option<Arc<kula_resources::Grant>>,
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
        Some(NodeSnapshot { node, ring, schema, roles: kula_access::form::decode(&part.roles.0)?, part, _memory: None })
    }
}

impl Backup {
    /// Reads the manifest and the parts of a finished backup, and none of its data.
    pub fn load(repository: &Repository, name: &BackupName) -> Result<Backup, BackupError> {
        Backup::of_order(repository, name, None, &mut |_| true)
    }

    /// Writes the manifest of a backup that consists of the parts of these nodes, unless it has one.
    pub fn finish(repository: &Repository, name: &BackupName, senders: &[NodeId]) -> Result<(), BackupError> {
        if repository.manifest(name)?.is_some() {
            return Ok(());
        }
        let mut backup = Backup::of_senders(repository, name, senders, &mut |_| false)?;
        if let Some(in_time) = backup.without_late_snapshots() {
            backup = Backup::new(name.clone(), in_time)?;
        }
        backup.used = Some(backup.keyspaces_ever_used(repository)?);
        repository.put_document(&name.manifest(), &backup.manifest())
    }

    /// The keyspaces for which this backup, or an earlier one of its cluster that can be read, has data. Each manifest passes
    /// them on, so the search ends at the first one, and a prune does not make a keyspace look unused.
    fn keyspaces_ever_used(&self, repository: &Repository) -> Result<BTreeSet<Name>, BackupError> {
        let (mut used, clusters) = (self.keyspaces_with_data(), repository.clusters()?);
        for (name, _) in clusters.iter().rev().filter(|(name, it)| **name != self.name && **it == self.cluster()) {
            if let Some(coverage) = if_readable(repository.manifest(name))?.flatten().and_then(|it| it.coverage) {
                used.extend(coverage.used);
                // A name after this backup's own may come from a clock that was ahead, so it does not end the search.
                if *name < self.name {
                    break;
                }
            } else if let Some(earlier) = if_readable(Backup::salvage_for(repository, name, &mut |_| false))? {
                used.extend(earlier.keyspaces_with_data());
            }
        }
        used.retain(|name| self.schema.keyspace(name.as_str()).is_some());
        Ok(used)
    }

    /// As `load`, from the parts that can be read: a damaged one counts as that of an absent node. Without a manifest the
    /// store's list names the parts, which alone decide whether the backup is complete. Fails if none can be read.
    pub fn salvage(repository: &Repository, name: &BackupName) -> Result<Backup, BackupError> {
        Backup::salvage_for(repository, name, &mut |_| true)
    }

    /// As `salvage`, for a job that reads only some SSTables.
    pub(crate) fn salvage_for(
        repository: &Repository,
        name: &BackupName,
        is_read: IsRead<'_>,
    ) -> Result<Backup, BackupError> {
        let (mut findings, mut nodes, mut used) = (Vec::new(), Vec::new(), None);
        let senders = match repository.manifest(name) {
            Ok(Some(manifest)) => {
                used = manifest.coverage.map(|coverage| coverage.used);
                manifest.parts
            }
            Err(error) if !error.is_damage() => return Err(error),
            unread => {
                findings.push(unread.err().unwrap_or_else(|| unfinished(name)));
                repository.parts()?.into_iter().filter(|(backup, _)| backup == name).map(|(_, node)| node).collect()
            }
        };
        for snapshot in parts::load(repository, name, &senders, is_read) {
            match snapshot {
                Err(damage) if damage.is_damage() => findings.push(damage),
                snapshot => nodes.push(snapshot?),
            }
        }
        match findings.last() {
            Some(finding) if nodes.is_empty() => Err(finding.clone()),
            _ => Ok(Backup { used, findings, ..Backup::new(name.clone(), nodes)? }),
        }
    }

    /// The backup as an order names it. Without a set of sources every part and object must be whole.
    pub(crate) fn of_order(
        repository: &Repository,
        name: &BackupName,
        sources: Option<&SourceSet>,
        is_read: IsRead<'_>,
    ) -> Result<Backup, BackupError> {
        let Some(SourceSet { nodes, left_out, .. }) = sources else {
            let manifest = repository.manifest(name)?.ok_or_else(|| unfinished(name))?;
            let used = manifest.coverage.map(|coverage| coverage.used);
            return Ok(Backup { used, ..Backup::of_senders(repository, name, &manifest.parts, is_read)? });
        };
        let mut backup = Backup::of_senders(repository, name, nodes, is_read)?;
        backup.leave_out(left_out);
        backup.go_on_to(repository, sources).map(|()| backup)
    }

    fn of_senders(
        repository: &Repository,
        name: &BackupName,
        senders: &[NodeId],
        is_read: IsRead<'_>,
    ) -> Result<Backup, BackupError> {
        Backup::new(
            name.clone(),
            parts::load(repository, name, senders, is_read).into_iter().collect::<Result<_, _>>()?,
        )
    }

    pub(crate) fn new(name: BackupName, nodes: Vec<NodeSnapshot>) -> Result<Backup, BackupError> {
        let newest = nodes.iter().map(|node| &node.ring).max_by_key(|ring| ring.version);
        let ring = newest.ok_or_else(|| BackupError::NotFound { what: format!("backup {name} has no parts") })?.clone();
        let (mut schema, mut roles) = (Schema::default(), Roles::default());
        for node in &nodes {
            schema.join(node.schema.clone());
            roles.join(node.roles.clone());
        }
        Ok(Backup {
            name,
            nodes,
            ring,
            schema,
            roles,
            left_out: BTreeMap::new(),
            used: None,
            findings: Vec::new(),
            replay: None,
        })
    }

    pub fn manifest(&self) -> Manifest {
        let is_complete = self.gaps().is_empty();
        Manifest {
            cluster: self.ring.name.clone(),
            absent: self.absent(),
            parts: self.nodes.iter().map(|node| node.node).collect(),
            bytes: self.bytes(),
            sent_bytes: self.nodes.iter().fold(0, |sum, node| sum.saturating_add(node.part.sent_bytes)),
            is_complete,
            coverage: self.coverage(is_complete),
            anchor: self.anchor(),
        }
    }

    /// Names of the members without a part.
    pub(crate) fn absent(&self) -> Vec<String> {
        let absent = self.ring.nodes.iter().filter(|member| self.nodes.iter().all(|it| it.node != member.id));
        absent.map(|member| member.name.clone()).collect()
    }

    /// Bytes of the SSTables of all nodes.
    pub fn bytes(&self) -> u64 {
        self.sstables().map(|sstable| sstable.content.bytes()).sum()
    }

    pub fn partitioner(&self) -> Partitioner {
        self.ring.partitioner
    }

    /// The number of tables that have SSTables.
    pub fn table_count(&self) -> usize {
        let tables = self.sstables().map(|sstable| sstable.table).filter(|table| self.schema.table(*table).is_some());
        BTreeSet::from_iter(tables).len()
    }

    /// Only a reading of the archive would tell whether that has none.
    pub(crate) fn has_data_of(&self, table: TableId) -> bool {
        self.replay.is_some() || self.sstables().any(|sstable| sstable.table == table)
    }

    pub fn cluster(&self) -> ClusterId {
        self.ring.cluster
    }

    /// The manifest and the parts that `salvage` could not read.
    pub fn findings(&self) -> &[BackupError] {
        &self.findings
    }

    pub(crate) fn sources_of_all(&self) -> impl Iterator<Item = Source<'_>> {
        self.nodes.iter().flat_map(|snapshot| {
            let node = snapshot.node;
            snapshot.part.sstables.iter().map(move |sstable| Source {
                node,
                sstable,
                stale_below: None,
                is_damaged: false,
            })
        })
    }

    pub(crate) fn sstables(&self) -> impl Iterator<Item = &StoredSstable> {
        self.nodes.iter().flat_map(|node| &node.part.sstables)
    }
}

/// Turns the error for an object that is damaged, deleted or of a later release into None. A failure of the store stays an error.
pub(crate) fn if_readable<T>(read: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
    match read {
        Err(error) if error.is_damage() => Ok(None),
        Err(BackupError::Newer { .. } | BackupError::NotFound { .. }) => Ok(None),
        read => read.map(Some),
    }
}

fn unfinished(name: &BackupName) -> BackupError {
    BackupError::NotFound {
        what: format!(
            "backup {name} is not finished, has lost its manifest, or does not exist: {} is missing",
            name.manifest()
        ),
    }
}
