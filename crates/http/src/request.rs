//! A request for its handler: the head is parsed, the body is not read yet.

use crate::{
    admission::Admission,
    body::{self, SizeLimit},
    caller::Caller,
    front::Front,
    head::Head,
    permission::Need,
    problem::Problem,
    share::Share,
};
use actix_web::{http::Method, web::Payload};
use bytes::Bytes;
use kula_access::{AccessError, Permission, Resource};
use kula_clock::Clock;

pub struct Request<'a> {
    pub method: &'a Method,
    /// The path as sent.
    pub path: &'a str,
    pub address: std::net::IpAddr,
    /// The query as sent, without the question mark.
    pub query: &'a str,
    pub head: &'a Head<'a>,
    pub payload: &'a mut Payload,
    /// The share of the client, for all its connections.
    pub share: &'a Share,
    /// The client's role; `None` at a node without roles.
    pub caller: Option<&'a Caller>,
    /// The route's condition for that role.
    pub need: Need<'a>,
    /// The request's line in the audit of data access.
    pub receipt: &'a kula_access_log::Receipt,
}

impl<'a> Request<'a> {
    /// The whole body, and its memory. A client may take a minute to send it, so its permission is checked once more afterwards.
    pub async fn body(
        &mut self,
        limit: SizeLimit,
        clock: &dyn Clock,
    ) -> Result<(Bytes, Option<kula_resources::Grant>), Problem> {
        let (body, memory) = body::read(self.payload, self.head.content_length, limit, self.share, clock).await?;
        if let Some(caller) = self.caller {
            caller.charge(body.len());
        }
        match (self.need, self.caller) {
            (Need::Permission(permission, resource), _) => self.need(permission, resource)?,
            (Need::Superuser(action), Some(caller)) => caller.access.resume_superuser(&caller.principal, action)?,
            (Need::Nothing | Need::Login | Need::Superuser(_) | Need::InHandler(..), _) => {}
        }
        Ok((body, memory))
    }

    pub(crate) fn admission<'f>(&self, front: &'f Front, deadline: kula_types::Mono) -> Admission<'f> {
        let sender = kula_access::sender(self.caller.map(|caller| &*caller.principal), self.address);
        Admission { front, sender, level: self.head.consistency, deadline }
    }

    /// Refuses a role that lacks the permission now.
    pub fn need(&self, permission: Permission, resource: Resource<&str>) -> Result<(), AccessError> {
        self.caller.map_or(Ok(()), |caller| {
            caller.access.decide_unmasked(&*caller.access.resume(&caller.principal)?, permission, resource)
        })
    }
}
