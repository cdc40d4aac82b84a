//! `kula migrate`: connects to both clusters, runs the job, and gives its exit code.

mod check;
mod report;
mod roles;

use super::{admin::confirm, backup::ProgressLine, cql::address, transfer::many};
use crate::{
    cli::{Between, Clusters, Global, Migrate, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use anyhow::Context;
use futures::future::OptionFuture;
use kula_cql::protocol::Consistency;
use kula_migrate::{
    Cause, Choice, Cluster, Contact, Mend, MigrateError, Migration, Observer, Outcome, Progress, RoleChoice, Roles,
};
use kula_operator::{Code, codes};
use kula_tls::{Credentials, Login};
use kula_types::span::{in_words, millis};
use serde_json::json;
use std::{cell::RefCell, io::IsTerminal};

const PASSWORD: &str = "KULA_REMOTE_PASSWORD";

pub fn run(command: &Migrate, global: &Global) -> Result<Verdict, Failure> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start a runtime")?;
    let clusters = match command {
        Migrate::Check { clusters, .. } => clusters,
        Migrate::Copy { of, .. } | Migrate::Verify { of, .. } => &of.clusters,
    };
    // The search for the address blocks, so it stays outside the runtime.
    let kula = kula(clusters, global);
    runtime.block_on(async {
        match command {
            Migrate::Check { from, keyspace, tables, unmasked, ttls, clusters } => {
                let (row_ttls, collection_ttls) = (ttls.row_ttls.clone(), ttls.collection_ttls.clone());
                let choice = Choice { tables: tables.clone(), is_unmasked: *unmasked, row_ttls, collection_ttls };
                check::run(from, keyspace.as_deref(), &choice, kula, clusters, global).await
            }
            Migrate::Copy { of, schema_only, roles, accepted_roles, skipped_roles } => {
                let roles =
                    roles.then(|| RoleChoice { accepted: accepted_roles.clone(), skipped: skipped_roles.clone() });
                between(of, kula?, async |migration| copy(migration, of, (*schema_only, roles), global).await).await
            }
            Migrate::Verify { of, fix, overwrite } => {
                if *overwrite {
                    if of.clusters.consistency.to_ascii_lowercase().ends_with("one") {
                        return Err(Failure::Usage(
                            "--overwrite needs a quorum, because one replica may lack rows".into(),
                        ));
                    }
                    confirm(global, &format!("delete all data of {} that only the target has", of.keyspace))?;
                }
                let mend =
                    [(*overwrite, Mend::Overwrite), (*fix, Mend::Copy)].into_iter().find(|(is_asked, _)| *is_asked);
                between(of, kula?, async |migration| {
                    verify(migration, of, mend.map_or(Mend::Nothing, |it| it.1), global).await
                })
                .await
            }
        }
    })
}

async fn between(
    of: &Between,
    kula: Contact,
    work: impl AsyncFnOnce(Migration<'_>) -> Result<(), Failure>,
) -> Result<Verdict, Failure> {
    let remote = remote(if of.to.is_empty() { &of.from } else { &of.to }, &of.clusters)?;
    let (remote, kula) = (Cluster::connect(remote).await?, Cluster::connect(kula).await?);
    let (source, target) = if of.to.is_empty() { (&remote, &kula) } else { (&kula, &remote) };
    let migration = Migration {
        source,
        target,
        keyspace: of.keyspace.clone(),
        tables: of.tables.clone(),
        datacentres: of.clusters.datacentres.iter().cloned().collect(),
        parallel: of.parallel,
        rate: of.rate,
        checkpoint: of.checkpoint.clone().unwrap_or_else(|| format!("{}.kula-copy", of.keyspace).into()),
        restarts: of.restart,
        is_unmasked: of.unmasked,
        row_ttls: of.ttls.row_ttls.clone(),
        collection_ttls: of.ttls.collection_ttls.clone(),
        observer: &Terminal(RefCell::new(ProgressLine::new())),
    };
    work(migration).await.map(|()| Verdict::Ok)
}

async fn copy(
    migration: Migration<'_>,
    of: &Between,
    (is_schema_only, choice): (bool, Option<RoleChoice>),
    global: &Global,
) -> Result<(), Failure> {
    // The roles come before the data, so that a missing permission shows at once and not after hours.
    let roles = if choice.is_some() { Some(Roles::read(migration.source).await?) } else { None };
    let tables = if is_schema_only || choice.is_some() { migration.copy_schema().await? } else { 0 };
    let roles = OptionFuture::from(
        roles.as_ref().zip(choice.as_ref()).map(|(it, choice)| it.copy_to(migration.target, choice)),
    )
    .await
    .transpose()?;
    let show_with_roles = |mut facts: serde_json::Value, mut text: String| {
        if let Some(roles) = &roles {
            facts["roles"] = json!(roles);
            text = format!("{}\n{text}", roles::report(roles));
        }
        show(global, &facts, &text);
    };
    if is_schema_only || roles.as_ref().is_some_and(|it| !it.undecided.is_empty() || !it.missing_grants.is_empty()) {
        let text = format!("the target has the schema of {} (tables: {tables})", of.keyspace);
        show_with_roles(json!({ "tables": tables }), text);
        return roles.as_ref().map_or(Ok(()), roles::check);
    }
    let outcome = migration.copy().await?;
    show_with_roles(json!(outcome), report::of_copy(&outcome, &of.keyspace));
    is_read(&outcome, "the same command then reads only what is left")?;
    if !outcome.complete {
        let hint = "change or delete these rows in the source, and run the same command again";
        return Err(problem(&codes::MIGRATE_REFUSED, &report::faults(&outcome, "rows that were left out"), hint));
    }
    roles.as_ref().map_or(Ok(()), roles::check)?;
    if of.to.is_empty() { Ok(()) } else { verify(migration, of, Mend::Copy, global).await }
}

async fn verify(migration: Migration<'_>, of: &Between, mend: Mend, global: &Global) -> Result<(), Failure> {
    let checkpoint = of.checkpoint.clone().unwrap_or_else(|| format!("{}.kula-verify", of.keyspace).into());
    let clusters = [migration.source, migration.target].map(Cluster::name);
    let outcome = Migration { checkpoint, ..migration }.verify(mend).await?;
    show(global, &json!(outcome), &report::of_verify(&outcome, &of.keyspace, &clusters));
    is_read(&outcome, "then run the same command again")?;
    let has = |causes: &[Cause]| {
        outcome.by_table.iter().flat_map(|table| table.counts.left_out.keys()).any(|cause| causes.contains(cause))
    };
    let hint = match mend {
        _ if outcome.complete => return Ok(()),
        Mend::Overwrite if has(&[Cause::Missing, Cause::Different, Cause::OnlyInTarget]) => {
            "stop all writes and run the same command again"
        }
        Mend::Nothing if has(&[Cause::Missing, Cause::Different]) => "kula migrate verify --fix copies them again",
        _ if has(&[Cause::Missing, Cause::Different, Cause::OnlyInTarget]) => {
            "the target has newer data or deletes; stop all writes, and kula migrate verify --overwrite replaces them"
        }
        _ => "change or delete these rows in the source, and run the same command with --fix",
    };
    Err(problem(&codes::MIGRATE_DIFFERS, &report::faults(&outcome, "rows that differ"), hint))
}

/// Fails if a table, or a part of one, could not be read. `then` says what follows once the cause is removed.
fn is_read(outcome: &Outcome, then: &str) -> Result<(), Failure> {
    if let Some((table, why)) = outcome.by_table.iter().find_map(|it| Some((&it.table, it.failure.as_ref()?))) {
        let detail = format!("table {table} is not done: {why}");
        return Err(problem(&codes::MIGRATE_REFUSED, &detail, &format!("remove the cause; {then}")));
    }
    let mut unread = outcome.by_table.iter().flat_map(|table| table.unread.iter().map(move |it| (&table.table, it)));
    let Some((table, first)) = unread.next() else { return Ok(()) };
    let more = match unread.count() {
        0 => String::new(),
        count => format!("; and {}", many(count as u64, "more place")),
    };
    let remedy = match first.why.contains("tombstone") {
        true => "for tombstones, raise the source's tombstone_failure_threshold or compact them away",
        false => "remove the cause in that cluster",
    };
    let hint = format!("{remedy}; {then}");
    Err(problem(&codes::MIGRATE_UNREAD, &format!("{table} {}: {}{more}", first.condition, first.why), &hint))
}

fn remote(hosts: &[String], clusters: &Clusters) -> Result<Contact, Failure> {
    let login = |user: &String| {
        let typed = || {
            std::io::stdin().is_terminal().then(|| rpassword::prompt_password(format!("password of {user}: ")).ok())?
        };
        let password = std::env::var(PASSWORD).ok().or_else(typed);
        let password =
            password.ok_or_else(|| Failure::Usage(format!("--remote-user needs a password: set {PASSWORD}")))?;
        Ok::<_, Failure>(Login { user: user.clone(), password })
    };
    // Cassandra may ask for a certificate and for a password.
    let tls = Credentials::load(clusters.remote_certs.as_deref(), None)?.tls;
    let credentials = Credentials { tls, login: clusters.remote_user.as_ref().map(login).transpose()? };
    Ok(contact(hosts.iter().map(|host| address::parse(host)).collect::<Result<_, _>>()?, credentials, clusters))
}

fn kula(clusters: &Clusters, global: &Global) -> Result<Contact, Failure> {
    let client = Client::new(global)?;
    Ok(contact(
        vec![address::find(clusters.kula.as_deref(), "--kula HOST:PORT", &client, global)?],
        client.credentials,
        clusters,
    ))
}

fn contact(addresses: Vec<String>, credentials: Credentials, clusters: &Clusters) -> Contact {
    let level = Consistency::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(&clusters.consistency));
    Contact {
        addresses,
        credentials,
        consistency: level.unwrap_or(Consistency::LocalQuorum),
        patience: clusters.patience,
    }
}

fn show(global: &Global, facts: &serde_json::Value, text: &str) {
    match global.output {
        Output::Json => outln!("{facts}"),
        Output::Human => outln!("{}{text}", if std::io::stdout().is_terminal() { "\r\x1b[K" } else { "" }),
    }
}

/// Text of a cluster, without the characters that a terminal would obey.
fn printable(text: &str) -> String {
    text.chars().flat_map(|it| if it.is_control() { Vec::from_iter(it.escape_default()) } else { vec![it] }).collect()
}

fn problem(code: &Code, detail: &str, hint: &str) -> Failure {
    let status = if *code == codes::MIGRATE_GAVE_UP { 503 } else { 400 };
    Failure::Problem(
        json!({ "status": status, "title": code.title, "code": code.code, "detail": printable(detail), "hint": hint }),
    )
}

impl From<MigrateError> for Failure {
    fn from(error: MigrateError) -> Failure {
        let (code, hint) = match error {
            MigrateError::GaveUp { .. } => (
                &codes::MIGRATE_GAVE_UP,
                "check the address, the nodes, --consistency and --remote-certs, and run the same command again",
            ),
            MigrateError::Refused { .. } | MigrateError::Undecided { .. } | MigrateError::Unfit { .. } => {
                (&codes::MIGRATE_REFUSED, "remove the cause, and run the same command again")
            }
            MigrateError::Checkpoint { .. } => (&codes::FILE_UNUSABLE, "--checkpoint FILE names another file"),
        };
        problem(code, &error.to_string(), hint)
    }
}

struct Terminal(RefCell<ProgressLine>);

impl Observer for Terminal {
    fn note(&self, note: &str) {
        self.0.borrow_mut().note(&format!("note: {}", printable(note)));
    }

    fn progress(&self, Progress { table, rows, rows_per_second, share, time_left }: &Progress<'_>) {
        let left = time_left.map(|left| format!(", {} left", in_words(millis(left), " "))).unwrap_or_default();
        let line = format!(
            "{table}  {:.0} %  {} rows, {rows_per_second:.0} a second{left}",
            share * 100.0,
            print::count(*rows)
        );
        self.0.borrow_mut().show(&line);
    }
}
