//! A plan as a command of the operator, and the operator's answer in Cassandra's terms.

use super::{Action, Alteration, Catalog, Outcome, Plan, resolve::Resolved};
use crate::{
    coded, limits,
    protocol::{
        Consistency, ErrorKind, ErrorMessage, ReplicaCount, SchemaChange, SchemaChangeKind, SchemaTarget, WriteKind,
    },
    refusal::{Reason, Refusal},
};
use kula_access::{Permission, Resource};
use kula_access_log::Use;
use kula_catalog::Command;
use kula_operator::{Absent, Code, Operator, OperatorError};
use kula_schema::TypeChange;

/// The failure of a statement. `text` does not yet end with the error code.
#[derive(Debug)]
pub(super) struct Failure {
    pub kind: ErrorKind,
    pub text: String,
    pub code: &'static Code,
}

/// Decides between statements that ask for the same position of a user type, at any nodes, before cluster format 8.
pub trait Arbiter {
    /// The value that the cluster has agreed on for a key: this one, unless another came first.
    fn agree(&self, key: Vec<u8>, value: Vec<u8>) -> impl Future<Output = Result<Vec<u8>, ErrorMessage>>;
}

/// The arbiter of a caller that cannot reach the cluster's data.
struct NoArbiter;

impl Arbiter for NoArbiter {
    async fn agree(&self, _: Vec<u8>, _: Vec<u8>) -> Result<Vec<u8>, ErrorMessage> {
        Err(coded::error(
            ErrorKind::Invalid,
            "a field is added over a CQL connection",
            &kula_operator::codes::STATEMENT_FEATURE,
        ))
    }
}

impl Plan {
    /// Makes the change, and calls `report` with its error code. Answers when every live node has the change; a node
    /// that lacks it after 10 s is named in a warning. A write timeout means that the outcome is unknown.
    pub async fn carry_out(
        &self,
        operator: &Operator,
        report: impl FnOnce(Option<&'static Code>),
    ) -> Result<Outcome, ErrorMessage> {
        self.carry_out_with(operator, &NoArbiter, report).await
    }

    /// As `carry_out`, for any statement. `ALTER TYPE .. ADD` needs the arbiter before cluster format 8.
    pub async fn carry_out_with(
        &self,
        operator: &Operator,
        arbiter: &impl Arbiter,
        report: impl FnOnce(Option<&'static Code>),
    ) -> Result<Outcome, ErrorMessage> {
        let (mut attempts, mut has_majority) = (1..limits::SCHEMA_ATTEMPTS_MAX, false);
        let outcome = loop {
            let before = operator.catalog().schema;
            let Resolved { command, mut warnings } = match self.resolve_agreed(operator, arbiter).await? {
                Ok(Some(resolved)) => resolved,
                // A node that is behind must not answer for the cluster that a table is not there.
                verdict if !has_majority && !self.stands_alone(&verdict) => match self.take_majority(operator).await {
                    Ok(()) => {
                        has_majority = true;
                        continue;
                    }
                    Err(failure) => break Err(failure),
                },
                Ok(None) => break Ok(self.unchanged()),
                Err(failure) => break Err(failure),
            };
            let answer =
                operator.submit_with_warning(command, self.timeout).await.map(|warning| warnings.extend(warning));
            // The loser of a race may stand for another command now, such as an `ADD IF NOT EXISTS` of fewer columns.
            let after = operator.catalog();
            if !answer.as_ref().is_err_and(is_conflict) || after.schema == before || attempts.next().is_none() {
                break self.outcome(answer, warnings, &after);
            }
        };
        // Drivers await no agreement after a void answer, and their next statement may go to a node that is still behind.
        if matches!(outcome, Ok(Outcome { change: None, .. }))
            && !matches!(self.action, Action::Truncate(_) | Action::Idle(_))
        {
            drop(operator.submit(Command::Agree, limits::VOID_AGREE_TIMEOUT).await);
        }
        report(outcome.as_ref().err().map(|failure| failure.code));
        outcome.map_err(|Failure { kind, text, code }| coded::error(kind, text, code))
    }

    /// Whether this verdict without a command needs no majority: the statement creates a known name, or never changes anything.
    fn stands_alone(&self, verdict: &Result<Option<Resolved>, Failure>) -> bool {
        use Action::{CreateIndex, CreateKeyspace, CreateTable, CreateType, CreateView, Idle};
        match (&self.action, verdict) {
            (Idle(_), _)
            | (CreateKeyspace(_) | CreateTable(..) | CreateType(..) | CreateIndex(..) | CreateView(_), Ok(_)) => true,
            (_, verdict) => verdict.as_ref().is_err_and(|it| matches!(it.kind, ErrorKind::AlreadyExists { .. })),
        }
    }

    /// Waits until this node has the schema of a majority. Permissions were checked for the plan's table, so a plan that found
    /// none for its index or view cannot go on if there is one now.
    async fn take_majority(&self, operator: &Operator) -> Result<(), Failure> {
        operator.submit(Command::TakeMajority, self.timeout).await?;
        let (schema, keyspace) = (operator.catalog().schema, self.keyspace.as_str());
        let is_outdated = match &self.action {
            Action::DropIndex(name, None) => {
                schema.tables_of(keyspace).any(|(_, table)| table.indexes().any(|(known, _)| known == name))
            }
            Action::DropView(name, None) | Action::AlterView(name, None, _) => {
                schema.views_of(keyspace).contains_key(name)
            }
            _ => false,
        };
        if is_outdated {
            let text = "this node has only now learnt of that name; send the statement again".into();
            return Err(Failure { kind: ErrorKind::Overloaded, text, code: &kula_operator::codes::OVERLOADED });
        }
        Ok(())
    }

    /// As `resolve`, with a position for a new field that no other has. A field that has won a position first is added here,
    /// because its own statement may have died. The outer error is the arbiter's.
    async fn resolve_agreed(
        &self,
        operator: &Operator,
        arbiter: &impl Arbiter,
    ) -> Result<Result<Option<Resolved>, Failure>, ErrorMessage> {
        let unreadable = |error| coded::error(ErrorKind::Server, error, &kula_operator::codes::SYSTEM_TABLE);
        for _ in 0..limits::FIELD_CLAIMS_MAX {
            let resolved = self.resolve_at(&operator.catalog(), kula_clock::Clock::wall(&**operator.clock()));
            let Ok(Some(Resolved {
                command: Command::AlterType { keyspace, name, change: TypeChange::Add(claim) },
                ..
            })) = &resolved
            else {
                return Ok(resolved.map_err(Failure::from));
            };
            let own = claim.value().map_err(unreadable)?;
            let agreed = arbiter.agree(claim.key(), own.clone()).await?;
            if agreed == own {
                return Ok(resolved.map_err(Failure::from));
            }
            let change = TypeChange::Add(claim.with_value(keyspace, &agreed).map_err(unreadable)?);
            let theirs = Command::AlterType { keyspace: keyspace.clone(), name: name.clone(), change };
            match operator.submit(theirs, limits::SCHEMA_CHANGE_TIMEOUT).await {
                Ok(()) | Err(OperatorError::NotEverywhere { .. }) => {}
                Err(error) if is_conflict(&error) && operator.catalog().ring.orders_schema_changes() => {}
                Err(error) => return Ok(Err(error.into())),
            }
        }
        let text = "other statements keep adding fields to the type; send this one again".into();
        Ok(Err(Failure { kind: ErrorKind::Overloaded, text, code: &kula_operator::codes::OVERLOADED }))
    }

    /// The answer to a statement that leaves nothing to do.
    pub(super) fn unchanged(&self) -> Outcome {
        let is_idle = matches!(self.action, Action::Idle(_));
        Outcome { change: None, warnings: if is_idle { self.option_warnings.clone() } else { Vec::new() } }
    }

    /// The meaning of the operator's answer. `after` is the catalog at the time of the answer.
    pub(super) fn outcome(
        &self,
        answer: Result<(), OperatorError>,
        mut warnings: Vec<String>,
        after: &Catalog,
    ) -> Result<Outcome, Failure> {
        match answer {
            Ok(()) => {}
            // A node that lacks the truncation may still show the old rows.
            Err(error @ OperatorError::NotEverywhere { .. }) if matches!(self.action, Action::Truncate(_)) => {
                return Err(Failure { kind: ErrorKind::Truncate, ..error.into() });
            }
            // The change is permanent, and drivers wait for the agreement of all nodes themselves.
            Err(error @ OperatorError::NotEverywhere { .. }) => {
                warnings.push(coded::text(&error, error.code()));
            }
            // Another statement came first, perhaps at another node. This one is answered as if it had come afterwards.
            Err(error) if is_conflict(&error) => {
                return self.resolve(after)?.map_or(Ok(Outcome::default()), |_| Err(error.into()));
            }
            Err(error) => return Err(error.into()),
        }
        warnings.extend_from_slice(&self.option_warnings);
        Ok(Outcome { change: self.change(), warnings })
    }

    fn change(&self) -> Option<SchemaChange> {
        use SchemaChangeKind::{Created, Dropped, Updated};
        let (kind, target) = match &self.action {
            Action::CreateKeyspace(_) => (Created, SchemaTarget::Keyspace),
            Action::AlterKeyspace(_) => (Updated, SchemaTarget::Keyspace),
            Action::DropKeyspace => (Dropped, SchemaTarget::Keyspace),
            Action::CreateTable(name, _) => (Created, SchemaTarget::Table(name.to_string())),
            Action::AlterTable(name, _) | Action::CreateIndex(name, _) | Action::DropIndex(_, Some(name)) => {
                (Updated, SchemaTarget::Table(name.to_string()))
            }
            Action::AlterType(name, _) => (Updated, SchemaTarget::Type(name.as_str().into())),
            Action::DropTable(name) => (Dropped, SchemaTarget::Table(name.to_string())),
            Action::CreateType(name, _) => (Created, SchemaTarget::Type(name.as_str().into())),
            Action::DropType(name) => (Dropped, SchemaTarget::Type(name.as_str().into())),
            Action::CreateView(new) => (Created, SchemaTarget::Table(new.name.to_string())),
            Action::AlterView(name, ..) => (Updated, SchemaTarget::Table(name.to_string())),
            Action::DropView(name, _) => (Dropped, SchemaTarget::Table(name.to_string())),
            Action::Truncate(_) | Action::DropIndex(_, None) | Action::Idle(_) => return None,
        };
        Some(SchemaChange { kind, keyspace: self.keyspace.to_string(), target })
    }

    /// Whether the statement is about an index or a view that is not there, so that it needs no permission.
    pub fn is_void(&self) -> bool {
        self.is_conditional
            && matches!(
                self.action,
                Action::DropIndex(_, None) | Action::DropView(_, None) | Action::AlterView(_, None, _)
            )
    }

    /// Whether the statement needs `UNMASK` on `resource` as well.
    pub fn can_unmask(&self) -> bool {
        self.can_unmask
    }

    /// The permission that the statement needs on `resource`.
    pub fn permission(&self) -> Permission {
        match self.action {
            Action::CreateKeyspace(_) | Action::CreateTable(..) | Action::CreateType(..) => Permission::Create,
            Action::AlterKeyspace(_)
            | Action::AlterTable(..)
            | Action::AlterType(..)
            | Action::CreateIndex(..)
            | Action::CreateView(_)
            | Action::AlterView(..)
            | Action::DropView(..)
            | Action::DropIndex(..) => Permission::Alter,
            Action::DropKeyspace | Action::DropTable(_) | Action::DropType(_) => Permission::Drop,
            Action::Truncate(_) => Permission::Modify,
            Action::Idle(ref idle) => idle.permission,
        }
    }

    /// A resource on which the permission serves too, as in Cassandra: user types belong to the tables of their keyspace.
    /// A refusal still names `resource`, which takes grants in every cluster format.
    pub(crate) fn narrower_resource(&self) -> Option<Resource<&str>> {
        matches!(self.action, Action::AlterType(..) | Action::DropType(_))
            .then(|| Resource::AllTables(self.keyspace.as_str()))
    }

    pub fn resource(&self) -> Resource {
        let keyspace = self.keyspace.to_string();
        match &self.action {
            Action::Idle(idle) => idle.resource.clone(),
            Action::CreateKeyspace(_) => Resource::AllKeyspaces,
            Action::AlterKeyspace(_)
            | Action::DropKeyspace
            | Action::CreateTable(..)
            | Action::CreateType(..)
            | Action::AlterType(..)
            | Action::DropIndex(_, None)
            | Action::AlterView(_, None, _)
            | Action::DropView(_, None)
            | Action::DropType(_) => Resource::Keyspace(keyspace),
            Action::AlterTable(table, _)
            | Action::Truncate(table)
            | Action::CreateIndex(table, _)
            | Action::CreateView(super::views::NewView { table, .. })
            | Action::AlterView(_, Some(table), _)
            | Action::DropView(_, Some(table))
            | Action::DropIndex(_, Some(table)) => Resource::Table { keyspace, table: table.to_string() },
            Action::DropTable(table) => Resource::Table { keyspace, table: table.to_string() },
        }
    }

    /// The statement's use of data for the audit, with its tables and its text; None if it is about no table's rows.
    pub(crate) fn data_use(&self) -> Option<(Use, Resource, String)> {
        let with_level = |level| format!("{} WITH audit = '{level}'", self.summary());
        let access = match &self.action {
            Action::CreateTable(name, new) => {
                let table = Resource::Table { keyspace: self.keyspace.to_string(), table: name.to_string() };
                return Some((Use::Audit { needs_superuser: false }, table, with_level(new.options.audit()?)));
            }
            Action::AlterTable(_, Alteration::Options(options, _)) if let Some(level) = options.audit() => {
                return Some((Use::setting(level), self.resource(), with_level(level)));
            }
            Action::DropKeyspace | Action::DropTable(_) => Use::Drop,
            Action::AlterTable(..)
            | Action::Truncate(_)
            | Action::CreateIndex(..)
            | Action::DropIndex(_, Some(_))
            | Action::CreateView(_)
            | Action::AlterView(_, Some(_), _)
            | Action::DropView(_, Some(_)) => Use::Schema,
            Action::CreateKeyspace(_)
            | Action::AlterKeyspace(_)
            | Action::CreateType(..)
            | Action::AlterType(..)
            | Action::DropType(_)
            | Action::DropIndex(_, None)
            | Action::AlterView(_, None, _)
            | Action::DropView(_, None)
            | Action::Idle(_) => return None,
        };
        Some((access, self.resource(), self.summary()))
    }

    /// The statement up to the name that it is about, such as `DROP TABLE shop.orders`.
    pub fn summary(&self) -> String {
        let keyspace = &self.keyspace;
        match &self.action {
            Action::Idle(idle) => idle.summary.clone(),
            Action::CreateKeyspace(_) => format!("CREATE KEYSPACE {keyspace}"),
            Action::AlterKeyspace(_) => format!("ALTER KEYSPACE {keyspace}"),
            Action::DropKeyspace => format!("DROP KEYSPACE {keyspace}"),
            Action::CreateTable(name, _) => format!("CREATE TABLE {keyspace}.{name}"),
            Action::AlterTable(name, _) => format!("ALTER TABLE {keyspace}.{name}"),
            Action::DropTable(name) => format!("DROP TABLE {keyspace}.{name}"),
            Action::Truncate(name) => format!("TRUNCATE TABLE {keyspace}.{name}"),
            Action::CreateType(name, _) => format!("CREATE TYPE {keyspace}.{name:.64}", name = name.as_str()),
            Action::AlterType(name, _) => format!("ALTER TYPE {keyspace}.{name:.64}", name = name.as_str()),
            Action::CreateIndex(table, _) => format!("CREATE INDEX ON {keyspace}.{table}"),
            Action::DropIndex(name, _) => format!("DROP INDEX {keyspace}.{name:.64}", name = name.as_str()),
            Action::CreateView(new) => format!("CREATE MATERIALIZED VIEW {keyspace}.{}", new.name),
            Action::AlterView(name, ..) => format!("ALTER MATERIALIZED VIEW {keyspace}.{name}"),
            Action::DropView(name, _) => format!("DROP MATERIALIZED VIEW {keyspace}.{name}"),
            Action::DropType(name) => format!("DROP TYPE {keyspace}.{name:.64}", name = name.as_str()),
        }
    }
}

impl From<Reason> for Failure {
    fn from(reason: Reason) -> Failure {
        let refusal = Refusal::from(reason);
        Failure { kind: refusal.kind(), text: refusal.to_string(), code: refusal.code() }
    }
}

/// Whether the catalog has refused a command for what the schema has or lacks.
fn is_conflict(error: &OperatorError) -> bool {
    matches!(
        error,
        OperatorError::KeyspaceExists { .. }
            | OperatorError::TableExists { .. }
            | OperatorError::UnknownKeyspace { .. }
            | OperatorError::UnknownTable { .. }
            | OperatorError::Conflict { .. }
    )
}

fn count(nodes: usize) -> u32 {
    u32::try_from(nodes).unwrap_or(u32::MAX)
}

impl From<OperatorError> for Failure {
    fn from(error: OperatorError) -> Failure {
        let kind = match &error {
            OperatorError::KeyspaceExists { keyspace } => {
                ErrorKind::AlreadyExists { keyspace: keyspace.clone(), table: String::new() }
            }
            OperatorError::TableExists { keyspace, table } => {
                ErrorKind::AlreadyExists { keyspace: keyspace.clone(), table: table.clone() }
            }
            OperatorError::Setting { .. } | OperatorError::PlanConflict { .. } | OperatorError::MovesData { .. } => {
                ErrorKind::Configuration
            }
            OperatorError::WaitingForRing { .. } => ErrorKind::Bootstrapping,
            &OperatorError::NoRingMajority { need, answered, may_have_changed: false }
            | &OperatorError::Absent(Absent { need, reached: answered, .. })
            | &OperatorError::NoSchemaMajority { need, answered } => ErrorKind::Unavailable {
                consistency: Consistency::Quorum,
                required: count(need),
                alive: count(answered),
            },
            OperatorError::NoRingMajority { may_have_changed: true, .. }
            | OperatorError::DiskRefuses { may_have_changed: true, .. }
            | OperatorError::NotEverywhere { .. }
            | OperatorError::TimedOut
            | OperatorError::Lost => {
                let replicas = ReplicaCount { consistency: Consistency::One, received: 0, required: 1 };
                ErrorKind::WriteTimeout { replicas, write: WriteKind::Simple }
            }
            // Nothing has changed, and drivers ask another node.
            OperatorError::Overloaded(_)
            | OperatorError::RingContested
            | OperatorError::ClockLease
            | OperatorError::DiskRefuses { may_have_changed: false, .. }
            | OperatorError::ShuttingDown => ErrorKind::Overloaded,
            OperatorError::Internal { .. } | OperatorError::Damaged => ErrorKind::Server,
            _ => ErrorKind::Invalid,
        };
        let text = match &error {
            OperatorError::Conflict { why, next } | OperatorError::PlanConflict { why, next } => {
                format!("{why}; {next}")
            }
            OperatorError::NoSchemaMajority { .. } => format!("{error}; {}", OperatorError::WITHOUT_MAJORITY),
            OperatorError::Absent(absent) => format!("{absent}; {}", absent.next()),
            OperatorError::TimedOut => format!("{error}; whether the statement takes effect is unknown"),
            _ => error.to_string(),
        };
        Failure { kind, text, code: error.code() }
    }
}
