//! Roles, passwords and permissions (`docs/operate/roles.md`).
//!
//! `Roles` is a joinable value that every node stores, so a login asks no other node. `Rights` is its index, in which
//! front ends look up whether a role may do something. Every doubt ends in a refusal: a node that cannot know whether
//! a permission was revoked serves only the built-in `operator`.

mod actor;
mod change;
mod error;
mod forget;
pub mod form;
mod handle;
mod limited;
pub mod limits;
mod machine;
mod name;
mod password;
mod permission;
mod rights;
mod roles;
#[cfg(test)]
mod tests;
mod throttle;
mod views;

pub use actor::{AccessConfig, AccessHandles, RoleStore, Spawn, spawn};
pub use change::{Change, ChangeContext, OTHER_PASSWORD, Privilege, RoleOptions, need_superuser};
pub use error::AccessError;
pub use handle::{Access, Credentials};
pub use kula_schema::Audit;
pub use name::RoleName;
pub use password::{Password, PasswordHash};
pub use permission::{Permission, Permissions, Resource};
pub use rights::{Principal, Rights};
pub use roles::Roles;
pub use throttle::{Limit, Permit, sender};
pub use views::{GrantView, RoleView};
