//! `cluster.toml`: the description of a development cluster, so that later commands need only its directory.

use super::{
    address,
    certificates::CERTS,
    error::ClusterError,
    limits::{NODES_DEFAULT, NODES_MAX, RESERVE_BYTES},
    place::Place,
};
use crate::cli::Launched;
use kula_node::config::{Config, Layers, load};
use kula_tls::Authority;
use serde::{Deserialize, Serialize};
use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

/// Name of the file in the cluster's directory. A directory without it is never removed.
pub const FILE: &str = "cluster.toml";

const HEADER: &str = "# A development cluster of Kula. `kula cluster` writes and reads this file.\n";

/// The user's options of `kula cluster up`.
#[derive(Clone, Debug, Default)]
pub struct ClusterOptions {
    pub nodes: Option<u32>,
    pub base: Option<Ipv4Addr>,
    pub dcs: Option<u32>,
    pub racks: Option<u32>,
    pub secure: bool,
    pub set: Vec<String>,
}

/// The file's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Node `i` listens on base + `i`.
    pub base: Ipv4Addr,
    pub nodes: u32,
    /// Data centres that the nodes are dealt out to: dc1, dc2, ..
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub dcs: u32,
    /// Racks in each data centre: r1, r2, .. A single one has the default name.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub racks: u32,
    /// Whether the nodes have TLS and roles.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secure: bool,
    /// `SECTION.KEY=VALUE` for every node.
    #[serde(default)]
    pub set: Vec<String>,
}

fn one() -> u32 {
    1
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_one(count: &u32) -> bool {
    *count == 1
}

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub http: SocketAddr,
    pub peer: SocketAddr,
    pub place: Place,
    /// The node's own directory: data, log, pid.
    pub directory: PathBuf,
    /// In a secure cluster: the directory of the authority and of the operator's certificate.
    pub certs: Option<PathBuf>,
}

impl Member {
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    pub fn log(&self) -> PathBuf {
        self.directory.join("log.jsonl")
    }

    pub fn pid_file(&self) -> PathBuf {
        self.directory.join("pid")
    }

    pub fn url(&self) -> String {
        format!("{}://{}", if self.certs.is_some() { "https" } else { "http" }, self.http)
    }
}

/// Keys that differ from node to node and are set by the launcher.
const RESERVED: &[(&str, &str)] = &[
    ("node.name", "the cluster names its nodes n1, n2, .."),
    ("node.data", "each node has a directory of its own below the cluster's"),
    ("listen.address", "each node has an address of its own: --base"),
    ("join.seeds", "the cluster's nodes are the seeds"),
    ("join.expect", "it is the number of nodes"),
    ("tls.certs", "each node has a certificate of its own: --secure"),
];

impl Plan {
    /// The stored description with the changes that `options` ask for; some need a new cluster and are refused.
    pub fn merge(stored: Option<Plan>, options: &ClusterOptions) -> Result<Plan, ClusterError> {
        let plan = match stored {
            None => Plan {
                base: options.base.unwrap_or(address::BASE),
                nodes: options.nodes.unwrap_or(NODES_DEFAULT),
                dcs: options.dcs.unwrap_or(1),
                racks: options.racks.unwrap_or(1),
                secure: options.secure,
                set: options.set.clone(),
            },
            Some(stored) => {
                if let Some(asked) = options.dcs.filter(|&asked| asked != stored.dcs) {
                    return Err(ClusterError::OtherDatacentres { have: stored.dcs, asked });
                }
                if let Some(asked) = options.racks.filter(|&asked| asked != stored.racks) {
                    return Err(ClusterError::OtherRacks { have: stored.racks, asked });
                }
                if let Some(asked) = options.base.filter(|&asked| asked != stored.base) {
                    let (have, asked) = (stored.base.to_string(), asked.to_string());
                    return Err(ClusterError::OtherBase { have, asked });
                }
                if options.secure && !stored.secure {
                    return Err(ClusterError::NotSecure);
                }
                let set = if options.set.is_empty() { stored.set } else { options.set.clone() };
                Plan { set, nodes: options.nodes.unwrap_or(stored.nodes), ..stored }
            }
        };
        plan.check()?;
        Ok(plan)
    }

    fn check(&self) -> Result<(), ClusterError> {
        if !(1..=NODES_MAX).contains(&self.nodes) {
            return Err(ClusterError::Size { asked: self.nodes, most: NODES_MAX });
        }
        if !(1..=self.nodes).contains(&self.dcs) {
            return Err(ClusterError::Datacentres { nodes: self.nodes, asked: self.dcs });
        }
        // A rack may stay empty until the cluster grows.
        if !(1..=NODES_MAX).contains(&self.racks) {
            return Err(ClusterError::Racks { asked: self.racks, most: NODES_MAX });
        }
        if address::of(self.base, 1).is_none() || address::of(self.base, self.nodes).is_none() {
            return Err(ClusterError::Base { base: self.base.to_string(), nodes: self.nodes });
        }
        self.config(0).map(|_| ())
    }

    /// `set` in pairs.
    fn settings(&self) -> Result<Vec<(String, String)>, ClusterError> {
        let pair = |text: &String| {
            let (key, value) = text.split_once('=').ok_or_else(|| ClusterError::NotAPair(text.clone()))?;
            let key = key.trim();
            match RESERVED.iter().find(|(reserved, _)| *reserved == key) {
                Some(&(key, why)) => Err(ClusterError::Reserved { key: key.into(), why }),
                None if key == "node.rack" && self.racks > 1 => {
                    Err(ClusterError::Reserved { key: key.into(), why: "--racks gives each node its rack" })
                }
                None => Ok((key.to_string(), value.trim().to_string())),
            }
        };
        self.set.iter().map(pair).collect()
    }

    /// The data centre and the rack of the node with this index, where the cluster has several.
    fn place_settings(&self, index: usize) -> impl Iterator<Item = (String, String)> {
        let (dcs, racks) = (self.dcs as usize, self.racks as usize);
        let dc = (dcs > 1).then(|| ("node.dc".into(), format!("dc{}", index % dcs + 1)));
        let rack = (racks > 1).then(|| ("node.rack".into(), format!("r{}", index / dcs % racks + 1)));
        dc.into_iter().chain(rack)
    }

    /// The ports and the place of the node with this index. All settings are checked on the way, before any start.
    fn config(&self, index: usize) -> Result<Config, ClusterError> {
        let flags = self.place_settings(index).chain(self.settings()?).collect();
        let config = load(&Layers { flags, ..Layers::default() })?.config;
        for (key, port) in [("listen.http", config.listen.http), ("listen.peer", config.listen.peer)] {
            if port == 0 {
                let why = "every node of a cluster has the same ports, so none can be drawn";
                return Err(ClusterError::Reserved { key: format!("{key}=0"), why });
            }
        }
        Ok(config)
    }

    /// The nodes, n1 first.
    pub fn members(&self, directory: &Path) -> Result<Vec<Member>, ClusterError> {
        let member = |number: u32| {
            let base = || ClusterError::Base { base: self.base.to_string(), nodes: self.nodes };
            let address = address::of(self.base, number).ok_or_else(base)?;
            let name = format!("n{number}");
            let Config { listen, node, .. } = self.config(number as usize - 1)?;
            Ok(Member {
                directory: directory.join(&name),
                certs: self.secure.then(|| directory.join(CERTS)),
                name,
                http: SocketAddr::from((address, listen.http)),
                peer: SocketAddr::from((address, listen.peer)),
                place: Place { dc: node.dc, rack: node.rack },
            })
        };
        (1..=self.nodes).map(member).collect()
    }

    /// The words after `kula` that run one of `members`.
    pub fn command(&self, member: &Member, members: &[Member], launched: Launched) -> Vec<String> {
        let data = member.data().display().to_string();
        let address = member.http.ip().to_string();
        let words = ["node", "--launched", launched.word(), "--name", &member.name, "--address", &address];
        let mut words = words.map(String::from).to_vec();
        words.extend(["--data".into(), data]);
        // One node alone waits for nobody: without seeds it forms its ring at once.
        for seed in members.iter().filter(|_| members.len() > 1) {
            words.extend(["--seed".into(), seed.peer.to_string()]);
        }
        words.extend(["--expect".into(), self.nodes.to_string()]);
        let (http, peer) =
            (format!("listen.http={}", member.http.port()), format!("listen.peer={}", member.peer.port()));
        let number = members.iter().position(|one| one.name == member.name).unwrap_or(0);
        let place = self.place_settings(number).map(|(key, value)| format!("{key}={value}"));
        let reserve = format!("storage.reserve={}", RESERVE_BYTES);
        let own = member.certs.iter().map(|certs| Authority::node_directory(certs, &member.name));
        let secure = own.flat_map(|certs| [format!("tls.certs={}", certs.display()), "auth.roles=true".into()]);
        let given = secure.chain(self.set.iter().cloned());
        let settings = ["log.format=json".into(), reserve, http, peer].into_iter().chain(place).chain(given);
        for setting in settings {
            words.extend(["--set".into(), setting]);
        }
        words
    }

    pub fn to_text(&self) -> Result<String, ClusterError> {
        let body = toml::to_string(self).map_err(|error| unreadable(FILE, &error))?;
        Ok(format!("{HEADER}{body}"))
    }

    /// Reads the text of `file`; a person may have edited it.
    pub fn from_text(file: &str, text: &str) -> Result<Plan, ClusterError> {
        let plan: Plan = toml::from_str(text).map_err(|error| unreadable(file, &error))?;
        plan.check().map_err(|error| unreadable(file, &error))?;
        Ok(plan)
    }
}

fn unreadable(file: &str, why: &dyn ToString) -> ClusterError {
    ClusterError::Unreadable { file: file.into(), why: why.to_string().trim_end().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(nodes: Option<u32>, base: Option<[u8; 4]>, set: &[&str]) -> ClusterOptions {
        ClusterOptions {
            nodes,
            base: base.map(Ipv4Addr::from),
            dcs: None,
            racks: None,
            secure: false,
            set: set.iter().map(|text| text.to_string()).collect(),
        }
    }

    #[test]
    fn what_is_written_is_what_is_read() {
        let plan =
            Plan::merge(None, &options(Some(5), Some([127, 3, 0, 0]), &["log.level=debug", "node.dc=a=b"])).unwrap();
        let text = plan.to_text().unwrap();
        insta::assert_snapshot!(text);
        assert_eq!(Plan::from_text("cluster.toml", &text).unwrap(), plan);
        let short = "base = \"127.0.0.0\"\nnodes = 3\n";
        assert_eq!(
            Plan::from_text("cluster.toml", short).unwrap(),
            Plan::merge(None, &ClusterOptions::default()).unwrap()
        );
    }

    #[test]
    fn the_stored_plan_stays_and_only_settings_may_change() {
        let stored = || Some(Plan::merge(None, &options(Some(2), None, &["log.level=debug"])).unwrap());
        assert_eq!(Plan::merge(stored(), &ClusterOptions::default()).unwrap(), stored().unwrap());
        assert_eq!(Plan::merge(stored(), &options(Some(2), Some([127, 0, 0, 0]), &[])).unwrap(), stored().unwrap());
        assert_eq!(Plan::merge(stored(), &options(Some(5), None, &[])).unwrap().nodes, 5);
        assert_eq!(Plan::merge(stored(), &options(None, None, &["log.level=info"])).unwrap().set, ["log.level=info"]);
    }

    #[test]
    fn a_node_is_told_its_name_its_place_and_all_seeds() {
        let plan = Plan::merge(None, &options(Some(2), None, &["listen.http=7180", "log.level=debug"])).unwrap();
        let members = plan.members(Path::new("/c")).unwrap();
        assert_eq!(members[1].url(), "http://127.0.0.2:7180");
        insta::assert_snapshot!(plan.command(&members[1], &members, Launched::Background).join(" "));
    }

    #[test]
    fn what_cannot_be_is_refused_before_anything_starts() {
        let stored = || Some(Plan::merge(None, &options(Some(3), None, &[])).unwrap());
        let refusals = [
            Plan::merge(stored(), &ClusterOptions { dcs: Some(2), ..ClusterOptions::default() }),
            Plan::merge(None, &ClusterOptions { dcs: Some(4), ..ClusterOptions::default() }),
            Plan::merge(stored(), &options(None, Some([127, 1, 0, 0]), &[])),
            Plan::merge(None, &options(Some(0), None, &[])),
            Plan::merge(None, &options(Some(65), None, &[])),
            Plan::merge(None, &options(None, Some([10, 0, 0, 0]), &[])),
            Plan::merge(None, &options(Some(6), Some([127, 255, 255, 250]), &[])),
            Plan::merge(None, &options(None, None, &["node.name=n9"])),
            Plan::merge(None, &options(None, None, &["listen.http=0"])),
            Plan::merge(None, &options(None, None, &["log.level"])),
            Plan::merge(None, &options(None, None, &["storage.shard=2"])),
            Plan::merge(None, &options(None, None, &["log.level=loud"])),
            Plan::from_text("D/cluster.toml", "base = 7\n"),
            Plan::from_text("D/cluster.toml", "base = \"127.0.0.0\"\nnodes = 3\nport = 1\n"),
            Plan::from_text("D/cluster.toml", "base = \"127.0.0.0\"\nnodes = 900\n"),
        ];
        let told = refusals.map(|refused| {
            let refused = refused.unwrap_err();
            let code = refused.page().code;
            format!("{:?} {code} {refused}\n  next: {}", refused.verdict(), refused.next())
        });
        insta::assert_snapshot!(told.join("\n"));
    }
}
