//! Loads the parts of a backup within the memory of a node.
//!
//! The digests of the objects are most of a part, and only a reader of an SSTable needs them. So a job names the SSTables that
//! it will read, and the others lose their digests as each part arrives. A read of such an SSTable fails.

use crate::{
    BackupError, BackupName, Repository, background::in_parallel, backup::NodeSnapshot, format::StoredSstable,
    limits::OBJECTS_IN_FLIGHT, stored_files::Segments,
};
use kula_resources::Size;
use kula_types::NodeId;
use std::sync::Arc;

/// Times that a part is in memory while it is loaded: as it is stored, decrypted, and parsed.
const COPIES_OF_A_PART: usize = 3;

/// Tells whether the job will read an SSTable. It is asked once for each, in the order of the nodes and their parts.
pub(crate) type IsRead<'a> = &'a mut dyn FnMut(&StoredSstable) -> bool;

/// The parts of these nodes, each with its own result. They end after an error that is no damage.
pub(crate) fn load(
    repository: &Repository,
    name: &BackupName,
    senders: &[NodeId],
    is_read: IsRead<'_>,
) -> Vec<Result<NodeSnapshot, BackupError>> {
    let (account, mut buffer) = (repository.memory.open("backup/parts"), repository.buffer());
    let (repository, name) = (repository.clone(), name.clone());
    let fetch = move |node| {
        NodeSnapshot::decode(node, repository.part(&name, node)?).ok_or(BackupError::Newer { object: name.part(node) })
    };
    // The first part comes alone, because only its size tells how many fit together.
    let (mut loaded, mut width, mut largest) = (Vec::new(), 1, 0);
    while loaded.len() < senders.len() {
        for mut result in in_parallel(senders[loaded.len()..].iter().copied().take(width), width, fetch.clone()) {
            match &mut result {
                Ok(snapshot) => {
                    largest = largest.max(heap_bytes(snapshot));
                    let unread = snapshot.part.sstables.iter_mut().filter(|sstable| !is_read(sstable));
                    unread.for_each(|sstable| sstable.content.digests = Vec::new());
                    let mut grant = account.empty_grant(Size::Large);
                    grant.set(heap_bytes(snapshot));
                    snapshot._memory = Some(Arc::new(grant));
                }
                Err(error) if error.is_damage() => {}
                Err(_) => return loaded.into_iter().chain([result]).collect(),
            }
            loaded.push(result);
        }
        width = buffer.fit(1..=OBJECTS_IN_FLIGHT, COPIES_OF_A_PART * largest);
    }
    loaded
}

fn heap_bytes(NodeSnapshot { part, .. }: &NodeSnapshot) -> usize {
    let digests = part.sstables.iter().flat_map(|sstable| &sstable.content.digests);
    let of_digests: usize = digests.map(|digest| size_of::<String>() + digest.len()).sum();
    // Schema and roles are there as bytes and decoded.
    of_digests + size_of_val(&part.sstables[..]) + 2 * (part.schema.0.len() + part.roles.0.len())
}
