//! Each statement's use of users' data (`docs/reference/audit-lines.md`). The matches list every plan, so a new one does not
//! compile until it has its line here.

use super::{
    caller::resource_of,
    statement::{Plan, Statement},
    timing,
};
use crate::{definitions::Source, modify};
use kula_access::{AccessError, Principal, Resource};
use kula_access_log::{AccessLog, Client, Use, is_on, limits::STATEMENT_CHARS_MAX};
use std::slice;

/// Records a permitted statement, if it is audited. After an error it must not run.
pub(super) fn record(log: &AccessLog, client: Client<'_>, statement: &Statement) -> Result<(), AccessError> {
    match &statement.plan {
        Plan::Select(_) | Plan::Modify(_) if !is_on(statement.highest_audit, client.role) => Ok(()),
        // These tables describe the cluster, and hold no value of a user.
        Plan::Select(plan) if matches!(plan.table.source, Source::Virtual) => Ok(()),
        Plan::Select(plan) => log.record(client, Use::Read, &[resource_of(&plan.table)], || text(statement)).map(drop),
        Plan::Modify(plan) => log.record(client, use_of([plan]), &tables_of([plan]), || text(statement)).map(drop),
        Plan::Define(plan) => {
            let Some((access, tables, summary)) = plan.data_use() else { return Ok(()) };
            log.record(client, access, slice::from_ref(&tables.borrowed()), || summary).map(drop)
        }
        // `AccessLog::record_role_change` records a change of a role's audit, once its permission is known.
        Plan::Roles(_) | Plan::Describe(_) | Plan::Use(_) | Plan::Nothing => Ok(()),
    }
}

/// As `record`, for the statements of a driver's batch. Its line has each text once.
pub(super) fn record_batch<'a>(
    log: &AccessLog,
    client: Client<'_>,
    statements: impl Iterator<Item = &'a Statement> + Clone,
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
    log.record(client, use_of(plans()), &tables_of(plans()), texts).map(drop)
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
