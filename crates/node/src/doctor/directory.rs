//! The doctor's checks of the data directory: access, free space, the lock, and the state files.

use super::{Check, Report, Severity};
use crate::{
    StartError,
    config::Config,
    encryption::{self, MasterKeys},
};
use kula_clock::{
    Clock, SystemClock, SystemEntropy,
    limits::{AHEAD_MAX, LEASE},
};
use kula_disk::{Disk, DiskError, Operation, OsDisk};
use kula_operator::codes;
use kula_placement::RingNode;
use kula_ring::{FoundingRandoms, OpenOptions};
use kula_storage::{Identity, engine::SpaceRule};
use kula_transport::{Admission, LocalNode, dry_run};
use kula_types::{Life, NodeId};
use std::{path::Path, sync::Arc};

/// The node as it would introduce itself to its seeds.
pub struct Candidate {
    pub me: LocalNode,
    pub admission: Admission,
}

/// Checks the directory of the node at the peer address `address`. A directory with a finding yields a node with a random
/// id, so that the doctor never poses as a member that may be running. None if the system has no random numbers.
pub fn examine(config: &Config, address: String, accept_loss: bool, report: &mut Report) -> Option<Candidate> {
    let drawn = report.require(Check::Limits, kula_ring::draw(&SystemEntropy))?;
    let (cluster_name, name, node) = (config.cluster.clone(), config.node.name.clone(), NodeId(drawn.cluster.0));
    let mut me =
        LocalNode { cluster_name, node, life: Life(0), boot: dry_run::BOOT, name, address, directory_age: None };
    let (mut admission, mut state) = (Admission::default(), "is new");
    if !config.audit.directory.as_os_str().is_empty() {
        report.require(Check::Directory, crate::world::check_audit_directory(&config.audit.directory));
    }
    let keys = report.require(Check::Directory, MasterKeys::load(&config.encryption));
    if let Some((plain, keys)) = open(config, report).zip(keys)
        && let Some(disk) =
            report.require(Check::Directory, encryption::examine(Arc::new(plain), &keys, config.encryption.allow_plain))
        && let Some(Some((identity, ages))) =
            report.require(Check::Directory, kula_storage::read_identity(&*disk, config.storage.shards))
    {
        last_run(&identity, report);
        ring(config, &*disk, &identity, drawn, report);
        // Opening the schema writes only in a directory that belongs to no cluster.
        if identity.cluster.is_some() {
            report.require(Check::Directory, kula_catalog::open(&*disk, identity.cluster));
        }
        report.require(Check::Directory, kula_access::form::load(&*disk).map_err(StartError::Roles));
        report.require(Check::Directory, kula_settings::form::load(&*disk).map_err(StartError::Settings));
        if !report.has_finding(Check::Directory) {
            me = LocalNode {
                node: identity.node,
                life: identity.life,
                directory_age: (!accept_loss).then_some(ages.own),
                ..me
            };
            (admission.cluster, state) = (identity.cluster, "belongs to this node");
        }
    }
    let accepted =
        report.findings.iter_mut().filter(|finding| accept_loss && finding.code == codes::STATE_FILE_DAMAGED.code);
    accepted.for_each(|finding| finding.severity = Severity::Warning);
    report.conclude(Check::Directory, format!("{} {state}", config.node.data.display()));
    Some(Candidate { me, admission })
}

/// Opens the directory if it exists. Otherwise access and space are those of the directory in which a start would create it.
fn open(config: &Config, report: &mut Report) -> Option<OsDisk> {
    let data = config.node.data.as_path();
    let nearest = data.ancestors().find(|path| path.exists() || path.is_symlink()).unwrap_or(Path::new("."));
    let disk = report.require(Check::Directory, OsDisk::open(nearest).map_err(StartError::Directory))?;
    let writable =
        rustix::fs::access(nearest, rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK).map_err(|errno| {
            DiskError::Io {
                operation: Operation::Write,
                name: nearest.display().to_string(),
                errno: errno.raw_os_error(),
            }
        });
    if let Some(free) = report.require(Check::Disk, disk.space().map_err(StartError::Directory)) {
        space(config, free, report);
    }
    report.require(Check::Directory, writable.map_err(StartError::Directory))?;
    let disk = (nearest == data).then_some(disk)?;
    if report.require(Check::Directory, kula_storage::has_lock_file(&disk))? {
        report.require(Check::Directory, kula_storage::check_unlocked(&disk));
    }
    Some(disk)
}

fn space(config: &Config, space: kula_disk::Space, report: &mut Report) {
    let status = SpaceRule::new(config.storage.reserve, config.storage.commitlog_segment).judge(space, false);
    let needed_bytes = status.reserve_bytes.max(kula_operator::limits::FREE_BYTES_MIN);
    let what = format!("{} MiB are free; writes need at least {} MiB", status.free_bytes >> 20, needed_bytes >> 20);
    if status.free_bytes < needed_bytes {
        let next = "df -h, and make room; or keep less free: --set storage.reserve=BYTES";
        report.add(Check::Disk, Severity::Error, codes::DISK_FULL, what.clone(), next);
    }
    report.conclude(Check::Disk, what);
}

fn last_run(identity: &Identity, report: &mut Report) {
    let now = SystemClock::new().wall();
    // A lease reaches into the future, and is measured in the cluster's time.
    if let Some(lease) = identity.lease.filter(|lease| *lease > now.saturating_add(2 * (LEASE + AHEAD_MAX))) {
        let what = format!("the clock shows {}, and the node last ran at {}", now.to_rfc3339(), lease.to_rfc3339());
        report.add(Check::Clock, Severity::Warning, codes::CLOCK_WENT_BACK, what, super::seeds::SET_CLOCK);
    }
}

fn ring(config: &Config, disk: &dyn Disk, identity: &Identity, drawn: FoundingRandoms, report: &mut Report) {
    let node = config.node.clone();
    let options = OpenOptions {
        partitions: config.join.first_partitions(),
        me: RingNode {
            id: identity.node,
            name: node.name,
            address: String::new(),
            dc: node.dc,
            rack: node.rack,
            weight: node.weight,
        },
        cluster_name: config.cluster.clone(),
        partitioner: config.partitioner,
        seeds: !config.join.seeds.is_empty(),
        bound: identity.cluster,
        drawn,
    };
    if let Some(Some(ring)) = report.require(Check::Directory, kula_ring::load_checked(disk, &options))
        && let Some(owner) = ring.node(identity.node).filter(|owner| owner.name != config.node.name)
    {
        let what = format!("{} belongs to node {}, and this is {}", node.data.display(), owner.name, config.node.name);
        let next = format!("give this node its own directory: --data DIR; or start it with --name {}", owner.name);
        report.add(Check::Directory, Severity::Error, codes::DIRECTORY_OF_ANOTHER_NODE, what, &next);
    }
}
