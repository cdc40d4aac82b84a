//! `Access`: the handle through which front ends log clients in, change roles and report to the audit.
//!
//! The request of a known client reads two snapshots and sends no message.

use crate::{
    AccessError, Change, PasswordHash, Permission, Permit, Principal, Resource, Rights,
    actor::{AccessActor, MakeChange, passwords::Passwords},
    limits,
};
use futures::future::BoxFuture;
use kula_actor::{ActorRef, Counter, LineBudget, Registry, Reply, Snapshot, limits::STRANGER_LINES_WINDOW};
use kula_catalog::SchemaHandle;
use kula_clock::Clock;
use kula_codes::CommandDone;
use kula_types::Mono;
use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Exists only at a node whose clients log in. Cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct Access(Arc<Parts>);

/// Passes an event to the audit.
pub type Report = Box<dyn Fn(&CommandDone) + Send + Sync>;

/// Finds out whether a creation would be judged by the schema of more than half of the members.
pub type HasSchemaOfMajority = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

struct Parts {
    schema: SchemaHandle,
    has_schema_of_majority: HasSchemaOfMajority,
    published: Published,
    audit: Arc<Audit>,
    clock: Arc<dyn Clock>,
    actor: ActorRef<AccessActor>,
    passwords: Passwords,
}

/// The values that the actor publishes.
#[derive(Clone)]
pub(crate) struct Published {
    pub rights: Snapshot<Rights>,
    /// End of the time in which `rights` may be trusted.
    pub lease: Snapshot<Mono>,
}

/// The way to the audit, with the bound on refusals.
pub(crate) struct Audit {
    report: Report,
    refusals: Mutex<LineBudget>,
    refused: Counter,
    /// The node's turns count the requests that a role's limit refuses.
    registry: Registry,
}

/// A client's proof of its role.
#[derive(Clone, Copy)]
pub enum Credentials<'a> {
    /// The common name of a verified certificate.
    Certificate(&'a str),
    Password {
        role: &'a str,
        password: &'a [u8],
    },
}

impl Access {
    pub(crate) fn new(
        published: Published,
        audit: Arc<Audit>,
        clock: Arc<dyn Clock>,
        actor: ActorRef<AccessActor>,
        passwords: Passwords,
        schema: SchemaHandle,
        has_schema_of_majority: HasSchemaOfMajority,
    ) -> Access {
        Access(Arc::new(Parts { schema, has_schema_of_majority, published, audit, clock, actor, passwords }))
    }

    pub fn rights(&self) -> Arc<Rights> {
        self.0.published.rights.load()
    }

    /// The client's role. Waits only for a password that this node has not yet verified for this address.
    pub async fn log_in(&self, credentials: Credentials<'_>, client: IpAddr) -> Result<Arc<Principal>, AccessError> {
        let (role, password) = match credentials {
            Credentials::Certificate(role) => return self.log_in_by_certificate(role),
            Credentials::Password { role, password } => (role, password),
        };
        self.check_lease()?;
        let found = self.find(role);
        let hash = found.as_ref().and_then(|principal| principal.password.as_ref());
        let is_right = self.0.passwords.verify(client, role, hash.unwrap_or(&PasswordHash::NONE), password).await?;
        // The password may have been changed during the check.
        let now = self.rights().by_password.get(role).cloned();
        let now = now.filter(|now| is_right && now.can_login && now.password.as_ref() == hash);
        now.ok_or_else(|| AccessError::WrongPassword { role: role.into() })
    }

    pub fn log_in_by_certificate(&self, role: &str) -> Result<Arc<Principal>, AccessError> {
        let found = self.find(role);
        if !found.as_ref().is_some_and(|principal| principal.is_operator()) {
            self.check_lease()?;
        }
        found.ok_or_else(|| AccessError::NoLogin { role: role.into() })
    }

    /// The present state of a role whose connection logged in earlier.
    pub fn resume(&self, earlier: &Principal) -> Result<Arc<Principal>, AccessError> {
        if !earlier.is_operator() {
            self.check_lease()?;
        }
        self.0.published.rights.peek().current(earlier).cloned()
    }

    /// Refuses unless a role that logged in earlier is a superuser now. `action` is as in `need_superuser`.
    pub fn resume_superuser(&self, earlier: &Principal, action: &'static str) -> Result<(), AccessError> {
        crate::need_superuser(&*self.resume(earlier)?, action)
    }

    /// The role of this name, if it may log in. The roles may be out of date, so each of its requests must pass `resume`.
    pub fn find(&self, role: &str) -> Option<Arc<Principal>> {
        self.0.published.rights.peek().get(role).filter(|principal| principal.can_login).cloned()
    }

    /// Whether a log may show the name in a refused login by password. A name that no role has may be a mistyped password.
    pub fn may_show(&self, role: &str) -> bool {
        self.0.published.rights.peek().get(role).is_some()
    }

    /// Nothing can be revoked from `operator`, which therefore needs no lease and can mend a cluster without a majority.
    pub fn check_lease(&self) -> Result<(), AccessError> {
        if self.0.clock.mono() < **self.0.published.lease.peek() { Ok(()) } else { Err(AccessError::Stale) }
    }

    /// Admits a request, and counts it and the bytes that are known of it against the limits of its role.
    pub fn admit(&self, principal: &Principal, bytes: impl FnOnce() -> usize) -> Result<Permit, AccessError> {
        principal.admit(self.0.clock.mono()).inspect(|permit| self.charge(permit, bytes))
    }

    /// As `admit`, for front ends. A refusal counts for the role and the address in `kula top`.
    #[inline]
    pub fn admit_from(
        &self,
        principal: &Principal,
        client: IpAddr,
        bytes: impl FnOnce() -> usize,
    ) -> Result<Permit, AccessError> {
        let count = |_: &_| self.0.audit.registry.turns().count_refusal(crate::sender(Some(principal), client), None);
        self.admit(principal, bytes).inspect_err(count)
    }

    /// As `Principal::decide`, for a way that cannot mask: reading a table with masks needs `UNMASK` too.
    pub fn decide_unmasked(
        &self,
        by: &Principal,
        permission: Permission,
        resource: Resource<&str>,
    ) -> Result<(), AccessError> {
        by.decide(permission, resource)?;
        if permission != Permission::Select || by.holds(Permission::Unmask, resource) {
            return Ok(());
        }
        let schema = self.0.schema.load();
        let check = |table: &kula_schema::Table| match table.has_masks() {
            true => by.decide(
                Permission::Unmask,
                Resource::Table { keyspace: table.keyspace.as_str(), table: table.name.as_str() },
            ),
            false => Ok(()),
        };
        match resource {
            Resource::Table { keyspace, table } => {
                schema.resolve(keyspace, table).map_or(Ok(()), |table| check(&table))
            }
            Resource::Keyspace(keyspace) | Resource::AllTables(keyspace) => {
                schema.tables_of(keyspace).try_for_each(|(_, table)| check(table))
            }
            _ => schema.tables().try_for_each(|table| check(table)),
        }
    }

    /// Counts bytes of a request or of its answer against the limits of its role.
    pub fn charge(&self, permit: &Permit, bytes: impl FnOnce() -> usize) {
        if permit.is_limited() {
            permit.charge(bytes() as u64, self.0.clock.mono());
        }
    }

    /// Makes a change if `by` may. Answers when every live member has it and more than half of all, or after `timeout`.
    pub async fn change(
        &self,
        by: &Arc<Principal>,
        change: Change,
        client: IpAddr,
        timeout: Duration,
    ) -> Result<(), AccessError> {
        let deadline = self.0.clock.mono().after(timeout.min(limits::AGREE_TIMEOUT));
        // The actor checks again. This check keeps a role without the permission from having passwords hashed.
        change.check(by, &self.rights())?;
        let hash = match change.new_password() {
            Some(password) => Some(self.0.passwords.hash(client, password.clone()).await?),
            None => None,
        };
        let (reply, answer) = Reply::pair();
        self.0.actor.tell(MakeChange { by: by.clone(), change, hash, deadline, reply })?;
        let longest = deadline.since(self.0.clock.mono()) + 4 * limits::TICK;
        tokio::time::timeout(longest, answer).await.ok().and_then(Result::ok).unwrap_or(Err(AccessError::Lost))
    }

    /// Refuses a creation at a node whose schema may be out of date. The name may be taken already, and the creator
    /// would get all permissions on what somebody else has stored under it.
    pub async fn check_creation(&self, by: &Principal) -> Result<(), AccessError> {
        if by.is_superuser || (self.0.has_schema_of_majority)().await {
            return Ok(());
        }
        Err(AccessError::Stale)
    }

    /// Gives the creator of a keyspace or table all permissions on it, as Cassandra does.
    pub async fn created(
        &self,
        by: &Arc<Principal>,
        resource: Resource<&str>,
        client: IpAddr,
    ) -> Result<(), AccessError> {
        let holds_all = resource.applicable().iter().all(|permission| by.holds(permission, resource));
        if holds_all {
            return Ok(());
        }
        match self.change(by, Change::Created { resource: resource.owned() }, client, limits::COMPARE_TIMEOUT).await {
            // The other nodes get the grant with their next comparison.
            Err(AccessError::NotEverywhere { .. }) => Ok(()),
            outcome => outcome,
        }
    }

    /// Reports a TLS handshake that failed for a certificate, as a refused login. `trace` makes a trace id.
    pub fn report_refused_certificate(&self, code: &'static str, client: IpAddr, trace: impl FnOnce() -> String) {
        self.report_refusal(|| CommandDone {
            command: "TLS handshake".into(),
            status: 401,
            code: Some(code),
            from: Some(client.to_string()),
            role: None,
            trace: Some(trace()),
        });
    }

    /// Reports a refused login, request or command to the audit. In a flood it is only counted, and `done` is not called.
    pub fn report_refusal(&self, done: impl FnOnce() -> CommandDone) {
        let audit = &self.0.audit;
        audit.refused.inc();
        let is_shown = audit.refusals().admits(self.0.clock.mono());
        if is_shown {
            (audit.report)(&done());
        }
    }
}

impl Audit {
    pub fn new(report: Report, registry: &Registry) -> Audit {
        let refused =
            registry.counter("kula_access_refused", "Logins, requests and commands that a role was refused", &[]);
        Audit { report, refusals: Mutex::default(), refused, registry: registry.clone() }
    }

    /// Reports the number of refusals that got no line of their own, once their window is over.
    pub fn summarise(&self, now: Mono) {
        let hidden = self.refusals().take_omitted(now);
        if let Some(count) = hidden {
            let command = format!("{count} further refusals within {} s", STRANGER_LINES_WINDOW.as_secs());
            (self.report)(&CommandDone { command, status: 401, ..CommandDone::default() });
        }
    }

    fn refusals(&self) -> MutexGuard<'_, LineBudget> {
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
