//! Machines are processes beside this one: for clusters on one machine, as `kula cluster up` makes them.
//!
//! A new node is started with this node's own command line; only its name, address, directory and seeds are its own. The
//! directories lie beside this node's, each with `data`, `log.jsonl` and `pid`. A pid counts only if its command line names
//! that directory, so no foreign process is ever signalled.

use super::{Provisioner, ProvisionerAnswer, ProvisionerError};
use crate::limits;
use kula_tls::{Authority, Subject, limits::LIFETIME};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::{
    fs::File,
    io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::process::Command;

/// Old directories of one name that are kept.
const OLD_MAX: u32 = 9;
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// This node, as the model for new ones.
pub struct NodeTemplate {
    pub program: PathBuf,
    /// The node's command line after the program.
    pub words: Vec<String>,
    pub name: String,
    /// The address that the node listens on.
    pub address: String,
    pub data: PathBuf,
}

pub struct Process {
    pub model: NodeTemplate,
    /// Peer addresses of the members at present.
    pub seeds: Box<dyn Fn() -> Vec<String>>,
}

impl Process {
    /// The parent of all nodes' directories: `HOME` in `HOME/n1/data`.
    fn home(&self) -> PathBuf {
        // Nodes are known by the path of their data, so it must read the same from everywhere.
        let data = std::path::absolute(&self.model.data).unwrap_or_else(|_| self.model.data.clone());
        let above = data.parent().unwrap_or(Path::new("/"));
        let is_own = above.file_name().is_some_and(|name| name == self.model.name.as_str());
        above.parent().filter(|_| is_own).unwrap_or(above).to_path_buf()
    }

    fn running(&self, node: &str) -> Option<Pid> {
        let directory = self.home().join(node);
        let pid =
            read(&directory.join("pid")).ok()?.trim().parse().ok().filter(|pid| *pid > 0).and_then(Pid::from_raw)?;
        let command_line = read(Path::new(&format!("/proc/{}/cmdline", pid.as_raw_nonzero()))).ok()?;
        let words: Vec<&str> = command_line.split('\0').collect();
        let data = directory.join("data");
        words.windows(2).any(|pair| pair[0] == "--data" && Path::new(pair[1]) == data).then_some(pid)
    }

    fn spawn(&self, node: &str) -> Result<(), ProvisionerError> {
        let directory = self.home().join(node);
        let words = self.model.words_for(node, &directory.join("data"), &(self.seeds)())?;
        self.model.issue_certificate(node)?;
        make_directory(&directory)?;
        let log = File::options().create(true).append(true).open(directory.join("log.jsonl"));
        let log = log.map_err(file("open the log of a new node"))?;
        let mut command = Command::new(&self.model.program);
        command.args(words).stdin(Stdio::null()).stderr(log.try_clone().map_err(file("open the log of a new node"))?);
        let program = self.model.program.display().to_string();
        let child = command.stdout(log).spawn().map_err(|source| ProvisionerError::NotRun { program, source })?;
        // The runtime reaps the child when it ends. The child keeps running if this node ends first.
        write(&directory.join("pid"), &format!("{}\n", child.id().unwrap_or_default()))
    }
}

impl Provisioner for Process {
    fn start<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move {
            if self.running(node).is_some() {
                return Ok(());
            }
            self.spawn(node)?;
            // The kernel shows the new command line a moment after the start.
            for _ in 0..20 {
                if self.running(node).is_some() {
                    break;
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
            Ok(())
        })
    }

    fn stop<'a>(&'a self, node: &'a str) -> ProvisionerAnswer<'a, ()> {
        Box::pin(async move {
            let Some(pid) = self.running(node) else { return Ok(()) };
            // A pidfd never refers to another process, so the signal goes to the process that was checked.
            let Ok(handle) = pidfd_open(pid, PidfdFlags::empty()) else { return Ok(()) };
            if self.running(node) != Some(pid) {
                return Ok(());
            }
            pidfd_send_signal(&handle, Signal::TERM).ok();
            let ends = async {
                while self.running(node).is_some() {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            };
            let limit = limits::PROGRAM_TIMEOUT;
            let hangs = |_| ProvisionerError::Hangs { program: format!("the process of {node}"), limit };
            tokio::time::timeout(limit, ends).await.map_err(hangs)
        })
    }

    fn list(&self) -> ProvisionerAnswer<'_, Vec<String>> {
        Box::pin(async move {
            let names = names_in(&self.home()).map_err(file("list the directories of nodes"))?;
            Ok(names.into_iter().filter(|name| self.running(name).is_some()).collect())
        })
    }
}

impl NodeTemplate {
    /// The command line of a node that is like this one.
    fn words_for(&self, node: &str, data: &Path, seeds: &[String]) -> Result<Vec<String>, ProvisionerError> {
        /// Options that each node has its own value of.
        const OWN: [&str; 6] = ["--name", "--address", "--data", "--seed", "--launched", "--certs"];
        const OWN_KEYS: [&str; 6] =
            ["tls.certs", "node.name", "node.data", "listen.address", "listen.advertise", "join.seeds"];
        let Some(("node", rest)) = self.words.split_first().map(|(first, rest)| (first.as_str(), rest)) else {
            return Err(ProvisionerError::NoModel);
        };
        let address = self.address_of(node)?.to_string();
        let mut words = vec!["node".to_owned()];
        let mut rest = rest.iter();
        while let Some(word) = rest.next() {
            let (option, value) =
                word.split_once('=').map_or((word.as_str(), None), |(option, value)| (option, Some(value)));
            if OWN.contains(&option) {
                if value.is_none() {
                    rest.next();
                }
            } else if option == "--set" {
                let pair = value.map(str::to_owned).or_else(|| rest.next().cloned()).unwrap_or_default();
                let key = pair.split('=').next().unwrap_or_default().trim();
                if !OWN_KEYS.contains(&key) {
                    words.extend(["--set".into(), pair]);
                }
            } else if option != "--accept-loss" {
                words.push(word.clone());
            }
        }
        let data = data.display().to_string();
        let own = ["--launched", "background", "--name", node, "--address", &address, "--data", &data];
        words.extend(own.map(str::to_owned));
        words.extend(seeds.iter().flat_map(|seed| ["--seed".to_owned(), seed.clone()]));
        if let Some(authority) = self.authority() {
            let certs = Authority::node_directory(authority, node);
            words.extend(["--set".into(), format!("tls.certs={}", certs.display())]);
        }
        Ok(words)
    }

    /// The directory in which this node's certificate was issued: `CERTS` of `CERTS/nodes/n1`. None without TLS.
    fn authority(&self) -> Option<&Path> {
        let after_option = self.words.windows(2).filter(|pair| pair[0] == "--certs").map(|pair| pair[1].as_str());
        let prefixes = ["--certs=", "tls.certs=", "--set=tls.certs="];
        let in_word = self.words.iter().filter_map(|word| prefixes.iter().find_map(|prefix| word.strip_prefix(prefix)));
        let certs = Path::new(after_option.chain(in_word).next()?);
        Some(certs.ancestors().nth(2).unwrap_or(certs))
    }

    fn issue_certificate(&self, node: &str) -> Result<(), ProvisionerError> {
        let Some(directory) = self.authority() else { return Ok(()) };
        let subject = Subject::Node { name: node.into(), hosts: vec![self.address_of(node)?.to_string()] };
        let issued =
            Authority::open(directory, kula_tls::now(), LIFETIME).and_then(|authority| authority.issue(subject));
        issued.map(drop).map_err(io::Error::other).map_err(file("issue the certificate of a new node"))
    }

    /// Node `k` listens `k` after the base, as in a cluster of `kula cluster up`.
    fn address_of(&self, node: &str) -> Result<Ipv4Addr, ProvisionerError> {
        let number = |name: &str| {
            let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
            name[stem.len()..].parse::<u32>().ok()
        };
        let own = self.address.parse::<Ipv4Addr>().ok().filter(Ipv4Addr::is_loopback);
        let address = || {
            let base = own?.to_bits().checked_sub(number(&self.name)?)?;
            Some(Ipv4Addr::from_bits(base.checked_add(number(node)?)?)).filter(Ipv4Addr::is_loopback)
        };
        address().ok_or_else(|| ProvisionerError::NoAddress { address: self.address.clone() })
    }
}

/// Creates an empty directory. An existing one belongs to a node that has left and cannot join again, so it is moved
/// aside.
#[allow(clippy::disallowed_methods, reason = "the directory of another process, not this node's data")]
fn make_directory(directory: &Path) -> Result<(), ProvisionerError> {
    if directory.exists() {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        let old = |number| directory.with_file_name(format!("{name}.old{number}"));
        let free = (1..=OLD_MAX).map(old).find(|old| !old.exists());
        let full = || io::Error::other(format!("there are {OLD_MAX} old ones already"));
        let free = free.ok_or_else(full).map_err(file(&format!("put {} aside", directory.display())))?;
        std::fs::rename(directory, free).map_err(file("put an old directory aside"))?;
    }
    std::fs::create_dir_all(directory).map_err(file("make a directory for a new node"))
}

#[allow(clippy::disallowed_methods, reason = "files of another process, and /proc")]
fn read(path: &Path) -> io::Result<String> {
    std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

#[allow(clippy::disallowed_methods, reason = "the pid of another process, not this node's data")]
fn write(path: &Path, text: &str) -> Result<(), ProvisionerError> {
    std::fs::write(path, text).map_err(file("write the pid of a new node"))
}

#[allow(clippy::disallowed_methods, reason = "directories of other processes")]
fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let entries = std::fs::read_dir(directory)?;
    Ok(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect())
}

fn file(what: &str) -> impl FnOnce(io::Error) -> ProvisionerError {
    let what = what.to_owned();
    move |source| ProvisionerError::File { what, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn model(words: &str, address: &str) -> NodeTemplate {
        NodeTemplate {
            program: "/bin/kula".into(),
            words: words.split(' ').map(str::to_owned).collect(),
            name: "n1".into(),
            address: address.into(),
            data: "/c/n1/data".into(),
        }
    }

    #[test]
    fn a_new_node_is_started_like_this_one_with_a_place_of_its_own() {
        let words = "node --launched with-parent --name n1 --address=127.61.0.1 --data /c/n1/data --seed 127.61.0.1:7000 \
            --seed 127.61.0.2:7000 --expect 3 --set listen.http=7080 --set node.data=/d --accept-loss --config kula.toml";
        let words = model(words, "127.61.0.1").words_for("n4", Path::new("/c/n4/data"), &["127.61.0.2:7000".into()]);
        let expected = "node --expect 3 --set listen.http=7080 --config kula.toml --launched background --name n4 \
            --address 127.61.0.4 --data /c/n4/data --seed 127.61.0.2:7000";
        assert_eq!(words.unwrap().join(" "), expected);
    }

    #[test]
    fn a_new_node_gets_a_certificate_of_its_own_from_the_same_authority() {
        let certs = std::env::temp_dir().join(format!("kula-provisioner-{}", std::process::id()));
        drop(Authority::create(&certs, kula_tls::now(), LIFETIME).unwrap());
        let (own, new) = (Authority::node_directory(&certs, "n1"), Authority::node_directory(&certs, "n4"));
        for option in ["--certs ", "--set tls.certs="] {
            let model = model(&format!("node {option}{}", own.display()), "127.61.0.1");
            let words = model.words_for("n4", Path::new("/d"), &[]).unwrap().join(" ");
            assert!(
                words.ends_with(&format!("/d --set tls.certs={}", new.display())) && !words.contains("nodes/n1"),
                "{words}"
            );
            model.issue_certificate("n4").unwrap();
        }
        let identity = kula_tls::Identity { node: "n4".into(), advertised: Some("127.61.0.4".into()), address: None };
        kula_tls::NodeTls::load(&new, identity, kula_tls::now()).unwrap();
        #[allow(clippy::disallowed_methods, reason = "the test's own directory")]
        std::fs::remove_dir_all(certs).unwrap();
    }

    #[test]
    fn a_node_that_others_reach_is_no_model() {
        let refused =
            |words, address| model(words, address).words_for("n4", Path::new("/d"), &[]).unwrap_err().to_string();
        let refusals = [refused("node", "0.0.0.0"), refused("node", "10.0.0.1"), refused("cluster up", "127.0.0.1")];
        insta::assert_snapshot!(refusals.join("\n"));
    }
}
