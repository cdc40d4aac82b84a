//! Sends the SSTables of a snapshot that the store lacks, then the node's part, and as the last node the manifest.

use super::{Context, Pacer, snapshot};
use crate::{
    Backup, BackupError, Repository,
    format::{Content, FILES, StoredSstable},
    limits::{OBJECT_BYTES, SEGMENT_BYTES},
};
use kula_disk::{Access, Disk, File};
use kula_storage::engine::sstable::{Component, FileCheck, FileId, Format, Sstable, SstableMeta};
use std::collections::BTreeMap;

pub(super) async fn run(context: &Context) -> Result<String, BackupError> {
    let Context { operator, job, repository, .. } = context;
    let sent = send_part(context).await;
    let removed = snapshot::remove(&*operator.parts().disk);
    let note = sent?;
    let nodes = job.nodes();
    if repository.senders(&job.backup, &nodes)? == nodes {
        Backup::finish(repository, &job.backup, &nodes)?;
    }
    removed.map(|()| note)
}

async fn send_part(context: &Context) -> Result<String, BackupError> {
    let Context { operator, job, repository, pacer } = context;
    let node = operator.parts();
    if !repository.senders(&job.backup, &[node.me])?.is_empty() {
        return Ok("sent before the restart".into());
    }
    let mut part = snapshot::take(context).await?;
    let earlier = repository.latest_part(node.me)?.into_iter().flat_map(|part| part.sstables);
    let mut earlier: BTreeMap<FileId, Content> = earlier.map(|sstable| (sstable.meta.file, sstable.content)).collect();
    let mut new = Vec::new();
    for sstable in std::mem::take(&mut part.sstables) {
        match earlier.remove(&sstable.meta.file) {
            Some(content) if is_stored(repository, &content)? => {
                part.sstables.push(StoredSstable { content, ..sstable })
            }
            _ => new.push(sstable),
        }
    }
    pacer.control.progress.expect(new.iter().map(|sstable| sstable.meta.bytes()).sum());
    let mut note = format!("SSTables: {} new, {} in the store already", new.len(), part.sstables.len());
    let (mut sender, mut damaged_count) = (Sender::new(repository, pacer), 0);
    for sstable in new {
        match sender.send(&*node.disk, &snapshot::ID.shard_folder(sstable.shard), &sstable.meta).await? {
            Some(content) => part.sstables.push(StoredSstable { content, ..sstable }),
            None => {
                damaged_count += 1;
                part.lacks(sstable.table, sstable.is_guest(), sstable.meta.tokens());
            }
        }
    }
    if damaged_count > 0 {
        note += &format!("; {damaged_count} damaged on this node and left out: run kula scrub");
    }
    part.sent_bytes = sender.sent_bytes;
    pacer.proceed().await?;
    repository.put_document(&job.backup.part(node.me), &part)?;
    Ok(note)
}

fn is_stored(repository: &Repository, content: &Content) -> Result<bool, BackupError> {
    let mut bytes_left = content.bytes();
    for digest in &content.digests {
        let bytes = bytes_left.min(OBJECT_BYTES as u64);
        if !repository.has_data(digest, bytes)? {
            return Ok(false);
        }
        bytes_left -= bytes;
    }
    Ok(true)
}

/// A writer of SSTables as objects.
pub struct Sender<'a> {
    repository: &'a Repository,
    pacer: &'a Pacer,
    /// The object that is being filled, and the digests of the SSTable's objects before it.
    object: Vec<u8>,
    digests: Vec<String>,
    /// Plain bytes of the objects that the store did not have.
    pub sent_bytes: u64,
}

impl<'a> Sender<'a> {
    pub fn new(repository: &'a Repository, pacer: &'a Pacer) -> Self {
        Sender { repository, pacer, object: Vec::new(), digests: Vec::new(), sent_bytes: 0 }
    }

    /// The result of sending; None if the SSTable is damaged on the disk: damage is never copied into a backup.
    pub async fn send(
        &mut self,
        disk: &dyn Disk,
        folder: &str,
        meta: &SstableMeta,
    ) -> Result<Option<Content>, BackupError> {
        self.object.clear();
        self.digests.clear();
        let sstable = match Sstable::open(disk, folder, meta) {
            Err(error) if error.is_damage() => return Ok(None),
            opened => opened.map_err(BackupError::failed)?,
        };
        let mut file_bytes = [0; FILES.len()];
        for (component, bytes) in FILES.into_iter().zip(&mut file_bytes) {
            if component == Component::Summary && matches!(sstable.statistics().format, Format::V1 { .. }) {
                continue;
            }
            let file = disk.open(&component.file_name(folder, meta.file), Access::Read).map_err(BackupError::failed)?;
            *bytes = file.len().map_err(BackupError::failed)?;
            if !self.append(&*file, *bytes, sstable.file_check(component)).await? {
                return Ok(None);
            }
        }
        if !self.object.is_empty() {
            self.put_object()?;
        }
        Ok(Some(Content { file_bytes, digests: std::mem::take(&mut self.digests) }))
    }

    /// Returns whether the file is intact.
    async fn append(&mut self, file: &dyn File, bytes: u64, mut check: Option<FileCheck>) -> Result<bool, BackupError> {
        let mut offset = 0;
        while offset < bytes {
            let start = self.object.len();
            let count =
                (SEGMENT_BYTES - start % SEGMENT_BYTES).min(usize::try_from(bytes - offset).unwrap_or(usize::MAX));
            self.pacer.admit(count as u64).await?;
            self.object.resize(start + count, 0);
            match file.read_exact_at(&mut self.object[start..], offset) {
                Err(error) if error.is_unreadable() => return Ok(false),
                read => read.map_err(BackupError::failed)?,
            }
            check.iter_mut().for_each(|check| check.update(&self.object[start..]));
            if self.object.len() == OBJECT_BYTES {
                self.put_object()?;
            }
            self.pacer.control.progress.advance(count as u64);
            offset += count as u64;
        }
        Ok(check.is_none_or(FileCheck::is_passed))
    }

    /// An object is named by its content, so one that an interrupted backup has sent is not sent again.
    fn put_object(&mut self) -> Result<(), BackupError> {
        let (digest, bytes) = (self.repository.access.key.digest(&self.object), self.object.len() as u64);
        if !self.repository.has_data(&digest, bytes)? {
            self.repository.put_data(&digest, &self.object)?;
            self.sent_bytes += bytes;
        }
        self.digests.push(digest);
        self.object.clear();
        Ok(())
    }
}
