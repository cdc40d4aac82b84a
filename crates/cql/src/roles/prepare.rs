//! From the tree of a statement about roles to its plan: all checks that need neither roles nor schema.

use super::{Idle, Listing, Plan};
use crate::{
    refusal::{Reason, Refusal},
    syntax::{self, ConstantKind, Keyword, Name, OptionEntry, OptionValue, RoleCommand, RoleOption, TableOption},
};
use kula_access::{
    AccessError, Change, Limit, Password, Permission, Permissions, Privilege, Resource, RoleName, RoleOptions,
};

/// `keyspace` is the one in use.
pub fn prepare(command: &RoleCommand, keyspace: Option<&str>) -> Result<Plan, Refusal> {
    if let RoleCommand::Grant { privilege, role } | RoleCommand::Revoke { privilege, role } = command
        && let syntax::Privilege::Permissions { on: syntax::Resource::Other, .. } = privilege
    {
        return Ok(Plan::Idle(Idle::on_functions(name(role)?)));
    }
    let plan = plan(command, keyspace)?;
    let Plan::Change { change, is_conditional } = &plan else { return Ok(plan) };
    let has_options = matches!(command, RoleCommand::Alter { options, .. } if !options.expose().is_empty());
    Ok(Idle::of(change, *is_conditional, has_options)?.map_or(plan, Plan::Idle))
}

fn plan(command: &RoleCommand, keyspace: Option<&str>) -> Result<Plan, Refusal> {
    let change = |change, is_conditional| Plan::Change { change, is_conditional };
    Ok(match command {
        RoleCommand::Create { role, if_not_exists, options } => {
            change(Change::Create { role: name(role)?, options: role_options(options.expose())? }, *if_not_exists)
        }
        RoleCommand::Alter { role, if_exists, options } => {
            change(Change::Alter { role: name(role)?, options: role_options(options.expose())? }, *if_exists)
        }
        RoleCommand::Drop { role, if_exists } => change(Change::Drop { role: name(role)? }, *if_exists),
        RoleCommand::Grant { privilege, role } => {
            change(Change::Grant { privilege: self::privilege(privilege, keyspace)?, role: name(role)? }, false)
        }
        RoleCommand::Revoke { privilege, role } => {
            change(Change::Revoke { privilege: self::privilege(privilege, keyspace)?, role: name(role)? }, false)
        }
        RoleCommand::ListRoles { of, is_recursive } => {
            Plan::List(Listing::Roles { of: of.as_ref().map(name).transpose()?, is_recursive: *is_recursive })
        }
        RoleCommand::ListUsers => Plan::List(Listing::Users),
        RoleCommand::ListSuperusers => return Err(Reason::NotThere { feature: "lists of superusers" }.into()),
        RoleCommand::ListPermissions { permissions, on, of, is_recursive } => Plan::List(Listing::Permissions {
            permissions: self::permissions(permissions, &Resource::Everything)?,
            on: on.as_ref().map(|on| resource(on, keyspace)).transpose()?,
            of: of.as_ref().map(name).transpose()?,
            is_recursive: *is_recursive,
        }),
    })
}

fn name(role: &Name) -> Result<RoleName, Refusal> {
    role.text.parse().map_err(|error| Refusal::at(role.at, invalid(error)))
}

fn invalid(error: AccessError) -> Reason {
    Reason::Definition { problem: error.to_string() }
}

fn role_options(options: &[RoleOption]) -> Result<RoleOptions, Refusal> {
    let mut all = RoleOptions::default();
    for option in options {
        let (at, outcome) = match option {
            RoleOption::Named(option) => (option.name.at, set_option(&mut all, option)),
            RoleOption::HashedPassword(option) => (option.name.at, set_hash(&mut all, option)),
            RoleOption::Access(at) => {
                (*at, Err(Reason::NotThere { feature: "roles for some data centres or networks" }))
            }
        };
        outcome.map_err(|reason| Refusal::at(at, reason))?;
    }
    Ok(all)
}

fn set_hash(all: &mut RoleOptions, TableOption { name, value }: &TableOption) -> Result<(), Reason> {
    let form = |problem: &str| Err(Reason::OptionForm { problem: problem.into() });
    match (&*name.text, value) {
        _ if all.password.is_some() => form("option password stands twice"),
        ("password", OptionValue::Constant(value, _)) if value.kind == ConstantKind::String => {
            all.password = Some(Some(Password::hashed(&value.text).map_err(invalid)?));
            Ok(())
        }
        _ => form("HASHED stands before PASSWORD = 'text'"),
    }
}

fn set_option(all: &mut RoleOptions, TableOption { name, value }: &TableOption) -> Result<(), Reason> {
    let is_repeated = match (&*name.text, value) {
        (name @ ("login" | "superuser"), OptionValue::Constant(value, _)) if value.kind == ConstantKind::Boolean => {
            let flag = if name == "login" { &mut all.login } else { &mut all.superuser };
            flag.replace(value.text.eq_ignore_ascii_case("true")).is_some()
        }
        ("password", OptionValue::Constant(value, _)) if value.kind == ConstantKind::String => {
            all.password.replace(Some(Password::new(value.text.as_bytes()).map_err(invalid)?)).is_some()
        }
        ("options", OptionValue::Map(entries, _)) => {
            let (levels, limits): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.key.text == "audit");
            let wrong = |_| Reason::rule("audit", "is 'none', 'writes' or 'all'");
            let audit = levels.last().map(|entry| entry.value.text.parse().map_err(wrong)).transpose()?;
            let limits = limits.into_iter().map(limit).collect::<Result<_, _>>()?;
            std::mem::replace(&mut all.audit, audit).is_some() || !std::mem::replace(&mut all.limits, limits).is_empty()
        }
        _ => {
            let problem =
                "the options of a role are PASSWORD = 'text', LOGIN and SUPERUSER = true or false, and OPTIONS = {..}";
            return Err(Reason::OptionForm { problem: problem.into() });
        }
    };
    if is_repeated { Err(Reason::OptionForm { problem: format!("option {} stands twice", name.text) }) } else { Ok(()) }
}

fn limit(OptionEntry { key, value, .. }: &OptionEntry) -> Result<(Limit, u64), Reason> {
    let max = value.text.parse().map_err(|_| Reason::rule("a limit", "is a whole number, and 0 for none"))?;
    Ok((key.text.parse().map_err(invalid)?, max))
}

fn privilege(privilege: &syntax::Privilege, keyspace: Option<&str>) -> Result<Privilege, Refusal> {
    match privilege {
        syntax::Privilege::Role(role) => name(role).map(Privilege::Role),
        syntax::Privilege::Permissions { permissions, on } => {
            let on = resource(on, keyspace)?;
            Ok(Privilege::Permissions { permissions: self::permissions(permissions, &on)?, on })
        }
    }
}

/// No word stands for all permissions that apply to the resource.
fn permissions(words: &[Keyword], on: &Resource) -> Result<Permissions, Refusal> {
    if words.is_empty() {
        return Ok(on.applicable());
    }
    let permissions: Result<Permissions, _> = words.iter().map(|word| word.text().parse::<Permission>()).collect();
    permissions.map_err(|_| Reason::NotThere { feature: "permissions for functions" }.into())
}

fn resource(resource: &syntax::Resource, in_use: Option<&str>) -> Result<Resource, Refusal> {
    Ok(match resource {
        syntax::Resource::AllKeyspaces => Resource::AllKeyspaces,
        syntax::Resource::Keyspace(keyspace) => Resource::Keyspace(keyspace.text.to_string()),
        syntax::Resource::Table(syntax::QualifiedName { keyspace, name }) => {
            let missing = || Refusal::at(name.at, Reason::NoKeyspace { name: name.text.to_string() });
            let keyspace = keyspace.as_ref().map(|keyspace| &*keyspace.text).or(in_use).ok_or_else(missing)?;
            Resource::Table { keyspace, table: &*name.text }.owned()
        }
        syntax::Resource::AllRoles => Resource::AllRoles,
        syntax::Resource::Role(role) => Resource::Role(role.text.to_string()),
        syntax::Resource::AllTables(keyspace) => Resource::AllTables(keyspace.text.to_string()),
        syntax::Resource::Other => {
            return Err(Reason::NotThere { feature: "permissions on functions and MBeans" }.into());
        }
    })
}
