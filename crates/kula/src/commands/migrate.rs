//! `kula migrate`: connects to both clusters, and prints progress and results.

use super::{admin::confirm, backup::ProgressLine, cql::address};
use crate::{
    cli::{Between, Clusters, Global, Migrate, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use anyhow::Context;
use kula_cql::protocol::Consistency;
use kula_migrate::{
    Cluster, Contact, KeyspaceReport, Mend, MigrateError, Migration, Observer, Outcome, Progress, Severity,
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
    runtime.block_on(async {
        match command {
            Migrate::Check { from, keyspace, clusters } => check(from, keyspace.as_deref(), clusters, global).await,
            Migrate::Copy { of, schema_only } => {
                between(of, global, async |migration| copy(migration, of, *schema_only, global).await).await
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
                between(of, global, async |migration| {
                    verify(migration, of, mend.map_or(Mend::Nothing, |it| it.1), global).await
                })
                .await
            }
        }
    })
}

async fn between(
    of: &Between,
    global: &Global,
    work: impl AsyncFnOnce(Migration<'_>) -> Result<(), Failure>,
) -> Result<Verdict, Failure> {
    let contacts =
        (remote(if of.to.is_empty() { &of.from } else { &of.to }, &of.clusters)?, kula(&of.clusters, global)?);
    let (remote, kula) = (Cluster::connect(contacts.0).await?, Cluster::connect(contacts.1).await?);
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
        observer: &Terminal(RefCell::new(ProgressLine::new())),
    };
    work(migration).await.map(|()| Verdict::Ok)
}

async fn copy(migration: Migration<'_>, of: &Between, is_schema_only: bool, global: &Global) -> Result<(), Failure> {
    if is_schema_only {
        let tables = migration.copy_schema().await?;
        show(
            global,
            &json!({ "tables": tables }),
            &format!("the target has the schema of {} (tables: {tables})", of.keyspace),
        );
        return Ok(());
    }
    let outcome = migration.copy().await?;
    report(global, &outcome, "copied", of);
    if outcome.faulty > 0 {
        let hint = "change or delete these rows in the source, and run kula migrate verify --fix";
        return Err(problem(
            &codes::MIGRATE_REFUSED,
            &format!("rows that the target has refused: {}", outcome.faulty),
            hint,
        ));
    }
    if of.to.is_empty() { Ok(()) } else { verify(migration, of, Mend::Copy, global).await }
}

async fn verify(migration: Migration<'_>, of: &Between, mend: Mend, global: &Global) -> Result<(), Failure> {
    let checkpoint = of.checkpoint.clone().unwrap_or_else(|| format!("{}.kula-verify", of.keyspace).into());
    let outcome = Migration { checkpoint, ..migration }.verify(mend).await?;
    report(global, &outcome, "compared", of);
    let hint = match mend {
        _ if outcome.faulty == 0 => return Ok(()),
        Mend::Nothing => "kula migrate verify --fix copies them again",
        Mend::Copy => {
            "the target has newer data or deletes; stop all writes, and kula migrate verify --overwrite replaces them"
        }
        Mend::Overwrite => "stop all writes and run the same command again",
    };
    Err(problem(&codes::MIGRATE_DIFFERS, &format!("rows that differ: {}", outcome.faulty), hint))
}

fn report(global: &Global, outcome: &Outcome, done: &str, of: &Between) {
    let Outcome { tables, rows, faulty, named, mended, later, seconds } = outcome;
    let mut lines = Vec::from_iter(named.iter().map(|row| printable(row)));
    lines.extend((*faulty > named.len() as u64).then(|| format!("and {} more", faulty - named.len() as u64)));
    lines.push(format!("{done} {} in {seconds:.1} s (tables: {tables}, rows: {})", of.keyspace, print::count(*rows)));
    lines.extend((*mended > 0).then(|| format!("rows that differed and are equal now: {mended}")));
    lines.extend((*later > 0).then(|| format!("rows with equal values and later write times in the target: {later}")));
    show(global, &json!(outcome), &lines.join("\n"));
}

async fn check(
    from: &[String],
    keyspace: Option<&str>,
    clusters: &Clusters,
    global: &Global,
) -> Result<Verdict, Failure> {
    let (of_source, of_target) = (remote(from, clusters)?, kula(clusters, global)?);
    let (source, target) = (Cluster::connect(of_source).await?, Cluster::connect(of_target).await);
    let other = |target: Cluster| if target.is_same_as(&source) { Err("it is the source".into()) } else { Ok(target) };
    let target = target.map_err(|error| printable(&error.to_string())).and_then(other);
    let target = target.inspect_err(|why| errln!("note: Kula's data centres and tables are not checked: {why}")).ok();
    let reports =
        kula_migrate::check(&source, target.as_ref(), keyspace, &clusters.datacentres.iter().cloned().collect())
            .await?;
    let pages = reports.iter().map(|report| format!("\n\n{}", page(report))).collect::<String>();
    let head = format!("{}: release {}, keyspaces: {}", source.name(), printable(&source.release), reports.len());
    show(global, &json!({ "release": source.release, "keyspaces": reports }), &(head + &pages));
    let refused =
        reports.iter().flat_map(|report| &report.findings).filter(|it| it.severity == Severity::Refused).count();
    if refused > 0 {
        let hint = "change the source or the application; kula migrate copy --table takes chosen tables";
        return Err(problem(&codes::MIGRATE_REFUSED, &format!("things that Kula refuses: {refused}"), hint));
    }
    Ok(Verdict::Ok)
}

fn page(KeyspaceReport { keyspace, table_bytes, findings }: &KeyspaceReport) -> String {
    let size = match table_bytes.values().fold(0_u64, |sum, bytes| sum.saturating_add(*bytes)) {
        0 => "no estimate of its size yet".into(),
        bytes => format!("about {} in each replica", print::bytes(bytes)),
    };
    let lines = findings.iter().map(|finding| {
        let severity = match finding.severity {
            Severity::Refused => "refused",
            Severity::NeedsPause => "needs a pause",
            Severity::Differs => "differs",
            Severity::Approximated => "approximated",
        };
        format!("\n  {severity:<14}{}", printable(&finding.what))
    });
    format!("keyspace {} (tables: {}): {size}{}", printable(keyspace), table_bytes.len(), lines.collect::<String>())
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
    Ok(contact(hosts.iter().map(|host| address(Some(host), "")).collect::<Result<_, _>>()?, credentials, clusters))
}

fn kula(clusters: &Clusters, global: &Global) -> Result<Contact, Failure> {
    let client = Client::new(global)?;
    Ok(contact(vec![address(clusters.kula.as_deref(), &client.at)?], client.credentials, clusters))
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
                "check the address, the nodes and --remote-certs, and run the same command again",
            ),
            MigrateError::Refused { .. } | MigrateError::Unfit { .. } => {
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
