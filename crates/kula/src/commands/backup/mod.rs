//! `kula backup`. The nodes move the data; this command opens the store, watches their tasks, and judges the result.

mod archive;
mod choice;
mod follow;
mod follower;
mod key_changes;
mod newest_time;
mod outcome;
mod patience;
mod prune;
mod scratch;
mod search;
mod store;
pub mod table;
mod whole;

use crate::{
    cli::{self, Global, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
pub use follow::ProgressLine;
use kula_backup::{AnyOrder, Backup, BackupError, Repository};
use kula_operator::{Code, codes};
use serde_json::{Value, json};
use std::time::Duration;
pub use whole::restore;

/// The start of a job waits for members that hang, for their snapshots, and for changes of the schema. That can take longer
/// than any deadline that a node accepts.
const START_DEADLINE: Duration = kula_backup::limits::MEMBER_TIMEOUT.saturating_mul(4);
const START_GRACE: Duration = kula_backup::limits::MEMBER_TIMEOUT.saturating_mul(6);

pub fn run(command: &cli::Backup, global: &Global) -> Result<Verdict, Failure> {
    match command {
        cli::Backup::Create { to, store, wait, new_cluster } => {
            let client = client(global)?;
            check_role(&client)?;
            let repository = store::open_or_create(to, store)?;
            let backup = create(&client, &repository, *wait)?;
            choice::warn_if_shared(&repository, &backup, *new_cluster);
            warn_if_crowded(&repository);
            let sent = print::bytes(backup.manifest().sent_bytes);
            Ok(outcome::of_backup(&backup, &format!("created, {sent} sent"), json!({}), global))
        }
        cli::Backup::Archive { all, keyspaces, off } => archive::scope(*all, keyspaces, *off, global),
        cli::Backup::Follow(wanted) => follower::run(wanted, global),
        cli::Backup::Changes(wanted) => key_changes::run(wanted, global),
        cli::Backup::List { from, store } => list(&store::open(from, store)?, global),
        cli::Backup::Verify { of, restore } => {
            let repository = store::open(&of.from, &of.store)?;
            let backup = choice::to_verify(&repository, of)?;
            // Both are read even if one is damaged, so that the operator learns of all damage at once.
            let of_backup = verify(&repository, &backup);
            let cluster = of.cluster.is_some().then(|| backup.cluster());
            let chunks = archive::verify(&repository, of.backup.is_some().then_some(&backup), cluster);
            let chunks = match (of_backup, chunks) {
                (Err(failure), Err(also)) => {
                    errln!("  also in the archive: {}", also.why().unwrap_or_else(|| also.to_string()));
                    return Err(failure);
                }
                (of_backup, chunks) => of_backup.and(chunks)?,
            };
            let sampled = restore.then(|| scratch::restore_and_sample(&repository, &backup)).transpose()?;
            let sample = sampled.map(|count| format!(", and read from a scratch node (partitions: {count})"));
            let archive = (chunks > 0).then(|| format!(", and the archive (chunks: {chunks})"));
            let done = format!("verified{}{}", archive.unwrap_or_default(), sample.unwrap_or_default());
            Ok(outcome::of_backup(&backup, &done, json!({ "sampled": sampled, "chunks": chunks }), global))
        }
        cli::Backup::Remove { from, backups, accept_loss, dry_run, store } => {
            prune::remove(from, backups, *accept_loss, *dry_run, store, global)
        }
        cli::Backup::Prune { from, keep_last, keep_within, cluster, dry_run, store } => {
            prune::keep(&store::open(from, store)?, *keep_last, *keep_within, cluster.as_deref(), *dry_run, global)
        }
        cli::Backup::Restore { of, time, table, target, accept_loss, old_access, skip_verify, wait } => {
            let request =
                table.as_ref().map(|name| table::request(name, target.as_deref(), *accept_loss)).transpose()?;
            let client = &client(global)?;
            let repository = &store::open(&of.from, &of.store)?;
            let table = request.as_ref().map(|request| (&request.keyspace, &request.table));
            let is_off = *accept_loss && of.backup.is_some() && time.is_none();
            let search = search::Search { client, repository, table, is_off };
            let chosen = choice::to_restore(&search, of, *time)?;
            let restore = whole::Restore {
                client,
                repository,
                accepts_loss: *accept_loss,
                has_old_access: *old_access,
                wait: *wait,
                global,
            };
            match &request {
                Some(request) => table::from_store(&search, chosen, request, *wait, global),
                None => restore.run(&search, chosen, *skip_verify),
            }
        }
    }
}

/// A client whose node has answered, so that a wrong address or login shows before any long work.
fn client(global: &Global) -> Result<Client, Failure> {
    let client = Client::new(global)?;
    client.expect("GET", "/v1/time", &[], b"")?;
    Ok(Client::with_deadline(&client.at, START_DEADLINE, START_GRACE, client.credentials))
}

/// Refuses a role that may not back up, before a new store gets that role's passphrase for good. The route of the
/// archive's setting needs a superuser too.
fn check_role(client: &Client) -> Result<(), Failure> {
    archive::Setting::of(client).map(drop)
}

/// Makes a backup, which may have gaps. Fails if a node's task does.
pub fn create(client: &Client, repository: &Repository, wait: Duration) -> Result<Backup, Failure> {
    let (backup, members) = create_once(client, repository, wait)?;
    if !backup.is_out_of_step(&repository.senders(&backup.name, &members)?) {
        return Ok(backup);
    }
    errln!("note: a node took its snapshot for {} too late for logged batches; a second backup follows", backup.name);
    Ok(create_once(client, repository, wait)?.0)
}

/// Returns the members that got the order too.
fn create_once(
    client: &Client,
    repository: &Repository,
    wait: Duration,
) -> Result<(Backup, Vec<kula_types::NodeId>), Failure> {
    let order = follow::start(client, "create", json!({}), repository, None)?;
    let failures = follow::until_over(client, &AnyOrder::Whole(order.clone()), wait)?;
    let name = &order.job.backup;
    let finished =
        repository.senders(name, &order.job.nodes()).and_then(|senders| Backup::finish(repository, name, &senders));
    let backup = finished.and_then(|()| Backup::load(repository, name));
    let Some(failure) = failures.into_iter().next() else { return Ok((backup?, order.job.nodes())) };
    match backup {
        Ok(backup) if !backup.gaps().is_empty() => return Ok((backup, order.job.nodes())),
        Ok(_) => errln!("note: backup {name} is complete with the parts of the other nodes"),
        Err(_) => {}
    }
    Err(failure)
}

fn warn_if_crowded(repository: &Repository) {
    let most = kula_backup::limits::LISTED_MAX;
    if let Some(count) = repository.part_count().ok().filter(|count| *count > most / 2) {
        errln!(
            "WARNING: the store has {count} parts of backups, and cannot be used with more than {most}; run `kula backup prune`"
        );
    }
}

/// Fails if any object is damaged. The error then says whether the other copies would serve a restore.
pub fn verify(repository: &Repository, backup: &Backup) -> Result<(), Failure> {
    let (mut line, total, mut done) = (ProgressLine::new(), print::bytes(backup.bytes()), 0);
    let mut backup = backup.clone();
    let mut findings = backup.verify_and_leave_out(repository, move |bytes| {
        done += bytes;
        line.show(&format!("verify  {} of {total}", print::bytes(done)));
    })?;
    findings.extend(repository.verify_header()?);
    let Some((first, others)) = findings.split_first() else { return Ok(()) };
    if let Err(error) = repository.mark_as_damaged(&findings) {
        errln!("note: the next backup cannot be told to send the damaged objects again: {error}");
    }
    match backup.gaps().len() {
        0 => errln!("note: backup {} can still be restored, from the other copies", backup.name),
        count if backup.fills_cluster() => errln!(
            "note: the strict keyspaces of backup {} can still be restored (short ranges of sloppy ones: {count})",
            backup.name
        ),
        count => errln!("note: backup {} can be restored only with --accept-loss (short ranges: {count})", backup.name),
    }
    outcome::print_some(others, |finding| format!("also {}: {finding}", finding.code().code));
    Err(first.clone().into())
}

fn list(repository: &Repository, global: &Global) -> Result<Verdict, Failure> {
    let (mut backups, clusters) = (Vec::new(), repository.clusters()?);
    for name in repository.names()?.iter().rev() {
        let (state, mut facts) = match repository.manifest(name) {
            Ok(Some(manifest)) if repository.senders(name, &manifest.parts)? != manifest.parts => {
                ("damaged", json!(manifest))
            }
            Ok(Some(manifest)) => (if manifest.is_complete { "complete" } else { "incomplete" }, json!(manifest)),
            Ok(None) => ("unfinished", json!({})),
            Err(error) if error.is_damage() => ("damaged", json!({})),
            Err(BackupError::Newer { .. }) => ("newer", json!({})),
            Err(error) => return Err(error.into()),
        };
        (facts["backup"], facts["state"]) = (json!(name), json!(state));
        facts["cluster_id"] = json!(clusters.get(name));
        backups.push(facts);
    }
    let row = |backup: &Value| {
        let text = |key: &str| backup[key].as_str().unwrap_or("-").escape_debug().to_string();
        let size = |key: &str| backup[key].as_u64().map_or("-".into(), print::bytes);
        let counts = backup["parts"].as_array().zip(backup["absent"].as_array());
        let nodes =
            counts.map_or("-".into(), |(parts, absent)| format!("{} of {}", parts.len(), parts.len() + absent.len()));
        let not_covered = backup["coverage"]["not_covered"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let not_covered = Vec::from_iter(not_covered).join(",");
        vec![
            text("backup"),
            text("state"),
            text("cluster"),
            nodes,
            size("bytes"),
            size("sent_bytes"),
            format!("{:.8}", text("cluster_id")),
            if not_covered.is_empty() { "-".into() } else { not_covered },
        ]
    };
    let titles = ["BACKUP", "STATE", "CLUSTER", "NODES", "SIZE", "SENT", "CLUSTER ID", "NOT COVERED"];
    let times = archive::Times::of(repository)?;
    match global.output {
        Output::Json => outln!("{}", json!({ "backups": backups, "archive": times.facts() })),
        Output::Human if backups.is_empty() => outln!("no backups"),
        Output::Human => outln!("{}", print::table(&titles, backups.iter().map(row).collect())),
    }
    if global.output == Output::Human {
        times.print();
    }
    Ok(Verdict::Ok)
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
