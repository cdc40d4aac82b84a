//! The routes that change settings and stop statements on all members (`docs/operate/incidents.md`).
//!
//! These routes ignore the request timeouts and need no ready node, because the incident may be a bad timeout or a
//! node that is not ready.

use crate::admin;
use actix_web::{HttpResponse, http::StatusCode};
use kula_http::{
    Described, answer, command,
    front::Front,
    problem::{Applied, Problem},
    refusal::Refusal,
    request::Request,
};
use kula_operator::{
    Operator,
    queries::{ClientFilter, QueryId},
};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeSettings {
    #[serde(default)]
    set: BTreeMap<String, Value>,
    #[serde(default)]
    unset: Vec<String>,
    /// Names of members; absent for all.
    nodes: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cancel {
    id: QueryId,
}

pub(crate) async fn change_settings(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let ChangeSettings { set, unset, nodes } = admin::read_command(front, &mut request).await?;
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let set = set.into_iter().map(|(key, value)| (key, Some(text(value))));
    let edits = Vec::from_iter(set.chain(unset.into_iter().map(|key| (key, None))));
    // A script whose list came out empty must not change the whole cluster.
    if nodes.as_ref().is_some_and(Vec::is_empty) {
        return Err(Refusal::Json { what: "nodes names no member; leave it out to change all".into() }.into());
    }
    let nodes = nodes.unwrap_or_default();
    let described = describe(&request, words_of(&front.operator, &edits, &nodes));
    let spread = front.operator.change_settings(&edits, &nodes).await.map_err(problem_of)?;
    let mut response = with(answer::json(&spread), described);
    if !spread.unconfirmed.is_empty() || !spread.not_stored.is_empty() {
        *response.status_mut() = StatusCode::ACCEPTED;
    }
    Ok(response)
}

pub(crate) async fn cancel(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Cancel { id } = admin::read_command(front, &mut request).await?;
    let described = describe(&request, format!("queries cancel {id}"));
    let cancelled = front.operator.cancel_query(id).await;
    let cancelled = cancelled.map_err(|error| Problem::new(error.code(), error.to_string(), error.next()))?;
    Ok(with(answer::json(&cancelled), described))
}

pub(crate) async fn disconnect(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let clients: ClientFilter = admin::read_command(front, &mut request).await?;
    let ClientFilter { address, port, role } = &clients;
    if address.is_none() && (role.is_none() || port.is_some()) {
        return Err(Refusal::Json { what: "name an address or a role; a port needs an address".into() }.into());
    }
    let mut words = String::from("queries disconnect");
    words.extend(address.map(|address| match port {
        Some(port) => format!(" {}", std::net::SocketAddr::new(address, *port)),
        None => format!(" {address}"),
    }));
    words.extend(role.as_deref().map(|role| format!(" --role {}", excerpt(role))));
    let described = describe(&request, words);
    Ok(with(answer::json(&front.operator.disconnect_clients(clients).await), described))
}

/// The command as the command line has it. A word that the node does not recognise may be a secret in the wrong place,
/// so only names of settings and of members, and values that pass their check, are shown.
fn words_of(operator: &Operator, edits: &[(String, Option<String>)], nodes: &[String]) -> String {
    let shown = |text: &str, is_recognised: bool| if is_recognised { excerpt(text) } else { WITHHELD.into() };
    let (mut words, mut verb) = (String::from("config"), "");
    for (key, value) in edits {
        // The check of a value loads a whole configuration.
        if words.len() >= AUDITED_CHARS_MAX {
            break;
        }
        let wanted = if value.is_some() { " set" } else { " unset" };
        if std::mem::replace(&mut verb, wanted) != wanted {
            words += wanted;
        }
        words += &format!(" {}", shown(key, operator.has_setting(key)));
        words.extend(value.as_deref().map(|value| format!("={}", shown(value, operator.takes_setting(key, value)))));
    }
    let ring = operator.catalog().ring;
    let is_member = |name: &String| ring.nodes.iter().any(|node| node.name == *name);
    words.extend(nodes.iter().map(|node| format!(" --node {}", shown(node, is_member(node)))));
    words.chars().take(AUDITED_CHARS_MAX).collect()
}

const WITHHELD: &str = "(withheld)";

/// Characters of a command in the audit. All changeable settings fit, with a rack of nodes.
const AUDITED_CHARS_MAX: usize = 2_000;

/// A client's text, which is not checked yet, in a form that cannot pass for further words of the audit.
fn excerpt(text: &str) -> String {
    let text = String::from_iter(text.chars().take(kula_settings::limits::TEXT_BYTES_MAX));
    if text.chars().all(|it| it.is_ascii_alphanumeric() || "._-%".contains(it)) { text } else { format!("{text:?}") }
}

fn describe(request: &Request<'_>, words: String) -> Described {
    command::describe(request, words.clone());
    Described(words)
}

fn with(mut response: HttpResponse, described: Described) -> HttpResponse {
    response.extensions_mut().insert(described);
    response
}

fn problem_of(error: kula_settings::SettingsError) -> Problem {
    let applied = if error.may_have_changed() { Applied::Unknown } else { Applied::No };
    Problem::new(error.code(), error.to_string(), error.next()).applied(applied)
}
