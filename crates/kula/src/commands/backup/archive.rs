//! `kula backup archive`, and the archive's part in `list`, `verify` and `restore`.

use super::{ProgressLine, client, outcome};
use crate::{
    cli::{Global, Output},
    client::{Client, Failure},
    commands::admin::{asks, confirm},
    exit::Verdict,
    print,
};
use kula_backup::{
    Archive, ArchivePart, ArchiveScope, Backup, BackupError, Ending, Goal, Interval, Repository, shown_time,
};
use kula_types::{ClusterId, Name};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const ROUTE: &str = "/v1/backups/archive";
/// The most by which a mark lies before the time that was asked for, on a healthy cluster.
const EARLY_MAX: Duration = Duration::from_secs(2);
/// The distance between two marks of a follower's break, with the allowance for clocks.
const MARKS_APART: Duration = Duration::from_millis(750);

#[derive(Deserialize)]
pub struct Setting {
    pub scope: ArchiveScope,
    changed: bool,
    pub cluster_id: ClusterId,
    pub restored_from: Option<String>,
}

/// The times that a store can restore.
pub struct Times {
    /// The size of the archive; None if the store has none.
    bytes: Option<u64>,
    intervals: Vec<Interval>,
    /// The setting in each interval, if it can be read.
    scopes: Vec<Option<ArchiveScope>>,
    /// The keyspaces with other times, because other backups cover them.
    by_keyspace: BTreeMap<Name, Vec<Interval>>,
    /// The times that some keyspaces may lack.
    partial: Vec<Interval>,
    missing_parts: BTreeSet<ArchivePart>,
    needs_backup: bool,
}

impl Setting {
    pub fn of(client: &Client) -> Result<Setting, Failure> {
        Setting::read(client, client.expect("GET", ROUTE, &[], b"")?.json(&client.at)?)
    }

    fn read(client: &Client, answer: Value) -> Result<Setting, Failure> {
        serde_json::from_value(answer)
            .map_err(|error| Failure::Strange { at: client.at.clone(), why: error.to_string() })
    }

    pub fn in_words(&self) -> String {
        in_words(&self.scope)
    }
}

fn in_words(scope: &ArchiveScope) -> String {
    match scope {
        ArchiveScope::All => "all tables".into(),
        ArchiveScope::Keyspaces(names) => {
            format!("the tables of {}", Vec::from_iter(names.iter().map(Name::as_str)).join(", "))
        }
        _ => "no table".into(),
    }
}

/// The keyspaces that a new setting takes out of the archive. That needs a yes, unless the setting is `--off`.
fn confirm_removals(
    client: &Client,
    present: &ArchiveScope,
    wanted: &ArchiveScope,
    global: &Global,
) -> Result<Vec<String>, Failure> {
    let all = client.expect("GET", "/v1/keyspaces", &[], b"")?.json(&client.at)?;
    let names = all["keyspaces"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str());
    let removed =
        Vec::from_iter(names.filter(|name| includes(present, name) && !includes(wanted, name)).map(String::from));
    if !removed.is_empty() && *wanted != ArchiveScope::Off {
        let what = format!("--keyspace replaces the whole list; stop archiving {}", removed.join(", "));
        if !global.yes && !asks(global) {
            return Err(Failure::Usage(format!("{what}? Confirm that with --yes, or name them too")));
        }
        confirm(global, &what)?;
    }
    Ok(removed)
}

pub fn includes(scope: &ArchiveScope, keyspace: &str) -> bool {
    match scope {
        ArchiveScope::Keyspaces(names) => names.iter().any(|it| it.as_str() == keyspace),
        scope => *scope == ArchiveScope::All && !kula_operator::SYSTEM_KEYSPACES.contains(&keyspace),
    }
}

pub fn scope(is_all: bool, keyspaces: &[Name], is_off: bool, global: &Global) -> Result<Verdict, Failure> {
    let named = (!keyspaces.is_empty()).then(|| ArchiveScope::Keyspaces(keyspaces.iter().cloned().collect()));
    let (wanted, client) =
        (named.or(is_all.then_some(ArchiveScope::All)).or(is_off.then_some(ArchiveScope::Off)), client(global)?);
    let before = Setting::of(&client)?;
    let was_on = before.scope != ArchiveScope::Off;
    let removed =
        wanted.as_ref().map_or(Ok(Vec::new()), |wanted| confirm_removals(&client, &before.scope, wanted, global))?;
    let setting = match wanted {
        Some(scope) => Setting::read(&client, client.post_json(ROUTE, &json!({ "scope": scope }))?)?,
        None => before,
    };
    let is_gap = was_on && setting.changed;
    match global.output {
        Output::Json => outln!(
            "{}",
            json!({ "scope": setting.scope, "changed": setting.changed, "removed": removed, "is_gap": is_gap })
        ),
        Output::Human => outln!("the nodes log the writes of {} for the archive", setting.in_words()),
    }
    if !removed.is_empty() {
        errln!("WARNING: NO LONGER ARCHIVED, so that later times cannot be restored: {}", removed.join(", "));
        if !is_off {
            let all = Vec::from_iter(removed.iter().map(String::as_str).chain(keyspaces.iter().map(Name::as_str)));
            errln!("  to keep them: kula backup archive --keyspace {}", all.join(" --keyspace "));
        }
    }
    if is_gap && setting.scope != ArchiveScope::Off {
        errln!("WARNING: this change is a GAP for ALL keyspaces, also for those that were archived before");
        errln!(
            "  earlier times stay restorable; for later ones run `kula backup create` once the follower asks for it"
        );
    } else if setting.changed && setting.scope != ArchiveScope::Off {
        errln!(
            "note: later times become restorable once `kula backup follow` runs, and a new backup has been made after that"
        );
    }
    Ok(Verdict::Ok)
}

/// The archive as a restore finds it.
pub fn listed(repository: &Repository) -> Result<Archive, Failure> {
    let archive = repository.salvaged_archive()?;
    if let lost @ 1.. = repository.lost_markers(&archive)? {
        errln!(
            "WARNING: markers that are missing in volumes/: {lost}. Restores find their chunks, but a follower does not; make a new backup if it asks for one"
        );
    }
    Ok(archive)
}

impl Times {
    pub fn of(repository: &Repository) -> Result<Times, Failure> {
        let archive = listed(repository)?;
        let (intervals, needs_backup) = repository.restorable(&archive)?;
        let by_keyspace = repository.restorable_by_keyspace(&archive)?;
        let (partial, missing_parts) = (repository.partly_restorable(&archive)?, archive.missing_parts());
        Ok(Times {
            bytes: (!archive.is_empty()).then(|| archive.bytes()),
            scopes: repository.scopes(&archive, &intervals)?,
            intervals,
            by_keyspace,
            partial,
            missing_parts,
            needs_backup,
        })
    }

    pub fn facts(&self) -> Value {
        let interval = |it: &Interval| json!({ "first": shown_time(it.first), "last": shown_time(it.last), "ending": it.ending, "cluster_id": it.cluster });
        let mut restorable = Vec::from_iter(self.intervals.iter().map(interval));
        restorable.iter_mut().zip(&self.scopes).for_each(|(facts, scope)| facts["scope"] = json!(scope));
        let by_keyspace = self.by_keyspace.iter().map(|(name, own)| (name, Vec::from_iter(own.iter().map(interval))));
        let by_keyspace = BTreeMap::from_iter(by_keyspace);
        let span = |it: &Interval| json!({ "first": shown_time(it.first), "last": shown_time(it.last), "cluster_id": it.cluster });
        json!(self.bytes.map(|bytes| json!({
            "bytes": bytes,
            "restorable": restorable,
            "by_keyspace": by_keyspace,
            "partial": Vec::from_iter(self.partial.iter().map(span)),
            "missing_parts": self.missing_parts,
            "needs_backup": self.needs_backup,
        })))
    }

    pub fn print(&self) {
        let Some(bytes) = self.bytes else { return };
        outln!("\narchive: {}", print::bytes(bytes));
        let has_several = BTreeSet::from_iter(self.intervals.iter().map(|it| it.cluster)).len() > 1;
        for (Interval { cluster, first, last, ending, .. }, scope) in self.intervals.iter().zip(&self.scopes) {
            let cluster = if has_several { format!(" (cluster {:.8})", cluster.0.to_string()) } else { String::new() };
            outln!("restorable: {} to {}{cluster}", shown_time(*first), shown_time(*last));
            outln!(
                "  of {}",
                scope.as_ref().map_or_else(|| "unknown tables: run `kula backup verify`".into(), in_words)
            );
            match ending {
                Ending::Pause => outln!(
                    "  then a pause: the follower was down or behind, too many nodes were away, or a catalog is damaged; a restore with --table may still find its times"
                ),
                Ending::Gap => outln!("  then a GAP: writes are missing from the archive"),
                _ => {}
            }
        }
        for (keyspace, own) in &self.by_keyspace {
            let times =
                Vec::from_iter(own.iter().map(|it| format!("{} to {}", shown_time(it.first), shown_time(it.last))));
            let times = if times.is_empty() { "none".into() } else { times.join(", ") };
            outln!("times with a backup that covers keyspace {keyspace}: {times}");
        }
        for Interval { first, last, .. } in &self.partial {
            let (first, last) = (shown_time(*first), shown_time(*last));
            outln!(
                "NOT ALL KEYSPACES: {first} to {last}; too many logs of some were away or lost, or a table lacks restored rows, and a restore names them"
            );
        }
        for part in &self.missing_parts {
            outln!("part {part} is missing from the newest times: run `kula backup follow --part {part}`");
        }
        if self.needs_backup {
            outln!("the newest writes cannot be restored until a new backup is made: run `kula backup create`");
        }
    }
}

/// Reads the archive, or its part after one backup, and returns the number of chunks. Fails if any is damaged or missing.
pub fn verify(repository: &Repository, after: Option<&Backup>, cluster: Option<ClusterId>) -> Result<u64, Failure> {
    let (archive, mut line, mut done) = (listed(repository)?.of_cluster(cluster), ProgressLine::new(), 0);
    let verified = repository.verify_archive(&archive, after, move |bytes| {
        done += bytes;
        line.show(&format!("verify  {} of the archive", print::bytes(done)));
    })?;
    let Some((first, others)) = verified.findings.split_first() else { return Ok(verified.chunks) };
    errln!(
        "note: the archive has one copy of each write. `kula backup list` shows the times that are left, and a new backup makes later ones restorable"
    );
    outcome::print_some(others, |finding| format!("also {}: {finding}", finding.code().code));
    Err(first.clone().into())
}

/// Whether a restore cannot promise the seconds just before the time that was asked for.
pub fn is_early(source: &Backup, goal: &Goal) -> bool {
    ends_before(source, goal, EARLY_MAX)
}

/// Whether a later mark may lie before the time that was asked for.
pub fn may_skip_a_mark(source: &Backup, goal: &Goal) -> bool {
    ends_before(source, goal, MARKS_APART)
}

fn ends_before(source: &Backup, goal: &Goal, by: Duration) -> bool {
    let Goal::Time(asked, _) = goal else { return false };
    source.cut().is_some_and(|cut| cut.complete_until.saturating_add(by) < *asked)
}

/// Refuses a source that may lack the writes before the time that was asked for. If the loss is accepted, returns the verdict.
pub fn check_time(source: &Backup, goal: &Goal, accepts_loss: bool) -> Result<Option<Verdict>, Failure> {
    let Some(cut) = source.cut().filter(|_| is_early(source, goal)) else { return Ok(None) };
    let loss = format!(
        "writes after {} may be missing, because the follower was away or behind at that time",
        shown_time(cut.complete_until)
    );
    if !accepts_loss {
        return Err(BackupError::NotRestorable { why: format!("{loss}; --accept-loss restores what there is") }.into());
    }
    errln!("WARNING: {loss}");
    Ok(Some(Verdict::Degraded))
}
