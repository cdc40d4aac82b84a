//! `kula audit`: merges the pages of all members' audit files by time. It holds about one page of each member.

use super::{queries::text, tasks::list};
use crate::{
    cli::{Audit, Global, Output},
    client::{Client, Failure},
    exit::Verdict,
    streams,
};
use kula_types::Timestamp;
use serde_json::Value;
use std::collections::VecDeque;

/// Lines of a member that are kept in view, because concurrent requests reach its files slightly out of order.
const LINES_AHEAD: usize = 256;
/// Bytes of output that are written at once.
const OUTPUT_BYTES: usize = 64 << 10;

/// The search of one member.
#[derive(Default)]
struct Member {
    name: String,
    /// The oldest comes first.
    lines: VecDeque<Value>,
    /// The parameters that ask for its next page; None after the last.
    next: Option<String>,
    /// The first reason why lines are missing.
    lacks: Option<String>,
}

pub fn run(audit: &Audit, global: &Global) -> Result<Verdict, Failure> {
    let (client, path) = (Client::new(global)?, path(audit)?);
    let own = client.get_json(&path)?;
    let mut members = Vec::from_iter(list(&own["members"]).iter().filter_map(Value::as_str).map(Member::named));
    let Some(asked) = members.iter_mut().find(|member| own["node"] == *member.name) else {
        return Err(Failure::Strange { at: global.at.clone(), why: "a page of the audit names no member".into() });
    };
    asked.take(own);
    let width = members.iter().map(|member| member.name.len()).max().unwrap_or(0).max("NODE".len());
    let (mut output, mut is_empty) = (String::new(), true);
    while streams::is_read() {
        let filled = members.iter_mut().try_for_each(|member| member.fill(&client, &path));
        let waiting = members.iter_mut().filter(|member| filled.is_ok() && !member.lines.is_empty());
        let oldest = waiting.min_by(|one, other| time(&one.lines[0]).cmp(&time(&other.lines[0])));
        let Some(line) = oldest.and_then(|member| member.lines.pop_front()) else {
            streams::bytes(output.as_bytes());
            filled?;
            break;
        };
        if std::mem::take(&mut is_empty) && global.output == Output::Human {
            output +=
                &row(["TIME", "NODE", "NUMBER", "ROLE", "CLIENT", "ACCESS", "TABLES", "WHAT"].map(String::from), width);
        }
        output += &if global.output == Output::Json { format!("{line}\n") } else { row(cells(&line), width) };
        if output.len() >= OUTPUT_BYTES {
            streams::bytes(std::mem::take(&mut output).as_bytes());
        }
    }
    let lacking = Vec::from_iter(members.iter().filter_map(|member| Some((&member.name, member.lacks.as_ref()?))));
    for (name, why) in &lacking {
        errln!("WARNING: the audit lacks lines of {name}: {why}");
    }
    if is_empty && lacking.is_empty() {
        errln!(
            "no node has such a line in its audit files; check that the table or role has that exact name, and is audited"
        );
    }
    Ok(if lacking.is_empty() { Verdict::Ok } else { Verdict::Degraded })
}

/// The route with the filter. It ends so that further parameters can follow.
fn path(Audit { table, role, since, until }: &Audit) -> Result<String, Failure> {
    let now = Timestamp::from_micros(jiff::Timestamp::now().as_microsecond()).map_err(anyhow::Error::from)?;
    let [since, until] = [since, until].map(|moment| moment.map(|moment| moment.micros(now)));
    if since.zip(until).is_some_and(|(since, until)| since >= until) {
        return Err(Failure::Usage("--since must lie before --until".into()));
    }
    let [since, until] = [since, until].map(|micros| micros.map(|micros| micros.to_string()));
    let parameters = [("table", table), ("role", role), ("since_us", &since), ("until_us", &until)];
    let given = parameters.into_iter().filter_map(|(name, value)| Some(parameter(name, value.as_ref()?)));
    Ok(given.fold("/v1/cluster/audit?".into(), |path, parameter| path + &parameter))
}

fn parameter(name: &str, value: &str) -> String {
    format!("{name}={}&", String::from_iter(form_urlencoded::byte_serialize(value.as_bytes())))
}

fn time(line: &Value) -> Option<&str> {
    line["time"].as_str()
}

impl Member {
    fn named(name: &str) -> Member {
        Member { name: name.into(), next: Some(parameter("node", name)), ..Member::default() }
    }

    fn fill(&mut self, client: &Client, path: &str) -> Result<(), Failure> {
        while let Some(next) = self.next.take_if(|_| self.lines.len() < LINES_AHEAD) {
            self.take(client.get_json(&format!("{path}{next}"))?);
        }
        Ok(())
    }

    fn take(&mut self, mut page: Value) {
        self.next = page["next"].as_str().map(|next| parameter("node", &self.name) + &parameter("after", next));
        let lacks = match (page["lines"].take(), page["gap"].as_str()) {
            (Value::Array(lines), _) => {
                self.lines.extend(lines);
                self.lines.make_contiguous().sort_by(|one, other| time(one).cmp(&time(other)));
                page["lacks"].is_string().then(|| text(&page["lacks"]))
            }
            (_, Some("unreachable")) => Some("it is down or out of reach".into()),
            (_, Some("busy")) => Some("it serves too many searches at once".into()),
            _ => Some("it did not answer in time".into()),
        };
        self.lacks = self.lacks.take().or(lacks);
    }
}

fn row([time, node, number, role, client, access, tables, what]: [String; 8], width: usize) -> String {
    format!("{time:27}  {node:width$}  {number:>6}  {role:12}  {client:15}  {access:10}  {tables:16}  {what}\n")
}

fn cells(line: &Value) -> [String; 8] {
    let request = if line["attempt"].is_object() { &line["attempt"] } else { line };
    let or_dash = |text: String| if text.is_empty() { "-".into() } else { text };
    let code = or_dash(text(&line["code"]));
    let what = match line["access"].as_str() {
        Some("refused") => format!("{code}: {}", text(&request["statement"])),
        Some("failed") => {
            let applied = match line["applied"].as_str() {
                Some("no") => "",
                Some("partly") => ", and is partly applied",
                _ => ", and its outcome is unknown",
            };
            format!("{code}: the request of line {} failed{applied}", line["of"])
        }
        Some("omitted") => format!(
            "{} more requests {}",
            line["count"],
            if line["kind"] == "refused" { "were refused" } else { "failed" }
        ),
        _ => text(&line["statement"]),
    };
    let tables = or_dash(Vec::from_iter(list(&request["tables"]).iter().map(text)).join(","));
    let [time, node, role, client, access] =
        ["time", "node", "role", "client", "access"].map(|name| or_dash(text(&line[name])));
    [time, node, line["number"].to_string(), role, client, access, tables, what]
}
