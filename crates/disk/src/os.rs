//! The real disk: a directory of the operating system.
//!
//! Names are resolved relative to an open directory, so the root can be moved while a node runs. Calls are repeated
//! after signals and short reads or writes, so callers see complete calls or an error.

use crate::{
    Access, Disk, DiskError, DiskLock, File, Operation, Space,
    descriptor::Descriptor,
    direct::{Blocks, DirectAppender, aligned},
    file_pool::{DELETED, FilePool, Unpooled},
    gradual,
    limits::{self, DIRECT_ALIGNMENT},
    name::{check_dir, check_name},
};
use rustix::{
    fd::{AsFd, OwnedFd},
    fs::{self, Advice, AtFlags, CWD, Dir, FallocateFlags, FlockOperation, Mode, OFlags, RenameFlags},
    io::{self, Errno, IoSliceMut, ReadWriteFlags, retry_on_intr},
    process::{Resource, getrlimit},
};
use std::{
    num::NonZeroU64,
    panic,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    thread,
};

#[derive(Debug)]
pub struct OsDisk {
    root: Arc<OwnedFd>,
    pool: Arc<FilePool>,
}

/// Turns an errno into what the caller can do about it.
fn failed<'a>(operation: Operation, name: &'a str) -> impl Fn(Errno) -> DiskError + 'a {
    move |errno| {
        let (name, code) = (if name.is_empty() { "." } else { name }.to_owned(), errno.raw_os_error());
        match errno {
            Errno::NOENT | Errno::NOTDIR => DiskError::NotFound { operation, name },
            Errno::EXIST => DiskError::Exists { operation, name },
            Errno::NOSPC | Errno::DQUOT => DiskError::Full { operation, name, errno: code },
            Errno::MFILE | Errno::NFILE => DiskError::TooManyFiles { operation, name, errno: code },
            _ => DiskError::Io { operation, name, errno: code },
        }
    }
}

/// As `failed`, for the root itself: a file may stand in its way, which is told from a root that is missing.
fn root_failed<'a>(operation: Operation, root: &'a str) -> impl Fn(Errno) -> DiskError + 'a {
    move |errno| match errno {
        Errno::NOTDIR => DiskError::NotADirectory { operation, name: root.to_owned() },
        errno => failed(operation, root)(errno),
    }
}

/// The path that `openat` takes for a directory name of ours.
fn dir_path(name: &str) -> &str {
    if name.is_empty() { "." } else { name }
}

impl OsDisk {
    /// The tree below `root`, which must be a directory that exists.
    pub fn open(root: &Path) -> Result<OsDisk, DiskError> {
        let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
        let shown = root.to_string_lossy();
        let root = retry_on_intr(|| fs::openat(CWD, root, flags, Mode::empty()));
        let root = Arc::new(root.map_err(root_failed(Operation::Open, &shown))?);
        let share = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / limits::POOLED_FILES_SHARE;
        let pool = FilePool::new(usize::try_from(share).unwrap_or(usize::MAX), root.clone());
        Ok(OsDisk { root, pool })
    }

    /// As `open`; makes the directory, and those above it, where they are missing, and makes their names durable.
    pub fn open_or_create(root: &Path) -> Result<OsDisk, DiskError> {
        let missing: Vec<&Path> = root
            .ancestors()
            .take_while(|path| path.components().next().is_some())
            .filter(|path| !is_there(path))
            .collect();
        for path in missing.into_iter().rev() {
            let shown = path.to_string_lossy();
            match retry_on_intr(|| fs::mkdirat(CWD, path, Mode::RWXU)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(errno) => return Err(root_failed(Operation::CreateDir, &shown)(errno)),
            }
            let parent = path.parent().filter(|parent| parent.components().next().is_some());
            OsDisk::open(parent.unwrap_or(Path::new(".")))?.sync_dir("")?;
        }
        OsDisk::open(root)
    }

    fn open_file(&self, name: &str, flags: OFlags) -> Result<OwnedFd, Errno> {
        let mode = Mode::RUSR | Mode::WUSR;
        retry_on_intr(|| fs::openat(&self.root, name, flags | OFlags::CLOEXEC, mode))
    }

    fn open_dir(&self, name: &str, operation: Operation) -> Result<OwnedFd, DiskError> {
        check_dir(name)?;
        let flags = OFlags::DIRECTORY | OFlags::RDONLY;
        self.open_file(dir_path(name), flags).map_err(failed(operation, name))
    }

    /// Past the page cache; where the file system has no direct reads, from a cache emptied of this file.
    fn open_uncached(&self, name: &str) -> Result<OsFile, DiskError> {
        let error = failed(Operation::Open, name);
        let direct = self.open_file(name, OFlags::RDONLY | OFlags::DIRECT).and_then(|file| {
            let file = OsFile { is_direct: true, ..OsFile::new(file, name) };
            // Some file systems take the flag and refuse the first read.
            match file.read_direct(&mut [0], 0) {
                // An unreadable first block leaves the others readable.
                Ok(_) | Err(Errno::IO) => Ok(file),
                Err(errno) => Err(errno),
            }
        });
        match direct {
            Ok(file) => return Ok(file),
            Err(Errno::INVAL | Errno::OPNOTSUPP) => {}
            Err(errno) => return Err(error(errno)),
        }
        let file = self.open_file(name, OFlags::RDONLY).map_err(&error)?;
        fs::fadvise(&file, 0, None::<NonZeroU64>, Advice::DontNeed).map_err(error)?;
        Ok(OsFile::new(file, name))
    }
}

/// The root of a tree.
impl Unpooled for OwnedFd {
    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        let file = retry_on_intr(|| fs::openat(self, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()));
        let file = file.map_err(failed(Operation::Open, name))?;
        Ok(Arc::new(OsFile::new(file, name)))
    }

    fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let linked = match retry_on_intr(|| fs::mkdirat(self, DELETED, Mode::RWXU)) {
            Ok(()) | Err(Errno::EXIST) => retry_on_intr(|| fs::linkat(self, from, self, to, AtFlags::empty())),
            refused => refused,
        };
        linked.map_err(failed(Operation::Link, from))
    }

    fn unlink(&self, name: &str) {
        // The next lock of the tree removes a name that stays.
        retry_on_intr(|| fs::unlinkat(self, name, AtFlags::empty())).unwrap_or_default();
    }
}

fn is_there(path: &Path) -> bool {
    retry_on_intr(|| fs::stat(path)).is_ok()
}

impl Disk for OsDisk {
    fn create(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        check_name(name)?;
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::RDWR;
        let file = self.open_file(name, flags).map_err(failed(Operation::Create, name))?;
        Ok(Box::new(OsFile::new(file, name)))
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn File>, DiskError> {
        check_name(name)?;
        let flags = match access {
            Access::Read => OFlags::RDONLY,
            Access::ReadWrite => OFlags::RDWR,
            Access::ReadUncached => return Ok(Box::new(self.open_uncached(name)?)),
        };
        let file = self.open_file(name, flags).map_err(failed(Operation::Open, name))?;
        Ok(Box::new(OsFile::new(file, name)))
    }

    fn open_pooled(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        check_name(name)?;
        self.pool.open(name)
    }

    fn reads_later(&self) -> bool {
        crate::has_io_uring()
    }

    fn pooled_descriptors(&self) -> Option<usize> {
        Some(self.pool.descriptors_max())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        check_name(from)?;
        check_name(to)?;
        [from, to].into_iter().for_each(|name| self.pool.release(name));
        retry_on_intr(|| fs::renameat(&self.root, from, &self.root, to)).map_err(failed(Operation::Rename, from))
    }

    fn exchange(&self, one: &str, other: &str) -> Result<(), DiskError> {
        check_name(one)?;
        check_name(other)?;
        [one, other].into_iter().for_each(|name| self.pool.release(name));
        let exchange = || fs::renameat_with(&self.root, one, &self.root, other, RenameFlags::EXCHANGE);
        retry_on_intr(exchange).map_err(|errno| match errno {
            Errno::INVAL | Errno::NOSYS | Errno::NOTSUP => DiskError::Unsupported { operation: Operation::Exchange },
            errno => failed(Operation::Exchange, one)(errno),
        })
    }

    fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
        check_name(from)?;
        check_name(to)?;
        let linked = retry_on_intr(|| fs::linkat(&self.root, from, &self.root, to, AtFlags::empty()));
        linked.map_err(|errno| failed(Operation::Link, if errno == Errno::EXIST { to } else { from })(errno))
    }

    /// One thread for each file but the first: on ext4 eight small files take 6 ms together and 40 ms one by one.
    fn sync_files(&self, files: &[&dyn File]) -> Result<(), DiskError> {
        let Some((first, others)) = files.split_first() else { return Ok(()) };
        thread::scope(|scope| {
            let mut started = Vec::with_capacity(others.len());
            for file in others {
                started.push(thread::Builder::new().name("sync".into()).spawn_scoped(scope, || file.sync_data()));
            }
            let mut outcome = first.sync_data();
            for (file, thread) in others.iter().zip(started) {
                let synced = match thread {
                    Ok(thread) => thread.join().unwrap_or_else(|panic| panic::resume_unwind(panic)),
                    // The system has no thread to spare.
                    Err(_) => file.sync_data(),
                };
                outcome = outcome.and(synced);
            }
            outcome
        })
    }

    fn unlink(&self, name: &str) -> Result<(), DiskError> {
        check_name(name)?;
        self.pool.release(name);
        let unlinked = retry_on_intr(|| fs::unlinkat(&self.root, name, AtFlags::empty()));
        unlinked.map_err(failed(Operation::Unlink, name))
    }

    fn create_dir(&self, name: &str) -> Result<(), DiskError> {
        check_name(name)?;
        retry_on_intr(|| fs::mkdirat(&self.root, name, Mode::RWXU)).map_err(failed(Operation::CreateDir, name))
    }

    fn remove_dir(&self, name: &str) -> Result<(), DiskError> {
        check_name(name)?;
        let removed = retry_on_intr(|| fs::unlinkat(&self.root, name, AtFlags::REMOVEDIR));
        removed.map_err(|errno| match errno {
            Errno::NOTEMPTY => DiskError::Exists { operation: Operation::RemoveDir, name: name.to_owned() },
            errno => failed(Operation::RemoveDir, name)(errno),
        })
    }

    fn sync_dir(&self, name: &str) -> Result<(), DiskError> {
        let directory = self.open_dir(name, Operation::SyncDir)?;
        retry_on_intr(|| fs::fsync(&directory)).map_err(failed(Operation::SyncDir, name))
    }

    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError> {
        let error = failed(Operation::List, dir);
        let directory = self.open_dir(dir, Operation::List)?;
        let mut names = Vec::new();
        for entry in Dir::read_from(&directory).map_err(&error)? {
            // A name that is not text is not ours.
            if let Ok(name) = entry.map_err(&error)?.file_name().to_str()
                && !matches!(name, "." | "..")
            {
                names.push(name.to_owned());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn exists(&self, name: &str) -> Result<bool, DiskError> {
        check_dir(name)?;
        match retry_on_intr(|| fs::statat(&self.root, dir_path(name), AtFlags::empty())) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(false),
            Err(errno) => Err(failed(Operation::Exists, name)(errno)),
        }
    }

    fn space(&self) -> Result<Space, DiskError> {
        let figures = retry_on_intr(|| fs::fstatvfs(&self.root)).map_err(failed(Operation::Space, ""))?;
        Ok(Space {
            free_bytes: figures.f_bavail.saturating_mul(figures.f_frsize),
            total_bytes: figures.f_blocks.saturating_mul(figures.f_frsize),
        })
    }

    #[allow(clippy::disallowed_methods, reason = "this is the adapter to the operating system")]
    fn run_all(&self, tasks: &mut [&mut (dyn FnMut() + Send)]) {
        let count = tasks.len();
        let waiting = std::sync::Mutex::new(tasks.iter_mut());
        let work = || std::iter::from_fn(|| waiting.lock().ok()?.next()).for_each(|task| task());
        std::thread::scope(|scope| {
            // The tasks of a thread that cannot be started are left to the others.
            (1..count).for_each(|_| drop(std::thread::Builder::new().spawn_scoped(scope, work)));
            work();
        });
    }

    fn files_left(&self) -> Option<usize> {
        let limit = getrlimit(Resource::Nofile).current?;
        let open =
            retry_on_intr(|| fs::openat(CWD, "/proc/self/fd", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()));
        let open = Dir::new(open.ok()?).ok()?.count();
        Some(usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(open))
    }

    fn lock(&self, name: &str) -> Result<Box<dyn DiskLock>, DiskError> {
        check_name(name)?;
        let error = failed(Operation::Lock, name);
        let file = self.open_file(name, OFlags::CREATE | OFlags::RDWR).map_err(&error)?;
        match retry_on_intr(|| fs::flock(&file, FlockOperation::NonBlockingLockExclusive)) {
            Ok(()) => {
                // The lock proves that the process which left these names has ended.
                let left = self.list(DELETED).unwrap_or_default();
                left.iter().for_each(|name| Unpooled::unlink(&*self.root, &format!("{DELETED}/{name}")));
                Ok(Box::new(OsLock { _file: file }))
            }
            Err(Errno::WOULDBLOCK) => Err(DiskError::Locked { name: name.to_owned() }),
            Err(errno) => Err(error(errno)),
        }
    }

    fn salt(&self) -> Result<u64, DiskError> {
        getrandom::u64().map_err(|_| failed(Operation::Salt, "")(Errno::IO))
    }
}

/// The system releases it when the last handle closes, also when the process is killed.
#[derive(Debug)]
struct OsLock {
    _file: OwnedFd,
}

impl DiskLock for OsLock {}

#[derive(Debug)]
struct OsFile {
    file: Arc<Descriptor>,
    name: String,
    is_direct: bool,
    /// Set by `append_directly`.
    appender: Option<Box<Mutex<DirectAppender>>>,
}

impl OsFile {
    fn new(file: OwnedFd, name: &str) -> OsFile {
        OsFile { file: Arc::new(file.into()), name: name.to_owned(), is_direct: false, appender: None }
    }

    fn write_all(&self, bytes: &[u8], offset: u64) -> Result<(), Errno> {
        let mut written = 0;
        while written < bytes.len() {
            match retry_on_intr(|| io::pwrite(&self.file, &bytes[written..], offset + written as u64))? {
                0 => return Err(Errno::IO),
                count => written += count,
            }
        }
        Ok(())
    }

    fn set_direct(&self, is_direct: bool) -> Result<(), Errno> {
        let mut flags = fs::fcntl_getfl(&self.file)?;
        flags.set(OFlags::DIRECT, is_direct);
        fs::fcntl_setfl(&self.file, flags)
    }

    /// Repeats a call through the page cache if the file system has taken `O_DIRECT` and then refuses it.
    fn or_buffered<T>(&self, mut call: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
        match call() {
            Err(Errno::INVAL | Errno::OPNOTSUPP) => self.set_direct(false).and_then(|()| call()),
            outcome => outcome,
        }
    }

    fn failed(&self, operation: Operation) -> impl Fn(Errno) -> DiskError {
        failed(operation, &self.name)
    }

    fn read_buffered(&self, buffer: &mut [u8], offset: u64) -> Result<usize, Errno> {
        let mut filled = 0;
        while filled < buffer.len() {
            match retry_on_intr(|| io::pread(&self.file, &mut buffer[filled..], offset + filled as u64))? {
                0 => break,
                read => filled += read,
            }
        }
        Ok(filled)
    }

    /// Reads whole blocks into memory that lies as the device wants it, and copies out what was asked for.
    fn read_direct(&self, buffer: &mut [u8], offset: u64) -> Result<usize, Errno> {
        let skipped = usize::try_from(offset % DIRECT_ALIGNMENT as u64).unwrap_or(0);
        let wanted = (skipped + buffer.len()).next_multiple_of(DIRECT_ALIGNMENT);
        let mut memory = Vec::new();
        let aligned = aligned(&mut memory, wanted)?;
        let from = offset - skipped as u64;
        let mut filled = 0;
        while filled < wanted {
            let read = retry_on_intr(|| io::pread(&self.file, &mut aligned[filled..], from + filled as u64))?;
            filled += read;
            // An odd length is the end of the file, and no place to go on from.
            if read == 0 || !filled.is_multiple_of(DIRECT_ALIGNMENT) {
                break;
            }
        }
        let found = filled.saturating_sub(skipped).min(buffer.len());
        buffer[..found].copy_from_slice(&aligned[skipped..skipped + found]);
        Ok(found)
    }

    /// Space by writing zeros behind the end, where the file system cannot reserve it.
    fn allocate_by_writing(&self, bytes: u64) -> Result<(), DiskError> {
        let zeros = vec![0; limits::ZERO_FILL_BYTES];
        let mut at = self.len()?;
        while at < bytes {
            let piece = usize::try_from(bytes - at).unwrap_or(usize::MAX).min(zeros.len());
            self.write_at(&zeros[..piece], at)?;
            at += piece as u64;
        }
        Ok(())
    }
}

impl Blocks for OsFile {
    fn read(&self, buffer: &mut [u8], offset: u64) -> Result<(), Errno> {
        let read = self.or_buffered(|| self.read_direct(buffer, offset))?;
        if read == buffer.len() { Ok(()) } else { Err(Errno::IO) }
    }

    fn write(&self, blocks: &[u8], offset: u64) -> Result<(), Errno> {
        self.or_buffered(|| self.write_all(blocks, offset))
    }
}

impl File for OsFile {
    fn name(&self) -> &str {
        &self.name
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let read = if self.is_direct { self.read_direct(buffer, offset) } else { self.read_buffered(buffer, offset) };
        read.map_err(self.failed(Operation::Read))
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>, DiskError> {
        let wanted = buffer.len();
        let read =
            retry_on_intr(|| io::preadv2(&self.file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT));
        match read {
            Ok(read) if read == wanted => Ok(Some(read)),
            // The rest lies beyond the end of the file, or not in memory.
            Ok(_) | Err(Errno::AGAIN) => Ok(None),
            // The file system cannot tell whether a read would wait.
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(None),
            Err(errno) => Err(self.failed(Operation::Read)(errno)),
        }
    }

    fn read_later(&self, offset: u64, bytes: usize) -> Option<crate::LaterRead> {
        let (completion, name) = (crate::uring::read(&self.file, offset, bytes)?, self.name.clone());
        Some(Box::pin(async move {
            match completion.await {
                Ok(Ok(read)) => Ok(Some(read).filter(|read| read.len() == bytes)),
                Ok(Err(Errno::IO)) => Err(failed(Operation::Read, &name)(Errno::IO)),
                // Any other error may be that of the ring, and an ordinary read tells.
                Ok(Err(_)) | Err(_) => Ok(None),
            }
        }))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        let written = match &self.appender {
            Some(appender) => appender.lock().unwrap_or_else(PoisonError::into_inner).append(self, bytes, offset),
            None => self
                .write_all(bytes, offset)
                .and_then(|()| gradual::write_back(self.file.as_fd(), offset..offset + bytes.len() as u64)),
        };
        written.map_err(self.failed(Operation::Write))
    }

    fn append_directly(&mut self) {
        // The zeros after an append would lengthen a file that ends within a block.
        let has_whole_blocks = self.len().is_ok_and(|bytes| bytes.is_multiple_of(DIRECT_ALIGNMENT as u64));
        if has_whole_blocks && self.set_direct(true).is_ok() {
            (self.is_direct, self.appender) = (true, Some(Box::default()));
        }
    }

    fn set_len(&self, bytes: u64) -> Result<(), DiskError> {
        retry_on_intr(|| fs::ftruncate(&self.file, bytes)).map_err(self.failed(Operation::SetLength))
    }

    fn allocate(&self, bytes: u64) -> Result<(), DiskError> {
        if bytes == 0 {
            return Ok(());
        }
        match retry_on_intr(|| fs::fallocate(&self.file, FallocateFlags::empty(), 0, bytes)) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.allocate_by_writing(bytes),
            allocated => allocated.map_err(self.failed(Operation::Allocate)),
        }
    }

    fn len(&self) -> Result<u64, DiskError> {
        let figures = retry_on_intr(|| fs::fstat(self.file.as_fd())).map_err(self.failed(Operation::Length))?;
        Ok(u64::try_from(figures.st_size).unwrap_or(0))
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        retry_on_intr(|| fs::fdatasync(&self.file)).map_err(self.failed(Operation::SyncData))
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        retry_on_intr(|| fs::fsync(&self.file)).map_err(self.failed(Operation::SyncAll))
    }
}
