//! Sends the SSTables of a snapshot that the store lacks, then the node's part, and as the last node the manifest.

use super::{Context, Pacer, snapshot};
use crate::{
    Backup, BackupError, Job, Repository,
    background::{Call, Pool, in_parallel},
    format::{Content, FILES, Part, StoredSstable},
    header,
    limits::{self, OBJECT_BYTES, STEP_BYTES},
    lock::{Holder, Lock, Waiter},
    newest::NewestBackup,
    reuse::{Reuse, Turn},
    stored_files::Segments,
};
use kula_clock::Clock;
use kula_disk::{Disk, File};
use kula_storage::engine::sstable::{Component, ComponentFiles, FileCheck, FileId, Format, Sstable, SstableMeta};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

pub(super) fn run(
    context: &Context,
    repository: &Repository,
    job: &Job,
    newest: &NewestBackup,
) -> Result<String, BackupError> {
    let sent = send_part(context, repository, job, newest);
    let removed = snapshot::remove(&*context.node.disk);
    let note = sent?;
    let nodes = job.nodes();
    if repository.senders(&job.backup, &nodes)? == nodes {
        Backup::finish(repository, &job.backup, &nodes)?;
    }
    removed.map(|()| note)
}

fn send_part(
    context: &Context,
    repository: &Repository,
    job: &Job,
    newest: &NewestBackup,
) -> Result<String, BackupError> {
    let Context { node, pacer, .. } = context;
    let (began, earliest_end) = (node.clock.wall(), node.clock.mono().after(limits::STAND_IN_LATER_MAX));
    if !repository.senders(&job.backup, &[node.me])?.is_empty() {
        return Ok("sent before the restart".into());
    }
    let mut part = snapshot::take(context, repository, job)?;
    let lock = lock(repository, pacer)?;
    let (last, earlier) = repository.latest_part(node.me)?.unzip();
    let bytes = part.sstables.iter().map(|sstable| sstable.meta.bytes()).sum();
    let turn =
        Turn::new(last.and_then(|it| it.began()), job.backup.began().unwrap_or(began), bytes, context.entropy.draw()?);
    let reuse = Arc::new(Reuse::new(repository, turn)?);
    let (mut earlier, bad_count) = reusable(&reuse, earlier, &part)?;
    let mut new = Vec::new();
    for sstable in std::mem::take(&mut part.sstables) {
        match earlier.remove(&sstable.meta.file) {
            Some(content) => part.sstables.push(StoredSstable { content, ..sstable }),
            None => new.push(sstable),
        }
    }
    pacer.control.progress.expect(new.iter().map(|sstable| sstable.meta.bytes()).sum());
    let mut note = format!("SSTables: {} new, {} in the store already", new.len() - bad_count, part.sstables.len());
    let (mut sender, mut damaged_count) = (Sender::new(repository, reuse.clone(), pacer), 0);
    let resting = pacer.rest();
    for sstable in new {
        match sender.send(&*node.disk, &snapshot::ID.shard_folder(sstable.shard), &sstable.meta)? {
            Some(content) => part.sstables.push(StoredSstable { content, ..sstable }),
            None => {
                damaged_count += 1;
                part.lacks(sstable.table, sstable.is_guest(), sstable.meta.tokens());
            }
        }
    }
    part.sent_bytes = sender.finish()?;
    drop(resting);
    if reuse.verified_bytes() > 0 {
        note += &format!("; {} bytes of the store verified", reuse.verified_bytes());
    }
    if bad_count > 0 {
        note += &format!("; {bad_count} damaged, missing or archived in the store and sent again");
    }
    if damaged_count > 0 {
        note += &format!("; {damaged_count} damaged on this node and left out: run kula scrub");
    }
    if part.anchor.is_some() {
        // A mark of this span may stand in for the backup, and must have no write from after its end.
        context.wait_until("a mark of the archive", || node.clock.mono() >= earliest_end)?;
    }
    pacer.proceed()?;
    header::mend(&repository.store, &repository.access.key)?;
    lock.check()?;
    repository.put_document(&job.backup.part(node.me), &part)?;
    if part.lacking.is_empty() {
        newest.record(node, began);
    }
    Ok(note)
}

/// Locks the store, and waits until no prune deletes objects that this backup might count on.
fn lock(repository: &Repository, pacer: &Pacer) -> Result<Lock, BackupError> {
    let (lock, mut prunes) = (Lock::take(repository, Holder::Backup)?, Waiter::new(&repository.store, Holder::Prune));
    while prunes.is_locked()? {
        pacer.control.progress.wait_for(Some("waits for a prune of the store"));
        std::thread::sleep(limits::LOCK_POLL);
    }
    Ok(lock)
}

/// The contents of the SSTables of `part` that an earlier part has too, and whose objects are all good. The number counts
/// those with a bad object.
fn reusable(
    reuse: &Arc<Reuse>,
    earlier: Option<Part>,
    part: &Part,
) -> Result<(BTreeMap<FileId, Content>, usize), BackupError> {
    let live: BTreeSet<FileId> = part.sstables.iter().map(|sstable| sstable.meta.file).collect();
    let earlier =
        earlier.into_iter().flat_map(|part| part.sstables).filter(|sstable| live.contains(&sstable.meta.file));
    let mut contents: BTreeMap<FileId, Content> = earlier.map(|sstable| (sstable.meta.file, sstable.content)).collect();
    let objects =
        contents.iter().flat_map(|(file, it)| it.objects().map(|(digest, bytes)| (*file, digest.to_owned(), bytes)));
    let reuse = reuse.clone();
    let check =
        move |(file, digest, bytes): (FileId, String, u64)| Ok((!reuse.is_good(&digest, bytes)?).then_some(file));
    let bad = in_parallel(objects, limits::REQUESTS_IN_FLIGHT, check).filter_map(Result::transpose);
    let bad: BTreeSet<FileId> = bad.collect::<Result<_, _>>()?;
    contents.retain(|file, _| !bad.contains(file));
    Ok((contents, bad.len()))
}

/// A writer of SSTables as objects.
pub struct Sender<'a> {
    repository: &'a Repository,
    reuse: Arc<Reuse>,
    pacer: &'a Pacer,
    pool: Pool,
    memory: kula_resources::Buffer,
    /// The object that is being filled, and the digests of the SSTable's objects before it.
    object: Vec<u8>,
    digests: Vec<String>,
    /// The objects on their way with their plain bytes, oldest first. Each answers the bytes that it had to send.
    in_flight: VecDeque<(usize, Call<u64>)>,
    sent_bytes: u64,
}

impl<'a> Sender<'a> {
    pub fn new(repository: &'a Repository, reuse: Arc<Reuse>, pacer: &'a Pacer) -> Self {
        let (pool, in_flight) = (Pool::new(limits::REQUESTS_IN_FLIGHT), VecDeque::new());
        Sender {
            repository,
            reuse,
            pacer,
            pool,
            memory: repository.buffer(),
            object: Vec::new(),
            digests: Vec::new(),
            in_flight,
            sent_bytes: 0,
        }
    }

    /// The content, which is stored once `finish` returns; None if the SSTable is damaged on the disk: damage is never copied into a backup.
    pub fn send(&mut self, disk: &dyn Disk, folder: &str, meta: &SstableMeta) -> Result<Option<Content>, BackupError> {
        self.object.clear();
        self.digests.clear();
        let sstable = match Sstable::open(disk, folder, meta) {
            Err(error) if error.is_damage() => return Ok(None),
            opened => opened?,
        };
        let files = ComponentFiles::find(disk, folder, meta.file)?;
        let mut file_bytes = [0; FILES.len()];
        for (component, bytes) in FILES.into_iter().zip(&mut file_bytes) {
            if component == Component::Summary && matches!(sstable.statistics().format, Format::V1 { .. }) {
                continue;
            }
            let file = files.open(component)?;
            *bytes = file.len()?;
            if !self.append(&*file, *bytes, sstable.file_check(component))? {
                return Ok(None);
            }
        }
        if !self.object.is_empty() {
            self.put_object()?;
        }
        Ok(Some(Content { file_bytes, digests: std::mem::take(&mut self.digests) }))
    }

    /// Returns whether the file is intact.
    fn append(&mut self, file: &dyn File, bytes: u64, mut check: Option<FileCheck>) -> Result<bool, BackupError> {
        let mut offset = 0;
        while offset < bytes {
            let start = self.object.len();
            let fitting = (OBJECT_BYTES - start).min(usize::try_from(bytes - offset).unwrap_or(usize::MAX));
            let count = fitting.min(STEP_BYTES);
            self.pacer.admit(count as u64)?;
            kula_resources::courtesy::offer();
            self.object.reserve(fitting);
            self.object.resize(start + count, 0);
            match file.read_exact_at(&mut self.object[start..], offset) {
                Err(error) if error.is_unreadable() => return Ok(false),
                read => read?,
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
        // An object on its way is in memory plain and encrypted.
        let objects_max = self.memory.fit(1..=limits::OBJECTS_IN_FLIGHT, 2 * OBJECT_BYTES);
        while self.in_flight.len() >= limits::REQUESTS_IN_FLIGHT
            || self.in_flight.iter().map(|(bytes, _)| bytes).sum::<usize>() >= objects_max * OBJECT_BYTES
        {
            self.wait_for_oldest()?;
        }
        let (reuse, object) = (self.reuse.clone(), std::mem::take(&mut self.object));
        let (digest, bytes) = (self.repository.access.key.digest(&object), object.len());
        self.digests.push(digest.clone());
        self.in_flight.push_back((bytes, self.pool.start(move || reuse.put(&digest, &object))));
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
