//! Routes for roles and grants. `kula_access` decides who may see and change which role.

use crate::admin;
use actix_web::HttpResponse;
use kula_access::{
    AccessError, Audit, Change, Limit, Password, Permissions, Privilege, Resource, RoleName, RoleOptions,
};
use kula_http::{
    answer, caller::Caller, command::read_secret, front::Front, limits, problem::Problem, request::Request,
};
use kula_types::Secret;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;
use std::collections::BTreeMap;

/// The body of `POST /v1/roles`, which has a name, and of `PATCH /v1/roles/{role}`, which has none.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleBody {
    name: Option<String>,
    login: Option<bool>,
    superuser: Option<bool>,
    /// `null` removes the password.
    #[serde(default, deserialize_with = "present")]
    password: Option<Option<Secret>>,
    #[serde(default)]
    limits: BTreeMap<String, u64>,
    audit: Option<String>,
}

const ROLE_FIELDS: &str = "name (text), login and superuser (true or false), password (text or null), limits (an object of numbers), audit (text)";

/// The body of a grant or revocation: `permission` and `on`, or `role`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantBody {
    permission: Option<String>,
    on: Option<String>,
    role: Option<String>,
}

const GRANT_FIELDS: &str = "the texts permission and on, or the text role";

fn present<'de, D: serde::Deserializer<'de>>(field: D) -> Result<Option<Option<Secret>>, D::Error> {
    Option::deserialize(field).map(Some)
}

pub fn list(request: &Request<'_>) -> Result<HttpResponse, Problem> {
    let Caller { access, principal, .. } = caller(request)?;
    Ok(answer::json(&json!({ "roles": access.rights().list(principal)? })))
}

pub fn show(role: &str, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    let Caller { access, principal, .. } = caller(request)?;
    Ok(answer::json(&access.rights().show(principal, role)?))
}

pub(crate) async fn create(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let body: RoleBody = read(front, &mut request, ROLE_FIELDS).await?;
    let role: RoleName = body.name.as_deref().ok_or_else(|| AccessError::invalid("a new role has a name"))?.parse()?;
    make(front, &request, Change::Create { role: role.clone(), options: body.options()? }).await?;
    Ok(admin::created(&json!({ "name": role })))
}

pub(crate) async fn alter(front: &Front, role: &str, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let body: RoleBody = read(front, &mut request, ROLE_FIELDS).await?;
    if body.name.is_some() {
        return Err(AccessError::invalid("the name of a role cannot be changed").into());
    }
    make(front, &request, Change::Alter { role: role.parse()?, options: body.options()? }).await
}

pub(crate) async fn drop(front: &Front, role: &str, request: Request<'_>) -> Result<HttpResponse, Problem> {
    make(front, &request, Change::Drop { role: role.parse()? }).await
}

pub(crate) async fn grant(front: &Front, role: &str, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let body: GrantBody = read(front, &mut request, GRANT_FIELDS).await?;
    make(front, &request, Change::Grant { privilege: body.privilege()?, role: role.parse()? }).await
}

pub(crate) async fn revoke(front: &Front, role: &str, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let body: GrantBody = read(front, &mut request, GRANT_FIELDS).await?;
    make(front, &request, Change::Revoke { privilege: body.privilege()?, role: role.parse()? }).await
}

fn caller<'a>(request: &Request<'a>) -> Result<&'a Caller, AccessError> {
    request.caller.ok_or(AccessError::Off)
}

async fn make(front: &Front, request: &Request<'_>, change: Change) -> Result<HttpResponse, Problem> {
    let Caller { access, principal, address, command, .. } = caller(request)?;
    command.get_or_init(|| change.to_string());
    front.open()?;
    request.receipt.keep(front.access_log.record_role_change(request.client(), &change, &access.rights()));
    access.change(principal, change.clone(), *address, request.head.change_timeout).await?;
    let mut response = HttpResponse::NoContent();
    if let Some(warning) = change.remainder(&access.rights()) {
        response.insert_header(("Kula-Warning", warning));
    }
    Ok(response.finish())
}

async fn read<T: DeserializeOwned>(front: &Front, request: &mut Request<'_>, fields: &str) -> Result<T, Problem> {
    caller(request)?;
    read_secret(front, request, fields, limits::COMMAND_BYTES_MAX).await
}

impl RoleBody {
    fn options(self) -> Result<RoleOptions, AccessError> {
        let password = |new: Option<Secret>| new.map(|text| Password::new(text.expose().as_bytes())).transpose();
        let limit = |(name, max): (String, u64)| Ok((name.parse::<Limit>()?, max));
        Ok(RoleOptions {
            login: self.login,
            superuser: self.superuser,
            password: self.password.map(password).transpose()?,
            limits: self.limits.into_iter().map(limit).collect::<Result<_, AccessError>>()?,
            audit: self
                .audit
                .map(|level| level.parse::<Audit>())
                .transpose()
                .map_err(|why| AccessError::invalid(why.to_string()))?,
        })
    }
}

impl GrantBody {
    fn privilege(self) -> Result<Privilege, AccessError> {
        match self {
            GrantBody { permission: Some(permission), on: Some(on), role: None } => {
                let on: Resource = on.parse()?;
                Ok(Privilege::Permissions { permissions: Permissions::parse(&permission, &on)?, on })
            }
            GrantBody { permission: None, on: None, role: Some(role) } => Ok(Privilege::Role(role.parse()?)),
            _ => Err(AccessError::invalid(format!("a grant has {GRANT_FIELDS}"))),
        }
    }
}
