//! Sends the SSTables of a snapshot that the store lacks, then the node's part, and as the last node the manifest.

use super::{Context, Pacer, snapshot};
use crate::{
    Backup, BackupError, Repository,
    background::{Background, in_parallel},
    format::{Content, FILES, StoredSstable},
    limits::{self, OBJECT_BYTES, SEGMENT_BYTES},
    lock::{Holder, Lock, Waiter},
    newest::NewestBackup,
};
use kula_clock::Clock;
use kula_disk::{Disk, File};
use kula_storage::engine::sstable::{Component, ComponentFiles, FileCheck, FileId, Format, Sstable, SstableMeta};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(super) async fn run(context: &Context, newest: &NewestBackup) -> Result<String, BackupError> {
    let Context { operator, job, repository, .. } = context;
    let sent = send_part(context, newest).await;
    let removed = snapshot::remove(&*operator.parts().disk);
    let note = sent?;
    let nodes = job.nodes();
    if repository.senders(&job.backup, &nodes)? == nodes {
        Backup::finish(repository, &job.backup, &nodes)?;
    }
    removed.map(|()| note)
}

async fn send_part(context: &Context, newest: &NewestBackup) -> Result<String, BackupError> {
    let Context { operator, job, repository, pacer } = context;
    let (node, began) = (operator.parts(), operator.clock().wall());
    if !repository.senders(&job.backup, &[node.me])?.is_empty() {
        return Ok("sent before the restart".into());
    }
    let mut part = snapshot::take(context).await?;
    // Releases before format 4 take no locks, and no prune runs in their stores.
    let lock = if node.ring.load().has_epochs() { Some(lock(repository, pacer).await?) } else { None };
    let earlier = repository.latest_part(node.me)?.into_iter().flat_map(|part| part.sstables);
    let mut earlier: BTreeMap<FileId, Content> = earlier.map(|sstable| (sstable.meta.file, sstable.content)).collect();
    let live: BTreeSet<FileId> = part.sstables.iter().map(|sstable| sstable.meta.file).collect();
    earlier.retain(|file, _| live.contains(file));
    keep_stored(repository, &mut earlier)?;
    let mut new = Vec::new();
    for sstable in std::mem::take(&mut part.sstables) {
        match earlier.remove(&sstable.meta.file) {
            Some(content) => part.sstables.push(StoredSstable { content, ..sstable }),
            None => new.push(sstable),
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
    part.sent_bytes = sender.finish()?;
    pacer.proceed().await?;
    lock.iter().try_for_each(Lock::check)?;
    repository.put_document(&job.backup.part(node.me), &part)?;
    if part.lacking.is_empty() {
        newest.record(node, began);
    }
    Ok(note)
}

/// Locks the store, and waits until no prune deletes objects that this backup might count on.
async fn lock(repository: &Repository, pacer: &Pacer) -> Result<Lock, BackupError> {
    let (lock, mut prunes) = (Lock::take(repository, Holder::Backup)?, Waiter::new(&repository.store, Holder::Prune));
    while prunes.is_locked()? {
        pacer.control.progress.wait_for(Some("waits for a prune of the store"));
        tokio::time::sleep(limits::LOCK_POLL).await;
    }
    Ok(lock)
}

/// Keeps the SSTables of which the store has all objects.
fn keep_stored(repository: &Repository, contents: &mut BTreeMap<FileId, Content>) -> Result<(), BackupError> {
    let objects = contents.iter().flat_map(|(file, content)| {
        let starts = (0..content.bytes()).step_by(OBJECT_BYTES);
        let sizes = starts.map(|start| (content.bytes() - start).min(OBJECT_BYTES as u64));
        content.digests.iter().zip(sizes).map(|(digest, bytes)| (*file, digest.clone(), bytes))
    });
    let repository = repository.clone();
    let lacks =
        move |(file, digest, bytes): (FileId, String, u64)| Ok((!repository.has_data(&digest, bytes)?).then_some(file));
    let lacking = in_parallel(objects, limits::REQUESTS_IN_FLIGHT, lacks).filter_map(Result::transpose);
    let lacking: BTreeSet<FileId> = lacking.collect::<Result<_, _>>()?;
    contents.retain(|file, _| !lacking.contains(file));
    Ok(())
}

/// A writer of SSTables as objects.
pub struct Sender<'a> {
    repository: &'a Repository,
    pacer: &'a Pacer,
    /// The object that is being filled, and the digests of the SSTable's objects before it.
    object: Vec<u8>,
    digests: Vec<String>,
    /// The objects on their way with their plain bytes, oldest first. Each answers the bytes that it had to send.
    in_flight: VecDeque<(usize, Background<u64>)>,
    sent_bytes: u64,
}

impl<'a> Sender<'a> {
    pub fn new(repository: &'a Repository, pacer: &'a Pacer) -> Self {
        Sender { repository, pacer, object: Vec::new(), digests: Vec::new(), in_flight: VecDeque::new(), sent_bytes: 0 }
    }

    /// The content, which is stored once `finish` returns; None if the SSTable is damaged on the disk: damage is never copied into a backup.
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
        let files = ComponentFiles::find(disk, folder, meta.file).map_err(BackupError::failed)?;
        let mut file_bytes = [0; FILES.len()];
        for (component, bytes) in FILES.into_iter().zip(&mut file_bytes) {
            if component == Component::Summary && matches!(sstable.statistics().format, Format::V1 { .. }) {
                continue;
            }
            let file = files.open(component).map_err(BackupError::failed)?;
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
        while self.in_flight.len() >= limits::REQUESTS_IN_FLIGHT
            || self.in_flight.iter().map(|(bytes, _)| bytes).sum::<usize>() >= limits::OBJECTS_IN_FLIGHT * OBJECT_BYTES
        {
            self.wait_for_oldest()?;
        }
        let (repository, object) = (self.repository.clone(), std::mem::take(&mut self.object));
        let (digest, bytes) = (repository.access.key.digest(&object), object.len());
        self.digests.push(digest.clone());
        let put = move || {
            if repository.has_data(&digest, bytes as u64)? {
                return Ok(0);
            }
            repository.put_data(&digest, &object).map(|()| bytes as u64)
        };
        self.in_flight.push_back((bytes, Background::start(put)));
        Ok(())
    }

    fn wait_for_oldest(&mut self) -> Result<(), BackupError> {
        self.sent_bytes += self.in_flight.pop_front().map_or(Ok(0), |(_, put)| put.wait())?;
        Ok(())
    }

    /// Waits until the store has all objects. Returns the plain bytes of those that it did not have.
    pub fn finish(mut self) -> Result<u64, BackupError> {
        while !self.in_flight.is_empty() {
            self.wait_for_oldest()?;
        }
        Ok(self.sent_bytes)
    }
}
