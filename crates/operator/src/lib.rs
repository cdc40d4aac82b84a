//! Views and commands for operators.
//!
//! The crate reads what other crates publish, asks other nodes for their views, and passes commands to the crates that
//! carry them out. Decisions about data, rings and schemas belong to those crates. Every answer is a value that
//! serializes as documented in `docs/reference/http.md`; front ends only transport it.

mod actor;
mod at_rest;
mod audit_pages;
mod availability;
mod build_info;
mod built_views;
mod certificates;
pub mod client_clocks;
pub mod clients;
pub mod codes;
mod commands;
mod diagnostics;
mod differences;
mod error;
mod findings;
#[cfg(test)]
mod fixture;
mod followers;
mod gather;
pub mod limits;
pub mod load;
mod master_keys;
mod newcomers;
mod operator;
pub mod overdue;
pub mod plan;
mod plan_losses;
mod progress;
pub mod queries;
mod readiness;
mod removals;
pub mod samples;
mod schema_changes;
pub mod seals;
pub mod series;
mod serving;
mod settings;
mod sources;
mod sstables;
mod status;
mod stopping;
mod stored;
#[cfg(test)]
mod stories;
mod survey;
mod table_definition;
mod table_sizes;
mod tasks;
mod tombstone;
mod unused_settings;
mod upgrade;
pub mod usage;
mod verdict;
mod version;
mod view;
pub mod views;

pub use actor::OperatorActor;
pub use audit_pages::watch_audit;
pub use build_info::Build;
pub use built_views::BuiltViews;
pub use commands::{AlterKeyspace, AlterTable, CreateKeyspace, CreateTable, SYSTEM_KEYSPACES};
pub use error::OperatorError;
pub use followers::FeedReport;
pub use kula_codes::{Code, CommandDone};
pub use kula_storage::TableSize;
pub use operator::{Operator, OperatorParts, ReplicaCell};
pub use plan::{CommitPlan, PlanChange, PlanView, RecoverRing};
pub use readiness::{Readiness, Stage};
pub use removals::Absent;
pub use schema_changes::Catalog;
pub use settings::{ClusterSettings, ComparedSetting};
pub use sources::{
    CqlClients, ProcessUse, note_build, outline_tables_with, watch_archive, watch_backups, watch_clients, watch_feeds,
    watch_log, watch_process, watch_queries, watch_settings,
};
pub use stopping::OkToStop;
pub use survey::by_number;
pub use table_definition::CqlOutline;
pub use table_sizes::{IndexView, IndexedTableView};
pub use tasks::{
    MissingNode, SnapshotView, Snapshots, StartTask, StartedTask, TaskControl, TaskOutcome, TaskView, Tasks,
};
pub use tombstone::TombstoneView;
pub use upgrade::{NodeFormat, UpgradePlan, UpgradeView};
pub use verdict::Level;

/// The actions of `POST /v1/tasks/{task}/..`.
pub use kula_wire::verbs::tasks::Steer;
pub use stored::shown_cell;

/// The state file of `kula_access`. Snapshots copy it without knowing roles.
pub const ROLES_FILE: &str = "roles.state";
