//! The time that a front end takes to authenticate and authorize a request of a known client.

use super::{process::beside_node, report::count};
use anyhow::Context;
use kula_access::{Access, Change, Credentials, Password, Permission, Privilege, Resource, RoleName, RoleOptions};
use kula_clock::stopwatch::now;
use std::{
    hint::black_box,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

const REQUESTS: u64 = 200_000;
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const PASSWORD: &[u8] = b"correct horse battery staple";
const TIMEOUT: Duration = Duration::from_secs(10);

/// Nanoseconds for one request.
pub struct LoginCost {
    pub by_certificate_ns: f64,
    pub by_password_ns: f64,
}

pub fn measure() -> anyhow::Result<LoginCost> {
    beside_node(&[("auth.roles", "true")], kula_node::World::system, async |node| {
        let access = node.access.context("the node has no roles")?;
        make_roles(&access).await?;
        Ok(LoginCost {
            by_certificate_ns: nanoseconds(&access, Credentials::Certificate("app")).await?,
            by_password_ns: nanoseconds(&access, Credentials::Password { role: "app", password: PASSWORD }).await?,
        })
    })
}

/// The role `app` may read through the role `staff`, which has the permission on the whole keyspace.
async fn make_roles(access: &Access) -> anyhow::Result<()> {
    let (app, staff): (RoleName, RoleName) = ("app".parse()?, "staff".parse()?);
    let options =
        RoleOptions { login: Some(true), password: Some(Some(Password::new(PASSWORD)?)), ..RoleOptions::default() };
    let (permissions, on) = ([Permission::Select].into_iter().collect(), Resource::Keyspace("kv".into()));
    let operator = access.log_in_by_certificate(RoleName::OPERATOR)?;
    for change in [
        Change::Create { role: staff.clone(), options: RoleOptions::default() },
        Change::Grant { privilege: Privilege::Permissions { permissions, on }, role: staff.clone() },
        Change::Create { role: app.clone(), options },
        Change::Grant { privilege: Privilege::Role(staff), role: app },
    ] {
        access.change(&operator, change, CLIENT, TIMEOUT).await?;
    }
    Ok(())
}

async fn nanoseconds(access: &Access, credentials: Credentials<'_>) -> anyhow::Result<f64> {
    // The first login makes the client a known one.
    access.log_in(credentials, CLIENT).await?;
    let began = now();
    for _ in 0..REQUESTS {
        let role = access.log_in(black_box(credentials), CLIENT).await?;
        let _permit = access.admit(&role, || 0)?;
        role.decide(Permission::Select, black_box(Resource::Table { keyspace: "kv", table: "default" }))?;
    }
    Ok(began.elapsed().as_secs_f64() * 1e9 / count(REQUESTS))
}
