//! `kula backup`. The nodes move the data; this command opens the store, watches their tasks, and judges the result.

mod follow;
mod prune;
mod scratch;
mod store;
pub mod table;

use crate::{
    cli::{self, Global, OfBackup, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
pub use follow::ProgressLine;
use kula_backup::{AnyOrder, Backup, BackupError, BackupName, Gap, Repository, TableRequest};
use kula_operator::{Code, codes};
use serde_json::{Value, json};
use std::time::Duration;

const VERIFIES_FROM_FORMAT: u64 = 4;
/// Gaps or damaged objects that are printed for people.
const LINES_MAX: usize = 20;
/// The start of a job waits three times for members that hang.
const START_TIMEOUT: Duration = kula_backup::limits::MEMBER_TIMEOUT.saturating_mul(4);

pub fn run(command: &cli::Backup, global: &Global) -> Result<Verdict, Failure> {
    match command {
        cli::Backup::Create { to, store, wait } => {
            let backup = create(&client(global)?, &store::open_or_create(to, store)?, *wait)?;
            let sent = print::bytes(backup.manifest().sent_bytes);
            Ok(report(&backup, &format!("created, {sent} sent"), json!({}), global))
        }
        cli::Backup::List { from, store } => list(&store::open(from, store)?, global),
        cli::Backup::Verify { of, restore } => {
            let repository = store::open(&of.from, &of.store)?;
            let backup = chosen(&repository, of)?;
            verify(&repository, &backup)?;
            let sampled = restore.then(|| scratch::restore_and_sample(&repository, &backup)).transpose()?;
            let sample = sampled.map(|count| format!(", and read from a scratch node (partitions: {count})"));
            Ok(report(
                &backup,
                &format!("verified{}", sample.unwrap_or_default()),
                json!({ "sampled": sampled }),
                global,
            ))
        }
        cli::Backup::Remove { from, backups, dry_run, store } => prune::remove(from, backups, *dry_run, store, global),
        cli::Backup::Prune { from, keep_last, keep_within, dry_run, store } => {
            prune::keep(&store::open(from, store)?, *keep_last, *keep_within, *dry_run, global)
        }
        cli::Backup::Restore { of, table: Some(name), target, accept_loss, wait, .. } => {
            let (request, client) = (table::request(name, target.as_deref(), *accept_loss)?, client(global)?);
            let repository = store::open(&of.from, &of.store)?;
            let backup = Some((repository.access.clone(), chosen(&repository, of)?.name));
            table::restore(&client, &TableRequest { backup, ..request }, *wait, global)
        }
        cli::Backup::Restore { of, table: None, accept_loss, skip_verify, wait, .. } => {
            let (client, repository) = (client(global)?, store::open(&of.from, &of.store)?);
            let backup = chosen(&repository, of)?;
            if !accept_loss && !backup.gaps().is_empty() {
                return Ok(report(&backup, "not restored without --accept-loss", json!({ "restored": false }), global));
            }
            if !skip_verify {
                verify_on_nodes(&client, &repository, &backup, *wait)?;
            }
            restore(&client, &repository, &backup.name, *wait)?;
            Ok(report(&backup, "restored", json!({ "restored": true }), global))
        }
    }
}

/// A client whose node has answered, so that a wrong address or login shows before any long work.
fn client(global: &Global) -> Result<Client, Failure> {
    let client = Client::new(global)?;
    client.expect("GET", "/v1/time", &[], b"")?;
    Ok(Client::with_timeout(&client.at, START_TIMEOUT, client.credentials))
}

/// Makes a backup, which may have gaps. Fails if a node's task does.
pub fn create(client: &Client, repository: &Repository, wait: Duration) -> Result<Backup, Failure> {
    let order = follow::start(client, "create", json!({}), repository)?;
    let failures = follow::until_over(client, &AnyOrder::Whole(order.clone()), wait)?;
    let name = &order.job.backup;
    let finished =
        repository.senders(name, &order.job.nodes()).and_then(|senders| Backup::finish(repository, name, &senders));
    let backup = finished.and_then(|()| Backup::load(repository, name));
    let Some(failure) = failures.into_iter().next() else { return Ok(backup?) };
    match backup {
        Ok(backup) if !backup.gaps().is_empty() => return Ok(backup),
        Ok(_) => errln!("note: backup {name} is complete with the parts of the other nodes"),
        Err(_) => {}
    }
    Err(failure)
}

pub fn restore(client: &Client, repository: &Repository, name: &BackupName, wait: Duration) -> Result<(), Failure> {
    let order = follow::start(client, "restore", json!({ "backup": name }), repository)?;
    let end = follow::until_over(client, &AnyOrder::Whole(order), wait);
    end.map(drop).inspect_err(|_| errln!("note: the restore is not finished; keep clients away from this cluster"))
}

/// Shares the reading among the members. A cluster before format 4 cannot, so this command reads all then.
fn verify_on_nodes(client: &Client, repository: &Repository, backup: &Backup, wait: Duration) -> Result<(), Failure> {
    let status = client.ask("GET", "/v1/status", &[], b"")?.json(&client.at)?;
    if status["format"].as_u64() < Some(VERIFIES_FROM_FORMAT) {
        return verify(repository, backup);
    }
    let started: kula_backup::Started =
        follow::post(client, "verify", &json!({ "store": repository.access, "backup": backup.name }))?;
    let order =
        started.with(kula_backup::Work::Verify { store: repository.access.clone(), backup: backup.name.clone() });
    errln!("task {} verifies the backup first", order.task());
    follow::until_over(client, &order, wait).map(drop)
}

pub fn verify(repository: &Repository, backup: &Backup) -> Result<(), Failure> {
    let (mut line, total, mut done) = (ProgressLine::new(), print::bytes(backup.bytes()), 0);
    let findings = backup.verify(repository, move |bytes| {
        done += bytes;
        line.show(&format!("verify  {} of {total}", print::bytes(done)));
    })?;
    let Some((first, others)) = findings.split_first() else { return Ok(()) };
    print_some(others, |finding| format!("also {}: {finding}", finding.code().code));
    Err(first.clone().into())
}

/// The latest backup is the default also if it is unfinished: an older one is never taken silently.
fn chosen(repository: &Repository, of: &OfBackup) -> Result<Backup, Failure> {
    let name = match &of.backup {
        Some(name) => BackupName::try_from(name.clone()).map_err(|accepts| Failure::Usage(accepts.into()))?,
        None => {
            repository.names()?.pop_last().ok_or(BackupError::NotFound { what: "the store has no backups".into() })?
        }
    };
    Backup::load(repository, &name).map_err(|error| match error {
        BackupError::NotFound { what } => {
            BackupError::NotFound { what: format!("{what}; --backup NAME takes another") }.into()
        }
        error => error.into(),
    })
}

fn list(repository: &Repository, global: &Global) -> Result<Verdict, Failure> {
    let mut backups = Vec::new();
    for name in repository.names()?.iter().rev() {
        let (state, mut facts) = match repository.manifest(name) {
            Ok(Some(manifest)) => (if manifest.is_complete { "complete" } else { "incomplete" }, json!(manifest)),
            Ok(None) => ("unfinished", json!({})),
            Err(BackupError::Damaged { .. }) => ("damaged", json!({})),
            Err(BackupError::Newer { .. }) => ("newer", json!({})),
            Err(error) => return Err(error.into()),
        };
        (facts["backup"], facts["state"]) = (json!(name), json!(state));
        backups.push(facts);
    }
    let row = |backup: &Value| {
        let text = |key: &str| backup[key].as_str().unwrap_or("-").escape_debug().to_string();
        let size = |key: &str| backup[key].as_u64().map_or("-".into(), print::bytes);
        let counts = backup["parts"].as_array().zip(backup["absent"].as_array());
        let nodes =
            counts.map_or("-".into(), |(parts, absent)| format!("{} of {}", parts.len(), parts.len() + absent.len()));
        vec![text("backup"), text("state"), text("cluster"), nodes, size("bytes"), size("sent_bytes")]
    };
    let titles = ["BACKUP", "STATE", "CLUSTER", "NODES", "SIZE", "SENT"];
    match global.output {
        Output::Json => outln!("{}", json!({ "backups": backups })),
        Output::Human if backups.is_empty() => outln!("no backups"),
        Output::Human => outln!("{}", print::table(&titles, backups.iter().map(row).collect())),
    }
    Ok(Verdict::Ok)
}

/// Prints what was done with a backup, and its gaps. `facts` are further members of the JSON output.
fn report(backup: &Backup, done: &str, mut facts: Value, global: &Global) -> Verdict {
    let (name, manifest, gaps) = (&backup.name, backup.manifest(), backup.gaps());
    let verdict = if gaps.is_empty() { Verdict::Ok } else { Verdict::Degraded };
    if global.output == Output::Json {
        json!(manifest).as_object().into_iter().flatten().for_each(|(key, value)| facts[key] = value.clone());
        (facts["backup"], facts["gaps"]) = (json!(name), json!(gaps));
        outln!("{facts}");
        return verdict;
    }
    let (senders, size) = (manifest.parts.len(), print::bytes(manifest.bytes));
    outln!("backup {name} ({size}, {senders} of {} nodes): {done}", senders + manifest.absent.len());
    if !gaps.is_empty() {
        let Code { code, title, .. } = codes::BACKUP_INCOMPLETE;
        errln!("error {code}: {title}");
        print_some(&gaps, |Gap { table, first, last, nodes }| {
            format!("{table}: tokens {first} to {last} lack {}", Vec::from_iter(nodes.clone()).join(" ").escape_debug())
        });
        errln!("  next: bring these nodes back and make a new backup; --output json lists all ranges");
        errln!("  more: kula explain {code}");
    } else if !manifest.absent.is_empty() {
        let absent = manifest.absent.join(" ");
        errln!("note: without {}, it has every write at QUORUM, and may lack writes at ONE", absent.escape_debug());
    }
    verdict
}

fn print_some<T>(all: &[T], line: impl Fn(&T) -> String) {
    all.iter().take(LINES_MAX).for_each(|one| errln!("  {}", line(one)));
    if all.len() > LINES_MAX {
        errln!("  and {} more", all.len() - LINES_MAX);
    }
}

fn problem(code: &Code, detail: &str) -> Failure {
    let hint = kula_backup::next_step(code);
    Failure::Problem(json!({ "title": code.title, "code": code.code, "detail": detail, "hint": hint }))
}

/// The failure behind the cause of a task, which begins with its code.
fn of_cause(node: &str, cause: &str) -> Failure {
    let coded = cause.split_once(": ").and_then(|(code, why)| Some((codes::find(code)?, why)));
    let (code, why) = coded.unwrap_or((&codes::BACKUP_FAILED, cause));
    problem(code, &format!("on {node}: {why}"))
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Failure {
        problem(error.code(), &error.to_string())
    }
}
