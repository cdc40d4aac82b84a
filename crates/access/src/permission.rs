//! Permissions, and the resources on which they are granted. Both are Cassandra's, with two permissions for operators.

use crate::{
    AccessError,
    name::{quoted, shown},
};
use std::{fmt, str::FromStr};

/// The numbers are stored (`docs/format/roles.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    Create = 0,
    Alter = 1,
    Drop = 2,
    Select = 3,
    Modify = 4,
    Authorize = 5,
    Describe = 6,
    Monitor = 7,
    Operate = 8,
    Unmask = 9,
    SelectMasked = 10,
}

/// A set of permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Permissions(u16);

/// The object of a permission. A permission on a resource holds for all resources below it. Requests use
/// `Resource<&str>`, so that a check allocates nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource<Text = String> {
    Everything,
    AllKeyspaces,
    Keyspace(Text),
    Table {
        keyspace: Text,
        table: Text,
    },
    AllRoles,
    Role(Text),
    /// The tables of a keyspace without the keyspace itself.
    AllTables(Text),
}

impl Permission {
    pub const ALL: [Permission; 11] = [
        Permission::Create,
        Permission::Alter,
        Permission::Drop,
        Permission::Select,
        Permission::Modify,
        Permission::Authorize,
        Permission::Describe,
        Permission::Monitor,
        Permission::Operate,
        Permission::Unmask,
        Permission::SelectMasked,
    ];

    pub const fn is_about_masks(self) -> bool {
        matches!(self, Permission::Unmask | Permission::SelectMasked)
    }

    pub const fn name(self) -> &'static str {
        match self {
            Permission::Create => "CREATE",
            Permission::Alter => "ALTER",
            Permission::Drop => "DROP",
            Permission::Select => "SELECT",
            Permission::Modify => "MODIFY",
            Permission::Authorize => "AUTHORIZE",
            Permission::Describe => "DESCRIBE",
            Permission::Monitor => "MONITOR",
            Permission::Operate => "OPERATE",
            Permission::Unmask => "UNMASK",
            Permission::SelectMasked => "SELECT_MASKED",
        }
    }
}

impl FromStr for Permission {
    type Err = AccessError;

    fn from_str(text: &str) -> Result<Permission, AccessError> {
        Permission::ALL.into_iter().find(|permission| permission.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let all: Permissions = Permission::ALL.into_iter().collect();
            AccessError::invalid(format!("the permissions are {all} and ALL; not \"{}\"", shown(text)))
        })
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Permissions {
    /// Names separated by commas, or `ALL` for all that apply to the resource.
    pub fn parse(text: &str, on: &Resource) -> Result<Permissions, AccessError> {
        if text.eq_ignore_ascii_case("all") {
            return Ok(on.applicable());
        }
        text.split(',').map(|name| name.trim().parse::<Permission>()).collect()
    }

    pub const fn contains(self, permission: Permission) -> bool {
        self.0 & (1 << permission as u16) != 0
    }

    pub const fn insert(&mut self, permission: Permission) {
        self.0 |= 1 << permission as u16;
    }

    pub fn iter(self) -> impl Iterator<Item = Permission> {
        Permission::ALL.into_iter().filter(move |permission| self.contains(*permission))
    }
}

impl FromIterator<Permission> for Permissions {
    fn from_iter<I: IntoIterator<Item = Permission>>(permissions: I) -> Permissions {
        let mut set = Permissions::default();
        permissions.into_iter().for_each(|permission| set.insert(permission));
        set
    }
}

impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Permission::name).collect::<Vec<_>>().join(","))
    }
}

impl<Text: AsRef<str>> Resource<Text> {
    /// The permissions that can be granted on this resource.
    pub fn applicable(&self) -> Permissions {
        use Permission::{Alter, Authorize, Create, Describe, Drop, Modify, Select, SelectMasked, Unmask};
        let permissions: &[Permission] = match self {
            Resource::Everything => &Permission::ALL,
            Resource::AllKeyspaces | Resource::Keyspace(_) | Resource::AllTables(_) => {
                &[Create, Alter, Drop, Select, Modify, Authorize, Unmask, SelectMasked]
            }
            Resource::Table { .. } => &[Alter, Drop, Select, Modify, Authorize, Unmask, SelectMasked],
            Resource::AllRoles => &[Create, Alter, Drop, Authorize, Describe],
            Resource::Role(_) => &[Alter, Drop, Authorize, Describe],
        };
        permissions.iter().copied().collect()
    }

    pub fn borrowed(&self) -> Resource<&str> {
        self.map(|text| text)
    }

    pub fn owned(&self) -> Resource {
        self.map(str::to_owned)
    }

    /// As `Display`, with a role's name as one word of a shell's command.
    pub(crate) fn quoted(&self) -> String {
        match self.borrowed() {
            Resource::Role(role) if role.parse::<crate::RoleName>().is_ok() => format!("role {}", quoted(role)),
            other => other.to_string(),
        }
    }

    fn map<'a, Other>(&'a self, convert: impl Fn(&'a str) -> Other) -> Resource<Other> {
        match self {
            Resource::Everything => Resource::Everything,
            Resource::AllKeyspaces => Resource::AllKeyspaces,
            Resource::Keyspace(keyspace) => Resource::Keyspace(convert(keyspace.as_ref())),
            Resource::Table { keyspace, table } => {
                Resource::Table { keyspace: convert(keyspace.as_ref()), table: convert(table.as_ref()) }
            }
            Resource::AllRoles => Resource::AllRoles,
            Resource::Role(role) => Resource::Role(convert(role.as_ref())),
            Resource::AllTables(keyspace) => Resource::AllTables(convert(keyspace.as_ref())),
        }
    }
}

impl Resource<&str> {
    /// This resource and those above it.
    pub fn and_parents(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |resource| match *resource {
            Resource::Everything => None,
            Resource::AllKeyspaces | Resource::AllRoles => Some(Resource::Everything),
            Resource::Keyspace(_) => Some(Resource::AllKeyspaces),
            Resource::AllTables(keyspace) => Some(Resource::Keyspace(keyspace)),
            Resource::Table { keyspace, .. } => Some(Resource::AllTables(keyspace)),
            Resource::Role(_) => Some(Resource::AllRoles),
        })
    }
}

impl FromStr for Resource {
    type Err = AccessError;

    /// The words of `Display`. `keyspace` and `table` may be left out.
    fn from_str(text: &str) -> Result<Resource, AccessError> {
        let invalid = || {
            let forms = "everything, all keyspaces, keyspace NAME, all tables in KEYSPACE, table KEYSPACE.TABLE, all roles or role NAME";
            AccessError::invalid(format!("a resource is {forms}; not \"{}\"", shown(text)))
        };
        let table =
            |name: &str| name.split_once('.').map(|(keyspace, table)| Resource::Table { keyspace, table }.owned());
        let is = |word: &str, wanted| word.eq_ignore_ascii_case(wanted);
        if let Some((_, name)) = text.trim().split_once(char::is_whitespace).filter(|(first, _)| is(first, "role")) {
            return Ok(Resource::Role(name.trim().into()));
        }
        if let [all, tables, within, keyword @ .., name] = &Vec::from_iter(text.split_whitespace())[..]
            && (is(all, "all") && is(tables, "tables") && is(within, "in"))
            && (keyword.len() <= 1 && keyword.iter().all(|word| is(word, "keyspace")))
        {
            return Ok(Resource::AllTables((*name).into()));
        }
        let mut words = text.split_whitespace();
        let (Some(first), name, None) = (words.next(), words.next(), words.next()) else { return Err(invalid()) };
        match (first.to_ascii_lowercase().as_str(), name) {
            ("everything" | "all", None) => Ok(Resource::Everything),
            (_, None) => Ok(table(first).unwrap_or_else(|| Resource::Keyspace(first.into()))),
            ("all", Some(kind)) if kind.eq_ignore_ascii_case("keyspaces") => Ok(Resource::AllKeyspaces),
            ("all", Some(kind)) if kind.eq_ignore_ascii_case("roles") => Ok(Resource::AllRoles),
            ("keyspace", Some(name)) => Ok(Resource::Keyspace(name.into())),
            ("table", Some(name)) => table(name).ok_or_else(invalid),
            _ => Err(invalid()),
        }
    }
}

impl<Text: AsRef<str>> fmt::Display for Resource<Text> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.map(shown) {
            Resource::Everything => f.write_str("everything"),
            Resource::AllKeyspaces => f.write_str("all keyspaces"),
            Resource::Keyspace(keyspace) => write!(f, "keyspace {keyspace}"),
            Resource::Table { keyspace, table } => write!(f, "table {keyspace}.{table}"),
            Resource::AllRoles => f.write_str("all roles"),
            Resource::Role(role) => write!(f, "role {role}"),
            Resource::AllTables(keyspace) => write!(f, "all tables in {keyspace}"),
        }
    }
}
