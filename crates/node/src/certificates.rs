//! The node's certificate: the checks of a start, and the actor `certificates`, which loads new files and reports the end
//! of the present ones in the log, in `/metrics`, and by gossip to `kula status`.

use crate::{StartError, config::Config, layers::Base};
use actix::prelude::{Actor, AsyncContext};
use kula_actor::{Gauge, KulaContext, MailboxConfig, OnPanic, child, supervised};
use kula_gossip::{FactKey, Gossip};
use kula_operator::codes;
use kula_tls::{CertificateError, ExpiringClient, Identity, NodeTls, Reload, date, limits::RELOAD_EVERY};
use slog::{Logger, info, warn};
use std::time::{Duration, SystemTime};

/// Interval between log lines about one certificate that expires soon.
const WARN_EVERY: Duration = Duration::from_secs(3_600);
/// Failed reloads in a row before one is logged. A single one is normal while files are being copied.
const FAILURES_BEFORE_WARNING: u32 = 3;

/// Refuses an address other than loopback unless both TLS and roles are on.
pub(crate) fn check_exposure(config: &Config, insecure: bool) -> Result<(), StartError> {
    let (address, has_tls, has_roles) = (config.listen.address, config.tls.is_on(), config.auth.roles);
    if address.is_loopback() || insecure || (has_tls && has_roles) {
        return Ok(());
    }
    Err(StartError::Insecure { address, node: config.node.name.clone(), has_tls, has_roles })
}

/// Reads and checks the files of `tls.certs`; None if TLS is off.
pub(crate) fn load(config: &Config) -> Result<Option<NodeTls>, CertificateError> {
    let identity = Identity {
        node: config.node.name.clone(),
        advertised: Some(config.listen.advertise.clone()).filter(|host| !host.is_empty()),
        address: Some(config.listen.address).filter(|address| !address.is_unspecified()),
    };
    config.tls.is_on().then(|| NodeTls::load(&config.tls.certs, identity, kula_tls::now())).transpose()
}

#[derive(Clone)]
struct CertificatesActor {
    tls: NodeTls,
    gossip: Gossip,
    expiry: Gauge,
    expires_soon: Gauge,
    log: Logger,
    /// Reloads that failed in a row.
    failures: u32,
    /// Time of the last warning about the present certificate.
    warned: Option<SystemTime>,
    /// The client that the other nodes were last told of.
    announced: Option<ExpiringClient>,
}

/// Adds the actor, if TLS is on. `host` is the name or address that clients are told.
pub(crate) fn watch(base: &mut Base, gossip: &Gossip, host: &str) {
    let Some(tls) = base.tls.clone() else { return };
    let log = base.log_of("certificates");
    if !tls.names_host(host) {
        warn!(log, "clients that learn the ring reach this node at {host}, which its certificate does not name; set listen.advertise to a host that it names";
            "event" => "certificate_lacks_host", "host" => host, "code" => codes::CERTIFICATE_NAME.code);
    }
    let gauge = |name, help| base.registry.gauge(name, help, &[]);
    let actor = CertificatesActor {
        tls,
        gossip: gossip.clone(),
        expiry: gauge("kula_tls_certificate_expiry_seconds", "End of this node's certificate, in seconds since 1970"),
        expires_soon: gauge(
            "kula_tls_certificate_expires_soon",
            "1 from 30 days before that end, or for the last third of a shorter life",
        ),
        log,
        failures: 0,
        warned: None,
        announced: None,
    };
    // A thread of its own, because a mounted directory may be slow.
    let (mailbox, thread) = (MailboxConfig::default(), base.threads.start(c"certificates"));
    base.add([child(&base.registry, "certificates", mailbox, OnPanic::Restart, thread, move || actor.clone()).1]);
}

impl CertificatesActor {
    fn look(&mut self, _: &mut KulaContext<Self>) {
        let now = kula_tls::now();
        let reloaded = self.tls.reload(now);
        self.failures = if reloaded.is_ok() { 0 } else { self.failures.saturating_add(1) };
        match reloaded {
            Ok(Reload::Loaded) => {
                info!(self.log, "new certificate files are in use";
                    "event" => "certificates_loaded", "expires" => date(self.tls.expires()));
                self.publish();
            }
            Err(error) if self.failures == FAILURES_BEFORE_WARNING => {
                warn!(self.log, "the last good certificate files stay in use: {error}";
                    "event" => "certificates_refused", "code" => error.code(), "next" => error.next());
            }
            Ok(Reload::Unchanged) | Err(_) => {}
        }
        self.warn_of_expiry(now);
        let client = self.tls.review(now);
        if client != self.announced {
            let fact = client.iter().flat_map(|ExpiringClient { name, expires }| {
                let seconds = expires.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
                seconds.to_le_bytes().into_iter().chain(name.bytes())
            });
            self.gossip.announce(FactKey::EXPIRING_CLIENT, fact.collect());
            self.announced = client;
        }
    }

    fn publish(&mut self) {
        let seconds = self.tls.expires().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        self.expiry.set(i64::try_from(seconds).unwrap_or(i64::MAX));
        let due = self.tls.renewal_due().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        self.gossip.announce(FactKey::RENEWAL_DUE, due.to_le_bytes().to_vec().into());
        self.gossip.announce(FactKey::CERTIFICATE, seconds.to_le_bytes().to_vec().into());
        self.warned = None;
    }

    fn warn_of_expiry(&mut self, now: SystemTime) {
        let expires = self.tls.expires();
        let is_soon = self.tls.renewal_due() <= now;
        self.expires_soon.set(is_soon.into());
        let is_due = |warned| warned + WARN_EVERY <= now || (warned < expires && expires <= now);
        if is_soon && self.warned.is_none_or(is_due) {
            self.warned = Some(now);
            warn!(self.log, "this node's certificate is valid until {}; kula cert rotate renews it", date(expires);
                "event" => "certificate_expires", "expires" => date(expires), "code" => codes::CERTIFICATE_EXPIRES_SOON.code);
        }
    }
}

impl Actor for CertificatesActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.publish();
        self.warn_of_expiry(kula_tls::now());
        ctx.run_interval(RELOAD_EVERY, Self::look);
    }
}

supervised!(CertificatesActor);
