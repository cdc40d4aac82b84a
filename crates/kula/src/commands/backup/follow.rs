//! Starts a job and watches its tasks. Nodes store no credentials, so one that was restarted gets the order again.

use super::of_cause;
use crate::{
    client::{Client, Failure},
    commands::tasks::{is_over, list, of_task, summary, tasks},
    exit::Verdict,
    print,
};
use kula_backup::{AnyOrder, BackupError, Job, JobKind, Order, Report, Repository, SourceSet, Started};
use kula_clock::stopwatch::now;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{IsTerminal, Write},
    thread::sleep,
    time::{Duration, Instant},
};

/// Refuses a restore by nodes that would undo the later changes of these columns or roles.
pub fn check_later_access(is_applied: bool, changed: &[String], advice: &str) -> Result<(), Failure> {
    let Some(first) = changed.first().filter(|_| !is_applied) else { return Ok(()) };
    let why = format!(
        "this restore would undo a later mask or revocation of {first}; run `kula upgrade finalize` first{advice}"
    );
    Err(BackupError::Refused { why }.into())
}
pub const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Shortest interval between two repetitions of the order. Each is an entry of the audit.
const RESUME_EVERY: Duration = Duration::from_secs(1);
/// Interval between two lines of progress, if the output is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(10);

pub fn start(
    client: &Client,
    route: &str,
    mut body: Value,
    repository: &Repository,
    sources: Option<SourceSet>,
) -> Result<Order, Failure> {
    body["store"] = json!(repository.access);
    sources.iter().for_each(|sources| body["sources"] = json!(sources));
    let job: Job = post(client, route, &body)?;
    announce(job.task);
    Ok(Order { store: repository.access.clone(), job, sources })
}

/// Whether the nodes of a restore apply the later masks and revocations of its store.
pub fn applies_later_access(client: &Client) -> Result<bool, Failure> {
    let format = client.ask("GET", "/v1/status", &[], b"")?.json(&client.at)?["format"].as_u64();
    Ok(format.is_some_and(kula_placement::restores_later_access))
}

/// The reports of the members on a job that is done. The job has succeeded even if they cannot be had.
pub fn report(client: &Client, order: &AnyOrder) -> Report {
    let started = Started { task: order.task(), members: order.members().to_vec() };
    post(client, "report", &json!(started)).unwrap_or_else(|_| {
        let mut report = Report::default();
        report.unreported = started.members.into_iter().map(|member| member.name).collect();
        report
    })
}

/// Waits for a job that looks for damage, and returns what all members have found.
pub fn survey(client: &Client, order: &AnyOrder, wait: Duration) -> Result<Report, Failure> {
    errln!("task {} verifies the data first", order.task());
    until_over(client, order, wait)?;
    let report = report(client, order);
    match report.unreported.first() {
        Some(node) => Err(of_cause(node, "the result of its verification is lost; nothing was restored")),
        None => Ok(report),
    }
}

pub fn post<T: DeserializeOwned>(client: &Client, route: &str, body: &Value) -> Result<T, Failure> {
    let answer = serde_json::from_value(client.post_json(&format!("/v1/backups/{route}"), body)?);
    answer.map_err(|error| Failure::Strange { at: client.at.clone(), why: error.to_string() })
}

pub fn announce(task: impl std::fmt::Display) {
    errln!("task {task} has begun, and goes on if this command ends; kula task cancel {task} stops it");
}

/// Waits until each member has ended its task, or has been away for `wait`. Returns the failures of a backup's tasks. A
/// restore needs every member, so its first failure cancels the rest.
pub fn until_over(client: &Client, order: &AnyOrder, wait: Duration) -> Result<Vec<Failure>, Failure> {
    let (id, is_restore) = (order.task().to_string(), order.kind() == JobKind::Restore);
    // The members that have not ended, with the time at which their task was last seen.
    let mut open: BTreeMap<&str, Instant> = order.members().iter().map(|member| (&*member.name, now())).collect();
    let (mut line, mut failures) = (ProgressLine::new(), Vec::new());
    let mut resumed: Option<Instant> = None;
    loop {
        sleep(LOOK_EVERY);
        let all = tasks_within(client, wait)?;
        let found = of_task(&all, &id);
        let silent: Vec<&str> = list(&all["silent"]).iter().filter_map(Value::as_str).collect();
        if !found.is_empty() {
            line.show(&summary(&found, &silent));
        }
        if found.iter().any(|task| task["state"] == "cancelled") {
            return Err(BackupError::Cancelled.into());
        }
        let mut is_forgotten = false;
        open.retain(|node, seen| {
            match found.iter().find(|task| task["node"] == *node) {
                Some(task) if is_over(task) => {
                    let cause = task["cause"].as_str().unwrap_or_default();
                    line.note(&format!("{node}: {cause}"));
                    failures.extend((task["state"] == "failed").then(|| of_cause(node, cause)));
                    return false;
                }
                Some(_) => *seen = now(),
                None if seen.elapsed() > wait => {
                    failures.extend(is_restore.then(|| of_cause(node, "the node did not come back in time")));
                    return false;
                }
                None => is_forgotten |= !silent.contains(node),
            }
            true
        });
        if is_restore && let Some(failure) = failures.pop() {
            cancel(client, &id);
            return Err(failure);
        }
        if is_forgotten && resumed.is_none_or(|resumed| resumed.elapsed() >= RESUME_EVERY) {
            resumed = Some(now());
            // After a failure the next look finds the task still missing.
            drop(client.post_json("/v1/backups/resume", &json!(order)));
        }
        // A repeated order also reaches a member that was restarted after the end of its task.
        if open.is_empty() && found.iter().all(|task| is_over(task)) {
            return Ok(failures);
        }
    }
}

/// Cancels a task and waits for its end, so that the next command finds no member busy with it.
fn cancel(client: &Client, id: &str) {
    drop(client.ask("POST", &format!("/v1/tasks/{id}/cancel"), &[], b""));
    let (began, is_running) = (now(), || tasks(client).is_ok_and(|all| !of_task(&all, id).into_iter().all(is_over)));
    while began.elapsed() < kula_backup::limits::MEMBER_TIMEOUT && is_running() {
        sleep(LOOK_EVERY);
    }
}

/// The node of `--at` may be restarting too.
fn tasks_within(client: &Client, wait: Duration) -> Result<Value, Failure> {
    let began = now();
    loop {
        match tasks(client) {
            Err(failure) if failure.verdict() == Verdict::Unavailable && began.elapsed() < wait => sleep(LOOK_EVERY),
            answer => return answer,
        }
    }
}

/// Progress on standard error: one line that changes on a terminal, and a line now and then elsewhere.
pub struct ProgressLine {
    shown: Instant,
}

impl ProgressLine {
    pub fn new() -> ProgressLine {
        ProgressLine { shown: now() }
    }

    pub fn show(&mut self, line: &str) {
        if !replace_on_terminal(line) && self.shown.elapsed() >= LINE_EVERY {
            self.note(line);
        }
    }

    /// Makes room for other output on a terminal.
    pub fn clear(&mut self) {
        replace_on_terminal("");
    }

    /// Prints a line that stays.
    pub fn note(&mut self, line: &str) {
        replace_on_terminal("");
        errln!("{line}");
        self.shown = now();
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        replace_on_terminal("");
    }
}

/// Returns false if standard error is no terminal.
fn replace_on_terminal(line: &str) -> bool {
    let mut err = std::io::stderr().lock();
    let shown = || line.chars().take(print::width().saturating_sub(1)).collect::<String>();
    err.is_terminal() && write!(err, "\r\x1b[K{}", shown()).is_ok()
}
