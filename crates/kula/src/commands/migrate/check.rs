//! `kula migrate check`: the findings of each keyspace, and the `copy` command that works for it.

use super::{printable, problem, remote, show};
use crate::{
    cli::{Clusters, Global},
    client::Failure,
    exit::Verdict,
    next::{self, Invocation},
    print,
};
use kula_migrate::{Choice, Cluster, KeyspaceReport, Severity, StatedTtl, check_choice};
use kula_operator::codes;
use serde_json::json;

pub(crate) async fn run(
    from: &[String],
    keyspace: Option<&str>,
    choice: &Choice,
    kula: Result<kula_migrate::Contact, Failure>,
    clusters: &Clusters,
    global: &Global,
) -> Result<Verdict, Failure> {
    let source = Cluster::connect(remote(from, clusters)?).await?;
    let target = match kula {
        Ok(kula) => Cluster::connect(kula).await.map_err(|error| error.to_string()),
        Err(failure @ (Failure::Usage(_) | Failure::Certificate(_))) => return Err(failure),
        Err(failure) => Err(failure.why().unwrap_or_else(|| failure.to_string())),
    };
    let other = |target: Cluster| if target.is_same_as(&source) { Err("it is the source".into()) } else { Ok(target) };
    let target = target.map_err(|why| printable(&why)).and_then(other);
    let target = target.inspect_err(|why| errln!("note: Kula's data centres and tables are not checked: {why}")).ok();
    let datacentres = clusters.datacentres.iter().cloned().collect();
    let reports = check_choice(&source, target.as_ref(), keyspace, &datacentres, choice).await?;
    let commands = Vec::from_iter(reports.iter().map(|report| commands(report, from, clusters, global)));

    let pages = reports.iter().zip(&commands).map(|(report, commands)| format!("\n\n{}", page(report, commands)));
    let head = format!("{}: release {}, keyspaces: {}", source.name(), printable(&source.release), reports.len());
    let mut keyspaces = Vec::from_iter(reports.iter().map(|report| json!(report)));
    keyspaces.iter_mut().zip(&commands).for_each(|(keyspace, commands)| keyspace["commands"] = json!(commands));
    show(global, &json!({ "release": source.release, "keyspaces": keyspaces }), &(head + &pages.collect::<String>()));

    let mut stops = reports.iter().flat_map(|report| &report.findings).filter(|it| it.severity == Severity::Refused);
    let Some(first) = stops.next() else { return Ok(Verdict::Ok) };
    let detail = match stops.count() {
        0 => first.what.clone(),
        more => format!("{}; and {more} more that stop a copy", first.what),
    };
    let hint = match &commands[..] {
        [only] if !only.is_empty() => printable(&only.join("; then ")),
        _ => "remove the causes, or run the commands that are printed under each keyspace".into(),
    };
    Err(problem(&codes::MIGRATE_REFUSED, &detail, &hint))
}

/// The commands that copy all that can be copied of a keyspace, with this command's way to both clusters.
fn commands(report: &KeyspaceReport, from: &[String], clusters: &Clusters, global: &Global) -> Vec<String> {
    let Some(Choice { tables, is_unmasked, row_ttls, collection_ttls }) = &report.copy_with else { return Vec::new() };
    let Clusters { kula, remote_user, remote_certs, datacentres, consistency, patience: _ } = clusters;
    let mut options = vec![("--from", from.join(",")), ("--keyspace", report.keyspace.clone())];
    options.extend(tables.iter().map(|table| ("--table", table.clone())));
    for (option, ttls) in [("--row-ttl", row_ttls), ("--collection-ttl", collection_ttls)] {
        options.extend(ttls.iter().map(|StatedTtl { table, seconds }| {
            let ttl = match *seconds {
                0 => "none".into(),
                kula_migrate::rows::TTL_OF_CELLS => "cells".into(),
                seconds => seconds.to_string(),
            };
            (option, table.as_ref().map_or_else(|| ttl.clone(), |table| format!("{table}={ttl}")))
        }));
    }
    let unstated = report.unstated_ttls.iter().filter(|(_, table)| tables.is_empty() || tables.contains(table));
    options.extend(unstated.map(|(option, table)| (*option, format!("{table}=TTL"))));
    options.extend(kula.iter().map(|address| ("--kula", address.clone())));
    options.extend(remote_user.iter().map(|user| ("--remote-user", user.clone())));
    options.extend(remote_certs.iter().map(|certs| ("--remote-certs", certs.display().to_string())));
    options.extend(datacentres.iter().map(|(old, new)| ("--dc", format!("{old}={new}"))));
    options.extend((!consistency.eq_ignore_ascii_case("local_quorum")).then(|| ("--consistency", consistency.clone())));
    let options = options.iter().flat_map(|(name, value)| [*name, value.as_str()]);
    let copy =
        Vec::from_iter(["migrate", "copy"].into_iter().chain(options).chain(is_unmasked.then_some("--unmasked")));
    let create = report.needs_keyspace.then(|| vec!["keyspace", "create", &report.keyspace]);
    let asked = Invocation { global, command: None, name: "migrate check" };
    create.into_iter().chain([copy]).map(|words| next::typed(&next::command(&words), &asked)).collect()
}

fn page(KeyspaceReport { keyspace, table_bytes, findings, .. }: &KeyspaceReport, commands: &[String]) -> String {
    let size = match table_bytes.values().fold(0_u64, |sum, bytes| sum.saturating_add(*bytes)) {
        0 => "no estimate of its size yet".into(),
        bytes => format!("about {} in each replica", print::bytes(bytes)),
    };
    let mut lines = vec![format!("keyspace {keyspace} (tables: {}): {size}", table_bytes.len())];
    lines.extend(findings.iter().map(|finding| {
        let severity = match finding.severity {
            Severity::Refused => "stops a copy",
            Severity::LeftOut => "left out",
            Severity::NeedsPause => "needs a pause",
            Severity::Differs => "differs",
            Severity::Approximated => "approximated",
        };
        format!("  {severity:<14}{}", finding.what)
    }));
    lines.push(match commands {
        [] => "no table of it can be copied".into(),
        _ if findings.iter().any(|it| it.severity == Severity::Refused) => "to copy what can be copied:".into(),
        _ => "to copy it:".into(),
    });
    lines.extend(commands.iter().map(|command| format!("  {command}")));
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
