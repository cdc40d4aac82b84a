//! A network of its own for the nodes of a test, each in a namespace with its own addresses and host names.

use crate::{harness::Sandbox, level::report_skipped};
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// A bridge of this machine and a namespace for each node, gone on drop.
pub struct Namespaces {
    pub network: String,
    bridge: String,
    nodes: usize,
}

/// Runs a program; its output is the error if it fails.
fn run(program: &str, words: &str, input: &str) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{program}: {error}");
    let mut child = Command::new(program)
        .args(words.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    child.stdin.take().unwrap().write_all(input.as_bytes()).map_err(failed)?;
    let output = child.wait_with_output().map_err(failed)?;
    let said = || format!("{program} {words}: {}", String::from_utf8_lossy(&output.stderr).trim());
    if output.status.success() { Ok(()) } else { Err(said()) }
}

impl Namespaces {
    /// The error says why the machine has no namespaces to give.
    fn new(home: &Sandbox, nodes: usize) -> Result<Self, String> {
        let number = home.address.split('.').nth(2).unwrap();
        let namespaces = Namespaces { network: format!("10.77.{number}"), bridge: format!("kula{number}"), nodes };
        // Remains of a run that was killed.
        namespaces.remove();
        namespaces.make()?;
        Ok(namespaces)
    }

    fn make(&self) -> Result<(), String> {
        let ip = |words: String| run("ip", &words, "");
        let Namespaces { network, bridge, nodes } = self;
        ip(format!("link add {bridge} type bridge"))?;
        ip(format!("address add {network}.254/24 dev {bridge}"))?;
        ip(format!("link set {bridge} up"))?;
        for number in 1..=*nodes {
            let space = self.space(number);
            ip(format!("netns add {space}"))?;
            ip(format!("link add {space} type veth peer name eth0 netns {space}"))?;
            ip(format!("link set {space} master {bridge} up"))?;
            ip(format!("-n {space} address add {} dev eth0", self.address(number)))?;
            ip(format!("-n {space} link set eth0 up"))?;
            ip(format!("-n {space} link set lo up"))?;
            // An empty table shows whether the machine lets us load rules.
            self.heal(number)?;
        }
        Ok(())
    }

    pub fn space(&self, number: usize) -> String {
        format!("{}n{number}", self.bridge)
    }

    /// Replaces the second address of node `number`; its first address stays.
    pub fn move_to(&self, number: usize, host: usize) {
        let (space, network) = (self.space(number), &self.network);
        let ip = |words: String| run("ip", &format!("-n {space} address {words} dev eth0"), "");
        ip("flush".into()).unwrap();
        ip(format!("add {}", self.address(number))).unwrap();
        ip(format!("add {network}.{host}/24")).unwrap();
    }

    /// Replaces `/etc/hosts` of every node, also for running processes.
    pub fn name_hosts(&self, hosts: &[(&str, usize)]) {
        let lines = hosts.iter().map(|(name, host)| format!("{}.{host} {name}\n", self.network));
        let table = format!("127.0.0.1 localhost\n{}", lines.collect::<String>());
        for number in 1..=self.nodes {
            let directory = self.etc(number);
            fs::create_dir_all(&directory).unwrap();
            // In place: `ip netns exec` has mounted this very file.
            fs::write(directory.join("hosts"), &table).unwrap();
        }
    }

    fn etc(&self, number: usize) -> PathBuf {
        Path::new("/etc/netns").join(self.space(number))
    }

    fn address(&self, number: usize) -> String {
        format!("{}.{number}/24", self.network)
    }

    fn rules(&self, number: usize, rules: &str) -> Result<(), String> {
        run("ip", &format!("netns exec {} nft -f -", self.space(number)), rules)
    }

    /// Drops every packet from `from` to `to`.
    pub fn cut(&self, from: usize, to: usize) {
        let from = format!("ip saddr {}.{from} drop", self.network);
        let chain = format!("chain input {{\ntype filter hook input priority 0;\n{from}\n}}");
        self.rules(to, &format!("table inet cut {{\n{chain}\n}}")).unwrap();
    }

    pub fn heal(&self, number: usize) -> Result<(), String> {
        self.rules(number, "table inet cut {}\ndelete table inet cut")
    }

    fn remove(&self) {
        for number in 1..=self.nodes {
            fs::remove_dir_all(self.etc(number)).ok();
            run("ip", &format!("netns delete {}", self.space(number)), "").ok();
            run("ip", &format!("link delete {}", self.space(number)), "").ok();
        }
        run("ip", &format!("link delete {}", self.bridge), "").ok();
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Namespaces for three nodes; None without the privilege, which containers rarely have, so every level tolerates it.
pub fn namespaces(home: &Sandbox) -> Option<Namespaces> {
    if let Err(why) = run("unshare", "--net nft list ruleset", "").and_then(|()| run("ip", "netns list", "")) {
        report_skipped(&format!("network namespaces need root, ip and nft ({why})"));
        return None;
    }
    Some(Namespaces::new(home, 3).unwrap())
}
