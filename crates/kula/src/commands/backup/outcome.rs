//! The lines in which a command says what it found in a backup, and what it restored.

use crate::{
    cli::{Global, Output},
    exit::Verdict,
    print,
};
use kula_backup::{Backup, Cut, Finding, Gap, Report, shown_time};
use kula_operator::{Code, codes};
use serde_json::{Value, json};

/// Gaps, damaged objects or tables that are printed for people.
const LINES_MAX: usize = 20;

/// Prints what was done with a backup, and its gaps. `facts` are further members of the JSON output.
pub fn of_backup(backup: &Backup, done: &str, mut facts: Value, global: &Global) -> Verdict {
    let (name, manifest, gaps) = (&backup.name, backup.manifest(), backup.gaps());
    let verdict = if gaps.is_empty() { Verdict::Ok } else { Verdict::Degraded };
    if global.output == Output::Json {
        json!(manifest).as_object().into_iter().flatten().for_each(|(key, value)| facts[key] = value.clone());
        (facts["backup"], facts["gaps"]) = (json!(name), json!(gaps));
        (facts["cluster_id"], facts["table_count"]) = (json!(backup.cluster()), json!(backup.table_count()));
        facts["not_covered"] = json!(backup.not_covered());
        add_times(backup.cut(), &mut facts);
        outln!("{facts}");
    } else {
        let (senders, size, tables) = (manifest.parts.len(), print::bytes(manifest.bytes), backup.table_count());
        let nodes = senders + manifest.absent.len();
        outln!("backup {name} ({size}, {senders} of {nodes} nodes, tables with data: {tables}): {done}");
        let next = if facts["restored"] == true {
            of_cut(backup.cut(), &gaps);
            "all that could be read is restored"
        } else if !gaps.is_empty() && gaps.iter().all(Gap::is_of_archive) {
            "restore the other tables one by one with --table; with --accept-loss these get what the backup and the archive have"
        } else if backup.fills_cluster() {
            "the strict keyspaces are complete, and can be restored; for these sloppy ones, bring the nodes back and make a new backup"
        } else {
            "bring these nodes back and make a new backup, or choose another with --backup; a restore with --accept-loss gives the rest, and --table any other table"
        };
        of_gaps(&gaps, next);
    }
    if gaps.is_empty() {
        of_unread(&manifest.absent);
    }
    for keyspace in backup.noted() {
        let why = "it holds only the nodes' own records, such as traces and unfinished batches";
        errln!("note: keyspace {keyspace} is not covered: {why}");
    }
    if manifest.bytes == 0 && backup.cut().is_none() {
        errln!("WARNING: backup {name} holds NO DATA, only the schema and the roles");
    }
    verdict
}

/// Prints the promise of a restore to a time.
pub fn of_cut(cut: Option<Cut>, gaps: &[Gap]) {
    if let Some(Cut { complete_until, nothing_after, .. }) = cut {
        let but = if gaps.is_empty() { "" } else { ", except in the ranges below," };
        outln!(
            "it has every quorum write acknowledged before {}{but} and none that began after {}",
            shown_time(complete_until),
            shown_time(nothing_after)
        );
    }
}

/// Adds that promise to the JSON output.
pub fn add_times(cut: Option<Cut>, facts: &mut Value) {
    if let Some(cut) = cut {
        facts["complete_until"] = json!(shown_time(cut.complete_until));
        facts["nothing_after"] = json!(shown_time(cut.nothing_after));
    }
}

pub fn of_gaps(gaps: &[Gap], next: &str) {
    if gaps.is_empty() {
        return;
    }
    let Code { code, title, .. } = codes::BACKUP_INCOMPLETE;
    errln!("error {code}: {title}");
    print_some(gaps, |gap @ Gap { table, first, last, nodes }| {
        if gap.is_of_archive() {
            return format!(
                "{table}: not archived at that time, or a restore into it was unfinished or is not wholly in the archive"
            );
        }
        format!("{table}: tokens {first} to {last} lack {}", Vec::from_iter(nodes.clone()).join(" ").escape_debug())
    });
    errln!("  next: {next}; --output json lists all ranges");
    errln!("  more: kula explain {code}");
}

/// Names the nodes without whose copies the others are still a quorum.
pub fn of_unread(nodes: &[String]) {
    if !nodes.is_empty() {
        let nodes = nodes.join(" ");
        errln!("note: without {}, it has every write at QUORUM, and may lack writes at ONE", nodes.escape_debug());
    }
}

pub fn of_findings(findings: &[Finding]) {
    if !findings.is_empty() {
        errln!("WARNING: objects that cannot be read, and are left out: {}", findings.len());
        print_some(findings, |Finding { code, detail, .. }| format!("{code}: {detail}"));
    }
}

/// The sum of a restore's tables, in words.
pub fn amount(report: &Report) -> String {
    let (total, least) = (report.total(), if report.unreported.is_empty() { "" } else { "at least " });
    format!("partitions: {least}{}, {}", total.partitions, print::bytes(total.bytes))
}

/// The members of the JSON output that say what a restore stored and met.
pub fn facts(report: &Report) -> Value {
    let total = report.total();
    json!({
        "tables": report.tables,
        "partitions": total.partitions,
        "restored_bytes": total.bytes,
        "uncounted_nodes": report.unreported,
        "findings": report.findings,
    })
}

/// Says so if a restore has brought no data, or its counts are short. Returns whether it has brought none.
pub fn warn_if_nothing(report: &Report, from: &str) -> bool {
    let is_nothing = report.total().partitions == 0 && report.unreported.is_empty();
    if is_nothing {
        errln!("WARNING: NO DATA was restored: {from} has no partitions to give");
    }
    if !report.unreported.is_empty() {
        errln!("note: the counts lack those of {}, after a restart", report.unreported.join(" and ").escape_debug());
    }
    is_nothing
}

pub fn print_some<T>(all: &[T], line: impl Fn(&T) -> String) {
    all.iter().take(LINES_MAX).for_each(|one| errln!("  {}", line(one)));
    if all.len() > LINES_MAX {
        errln!("  and {} more", all.len() - LINES_MAX);
    }
}
