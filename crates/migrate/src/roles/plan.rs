//! From the rows of a source's `system_auth` to the statements that create its roles in Kula. Pure.

use super::{
    RolesOutcome,
    rights::{Excess, Rights},
    text, texts,
};
use kula_access::{Password, PasswordHash, Permission, RoleName};
use kula_types::Secret;
use serde_json::Value;
use std::collections::BTreeSet;

/// The name and the password of the superuser that every Cassandra begins with.
const DEFAULT: &str = "cassandra";
const HAS_DEFAULT: &str = "has no login and no password, because its password is the default";
/// All that a role may do with data where there is no authorizer.
const OPEN_ACCESS: &str = "CREATE, ALTER, DROP, SELECT, MODIFY, UNMASK, SELECT_MASKED ON ALL KEYSPACES";

/// The user's decisions on the roles that cannot arrive as they are.
#[derive(Debug, Default)]
pub struct RoleChoice {
    /// The roles that get the source's grants and members, whatever login, password and rights they have in the target.
    pub accepted: Vec<String>,
    pub skipped: Vec<String>,
}

/// The rows of `roles`, `role_permissions`, `network_permissions` and `cidr_permissions`.
#[derive(Default)]
pub(super) struct Source {
    pub roles: Vec<Value>,
    pub permissions: Vec<Value>,
    pub datacentres: Vec<Value>,
    pub networks: Vec<Value>,
    /// Whether it has `AllowAllAuthorizer`.
    pub is_open: bool,
}

#[derive(Default)]
pub(super) struct Target {
    pub roles: Vec<Value>,
    pub permissions: Vec<Value>,
    /// `KEYSPACE` and `KEYSPACE/TABLE`.
    pub data: BTreeSet<String>,
    /// The roles that have another password than in the source.
    pub other_passwords: BTreeSet<String>,
}

pub(super) struct Step {
    pub part: Part,
    /// The text for a report, which has no hash.
    pub subject: String,
    pub statement: Secret,
}

pub(super) enum Part {
    Role,
    Membership,
    Grant,
}

/// For each role with a password that both sides have, two statements that change nothing. The password is the same if only the
/// second, with a hash that no role has, gets a warning.
pub(super) fn probes(source: &Source, target: &Target) -> Vec<(String, [Secret; 2])> {
    let shared = source.roles.iter().filter(|row| target.roles.iter().any(|it| it["role"] == row["role"]));
    let probe = |row| {
        let (name, hash) = (text(row, "role"), text(row, "salted_hash"));
        let statement = |hash: &str| {
            format!("CREATE ROLE IF NOT EXISTS {} WITH HASHED PASSWORD = {}", literal(name), literal(hash)).into()
        };
        PasswordHash::parse(hash)
            .is_ok()
            .then(|| (name.into(), [hash, &format!("$2a$04${}", ".".repeat(53))].map(statement)))
    };
    shared.filter_map(probe).collect()
}

/// The grants for those roles of a source without an authorizer that can log in and `need` them.
pub(super) fn open_grants(source: &Source, need: impl Fn(&str) -> bool) -> Vec<String> {
    let rights = Rights::new(&source.roles, &source.permissions);
    let logins =
        source.roles.iter().filter(|row| source.is_open && row["can_login"] == true).map(|row| text(row, "role"));
    let lacking = logins.filter(|name| !rights.is_superuser(name) && need(name));
    lacking.map(|name| format!("GRANT {OPEN_ACCESS} TO {};", literal(name))).collect()
}

/// The statements in their order, and the outcome as far as it is known before them. There are none while a role is undecided.
pub(super) fn of(source: &Source, target: &Target, choice: &RoleChoice) -> (Vec<Step>, RolesOutcome) {
    let (mut steps, mut outcome, mut copied) = (Vec::new(), RolesOutcome::default(), BTreeSet::new());
    let (rights, present) =
        (Rights::new(&source.roles, &source.permissions), Rights::new(&target.roles, &target.permissions));
    let unknown = choice.accepted.iter().chain(&choice.skipped).filter(|name| !rights.has(name));
    outcome.undecided.extend(unknown.map(|name| format!("an option names the role {name}, which the source lacks")));
    for row in source.roles.iter().filter(|row| !choice.skipped.iter().any(|it| row["role"] == *it)) {
        let name = text(row, "role");
        if name == RoleName::OPERATOR {
            let why = "has the name of Kula's built-in superuser; --skip-role operator leaves it out with its grants and members";
            outcome.undecided.push(format!("role {name} {why}"));
            continue;
        }
        copied.insert(name);
        let (login, hash, difference) = login_of(source, row, rights.is_superuser(name));
        let mut stop = |why: String| {
            let options = format!("--accept-role {name} takes it so, and --skip-role {name} leaves it out");
            outcome.undecided.extend(
                (!choice.accepted.iter().any(|it| it == name)).then(|| format!("role {name} {why}; {options}")),
            );
        };
        let is_default = difference.as_deref() == Some(HAS_DEFAULT);
        if let Some(there) = target.roles.iter().find(|it| it["role"] == name) {
            // A superuser gains nothing from the source's default one, which arrives without a login anyway.
            let is_stranger = (there["can_login"] == true) != login
                || (login && (hash.is_none() || target.other_passwords.contains(name)));
            if is_stranger && !(is_default && present.is_superuser(name)) {
                stop("has another login or password in the target, and may be somebody else there".into());
            }
            let strangers = present
                .members(name)
                .filter(|member| !rights.has(member) || choice.skipped.iter().any(|it| it == member));
            let mut surplus =
                Vec::from_iter(strangers.map(|member| format!("REVOKE {} FROM {};", literal(name), literal(member))));
            surplus.extend(present.excess(&rights, name, source.is_open).iter().map(|it| revocation(it, name, target)));
            if !surplus.is_empty() {
                stop(format!(
                    "has more access or members in the target, which these remove: {}",
                    surplus.join(" ").trim_end_matches(';')
                ));
            }
            outcome.existing += 1;
            continue;
        }
        difference.iter().filter(|_| row["can_login"] == true && !is_default).for_each(|why| stop(why.clone()));
        outcome.differences.extend(difference.map(|why| format!("role {name} {why}")));
        let password = hash.map(|hash| format!(" AND HASHED PASSWORD = {}", literal(hash))).unwrap_or_default();
        let options = format!("LOGIN = {login} AND SUPERUSER = {}{password}", row["is_superuser"] == true);
        let statement = format!("CREATE ROLE IF NOT EXISTS {} WITH {options}", literal(name));
        steps.push(Step { part: Part::Role, subject: format!("role {name}"), statement: statement.into() });
    }
    if !outcome.undecided.is_empty() {
        return (Vec::new(), RolesOutcome { undecided: outcome.undecided, ..RolesOutcome::default() });
    }
    let own = target.roles.iter().filter(|row| row["can_login"] == true).map(|row| text(row, "role"));
    let own = own.filter(|name| *name != RoleName::OPERATOR && !rights.has(name));
    outcome.differences.extend(own.map(|name| format!("role {name} is only in the target, and stays as it is")));
    outcome.missing_grants = open_grants(source, |name| {
        copied.contains(name) && !present.has_access_to_data(name) && !choice.accepted.iter().any(|it| it == name)
    });
    let mut grant = |part, what: String, role: &str| {
        let statement = format!("GRANT {what} TO {}", literal(role));
        steps.push(Step { part, subject: statement.clone(), statement: statement.into() });
    };
    for row in source.roles.iter().filter(|row| copied.contains(text(row, "role"))) {
        for parent in texts(row, "member_of").into_iter().filter(|parent| copied.contains(parent)) {
            grant(Part::Membership, literal(parent), text(row, "role"));
        }
    }
    for row in source.permissions.iter().filter(|row| copied.contains(text(row, "role"))) {
        let (role, name, permissions) = (text(row, "role"), text(row, "resource"), texts(row, "permissions"));
        let mut leave_out =
            |what: &str, why| outcome.differences.push(format!("{what} on {name} of role {role} is left out: {why}"));
        match resource_of(name, &copied, target) {
            _ if permissions.is_empty() => {}
            Err(why) => leave_out(&permissions.join(","), why),
            Ok(on) => {
                let (known, others): (Vec<_>, Vec<_>) =
                    permissions.into_iter().partition(|it| it.parse::<Permission>().is_ok());
                others.into_iter().for_each(|other| leave_out(other, "Kula has no such permission"));
                if !known.is_empty() {
                    grant(Part::Grant, format!("{} ON {on}", known.join(", ")), role);
                }
            }
        }
    }
    (steps, outcome)
}

fn revocation(excess: &Excess<'_>, role: &str, target: &Target) -> String {
    let role = literal(role);
    match *excess {
        Excess::Superuser => format!("ALTER ROLE {role} WITH SUPERUSER = false;"),
        Excess::Membership(parent) => format!("REVOKE {} FROM {role};", literal(parent)),
        Excess::Grant(on, permission) => {
            let roles = target.roles.iter().map(|row| text(row, "role")).collect();
            format!(
                "REVOKE {permission} ON {} FROM {role};",
                resource_of(on, &roles, target).unwrap_or_else(|_| on.into())
            )
        }
    }
}

/// Whether the role may log in, its hash, and the reason if either differs from the source.
fn login_of<'a>(source: &Source, row: &'a Value, is_superuser: bool) -> (bool, Option<&'a str>, Option<String>) {
    let (name, login, given) = (text(row, "role"), row["can_login"] == true, row["salted_hash"].as_str());
    let hash = given.map(PasswordHash::parse);
    let is_default = |hash: &PasswordHash| Password::new(DEFAULT.as_bytes()).is_ok_and(|known| hash.matches(&known));
    // A check takes 60 ms, so only the roles that may be the default superuser or a copy of it get one.
    if (name == DEFAULT || is_superuser) && matches!(&hash, Some(Ok(hash)) if is_default(hash)) {
        return (false, None, Some(HAS_DEFAULT.into()));
    }
    let usable = given.filter(|_| matches!(hash, Some(Ok(_))));
    let restrictions = [(&source.datacentres, "dcs", "data centres"), (&source.networks, "cidr_groups", "networks")];
    for (rows, column, places) in restrictions {
        // Cassandra has the role as a resource in these tables: `roles/NAME`.
        let is_own = |key: &str| key == name || key.strip_prefix("roles/") == Some(name);
        let own = rows.iter().filter(|it| is_own(text(it, "role"))).flat_map(|it| texts(it, column));
        let own = Vec::from_iter(own).join(", ");
        if login && !own.is_empty() {
            return (
                false,
                usable,
                Some(format!("has no login, because Kula cannot restrict it to the {places} {own}")),
            );
        }
    }
    let difference = match hash {
        Some(Ok(_)) => None,
        Some(Err(error)) => Some(format!("has no password, because {error}")),
        None => login.then(|| "has no password, because the source shows none".into()),
    };
    (login, usable, difference)
}

/// A resource in the words of CQL, or the reason why it gets no grant.
fn resource_of(name: &str, roles: &BTreeSet<&str>, target: &Target) -> Result<String, &'static str> {
    let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    let data = match name.split_once('/').map_or((name, None), |(kind, rest)| (kind, Some(rest))) {
        ("data", None) => return Ok("ALL KEYSPACES".into()),
        ("roles", None) => return Ok("ALL ROLES".into()),
        ("roles", Some(role)) if roles.contains(role) => return Ok(format!("ROLE {}", literal(role))),
        ("roles", Some(_)) => return Err("that role is not copied"),
        ("data", Some(data)) => data,
        ("functions" | "mbean", _) => return Err("Kula has no user-defined functions and no MBeans"),
        _ => return Err("Kula has no such resource"),
    };
    let (keyspace, table) = data.split_once('/').map_or((data, None), |(keyspace, table)| (keyspace, Some(table)));
    match keyspace {
        "system_traces" => {}
        "system_distributed" if matches!(table, None | Some("*" | "view_build_status")) => {}
        "system" | "system_schema" | "system_virtual_schema" => {
            return Err("in Kula, every role may read that keyspace");
        }
        "system_auth" => return Err("in Kula, a role reads that keyspace with DESCRIBE on ALL ROLES"),
        "system_views" => return Err("in Kula, a role reads that keyspace with the permission MONITOR"),
        _ if keyspace != "system_distributed" && !target.data.contains(keyspace) => {
            return Err("the target lacks it; --roles adds the grant when that keyspace is copied");
        }
        _ if table != Some("*") && !target.data.contains(data) => {
            return Err("the target has no such table; a view needs no grant, because those on its table apply");
        }
        _ => {}
    }
    Ok(match table {
        None => format!("KEYSPACE {}", quoted(keyspace)),
        Some("*") => format!("ALL TABLES IN KEYSPACE {}", quoted(keyspace)),
        Some(table) => format!("TABLE {}.{}", quoted(keyspace), quoted(table)),
    })
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The hashes of `old secret` and of `cassandra`.
    const OLD: &str = "$2a$10$Gpk6AvsosEcy52be2h8BeuLkjq7OMjU0NZQHannoljqRT2xKRCNjm";
    const KNOWN: &str = "$2a$04$abcdefghijklmnopqrstuupECqE3.KFtytTZJFI/DU/4Xz5o6X3TG";

    fn choice(accepted: &[&str], skipped: &[&str]) -> RoleChoice {
        let [accepted, skipped] = [accepted, skipped].map(|names| names.iter().map(|name| name.to_string()).collect());
        RoleChoice { accepted, skipped }
    }

    fn undecided(outcome: &RolesOutcome) -> Vec<&str> {
        outcome.undecided.iter().filter_map(|it| it.split(' ').nth(1)).collect()
    }

    fn role(name: &str, is_superuser: bool, hash: &str) -> Value {
        json!({ "role": name, "can_login": true, "is_superuser": is_superuser, "salted_hash": hash })
    }

    fn planned(source: &Source, target: &Target) -> (Vec<String>, RolesOutcome) {
        chosen(source, target, &RoleChoice::default())
    }

    fn chosen(source: &Source, target: &Target, choice: &RoleChoice) -> (Vec<String>, RolesOutcome) {
        let (steps, outcome) = of(source, target, choice);
        assert!(steps.iter().map(|it| &it.subject).chain(&outcome.differences).all(|it| !it.contains("Gpk6")));
        (steps.into_iter().map(|step| step.statement.expose().replace(OLD, "HASH")).collect(), outcome)
    }

    #[test]
    fn a_known_password_or_a_restriction_ends_the_login_and_needs_the_users_word() {
        let source = Source {
            roles: vec![
                role("cassandra", true, KNOWN),
                role("o'dba", true, OLD),
                role("east", false, OLD),
                role("office", false, OLD),
                role("crypt", false, "$6$salt$hash"),
                role("operator", false, OLD),
                role("there", false, OLD),
            ],
            datacentres: vec![json!({ "role": "roles/east", "dcs": ["e"] }), json!({ "role": "o'dba", "dcs": [] })],
            networks: vec![json!({ "role": "office", "cidr_groups": ["lan"] })],
            ..Source::default()
        };
        let target = Target { roles: vec![json!({ "role": "there" })], ..Target::default() };
        let (statements, outcome) = planned(&source, &target);
        assert_eq!((statements.len(), undecided(&outcome)), (0, vec!["east", "office", "crypt", "operator", "there"]));
        let (statements, outcome) =
            chosen(&source, &target, &choice(&["east", "office", "crypt", "there"], &["operator"]));
        let expected = [
            "'cassandra' WITH LOGIN = false AND SUPERUSER = true",
            "'o''dba' WITH LOGIN = true AND SUPERUSER = true AND HASHED PASSWORD = 'HASH'",
            "'east' WITH LOGIN = false AND SUPERUSER = false AND HASHED PASSWORD = 'HASH'",
            "'office' WITH LOGIN = false AND SUPERUSER = false AND HASHED PASSWORD = 'HASH'",
            "'crypt' WITH LOGIN = true AND SUPERUSER = false",
        ];
        assert_eq!(statements, expected.map(|it| format!("CREATE ROLE IF NOT EXISTS {it}")));
        let listed = Vec::from_iter(outcome.differences.iter().filter_map(|it| it.split(' ').nth(1)));
        assert_eq!((listed, outcome.existing), (vec!["cassandra", "east", "office", "crypt"], 1));
    }

    #[test]
    fn a_superuser_by_membership_keeps_no_known_password() {
        let member = json!({ "role": "ann", "can_login": true, "salted_hash": KNOWN, "member_of": ["team"] });
        let roles = vec![member, json!({ "role": "team", "member_of": ["dba"] }), role("dba", true, OLD)];
        let (statements, _) = planned(&Source { roles, ..Source::default() }, &Target::default());
        assert_eq!(statements[0], "CREATE ROLE IF NOT EXISTS 'ann' WITH LOGIN = false AND SUPERUSER = false");
    }

    #[test]
    fn nobody_gains_the_access_of_a_role_that_only_shares_its_name() {
        let grant =
            |role: &str, resource: &str| json!({ "role": role, "resource": resource, "permissions": ["ALTER"] });
        let parents = ["admin", "writers", "nested", "same", "dba"];
        let mut roles = Vec::from_iter(parents.map(|name| json!({ "role": name, "is_superuser": name == "dba" })));
        let mut present = roles.clone();
        roles.push(json!({ "role": "app", "member_of": parents }));
        (present[0]["is_superuser"], present[2]["member_of"]) = (true.into(), json!(["writers"]));
        let source = Source {
            roles,
            permissions: vec![grant("same", "data"), grant("app", "roles/admin")],
            ..Source::default()
        };
        let permissions = vec![grant("writers", "data"), grant("same", "data"), grant("dba", "roles")];
        let target = Target { roles: present, permissions, ..Target::default() };
        let (statements, outcome) = planned(&source, &target);
        assert_eq!((statements.len(), undecided(&outcome)), (0, vec!["admin", "writers", "nested"]));
        assert!(outcome.undecided[1].contains("REVOKE ALTER ON ALL KEYSPACES FROM 'writers';"), "{outcome:?}");
        let (statements, _) = chosen(&source, &target, &choice(&[], &["admin", "writers", "nested"]));
        assert_eq!(
            statements[1..],
            ["GRANT 'same' TO 'app'", "GRANT 'dba' TO 'app'", "GRANT ALTER ON ALL KEYSPACES TO 'same'"]
        );
    }

    #[test]
    fn a_role_of_the_target_gains_nothing_unless_it_is_the_sources_own() {
        let dba = json!({ "role": "dba", "is_superuser": true });
        let (group, login) = (json!({ "role": "support", "member_of": ["dba"] }), role("support", false, OLD));
        let member = json!({ "role": "bob", "can_login": true, "member_of": ["support"] });
        for (own, there, has_other_password, is_same) in [
            (&group, vec![login.clone()], false, false),
            (&group, vec![json!({ "role": "support" }), member], false, false),
            (&group, vec![json!({ "role": "support" })], false, true),
            (&login, vec![json!({ "role": "support" })], false, false),
            (&login, vec![login.clone()], true, false),
            (&login, vec![login.clone()], false, true),
        ] {
            let source = Source { roles: vec![dba.clone(), own.clone()], ..Source::default() };
            let other_passwords = has_other_password.then(|| "support".to_owned()).into_iter().collect();
            let (statements, outcome) =
                planned(&source, &Target { roles: there.clone(), other_passwords, ..Target::default() });
            assert_eq!((outcome.undecided.is_empty(), !statements.is_empty()), (is_same, is_same), "{own} {there:?}");
        }
    }

    #[test]
    fn the_logins_of_a_source_without_an_authorizer_need_grants_until_they_have_some() {
        let roles = vec![role("app", false, OLD), role("dba", true, OLD), json!({ "role": "group" })];
        let source = Source { roles: roles.clone(), is_open: true, ..Source::default() };
        assert_eq!(planned(&source, &Target::default()).1.missing_grants, [format!("GRANT {OPEN_ACCESS} TO 'app';")]);
        let permissions = vec![json!({ "role": "app", "resource": "data/shop", "permissions": ["SELECT"] })];
        let (_, outcome) = planned(&source, &Target { roles, permissions, ..Target::default() });
        assert_eq!((outcome.missing_grants.len(), outcome.undecided.len()), (0, 0));
    }

    #[test]
    fn only_a_grant_in_a_missing_keyspace_waits_for_its_copy() {
        let target = Target { data: ["shop".into()].into(), ..Target::default() };
        let reason = |name: &str| resource_of(name, &BTreeSet::new(), &target).err().unwrap_or_default();
        assert!(reason("data/other/t").contains("when that keyspace is copied"));
        assert!(reason("data/shop/by_name").contains("a view needs no grant"));
        assert!(reason("data/system/local").contains("every role may read"));
        assert!(reason("data/system_distributed/repair_history").contains("no such table"));
        assert_eq!(reason("data/system_distributed"), "");
    }

    #[test]
    fn a_grant_is_made_on_its_own_resource_or_is_listed() {
        let on = |resource: &str| json!({ "role": "app", "resource": resource, "permissions": ["SELECT"] });
        let made = ["data", "data/Shop", "data/Shop/*", "data/Shop/t", "data/system_traces", "roles/a/b"];
        let left_out = ["data/other", "data/other/*", "data/Shop/u", "data/system_auth", "roles/operator", "functions"];
        let source = Source {
            roles: vec![json!({ "role": "app", "member_of": ["a/b", "operator"] }), json!({ "role": "a/b" })],
            permissions: made.into_iter().chain(left_out).map(on).collect(),
            ..Source::default()
        };
        let data = ["Shop".into(), "Shop/t".into()].into();
        let roles = vec![json!({ "role": "app" }), json!({ "role": "a/b" })];
        let (statements, outcome) = planned(&source, &Target { roles, data, ..Target::default() });
        let expected = [
            "'a/b'",
            "SELECT ON ALL KEYSPACES",
            "SELECT ON KEYSPACE \"Shop\"",
            "SELECT ON ALL TABLES IN KEYSPACE \"Shop\"",
            "SELECT ON TABLE \"Shop\".\"t\"",
            "SELECT ON KEYSPACE \"system_traces\"",
            "SELECT ON ROLE 'a/b'",
        ];
        assert_eq!(statements, expected.map(|it| format!("GRANT {it} TO 'app'")));
        assert_eq!(Vec::from_iter(outcome.differences.iter().filter_map(|it| it.split(' ').nth(2))), left_out);
    }
}
