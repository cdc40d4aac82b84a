//! `kula backup restore` of a whole backup. The nodes verify it, and then all read the copies that have passed.

use super::{
    archive, follow, outcome,
    search::{Chosen, Search},
};
use crate::{
    cli::{Global, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_backup::{
    AnyOrder, Backup, BackupError, BackupName, Finding, Report, Repository, SourceSet, Started, TableSource, Work,
};
use kula_operator::codes;
use serde_json::json;
use std::time::Duration;

pub struct Restore<'a> {
    pub client: &'a Client,
    pub repository: &'a Repository,
    pub accepts_loss: bool,
    pub has_old_access: bool,
    pub wait: Duration,
    pub global: &'a Global,
}

impl Restore<'_> {
    pub fn run(
        &self,
        search: &Search<'_>,
        Chosen { mut backup, goal }: Chosen,
        skips_verify: bool,
    ) -> Result<Verdict, Failure> {
        let applies_later = follow::applies_later_access(self.client)?;
        let findings = [&self.repository.verify_header()?[..], backup.findings()].concat();
        let mut report = Report::default();
        report.findings = findings.iter().map(Finding::from).collect();
        let (mut verifies, mut has_begun) = (!skips_verify, false);
        loop {
            let survey = |it: &mut Backup| {
                if !self.may_restore(it) || (!verifies && it.cut().is_none()) {
                    return Ok(Report::default());
                }
                self.survey(it)
            };
            let (best, surveyed) = search.best(Chosen { backup, goal: goal.clone() }, &survey)?;
            backup = best;
            report.add(surveyed);
            verifies |= backup.cut().is_some();
            if !self.may_restore(&backup) {
                if has_begun {
                    errln!(
                        "note: the cluster has a part of the data; keep clients away, and continue with --accept-loss, or restore into an empty cluster without --skip-verify"
                    );
                }
                return self.refuse(&backup, &report);
            }
            let least = archive::check_time(&backup, &goal, self.accepts_loss)?;
            let access = self.later_access(&backup)?;
            follow::check_later_access(applies_later, &access.concat(), ", or give --old-access")?;
            let mut sources = backup.source_set();
            sources.old_access = self.has_old_access && applies_later;
            match restore_from(self.client, self.repository, &backup.name, Some(sources), self.wait) {
                Err(failure) if !verifies && is_damage(&failure) => {
                    errln!("note: the restore has met damage, and begins again after a verification");
                    (verifies, has_begun) = (true, true);
                }
                restored => {
                    report.add(restored?);
                    let verdict = self.conclude(&backup, &report, &access);
                    return Ok(least.unwrap_or(verdict));
                }
            }
        }
    }

    /// The columns that were masked after the source, and the roles that have lost access since.
    fn later_access(&self, source: &Backup) -> Result<[Vec<String>; 2], Failure> {
        if self.has_old_access {
            return Ok(Default::default());
        }
        let later = self.repository.later(source).inspect_err(|_| {
            errln!(
                "note: a restore reads the later masks and roles too; with --old-access it takes those of its source"
            );
        })?;
        Ok([later.masked_columns(source), later.limited_roles(source)])
    }

    fn may_restore(&self, backup: &Backup) -> bool {
        self.accepts_loss || backup.fills_cluster()
    }

    /// Has the members look for damage, and leaves it out of `backup`.
    fn survey(&self, backup: &mut Backup) -> Result<Report, Failure> {
        let (store, name, sources) = (self.repository.access.clone(), backup.name.clone(), backup.source_set());
        let started: Started =
            follow::post(self.client, "verify", &json!({ "store": store, "backup": name, "sources": sources }))?;
        let order =
            started.with(Work::Survey { source: TableSource::Backup { store, backup: name }, table: None, sources });
        let report = follow::survey(self.client, &order, self.wait)?;
        backup.leave_out(&report.left_out);
        Ok(report)
    }

    fn refuse(&self, backup: &Backup, report: &Report) -> Result<Verdict, Failure> {
        outcome::of_findings(&report.findings);
        if let Some(BackupError::NotFound { what }) = backup.findings().first() {
            let what = format!("{what}; --backup NAME takes another, and --accept-loss what this one has");
            return Err(BackupError::NotFound { what }.into());
        }
        let facts = json!({ "restored": false, "findings": report.findings });
        Ok(outcome::of_backup(backup, "not restored without --accept-loss", facts, self.global))
    }

    fn conclude(&self, backup: &Backup, report: &Report, [masked, limited]: &[Vec<String>; 2]) -> Verdict {
        outcome::of_findings(&report.findings);
        let kinds = [
            ("columns that were masked later, and have that mask", masked),
            ("roles that were dropped or changed later, and have no more than their latest access", limited),
        ];
        for (kind, names) in kinds.into_iter().filter(|(_, names)| !names.is_empty()) {
            errln!("note: {kind}: {}", names.len());
            outcome::print_some(names, |name| name.escape_debug().to_string());
        }
        let mut facts = outcome::facts(report);
        (facts["restored"], facts["added_masks"], facts["limited_roles"]) =
            (json!(true), json!(masked), json!(limited));
        let filled = Vec::from_iter(report.tables.iter().filter(|(_, amount)| amount.partitions > 0));
        let done = format!("restored (tables: {}, {})", filled.len(), outcome::amount(report));
        if self.global.output == Output::Human {
            outcome::print_some(&filled, |(table, it)| {
                format!("{table}: partitions: {}, {}", it.partitions, print::bytes(it.bytes))
            });
        }
        let verdict = outcome::of_backup(backup, &done, facts, self.global);
        outcome::warn_if_nothing(report, &format!("backup {}", backup.name));
        verdict
    }
}

pub fn restore(client: &Client, repository: &Repository, name: &BackupName, wait: Duration) -> Result<(), Failure> {
    restore_from(client, repository, name, None, wait).map(drop)
}

fn restore_from(
    client: &Client,
    repository: &Repository,
    name: &BackupName,
    sources: Option<SourceSet>,
    wait: Duration,
) -> Result<Report, Failure> {
    let order = AnyOrder::Whole(follow::start(client, "restore", json!({ "backup": name }), repository, sources)?);
    follow::until_over(client, &order, wait)
        .inspect_err(|_| errln!("note: the restore is not finished; keep clients away from this cluster"))?;
    Ok(follow::report(client, &order))
}

fn is_damage(failure: &Failure) -> bool {
    matches!(failure, Failure::Problem(it) if [codes::BACKUP_DAMAGED, codes::BACKUP_OBJECT_MISSING].iter().any(|code| it["code"] == code.code))
}
