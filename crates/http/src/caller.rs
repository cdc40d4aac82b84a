//! The role behind a request: its login by certificate or by password (RFC 7617), and its refusals as problems.

use crate::{
    permission::Need,
    problem::{Applied, Problem},
};
use actix_web::{
    HttpRequest,
    http::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use kula_access::{Access, AccessError, Credentials, Permission, Permit, Principal, Resource};
use kula_tls::ClientCertificate;
use std::{
    cell::OnceCell,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

const CHALLENGE: HeaderValue = HeaderValue::from_static("Basic realm=\"kula\", charset=\"UTF-8\"");

/// A request whose client has logged in, and which counts against the limits of its role.
pub struct Caller {
    pub access: Access,
    pub principal: Arc<Principal>,
    pub address: IpAddr,
    /// The text for the audit, where method and path say too little.
    pub command: OnceCell<String>,
    permit: Permit,
}

impl Caller {
    /// A password goes before a certificate, which a client may present without being asked to.
    pub async fn log_in(access: &Access, request: &HttpRequest, need: Need<'_>) -> Result<Caller, Problem> {
        let address = request.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip());
        let principal = match (request.headers().get(AUTHORIZATION), request.conn_data::<ClientCertificate>()) {
            (Some(header), _) => match basic(header).as_deref().and_then(credentials) {
                Some(credentials) => access.log_in(credentials, address).await,
                None => Err(AccessError::LoginNeeded),
            },
            (None, Some(certificate)) => access.log_in_by_certificate(&certificate.name),
            (None, None) => Err(AccessError::LoginNeeded),
        };
        let principal = principal.map_err(|error| refused_login(error, need))?;
        // The body is charged when it has been read.
        let permit = access.admit_from(&principal, address, || 0)?;
        Ok(Caller { access: access.clone(), principal, address, command: OnceCell::new(), permit })
    }

    /// Counts bytes of the request's body or of the response.
    pub fn charge(&self, bytes: usize) {
        self.access.charge(&self.permit, || bytes);
    }
}

/// The decoded bytes of `Authorization: Basic`.
fn basic(header: &HeaderValue) -> Option<Vec<u8>> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("basic").then(|| STANDARD.decode(encoded.trim()).ok())?
}

/// `role:password`. A password may contain colons.
fn credentials(decoded: &[u8]) -> Option<Credentials<'_>> {
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some(Credentials::Password { role: str::from_utf8(&decoded[..colon]).ok()?, password: &decoded[colon + 1..] })
}

/// A 401 also names the permission that the request will need.
fn refused_login(error: AccessError, need: Need<'_>) -> Problem {
    // Otherwise a stranger could leave thousands of guesses in the socket, and have them checked after it has gone.
    let close = matches!(error, AccessError::WrongPassword { .. } | AccessError::Overloaded(_));
    let mut problem = Problem::from(error);
    problem.close = close;
    if let (Some(401), Need::Permission(permission, resource) | Need::InHandler(permission, resource)) =
        (problem.code.status, need)
    {
        problem.detail += &format!("; the request needs {permission} on {resource}");
        if !close {
            problem.hint += &format!("; kula grant {permission} on {resource} to ROLE: permits it");
        }
        return lacking(problem, permission, resource);
    }
    problem
}

fn lacking(problem: Problem, permission: Permission, resource: Resource<&str>) -> Problem {
    problem.fact("permission", permission.name()).fact("resource", resource.to_string())
}

impl From<AccessError> for Problem {
    fn from(error: AccessError) -> Problem {
        let applied = if error.may_have_changed() { Applied::Unknown } else { Applied::No };
        let mut problem = Problem::new(error.code(), error.to_string(), error.next()).applied(applied);
        if problem.code.status == Some(401) {
            problem.headers.push((WWW_AUTHENTICATE, CHALLENGE));
        }
        match error {
            AccessError::WrongPassword { role } | AccessError::NoLogin { role } => {
                problem.fact("role", role.chars().take(kula_access::limits::NAME_BYTES_MAX).collect::<String>())
            }
            AccessError::NotPermitted { role, permission, resource } => {
                lacking(problem.fact("role", role.as_str()), permission, resource.borrowed())
            }
            AccessError::NoSuperuser { role, .. } | AccessError::Exists { role } => problem.fact("role", role.as_str()),
            AccessError::Limited { role, limit, .. } => {
                problem.fact("role", role.as_str()).fact("limit", limit.name()).retry()
            }
            AccessError::Overloaded(_) | AccessError::Stale | AccessError::Unrecorded { .. } => problem.retry(),
            AccessError::NotEverywhere { lacking } => problem.fact("lacking", lacking),
            AccessError::LoginNeeded
            | AccessError::Invalid { .. }
            | AccessError::Unknown { .. }
            | AccessError::Disk { .. }
            | AccessError::Lost
            | AccessError::Off => problem,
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
        fn a_header_of_any_bytes_is_a_login_only_as_rfc_7617_has_it(
            scheme in "Basic |basic  |Bearer |Basic|",
            login in vec(prop_oneof![Just(b':'), Just(b'a'), any::<u8>()], 0..12),
            tail in prop_oneof![3 => Just(Vec::new()), 1 => vec(32u8.., 0..4)],
        ) {
            let bytes = [scheme.as_bytes(), STANDARD.encode(&login).as_bytes(), &tail].concat();
            let decoded = HeaderValue::from_bytes(&bytes).ok().as_ref().and_then(basic);
            if tail.is_empty() {
                prop_assert_eq!(decoded.as_ref(), scheme.to_lowercase().starts_with("basic ").then_some(&login));
            }
            if let Some(Credentials::Password { role, password }) = decoded.as_deref().and_then(credentials) {
                prop_assert!(!role.contains(':'));
                prop_assert_eq!(Some([role.as_bytes(), b":", password].concat()), decoded.clone());
            }
        }
    }
}
