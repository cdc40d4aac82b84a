//! `AccessLog`: the one function through which every front end reports its requests.

use crate::{
    Attempt, Client, Page, Recorded, Search, Use,
    actor::{CatchUp, Find, LinesWait, Reader, Writer},
    outcome::{self, Ending, Outcome, OutcomeLine, Subject},
    queue::{Priority, Queue},
    request::{self, Line},
};
use kula_access::{AccessError, Change, Principal, Resource, Rights, need_superuser};
use kula_actor::{ActorRef, Counter, Reply};
use kula_catalog::SchemaHandle;
use kula_clock::Clock;
use kula_schema::Audit;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct AccessLog(pub(crate) Arc<Parts>);

pub(crate) struct Parts {
    pub node: Arc<str>,
    pub schema: SchemaHandle,
    pub clock: Arc<dyn Clock>,
    pub queue: SharedQueue,
    pub writer: ActorRef<Writer>,
    pub reader: ActorRef<Reader>,
    pub refused: Counter,
    pub omitted: Counter,
}

#[derive(Clone, Default)]
pub(crate) struct SharedQueue(Arc<Mutex<Queue>>);

impl SharedQueue {
    pub fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether any read or write of this role can be recorded, by `Schema::highest_audit` of the schema in force. If not, a front
/// end need not name the request's tables.
#[inline]
pub fn is_on(highest: Audit, role: Option<&Principal>) -> bool {
    highest != Audit::None || role.is_some_and(|role| role.audit() != Audit::None)
}

impl AccessLog {
    /// Whether the role or one of the tables asks that such a request be recorded.
    pub fn covers(&self, role: Option<&Principal>, access: Use, tables: &[Resource<&str>]) -> bool {
        role.map_or(Audit::None, Principal::audit) >= access.recorded_from()
            || self.level(tables) >= access.recorded_from()
    }

    /// Records a permitted request before it runs, if it is audited. The result belongs in the request's `Receipt`. After an
    /// error the request must not run. `statement` has no key and no value.
    pub fn record<S: AsRef<str>>(
        &self,
        client: Client<'_>,
        access: Use,
        tables: &[Resource<&str>],
        statement: impl FnOnce() -> S,
    ) -> Result<Option<Box<Recorded>>, AccessError> {
        if !self.covers(client.role, access, tables) {
            return Ok(None);
        }
        self.add(client, access, tables, statement().as_ref())
    }

    /// Whether any refusal of this role can be recorded. If not, a front end need not find out what the request was.
    pub fn watches(&self, role: Option<&Principal>) -> bool {
        is_on(self.0.schema.peek().highest_audit(), role)
    }

    /// Records a request that ended with an error before it had a line, if it would have got one. A denial is recorded at any
    /// level of the audit of its role or its tables.
    pub fn record_refusal(&self, client: Client<'_>, attempt: &Attempt<'_>, code: Option<&str>) {
        let level = client.role.map_or(Audit::None, Principal::audit).max(self.level(attempt.tables));
        let is_due = attempt.access.is_some_and(|access| level >= access.recorded_from());
        if level == Audit::None || !(is_due || code.is_some_and(outcome::is_denial)) {
            return;
        }
        let mut tables = attempt.tables.to_vec();
        // The list is cut, and further tables must not push an audited one out of it.
        tables.sort_by_cached_key(|table| self.level(&[*table]) == Audit::None);
        let subject = Subject::of(client, &tables);
        self.add_outcome(&subject, Outcome::Refused { code }, attempt.access, Some(attempt.statement));
    }

    pub(crate) fn add_outcome(
        &self,
        subject: &Subject,
        outcome: Outcome<'_>,
        access: Option<Use>,
        statement: Option<&str>,
    ) {
        let Parts { node, clock, queue, omitted, .. } = &*self.0;
        let (kind, of) =
            if let Outcome::Failed { of, .. } = outcome { (Ending::Failed, Some(of)) } else { (Ending::Refused, None) };
        let (line, now) =
            (OutcomeLine { time: clock.wall(), node, subject, outcome, access, statement }.encode(), clock.mono());
        let mut queue = queue.lock();
        if !queue.budgets.spend(now, kind, subject, line.len()) || queue.push(&line, Priority::Outcome).is_err() {
            queue.budgets.omit(now, kind, subject, of);
            omitted.inc();
        }
        self.wake(queue);
    }

    fn wake(&self, mut queue: MutexGuard<'_, Queue>) {
        let was_served = std::mem::replace(&mut queue.is_served, true);
        drop(queue);
        if !was_served {
            // The send fails only while the node stops, and the writer then takes the lines by itself.
            drop(self.0.writer.tell_forced(LinesWait));
        }
    }

    /// One page of this node's files. A search finds the lines of all requests that were answered before it began.
    /// None if too many searches wait.
    pub async fn search(&self, search: Search) -> Option<Page> {
        let mut failure = None;
        if search.after.is_none() {
            let (reply, written) = Reply::pair();
            self.0.writer.tell(CatchUp { reply }).ok()?;
            failure = written.await.ok()?;
        }
        let (reply, page) = Reply::pair();
        self.0.reader.tell(Find { search, reply }).ok()?;
        let mut page: Page = page.await.ok()?;
        if let Some(why) = failure {
            page.lack(|| format!("the newest lines wait for files that fail: {why}"));
        }
        Some(page)
    }

    /// Records the login of an audited role.
    pub fn record_login(&self, client: Client<'_>) {
        // No login is refused, and the metric counts one without a line.
        drop(self.record(client, Use::Login, &[], || "login"));
    }

    /// Records a change of roles that sets or ends an audit, unless the client may not make it.
    pub fn record_role_change(&self, client: Client<'_>, change: &Change, rights: &Rights) -> Option<Box<Recorded>> {
        if !change.concerns_audit(rights) || client.role.is_none_or(|by| change.check(by, rights).is_err()) {
            return None;
        }
        // Only a superuser makes such a change, and it is never refused.
        self.record(client, Use::Audit { needs_superuser: false }, &[], || change.to_string()).ok()?
    }

    fn add(
        &self,
        client: Client<'_>,
        access: Use,
        tables: &[Resource<&str>],
        statement: &str,
    ) -> Result<Option<Box<Recorded>>, AccessError> {
        match (client.role, access) {
            (Some(role), Use::Audit { needs_superuser: true }) => {
                need_superuser(role, "set the audit of a table to anything but 'all'")?
            }
            (Some(role), Use::Drop) if self.level(tables) != Audit::None => {
                need_superuser(role, "drop an audited table")?
            }
            _ => {}
        }
        let priority = match access {
            Use::Audit { .. } if client.role.is_none_or(Principal::is_superuser) => Priority::Change,
            Use::Login => Priority::Login,
            _ => Priority::Request,
        };
        let Parts { node, clock, queue, refused, .. } = &*self.0;
        let line = Line { time: clock.wall(), node, client, access, tables, statement }.encode();
        let mut queue = queue.lock();
        let priority = match priority {
            Priority::Request => queue.priority_of(client.address, client.role.map(Principal::name), line.len()),
            other => other,
        };
        let pushed = queue.push(&line, priority);
        self.wake(queue);
        match pushed {
            Ok(number) => {
                Ok(Some(Box::new(Recorded { log: self.clone(), number, access, subject: Subject::of(client, tables) })))
            }
            Err(why) => {
                refused.inc();
                if priority == Priority::Change { Ok(None) } else { Err(AccessError::Unrecorded { why }) }
            }
        }
    }

    fn level(&self, tables: &[Resource<&str>]) -> Audit {
        let schema = self.0.schema.peek();
        tables.iter().map(|resource| request::level_of(&schema, *resource)).max().unwrap_or_default()
    }
}
