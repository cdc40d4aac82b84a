//! Plans with rows: the cluster, faults and changes of members of a seed, and other commands of its clients.

use super::{
    BATCH_LOG, DECIDED, EVENTS, TYPED,
    changes::{REGULAR_NAMES, STATIC_NAMES},
};
use crate::{
    plan::{Command, MemberChanges, Plan},
    run::name_of,
    scheduler::Scheduling,
};
use kula_clock::Random;
use kula_fault::Mutant;
use kula_schema::{NewColumn, NewColumns, TableDefinition, TableKind, TableOptions};
use kula_types::Consistency;
use kula_values::{Order, Type};
use std::ops::Range;

/// The command of a client of rows. Its details are drawn from a seed when it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableCommand {
    /// Changes of one partition, dated by the cluster, by the client's driver or by the client.
    Write,
    /// The delete of one cell, dated in the year 5000.
    WriteFarAhead,
    /// A driver's request that was acknowledged arrives once more.
    Repeat,
    /// A page of a partition: the next one of the client's read, or the first of another.
    Page,
    /// A page of a scan of the table: the next one, or the first of another scan.
    Scan,
    /// A logged batch over several partitions.
    Batch,
    /// The delete of a row that one of the last batches inserts.
    DeleteBatched,
    /// A conditional write or a serial read.
    Conditional,
    /// A node carries out the batches that it finds in the log.
    Replay,
    /// Changes, folds or a read of a map with counters, a set and a cart.
    Typed,
    /// A page of the candidates of an index.
    Search,
    /// The creation or the drop of an index.
    Reindex,
    /// A page of some columns, or with a witness, or both.
    PageWithOptions,
    /// A page of the candidates of a materialized view, or the creation or the drop of one.
    View,
}

/// The events that a run of many seeds with rows must have met.
pub const MET: [&str; 13] = [
    "row writes acknowledged",
    "row writes unknown",
    "row writes raised",
    "row writes repeated",
    "writes with arbitrary timestamps",
    "pages of rows",
    "pages of rows backwards",
    "pages of rows known to be full",
    "scans of rows",
    "scans that end within a partition",
    "batches acknowledged",
    "batches replayed",
    "rows streamed",
];

/// The counts that seeds with types must meet.
pub const MET_WITH_TYPES: [&str; 5] =
    ["typed changes acknowledged", "typed changes retried", "typed reads judged", "counters folded", "folds yielded"];

/// The counts that seeds with indexes must meet.
pub const MET_WITH_INDEXES: [&str; 6] = [
    "indexes created",
    "indexes dropped",
    "searches judged",
    "searches that must find a row",
    "searches that end within a partition",
    "coordinator: IndexBuilding",
];

/// The counts that the seeds of `Plan::with_reads` must meet.
pub const MET_WITH_READS: [&str; 6] = [
    "pages with narrowed rows",
    "pages with a witness",
    "views created",
    "views dropped",
    "searches of views that must find a row",
    "searches of views backwards that must find a row",
];

/// Seconds under load. Rows cost more than keys, and meet in fewer operations.
const SECONDS: Range<u64> = 60..100;
/// Average number of seeds for each calm one (`Plan::is_calm`).
const CALM_ONE_IN: u64 = 10;
/// A segment of the commit log holds the repair of a whole partition.
pub const SEGMENT_BYTES_MIN: u64 = 96 << 10;

impl Plan {
    /// The plan of a seed whose clients read and write rows.
    pub fn with_rows(seed: u64) -> Plan {
        let is_calm = seed % CALM_ONE_IN == 2;
        let changes = if is_calm { MemberChanges::Never } else { MemberChanges::Sometimes };
        let mut plan = Plan::drawn(seed, changes, SECONDS);
        let mut random = Random::new(seed ^ 0x726f_7773);
        for operation in &mut plan.operations {
            if is_calm || !matches!(operation.command, Command::Members(_) | Command::Alter { .. }) {
                operation.command = Command::Table { command: command(&mut random), seed: random.next() };
            }
            // Only a scan at `ALL` repairs.
            if matches!(operation.command, Command::Table { command: TableCommand::Scan, seed } if seed.is_multiple_of(3))
            {
                operation.level = Consistency::All;
            }
        }
        // Members change once the partitions have become wide.
        for operation in plan.operations.iter_mut().filter(|operation| matches!(operation.command, Command::Members(_)))
        {
            operation.at = (plan.lasts + 2 * operation.at) / 3;
        }
        for storage in plan.hosts.iter_mut().map(|host| &mut host.storage) {
            storage.commitlog_segment = storage.commitlog_segment.max(SEGMENT_BYTES_MIN);
            storage.commitlog_total = storage.commitlog_total.max(6 * SEGMENT_BYTES_MIN);
        }
        if is_calm {
            (plan.faults, plan.mailbox_max, plan.scheduling) = (Vec::new(), None, Scheduling::Even);
        }
        plan
    }

    /// The plan of a seed whose clients change and read a typed value.
    pub fn with_types(seed: u64) -> Plan {
        Plan::with_rows(seed).typed_where(|_| true)
    }

    /// The plan of a seed in which half of the operations are on rows, and half on a typed value.
    pub fn with_rows_and_types(seed: u64) -> Plan {
        Plan::with_rows(seed).typed_where(|seed| seed % 2 == 1)
    }

    /// The plan of a seed with rows whose clients search indexes in place of most reads. Indexes come and go meanwhile.
    pub fn with_indexes(seed: u64) -> Plan {
        let mut plan = Plan::with_rows(seed);
        for operation in &mut plan.operations {
            if let Command::Table { command: command @ TableCommand::Page, seed } = &mut operation.command {
                *command = match *seed % 16 {
                    0 => TableCommand::Reindex,
                    1..4 => TableCommand::Page,
                    _ => TableCommand::Search,
                };
            }
        }
        plan
    }

    /// The plan of a seed with rows whose pages have options, and whose clients search views in place of scans.
    pub fn with_reads(seed: u64) -> Plan {
        let mut plan = Plan::with_rows(seed);
        for operation in &mut plan.operations {
            let Command::Table { command, seed } = &mut operation.command else { continue };
            match command {
                TableCommand::Page => *command = TableCommand::PageWithOptions,
                TableCommand::Scan => *command = TableCommand::View,
                _ => {}
            }
            // A witness seldom has more than a quorum, and often more than one other owner.
            if *command == TableCommand::PageWithOptions && seed.is_multiple_of(3) {
                operation.level = Consistency::One;
            }
        }
        plan
    }

    pub(super) fn has_views(&self) -> bool {
        self.has_any(&[TableCommand::View])
    }

    fn declares_columns(&self) -> bool {
        self.has_any(&[TableCommand::Search, TableCommand::Reindex, TableCommand::PageWithOptions, TableCommand::View])
    }

    fn has_any(&self, commands: &[TableCommand]) -> bool {
        self.operations
            .iter()
            .any(|one| matches!(one.command, Command::Table { command, .. } if commands.contains(&command)))
    }

    /// Turns the commands on rows into typed ones, where `is_typed` says so of the command's own seed.
    fn typed_where(mut self, is_typed: impl Fn(u64) -> bool) -> Plan {
        for operation in &mut self.operations {
            if let Command::Table { command, seed } = &mut operation.command
                && is_typed(*seed)
            {
                *command = TableCommand::Typed;
            }
        }
        self
    }

    pub fn has_types(&self) -> bool {
        self.operations.iter().any(|one| matches!(one.command, Command::Table { command: TableCommand::Typed, .. }))
    }

    pub fn has_rows(&self) -> bool {
        self.operations.iter().any(|operation| matches!(operation.command, Command::Table { .. }))
    }

    /// Whether the plan has rows and nothing that makes a request fail: no fault, no unkind moment, no other ring. A page
    /// then has no reason to be short.
    pub fn is_calm(&self) -> bool {
        let is_of_rows = |operation: &crate::plan::Operation| matches!(operation.command, Command::Table { .. });
        let is_unhindered = self.faults.is_empty() && self.mailbox_max.is_none() && self.scheduling == Scheduling::Even;
        is_unhindered && self.has_rows() && self.operations.iter().all(is_of_rows)
    }
}

fn command(random: &mut Random) -> TableCommand {
    match random.below(100) {
        0..45 => TableCommand::Write,
        45 => TableCommand::WriteFarAhead,
        46..51 => TableCommand::Repeat,
        51..82 => TableCommand::Page,
        82..94 => TableCommand::Scan,
        94..99 => TableCommand::Batch,
        _ => TableCommand::Replay,
    }
}

/// The tables of the clients of rows. Coordinators and replicas know cells by their ids alone, so `EVENTS` names only the
/// columns of its key, unless reads name the others.
pub fn definitions(plan: &Plan) -> Vec<TableDefinition> {
    let column = |name: &str| {
        let name = name.parse().unwrap_or_else(|error| unreachable!("{name}: {error}"));
        NewColumn { name, ty: Type::BLOB }
    };
    let simple = |name| TableDefinition::simple(name_of(name), TableKind::Lww, TableOptions::default());
    let (partition_key, clustering) = (vec![column("source")], vec![(column("at"), Order::Ascending)]);
    let declared = |[first, second, map]: [&str; 3]| {
        let map = NewColumn { ty: Type::Map(Type::BLOB.into(), Type::BLOB.into()), ..column(map) };
        if plan.declares_columns() { vec![column(first), column(second), map] } else { Vec::new() }
    };
    let columns =
        NewColumns { partition_key, clustering, statics: declared(STATIC_NAMES), regular: declared(REGULAR_NAMES) };
    let typed = plan.has_types().then(|| TableDefinition { kind: TableKind::Map, ..simple(TYPED) });
    let decided = plan.has_paxos().then(|| TableDefinition { columns: Some(columns.clone()), ..simple(DECIDED) });
    // Half of the runs have a grace that covers the clients' clocks.
    let mut options = TableOptions::default();
    let grace = options.set_cql("gc_grace_seconds", if (plan.seed / 8).is_multiple_of(2) { "10" } else { "0" });
    grace.unwrap_or_else(|error| unreachable!("{error}"));
    [TableDefinition { columns: Some(columns), options, ..simple(EVENTS) }, simple(BATCH_LOG)]
        .into_iter()
        .chain(typed)
        .chain(decided)
        .collect()
}

/// The plan of a seed in the series whose clients can find a planted mistake.
pub fn plan_for(mutant: Mutant, seed: u64) -> Plan {
    match mutant {
        Mutant::RetryIsSole
        | Mutant::RetryIgnoresRival
        | Mutant::FoldUnchecked
        | Mutant::FoldKeepsAdditions
        | Mutant::FoldForgetsTotal
        | Mutant::RemovalIgnoresContext => Plan::with_types(seed),
        Mutant::SearchSkipsSstable => Plan::with_indexes(seed),
        Mutant::NarrowedRowVanishes | Mutant::WitnessIgnored | Mutant::ViewAlwaysAscends => Plan::with_reads(seed),
        _ if crate::members::is_hunted_with_members(mutant) => Plan::with_members(seed),
        _ if is_hunted_with_rows(mutant) => Plan::with_rows(seed),
        _ => Plan::of(seed),
    }
}

/// Whether only the clients of rows reach the line of a planted mistake, or see what it does.
fn is_hunted_with_rows(mutant: Mutant) -> bool {
    matches!(
        mutant,
        Mutant::ExpiredRowExists
            | Mutant::LateRowDeleteTaken
            | Mutant::RangeKeepsOldDate
            | Mutant::SliceWithoutRanges
            | Mutant::WideStreamedInPart
            | Mutant::LimitCountsDeleted
            | Mutant::PageSkipsRow
            | Mutant::PageOfSeveralMoments
            | Mutant::PageRepeatsRow
            | Mutant::ReversedSliceLosesEnd
            | Mutant::SlicesNotReversed
            | Mutant::ScanSkipsRestOfPartition
            | Mutant::ScanSkipsWidePartition
            | Mutant::ScanRepairsFirstPage
            | Mutant::ClientsTieById
            | Mutant::ReplacementDeletesItself
            | Mutant::LastChangeLost
            | Mutant::OwnTimestampCapped
            | Mutant::DriverRetryRaised
            | Mutant::BatchNotLogged
            | Mutant::BatchClearedEarly
            | Mutant::BatchReplayedInPart
    )
}
