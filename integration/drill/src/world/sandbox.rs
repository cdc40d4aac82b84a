//! A loopback network and a directory that no other seed uses, and the environment of all its processes.

use rustix::fs::{FlockOperation, flock};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Settings that make a node small and independent of the machine.
const ENVIRONMENT: [(&str, &str); 12] = [
    ("MIMALLOC_ALLOW_THP", "0"),
    ("KULA_NODE_THREADS", "1"),
    ("KULA_NODE_MEMORY", "1GiB"),
    ("KULA_STORAGE_RESERVE", "0"),
    ("KULA_STORAGE_COMMITLOG_SEGMENT", "1048576"),
    ("KULA_STORAGE_COMMITLOG_TOTAL", "8388608"),
    ("KULA_COORDINATOR_READ_TIMEOUT", "20s"),
    ("KULA_COORDINATOR_WRITE_TIMEOUT", "20s"),
    ("KULA_GOSSIP_INTERVAL", "500ms"),
    ("KULA_JOIN_AUTO_COMMIT", "false"),
    ("KULA_LOG_FORMAT", "json"),
    ("KULA_BACKUP_PASSPHRASE", "drill"),
];

/// The binary under test.
#[derive(Clone)]
pub struct Subject {
    pub binary: PathBuf,
    pub mutant: Option<String>,
    /// The most members of a drawn cluster.
    pub nodes_max: usize,
}

pub struct Sandbox {
    pub directory: PathBuf,
    /// The file of the nodes' master key; None in a seed without encryption.
    pub master_key: Option<PathBuf>,
    subject: Subject,
    network: usize,
    _lock: File,
}

impl Sandbox {
    pub fn new(subject: &Subject, seed: u64) -> Sandbox {
        // The program is target/PROFILE/kula-drill.
        let root = std::env::current_exe().unwrap().ancestors().nth(2).unwrap().join("tmp/drill");
        fs::create_dir_all(root.join("loopback")).unwrap();
        for network in 1..250 {
            let lock = File::create(root.join(format!("loopback/{network}.lock"))).unwrap();
            if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok() {
                let directory = root.join(format!("{seed}-{}", std::process::id()));
                fs::remove_dir_all(&directory).ok();
                fs::create_dir_all(&directory).unwrap();
                // Half of the seeds are encrypted, odd ones and even ones alike.
                let master_key = (seed % 4 >= 2).then(|| directory.join("master.key"));
                if let Some(file) = &master_key {
                    fs::write(file, format!("{seed:064x}")).unwrap();
                    fs::set_permissions(file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
                }
                return Sandbox { directory, master_key, subject: subject.clone(), network, _lock: lock };
            }
        }
        panic!("no loopback address is free");
    }

    /// The address of a node. A cluster has fewer than 50 nodes in its life.
    pub fn address(&self, cluster: usize, node: usize) -> String {
        format!("127.78.{}.{}", self.network, 50 * cluster + node)
    }

    pub fn nodes_max(&self) -> usize {
        self.subject.nodes_max
    }

    pub fn has_mutant(&self) -> bool {
        self.subject.mutant.is_some()
    }

    pub fn mutant(&self) -> Option<&str> {
        self.subject.mutant.as_deref()
    }

    /// The binary, without the settings that the caller's environment may have for it.
    pub fn kula(&self) -> Command {
        let mut command = Command::new(&self.subject.binary);
        command.env_clear().envs(ENVIRONMENT).env("TMPDIR", &self.directory).stdin(Stdio::null());
        command.envs(self.subject.mutant.iter().map(|name| ("KULA_DRILL_MUTANT", name)));
        command
    }

    /// The binary for a node or another reader of its files.
    pub fn kula_with_key(&self) -> Command {
        let mut command = self.kula();
        command.envs(self.master_key.iter().map(|file| ("KULA_ENCRYPTION_KEY", format!("file:{}", file.display()))));
        command
    }
}

/// The files below a folder, in the order of their paths.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()));
    paths.sort();
    paths.into_iter().flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}
