//! `kula rollout`: the shell of `kula_autoscale::rollout`, as the process of a pod.

use super::ok_to_stop;
use crate::{
    cli::{Global, Rollout},
    client::{Client, Failure},
    exit::Verdict,
    signals::until_stopped,
};
use anyhow::Context;
use kula_clock::stopwatch;
use kula_node::autoscale::{
    limits::{ROLLOUT_ASKED_MAX, ROLLOUT_LOOK_EVERY},
    provisioner::ApiServer,
    rollout::{Answer, Machine, Pod, Pods, State, StatefulSet, Step},
};
use kula_operator::codes;
use std::{collections::BTreeMap, time::Duration};

pub fn run(wanted: &Rollout, global: &Global) -> Result<Verdict, Failure> {
    if wanted.pause < Duration::from_secs(1) {
        return Err(Failure::Usage("--pause is at least 1s".into()));
    }
    let api = ApiServer::in_cluster();
    let namespace = api.namespace().context("kula rollout runs only in a pod of Kubernetes")?;
    let set = StatefulSet { api, namespace, name: wanted.statefulset.clone() };
    if wanted.prepare {
        let ended = until_stopped(async { Ok(set.prepare().await.context("cannot change the StatefulSet")?) })?;
        return Ok(ended.map_or(Verdict::Error, |()| Verdict::Ok));
    }
    if wanted.check {
        let ended = until_stopped(async { Ok(set.is_rolled_out().await.context("cannot read the StatefulSet")?) })?;
        let (not, verdict) = if ended == Some(true) { ("", Verdict::Ok) } else { ("not ", Verdict::Degraded) };
        outln!("{not}all pods of {} are updated and ready", set.name);
        return Ok(verdict);
    }
    until_stopped(watch(&set, wanted.pause, global)).map(|_| Verdict::Ok)
}

async fn watch(set: &StatefulSet, pause: Duration, global: &Global) -> Result<(), Failure> {
    let (began, mut machine, mut said) = (stopwatch::now(), Machine::new(pause), String::new());
    loop {
        let line = look(set, &mut machine, || began.elapsed(), global).await.unwrap_or_else(|error| {
            // Time in which the pods were not seen must not count as a pause.
            machine = Machine::new(pause);
            format!("waiting: {error:#}")
        });
        if line != said {
            outln!("{line}");
            said = line;
        }
        tokio::time::sleep(ROLLOUT_LOOK_EVERY).await;
    }
}

/// Restarts at most one pod, and returns a line for the log.
async fn look(
    set: &StatefulSet,
    machine: &mut Machine,
    now: impl Fn() -> Duration,
    global: &Global,
) -> anyhow::Result<String> {
    let (mut answers, mut asked) = (BTreeMap::new(), None);
    loop {
        let pods = set.pods().await?;
        match machine.step(now(), &pods, &answers) {
            Step::Done => return Ok("no pod waits for a restart".into()),
            Step::Wait(why) => return Ok(format!("waiting: {why}")),
            Step::Restart(pod) if pod.state == State::Down || asked.as_ref() == Some(&pod.uid) => {
                set.delete(pod).await?;
                return Ok(match answers.get(&pod.name).map(Answer::why) {
                    None => format!("restarting {}, which is down", pod.name),
                    Some("") => format!("restarting {}", pod.name),
                    Some(why) => format!("restarting {}: {why}", pod.name),
                });
            }
            // Only the newest answer is fresh enough for a restart.
            Step::Ask(pod) | Step::Restart(pod) => {
                let (about, among, global) = (pod.clone(), pods.clone(), global.clone());
                #[allow(clippy::disallowed_methods, reason = "the client blocks, and SIGTERM must be heard meanwhile")]
                let answer = tokio::task::spawn_blocking(move || ask(&about, &among, &global)).await?;
                answers.insert(pod.name.clone(), answer);
                asked = Some(pod.uid.clone());
            }
        }
    }
}

/// The first answer of a ready pod, or else of the pod itself. A pod that is cut off would call all others idle.
fn ask(about: &Pod, among: &Pods, global: &Global) -> Answer {
    let mut ready = Vec::from_iter(among.all.iter().filter(|pod| pod.state == State::Ready));
    // An updated pod has the newer release.
    ready.sort_by_key(|pod| pod.is_outdated);
    let mut why = String::new();
    for asked in ready.into_iter().take(ROLLOUT_ASKED_MAX).chain([about]) {
        let at = global.at.replacen("://", &format!("://{}.", asked.name), 1);
        // Each client reads the certificate anew, because it is renewed.
        let client = Client::new(&Global { at, ..global.clone() });
        match client.and_then(|client| ok_to_stop::ask(&client, std::slice::from_ref(&about.name))) {
            Ok(answer) if about.state != State::Ready && answer["non_members"][0].is_string() => {
                return Answer::NoMember;
            }
            Ok(answer) => {
                // The autoscaler removes a pod and its volume only if it has watched the whole leave.
                let leaving = answer["leaving"][0].as_str().map(|name| format!("{name} is leaving the cluster"));
                let (ok, idle) = (answer["ok"] == true && leaving.is_none(), answer["idle"] == true);
                return Answer::Given {
                    ok,
                    idle,
                    why: leaving.unwrap_or_else(|| ok_to_stop::reasons(&answer).join("; ")),
                };
            }
            Err(failure) if failure.code() == Some(codes::NO_SUCH_NODE.code) => return Answer::NoMember,
            Err(failure) => why = failure.why().unwrap_or_else(|| failure.to_string()),
        }
    }
    Answer::Missing { why }
}
