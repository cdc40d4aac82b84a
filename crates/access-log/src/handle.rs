//! `AccessLog`: the one function through which every front end reports its requests.

use crate::{
    Client, Use,
    actor::{LinesWait, Writer},
    queue::{Priority, Queue},
    request::{self, Line},
};
use kula_access::{AccessError, Change, Principal, Resource, Rights, need_superuser};
use kula_actor::{ActorRef, Counter};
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
    pub refused: Counter,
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

    /// Records a permitted request before it runs, if it is audited, and returns whether it is. After an error the request
    /// must not run. `statement` has no key and no value.
    pub fn record<S: AsRef<str>>(
        &self,
        client: Client<'_>,
        access: Use,
        tables: &[Resource<&str>],
        statement: impl FnOnce() -> S,
    ) -> Result<bool, AccessError> {
        if !self.covers(client.role, access, tables) {
            return Ok(false);
        }
        self.add(client, access, tables, statement().as_ref()).map(|()| true)
    }

    /// Records the login of an audited role.
    pub fn record_login(&self, client: Client<'_>) {
        // No login is refused, and the metric counts one without a line.
        drop(self.record(client, Use::Login, &[], || "login"));
    }

    /// Records a change of roles that sets or ends an audit, unless the client may not make it.
    pub fn record_role_change(&self, client: Client<'_>, change: &Change, rights: &Rights) {
        if change.concerns_audit(rights) && client.role.is_some_and(|by| change.check(by, rights).is_ok()) {
            // Only a superuser makes such a change, and it is never refused.
            drop(self.record(client, Use::Audit { needs_superuser: false }, &[], || change.to_string()));
        }
    }

    fn add(
        &self,
        client: Client<'_>,
        access: Use,
        tables: &[Resource<&str>],
        statement: &str,
    ) -> Result<(), AccessError> {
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
        let Parts { node, clock, queue, writer, refused, .. } = &*self.0;
        let line = Line { time: clock.wall(), node, client, access, tables, statement }.encode();
        let mut queue = queue.lock();
        let priority = match priority {
            Priority::Request => queue.priority_of(client.address, client.role.map(Principal::name), line.len()),
            other => other,
        };
        let (pushed, was_served) = (queue.push(&line, priority), std::mem::replace(&mut queue.is_served, true));
        drop(queue);
        if !was_served {
            // The send fails only while the node stops, and the writer then takes the lines by itself.
            drop(writer.tell_forced(LinesWait));
        }
        pushed.or_else(|why| {
            refused.inc();
            if priority == Priority::Change { Ok(()) } else { Err(AccessError::Unrecorded { why }) }
        })
    }

    fn level(&self, tables: &[Resource<&str>]) -> Audit {
        let schema = self.0.schema.peek();
        tables.iter().map(|resource| request::level_of(&schema, *resource)).max().unwrap_or_default()
    }
}
