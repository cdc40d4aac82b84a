//! Changes of roles: who may make which, and their effect on the value. Pure.
//!
//! The rules are Cassandra's. A role can grant only permissions that it holds itself, and only a superuser can create,
//! change, drop or grant a role that is a superuser, directly or through its roles.

use crate::{
    AccessError, Limit, Password, PasswordHash, Permission, Permissions, Principal, Resource, Rights, RoleName, Roles,
    limits::{ROLES_MAX, SOURCES_NAMED_MAX},
    roles::{Entry, Flag, Grant, Role},
};
use kula_schema::{Audit, Schema};
use kula_types::{NodeId, Timestamp};
use std::fmt;

/// `Display` is the text for the audit, which has no password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Create {
        role: RoleName,
        options: RoleOptions,
    },
    Alter {
        role: RoleName,
        options: RoleOptions,
    },
    Drop {
        role: RoleName,
    },
    Grant {
        privilege: Privilege,
        role: RoleName,
    },
    Revoke {
        privilege: Privilege,
        role: RoleName,
    },
    /// The asking role has created this keyspace or table, and gets all permissions on it. Only `Access::created`
    /// makes this change.
    Created {
        resource: Resource,
    },
}

/// The end of the warning of `Change::kept_password`, by which a migration tells two roles of one name apart.
pub const OTHER_PASSWORD: &str = "keeps another password";

/// The subject of a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Privilege {
    Permissions { permissions: Permissions, on: Resource },
    Role(RoleName),
}

/// Settings of a role. `None` leaves a setting as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleOptions {
    pub login: Option<bool>,
    pub superuser: Option<bool>,
    /// `Some(None)` removes the password.
    pub password: Option<Option<Password>>,
    /// 0 removes a limit.
    pub limits: Vec<(Limit, u64)>,
    pub audit: Option<Audit>,
}

/// The circumstances of a change.
#[derive(Clone)]
pub struct ChangeContext<'a> {
    pub me: NodeId,
    pub now: Timestamp,
    pub schema: &'a Schema,
    /// The role that asks.
    pub by: &'a Principal,
    /// The hash of `Change::new_password`.
    pub hash: Option<PasswordHash>,
}

impl Change {
    pub fn new_password(&self) -> Option<&Password> {
        match self {
            Change::Create { options, .. } | Change::Alter { options, .. } => options.password.as_ref()?.as_ref(),
            Change::Drop { .. } | Change::Grant { .. } | Change::Revoke { .. } | Change::Created { .. } => None,
        }
    }

    pub(crate) fn new_audit(&self) -> Option<Audit> {
        if let Change::Create { options, .. } | Change::Alter { options, .. } = self { options.audit } else { None }
    }

    /// Whether the change sets a role's audit, or ends it for the members of an audited role.
    pub fn concerns_audit(&self, rights: &Rights) -> bool {
        let (Change::Drop { role } | Change::Revoke { privilege: Privilege::Role(role), .. }) = self else {
            return self.new_audit().is_some();
        };
        rights.get(role.as_str()).is_some_and(|role| role.audit != Audit::None)
    }

    /// Refuses a change that `by` may not make, or that does not fit the roles.
    pub fn check(&self, by: &Principal, rights: &Rights) -> Result<(), AccessError> {
        if self.concerns_audit(rights) {
            need_superuser(by, "change or end the audit of a role")?;
        }
        match self {
            Change::Create { role, options } => {
                by.decide(Permission::Create, Resource::AllRoles)?;
                if options.superuser == Some(true) {
                    need_superuser(by, "create a superuser")?;
                }
                if rights.get(role.as_str()).is_some() {
                    return Err(AccessError::Exists { role: role.clone() });
                }
                require(rights.principals.len() <= ROLES_MAX, "there are as many roles as there can be; drop some")
            }
            Change::Alter { role, options } => {
                let is_own = role == by.name();
                let is_password_only = options.login.is_none()
                    && options.superuser.is_none()
                    && options.limits.is_empty()
                    && options.audit.is_none();
                require(!is_password_only || options.password.is_some(), "the change names nothing to alter")?;
                if !(is_own && is_password_only) {
                    by.decide(Permission::Alter, Resource::Role(role.as_str()))?;
                }
                if options.superuser.is_some() {
                    need_superuser(by, "say who is a superuser")?;
                    require(!is_own, "a role cannot change whether it is a superuser itself")?;
                }
                check_target(by, rights, role, "alter a superuser")
            }
            Change::Drop { role } => {
                by.decide(Permission::Drop, Resource::Role(role.as_str()))?;
                check_target(by, rights, role, "drop a superuser")?;
                require(role != by.name(), "a role cannot drop itself")
            }
            Change::Grant { privilege, role } => {
                privilege.check(by, rights, role)?;
                let Privilege::Role(granted) = privilege else { return Ok(()) };
                let is_cycle = rights.find(granted.as_str())?.has_role(role.as_str());
                require(!is_cycle, "a role cannot be granted to itself, or to one of its own roles")
            }
            Change::Revoke { privilege, role } => {
                privilege.check(by, rights, role)?;
                let holder = rights.find(role.as_str())?;
                if privilege.is_granted_to(holder) { Ok(()) } else { privilege.refuse_if_held(holder) }
            }
            Change::Created { .. } => Ok(()),
        }
    }

    /// A warning if this is a revocation, and the role has some of what it names by other grants. `after` has the change.
    pub fn remainder(&self, after: &Rights) -> Option<String> {
        let Change::Revoke { privilege, role } = self else { return None };
        privilege.sources(after.get(role.as_str())?).map(|sources| format!("{} still has {sources}", role.quoted()))
    }

    /// A warning if this would create a role with a hash, and the existing role has another.
    pub fn kept_password(&self, rights: &Rights) -> Option<String> {
        let Change::Create { role, .. } = self else { return None };
        let is_other = rights.get(role.as_str())?.password.as_ref() != Some(self.new_password()?.given_hash()?);
        is_other.then(|| format!("the role {} exists, and {OTHER_PASSWORD}", role.quoted()))
    }

    /// Makes a change that has passed `check`. After an error `roles` is as before.
    pub fn apply(&self, roles: &mut Roles, context: ChangeContext<'_>) -> Result<(), AccessError> {
        let ChangeContext { me, now, .. } = context;
        match self {
            Change::Create { role, options } => {
                let now = roles.next_time(now);
                let created = roles.by_name.get(role).map_or(now, |dropped| now.max(dropped.created.next()));
                let mut new = Box::<Role>::default();
                options.apply(&mut new, context.clone());
                roles.by_name.insert(role.clone(), Entry { created, added: None, role: Some(new) });
                grant_to_creator(roles, Resource::Role(role.to_string()), &context)
            }
            Change::Alter { role, options } => find(roles, role).map(|role| options.apply(role, context)),
            Change::Drop { role } => {
                roles.by_name.entry(role.clone()).and_modify(|entry| entry.role = None);
                Ok(())
            }
            Change::Grant { privilege, role } => privilege.set(roles, role, (&context, true), Flag::grant),
            Change::Revoke { privilege, role } => {
                privilege.set(roles, role, (&context, false), |flag| flag.revoke(me, now))
            }
            Change::Created { resource } => grant_to_creator(roles, resource.clone(), &context),
        }
    }
}

impl Privilege {
    /// Whether a revocation would remove a grant of the role.
    fn is_granted_to(&self, holder: &Principal) -> bool {
        match self {
            Privilege::Permissions { permissions, on } => {
                let mut own = holder.grants[0].permissions.iter().filter(|(resource, _)| resource == on);
                own.any(|(_, held)| held.iter().any(|it| permissions.contains(it)))
            }
            Privilege::Role(role) => holder.grants[0].member_of.iter().any(|it| it == role.as_str()),
        }
    }

    /// The first grants that give the role all or a part of this, in words; None if there are none.
    fn sources(&self, holder: &Principal) -> Option<String> {
        let mut sources = Vec::new();
        for grants in &holder.grants {
            let to = grants.role.quoted();
            match self {
                Privilege::Permissions { permissions, on } => {
                    sources
                        .extend(grants.is_superuser.then(|| format!("all permissions, because {to} is a superuser")));
                    let covers = |outer: &Resource, inner: &Resource| {
                        inner.borrowed().and_parents().any(|it| it == outer.borrowed())
                    };
                    for (resource, held) in grants.permissions.iter().filter(|(it, _)| covers(it, on) || covers(on, it))
                    {
                        let common = Permissions::from_iter(held.iter().filter(|it| permissions.contains(*it)));
                        sources
                            .extend(common.iter().next().map(|_| format!("{common} on {resource}, granted to {to}")));
                    }
                }
                Privilege::Role(role) if grants.member_of.iter().any(|it| it == role.as_str()) => {
                    sources.push(format!("the role {}, granted to {to}", role.quoted()));
                }
                Privilege::Role(_) => {}
            }
        }
        let more = sources.split_off(sources.len().min(SOURCES_NAMED_MAX)).len();
        sources.extend((more > 0).then(|| format!("and {more} more")));
        (!sources.is_empty()).then(|| sources.join("; "))
    }

    /// Refuses a revocation that removes no grant, if the role keeps the access.
    pub fn refuse_if_held(&self, holder: &Principal) -> Result<(), AccessError> {
        let refusal =
            |sources| format!("this revocation removes no grant, and {} keeps {sources}", holder.name().quoted());
        self.sources(holder).map_or(Ok(()), |sources| Err(AccessError::invalid(refusal(sources))))
    }

    /// Refuses unless `by` may grant this to `role`, or revoke it.
    fn check(&self, by: &Principal, rights: &Rights, role: &RoleName) -> Result<(), AccessError> {
        match self {
            Privilege::Permissions { permissions, on } => {
                by.decide(Permission::Authorize, on.borrowed())?;
                let applicable = on.applicable();
                if let Some(other) = permissions.iter().find(|permission| !applicable.contains(*permission)) {
                    return Err(AccessError::invalid(format!("{other} does not apply to {on}; {applicable} do")));
                }
                // `ALL` means as much as it did before there were masks for a role that lacks their permissions.
                let mut needed = permissions.iter().filter(|it| !it.is_about_masks() || *permissions != applicable);
                needed.try_for_each(|permission| by.decide(permission, on.borrowed()))?;
            }
            Privilege::Role(granted) => {
                by.decide(Permission::Authorize, Resource::Role(granted.as_str()))?;
                check_target(by, rights, granted, "grant or revoke a superuser's role")?;
            }
        }
        require(!rights.find(role.as_str())?.is_operator(), BUILT_IN)
    }

    fn set(
        &self,
        roles: &mut Roles,
        role: &RoleName,
        (&ChangeContext { schema, by, .. }, is_grant): (&ChangeContext<'_>, bool),
        set: impl Fn(&mut Flag),
    ) -> Result<(), AccessError> {
        let (resource, permissions) = match self {
            Privilege::Permissions { permissions, on } if *permissions == on.applicable() => {
                let is_included = |it: &Permission| !it.is_about_masks() || !is_grant || by.holds(*it, on.borrowed());
                (on.clone(), permissions.iter().filter(is_included).map(Some).collect())
            }
            Privilege::Permissions { permissions, on } => (on.clone(), permissions.iter().map(Some).collect()),
            Privilege::Role(granted) => (Resource::Role(granted.to_string()), vec![None]),
        };
        let Some(id) = roles.id_of(&resource, schema) else { return Err(unknown(resource, schema)) };
        let grants = &mut find(roles, role)?.grants;
        for permission in permissions {
            let present = Grant { resource: resource.clone(), id, permission };
            grants.iter_mut().filter(|(earlier, _)| earlier.precedes(&present, schema)).for_each(|(_, flag)| set(flag));
            set(grants.entry(present).or_default());
        }
        Ok(())
    }
}

impl RoleOptions {
    fn apply(&self, role: &mut Role, ChangeContext { me, now, hash, .. }: ChangeContext<'_>) {
        for (flag, wanted) in [(&mut role.login, self.login), (&mut role.superuser, self.superuser)] {
            match wanted {
                Some(true) => flag.grant(),
                Some(false) => flag.revoke(me, now),
                None => {}
            }
        }
        if self.password.is_some() {
            role.password.set(hash, now);
        }
        self.limits.iter().for_each(|&(limit, max)| role.limits[limit as usize].set(max, now));
        self.audit.into_iter().for_each(|level| role.audit.set(level, now));
    }
}

const BUILT_IN: &str = "the role operator is built in: it cannot be altered, dropped or granted, and needs no grants";

/// Grants the permissions on a new object that its creator does not hold already.
fn grant_to_creator(roles: &mut Roles, on: Resource, context: &ChangeContext<'_>) -> Result<(), AccessError> {
    let by = context.by;
    let is_new = |it: &Permission| !by.holds(*it, on.borrowed());
    // Each is granted by itself, because `ALL` has only those about masks that the granting role holds.
    on.applicable().iter().filter(is_new).try_for_each(|permission| {
        let privilege = Privilege::Permissions { permissions: [permission].into_iter().collect(), on: on.clone() };
        privilege.set(roles, by.name(), (context, true), Flag::grant)
    })
}

/// Refuses a role that does not exist, the built-in one, and a superuser unless `by` is one too.
fn check_target(by: &Principal, rights: &Rights, role: &RoleName, action: &'static str) -> Result<(), AccessError> {
    let target = rights.find(role.as_str())?;
    require(!target.is_operator(), BUILT_IN)?;
    if target.is_superuser { need_superuser(by, action) } else { Ok(()) }
}

/// Refuses unless `by` is a superuser. `action` completes the sentence of the refusal.
pub fn need_superuser(by: &Principal, action: &'static str) -> Result<(), AccessError> {
    if by.is_superuser { Ok(()) } else { Err(AccessError::NoSuperuser { role: by.name().clone(), action }) }
}

fn require(holds: bool, otherwise: &str) -> Result<(), AccessError> {
    if holds { Ok(()) } else { Err(AccessError::invalid(otherwise)) }
}

/// The error for a resource that has no id. A view exists, but has the permissions of its table.
fn unknown(resource: Resource, schema: &Schema) -> AccessError {
    if let Resource::Table { keyspace, table: view } = &resource
        && let Some((_, (table, _))) = schema.views_of(keyspace).into_iter().find(|(name, _)| name.as_str() == view)
    {
        let table = &table.name;
        let why = format!("{keyspace}.{view} is a materialized view, and has the permissions of {keyspace}.{table}");
        return AccessError::Invalid { why };
    }
    AccessError::Unknown { resource }
}

fn find<'a>(roles: &'a mut Roles, role: &RoleName) -> Result<&'a mut Role, AccessError> {
    roles.get_mut(role.as_str()).ok_or_else(|| AccessError::Unknown { resource: Resource::Role(role.to_string()) })
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Create { role, options } => write!(f, "CREATE ROLE {}{options}", role.quoted()),
            Change::Alter { role, options } => write!(f, "ALTER ROLE {}{options}", role.quoted()),
            Change::Drop { role } => write!(f, "DROP ROLE {}", role.quoted()),
            Change::Grant { privilege, role } => write!(f, "GRANT {privilege} TO {}", role.quoted()),
            Change::Revoke { privilege, role } => write!(f, "REVOKE {privilege} FROM {}", role.quoted()),
            Change::Created { resource } => write!(f, "GRANT ALL ON {resource} TO its creator"),
        }
    }
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Privilege::Permissions { permissions, on } => write!(f, "{permissions} ON {}", on.quoted()),
            Privilege::Role(role) => role.quoted().fmt(f),
        }
    }
}

/// Each option with a space before it.
impl fmt::Display for RoleOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.login.iter().try_for_each(|login| write!(f, " login={login}"))?;
        self.superuser.iter().try_for_each(|superuser| write!(f, " superuser={superuser}"))?;
        self.password
            .iter()
            .try_for_each(|new| write!(f, " password={}", if new.is_some() { "new" } else { "none" }))?;
        self.audit.iter().try_for_each(|level| write!(f, " audit={level}"))?;
        self.limits.iter().try_for_each(|(limit, max)| write!(f, " {}={max}", limit.name()))
    }
}
