//! The reasons why a start is refused or a node ends, each with its code and the next step.

use crate::{config::ConfigError, encryption::EncryptionError, port::Port};
use kula_actor::Escalation;
use kula_catalog::CatalogError;
use kula_disk::{DiskError, atomic::StateError, log::LogError};
use kula_handoff::HandoffError;
use kula_http::HttpError;
use kula_operator::codes::{self, Code};
use kula_ring::RingError;
use kula_storage::StorageError;
use kula_tls::CertificateError;
use kula_upgrade::UpgradeError;
use std::{
    io,
    net::{IpAddr, SocketAddr},
};

/// Errors that keep the node from running. In the variants up to `Http` nothing was lost and nothing was acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the configuration file {name} cannot be read: {why}")]
    ConfigFile { name: String, why: String },
    #[error("{address} is reachable from other machines, and this node has {}", missing(*has_tls, *has_roles))]
    Insecure { address: IpAddr, node: String, has_tls: bool, has_roles: bool },
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The node has no address that it could tell others.
    #[error("{address} is every address of this machine, and none of them leads to the seeds")]
    NoAddress { address: IpAddr },
    #[error("the process may open {limit} files at once, and a node on this machine needs {needed}")]
    Descriptors { limit: u64, needed: u64 },
    #[error("the data directory cannot be used: {0}")]
    Directory(#[source] DiskError),
    #[error("user {user} cannot write to the data directory {}: {source}", directory.display())]
    Unwritable { directory: std::path::PathBuf, user: u32, source: io::Error },
    #[error("the files in {} belong to user {owner}, who could not read those that user {user} writes", directory.display())]
    OtherOwner { directory: std::path::PathBuf, owner: u32, user: u32 },
    #[error("audit.directory {} cannot be used: {why}", directory.display())]
    AuditDirectory { directory: std::path::PathBuf, why: String },
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Ring(#[from] RingError),
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    #[error("the roles cannot be read: {0}")]
    Roles(#[source] StateError),
    #[error("the changed settings cannot be read: {0}")]
    Settings(#[source] StateError),
    #[error(transparent)]
    Handoff(#[from] HandoffError),
    #[error("the {} port cannot be opened at {address}: {source}", port.name())]
    Port { port: Port, address: SocketAddr, source: io::Error },
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("signals cannot be received: {0}")]
    Signals(#[source] io::Error),
    /// The node was running, and its members took it for lost.
    #[error("the members have given this node up, as of ring {version}")]
    Removed { version: u64 },
    /// The node was running and had to end.
    #[error(transparent)]
    Ended(#[from] Escalation),
}

impl From<UpgradeError> for StartError {
    fn from(error: UpgradeError) -> StartError {
        match error {
            UpgradeError::Storage(error) => error.into(),
            UpgradeError::Ring(error) => error.into(),
            UpgradeError::Catalog(error) => error.into(),
        }
    }
}

impl StartError {
    /// The code that `kula explain` knows.
    pub fn code(&self) -> &'static str {
        self.page().code
    }

    /// The page behind that code.
    pub fn page(&self) -> Code {
        match self {
            StartError::Config(ConfigError::UnknownKey { .. }) => codes::CONFIG_UNKNOWN_KEY,
            StartError::Config(ConfigError::Value { .. } | ConfigError::OutOfRange { .. }) => codes::CONFIG_BAD_VALUE,
            StartError::Config(ConfigError::NotThereYet { .. }) => codes::NOT_THERE_YET,
            StartError::ConfigFile { .. } => codes::CONFIG_UNREADABLE,
            StartError::Insecure { .. } => codes::INSECURE_ADDRESS,
            StartError::Certificate(error) => *codes::find(error.code()).unwrap_or(&codes::CERTIFICATE_FILE),
            StartError::NoAddress { .. } => codes::ADDRESS_UNUSABLE,
            StartError::Descriptors { .. } => codes::TOO_FEW_FILES,
            StartError::Directory(_) | StartError::Unwritable { .. } | StartError::OtherOwner { .. } => {
                codes::DIRECTORY_UNUSABLE
            }
            StartError::AuditDirectory { .. } => codes::CONFIG_BAD_VALUE,
            StartError::Encryption(error) => error.page(),
            StartError::Storage(error) => of_storage(error),
            StartError::Ring(error) => of_ring(error),
            StartError::Catalog(error) => of_catalog(error),
            StartError::Roles(error) | StartError::Settings(error) => of_state(error),
            StartError::Handoff(_) => codes::DIRECTORY_UNUSABLE,
            StartError::Http(HttpError::PortInUse { .. }) => codes::PORT_IN_USE,
            StartError::Port { source, .. } if source.kind() == io::ErrorKind::AddrInUse => codes::PORT_IN_USE,
            StartError::Port { .. } => codes::ADDRESS_UNUSABLE,
            StartError::Http(HttpError::Address { .. }) => codes::ADDRESS_UNUSABLE,
            StartError::Removed { .. } => codes::NODE_REMOVED,
            StartError::Signals(_) | StartError::Ended(Escalation::Intensity { .. } | Escalation::Lost { .. }) => {
                codes::PART_FAILED
            }
            StartError::Ended(Escalation::Fenced { cause, .. }) if cause.starts_with("panicked") => codes::PART_FAILED,
            StartError::Ended(Escalation::Fenced { .. }) => codes::DISK_FAILED,
        }
    }

    /// The user's next step.
    pub fn next(&self) -> String {
        match self {
            StartError::Config(error) => match error.key() {
                Some(key) => format!("kula config explain {}: what it takes", key.name),
                None => "kula config show: every key and its value".into(),
            },
            StartError::ConfigFile { .. } => {
                "check the path after --config, and that this user may read it as UTF-8 text".into()
            }
            StartError::Insecure { node, has_tls, has_roles, .. } => {
                let tls = format!(
                    "kula cert init; kula cert issue node {node} --host HOST; start with --certs kula-certs/nodes/{node}; "
                );
                let tls = if *has_tls { "" } else { &tls };
                let roles = if *has_roles { "" } else { "add --set auth.roles=true; " };
                format!("{tls}{roles}or accept the risk with --insecure")
            }
            StartError::Certificate(error) => error.next(),
            StartError::AuditDirectory { .. } => "name a directory to which this user can write".into(),
            StartError::Encryption(error) => error.next().into(),
            StartError::NoAddress { .. } => {
                "say by which name or address the others reach it: --set listen.advertise=HOST".into()
            }
            StartError::Http(HttpError::PortInUse { address }) => {
                format!(
                    "stop what listens there, or choose another port: --set listen.http={}",
                    address.port().wrapping_add(1)
                )
            }
            StartError::Port { port, address, source } if source.kind() == io::ErrorKind::AddrInUse => format!(
                "stop what listens there, or choose another port: --set {}={}",
                port.key(),
                address.port().wrapping_add(1)
            ),
            StartError::Port { .. } | StartError::Http(HttpError::Address { .. }) => {
                "choose an address of this machine: --address 127.0.0.1".into()
            }
            StartError::Descriptors { needed: needed @ 4_097.., .. } => {
                format!("ulimit -n {needed}, or lower listen.cql_connections, listen.http_connections or the threads")
            }
            StartError::Descriptors { .. } => "allow the process at least 4,096: ulimit -n 4096".into(),
            StartError::Directory(DiskError::NotADirectory { .. }) => "give the node a directory: --data DIR".into(),
            StartError::Ring(RingError::TooOld { .. }) => {
                "upgrade the cluster to 0.5.0 and run kula upgrade finalize there; or stop all nodes, and run kula upgrade convert on each. \
                 If a conversion was interrupted, only running it again helps"
                    .into()
            }
            StartError::Storage(StorageError::Locked) => {
                "use that node, or give this one a directory of its own: --data DIR".into()
            }
            StartError::Storage(
                StorageError::LogDamaged { .. } | StorageError::LogMissing | StorageError::LogRecord { .. },
            ) => "restore the directory from a copy; or accept the loss of what the damage held: --accept-loss".into(),
            StartError::Storage(StorageError::TableDamaged { .. }) => {
                "put this file back from any copy of the directory; or accept the loss of what it held: --accept-loss"
                    .into()
            }
            StartError::Storage(StorageError::ShardWentBack { .. }) => {
                "put the newest copy of that folder in its place; or accept the loss of what it lacks: --accept-loss".into()
            }
            StartError::Storage(StorageError::ManifestDamaged { .. }) => {
                "start once with --accept-loss: the list is made anew from the tables that are there".into()
            }
            _ if self.code() == codes::STATE_FILE_DAMAGED.code => {
                "put back a copy of the directory; or start once without what the file held: --accept-loss".into()
            }
            StartError::Removed { .. } => "to let it join anew, start it in an empty directory: --data DIR".into(),
            StartError::Unwritable { user, .. } => {
                format!("give it to that user with chown -R {user}, or name another directory: --data DIR")
            }
            StartError::OtherOwner { owner, .. } => format!("run the command as that user: sudo -u '#{owner}' kula .."),
            StartError::Ended(_) => "read the last lines of the log; a start replays what was acknowledged".into(),
            _ if self.code() == codes::DIRECTORY_UNUSABLE.code => {
                "check that the directory exists, is writable and has room, and that enough descriptors are allowed: ulimit -n"
                    .into()
            }
            _ => format!("kula explain {}", self.code()),
        }
    }

    /// Whether the user's flags or configuration are wrong.
    pub fn is_usage(&self) -> bool {
        matches!(self, StartError::Config(_) | StartError::ConfigFile { .. } | StartError::Insecure { .. })
    }
}

const fn missing(has_tls: bool, has_roles: bool) -> &'static str {
    match (has_tls, has_roles) {
        (false, false) => "neither TLS nor roles",
        (false, true) => "no TLS",
        (true, _) => "no roles",
    }
}

fn of_storage(error: &StorageError) -> Code {
    match error {
        StorageError::Locked => codes::DIRECTORY_LOCKED,
        StorageError::OtherCluster { .. } => codes::DIRECTORY_OF_ANOTHER_CLUSTER,
        StorageError::IdentityMissing | StorageError::IdentityDamaged { .. } => codes::IDENTITY_DAMAGED,
        StorageError::LogDamaged { .. } | StorageError::LogMissing | StorageError::LogRecord { .. } => {
            codes::COMMIT_LOG_DAMAGED
        }
        StorageError::Newer { .. } => codes::DIRECTORY_TOO_NEW,
        StorageError::Log(error) if matches!(**error, LogError::Newer { .. }) => codes::DIRECTORY_TOO_NEW,
        StorageError::TableDamaged { .. } => codes::TABLE_DAMAGED,
        StorageError::ManifestDamaged { .. } => codes::STATE_FILE_DAMAGED,
        StorageError::ShardWentBack { .. } => codes::SHARD_WENT_BACK,
        StorageError::Config(_) | StorageError::ShardsFixed { .. } => codes::CONFIG_BAD_VALUE,
        StorageError::Damaged { .. } => codes::RANGE_UNKNOWN,
        _ => codes::DIRECTORY_UNUSABLE,
    }
}

fn of_state(error: &StateError) -> Code {
    match error {
        StateError::Newer { .. } => codes::DIRECTORY_TOO_NEW,
        StateError::Disk(_) => codes::DIRECTORY_UNUSABLE,
        _ => codes::STATE_FILE_DAMAGED,
    }
}

fn of_ring(error: &RingError) -> Code {
    match error {
        RingError::OtherName { .. } | RingError::OtherCluster { .. } | RingError::NotAMember { .. } => {
            codes::DIRECTORY_OF_ANOTHER_CLUSTER
        }
        RingError::OtherPartitioner { .. } => codes::CONFIG_BAD_VALUE,
        RingError::TooOld { .. } => codes::DIRECTORY_TOO_OLD,
        RingError::Missing { .. }
        | RingError::BallotsAhead { .. }
        | RingError::Malformed(_)
        | RingError::Invalid(_) => codes::STATE_FILE_DAMAGED,
        RingError::Unreadable(error) => of_state(error),
        RingError::MovesData { .. } => codes::MOVES_DATA,
        RingError::Refused(_) => codes::CONFIG_BAD_VALUE,
        _ => codes::DIRECTORY_UNUSABLE,
    }
}

fn of_catalog(error: &CatalogError) -> Code {
    match error {
        CatalogError::Missing { .. } | CatalogError::Form(_) => codes::STATE_FILE_DAMAGED,
        CatalogError::Unreadable(error) => of_state(error),
        _ => codes::DIRECTORY_UNUSABLE,
    }
}
