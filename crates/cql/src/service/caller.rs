//! The role behind a request: its login, the permission that each statement needs, and the audit (`docs/reference/permissions.md`).

use super::{failure, shared::Shared, statement::Plan};
use crate::{
    definitions::{Source, Table},
    protocol::{Consistency, ErrorKind, ErrorMessage, Operation, ReplicaCount, StatementId, WriteKind},
    system::{AUTH, VIEWS},
};
use kula_access::{Access, AccessError, Credentials, Permission, Permit, Principal, Resource};
use kula_operator::{Code, CommandDone};
use std::{net::IpAddr, sync::Arc};

/// The words between a refusal and the node's advice. A client that finds them adds no advice of its own.
pub const BEFORE_ADVICE: &str = "; next: ";

/// A request whose connection has logged in, and which counts against the limits of its role.
pub struct Caller {
    pub access: Access,
    /// The role as it is now, and not as it was at the login.
    pub principal: Arc<Principal>,
    permit: Permit,
}

/// The sender of a command, for the audit.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    pub shared: &'a Shared,
    pub address: IpAddr,
    pub role: Option<&'a str>,
}

impl Caller {
    /// `logged_in` is the connection's role. A request that `is_exempt` is not counted; only a role with limits asks that.
    pub fn admit(
        access: &Access,
        logged_in: Option<&Principal>,
        client: IpAddr,
        operation: &Operation,
        is_exempt: impl FnOnce() -> bool,
    ) -> Result<Caller, AccessError> {
        let principal = access.resume(logged_in.ok_or(AccessError::LoginNeeded)?)?;
        let permit = match principal.is_limited() && is_exempt() {
            true => Permit::default(),
            false => access.admit_from(&principal, client, || request_bytes(operation))?,
        };
        Ok(Caller { access: access.clone(), permit, principal })
    }

    /// Whether the request has passed the limits of its role uncounted.
    pub fn is_exempt(&self) -> bool {
        !self.permit.is_limited() && self.principal.is_limited()
    }

    /// Counts bytes of the request or of its answer.
    pub fn charge(&self, bytes: impl FnOnce() -> usize) {
        self.access.charge(&self.permit, bytes);
    }

    /// Only a role that may read traces has them stored, because each one is a write that is kept for a day.
    pub fn authorize_tracing(&self) -> Result<(), AccessError> {
        self.principal.decide(Permission::Select, Resource::Keyspace(crate::system::TRACES))
    }

    pub fn sees_masks(&self, table: &Table) -> bool {
        !table.masks.is_empty() && !self.principal.holds(Permission::Unmask, resource_of(table))
    }

    /// Refuses a plan for which the role lacks a permission. Called for each execution and each page, because all roles
    /// share the prepared statements, and a permission may be revoked at any time.
    pub fn authorize(&self, plan: &Plan) -> Result<(), AccessError> {
        let on_table = |permission, table: &Table| self.principal.decide(permission, resource_of(table));
        let to_test = |is_tested: bool, table: &Table| match is_tested && self.sees_masks(table) {
            true => on_table(Permission::SelectMasked, table),
            false => Ok(()),
        };
        match plan {
            Plan::Select(plan) => match plan.table.source {
                Source::Virtual if &*plan.table.keyspace == AUTH => {
                    self.principal.decide(Permission::Describe, Resource::AllRoles)
                }
                // Applications wait for an index by `sai_column_indexes`.
                Source::Virtual if &*plan.table.keyspace == VIEWS && &*plan.table.name != "sai_column_indexes" => {
                    self.principal.decide(Permission::Monitor, Resource::Everything)
                }
                // Drivers read the nodes and the schema from these tables when they connect.
                Source::Virtual => Ok(()),
                _ => on_table(Permission::Select, &plan.table).and_then(|()| to_test(plan.tests_masked, &plan.table)),
            },
            Plan::Modify(plan) => {
                plan.tables().try_for_each(|table| on_table(Permission::Modify, table))?;
                // A condition reveals stored values. All its statements are about one table, or none is carried out.
                plan.tables().next().filter(|_| plan.is_conditional()).map_or(Ok(()), |table| {
                    on_table(Permission::Select, table).and_then(|()| to_test(plan.tests_masked(), table))
                })
            }
            Plan::Define(plan) if plan.is_void() => Ok(()),
            Plan::Define(plan) => {
                plan.source.iter().try_for_each(|source| on_table(Permission::Select, source))?;
                let mut needed = [plan.permission()].into_iter().chain(plan.can_unmask().then_some(Permission::Unmask));
                needed.try_for_each(|permission| match plan.narrower_resource() {
                    Some(narrower) if self.principal.holds(permission, narrower) => Ok(()),
                    _ => self.principal.decide(permission, plan.resource().borrowed()),
                })
            }
            // `kula_access` decides about roles. The others show no more than the virtual tables do.
            Plan::Roles(_) | Plan::Describe(_) | Plan::Use(_) | Plan::Nothing => Ok(()),
        }
    }
}

/// The permissions on a view are those on its table.
pub(super) fn resource_of(table: &Table) -> Resource<&str> {
    let table = if let Source::View(view) = &table.source { &view.table } else { table };
    Resource::Table { keyspace: &table.keyspace, table: &table.name }
}

/// Checks the token of `PasswordAuthenticator`.
pub(crate) async fn log_in(access: &Access, token: &[u8], client: IpAddr) -> Result<Arc<Principal>, AccessError> {
    access.log_in(credentials(token).ok_or(AccessError::LoginNeeded)?, client).await
}

/// Reads a token of SASL PLAIN (RFC 4616). None if it is malformed, or asks to act as another role.
fn credentials(token: &[u8]) -> Option<Credentials<'_>> {
    let mut parts = token.splitn(3, |byte| *byte == 0);
    let (acts_as, role, password) = (parts.next()?, parts.next()?, parts.next()?);
    let role = str::from_utf8(role).ok().filter(|_| acts_as.is_empty() || acts_as == role)?;
    Some(Credentials::Password { role, password })
}

impl Origin<'_> {
    /// Reports a command, or a refused login or request. `code` is that of its error.
    pub fn report(self, code: Option<&'static Code>, command: impl FnOnce() -> String) {
        let status = code.map_or(200, |code| code.status.unwrap_or(400));
        let done = || CommandDone {
            command: command(),
            status,
            code: code.map(|code| code.code),
            from: Some(self.address.to_string()),
            role: self.role.map(str::to_owned),
            trace: Some(format!("{:032x}", self.shared.random())),
        };
        match &self.shared.parts.access {
            Some(access) if (400..500).contains(&status) => access.report_refusal(done),
            _ => self.shared.parts.operator.report(&done()),
        }
    }
}

/// The error of a statement, as Cassandra's kinds have it.
pub fn refused(error: &AccessError) -> ErrorMessage {
    let kind = match error {
        AccessError::LoginNeeded | AccessError::WrongPassword { .. } => ErrorKind::BadCredentials,
        AccessError::NoLogin { .. } | AccessError::NotPermitted { .. } | AccessError::NoSuperuser { .. } => {
            ErrorKind::Unauthorized
        }
        AccessError::Limited { .. } | AccessError::Overloaded(_) | AccessError::Unrecorded { .. } => {
            ErrorKind::Overloaded
        }
        AccessError::Stale => ErrorKind::Bootstrapping,
        AccessError::Invalid { .. } | AccessError::Unknown { .. } | AccessError::Exists { .. } | AccessError::Off => {
            ErrorKind::Invalid
        }
        AccessError::NotEverywhere { .. } | AccessError::Disk { .. } | AccessError::Lost => {
            let replicas = ReplicaCount { consistency: Consistency::Quorum, received: 0, required: 1 };
            ErrorKind::WriteTimeout { replicas, write: WriteKind::Simple }
        }
    };
    failure::error(kind, format_args!("{error}{BEFORE_ADVICE}{}", error.next()), error.code())
}

/// Bytes of the texts and values of a request.
pub(super) fn request_bytes(operation: &Operation) -> usize {
    match operation {
        Operation::Query { text, parameters } => text.len() + parameters.values.bytes(),
        Operation::Prepare { text, .. } => text.len(),
        Operation::Execute { parameters, .. } => parameters.values.bytes(),
        Operation::Batch(batch) => {
            let text_bytes =
                |statement: &StatementId| if let StatementId::Text(text) = statement { text.len() } else { 0 };
            batch.statements.iter().map(|one| text_bytes(&one.statement) + one.values.bytes()).sum()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    proptest! {
        // Promise: P19
        #[test]
        fn a_token_of_any_bytes_names_its_own_role_or_none(
            token in vec(prop_oneof![Just(0), Just(b'a'), any::<u8>()], 0..12),
        ) {
            if let Some(Credentials::Password { role, password }) = credentials(&token) {
                let login = [&[0], role.as_bytes(), &[0], password].concat();
                prop_assert!(token == login || token == [role.as_bytes(), &login].concat());
            }
        }
    }

    #[test]
    fn no_role_acts_as_another() {
        assert!(credentials(b"\0ann\0x").is_some() && credentials(b"ann\0ann\0x").is_some());
        assert!(credentials(b"operator\0ann\0x").is_none());
    }
}
