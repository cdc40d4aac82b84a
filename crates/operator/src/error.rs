//! Errors of an operator's command, grouped by the operator's next step. Nothing has changed, unless a variant says
//! otherwise.

use crate::codes::{self, Code};
use kula_actor::{Lost, MailboxError};
use kula_catalog::CatalogError;
use kula_kv::KvError;
use kula_placement::TransferError;
use kula_replica::ReplicaError;
use kula_ring::RingError;
use kula_schema::ResolveError;
use kula_types::{NameError, Overload};

const KEYSPACES: &str = "kula keyspace list: what is there";

#[derive(Clone, Debug, thiserror::Error)]
pub enum OperatorError {
    #[error("there is no keyspace {keyspace:?}")]
    UnknownKeyspace { keyspace: String },
    #[error("keyspace {keyspace:?} has no table {table:?}")]
    UnknownTable { keyspace: String, table: String },
    #[error("this cluster has no node {node:?}")]
    UnknownNode { node: String },
    #[error("no node knows a task {task:?}")]
    UnknownTask { task: String },
    #[error("task {task} is over, or ends by itself within seconds")]
    TaskOver { task: String },
    #[error("no node has a snapshot {snapshot:?}")]
    UnknownSnapshot { snapshot: String },
    #[error("the task {kind} is not there yet")]
    TaskNotThereYet { kind: String },
    #[error("keyspace {keyspace:?} exists already")]
    KeyspaceExists { keyspace: String },
    #[error("table {keyspace}.{table} exists already")]
    TableExists { keyspace: String, table: String },
    /// The existing keyspaces, tables or tasks do not allow the command.
    #[error("{why}")]
    Conflict {
        why: String,
        /// The command that shows what exists.
        next: String,
    },
    /// The members cannot change in this way now.
    #[error("{why}")]
    PlanConflict {
        why: String,
        /// The next step.
        next: String,
    },
    /// Some nodes may not read the newest format; `obstacles` has a clause for each.
    #[error("the cluster cannot have format {format} yet: {}", obstacles.join("; "))]
    UpgradeUnfinished { format: u8, obstacles: Vec<String> },
    #[error(transparent)]
    Name(NameError),
    /// The key does not fit a table with columns.
    #[error(transparent)]
    Key(Box<KvError>),
    #[error("{accepts}")]
    Setting { name: &'static str, accepts: String },
    #[error("{what}")]
    OptionNotThereYet { what: String },
    /// The change would give keys to other owners, so data must move first.
    #[error("{what} moves data between nodes, and must be planned")]
    MovesData { what: String },
    /// The node has no ring; the sentence says what it waits for.
    #[error("{sentence}")]
    WaitingForRing { sentence: String },
    /// Too few members answered. `may_have_changed`: some member may have accepted the change already.
    #[error(
        "a change of the ring needs {need} of its members, {answered} took part{}",
        if *may_have_changed { "; whether it was made is unknown" } else { "; the majority is missing" }
    )]
    NoRingMajority { need: usize, answered: usize, may_have_changed: bool },
    #[error(transparent)]
    Absent(crate::Absent),
    /// Too few members have taken part in a change of the schema.
    #[error("a change of the schema needs {need} of the members, and {answered} took part")]
    NoSchemaMajority { need: usize, answered: usize },
    #[error("other changes of the ring were under way all the time; this one was not made")]
    RingContested,
    /// The change is made on this node and is permanent. These live nodes did not confirm it in time.
    #[error("done here; not yet known at {}", lacking.join(", "))]
    NotEverywhere { lacking: Vec<String> },
    /// This node has no copy of the key.
    #[error("{node} does not own this key; its replicas are {}", owners.join(", "))]
    NotAnOwner { node: String, owners: Vec<String> },
    #[error(transparent)]
    Overloaded(Overload),
    /// This node's disk cannot store the change now. `may_have_changed`: whether it was made is unknown; otherwise
    /// nothing has changed.
    #[error("{why}")]
    DiskRefuses { why: String, may_have_changed: bool },
    #[error("the clock's lease on this node has run out")]
    ClockLease,
    /// This node's copy cannot be read, so whether the key exists is unknown.
    #[error("this node's copy of the key is damaged")]
    Damaged,
    /// Whether the command was carried out is unknown.
    #[error("no answer in time")]
    TimedOut,
    /// Whether the command was carried out is unknown.
    #[error("the answer was lost")]
    Lost,
    #[error("the node is shutting down")]
    ShuttingDown,
    /// A mistake in this program; the log has the details.
    #[error("an internal rule was broken: {what}")]
    Internal { what: String },
}

impl OperatorError {
    /// The next step after `NoSchemaMajority`.
    pub const WITHOUT_MAJORITY: &str = "ask another node, or bring members back; if they are surely down, \
        `kula config set --node NODE schema.force_changes=true` lets that node go on alone";

    pub fn code(&self) -> &'static Code {
        match self {
            OperatorError::UnknownKeyspace { .. } => &codes::NO_SUCH_KEYSPACE,
            OperatorError::UnknownTable { .. } => &codes::NO_SUCH_TABLE,
            OperatorError::UnknownNode { .. } => &codes::NO_SUCH_NODE,
            OperatorError::UnknownTask { .. } => &codes::NO_SUCH_TASK,
            OperatorError::TaskOver { .. } => &codes::TASK_OVER,
            OperatorError::UnknownSnapshot { .. } => &codes::NO_SUCH_SNAPSHOT,
            OperatorError::TaskNotThereYet { .. } => &codes::NOT_THERE_YET,
            OperatorError::KeyspaceExists { .. } => &codes::KEYSPACE_EXISTS,
            OperatorError::TableExists { .. } => &codes::TABLE_EXISTS,
            OperatorError::Conflict { .. } => &codes::SCHEMA_CONFLICT,
            OperatorError::PlanConflict { .. } => &codes::PLAN_CONFLICT,
            OperatorError::UpgradeUnfinished { .. } => &codes::UPGRADE_UNFINISHED,
            OperatorError::Name(_) => &codes::NAME,
            OperatorError::Key(error) if matches!(**error, KvError::NeedsCql { .. }) => &codes::NEEDS_CQL,
            OperatorError::Key(_) => &codes::KEY_ENCODING,
            OperatorError::Setting { .. } => &codes::SETTING,
            OperatorError::OptionNotThereYet { .. } => &codes::OPTION_NOT_THERE_YET,
            OperatorError::MovesData { .. } => &codes::MOVES_DATA,
            OperatorError::WaitingForRing { .. } => &codes::WAITING_FOR_RING,
            OperatorError::NoRingMajority { .. } => &codes::NO_RING_MAJORITY,
            OperatorError::Absent(_) => &codes::MINORITY,
            OperatorError::NoSchemaMajority { .. } => &codes::NO_SCHEMA_MAJORITY,
            OperatorError::RingContested => &codes::RING_CONTESTED,
            OperatorError::NotEverywhere { .. } => &codes::NOT_EVERYWHERE,
            OperatorError::NotAnOwner { .. } => &codes::NOT_AN_OWNER,
            OperatorError::Overloaded(_) => &codes::OVERLOADED,
            OperatorError::DiskRefuses { .. } => &codes::DISK_FULL,
            OperatorError::ClockLease => &codes::CLOCK_LEASE,
            OperatorError::Damaged => &codes::RANGE_UNKNOWN,
            OperatorError::TimedOut => &codes::TIMEOUT,
            OperatorError::Lost => &codes::ANSWER_LOST,
            OperatorError::ShuttingDown => &codes::SHUTTING_DOWN,
            OperatorError::Internal { .. } => &codes::INTERNAL,
        }
    }
}

impl From<ResolveError> for OperatorError {
    fn from(error: ResolveError) -> Self {
        match error {
            ResolveError::UnknownKeyspace { keyspace } => OperatorError::UnknownKeyspace { keyspace },
            ResolveError::UnknownTable { keyspace, table } => OperatorError::UnknownTable { keyspace, table },
        }
    }
}

/// The message was not delivered.
impl From<MailboxError> for OperatorError {
    fn from(error: MailboxError) -> Self {
        match error {
            MailboxError::Overloaded(overload) => OperatorError::Overloaded(overload),
            MailboxError::Closed { .. } => OperatorError::ShuttingDown,
        }
    }
}

impl From<Lost> for OperatorError {
    fn from(_: Lost) -> Self {
        OperatorError::Lost
    }
}

impl From<CatalogError> for OperatorError {
    fn from(error: CatalogError) -> Self {
        let conflict = |next: String| OperatorError::Conflict { why: error.to_string(), next };
        match &error {
            CatalogError::UnknownKeyspace { keyspace } => {
                OperatorError::UnknownKeyspace { keyspace: keyspace.to_string() }
            }
            CatalogError::UnknownTable { keyspace, table } => {
                OperatorError::UnknownTable { keyspace: keyspace.to_string(), table: table.to_string() }
            }
            CatalogError::KeyspaceExists { keyspace } => {
                OperatorError::KeyspaceExists { keyspace: keyspace.to_string() }
            }
            CatalogError::TableExists { existing } => {
                OperatorError::TableExists { keyspace: existing.keyspace.to_string(), table: existing.name.to_string() }
            }
            CatalogError::KeyspaceConflict { keyspace } => conflict(format!("kula keyspace show {keyspace}")),
            CatalogError::TableConflict { existing } => {
                conflict(format!("kula table show {}.{}", existing.keyspace, existing.name))
            }
            CatalogError::Refused(kula_schema::ChangeError::Impossible { .. }) => {
                conflict("kula status: which members are up; kula table list: what exists".into())
            }
            CatalogError::Refused(_) => conflict("kula table list: what exists".into()),
            CatalogError::Limit { .. } => conflict("kula status: which bound is near, and what frees it".into()),
            CatalogError::Settings(error) => OperatorError::Setting { name: "rf", accepts: error.to_string() },
            CatalogError::Overloaded(overload) => OperatorError::Overloaded(overload.clone()),
            CatalogError::DiskFull | CatalogError::TooManyFiles => disk_refuses(&error, false),
            CatalogError::NotSynced(_) => disk_refuses(&"the disk does not sync for now", true),
            CatalogError::NotEverywhere { lacking } => OperatorError::NotEverywhere { lacking: lacking.clone() },
            &CatalogError::NoMajority { need, answered } => OperatorError::NoSchemaMajority { need, answered },
            CatalogError::NotKept => disk_refuses(&error, true),
            CatalogError::ClockLease => OperatorError::ClockLease,
            CatalogError::Ring(error) => of_ring(error),
            // The node is stopping. Its next start shows whether the change was made.
            CatalogError::Disk(_) => OperatorError::Lost,
            CatalogError::Fenced => OperatorError::ShuttingDown,
            // These errors occur only at the start of the node.
            CatalogError::Missing { .. } | CatalogError::Unreadable(_) | CatalogError::Form(_) => {
                OperatorError::Internal { what: error.to_string() }
            }
        }
    }
}

fn disk_refuses(why: &impl ToString, may_have_changed: bool) -> OperatorError {
    OperatorError::DiskRefuses { why: why.to_string(), may_have_changed }
}

/// The operator's error for a refusal by the ring, which stores the settings of keyspaces.
pub(crate) fn of_ring(error: &RingError) -> OperatorError {
    match error {
        RingError::Refused(why) => OperatorError::Conflict { why: why.to_string(), next: KEYSPACES.into() },
        RingError::KeyspaceDiffers { .. } | RingError::TooLarge { .. } => {
            OperatorError::Conflict { why: error.to_string(), next: KEYSPACES.into() }
        }
        RingError::MovesData { what } => OperatorError::MovesData { what: what.clone() },
        RingError::Transfer(why @ TransferError::TooFewSources { .. }) => OperatorError::PlanConflict {
            why: why.to_string(),
            next: "kula plan show: which writes may be missing; kula plan commit --accept-loss: goes on".into(),
        },
        RingError::Transfer(why @ TransferError::Stranded { keyspace }) => OperatorError::PlanConflict {
            why: why.to_string(),
            next: format!(
                "name a data centre that will have nodes (before a commit: kula keyspace alter {keyspace} --rf DC=N), \
                 or drop the keyspace. During a transfer, lost nodes are removed with --accept-loss"
            ),
        },
        RingError::Transfer(why) => OperatorError::PlanConflict {
            why: why.to_string(),
            next: "kula plan show: what is planned and under way".into(),
        },
        RingError::MajorityLeft => OperatorError::PlanConflict {
            why: error.to_string(),
            next: "kula plan remove NODE: gives up one that is down".into(),
        },
        RingError::PlanChanged { .. } => OperatorError::PlanConflict {
            why: error.to_string(),
            next: "kula plan show: the plan as it is now, with the version to commit".into(),
        },
        RingError::NoRing => OperatorError::WaitingForRing { sentence: error.to_string() },
        &RingError::NoMajority { need, answered } => {
            OperatorError::NoRingMajority { need, answered, may_have_changed: false }
        }
        &RingError::Undecided { need, answered } => {
            OperatorError::NoRingMajority { need, answered, may_have_changed: true }
        }
        RingError::Contested => OperatorError::RingContested,
        RingError::Overloaded(overload) => OperatorError::Overloaded(overload.clone()),
        RingError::DiskFull | RingError::TooManyFiles => disk_refuses(error, false),
        RingError::NotSynced(_) => disk_refuses(&"the disk does not sync for now", true),
        RingError::NotKept { .. } => disk_refuses(error, true),
        RingError::Disk(_) | RingError::Closed => OperatorError::Lost,
        RingError::Fenced => OperatorError::ShuttingDown,
        RingError::OtherName { .. }
        | RingError::OtherCluster { .. }
        | RingError::NotAMember { .. }
        | RingError::Missing { .. }
        | RingError::OtherPartitioner { .. }
        | RingError::Unreadable(_)
        | RingError::Malformed(_)
        | RingError::Invalid(_)
        | RingError::BallotsAhead { .. }
        | RingError::TooOld { .. }
        | RingError::Entropy => OperatorError::Internal { what: error.to_string() },
    }
}

/// Errors of reading this node's own copy of a key. Such a read never writes anything.
impl From<ReplicaError> for OperatorError {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::Overloaded(overload) => OperatorError::Overloaded(overload),
            ReplicaError::Expired => OperatorError::TimedOut,
            ReplicaError::Damaged => OperatorError::Damaged,
            ReplicaError::Closed | ReplicaError::Fenced => OperatorError::ShuttingDown,
            ReplicaError::DiskFull { .. } => disk_refuses(&error, false),
            // The request used this node's own ring and schema, so they have changed meanwhile, and another attempt
            // will succeed.
            ReplicaError::StaleRing { .. } | ReplicaError::Behind | ReplicaError::UnknownTable { .. } => {
                OperatorError::Lost
            }
            ReplicaError::Outranked { .. }
            | ReplicaError::IndexBuilding { .. }
            | ReplicaError::StaleSeal
            | ReplicaError::TriedBefore
            | ReplicaError::SiblingCap { .. }
            | ReplicaError::TooLarge { .. }
            | ReplicaError::InvalidMutation(_)
            | ReplicaError::Malformed
            | ReplicaError::Unreachable
            | ReplicaError::Misplaced => OperatorError::Internal { what: error.to_string() },
        }
    }
}
