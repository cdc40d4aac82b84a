//! `kula role`, `kula grant` and `kula revoke`. A password is never an argument, because process lists show those.

use super::admin::{confirm, shown};
use crate::{
    cli::{Global, Grant, Role, RoleSettings},
    client::{Client, Failure, JSON},
    exit::Verdict,
    print,
};
use kula_access::{Limit, RoleName};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};
use std::io::{IsTerminal, stdin};

pub fn role(command: &Role, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    match command {
        Role::Create { name, settings } => {
            let mut wanted = body(name, settings)?;
            wanted.insert("name".into(), name.as_str().into());
            wanted.entry("login").or_insert(settings.password.into());
            client.post_json("/v1/roles", &wanted.into())?;
            outln!("created role {name}");
        }
        Role::Alter { name, settings } => {
            let wanted = body(name, settings)?;
            if wanted.is_empty() {
                return Err(Failure::Usage("name the settings to change, as in --password".into()));
            }
            client.expect("PATCH", &path(name)?, JSON, Value::from(wanted).to_string().as_bytes())?;
            outln!("altered role {name}");
        }
        Role::Drop { name } => {
            let path = path(name)?;
            confirm(global, &format!("drop role {name} and all that was granted to it"))?;
            client.expect("DELETE", &path, &[], b"")?;
            outln!("dropped role {name}");
        }
        Role::List => {
            let all = client.expect("GET", "/v1/roles", &[], b"")?.json(&client.at)?;
            shown(global, &all, || role_table(list(&all["roles"])));
        }
        Role::Show { name } => {
            let role = client.expect("GET", &path(name)?, &[], b"")?.json(&client.at)?;
            let row = |grant: &Value| ["permission", "on", "role"].map(|key| text(&grant[key])).to_vec();
            let grants =
                print::table(&["PERMISSION", "ON", "GRANTED TO"], list(&role["permissions"]).iter().map(row).collect());
            shown(global, &role, || format!("{}\n\n{grants}", role_table(std::slice::from_ref(&role))));
        }
    }
    Ok(Verdict::Ok)
}

pub fn grant(grant: &Grant, global: &Global) -> Result<Verdict, Failure> {
    send(grant, "grant", "to", global)?;
    outln!("granted {}", grant.words.join(" "));
    Ok(Verdict::Ok)
}

pub fn revoke(grant: &Grant, global: &Global) -> Result<Verdict, Failure> {
    send(grant, "revoke", "from", global)?;
    outln!("revoked {}", grant.words.join(" "));
    Ok(Verdict::Ok)
}

/// `direction` is the word before the role.
fn send(Grant { words }: &Grant, verb: &str, direction: &str, global: &Global) -> Result<(), Failure> {
    let usage = || Failure::Usage(format!("say PERMISSION on RESOURCE {direction} ROLE, or ROLE {direction} ROLE"));
    let (body, role) = match &words[..] {
        [.., word, _] if !word.eq_ignore_ascii_case(direction) => return Err(usage()),
        [granted, _, role] => (json!({ "role": granted }), role),
        [permission, on, resource @ .., _, role] if on.eq_ignore_ascii_case("on") && !resource.is_empty() => {
            (json!({ "permission": permission, "on": resource.join(" ") }), role)
        }
        _ => return Err(usage()),
    };
    let route = format!("{}/{verb}", path(role)?);
    let answer = Client::new(global)?.expect("POST", &route, JSON, body.to_string().as_bytes())?;
    // The warning names the role, and `header` gives only values of ASCII.
    if let Some(warning) = answer.headers.get("Kula-Warning") {
        errln!("warning: {}", String::from_utf8_lossy(warning.as_bytes()));
    }
    Ok(())
}

fn path(name: &str) -> Result<String, Failure> {
    let name = name.parse::<RoleName>().map_err(|error| Failure::Usage(error.to_string()))?;
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.').remove(b'@');
    Ok(format!("/v1/roles/{}", utf8_percent_encode(name.as_str(), ESCAPED)))
}

/// The settings that were given, as the node takes them.
fn body(name: &str, settings: &RoleSettings) -> Result<Map<String, Value>, Failure> {
    path(name)?;
    let switch = |on: bool, off: bool| (on || off).then_some(Value::from(on));
    let password =
        if settings.password { Some(new_password(name)?.into()) } else { settings.no_password.then_some(Value::Null) };
    let maxima = [
        settings.requests_per_second,
        settings.bytes_per_second,
        settings.in_flight,
        settings.weight,
        settings.statement_timeout_ms,
    ];
    let limits =
        Limit::ALL.into_iter().zip(maxima).filter_map(|(limit, max)| Some((limit.name().to_owned(), max?.into())));
    let fields = [
        ("login", switch(settings.login, settings.no_login)),
        ("superuser", switch(settings.superuser, settings.no_superuser)),
        ("password", password),
        ("audit", settings.audit.clone().map(Value::from)),
        ("limits", Some(limits.collect::<Map<_, _>>()).filter(|limits| !limits.is_empty()).map(Value::from)),
    ];
    Ok(fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect())
}

fn new_password(role: &str) -> Result<String, Failure> {
    let unread = |error| Failure::Usage(format!("the new password cannot be read: {error}"));
    if !stdin().is_terminal() {
        return stdin().lines().next().transpose().map(Option::unwrap_or_default).map_err(unread);
    }
    let password = rpassword::prompt_password(format!("new password of {role}: ")).map_err(unread)?;
    if password != rpassword::prompt_password("the same again: ").map_err(unread)? {
        return Err(Failure::Usage("the two passwords differ; nothing was changed".into()));
    }
    Ok(password)
}

fn role_table(roles: &[Value]) -> String {
    let row = |role: &Value| {
        let member_of: Vec<String> = list(&role["member_of"]).iter().map(text).collect();
        let limits = role["limits"].as_object().into_iter().flatten();
        let level = |key| role[key].as_str().map(|level| format!("{key}={level}"));
        let audit = ["audit", "inherited_audit"].into_iter().filter_map(level);
        let limits: Vec<String> = limits.map(|(name, max)| format!("{name}={max}")).chain(audit).collect();
        let lists = [member_of, limits].map(|words| if words.is_empty() { "-".into() } else { words.join(" ") });
        ["name", "login", "has_password", "superuser"].map(|key| text(&role[key])).into_iter().chain(lists).collect()
    };
    print::table(&["ROLE", "LOGIN", "PASSWORD", "SUPERUSER", "MEMBER OF", "LIMITS"], roles.iter().map(row).collect())
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    match value {
        Value::Bool(is_set) => if *is_set { "yes" } else { "no" }.into(),
        other => other.as_str().unwrap_or_default().into(),
    }
}
