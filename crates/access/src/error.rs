//! The reasons why a login, a request or a change of roles is refused, each with its code and the next step.

use crate::{Limit, Permission, Resource, RoleName, limits, name::shown};
use kula_actor::MailboxError;
use kula_codes::{self as codes, Code};
use kula_types::{Load, Overload};

/// Nothing was done, unless `may_have_changed` says so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    #[error("this node serves only clients that log in")]
    LoginNeeded,
    /// One variant for all causes, so that a stranger does not learn which roles exist.
    #[error("the role \"{}\" or its password is wrong, or the role may not log in", shown(role))]
    WrongPassword { role: String },
    /// A certificate names the role, or a connection logged in with it earlier.
    #[error("there is no role \"{}\" that may log in", shown(role))]
    NoLogin { role: String },
    #[error("role {role} lacks the permission {permission} on {resource}")]
    NotPermitted { role: RoleName, permission: Permission, resource: Resource },
    #[error("role {role} is no superuser, and only a superuser may {action}")]
    NoSuperuser { role: RoleName, action: &'static str },
    #[error("role {role} has reached its limit: {} = {max}", limit.name())]
    Limited { role: RoleName, limit: Limit, max: u64 },
    /// Too many password checks or changes of roles wait at this node.
    #[error(transparent)]
    Overloaded(Overload),
    #[error(
        "this node has not heard half of the members within {} s, and cannot know which permissions were revoked",
        limits::LEASE.as_secs()
    )]
    Stale,
    #[error("{why}")]
    Invalid { why: String },
    #[error("there is no {resource}")]
    Unknown { resource: Resource },
    #[error("role {role} exists already")]
    Exists { role: RoleName },
    #[error("the change is made at this node, and these nodes lack it: {}", lacking.join(", "))]
    NotEverywhere { lacking: Vec<String> },
    #[error("the roles cannot be stored: {why}")]
    Disk { why: String },
    #[error("the request is audited, and cannot be recorded: {why}")]
    Unrecorded { why: String },
    #[error("the answer was lost")]
    Lost,
    #[error("this node has no roles: auth.roles is false")]
    Off,
}

impl AccessError {
    pub fn invalid(why: impl Into<String>) -> AccessError {
        AccessError::Invalid { why: why.into() }
    }

    /// The overload of the actor at `path`, where no queue has a length to report.
    pub(crate) fn overloaded(path: &str) -> AccessError {
        AccessError::Overloaded(Overload { what: path.into(), load: Load::Unsaid })
    }

    /// Whether a change of roles may be made in spite of this error.
    pub const fn may_have_changed(&self) -> bool {
        matches!(self, AccessError::NotEverywhere { .. } | AccessError::Disk { .. } | AccessError::Lost)
    }

    pub const fn code(&self) -> &'static Code {
        match self {
            AccessError::LoginNeeded => &codes::LOGIN_NEEDED,
            AccessError::WrongPassword { .. } | AccessError::NoLogin { .. } => &codes::LOGIN_REFUSED,
            AccessError::NotPermitted { .. } | AccessError::NoSuperuser { .. } => &codes::NOT_PERMITTED,
            AccessError::Limited { .. } => &codes::ROLE_LIMIT,
            AccessError::Overloaded(_) => &codes::TOO_MANY_LOGINS,
            AccessError::Stale => &codes::ROLES_STALE,
            AccessError::Invalid { .. } => &codes::ROLE_COMMAND,
            AccessError::Unknown { resource: Resource::Keyspace(_) | Resource::AllTables(_) } => {
                &codes::NO_SUCH_KEYSPACE
            }
            AccessError::Unknown { resource: Resource::Table { .. } } => &codes::NO_SUCH_TABLE,
            AccessError::Unknown { .. } => &codes::NO_SUCH_ROLE,
            AccessError::Exists { .. } => &codes::ROLE_EXISTS,
            AccessError::NotEverywhere { .. } => &codes::ROLES_NOT_EVERYWHERE,
            AccessError::Disk { .. } => &codes::DISK_FULL,
            AccessError::Unrecorded { .. } => &codes::AUDIT_UNRECORDED,
            AccessError::Lost => &codes::ANSWER_LOST,
            AccessError::Off => &codes::ROLES_OFF,
        }
    }

    /// The user's next step.
    pub fn next(&self) -> String {
        match self {
            AccessError::LoginNeeded => "log in with a certificate (--certs DIR) or a password (--user ROLE); a certificate with the usage serverAuth counts as a node's: it opens the peer port, and is no login".into(),
            AccessError::WrongPassword { .. } => {
                "check role and password; kula role alter ROLE --login --password: sets a new one".into()
            }
            AccessError::NoLogin { role } => match role.parse::<RoleName>() {
                Ok(role) => format!("kula role create {0} --login; or kula role alter {0} --login", role.quoted()),
                Err(_) => "use a certificate whose common name is the name of a role".into(),
            },
            AccessError::NotPermitted { role, permission, resource } => {
                format!("kula grant {permission} on {} to {}", resource.quoted(), role.quoted())
            }
            AccessError::NoSuperuser { role, .. } => format!("kula role alter {} --superuser", role.quoted()),
            AccessError::Limited { role, limit, .. } => {
                let (role, limit) = (role.quoted(), limit.name().replace('_', "-"));
                format!("wait and try again; kula role alter {role} --{limit} 0: no limit")
            }
            AccessError::Overloaded(_) => "wait and try again".into(),
            AccessError::Stale => "ask another node; kula status: which nodes this one hears".into(),
            AccessError::Invalid { .. } => "kula explain K0153".into(),
            AccessError::Unknown { resource: Resource::Keyspace(_) | Resource::AllTables(_) } => "kula keyspace list: what exists".into(),
            AccessError::Unknown { resource: Resource::Table { .. } } => "kula table list: what exists".into(),
            AccessError::Unknown { .. } => "kula role list: what exists".into(),
            AccessError::Exists { role } => format!("kula role show {}", role.quoted()),
            AccessError::NotEverywhere { .. } => "kula status: why they do not answer".into(),
            AccessError::Disk { .. } => "make room on the node's disk, or ask another node".into(),
            AccessError::Unrecorded { .. } => "try again, or ask another node".into(),
            AccessError::Lost => "the same command again".into(),
            AccessError::Off => "start every node with --set auth.roles=true".into(),
        }
    }
}

/// A closed mailbox counts as a full one: the client's next step is the same.
impl From<MailboxError> for AccessError {
    fn from(error: MailboxError) -> Self {
        match error {
            MailboxError::Overloaded(overload) => AccessError::Overloaded(overload),
            MailboxError::Closed { path } => AccessError::overloaded(&path),
        }
    }
}
