//! From the rows of a source's `system_auth` to the statements that create its roles in Kula. Pure.

use super::{RolesOutcome, rights::Rights, text, texts};
use kula_access::{Password, PasswordHash, Permission, RoleName};
use kula_types::Secret;
use serde_json::Value;
use std::collections::BTreeSet;

/// The name and the password of the superuser that every Cassandra begins with.
const DEFAULT: &str = "cassandra";
/// The reason why nobody becomes a member of a role, or gets a permission on it.
const WIDER: &str = "the target has that role already, with more access than in the source";

/// The rows of `roles`, `role_permissions`, `network_permissions` and `cidr_permissions`.
#[derive(Default)]
pub(super) struct Source {
    pub roles: Vec<Value>,
    pub permissions: Vec<Value>,
    pub datacentres: Vec<Value>,
    pub networks: Vec<Value>,
}

#[derive(Default)]
pub(super) struct Target {
    pub roles: Vec<Value>,
    pub permissions: Vec<Value>,
    /// `KEYSPACE` and `KEYSPACE/TABLE`.
    pub data: BTreeSet<String>,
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

/// The statements in their order, and the outcome as far as it is known before them.
pub(super) fn of(source: &Source, target: &Target) -> (Vec<Step>, RolesOutcome) {
    let (mut steps, mut outcome, mut copied) = (Vec::new(), RolesOutcome::default(), BTreeSet::new());
    let (rights, present) =
        (Rights::new(&source.roles, &source.permissions), Rights::new(&target.roles, &target.permissions));
    for row in &source.roles {
        let name = text(row, "role");
        if name == RoleName::OPERATOR {
            let why = "is Kula's built-in superuser, so it is left out with its grants and members";
            outcome.differences.push(format!("role {name} {why}"));
            continue;
        }
        copied.insert(name);
        if present.has(name) {
            outcome.existing += 1;
            continue;
        }
        let (login, hash, difference) = login_of(source, row, rights.is_superuser(name));
        outcome.differences.extend(difference.map(|why| format!("role {name} {why}")));
        let password = hash.map(|hash| format!(" AND HASHED PASSWORD = {}", literal(hash))).unwrap_or_default();
        let options = format!("LOGIN = {login} AND SUPERUSER = {}{password}", row["is_superuser"] == true);
        let statement = format!("CREATE ROLE IF NOT EXISTS {} WITH {options}", literal(name));
        steps.push(Step { part: Part::Role, subject: format!("role {name}"), statement: statement.into() });
    }
    let mut grant = |part, what: String, role: &str| {
        let statement = format!("GRANT {what} TO {}", literal(role));
        steps.push(Step { part, subject: statement.clone(), statement: statement.into() });
    };
    let wider = BTreeSet::from_iter(copied.iter().copied().filter(|name| present.exceeds(&rights, name)));
    for row in source.roles.iter().filter(|row| copied.contains(text(row, "role"))) {
        for parent in texts(row, "member_of").into_iter().filter(|parent| copied.contains(parent)) {
            let role = text(row, "role");
            if wider.contains(parent) {
                outcome.differences.push(format!("membership in {parent} of role {role} is left out: {WIDER}"));
            } else {
                grant(Part::Membership, literal(parent), role);
            }
        }
    }
    for row in source.permissions.iter().filter(|row| copied.contains(text(row, "role"))) {
        let (role, name, permissions) = (text(row, "role"), text(row, "resource"), texts(row, "permissions"));
        let mut leave_out =
            |what: &str, why| outcome.differences.push(format!("{what} on {name} of role {role} is left out: {why}"));
        match resource_of(name, &copied, target) {
            _ if permissions.is_empty() => {}
            _ if name.strip_prefix("roles/").is_some_and(|on| wider.contains(on)) => {
                leave_out(&permissions.join(","), WIDER)
            }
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

/// Whether the role may log in, its hash, and the reason if either differs from the source.
fn login_of<'a>(source: &Source, row: &'a Value, is_superuser: bool) -> (bool, Option<&'a str>, Option<String>) {
    let (name, login, given) = (text(row, "role"), row["can_login"] == true, row["salted_hash"].as_str());
    let hash = given.map(PasswordHash::of_bcrypt);
    let is_default = |hash: &PasswordHash| Password::new(DEFAULT.as_bytes()).is_ok_and(|known| hash.matches(&known));
    // A check takes 60 ms, so only the roles that may be the default superuser or a copy of it get one.
    if (name == DEFAULT || is_superuser) && matches!(&hash, Some(Ok(hash)) if is_default(hash)) {
        return (false, None, Some("has no login and no password, because its password is the default".into()));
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

    fn role(name: &str, is_superuser: bool, hash: &str) -> Value {
        json!({ "role": name, "can_login": true, "is_superuser": is_superuser, "salted_hash": hash })
    }

    fn planned(source: &Source, target: &Target) -> (Vec<String>, RolesOutcome) {
        let (steps, outcome) = of(source, target);
        assert!(steps.iter().map(|it| &it.subject).chain(&outcome.differences).all(|it| !it.contains("Gpk6")));
        (steps.into_iter().map(|step| step.statement.expose().replace(OLD, "HASH")).collect(), outcome)
    }

    #[test]
    fn a_known_password_or_a_restriction_ends_the_login_and_is_listed() {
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
        let (statements, outcome) =
            planned(&source, &Target { roles: vec![json!({ "role": "there" })], ..Target::default() });
        let expected = [
            "'cassandra' WITH LOGIN = false AND SUPERUSER = true",
            "'o''dba' WITH LOGIN = true AND SUPERUSER = true AND HASHED PASSWORD = 'HASH'",
            "'east' WITH LOGIN = false AND SUPERUSER = false AND HASHED PASSWORD = 'HASH'",
            "'office' WITH LOGIN = false AND SUPERUSER = false AND HASHED PASSWORD = 'HASH'",
            "'crypt' WITH LOGIN = true AND SUPERUSER = false",
        ];
        assert_eq!(statements, expected.map(|it| format!("CREATE ROLE IF NOT EXISTS {it}")));
        let listed = Vec::from_iter(outcome.differences.iter().filter_map(|it| it.split(' ').nth(1)));
        assert_eq!((listed, outcome.existing), (vec!["cassandra", "east", "office", "crypt", "operator"], 1));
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
        let (statements, outcome) = planned(&source, &Target { roles: present, permissions, data: BTreeSet::new() });
        assert_eq!(
            statements[1..],
            ["GRANT 'same' TO 'app'", "GRANT 'dba' TO 'app'", "GRANT ALTER ON ALL KEYSPACES TO 'same'"]
        );
        let listed = Vec::from_iter(outcome.differences.iter().filter_map(|it| it.split(' ').nth(2)));
        assert_eq!(listed, ["admin", "writers", "nested", "roles/admin"]);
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
        let (statements, outcome) = planned(&source, &Target { roles, permissions: Vec::new(), data });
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
