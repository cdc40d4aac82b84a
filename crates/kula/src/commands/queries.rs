//! `kula queries`: lists the running statements, cancels one, or closes a client's connections.

use super::{admin::shown, tasks::list};
use crate::{
    cli::{Global, Queries, QueriesCommand},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_types::span;
use serde_json::{Value, json};
use std::{net::SocketAddr, time::Duration};

pub fn run(Queries { older_than, command }: &Queries, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    match command {
        None => show(&client, older_than.unwrap_or_default(), global),
        Some(_) if older_than.is_some() => Err(Failure::Usage("--older-than only shortens the list".into())),
        Some(QueriesCommand::Cancel { id }) => {
            let answer = client.post_json("/v1/cluster/queries/cancel", &json!({ "id": id }))?;
            shown(global, &answer, || format!("cancelled:\n{}", table(std::slice::from_ref(&answer["query"]))));
            Ok(report_missing(&answer, "repeat the command later, because the read may go on at"))
        }
        Some(QueriesCommand::Disconnect { client: from, role }) => {
            let (address, port) = from.unzip();
            let filter = json!({ "address": address, "port": port.flatten(), "role": role });
            let answer = client.post_json("/v1/cluster/clients/disconnect", &filter)?;
            let counts =
                Vec::from_iter(answer["closed"].as_object().into_iter().flatten().filter_map(|it| it.1.as_u64()));
            shown(global, &answer, || match counts.iter().sum::<u64>() {
                0 => "no CQL connection is open with this address or role".into(),
                sum => format!(
                    "connections closed: {sum}, on nodes: {}; drivers connect again by themselves",
                    counts.len()
                ),
            });
            if let Some(reads @ 1..) = answer["cancelled"].as_u64() {
                errln!("note: the client's reads with several pages are cancelled: {reads}");
            }
            let verdict = report_missing(&answer, "connections may remain at");
            Ok(if counts.is_empty() && verdict == Verdict::Ok { Verdict::Error } else { verdict })
        }
    }
}

fn show(client: &Client, older_than: Duration, global: &Global) -> Result<Verdict, Failure> {
    let mut answer = client.get_json("/v1/cluster/queries")?;
    let is_old = |query: &&Value| query["age_us"].as_u64() >= Some(span::micros(older_than));
    answer["queries"] = list(&answer["queries"]).iter().filter(is_old).cloned().collect();
    shown(global, &answer, || match list(&answer["queries"]) {
        [] if older_than.is_zero() => "no statement is running".into(),
        [] => format!("no running statement is older than {}", span::text(older_than)),
        queries => table(queries),
    });
    if let Some(omitted @ 1..) = answer["omitted"].as_u64() {
        let most = kula_operator::limits::QUERIES_MAX;
        errln!("note: each node reports its {most} oldest statements; {omitted} more are running");
    }
    Ok(report_missing(&answer, "the list lacks the statements of"))
}

fn table(queries: &[Value]) -> String {
    let row = |query: &Value| {
        let port = query["port"].as_u64().and_then(|port| port.try_into().ok());
        let client = text(&query["address"]).parse().ok().zip(port).map(|(ip, port)| SocketAddr::new(ip, port));
        let state = match (query["is_write"] == true, &query["page"]) {
            (true, _) => "write".into(),
            (false, page) if query["state"] == "running" => format!("page {page}"),
            (false, page) => format!("after page {page}"),
        };
        vec![
            text(&query["id"]),
            span::micros_text(query["age_us"].as_u64().unwrap_or(0)),
            state,
            text(&query["node"]),
            query["role"].as_str().map_or("-".into(), |_| text(&query["role"])),
            client.map(|client| client.to_string()).unwrap_or_default(),
            text(&query["statement"]),
        ]
    };
    print::table(&["ID", "AGE", "STATE", "NODE", "ROLE", "CLIENT", "STATEMENT"], queries.iter().map(row).collect())
}

/// Names the members that did not answer, after the beginning of a sentence. The result is degraded if there are any.
pub(super) fn report_missing(answer: &Value, beginning: &str) -> Verdict {
    let member = |member: &Value| {
        let why = match member["gap"].as_str() {
            Some("unreachable") => "down or out of reach",
            _ => "no answer in time",
        };
        format!("{} ({why})", text(&member["name"]))
    };
    let missing = Vec::from_iter(list(&answer["missing"]).iter().map(member));
    if missing.is_empty() {
        return Verdict::Ok;
    }
    errln!("WARNING: {beginning} {}", missing.join(", "));
    Verdict::Degraded
}

/// A text of an answer, which clients may have chosen, in a form that is safe for a terminal.
pub(super) fn text(value: &Value) -> String {
    let is_unsafe = |it: char| it.is_control() || matches!(it, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    value.as_str().unwrap_or_default().replace(is_unsafe, "\u{fffd}")
}
