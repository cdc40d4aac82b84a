//! Gives a stopped node's directory a new directory key, by a copy through the encrypting layer (ADR 0083).
//!
//! The copy grows in the folder `STAGING` of the target, and is read back. Until then the source is unchanged, and each run
//! begins the copy anew, so none is outdated. Then the source gets a `Mark` and loses its identity, which is the point of no
//! return. All later steps can be repeated. A node refuses a directory with a mark, and every release one without identity.

mod copy;
mod mark;
mod survey;
#[cfg(test)]
mod tests;
mod volume;

pub use mark::check_finished;
pub(crate) use mark::forget_unfinished_copy;

use super::{EncryptionError, MasterKeys, examine_files};
use crate::{StartError, config::Config};
use kula_disk::{
    Disk, DiskError, DiskLock,
    encrypted::{KeyId, MasterKey},
};
use kula_operator::codes::{self, Code};
use kula_types::NodeId;
use mark::{Mark, Phase};
use std::path::Path;
use survey::{Survey, inside};
use volume::{Kind, OsVolume, Volume};

/// The folder of the target in which the copy is made. It lies inside, because the directory may be a mount point.
pub const STAGING: &str = "encrypting";
const IDENTITY: &str = "identity";
const LOCK: &str = "lock";
/// The folder that a new file system has.
const LOST_AND_FOUND: &str = "lost+found";

/// The reasons why a conversion does not begin or go on.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    #[error("no master key is given")]
    NoKey,
    #[error("no node has run in this directory")]
    NoNode,
    #[error("the copy needs {} MiB, and {} MiB are free", needed_bytes.div_ceil(1 << 20), free_bytes >> 20)]
    NoRoom { needed_bytes: u64, free_bytes: u64 },
    #[error("the directory of --to is not empty: it has {name}")]
    TargetInUse { name: String },
    #[error("the directory of --to and the data directory are the same, or one lies in the other")]
    Nested,
    #[error("{name} in the data directory is a link, a mount point or a special file")]
    Elsewhere { name: String },
    #[error("{name} in the data directory is not the node's, and would become unreadable")]
    Unknown { name: String },
    #[error("the copy of {name} differs from its original, which stays in use")]
    Differs { name: String },
    #[error("kula encrypt has not finished with this directory")]
    Unfinished,
    #[error("kula encrypt --to has moved this directory's node to {to}")]
    Moved { to: String },
}

impl ConvertError {
    pub(super) fn page(&self) -> Code {
        match self {
            ConvertError::NoKey => codes::MASTER_KEY_UNREADABLE,
            ConvertError::NoNode
            | ConvertError::NoRoom { .. }
            | ConvertError::TargetInUse { .. }
            | ConvertError::Nested
            | ConvertError::Elsewhere { .. }
            | ConvertError::Unknown { .. }
            | ConvertError::Differs { .. }
            | ConvertError::Unfinished
            | ConvertError::Moved { .. } => codes::ENCRYPTION_REFUSED,
        }
    }

    pub(super) fn next(&self) -> &'static str {
        match self {
            ConvertError::NoKey => "name it with --encryption-key file:PATH, or with the setting encryption.key",
            ConvertError::NoNode => "check --data; a new node with encryption.key encrypts its directory by itself",
            ConvertError::NoRoom { .. } => {
                "make room, for example by removing snapshots, or name another volume: --to DIR"
            }
            ConvertError::TargetInUse { .. } => "name an empty or a new directory",
            ConvertError::Nested => "name a directory elsewhere; without --to the data is encrypted where it is",
            ConvertError::Elsewhere { .. } => {
                "move its files into a plain folder of that name, and back after the command; if it is not the node's, move it out"
            }
            ConvertError::Unknown { .. } => "move it out of the data directory, and run the command again",
            ConvertError::Differs { .. } => "check the disk, and run the command again",
            ConvertError::Unfinished => "run the same kula encrypt again, which finishes",
            ConvertError::Moved { .. } => {
                "start the node there; if the command was interrupted, first run it again with the same --data and --to"
            }
        }
    }
}

impl From<ConvertError> for StartError {
    fn from(error: ConvertError) -> StartError {
        EncryptionError::from(error).into()
    }
}

/// The wishes of the operator.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// The directory to which the node moves; None if it stays.
    pub to: Option<&'a Path>,
    /// Whether a directory that has the current master key gets a new directory key all the same.
    pub wants_new_key: bool,
    /// Whether a directory in which no node has run is no error.
    pub allows_new: bool,
    /// The configuration file, which stays readable if it lies in the directory.
    pub config_file: Option<&'a Path>,
}

/// A stage of the work, with the bytes that it has done so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Copying { bytes: u64, total_bytes: u64 },
    Verifying { bytes: u64, total_bytes: u64 },
    Replacing,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No node has run in the directory.
    New,
    /// The directory had the master key before.
    Unchanged { master: KeyId },
    /// `left` has the names in the old directory that are not the node's data, and that were not touched.
    Encrypted { master: KeyId, left: Vec<String> },
}

/// Encrypts the data directory of a stopped node with a new directory key.
pub fn convert(config: &Config, request: Request<'_>, tell: &mut dyn FnMut(Progress)) -> Result<Outcome, StartError> {
    let data = &config.node.data;
    if config.encryption.key.expose().is_empty() {
        return Err(ConvertError::NoKey.into());
    }
    let Some(source) = OsVolume::open_used(data).map_err(StartError::Directory)? else {
        return if request.allows_new { Ok(Outcome::New) } else { Err(ConvertError::NoNode.into()) };
    };
    let keys = MasterKeys::load(&config.encryption)?;
    if request.to.is_some_and(|to| volume::are_nested(data, to)) {
        return Err(ConvertError::Nested.into());
    }
    let target = request.to.map(OsVolume::open_or_create).transpose().map_err(StartError::Directory)?;
    let job = Job {
        source: &source,
        target: target.as_ref().map(|target| target as &dyn Volume),
        keys: &keys,
        foreign: volume::configured_in(config, request.config_file),
        request,
    };
    job.run(tell)
}

struct Job<'a> {
    source: &'a dyn Volume,
    /// None if the node stays in `source`.
    target: Option<&'a dyn Volume>,
    keys: &'a MasterKeys,
    /// Names in the source to which settings point.
    foreign: Vec<String>,
    request: Request<'a>,
}

/// The result of a step on the disk.
trait OnDisk<T> {
    fn on_disk(self) -> Result<T, StartError>;
}

impl<T> OnDisk<T> for Result<T, DiskError> {
    fn on_disk(self) -> Result<T, StartError> {
        self.map_err(StartError::Directory)
    }
}

impl Job<'_> {
    fn run(&self, tell: &mut dyn FnMut(Progress)) -> Result<Outcome, StartError> {
        let master = self.keys.current.as_ref().ok_or(ConvertError::NoKey)?;
        let _source_lock = lock(self.source)?;
        let _target_lock = self.target.map(|target| self.lock_target(target)).transpose()?;
        let mark = self.binding_mark()?;
        match (&mark, self.target) {
            (None, _) => {}
            (Some(mark @ Mark { phase: Phase::Moved, .. }), Some(target)) => return self.finish_move(mark, target),
            (Some(Mark { phase: Phase::Installing, .. }), _) => install(self.source)?,
            (Some(mark @ Mark { phase: Phase::Moved | Phase::Receiving, .. }), _) => return Err(mark.refusal().into()),
        }
        let plain = self.source.disk();
        let disk = examine_files(plain.clone(), self.keys, true)?;
        let Some((identity, _)) = kula_storage::read_identity(&*disk, None)? else {
            return if self.request.allows_new { Ok(Outcome::New) } else { Err(ConvertError::NoNode.into()) };
        };
        remove_tree(self.source, STAGING).on_disk()?;
        let is_done = self.target.is_none() && disk.master_key_id() == Some(master.id());
        if is_done && mark.is_some() {
            let left = Survey::of(self.source, &self.foreign)?.left;
            return Ok(Outcome::Encrypted { master: master.id(), left });
        }
        if is_done && !self.request.wants_new_key {
            return Ok(Outcome::Unchanged { master: master.id() });
        }
        self.convert(identity.node, &*disk, master, tell)
    }

    /// The mark of the source. One from before the point of no return is taken back, because an earlier release does not know
    /// it, and may have changed the directory since.
    fn binding_mark(&self) -> Result<Option<Mark>, StartError> {
        let disk = &**self.source.disk();
        let Some(mark) = Mark::read(disk)? else { return Ok(None) };
        let is_early = disk.exists(IDENTITY).on_disk()?
            && match mark.phase {
                Phase::Installing => disk.exists(&inside(STAGING, IDENTITY)).on_disk()?,
                Phase::Moved => true,
                Phase::Receiving => false,
            };
        if is_early { mark::remove(disk).on_disk().map(|()| None) } else { Ok(Some(mark)) }
    }

    /// No lock file is left in a directory that is somebody else's.
    fn lock_target(&self, target: &dyn Volume) -> Result<Box<dyn DiskLock>, StartError> {
        let (source, disk) = (&**self.source.disk(), &**target.disk());
        if !mark::exists(source).on_disk()? && !mark::exists(disk).on_disk()? {
            check_empty(disk)?;
        }
        lock(target)
    }

    fn convert(
        &self,
        node: NodeId,
        decrypted: &dyn Disk,
        master: &MasterKey,
        tell: &mut dyn FnMut(Progress),
    ) -> Result<Outcome, StartError> {
        kula_ring::load(decrypted)?;
        let (source, target) = (&**self.source.disk(), self.target.unwrap_or(self.source));
        let survey = Survey::of(self.source, &self.foreign)?;
        // A node may run in a snapshot.
        let _locks = Result::<Vec<_>, _>::from_iter(survey.locks().map(|name| source.lock(name)))
            .map_err(kula_storage::StorageError::from)?;
        let to = self.request.to.map(volume::shown).unwrap_or_default();
        let mark = Mark { phase: Phase::Receiving, node: *node.0.as_bytes(), run: source.salt().on_disk()?, to };
        let copy = copy::Copy::new(self.source, target, &survey, self.keys, self.target.is_some())?;
        if let Some(target) = self.target {
            self.clear_target(target, &mark)?;
        }
        copy.check_room()?;
        if let Some(target) = self.target {
            mark.store(target).on_disk()?;
        }
        if let Err(error) = copy.write(master, tell).and_then(|()| copy.verify(master, tell)) {
            // The node may go on with the old files, and needs the room. The first error is the one to report.
            drop(remove_tree(target, STAGING));
            return Err(error);
        }
        tell(Progress::Replacing);
        let mark = Mark { phase: if self.target.is_some() { Phase::Moved } else { Phase::Installing }, ..mark };
        mark.store(self.source).on_disk()?;
        source.unlink(IDENTITY).on_disk()?;
        match self.target {
            Some(target) => self.finish_move(&mark, target),
            None => install(self.source).map(|()| Outcome::Encrypted { master: master.id(), left: survey.left }),
        }
    }

    /// Removes an earlier copy of this node that was not finished, and gives the directory the source's owner.
    fn clear_target(&self, target: &dyn Volume, mark: &Mark) -> Result<(), StartError> {
        let disk = &**target.disk();
        match Mark::read(disk)? {
            Some(found) if found.phase == Phase::Receiving && found.node == mark.node => {
                remove_tree(target, STAGING).on_disk()?;
            }
            Some(_) => return Err(ConvertError::TargetInUse { name: mark::FILE.into() }.into()),
            None => check_empty(disk)?,
        }
        let source = self.source.describe("").on_disk()?;
        target.liken("", &source).and_then(|()| target.liken(LOCK, &source.private_file())).on_disk()
    }

    /// The steps after the source has lost its identity.
    fn finish_move(&self, moved: &Mark, target: &dyn Volume) -> Result<Outcome, StartError> {
        let (source, disk) = (&**self.source.disk(), target.disk());
        source.sync_dir("").on_disk()?;
        match Mark::read(&**disk)? {
            Some(mark) if mark.run == moved.run && mark.phase != Phase::Moved => {
                Mark { phase: Phase::Installing, ..mark }.store(target).on_disk()?;
                install(target)?;
            }
            Some(_) => return Err(moved.refusal().into()),
            None => disk.sync_dir("").on_disk()?,
        }
        // The old files go only if this is the directory that has taken them.
        let decrypted = examine_files(disk.clone(), self.keys, true)?;
        let node = kula_storage::read_identity(&*decrypted, None)?.map(|(identity, _)| *identity.node.0.as_bytes());
        let master = decrypted.master_key_id().filter(|_| node == Some(moved.node)).ok_or_else(|| moved.refusal())?;
        let survey = Survey::of(self.source, &self.foreign)?;
        survey.remove_all(source).on_disk()?;
        Ok(Outcome::Encrypted { master, left: survey.left })
    }
}

/// A lock file that root has created must not keep the node out.
fn lock(volume: &dyn Volume) -> Result<Box<dyn DiskLock>, StartError> {
    let disk = &**volume.disk();
    let was_there = kula_storage::has_lock_file(disk)?;
    let lock = kula_storage::lock_directory(disk)?;
    if !was_there {
        volume.describe("").and_then(|root| volume.liken(LOCK, &root.private_file())).on_disk()?;
    }
    Ok(lock)
}

fn check_empty(disk: &dyn Disk) -> Result<(), StartError> {
    let is_ours = |name: &str| [LOCK, LOST_AND_FOUND].contains(&name) || name.starts_with(mark::FILE);
    let other = disk.list("").on_disk()?.into_iter().find(|name| !is_ours(name));
    other.map_or(Ok(()), |name| Err(ConvertError::TargetInUse { name }.into()))
}

/// Renames each file of the copy over its original, and the identity last. Then the directory is a node's again.
fn install(volume: &dyn Volume) -> Result<(), StartError> {
    let (disk, identity) = (&**volume.disk(), inside(STAGING, IDENTITY));
    let steps = || {
        disk.sync_dir("")?;
        if disk.exists(&identity)? {
            install_folder(volume, STAGING, "")?;
            disk.rename(&identity, IDENTITY)?;
            disk.sync_dir("")?;
        }
        remove_tree(volume, STAGING)?;
        mark::remove(disk)
    };
    steps().on_disk()
}

fn install_folder(volume: &dyn Volume, from: &str, to: &str) -> Result<(), DiskError> {
    let disk = volume.disk();
    for name in disk.list(from)? {
        let (from, to) = (inside(from, &name), inside(to, &name));
        let staged = volume.describe(&from)?;
        if staged.kind == Kind::Folder {
            if !disk.exists(&to)? {
                disk.create_dir(&to)?;
            }
            volume.liken(&to, &staged)?;
            // A file must not leave the copy for a folder that a power loss takes back.
            disk.sync_dir(to.rsplit_once('/').map_or("", |(parent, _)| parent))?;
            install_folder(volume, &from, &to)?;
        } else if to != IDENTITY {
            disk.rename(&from, &to)?;
        }
    }
    [to, from].into_iter().try_for_each(|folder| disk.sync_dir(folder))
}

/// Removes a folder of the root with all that it has, durably.
fn remove_tree(volume: &dyn Volume, folder: &str) -> Result<(), DiskError> {
    fn remove(volume: &dyn Volume, name: &str) -> Result<(), DiskError> {
        let disk = volume.disk();
        if volume.describe(name)?.kind != Kind::Folder {
            return disk.unlink(name);
        }
        disk.list(name)?.iter().try_for_each(|entry| remove(volume, &inside(name, entry)))?;
        disk.remove_dir(name)
    }
    if volume.disk().exists(folder)? {
        remove(volume, folder)?;
    }
    volume.disk().sync_dir("")
}
