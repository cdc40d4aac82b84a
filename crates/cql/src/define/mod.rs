//! Statements that change the schema: `CREATE`, `ALTER`, `DROP` and `TRUNCATE` (`docs/mechanism/schema.md`).
//!
//! `prepare` checks what the text alone decides. `resolve` turns a plan into a command for the schema of the moment, and
//! `carry_out` passes that command to the operator. All but the last step are pure.

mod carry_out;
mod compact;
mod copy;
mod events;
mod idle;
mod idle_options;
mod indexes;
mod masks;
mod old_options;
mod option_warnings;
mod options;
mod prepare;
mod replication;
mod resolve;
mod storage_options;
#[cfg(test)]
pub(crate) mod tests;
mod user_types;
pub(crate) mod views;

pub use carry_out::Arbiter;
pub(crate) use compact::is_compact;
pub use events::changes;
pub(crate) use events::in_order_of_use;
pub use kula_operator::Catalog;
pub(crate) use option_warnings::{problems, refused_entries};
pub(crate) use options::{EXTENSION_AUDIT, EXTENSION_TIMESTAMPS, EXTENSION_WINDOW};
pub(crate) use prepare::names_nothing;
pub use prepare::prepare;
pub(crate) use replication::{described_replication, shown_replication};
pub(crate) use storage_options::{compression, map_entries, portable_compaction, shown_option};

use crate::{
    protocol::{SchemaChange, SchemaChangeKind, SchemaTarget},
    refusal::Reason,
};
use kula_access::Resource;
use kula_schema::{ColumnKind, ShownName, TableOptions};
use kula_types::Name;
use kula_values::{Identifier, Order};
use replication::KeyspaceOptions;
use uuid::Uuid;

/// A schema statement whose names are resolved when it is carried out, which may be long after it was prepared.
#[derive(Clone, Debug)]
pub struct Plan {
    keyspace: Name,
    action: Action,
    /// `IF EXISTS` or `IF NOT EXISTS` stands before the name of the keyspace, table, type or index.
    is_conditional: bool,
    option_warnings: Vec<String>,
    masks: masks::NewMasks,
    /// Whether the statement could show the clear values of a table's masked columns.
    can_unmask: bool,
    /// The table after `LIKE`, on which a role needs `SELECT`.
    pub(crate) source: Option<std::sync::Arc<crate::definitions::Table>>,
    /// The wait for the other nodes.
    timeout: std::time::Duration,
}

impl Plan {
    /// A plan without a condition, warnings or masks.
    fn plain(keyspace: Name, action: Action) -> Plan {
        Plan {
            keyspace,
            action,
            is_conditional: false,
            option_warnings: Vec::new(),
            masks: Vec::new(),
            can_unmask: false,
            source: None,
            timeout: crate::limits::SCHEMA_CHANGE_TIMEOUT,
        }
    }

    pub(crate) fn breach(&self, guardrails: &crate::guardrails::Guardrails) -> Option<crate::guardrails::Breach> {
        match self.action {
            Action::DropTable(_) | Action::Truncate(_) => guardrails.of_emptied_table(),
            Action::DropKeyspace => guardrails.of_dropped_keyspace(),
            _ => None,
        }
    }
}

/// The answer to a statement that was carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The change that the answer names. A void answer has none: a condition did not hold, or the statement was a `TRUNCATE`.
    pub change: Option<SchemaChange>,
    pub warnings: Vec<String>,
}

impl Outcome {
    /// The keyspace or table that the statement has created; `None` if it existed before.
    pub fn created(&self) -> Option<Resource<&str>> {
        let SchemaChange { keyspace, target, .. } =
            self.change.as_ref().filter(|change| change.kind == SchemaChangeKind::Created)?;
        match target {
            SchemaTarget::Keyspace => Some(Resource::Keyspace(keyspace)),
            SchemaTarget::Table(table) => Some(Resource::Table { keyspace, table }),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
enum Action {
    CreateKeyspace(KeyspaceOptions),
    AlterKeyspace(KeyspaceOptions),
    DropKeyspace,
    CreateTable(Name, NewTable),
    AlterTable(Name, Alteration),
    DropTable(ShownName),
    Truncate(Name),
    CreateType(Identifier, Vec<Declared>),
    AlterType(Identifier, user_types::Alteration),
    DropType(Identifier),
    CreateIndex(Name, indexes::NewIndex),
    /// The index, and its table when the statement was prepared; None if there was no such index.
    DropIndex(Identifier, Option<Name>),
    CreateView(views::NewView),
    /// The view, and its table as for `DropIndex`.
    AlterView(Name, Option<Name>, TableOptions),
    DropView(Name, Option<Name>),
    Idle(idle::Idle),
}

/// A column or field. Its type is text, because the user types in it may be others by the time the plan is carried out.
#[derive(Clone, Debug)]
struct Declared {
    name: Identifier,
    ty: String,
}

#[derive(Clone, Debug)]
struct NewTable {
    partition_key: Vec<Declared>,
    clustering: Vec<(Declared, Order)>,
    others: Vec<(Declared, ColumnKind)>,
    options: TableOptions,
    /// `WITH id = ..`, which has no effect: a table's id follows from its definition.
    id: Option<Uuid>,
    is_compact: bool,
}

#[derive(Clone, Debug)]
enum Alteration {
    Add {
        if_not_exists: bool,
        columns: Vec<(Declared, ColumnKind)>,
    },
    Drop {
        if_exists: bool,
        columns: Vec<Identifier>,
        at: Option<kula_types::Timestamp>,
    },
    Rename {
        if_exists: bool,
        columns: Vec<(Identifier, Identifier)>,
    },
    /// With the entries of `extensions`, if the statement gives that option.
    Options(TableOptions, Option<options::Entries>),
    /// The mask is in `Plan::masks`.
    Mask {
        if_exists: bool,
        column: Identifier,
    },
}

fn impossible(problem: impl ToString) -> Reason {
    Reason::Definition { problem: problem.to_string() }
}

/// The beginning of a text that a client sent, for a message.
fn excerpt(text: &str) -> String {
    text.chars().take(64).collect()
}
