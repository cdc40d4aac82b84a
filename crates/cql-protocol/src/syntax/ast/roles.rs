//! Statements about roles and permissions.

use super::{Name, Offset, QualifiedName, TableOption, Text};
use crate::syntax::Keyword;
use kula_types::Secret;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoleStatement<'a> {
    pub command: RoleCommand<'a>,
    /// The statement as it was written, without the final `;`. It may hold a password.
    pub text: Secret<Text<'a>>,
}

/// The statements with `USER` are read as those with `ROLE`. A role's name may have been written as a string.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoleCommand<'a> {
    Create {
        role: Name<'a>,
        if_not_exists: bool,
        options: Secret<Vec<RoleOption<'a>>>,
    },
    Alter {
        role: Name<'a>,
        if_exists: bool,
        options: Secret<Vec<RoleOption<'a>>>,
    },
    Drop {
        role: Name<'a>,
        if_exists: bool,
    },
    Grant {
        privilege: Privilege<'a>,
        role: Name<'a>,
    },
    Revoke {
        privilege: Privilege<'a>,
        role: Name<'a>,
    },
    ListRoles {
        of: Option<Name<'a>>,
        is_recursive: bool,
    },
    ListUsers,
    ListSuperusers,
    /// No permission stands for `ALL`.
    ListPermissions {
        permissions: Vec<Keyword>,
        on: Option<Resource<'a>>,
        of: Option<Name<'a>>,
        is_recursive: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoleOption<'a> {
    /// `LOGIN = true`, `PASSWORD = '..'`, `OPTIONS = {..}`.
    Named(TableOption<'a>),
    /// The option after `HASHED`.
    HashedPassword(TableOption<'a>),
    /// `ACCESS TO DATACENTERS ..` or `ACCESS FROM CIDRS ..`, with a list and not `ALL`.
    Access(Offset),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Privilege<'a> {
    /// No permission stands for `ALL`.
    Permissions {
        permissions: Vec<Keyword>,
        on: Resource<'a>,
    },
    Role(Name<'a>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Resource<'a> {
    AllKeyspaces,
    Keyspace(Name<'a>),
    /// `ALL TABLES IN KEYSPACE ..`
    AllTables(Name<'a>),
    Table(QualifiedName<'a>),
    AllRoles,
    Role(Name<'a>),
    /// Functions and MBeans.
    Other,
}
