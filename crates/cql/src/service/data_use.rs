//! Each statement's use of users' data (`docs/reference/audit-lines.md`). The matches list every plan, so a new one does not
//! compile until it has its line here.

use super::{
    caller::resource_of,
    statement::{Plan, Statement},
    timing,
};
use crate::{
    definitions::Source,
    modify,
    protocol::{ErrorKind, ErrorMessage},
    syntax,
};
use kula_access::{AccessError, Principal, Resource};
use kula_access_log::{AccessLog, Applied, Attempt, Client, Receipt, Use, is_on, limits::STATEMENT_CHARS_MAX};
use std::{collections::BTreeSet, slice};

/// Records a permitted statement, if it is audited. After an error it must not run.
pub(super) fn record(
    log: &AccessLog,
    client: Client<'_>,
    statement: &Statement,
    receipt: &Receipt,
) -> Result<(), AccessError> {
    let recorded = match &statement.plan {
        Plan::Select(_) | Plan::Modify(_) if !is_on(statement.highest_audit, client.role) => return Ok(()),
        // These tables describe the cluster, and hold no value of a user.
        Plan::Select(plan) if matches!(plan.table.source, Source::Virtual) => None,
        Plan::Select(plan) => log.record(client, Use::Read, &[resource_of(&plan.table)], || text(statement))?,
        Plan::Modify(plan) => log.record(client, use_of([plan]), &tables_of([plan]), || text(statement))?,
        Plan::Define(plan) => {
            let Some((access, tables, summary)) = plan.data_use() else { return Ok(()) };
            log.record(client, access, slice::from_ref(&tables.borrowed()), || summary)?
        }
        // `AccessLog::record_role_change` records a change of a role's audit, once its permission is known.
        Plan::Roles(_) | Plan::Describe(_) | Plan::Use(_) | Plan::Nothing => None,
    };
    receipt.keep(recorded);
    Ok(())
}

/// As `record`, for the statements of a driver's batch. Its line has each text once.
pub(super) fn record_batch<'a>(
    log: &AccessLog,
    client: Client<'_>,
    statements: impl Iterator<Item = &'a Statement> + Clone,
    receipt: &Receipt,
) -> Result<(), AccessError> {
    if !is_on(statements.clone().map(|statement| statement.highest_audit).max().unwrap_or_default(), client.role) {
        return Ok(());
    }
    let plans = || statements.clone().filter_map(Statement::modification);
    let texts = || {
        let (mut distinct, mut bytes) = (Vec::new(), 0);
        for statement in statements.clone() {
            if bytes <= STATEMENT_CHARS_MAX && !distinct.contains(&text(statement)) {
                bytes += text(statement).len();
                distinct.push(text(statement));
            }
        }
        format!("BATCH {}", distinct.join("; "))
    };
    receipt.keep(log.record(client, use_of(plans()), &tables_of(plans()), texts)?);
    Ok(())
}

/// The statements of a request that was refused before it had a line.
#[derive(Default)]
pub(super) struct Refused {
    access: Option<Use>,
    tables: BTreeSet<Resource>,
    /// The text of the first statement.
    statement: Option<String>,
}

impl Refused {
    pub fn named(statement: &str) -> Refused {
        Refused { statement: Some(statement.into()), ..Refused::default() }
    }

    pub fn add(&mut self, statement: &Statement) {
        match &statement.plan {
            Plan::Select(plan) if matches!(plan.table.source, Source::Virtual) => self.note(None, [], text(statement)),
            Plan::Select(plan) => self.note(Some(Use::Read), [resource_of(&plan.table).owned()], text(statement)),
            Plan::Modify(plan) => {
                self.note(Some(use_of([plan])), plan.tables().map(|table| resource_of(table).owned()), text(statement))
            }
            Plan::Define(plan) => match plan.data_use() {
                Some((access, tables, summary)) => self.note(Some(access), [tables], &summary),
                None => self.note(None, [], &plan.summary()),
            },
            Plan::Roles(_) => self.note(None, [], "a statement about roles"),
            Plan::Describe(_) | Plan::Use(_) | Plan::Nothing => {}
        }
    }

    /// Adds a statement without a plan. Its line has no text, because a word that names no column may be a value.
    pub fn add_text(&mut self, text: &str, keyspace: Option<&str>) {
        let Ok(parsed) = syntax::parse(text) else { return };
        let table = |name: &syntax::QualifiedName<'_>| {
            let keyspace = name.keyspace.as_ref().map(|keyspace| &*keyspace.text).or(keyspace)?;
            Some(Resource::Table { keyspace: keyspace.to_owned(), table: String::from(&*name.name.text) })
        };
        match &parsed.statement {
            syntax::Statement::Select(select) => self.note(Some(Use::Read), table(&select.table), "an invalid SELECT"),
            syntax::Statement::Modification(one) => self.note(Some(Use::Write), table(one.table()), "an invalid write"),
            syntax::Statement::Batch(batch) => {
                self.note(Some(Use::Write), batch.statements.iter().filter_map(|one| table(one.table())), "BATCH")
            }
            _ => {}
        }
    }

    fn note(&mut self, access: Option<Use>, tables: impl IntoIterator<Item = Resource>, statement: &str) {
        self.access = match (self.access, access) {
            (Some(one), Some(other)) if one != other => Some(Use::ReadWrite),
            (one, other) => one.or(other),
        };
        self.tables.extend(tables);
        self.statement.get_or_insert_with(|| statement.into());
    }

    pub fn record(&self, log: &AccessLog, client: Client<'_>, error: &ErrorMessage) {
        let tables = Vec::from_iter(self.tables.iter().map(Resource::borrowed));
        let statement = self.statement.as_deref().unwrap_or("another statement");
        log.record_refusal(client, &Attempt { access: self.access, tables: &tables, statement }, code_of(error));
    }
}

/// The code near the end of an error's text. The audit gets nothing else of that text, which may quote a value.
pub(super) fn code_of(error: &ErrorMessage) -> Option<&str> {
    let code = |(at, _)| error.text.get(at + 1..at + 7)?.strip_suffix(')');
    error.text.rmatch_indices("(K").filter_map(code).find(|code: &&str| code[1..].bytes().all(|it| it.is_ascii_digit()))
}

/// Whether a statement that ended so may have changed something.
pub(super) fn applied_of(error: &ErrorMessage) -> Applied {
    match error.kind {
        ErrorKind::WriteTimeout { .. }
        | ErrorKind::WriteFailure { .. }
        | ErrorKind::ConditionalUnknown { .. }
        | ErrorKind::Truncate
        | ErrorKind::Server => Applied::Unknown,
        _ => Applied::No,
    }
}

/// Whether the constants of a statement are values whose reads are audited.
pub(super) fn has_audited_values(log: &AccessLog, role: Option<&Principal>, statement: &Statement) -> bool {
    match &statement.plan {
        Plan::Select(plan) => log.covers(role, Use::Read, &[resource_of(&plan.table)]),
        Plan::Modify(plan) => log.covers(role, Use::Read, &tables_of([plan])),
        Plan::Define(_) | Plan::Roles(_) | Plan::Describe(_) | Plan::Use(_) | Plan::Nothing => false,
    }
}

fn use_of<'a>(plans: impl IntoIterator<Item = &'a modify::Plan>) -> Use {
    if plans.into_iter().any(modify::Plan::is_conditional) { Use::ReadWrite } else { Use::Write }
}

fn tables_of<'a>(plans: impl IntoIterator<Item = &'a modify::Plan>) -> Vec<Resource<&'a str>> {
    let mut tables = Vec::from_iter(plans.into_iter().flat_map(modify::Plan::tables).map(resource_of));
    tables.sort_unstable();
    tables.dedup();
    tables
}

fn text(statement: &Statement) -> &str {
    statement.audited.get_or_init(|| timing::without_values_within(&statement.text, STATEMENT_CHARS_MAX).into())
}
