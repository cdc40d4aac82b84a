//! Requests to the routes of added actors, `/v1/NAME`. A front end passes them on and translates the errors.

use kula_actor::{Lost, MailboxError, Message, Reply, Subscriber};
use kula_types::Mono;
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};

/// A request to the actor's route. The answer is the body, as JSON.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RouteRequest {
    /// A `POST`: it may change something. Otherwise a `GET`, which may not.
    pub is_command: bool,
    /// The decoded parameters of the URL. A name given twice has its last value.
    pub query: BTreeMap<String, String>,
    /// The client waits no longer.
    pub deadline: Mono,
    pub reply: Reply<Result<Value, RouteError>>,
}

/// Errors of a request to an added actor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// The query is at fault; the text says what is accepted.
    #[error("{accepts}")]
    Query { accepts: String },
    /// The actor takes no `POST`, or not this one.
    #[error("{name} takes no such command")]
    NotACommand { name: &'static str },
    /// No actor of this node has this name.
    #[error("this node has no actor {name}")]
    Unknown { name: String },
    #[error(transparent)]
    Mailbox(#[from] MailboxError),
    /// The actor panicked or stopped over this request.
    #[error(transparent)]
    Lost(#[from] Lost),
}

/// The routes of all added actors of a node.
#[derive(Clone, Default)]
pub struct Routes {
    by_name: Arc<BTreeMap<&'static str, Subscriber<RouteRequest>>>,
    with_data: &'static [&'static str],
    without_data: &'static [&'static str],
}

impl Routes {
    pub fn new(routes: impl IntoIterator<Item = (&'static str, Subscriber<RouteRequest>)>) -> Self {
        Routes { by_name: Arc::new(routes.into_iter().collect()), with_data: &[], without_data: &[] }
    }

    /// Names the routes whose answers show keys or values.
    #[must_use]
    pub fn with_data(self, with_data: &'static [&'static str]) -> Self {
        Routes { with_data, ..self }
    }

    /// Whether only a client that may read all data may ask this route.
    pub fn shows_data(&self, name: &str) -> bool {
        self.with_data.contains(&name)
    }

    /// Names the routes that are known to show no key or value.
    #[must_use]
    pub fn without_data(self, without_data: &'static [&'static str]) -> Self {
        Routes { without_data, ..self }
    }

    /// Whether the audit records this route. An added actor can read any table, so a route that nobody has classified counts.
    pub fn is_audited(&self, name: &str) -> bool {
        !self.without_data.contains(&name)
    }

    /// Asks the actor of this name. Ends when it answers or fails: bound the wait by the deadline.
    pub async fn ask(
        &self,
        name: &str,
        is_command: bool,
        query: BTreeMap<String, String>,
        deadline: Mono,
    ) -> Result<Value, RouteError> {
        let route = self.by_name.get(name).ok_or_else(|| RouteError::Unknown { name: name.into() })?;
        let (reply, answer) = Reply::pair();
        route.publish(RouteRequest { is_command, query, deadline, reply })?;
        answer.await?
    }

    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.by_name.keys().copied()
    }
}
