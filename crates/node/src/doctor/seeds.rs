//! The doctor's checks with other nodes: the names of the seeds, their answers to this node's hello, and their clocks.

use super::{Check, Finding, Report, Severity, directory::Candidate};
use crate::{advertise, config::Config};
use futures::{StreamExt, stream};
use kula_clock::{Clock, SystemClock, limits::AHEAD_MAX};
use kula_net::{Net, OsNet};
use kula_operator::codes;
use kula_tls::NodeTls;
use kula_transport::{
    acceptance::is_of_directory,
    dry_run,
    limits::{CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT},
};
use kula_types::span::{in_words, millis};
use kula_wire::verbs::link::Refusal;
use tokio::time::timeout;

pub const SET_CLOCK: &str = "timedatectl: whether the clock is synchronised; timedatectl set-ntp true";
/// Seeds that are asked at the same time, well below the resolver's bound on lookups.
const SEEDS_AT_ONCE: usize = 16;

struct Answer {
    refusal: Option<Refusal>,
    /// The least by which this machine's clock is ahead of the seed's; negative if it is behind.
    ahead_ms: i64,
}

enum SeedError {
    Unresolved(String),
    Unreachable(String),
    Handshake(String),
}

pub async fn examine(config: &Config, candidate: &Candidate, tls: Option<&NodeTls>, report: &mut Report) {
    let seeds = &config.join.seeds;
    let asked = stream::iter(seeds).map(|seed| ask(seed, config, candidate, tls)).buffered(SEEDS_AT_ONCE);
    let mut ahead_ms = Vec::new();
    for (seed, answer) in seeds.iter().zip(asked.collect::<Vec<_>>().await) {
        match answer {
            Ok(answer) => {
                ahead_ms.push(answer.ahead_ms);
                answer.refusal.iter().for_each(|refusal| refused(seed, refusal, candidate, report));
            }
            Err(error) => failed(seed, error, report),
        }
    }
    ahead_ms.sort_unstable();
    if seeds.is_empty() {
        report.skip(Check::Seeds, "none is configured");
    }
    let Some(&median_ms) = ahead_ms.get(ahead_ms.len() / 2) else {
        return report.skip(Check::Clock, "no running seed to compare it with");
    };
    report.conclude(
        Check::Seeds,
        format!("{} of {} answer, for cluster {:?}", ahead_ms.len(), seeds.len(), config.cluster),
    );
    if median_ms.unsigned_abs() > millis(AHEAD_MAX) {
        let way = if median_ms > 0 { "ahead of" } else { "behind" };
        let what = format!("this machine's clock is {} {way} the seeds'", in_words(median_ms.unsigned_abs(), " "));
        report.add(Check::Clock, Severity::Warning, codes::NODE_CLOCK_OFF, what, SET_CLOCK);
    }
    report.conclude(Check::Clock, format!("within {} ms of the seeds'", millis(AHEAD_MAX)));
}

async fn ask(seed: &str, config: &Config, candidate: &Candidate, tls: Option<&NodeTls>) -> Result<Answer, SeedError> {
    const LATE: &str = "no answer in time";
    advertise::look_up(seed, &OsNet).await.map_err(SeedError::Unresolved)?;
    if seed == candidate.me.address {
        return Err(SeedError::Unreachable("it is this node".into()));
    }
    if config.tls.is_on() && tls.is_none() {
        return Err(SeedError::Unreachable("asking it needs a valid certificate".into()));
    }
    let connected =
        timeout(CONNECT_TIMEOUT, OsNet.connect(seed)).await.map_err(|_| SeedError::Unreachable(LATE.into()))?;
    let socket = connected.map_err(|error| SeedError::Unreachable(error.kind().to_string()))?;
    let socket = if let Some(tls) = tls { tls.connect_peer(socket).0 } else { socket };
    let clock = SystemClock::new();
    let asked = clock.wall().micros();
    let answer =
        timeout(HANDSHAKE_TIMEOUT, dry_run::handshake(socket, &candidate.me, &candidate.admission, &clock)).await;
    let answer =
        answer.map_err(|_| SeedError::Handshake(LATE.into()))?.map_err(|why| SeedError::Handshake(why.to_string()))?;
    // The seed read its clock at some moment between the question and the answer.
    let theirs = answer.clock.micros();
    let ours = theirs.max(asked).min(clock.wall().micros());
    Ok(Answer { refusal: answer.refusal, ahead_ms: ours.saturating_sub(theirs) / 1_000 })
}

fn refused(seed: &str, refusal: &Refusal, candidate: &Candidate, report: &mut Report) {
    // With a faulty directory the hello had a random id, so the seed's opinion of that id means nothing.
    if report.has_finding(Check::Directory) && is_of_directory(refusal, candidate.me.node, true) {
        return;
    }
    let next = match refusal {
        Refusal::OtherCluster { ours, .. } => {
            format!("correct the seeds, or join their cluster: --set cluster={ours:?}")
        }
        _ => format!("kula explain {}: the step for each reason", codes::PEER_REFUSED.code),
    };
    let what = format!("seed {seed} would refuse this node: {refusal}");
    let why = "A node serves nobody until a member of its cluster accepts it".into();
    let code = codes::REFUSED_BY_CLUSTER.code;
    report.findings.push(Finding { check: Check::Seeds, severity: Severity::Error, code, what, why, next });
}

fn failed(seed: &str, error: SeedError, report: &mut Report) {
    match error {
        SeedError::Unresolved(why) => {
            let host = seed.rsplit_once(':').map_or(seed, |(host, _)| host);
            let why = why.trim_start_matches(seed).trim_start_matches(": ");
            let next = format!("getent hosts {host}; correct --seed or join.seeds");
            report.add(
                Check::Seeds,
                Severity::Error,
                codes::HOST_UNKNOWN,
                format!("seed {seed} cannot be resolved: {why}"),
                &next,
            );
        }
        // No seed runs before the first start of a cluster, so this is no finding.
        SeedError::Unreachable(why) => report.skip(Check::Seeds, format!("{seed}: {why}")),
        SeedError::Handshake(why) => {
            let next = "name its peer port: --seed HOST:7000; give both nodes --certs of one authority, or neither";
            report.add(
                Check::Seeds,
                Severity::Error,
                codes::SEED_FOREIGN,
                format!("the handshake with seed {seed} failed: {why}"),
                next,
            );
        }
    }
}
