//! Development clusters: real `kula node` processes in the background, each with its own loopback address and directory.
//!
//! The cluster's directory holds all of its state (`cluster.toml`, and data, log and pid of each node), so any later command
//! finds the cluster again and sees which nodes have died. A node itself needs no launcher and knows nothing of one.

mod address;
mod certificates;
mod error;
mod health;
mod holder;
mod limits;
pub mod log;
pub mod place;
mod plan;
mod process;
mod resize;
mod settings;

pub use certificates::{CERTS, operator};
pub use error::ClusterError;
pub use health::{client, state_of};
pub use holder::is_taken;
pub use plan::{ClusterOptions, FILE, Member};
pub use process::{LAUNCHER_PID, State};

use crate::{cli::Launched, client::Client};
use kula_clock::stopwatch::now;
use process::Process;
use resize::Growth;
use rustix::{
    fs::{FlockOperation, flock},
    process::Signal,
};
use settings::Settings;
use std::{
    fs::File,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// A cluster and its directory.
#[derive(Clone)]
pub struct Cluster {
    directory: PathBuf,
    plan: plan::Plan,
    /// Whether `cluster.toml` says the same as `plan`.
    is_stored: bool,
    members: Vec<Member>,
    launched: Launched,
    accepts_loss: bool,
    /// Maps the address of a node to that of the relay through which others reach it.
    relay_of: Option<fn(IpAddr) -> IpAddr>,
    outdated: Vec<Outdated>,
    /// Nodes of the stored cluster that are no longer wanted.
    surplus: Vec<Member>,
}

/// A node that runs with other settings than `cluster.toml` has now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outdated {
    pub node: String,
    /// Each with the value that it has and the one that it would have.
    pub settings: Vec<String>,
}

/// The action that `up` or `start` took on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    Started,
    RanAlready,
    WasPaused,
}

/// A node that is waited for.
struct StartingNode {
    member: Member,
    process: Process,
    done: Done,
    /// Length of its log, in bytes, when this start began.
    log_from: u64,
}

/// A cluster that is up.
pub struct Up {
    pub nodes: Vec<(Member, Done)>,
    pub took: Duration,
    pub outdated: Vec<Outdated>,
}

/// One node as `kula cluster list` shows it.
pub struct Listed {
    pub member: Member,
    pub state: State,
    pub pid: Option<i32>,
    pub ready: bool,
}

impl Cluster {
    /// The cluster in `directory`.
    pub fn open(directory: &Path) -> Result<Self, ClusterError> {
        let no_cluster = || ClusterError::NoCluster { directory: directory.display().to_string() };
        let stored = Cluster::stored(directory)?.ok_or_else(no_cluster)?;
        Cluster::of(directory, stored, true)
    }

    /// The cluster in `directory`, created if there is none. `options` are stored once its nodes can be started: a refused
    /// start leaves no cluster behind.
    pub fn make(directory: &Path, options: &ClusterOptions) -> Result<Self, ClusterError> {
        let stored = Cluster::stored(directory)?;
        if stored.is_none() && holds_files(directory) {
            return Err(ClusterError::NotOurs { directory: directory.display().to_string() });
        }
        let plan = plan::Plan::merge(stored.clone(), options)?;
        process::make_directory(directory)?;
        let is_stored = stored.as_ref() == Some(&plan);
        let mut cluster = Cluster::of(directory, plan, is_stored)?;
        if let Some(stored) = stored.filter(|stored| stored.nodes > cluster.plan.nodes) {
            cluster.surplus = stored.members(&cluster.directory)?.split_off(cluster.members.len());
        }
        Ok(cluster)
    }

    fn of(directory: &Path, plan: plan::Plan, is_stored: bool) -> Result<Self, ClusterError> {
        let what = format!("find {}", directory.display());
        // Nodes are known by the path of their data, so it must read the same from everywhere.
        let directory = directory.canonicalize().map_err(ClusterError::file(what))?;
        let launched = Launched::Background;
        let (members, outdated) = as_they_run(&plan, &plan.members(&directory)?, launched);
        Ok(Cluster {
            directory,
            plan,
            is_stored,
            members,
            launched,
            accepts_loss: false,
            relay_of: None,
            outdated,
            surplus: Vec::new(),
        })
    }

    /// Sets what becomes of nodes that are started from now on when their launcher ends.
    pub fn launched(self, launched: Launched) -> Self {
        Cluster { launched, ..self }
    }

    /// Nodes that are started from now on accept the loss of what their directories lack.
    pub fn accepting_loss(self, accepts_loss: bool) -> Self {
        Cluster { accepts_loss, ..self }
    }

    /// Nodes that are started from now on reach each other only through relays, which have the ports of their nodes.
    pub fn behind_relays(self, relay_of: fn(IpAddr) -> IpAddr) -> Self {
        Cluster { relay_of: Some(relay_of), ..self }
    }

    fn stored(directory: &Path) -> Result<Option<plan::Plan>, ClusterError> {
        let file = directory.join(plan::FILE);
        match process::read(&file) {
            Ok(text) => plan::Plan::from_text(&file.display().to_string(), &text).map(Some),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(ClusterError::file(format!("read {}", file.display()))(error)),
        }
    }

    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member of this name.
    pub fn member(&self, name: &str) -> Result<&Member, ClusterError> {
        let found = self.members.iter().find(|member| member.name == name);
        found.ok_or_else(|| ClusterError::NoSuchNode { name: name.into(), nodes: self.plan.nodes })
    }

    /// Starts what is dead, wakes what is paused, and waits until all nodes are ready and see each other up.
    pub fn up(&self) -> Result<Up, ClusterError> {
        let all: Vec<&Member> = self.members.iter().collect();
        all.iter().map(|member| self.check_can_accept_loss(member)).reduce(Result::or).transpose()?;
        if !self.surplus.is_empty() {
            self.shrink(&all)?;
        }
        let mut up = self.bring_up(&all, limits::UP_MAX)?;
        if let Some(moved) = self.wait_for_data()? {
            up.took += moved;
        }
        Ok(up)
    }

    /// Starts these nodes and waits until each is ready, and it and the others that answer see each other up.
    pub fn start(&self, members: &[&Member]) -> Result<Up, ClusterError> {
        let paused = |member: &&&Member| Process::find(member).is_some_and(|found| found.state() == State::Paused);
        if let Some(member) = members.iter().find(paused) {
            return Err(ClusterError::Paused { node: member.name.clone() });
        }
        members.iter().try_for_each(|member| self.check_can_accept_loss(member))?;
        self.bring_up(members, limits::START_MAX)
    }

    /// A loss is accepted only by a process that starts.
    fn check_can_accept_loss(&self, member: &Member) -> Result<(), ClusterError> {
        if self.accepts_loss && Process::find(member).is_some() {
            return Err(ClusterError::Running { node: member.name.clone() });
        }
        Ok(())
    }

    /// Starts the dead nodes and returns the rest of `up`, the wait. The wait starts no process and writes no file, so another
    /// thread may run it, and may be abandoned.
    pub fn launch(&self) -> Result<impl FnOnce() -> Result<(), ClusterError> + Send + use<>, ClusterError> {
        let begun = self.begin(&self.members.iter().collect::<Vec<_>>(), true)?;
        let cluster = self.clone();
        Ok(move || cluster.wait(&begun, limits::UP_MAX).and_then(|()| cluster.wait_for_data().map(drop)))
    }

    fn bring_up(&self, members: &[&Member], most: Duration) -> Result<Up, ClusterError> {
        let began = now();
        let begun = self.begin(members, true)?;
        self.wait(&begun, most)?;
        let nodes = begun.iter().map(|begun| (begun.member.clone(), begun.done)).collect();
        Ok(Up { nodes, took: began.elapsed(), outdated: self.outdated.clone() })
    }

    /// Starts the nodes that do not run. It locks the directory: two commands at once would both start the same node.
    /// `stores` says whether the cluster has its new form from now on.
    fn begin(&self, members: &[&Member], stores: bool) -> Result<Vec<StartingNode>, ClusterError> {
        let refused = |error| ClusterError::file(format!("lock {}", self.directory.display()))(error);
        let lock = File::options().read(true).open(&self.directory).map_err(refused)?;
        flock(&lock, FlockOperation::LockExclusive).map_err(|error| refused(error.into()))?;
        let found = members.iter().map(|member| Ok((*member, self.find_or_free(member)?)));
        let found = found.collect::<Result<Vec<_>, ClusterError>>()?;
        if stores && !self.is_stored {
            store(&self.directory.join(plan::FILE), &self.plan.to_text()?)?;
        }
        certificates::provide(members)?;
        let mut begun = Vec::with_capacity(found.len());
        for (member, process) in found {
            let log_from = log::length(&member.log());
            let (process, done) = match process {
                None => (process::spawn(member, &self.command(member), self.plan.nodes)?, Done::Started),
                Some(process) if process.state() == State::Paused => {
                    process.signal(Signal::CONT, member)?;
                    (process, Done::WasPaused)
                }
                Some(process) => (process, Done::RanAlready),
            };
            begun.push(StartingNode { member: member.clone(), process, done, log_from });
        }
        Ok(begun)
    }

    fn command(&self, member: &Member) -> Vec<String> {
        let (mut seeds, mut more) = (self.members.clone(), Vec::new());
        if let Some(relay_of) = self.relay_of {
            seeds.iter_mut().for_each(|seed| seed.peer.set_ip(relay_of(seed.peer.ip())));
            more.extend(["--set".into(), format!("listen.advertise={}", relay_of(member.peer.ip()))]);
        }
        more.extend(self.accepts_loss.then(|| "--accept-loss".into()));
        [self.plan.command(member, &seeds, self.launched), more].concat()
    }

    /// The process of `member`, if it runs. An error if another process has taken its addresses.
    fn find_or_free(&self, member: &Member) -> Result<Option<Process>, ClusterError> {
        if let Some(process) = Process::find(member) {
            return Ok(Some(process));
        }
        let Some(address) = [member.http, member.peer].into_iter().find(|address| holder::is_taken(*address)) else {
            return Ok(None);
        };
        let pid = holder::listener(address);
        // A launcher that was killed before it wrote the pid file leaves a running node without one.
        match pid.and_then(|pid| Process::of(pid, member)) {
            Some(process) => {
                process::write_pid(member, process.pid().unsigned_abs())?;
                Ok(Some(process))
            }
            None => {
                let (node, holder) = (member.name.clone(), pid.map(holder::describe));
                Err(ClusterError::PortInUse { node, address, holder })
            }
        }
    }

    fn wait(&self, begun: &[StartingNode], most: Duration) -> Result<(), ClusterError> {
        let (mut began, mut growth) = (now(), Growth::default());
        let needed: Vec<String> = begun.iter().map(|begun| begun.member.name.clone()).collect();
        let clients: Vec<(&Member, Client)> = self.members.iter().map(|member| (member, client(member))).collect();
        loop {
            let dead = begun.iter().find(|begun| begun.process.state() == State::Dead);
            if let Some(StartingNode { member, log_from, .. }) = dead {
                return Err(ClusterError::Ended {
                    node: member.name.clone(),
                    last: log::verdict(&lines(member, *log_from)),
                });
            }
            // A paused or dead node is asked only if it must answer: every question to it costs the whole timeout.
            let asked: Vec<(&Member, &Client)> = clients
                .iter()
                .filter(|(member, _)| needed.contains(&member.name) || is_running(member))
                .map(|(member, client)| (*member, client))
                .collect();
            let health = health::ask(&asked);
            let missing = health::missing(&health, &needed);
            if missing.is_empty() {
                return Ok(());
            }
            if growth.look(&self.members, &health)? {
                began = now();
            }
            if began.elapsed() > most {
                let named = begun
                    .iter()
                    .find(|begun| missing.iter().any(|text| text.starts_with(&format!("{} ", begun.member.name))));
                let last = named.and_then(|begun| log::complaint(&lines(&begun.member, begun.log_from)));
                return Err(ClusterError::NotReady { waited: most, missing, last });
            }
            // Each look makes every node ask every other one, which clients of a running cluster would feel.
            let is_serving = begun.iter().any(|begun| begun.done == Done::RanAlready);
            std::thread::sleep(if is_serving { limits::TRANSFER_LOOK_EVERY } else { limits::LOOK_EVERY });
        }
    }

    /// SIGKILL, and the exit waited for. `false`: it was not running.
    pub fn kill(&self, member: &Member) -> Result<bool, ClusterError> {
        let Some(process) = Process::find(member) else { return Ok(false) };
        process.signal(Signal::KILL, member)?;
        if !process.ended(limits::KILL_MAX) {
            return Err(ClusterError::StillRunning { nodes: vec![member.name.clone()], waited: limits::KILL_MAX });
        }
        process::forget_pid(member);
        Ok(true)
    }

    /// SIGSTOP, and the stop waited for.
    pub fn pause(&self, member: &Member) -> Result<(), ClusterError> {
        self.signal(member, Signal::STOP, State::Paused)
    }

    /// SIGCONT.
    pub fn resume(&self, member: &Member) -> Result<(), ClusterError> {
        self.signal(member, Signal::CONT, State::Running)
    }

    fn signal(&self, member: &Member, signal: Signal, until: State) -> Result<(), ClusterError> {
        let gone = || ClusterError::NotRunning { node: member.name.clone() };
        let process = Process::find(member).ok_or_else(gone)?;
        process.signal(signal, member)?;
        let began = now();
        while process.state() != until && began.elapsed() < limits::KILL_MAX {
            if process.state() == State::Dead {
                return Err(gone());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// SIGTERM to all, and their exits waited for. Returns those that ran.
    pub fn down(&self) -> Result<Vec<String>, ClusterError> {
        let running: Vec<(&Member, Process)> =
            self.members.iter().filter_map(|member| Some((member, Process::find(member)?))).collect();
        for (member, process) in &running {
            process.signal(Signal::TERM, member)?;
            // A paused process takes the first signal only when it goes on.
            process.signal(Signal::CONT, member)?;
        }
        let began = now();
        let left =
            |(_, process): &&(&Member, Process)| !process.ended(limits::DOWN_MAX.saturating_sub(began.elapsed()));
        let left: Vec<String> = running.iter().filter(left).map(|(member, _)| member.name.clone()).collect();
        for (member, _) in running.iter().filter(|(member, _)| !left.contains(&member.name)) {
            process::forget_pid(member);
        }
        if !left.is_empty() {
            return Err(ClusterError::StillRunning { nodes: left, waited: limits::DOWN_MAX });
        }
        Ok(running.iter().map(|(member, _)| member.name.clone()).collect())
    }

    /// Removes the nodes' directories and the cluster's own, which stays (`false`) if it holds other files.
    #[allow(clippy::disallowed_methods, reason = "the launcher's own directory")]
    pub fn wipe(self) -> Result<bool, ClusterError> {
        for member in &self.members {
            remove(&member.directory)?;
        }
        if self.plan.secure {
            remove(&self.directory.join(CERTS))?;
        }
        // `cluster.toml` goes last: as long as it exists, an interrupted command can be repeated.
        let file = self.directory.join(plan::FILE);
        // A cluster whose start was refused has none.
        if let Err(error) = std::fs::remove_file(&file)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(ClusterError::file(format!("remove {}", file.display()))(error));
        }
        Ok(std::fs::remove_dir(&self.directory).is_ok())
    }

    /// Each node: its process, and whether it takes requests.
    pub fn list(&self) -> Vec<Listed> {
        let look = |member: &Member| {
            let process = Process::find(member);
            let state = process.as_ref().map_or(State::Dead, Process::state);
            let ready = state == State::Running && health::is_ready(&client(member));
            Listed { member: member.clone(), state, pid: process.map(|process| process.pid()), ready }
        };
        self.members.iter().map(look).collect()
    }

    /// The lines at the end of a node's log, of at most its last few mebibytes.
    pub fn log(&self, member: &Member) -> Result<Vec<String>, ClusterError> {
        let what = format!("read {}", member.log().display());
        log::tail(&member.log(), 0).map_err(ClusterError::file(what))
    }
}

/// The nodes where they are reached now, and those whose settings have changed since their start.
fn as_they_run(plan: &plan::Plan, planned: &[Member], launched: Launched) -> (Vec<Member>, Vec<Outdated>) {
    let (mut members, mut outdated) = (planned.to_vec(), Vec::new());
    for member in &mut members {
        let Some(process) = Process::find(member) else { continue };
        let old = process.settings();
        let settings = old.unlike(&Settings::of(&plan.command(member, planned, launched)));
        if !settings.is_empty() {
            outdated.push(Outdated { node: member.name.clone(), settings });
        }
        for (address, key) in [(&mut member.http, "listen.http"), (&mut member.peer, "listen.peer")] {
            if let Some(port) = old.port(key) {
                address.set_port(port);
            }
        }
    }
    (members, outdated)
}

/// Removes a node's directory, if it is there.
#[allow(clippy::disallowed_methods, reason = "the launcher's own directory")]
fn remove(directory: &Path) -> Result<(), ClusterError> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(ClusterError::file(format!("remove {}", directory.display()))(error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn is_running(member: &Member) -> bool {
    Process::find(member).is_some_and(|process| process.state() == State::Running)
}

/// The log of a node from this offset on; empty if it cannot be read.
fn lines(member: &Member, from: u64) -> Vec<String> {
    log::tail(&member.log(), from).unwrap_or_default()
}

#[allow(clippy::disallowed_methods, reason = "the launcher's own files, not the database's")]
fn store(file: &Path, text: &str) -> Result<(), ClusterError> {
    // Renamed over the old one: another command never reads half of it.
    let fresh = file.with_extension("toml.new");
    let what = format!("write {}", file.display());
    std::fs::write(&fresh, text).and_then(|()| std::fs::rename(&fresh, file)).map_err(ClusterError::file(what))
}

#[allow(clippy::disallowed_methods, reason = "the launcher's own directory")]
fn holds_files(directory: &Path) -> bool {
    std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}
