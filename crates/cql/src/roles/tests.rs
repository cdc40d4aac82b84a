//! Statements about roles as changes, and their mistakes.

use super::{Plan, prepare};
use crate::syntax::{Statement, parse};

/// The change as the audit shows it, or the text of the error.
fn planned(text: &str) -> String {
    let parsed = match parse(text) {
        Ok(parsed) => parsed,
        Err(error) => return error.to_string(),
    };
    let Statement::Role(statement) = &parsed.statement else { panic!("{text}") };
    match prepare(&statement.command, Some("shop")) {
        Ok(Plan::Change { change, is_conditional }) => format!("{change}{}", if is_conditional { " if" } else { "" }),
        Ok(Plan::List(listing)) => format!("{listing:?}"),
        Ok(Plan::Idle(idle)) => format!("idle: {}", idle.command),
        Err(refusal) => refusal.message(text),
    }
}

#[test]
fn a_statement_becomes_the_change_that_it_says() {
    for (text, change) in [
        (
            "CREATE ROLE IF NOT EXISTS Ann WITH PASSWORD = 'x' AND LOGIN = TRUE",
            "CREATE ROLE ann login=true password=new if",
        ),
        ("CREATE USER 'Ann' WITH PASSWORD 'x' NOSUPERUSER", "CREATE ROLE Ann login=true superuser=false password=new"),
        ("CREATE ROLE staff WITH ACCESS TO ALL DATACENTERS", "CREATE ROLE staff"),
        ("ALTER USER ann SUPERUSER", "ALTER ROLE ann superuser=true"),
        ("ALTER ROLE ann WITH OPTIONS = {'in_flight': 8}", "ALTER ROLE ann in_flight=8"),
        ("ALTER ROLE ann WITH ACCESS FROM ALL CIDRS", "idle: ALTER ROLE ann"),
        ("ALTER ROLE ann", "ALTER ROLE ann"),
        ("GRANT SELECT ON system.size_estimates TO ann", "idle: GRANT SELECT ON table system.size_estimates TO ann"),
        ("REVOKE SELECT ON KEYSPACE system_schema FROM ann", "idle: REVOKE SELECT ON keyspace system_schema FROM ann"),
        ("GRANT SELECT ON KEYSPACE system_traces TO ann", "GRANT SELECT ON keyspace system_traces TO ann"),
        ("GRANT SELECT ON system.nothing TO ann", "GRANT SELECT ON table system.nothing TO ann"),
        ("GRANT SELECT ON ALL TABLES IN KEYSPACE shop TO ann", "GRANT SELECT ON all tables in shop TO ann"),
        ("REVOKE ALL ON ALL MBEANS FROM ann", "idle: GRANT or REVOKE ON functions or MBeans for ann"),
        ("CREATE ROLE 'x superuser=true'", "CREATE ROLE 'x superuser=true'"),
        ("GRANT 'müller' TO 'o''hara'", r"GRANT 'müller' TO 'o'\''hara'"),
        ("DROP USER IF EXISTS ann", "DROP ROLE ann if"),
        ("GRANT staff TO ann", "GRANT staff TO ann"),
        ("GRANT MODIFY, SELECT ON orders TO ann", "GRANT SELECT,MODIFY ON table shop.orders TO ann"),
        ("REVOKE ALL ON ROLE staff FROM ann", "REVOKE ALTER,DROP,AUTHORIZE,DESCRIBE ON role staff FROM ann"),
        ("REVOKE DROP PERMISSION ON ALL KEYSPACES FROM ann", "REVOKE DROP ON all keyspaces FROM ann"),
    ] {
        assert_eq!(planned(text), change);
    }
}

#[test]
fn a_grant_on_a_guarded_system_table_names_the_permission_that_opens_it() {
    assert!(planned("GRANT SELECT ON KEYSPACE system_auth TO ann").contains("DESCRIBE on ALL ROLES"));
    assert!(planned("REVOKE SELECT ON system_views.clients FROM ann").contains("MONITOR"));
}

// Promise: P21
#[test]
fn a_mistake_has_its_place_and_never_shows_the_password() {
    for text in [
        "CREATE ROLE ann WITH PASSWORD 'secret'",
        "CREATE ROLE ann WITH PASSWORD = secret",
        "CREATE ROLE ann WITH PASSWORD = \"secret\"",
        "CREATE ROLE ann WITH PASSWORD = 'a'secret'",
        "CREATE ROLE ann WITH PASSWORD = 'secret",
        "CREATE ROLE ann WITH PASWORD = 'secret'",
        "CREATE ROLE ann WITH LOGIN = 'secret'",
        "CREATE USER ann 'secret'",
        "ALTER USER ann WITH PASSWORD 'a' 'secret'",
        "ALTER ROLE ann WITH PASSWORD = 'secret' AND PASSWORD = 'secret'",
        "ALTER ROLE ann WITH HASHED PASSWORD = 'secret'",
        "ALTER ROLE ann WITH OPTIONS = {'password': 'secret'}",
    ] {
        let error = planned(text);
        assert!(error.starts_with("line 1, column ") && !error.contains("secret"), "{text}: {error}");
    }
}
