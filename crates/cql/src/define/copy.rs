//! `CREATE TABLE .. LIKE`, as the `CREATE TABLE` that `DESCRIBE` prints of its source. So the copy has the columns, masks and
//! options, and nothing of the source's past. Pure.

use super::{Plan, impossible, prepare::keyspace_of};
use crate::{
    definitions::Source,
    describe::table_like,
    refusal::Refusal,
    scope::Scope,
    syntax::{CopyTable, CreateTable, Statement},
};
use kula_values::UserType;

pub(super) fn prepare(copy: &CopyTable, scope: Scope) -> Result<Plan, Refusal> {
    let (source, keyspace) = (scope.table(&copy.source)?, keyspace_of(&copy.name, scope)?);
    let refused = |problem: String| Err(Refusal::at(copy.source.name.at, impossible(problem)));
    let Source::Rows(stored) = &source.source else {
        return refused(format!(
            "{} is a view, a system table, a bucket or a typed table, which LIKE does not copy",
            source.name
        ));
    };
    let fields =
        |user: &UserType| Vec::from_iter(user.fields.iter().map(|field| format!("{} {}", field.name, field.ty)));
    if let Some(target) = scope.definitions.keyspace(keyspace.as_str()) {
        for user in source.columns.iter().flat_map(|column| column.ty.user_types()) {
            if target.types.get(user.name.as_str()).is_none_or(|own| fields(own) != fields(user)) {
                return refused(format!("keyspace {keyspace} needs a type {} with the same fields", user.name));
            }
        }
    }
    let mut create = CreateTable { if_not_exists: copy.if_not_exists, ..table_like(copy.name.clone(), source, stored) };
    create.options.retain(|own| copy.options.iter().all(|given| given.name.text != own.name.text));
    create.options.extend(copy.options.iter().cloned());
    let plan = super::prepare(&Statement::CreateTable(create), scope);
    let Some(plan) = plan else { unreachable!("CREATE TABLE is about the schema") };
    let has_counters = source.columns.iter().any(|column| column.ty.is_counter());
    let option_warnings = super::prepare::warnings_of(&copy.options, has_counters);
    Ok(Plan { option_warnings, source: Some(source.clone()), ..plan? })
}
