//! Every way in which a crate can say no, by name: each must be met in a CI run, or is here with the reason why a cluster of
//! machines cannot meet it.
//!
//! The matches list every variant, so that a new one is thought of. One that is said never to come and comes all the same
//! is a violation.

use kula_catalog::CatalogError;
use kula_coordinator::CoordinatorError;
use kula_handoff::HandoffError;
use kula_kv::KvError;
use kula_replica::ReplicaError;
use kula_ring::RingError;
use kula_storage::StorageError;
use kula_transport::{Disconnect, TransportError};
use kula_wire::verbs::link::Refusal;

/// The meaning of a refusal for the suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// Counted under this name.
    Sometimes(&'static str),
    /// The refusal cannot come here, and why.
    Never(&'static str),
}

use RefusalKind::{Never, Sometimes};

const SOUND: &str = "the simulated clients ask in sound form (the front ends' tests do not)";
const START: &str = "said at a start, never as an answer";
const STOPPING: &str = "a simulated process is killed, it does not stop in order";

/// The refusals that a run of many seeds must have met.
pub const ALL: [&str; 45] = [
    "coordinator: UnknownTable",
    "coordinator: LevelNotAllowed",
    "coordinator: IdempotencyKeyNotKept",
    "coordinator: ReadAtAny",
    "coordinator: Unavailable",
    "coordinator: ClockLease",
    "coordinator: Overloaded",
    "coordinator: SiblingCap",
    "coordinator: ClockAhead",
    "coordinator: DiskFull",
    "coordinator: Damaged",
    "coordinator: Timeout",
    "replica: StaleRing",
    "replica: Behind",
    "replica: UnknownTable",
    "replica: Overloaded",
    "replica: Expired",
    "replica: Outranked",
    "replica: TriedBefore",
    "replica: DiskFull",
    "replica: SiblingCap",
    "replica: Damaged",
    "replica: Unreachable",
    "catalog: UnknownTable",
    "catalog: TableExists",
    "catalog: TableConflict",
    "catalog: NotEverywhere",
    "ring: NoMajority",
    "handoff: DiskFull",
    "handoff: Overloaded",
    "transport: NotConnected",
    "transport: Expired",
    "transport: TimedOut",
    "transport: Lost",
    "cut: connect",
    "cut: connect late",
    "cut: handshake late",
    "cut: silent",
    "cut: garbage",
    "cut: closed",
    "refusal: SameNodeIdOtherBoot",
    "refusal: StrangerAtMembersAddress",
    "refusal: AnotherNode",
    "refusal: WentBack",
    "start: storage LogDamaged",
];

/// Refusals that are too rare for a run of CI: only a much longer run must have met them.
pub const SELDOM: [&str; 9] = [
    "catalog: Disk",
    "catalog: DiskFull",
    "replica: Fenced",
    "ring: Contested",
    "ring: Undecided",
    "start: storage Disk",
    "start: storage LeaseLost",
    "start: ring",
    "start: catalog",
];
pub const SELDOM_FROM: u64 = 10_000;

pub fn kv(error: &KvError) -> RefusalKind {
    match error {
        KvError::Coordinator { error, .. } => coordinator(error),
        KvError::ContentTypeTooLong { .. } | KvError::IdempotencyKeyLength { .. } => Never(SOUND),
        KvError::NeedsCql { .. } | KvError::Typed { .. } | KvError::KeyValue(_) | KvError::KeyNotText { .. } => {
            Never(SOUND)
        }
        KvError::BadContext(_) => Never("clients send back only what they were given"),
    }
}

pub fn coordinator(error: &CoordinatorError) -> RefusalKind {
    match error {
        CoordinatorError::UnknownTable { .. } => Sometimes("coordinator: UnknownTable"),
        CoordinatorError::LevelNotAllowed { .. } => Sometimes("coordinator: LevelNotAllowed"),
        CoordinatorError::IdempotencyKeyNotKept { .. } => Sometimes("coordinator: IdempotencyKeyNotKept"),
        CoordinatorError::Unavailable { .. } => Sometimes("coordinator: Unavailable"),
        CoordinatorError::ClockLease => Sometimes("coordinator: ClockLease"),
        CoordinatorError::Overloaded { .. } => Sometimes("coordinator: Overloaded"),
        CoordinatorError::SiblingCap { .. } => Sometimes("coordinator: SiblingCap"),
        CoordinatorError::NoHigherTimestamp => Sometimes("coordinator: NoHigherTimestamp"),
        CoordinatorError::BelowSeal { .. } => Sometimes("coordinator: BelowSeal"),
        CoordinatorError::ClockAhead { .. } => Sometimes("coordinator: ClockAhead"),
        CoordinatorError::DiskFull { .. } => Sometimes("coordinator: DiskFull"),
        CoordinatorError::Damaged { .. } => Sometimes("coordinator: Damaged"),
        CoordinatorError::Timeout { .. } => Sometimes("coordinator: Timeout"),
        CoordinatorError::IndexBuilding { .. } => Sometimes("coordinator: IndexBuilding"),
        CoordinatorError::ContextNotMet { .. } => Sometimes("coordinator: ContextNotMet"),
        // A node that forgot its schema with its disk is asked before it has pulled it.
        CoordinatorError::UnknownKeyspace { .. } => Sometimes("coordinator: UnknownKeyspace"),
        CoordinatorError::KeyLength { .. }
        | CoordinatorError::ValueTooLarge { .. }
        | CoordinatorError::ChangeTooLarge { .. }
        | CoordinatorError::RowTooLarge { .. }
        | CoordinatorError::TimestampNotAllowed
        | CoordinatorError::TimestampUnit(_) => Never(SOUND),
        CoordinatorError::ReadAtAny => Sometimes("coordinator: ReadAtAny"),
        CoordinatorError::Stopping => Sometimes("coordinator: Stopping"),
    }
}

pub fn replica(error: &ReplicaError) -> RefusalKind {
    match error {
        ReplicaError::StaleRing { .. } => Sometimes("replica: StaleRing"),
        ReplicaError::Behind => Sometimes("replica: Behind"),
        ReplicaError::UnknownTable { .. } => Sometimes("replica: UnknownTable"),
        ReplicaError::Overloaded { .. } => Sometimes("replica: Overloaded"),
        ReplicaError::Expired => Sometimes("replica: Expired"),
        ReplicaError::Outranked { .. } => Sometimes("replica: Outranked"),
        ReplicaError::StaleSeal => Sometimes("replica: StaleSeal"),
        ReplicaError::TriedBefore => Sometimes("replica: TriedBefore"),
        ReplicaError::DiskFull { .. } => Sometimes("replica: DiskFull"),
        ReplicaError::TooLarge { .. } => Sometimes("replica: TooLarge"),
        ReplicaError::SiblingCap { .. } => Sometimes("replica: SiblingCap"),
        ReplicaError::Damaged => Sometimes("replica: Damaged"),
        ReplicaError::IndexBuilding { .. } => Sometimes("replica: IndexBuilding"),
        ReplicaError::Unreachable => Sometimes("replica: Unreachable"),
        ReplicaError::Fenced => Sometimes("replica: Fenced"),
        ReplicaError::InvalidMutation(_) | ReplicaError::Malformed => {
            Never("frames are checked before they are read, and nobody here sends other bytes")
        }
        ReplicaError::Misplaced => Never("a coordinator that sent to the wrong place would be a mistake of ours"),
        ReplicaError::Closed => Never(STOPPING),
    }
}

pub fn catalog(error: &CatalogError, may_be_unconfirmed: bool) -> RefusalKind {
    match error {
        CatalogError::UnknownTable { .. } => Sometimes("catalog: UnknownTable"),
        CatalogError::TableExists { .. } => Sometimes("catalog: TableExists"),
        CatalogError::TableConflict { .. } => Sometimes("catalog: TableConflict"),
        CatalogError::NotEverywhere { .. } => Sometimes("catalog: NotEverywhere"),
        CatalogError::DiskFull => Sometimes("catalog: DiskFull"),
        CatalogError::TooManyFiles => Sometimes("catalog: TooManyFiles"),
        CatalogError::NotSynced(_) => Sometimes("catalog: NotSynced"),
        CatalogError::NoMajority { .. } => Sometimes("catalog: NoMajority"),
        CatalogError::NotKept => Sometimes("catalog: NotKept"),
        CatalogError::ClockLease => Sometimes("catalog: ClockLease"),
        CatalogError::Disk(_) => Sometimes("catalog: Disk"),
        CatalogError::Overloaded(_) => Sometimes("catalog: Overloaded"),
        CatalogError::UnknownKeyspace { .. } => Sometimes("catalog: UnknownKeyspace"),
        CatalogError::KeyspaceExists { .. } => Sometimes("catalog: KeyspaceExists"),
        CatalogError::KeyspaceConflict { .. } => Sometimes("catalog: KeyspaceConflict"),
        CatalogError::Ring(error) => ring(error),
        CatalogError::Fenced => Sometimes("catalog: Fenced"),
        // The page of guarantees names this refusal.
        CatalogError::Refused(why)
            if may_be_unconfirmed && why.to_string().contains("members have confirmed its schema") =>
        {
            Sometimes("catalog: Unconfirmed")
        }
        CatalogError::Limit { .. } | CatalogError::Settings(_) | CatalogError::Refused(_) => Never(SOUND),
        CatalogError::Missing { .. } | CatalogError::Unreadable(_) | CatalogError::Form(_) => Never(START),
    }
}

pub fn ring(error: &RingError) -> RefusalKind {
    match error {
        RingError::NoMajority { .. } => Sometimes("ring: NoMajority"),
        RingError::Contested => Sometimes("ring: Contested"),
        RingError::Undecided { .. } => Sometimes("ring: Undecided"),
        RingError::NotKept { .. } => Sometimes("ring: NotKept"),
        RingError::Overloaded(_) => Sometimes("ring: Overloaded"),
        RingError::DiskFull => Sometimes("ring: DiskFull"),
        RingError::TooManyFiles => Sometimes("ring: TooManyFiles"),
        RingError::NotSynced(_) => Sometimes("ring: NotSynced"),
        RingError::Disk(_) => Sometimes("ring: Disk"),
        RingError::Fenced => Sometimes("ring: Fenced"),
        RingError::NoRing => Sometimes("ring: NoRing"),
        RingError::KeyspaceDiffers { .. } => Sometimes("ring: KeyspaceDiffers"),
        RingError::Transfer(_) => Sometimes("ring: Transfer"),
        RingError::PlanChanged { .. } => Sometimes("ring: PlanChanged"),
        RingError::MajorityLeft => Never("no operator of the simulation gives up a majority"),
        RingError::Closed => Never(STOPPING),
        RingError::Refused(_) | RingError::MovesData { .. } | RingError::TooLarge { .. } => Never(SOUND),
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
        | RingError::Entropy => Never(START),
    }
}

pub fn handoff(error: &HandoffError) -> RefusalKind {
    match error {
        HandoffError::Full { .. } => Sometimes("handoff: Full"),
        HandoffError::DiskFull => Sometimes("handoff: DiskFull"),
        HandoffError::Overloaded { .. } => Sometimes("handoff: Overloaded"),
        HandoffError::TooLarge { .. } => Sometimes("handoff: TooLarge"),
        HandoffError::TooManyTargets { .. } => Never("a ring here has eight nodes at most"),
        HandoffError::Closed => Never(STOPPING),
        HandoffError::Config(_) | HandoffError::Disk(_) | HandoffError::NotOpened(_) => Never(START),
    }
}

pub fn transport(error: &TransportError) -> RefusalKind {
    match error {
        TransportError::NotConnected => Sometimes("transport: NotConnected"),
        TransportError::Overloaded { .. } => Sometimes("transport: Overloaded"),
        TransportError::Expired => Sometimes("transport: Expired"),
        TransportError::TimedOut => Sometimes("transport: TimedOut"),
        TransportError::Lost => Sometimes("transport: Lost"),
        TransportError::UnknownVerb { .. } => Never("all nodes here are of one version"),
        TransportError::TooLarge { .. } => Never("nothing here is as large as a frame"),
        TransportError::Malformed => Never("frames are checked before they are read"),
    }
}

pub fn cut(why: &Disconnect) -> RefusalKind {
    match why {
        Disconnect::Connect(_) => Sometimes("cut: connect"),
        Disconnect::ConnectLate => Sometimes("cut: connect late"),
        Disconnect::HandshakeLate => Sometimes("cut: handshake late"),
        Disconnect::Silent => Sometimes("cut: silent"),
        Disconnect::Stalled => Never("simulated sockets take all that is written"),
        Disconnect::Evicted => Never("five nodes do not fill the room for strangers"),
        Disconnect::Garbage(_) => Sometimes("cut: garbage"),
        Disconnect::Refused(refusal) | Disconnect::Refusing(refusal) => self::refusal(refusal),
        Disconnect::Impostor { .. } => Never("nodes here have no certificates"),
        Disconnect::Closed => Sometimes("cut: closed"),
        Disconnect::Broken(_) => Never("a connection that breaks is closed here"),
    }
}

pub fn refusal(refusal: &Refusal) -> RefusalKind {
    match refusal {
        Refusal::WentBack { .. } => Sometimes("refusal: WentBack"),
        Refusal::SameNodeIdOtherBoot { .. } => Sometimes("refusal: SameNodeIdOtherBoot"),
        Refusal::StrangerAtMembersAddress { .. } => Sometimes("refusal: StrangerAtMembersAddress"),
        Refusal::StrangerWithMembersName { .. } => Sometimes("refusal: StrangerWithMembersName"),
        Refusal::AnotherNode { .. } => Sometimes("refusal: AnotherNode"),
        Refusal::Yourself => Sometimes("refusal: Yourself"),
        // A wiped node that begins alone makes a cluster of the same name.
        Refusal::OtherClusterId { .. } => Sometimes("refusal: OtherClusterId"),
        Refusal::OtherCluster { .. } => Never("all nodes here are configured for one cluster"),
        Refusal::LifeChanged { .. } => Never("nothing draws a new life yet"),
        Refusal::ProtocolTooOld { .. } | Refusal::ProtocolTooNew { .. } => Never("all nodes here are of one version"),
        Refusal::Malformed => Never("frames are checked before they are read"),
    }
}

/// Why storage did not start.
pub fn storage_start(error: &StorageError) -> RefusalKind {
    match error {
        StorageError::Disk(_) => Sometimes("start: storage Disk"),
        StorageError::DiskFull { .. } => Sometimes("start: storage DiskFull"),
        StorageError::Overloaded { .. } => Sometimes("start: storage Overloaded"),
        StorageError::LeaseLost { .. } => Sometimes("start: storage LeaseLost"),
        StorageError::IdentityDamaged { .. } => Sometimes("start: storage IdentityDamaged"),
        StorageError::ManifestDamaged { .. } => Sometimes("start: storage ManifestDamaged"),
        StorageError::LogDamaged(_) => Sometimes("start: storage LogDamaged"),
        StorageError::Damaged { .. } => Sometimes("start: storage Damaged"),
        StorageError::TableDamaged { .. } => Sometimes("start: storage TableDamaged"),
        StorageError::Fenced { .. } => Sometimes("start: storage Fenced"),
        StorageError::ShardWentBack { .. } => Sometimes("start: storage ShardWentBack"),
        StorageError::LogMissing => Never("no fault here removes a file"),
        StorageError::IdentityMissing => Never("no fault here removes a file"),
        StorageError::TooLarge { .. }
        | StorageError::Outranked { .. }
        | StorageError::TriedBefore
        | StorageError::SiblingCap { .. }
        | StorageError::IndexBuilding { .. }
        | StorageError::IndexUnusable { .. }
        | StorageError::ShuttingDown => Never("an answer, never said at a start"),
        StorageError::Locked => Never("a process here is gone before its machine starts another"),
        StorageError::Config(_) | StorageError::ShardsFixed { .. } | StorageError::OtherCluster { .. } => {
            Never("all nodes here are configured for one cluster")
        }
        StorageError::Newer { .. } | StorageError::Log(_) | StorageError::LogRecord { .. } => {
            Never("all nodes here are of one version")
        }
        StorageError::Entropy => Never("a simulated disk draws its numbers from the seed"),
    }
}
