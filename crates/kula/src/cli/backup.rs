//! The words of `kula backup` and `kula bench backup`.

use clap::{Args, Subcommand};
use kula_types::{Name, Timestamp};
use std::time::Duration;

pub const ENVIRONMENT: &str = "\
A store is file:///path, a folder that this command and all nodes share, or s3://bucket/path, az://container/path or gs://bucket/path.
Backups are encrypted with the passphrase in KULA_BACKUP_PASSPHRASE; a terminal is asked for it.
S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or --aws-role, and takes AWS_SESSION_TOKEN, AWS_REGION and AWS_ENDPOINT_URL.
Azure needs AZURE_STORAGE_ACCOUNT with AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or --azure-identity, and takes AZURE_STORAGE_SERVICE_ENDPOINT.
Google needs GOOGLE_APPLICATION_CREDENTIALS, GOOGLE_SERVICE_ACCOUNT_KEY or --google-identity, and takes GOOGLE_BASE_URL.";

#[derive(Subcommand, Debug)]
pub enum Backup {
    /// Back up the running cluster. Only new SSTables are sent. Exit code 3 if acknowledged writes may be missing
    #[command(after_help = ENVIRONMENT)]
    Create {
        /// The store
        #[arg(long, value_name = "URL")]
        to: String,
        #[command(flatten)]
        store: StoreOptions,
        /// How long to wait for a node that stops answering, before the backup ends without it
        #[arg(long, value_name = "SPAN", default_value = "60s", value_parser = humantime::parse_duration)]
        wait: Duration,
        /// Do not warn if this is the cluster's first backup in the store of another
        #[arg(long)]
        new_cluster: bool,
    },
    /// Show or set the keyspaces whose writes the nodes log for `kula backup follow`
    Archive {
        /// Log the writes of all tables, also of those that are created later
        #[arg(long, group = "scope")]
        all: bool,
        /// Log only the tables of these keyspaces; repeat it for each
        #[arg(long = "keyspace", value_name = "NAME", group = "scope")]
        keyspaces: Vec<Name>,
        /// Log nothing for the archive
        #[arg(long, group = "scope")]
        off: bool,
    },
    /// Copy the cluster's writes into the store until stopped, so that any second after a backup can be restored
    #[command(after_help = ENVIRONMENT)]
    Follow(Follow),
    /// When a partition was changed, by the archive in a store; needs no cluster
    #[command(after_help = ENVIRONMENT)]
    Changes(KeyChanges),
    /// The backups in a store, and the times that can be restored; needs no cluster
    #[command(after_help = ENVIRONMENT)]
    List {
        /// The store
        #[arg(long, value_name = "URL")]
        from: String,
        #[command(flatten)]
        store: StoreOptions,
    },
    /// Read a backup back and compare it with the digests that the nodes took, and read the archive; needs no cluster
    #[command(after_help = ENVIRONMENT)]
    Verify {
        #[command(flatten)]
        of: OfBackup,
        /// Also restore it into a scratch node below TMPDIR, and read a sample from that
        #[arg(long)]
        restore: bool,
    },
    /// Delete backups, and the data that no other backup uses; needs no cluster
    #[command(after_help = ENVIRONMENT)]
    Remove {
        /// The store
        #[arg(long, value_name = "URL")]
        from: String,
        /// The backups, as `kula backup list` names them
        #[arg(value_name = "NAME", required = true)]
        backups: Vec<String>,
        /// Do not check whether a cluster loses its last backup that can be restored
        #[arg(long)]
        accept_loss: bool,
        /// Only show what would be deleted
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        store: StoreOptions,
    },
    /// Delete the backups that no rule keeps, their data, and the archive before the oldest that stays; needs no cluster. Each cluster's last backup that can be restored stays
    #[command(after_help = ENVIRONMENT)]
    Prune {
        /// The store
        #[arg(long, value_name = "URL")]
        from: String,
        /// Keep this many backups that cover each keyspace, and the newer ones with its data
        #[arg(long, value_name = "N", required_unless_present = "keep_within", value_parser = clap::value_parser!(u32).range(1..))]
        keep_last: Option<u32>,
        /// Keep the backups of this last span, such as 30d
        #[arg(long, value_name = "SPAN", value_parser = humantime::parse_duration)]
        keep_within: Option<Duration>,
        /// Delete only backups of this cluster, by the id that `kula backup list` shows; among several, that of --at unless given
        #[arg(long, value_name = "ID")]
        cluster: Option<String>,
        /// Only show what would be deleted
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        store: StoreOptions,
    },
    /// Verify a backup and fill a new cluster of any size from it, or restore one table into a running cluster
    #[command(after_help = ENVIRONMENT)]
    Restore {
        #[command(flatten)]
        of: OfBackup,
        /// Restore the data as it was at this time, such as '2027-01-04 14:02:59+01:00'; `kula backup list` shows the times
        #[arg(long, value_name = "TIME", value_parser = time)]
        time: Option<Timestamp>,
        /// Restore only this table, into a running cluster
        #[arg(long, value_name = "KEYSPACE.TABLE")]
        table: Option<String>,
        /// The table that takes the data, in the same keyspace; it is created if it is missing
        #[arg(long = "as", value_name = "NAME", requires = "table")]
        target: Option<String>,
        /// Restore a backup that may lack acknowledged writes
        #[arg(long)]
        accept_loss: bool,
        /// Restore the roles, masks and audits as they were, although the store shows that access was taken away later
        #[arg(long, conflicts_with = "table")]
        old_access: bool,
        /// Verify the backup only once the restore meets damage. One table, or a time, is always verified first
        #[arg(long)]
        skip_verify: bool,
        /// How long to wait for a node that stops answering, before the restore fails
        #[arg(long, value_name = "SPAN", default_value = "60s", value_parser = humantime::parse_duration)]
        wait: Duration,
    },
}

#[derive(Args, Debug)]
pub struct Follow {
    /// The store
    #[arg(long, value_name = "URL")]
    pub to: String,
    /// Copy only the Kth of N equal token ranges, as in 2/4; a restore needs all N
    #[arg(long, value_name = "K/N")]
    pub part: Option<kula_backup::ArchivePart>,
    #[command(flatten)]
    pub store: StoreOptions,
    /// Longest time between two chunks, for tests
    #[arg(long, hide = true, value_parser = humantime::parse_duration)]
    pub chunk_every: Option<Duration>,
    /// Time before a backup from which restores replay the archive, for tests
    #[arg(long, hide = true, value_parser = humantime::parse_duration)]
    pub overlap: Option<Duration>,
}

#[derive(Args, Debug)]
pub struct KeyChanges {
    /// The store
    #[arg(long, value_name = "URL")]
    pub from: String,
    #[arg(long, value_name = "KEYSPACE.TABLE")]
    pub table: String,
    /// The partition key, as `kula export` shows it; repeat it for each column of a composite one
    #[arg(long, value_name = "VALUE", required = true, allow_hyphen_values = true)]
    pub key: Vec<String>,
    /// Read the archive only from this time on
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub since: Option<Timestamp>,
    /// Read the archive only up to this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub until: Option<Timestamp>,
    /// Read only the writes of this cluster, by the id that `kula backup list` shows
    #[arg(long, value_name = "ID")]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub store: StoreOptions,
}

/// A time with its zone. Without one, the operator and the cluster could mean different hours.
pub(super) fn time(text: &str) -> Result<Timestamp, String> {
    const FORMS: &str = "'2027-01-04 14:02:59+01:00' or 2027-01-04T13:02:59.250Z";
    let parsed =
        text.trim().parse::<jiff::Timestamp>().ok().and_then(|time| Timestamp::from_micros(time.as_microsecond()).ok());
    match parsed {
        Some(time) if time.micros() >= 0 => Ok(time),
        None if text.trim().parse::<jiff::civil::DateTime>().is_ok() => {
            Err(format!("the time has no zone; write it as {FORMS}"))
        }
        _ => Err(format!("a time is written as {FORMS}")),
    }
}

#[derive(Args, Debug)]
pub struct OfBackup {
    /// The store
    #[arg(long, value_name = "URL")]
    pub from: String,
    /// The backup, as `kula backup list` names it; the latest by default, and for a restore the cluster's own latest
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,
    /// Take the backup from those of this cluster, by the id that `kula backup list` shows
    #[arg(long, value_name = "ID", conflicts_with = "backup")]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub store: StoreOptions,
}

#[derive(Args, Debug)]
pub struct StoreOptions {
    /// How long one request to the store may take, with its repetitions
    #[arg(long, value_name = "SPAN", default_value = "60s", value_parser = humantime::parse_duration)]
    pub store_timeout: Duration,
    /// Let this command and each node get and renew S3 keys of their own: by web identity, from ECS or EKS, or from the EC2 instance
    #[arg(long)]
    pub aws_role: bool,
    /// Let this command and each node get and renew Azure tokens of their own: by workload identity, or from the machine's metadata service
    #[arg(long)]
    pub azure_identity: bool,
    /// Let this command and each node get and renew Google tokens of their own, from the metadata service of GKE or Compute Engine
    #[arg(long)]
    pub google_identity: bool,
}

#[derive(Args, Debug)]
pub struct RestoreTable {
    #[arg(value_name = "KEYSPACE.TABLE")]
    pub name: String,
    /// The table that takes the data, in the same keyspace; it is created if it is missing
    #[arg(long = "as", value_name = "NAME")]
    pub target: Option<String>,
    /// The snapshot, as `kula snapshot list` names it; the latest one with data by default
    #[arg(long, value_name = "ID")]
    pub snapshot: Option<String>,
    /// Restore snapshots that may lack acknowledged writes
    #[arg(long)]
    pub accept_loss: bool,
    /// How long to wait for a node that stops answering, before the restore fails
    #[arg(long, value_name = "SPAN", default_value = "60s", value_parser = humantime::parse_duration)]
    pub wait: Duration,
}

#[derive(Args, Debug)]
pub struct BenchBackup {
    /// Nodes of the cluster, and of the new one
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub nodes: u32,
    /// How many keys of a kilobyte the cluster has
    #[arg(long, default_value_t = 300_000)]
    pub keys: u64,
    /// How long requests are measured before the backup
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Requests a second beside the backup, sent on schedule
    #[arg(long, value_name = "PER_SECOND", default_value_t = 1_000.0)]
    pub rate: f64,
}
