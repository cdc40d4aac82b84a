//! `kula doctor`: the checks of a start without the start, and checks for faults that would show only later.
//!
//! The doctor examines the real machine, writes nothing, and goes on after a finding. Commit log and tables are not read.

mod directory;
mod seeds;

use crate::config::memory_bytes;
use crate::{
    Port, StartError, StartOptions, advertise, certificates,
    config::{Config, Layers, load},
    descriptors,
};
use kula_net::OsNet;
use kula_operator::codes::{self, Code};
use kula_tls::NodeTls;
use rustix::process::{Resource, getrlimit};
use serde::Serialize;
use slog::Logger;

/// The subject of a group of checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub enum Check {
    Configuration,
    Ports,
    Limits,
    Certificates,
    Directory,
    Disk,
    Seeds,
    Clock,
}

impl From<Check> for &str {
    fn from(check: Check) -> Self {
        match check {
            Check::Configuration => "configuration",
            Check::Ports => "ports",
            Check::Limits => "limits",
            Check::Certificates => "certificates",
            Check::Directory => "directory",
            Check::Disk => "disk",
            Check::Seeds => "seeds",
            Check::Clock => "clock",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The node would serve, but needs attention.
    Warning,
    /// The node would not start, or not work as configured.
    Error,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub check: Check,
    pub severity: Severity,
    pub code: &'static str,
    pub what: String,
    pub why: String,
    pub next: String,
}

/// The result of a check that found nothing, or the reason why it was not made.
#[derive(Clone, Debug, Serialize)]
pub struct Note {
    pub check: Check,
    pub what: String,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    pub findings: Vec<Finding>,
    pub passed: Vec<Note>,
    pub skipped: Vec<Note>,
}

impl Report {
    fn add(&mut self, check: Check, severity: Severity, page: Code, what: String, next: &str) {
        self.findings.push(Finding { check, severity, code: page.code, what, why: page.why(), next: next.into() });
    }

    /// The value of one of the start's own checks. Its error becomes a finding.
    fn require<T>(&mut self, check: Check, result: Result<T, impl Into<StartError>>) -> Option<T> {
        let add = |error: StartError| self.add(check, Severity::Error, error.page(), error.to_string(), &error.next());
        result.map_err(Into::into).map_err(add).ok()
    }

    fn has_finding(&self, check: Check) -> bool {
        self.findings.iter().any(|finding| finding.check == check)
    }

    /// Ends a check, which has passed unless it has a finding.
    fn conclude(&mut self, check: Check, what: String) {
        if !self.has_finding(check) {
            self.passed.push(Note { check, what });
        }
    }

    fn skip(&mut self, check: Check, what: impl Into<String>) {
        self.skipped.push(Note { check, what: what.into() });
    }
}

/// Examines this machine for a node with these settings. Needs a Tokio runtime; every wait for the network is bounded.
pub async fn examine(layers: Result<Layers, StartError>, options: &StartOptions) -> Report {
    let mut report = Report::default();
    let Some(loaded) =
        report.require(Check::Configuration, layers.and_then(|layers| Ok(load(&layers)?.fitted(memory_bytes()))))
    else {
        report.skip(Check::Configuration, "all other checks need a valid configuration");
        return report;
    };
    let (config, quiet) = (&loaded.config, Logger::root(slog::Discard, slog::o!()));
    report.require(Check::Configuration, certificates::check_exposure(config, options.insecure));
    report.conclude(Check::Configuration, format!("node {} of cluster {:?}", config.node.name, config.cluster));
    limits(config, &quiet, &mut report);
    let host = report.require(Check::Ports, advertise::host(config, &OsNet, &quiet).await);
    let host = host.unwrap_or_else(|| config.listen.address.to_string());
    let address = advertise::with_port(&host, config.listen.peer);
    ports(config, &address, &mut report).await;
    let tls = certificate(config, &host, &mut report);
    if let Some(candidate) = directory::examine(config, address, options.accept_loss, &mut report) {
        seeds::examine(config, &candidate, tls.as_ref(), &mut report).await;
    }
    report.findings.sort_by_key(|finding| finding.check);
    report
}

async fn ports(config: &Config, advertised: &str, report: &mut Report) {
    if let Err(why) = advertise::look_up(advertised, &OsNet).await {
        let next = format!(
            "getent hosts {}; correct listen.advertise if others cannot resolve it either",
            config.listen.advertise
        );
        let what = format!("the advertised host cannot be resolved: {why}");
        report.add(Check::Ports, Severity::Warning, codes::HOST_UNKNOWN, what, &next);
    }
    // All ports are open at once, so that a number that is configured twice is found.
    let mut open = Vec::new();
    for port in [Port::Peer, Port::Http, Port::Cql] {
        let opened = port.open(config, &OsNet).await;
        let is_foreign = matches!(&opened, Err(StartError::Port { source, .. }) if source.kind() == std::io::ErrorKind::AddrNotAvailable);
        open.extend(report.require(Check::Ports, opened));
        if is_foreign {
            break;
        }
    }
    let numbers: Vec<String> = open.iter().map(|port| port.number.to_string()).collect();
    report.conclude(Check::Ports, format!("{} are free at {}", numbers.join(", "), config.listen.address));
}

fn limits(config: &Config, quiet: &Logger, report: &mut Report) {
    let connections = report.require(Check::Limits, descriptors::raise(config, usize::MAX, quiet));
    let mut warn = |page, what, next| report.add(Check::Limits, Severity::Warning, page, what, next);
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    if let Some(few) =
        connections.filter(|it| it.http < config.listen.http_connections.unwrap_or(kula_http::limits::CONNECTIONS_MAX))
    {
        let what = format!("with {files} open files the node takes only {} HTTP connections", few.http);
        warn(codes::TOO_FEW_FILES, what, "allow the process at least 4,096: ulimit -n 4096");
    }
    if let Some(bytes) = getrlimit(Resource::Fsize).current {
        warn(codes::LIMIT_TOO_LOW, format!("no file may grow beyond {bytes} bytes"), "ulimit -f unlimited");
    }
    let needed_mib = config.storage.memtable_heap.saturating_add(config.storage.cache) >> 20;
    let memory_mib = memory_bytes() >> 20;
    if memory_mib < needed_mib {
        let what = format!("memtables and cache may take {needed_mib} MiB, and there are {memory_mib} MiB of memory");
        warn(codes::LIMIT_TOO_LOW, what, "lower them: --set storage.memtable_heap=BYTES --set storage.cache=BYTES");
    }
    let way = if kula_disk::has_io_uring() { "io_uring" } else { "threads, because io_uring is not available" };
    report.conclude(Check::Limits, format!("{files} open files, {memory_mib} MiB of memory, disk reads by {way}"));
}

fn certificate(config: &Config, host: &str, report: &mut Report) -> Option<NodeTls> {
    let Some(tls) = report.require(Check::Certificates, certificates::load(config))? else {
        report.skip(Check::Certificates, "TLS is off");
        return None;
    };
    let mut warn = |page, what, next| report.add(Check::Certificates, Severity::Warning, page, what, next);
    let valid = format!("the certificate is valid until {}", kula_tls::date(tls.expires()));
    if tls.renewal_due() <= kula_tls::now() {
        warn(codes::CERTIFICATE_EXPIRES_SOON, valid.clone(), "kula cert rotate: renews it");
    }
    if !tls.names_host(host) {
        let what =
            format!("clients that learn the ring reach this node at {host}, which its certificate does not name");
        warn(codes::CERTIFICATE_NAME, what, "advertise a host that it names: --set listen.advertise=HOST");
    }
    report.conclude(Check::Certificates, valid);
    Some(tls)
}
