//! The interfaces to the machine: files, sockets, time, randomness, threads. A simulation provides its own.

use crate::{
    StartError,
    config::Config,
    encryption::{self, MasterKeys},
};
use actix_rt::Arbiter;
use kula_actor::ActorThread;
use kula_clock::{Clock, Entropy, SystemClock, SystemEntropy};
use kula_disk::{Disk, OsDisk};
use kula_net::{Net, OsNet};
use kula_resources::courtesy::{self, Manner};
use std::{ffi::CStr, path::Path, sync::Arc};

/// The machine under a node.
pub struct World {
    pub disk: Arc<dyn Disk>,
    pub net: Arc<dyn Net>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub threads: Threads,
}

impl World {
    /// The real machine. Creates the data directory if it is missing.
    pub fn system(config: &Config) -> Result<World, StartError> {
        World::without_keys(config)?.with_keys(config, &MasterKeys::load(&config.encryption)?)
    }

    /// As `system`, for a new directory that nobody can read once this process has ended: its master key is never stored.
    pub fn scratch(config: &Config) -> Result<World, StartError> {
        let (world, keys) = (World::without_keys(config)?, MasterKeys::draw(&config.encryption)?);
        Ok(World { disk: encryption::open(world.disk, &keys, false)?, ..world })
    }

    /// The first half of `system`, which reads no file, so that a node can answer probes while a key service or its disk is slow.
    pub(crate) fn without_keys(config: &Config) -> Result<World, StartError> {
        let clock = Arc::new(SystemClock::new());
        let disk = Arc::new(OsDisk::open_or_create(&config.node.data).map_err(StartError::Directory)?);
        let threads = Threads::own(config.node.threads);
        Ok(World { disk, net: Arc::new(OsNet), clock, entropy: Arc::new(SystemEntropy), threads })
    }

    /// The second half, which wraps the disk of an encrypted directory.
    pub(crate) fn with_keys(self, config: &Config, keys: &MasterKeys) -> Result<World, StartError> {
        let disk = encryption::open(self.disk, keys, config.encryption.allow_plain)?;
        encryption::convert::forget_unfinished_copy(&config.node.data);
        Ok(World { disk, ..self })
    }
}

/// The folder of the audit files. They are not encrypted, so that a collector can read them.
pub(crate) fn audit_place(config: &Config) -> Result<kula_access_log::Place, StartError> {
    let is_with_data = config.audit.directory.as_os_str().is_empty();
    let directory = if is_with_data { &config.node.data } else { &config.audit.directory }.clone();
    check_audit_directory(&directory)?;
    let root = directory.clone();
    let open = move || OsDisk::open_or_create(&directory).map(|disk| Arc::new(disk) as Arc<dyn Disk>);
    Ok(kula_access_log::Place { open: Arc::new(open), is_with_data, root })
}

/// Fails unless files can be created in the directory, or the directory itself if it is missing. Writes nothing.
pub(crate) fn check_audit_directory(directory: &Path) -> Result<(), StartError> {
    let nearest = directory.ancestors().find(|path| path.exists() || path.is_symlink()).unwrap_or(Path::new("."));
    let unusable = |why: String| StartError::AuditDirectory { directory: directory.into(), why };
    OsDisk::open(nearest).map_err(|error| unusable(error.to_string()))?;
    rustix::fs::access(nearest, rustix::fs::Access::WRITE_OK).map_err(|errno| unusable(errno.to_string()))
}

/// Niceness of background threads. Each step reduces a thread's share of a busy core by a factor of 1.25.
const BACKGROUND_NICENESS: i32 = 10;

/// The threads on which actors run.
///
/// Every actor that a request passes and that never blocks runs on one of the *request threads*, of which there is one for
/// each core: front ends, coordinators, links, replicas and shards. A message between two actors of one thread needs no
/// system call and no context switch (ADR 0021).
pub struct Threads {
    /// All threads; None if all actors run on the thread of their supervisor.
    arbiters: Option<Vec<Arbiter>>,
    for_requests: Vec<ActorThread>,
}

impl Threads {
    /// Starts this many request threads, at least one; other threads are started on demand. Needs an actix `System`.
    pub fn own(request_threads: usize) -> Threads {
        let mut threads = Threads { arbiters: Some(Vec::new()), for_requests: Vec::new() };
        threads.for_requests = (0..request_threads.max(1)).map(|_| threads.start(c"requests")).collect();
        threads
    }

    /// One thread for all actors. Needs a `LocalSet` and no `System`.
    pub fn shared() -> Threads {
        Threads::shared_as(1)
    }

    /// As `shared`, but the node takes the one thread for this many request threads, so that it has side links.
    pub fn shared_as(request_threads: usize) -> Threads {
        Threads { arbiters: None, for_requests: vec![ActorThread::Local; request_threads.max(1)] }
    }

    /// The request threads.
    pub fn for_requests(&self) -> &[ActorThread] {
        &self.for_requests
    }

    /// The threads of this many instances of an actor. Instances with the same index share a request thread.
    pub(crate) fn deal_out(&self, instances: usize) -> Vec<ActorThread> {
        self.for_requests.iter().cycle().take(instances).cloned().collect()
    }

    /// Starts a thread for an actor that may block, or whose steps are long. `top -H` and `perf` show the first 15
    /// bytes of `name`.
    pub(crate) fn start(&mut self, name: &'static CStr) -> ActorThread {
        self.start_as(name, Arbiter::new)
    }

    /// As `start`, for an actor without sockets. A message wakes such a thread by a futex, and needs no system call while it is busy.
    pub(crate) fn start_for_disk(&mut self, name: &'static CStr) -> ActorThread {
        let runtime = || {
            let built = tokio::runtime::Builder::new_current_thread().enable_time().build();
            built.unwrap_or_else(|error| unreachable!("a runtime without sockets opens nothing: {error}"))
        };
        self.start_as(name, || Arbiter::with_tokio_rt(runtime))
    }

    fn start_as(&mut self, name: &'static CStr, start: impl FnOnce() -> Arbiter) -> ActorThread {
        let Some(arbiters) = &mut self.arbiters else { return ActorThread::Local };
        let arbiter = start();
        arbiter.spawn_fn(move || {
            let _is_unnamed = rustix::thread::set_name(name).is_err();
        });
        arbiter.spawn(kula_resources::freed::collect_on_demand());
        let thread = ActorThread::Arbiter(arbiter.handle());
        arbiters.push(arbiter);
        thread
    }

    /// As `start`, for a thread that offers its core to others between the steps of long work.
    pub(crate) fn start_courteous(&mut self, name: &'static CStr) -> ActorThread {
        let thread = self.start(name);
        if let Some(arbiter) = self.arbiters.iter().flatten().next_back() {
            arbiter.spawn_fn(|| courtesy::set_manner(Some(Manner::default())));
        }
        thread
    }

    /// As `start_courteous`, for work that no client waits for. While all cores are busy, the thread gets a tenth of the
    /// time of others.
    pub(crate) fn start_in_background(&mut self, name: &'static CStr) -> ActorThread {
        let thread = self.start_courteous(name);
        if let Some(arbiter) = self.arbiters.iter().flatten().next_back() {
            // On Linux each thread has its own niceness. If setting it fails, the work is done all the same.
            arbiter.spawn_fn(|| {
                let _unchanged = rustix::process::nice(BACKGROUND_NICENESS).is_err();
            });
        }
        thread
    }

    /// Stops all threads. With `joins`, waits until each has ended.
    pub(crate) fn stop(self, joins: bool) {
        for arbiter in self.arbiters.into_iter().flatten() {
            arbiter.stop();
            if joins {
                drop(arbiter.join());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_threads_poll_no_sockets_and_only_background_threads_offer_their_core() {
        actix_rt::System::new().block_on(async {
            let mut threads = Threads::own(1);
            let cases = [
                (threads.start(c"plain"), (true, false)),
                (threads.start_for_disk(c"disk"), (false, false)),
                (threads.start_courteous(c"courteous"), (true, true)),
                (threads.start_in_background(c"background"), (true, true)),
            ];
            for (thread, expected) in cases {
                let (tell, told) = tokio::sync::oneshot::channel::<(bool, bool)>();
                thread.spawn(move || async move {
                    // A runtime without epoll panics at its first socket.
                    let has_sockets = std::panic::catch_unwind(tokio::net::UnixStream::pair).is_ok();
                    tell.send((has_sockets, courtesy::manner().is_some())).unwrap();
                });
                assert_eq!(told.await.unwrap(), expected);
            }
            threads.stop(true);
        });
    }
}
