//! The index of the roles under one schema, and the decision whether a role may do something. Pure.

use crate::{
    AccessError, Limit, PasswordHash, Permission, Permissions, Resource, RoleName, Roles,
    roles::{Grant, Role},
    throttle::Usage,
};
use kula_schema::{Audit, Schema};
use kula_types::{Map, Set, Timestamp};
use std::sync::Arc;

/// Every role with all that it holds. Made anew for each change of the roles or of the schema.
#[derive(Debug)]
pub struct Rights {
    pub(crate) principals: Map<RoleName, Arc<Principal>>,
    /// The roles with a password once more, for the logins that it has proved.
    pub(crate) by_password: Map<RoleName, Arc<Principal>>,
}

/// A role as requests see it.
#[derive(Clone, Debug)]
pub struct Principal {
    pub(crate) created: Timestamp,
    pub(crate) can_login: bool,
    pub(crate) password: Option<PasswordHash>,
    /// Whether the login has shown that password, and so ends with it.
    is_by_password: bool,
    /// By `Limit`; 0 is no limit.
    pub(crate) limits: [u64; Limit::ALL.len()],
    /// Whether the role or one of its roles is a superuser.
    pub(crate) is_superuser: bool,
    /// The highest level of the role and of its roles.
    pub(crate) audit: Audit,
    /// Invariant: the role's own grants come first, then those of each role that it has, directly or not.
    pub(crate) grants: Vec<Arc<Grants>>,
    /// Shared with the same role in earlier indexes, so that a change of roles does not reset its limits.
    pub(crate) usage: Arc<Usage>,
}

/// The grants in force that were made to one role.
#[derive(Debug)]
pub(crate) struct Grants {
    pub role: RoleName,
    pub is_superuser: bool,
    pub audit: Audit,
    pub member_of: Vec<String>,
    /// Sorted by resource.
    pub permissions: Vec<(Resource, Permissions)>,
}

impl Rights {
    /// `before` is the index that this one replaces.
    pub fn new(roles: &Roles, schema: &Schema, before: Option<&Rights>) -> Rights {
        let direct: Map<&str, Arc<Grants>> = roles
            .iter()
            .map(|(name, _, role)| (name.as_str(), Arc::new(Grants::of(name, role, roles, schema))))
            .collect();
        let principal = |(name, created, role): (&RoleName, Timestamp, &Role)| {
            let grants = inherited(name.as_str(), &direct);
            let earlier = before.and_then(|before| before.get(name.as_str())).filter(|known| known.created == created);
            let principal = Principal {
                created,
                can_login: role.login.is_set(),
                password: role.password.value.clone(),
                is_by_password: false,
                limits: role.limits.each_ref().map(|limit| limit.value),
                is_superuser: grants.iter().any(|grants| grants.is_superuser),
                audit: grants.iter().map(|grants| grants.audit).max().unwrap_or_default(),
                grants,
                usage: earlier.map(|earlier| earlier.usage.clone()).unwrap_or_default(),
            };
            (name.clone(), Arc::new(principal))
        };
        let operator = (RoleName::operator(), Arc::new(Principal::operator()));
        let principals = Map::from_iter(roles.iter().map(principal).chain([operator]));
        let proved = |it: &Principal| (it.name().clone(), Arc::new(Principal { is_by_password: true, ..it.clone() }));
        let by_password = principals.values().filter(|it| it.password.is_some()).map(|it| proved(it)).collect();
        Rights { principals, by_password }
    }

    pub fn get(&self, name: &str) -> Option<&Arc<Principal>> {
        self.principals.get(name)
    }

    /// The present state of a role that logged in earlier, unless it was dropped, may no longer log in, or has lost the
    /// password of that login.
    pub fn current(&self, earlier: &Principal) -> Result<&Arc<Principal>, AccessError> {
        let (name, known) = (earlier.name(), if earlier.is_by_password { &self.by_password } else { &self.principals });
        let same = known.get(name.as_str()).filter(|now| now.created == earlier.created && now.can_login);
        match same.ok_or_else(|| AccessError::NoLogin { role: name.to_string() })? {
            now if now.is_by_password && now.password != earlier.password => {
                Err(AccessError::WrongPassword { role: name.to_string() })
            }
            now => Ok(now),
        }
    }

    pub(crate) fn find(&self, name: &str) -> Result<&Arc<Principal>, AccessError> {
        self.get(name).ok_or_else(|| AccessError::Unknown { resource: Resource::Role(name.into()) })
    }
}

/// The grants of a role and of all its roles, each once: concurrent grants at two nodes can form a cycle.
fn inherited<'a>(name: &'a str, direct: &'a Map<&str, Arc<Grants>>) -> Vec<Arc<Grants>> {
    let (mut all, mut open, mut seen) = (Vec::new(), vec![name], Set::from_iter([name]));
    while let Some(name) = open.pop() {
        let Some(grants) = direct.get(name) else { continue };
        open.extend(grants.member_of.iter().map(String::as_str).filter(|parent| seen.insert(*parent)));
        all.push(grants.clone());
    }
    all
}

impl Grants {
    fn of(name: &RoleName, role: &Role, roles: &Roles, schema: &Schema) -> Grants {
        let (mut member_of, mut permissions) = (Vec::new(), Vec::<(Resource, Permissions)>::new());
        for grant @ Grant { resource, permission, .. } in role.grants.keys() {
            if !roles.id_of(resource, schema).is_some_and(|id| role.holds(grant, id, schema)) {
                continue;
            }
            match (permission, resource, permissions.last_mut()) {
                (None, Resource::Role(parent), _) => member_of.push(parent.clone()),
                (None, ..) => {}
                (Some(permission), _, Some((last, held))) if last == resource => held.insert(*permission),
                (Some(permission), ..) => permissions.push((resource.clone(), Permissions::from_iter([*permission]))),
            }
        }
        Grants {
            role: name.clone(),
            is_superuser: role.superuser.is_set(),
            audit: role.audit.value,
            member_of,
            permissions,
        }
    }

    fn holds(&self, permission: Permission, resource: Resource<&str>) -> bool {
        let found = self.permissions.binary_search_by(|(known, _)| known.borrowed().cmp(&resource));
        found.is_ok_and(|at| self.permissions[at].1.contains(permission))
    }
}

impl Principal {
    fn operator() -> Principal {
        let own = Grants {
            role: RoleName::operator(),
            is_superuser: true,
            audit: Audit::None,
            member_of: Vec::new(),
            permissions: Vec::new(),
        };
        Principal {
            created: Timestamp::MIN,
            can_login: true,
            password: None,
            is_by_password: false,
            limits: Default::default(),
            is_superuser: true,
            audit: Audit::None,
            grants: vec![Arc::new(own)],
            usage: Arc::default(),
        }
    }

    pub fn name(&self) -> &RoleName {
        &self.grants[0].role
    }

    pub fn is_superuser(&self) -> bool {
        self.is_superuser
    }

    /// The requests of this role that are recorded, whatever their tables ask for.
    pub fn audit(&self) -> Audit {
        self.audit
    }

    pub(crate) fn is_operator(&self) -> bool {
        self.name().as_str() == RoleName::OPERATOR
    }

    /// Whether this is the role of that name, or has it.
    pub(crate) fn has_role(&self, name: &str) -> bool {
        self.grants.iter().any(|grants| grants.role.as_str() == name)
    }

    /// Whether the role, or one of its roles, has the permission on the resource or on one above it.
    pub fn holds(&self, permission: Permission, resource: Resource<&str>) -> bool {
        // Whatever is created in a keyspace is a table, or belongs to its tables.
        let resource = match (permission, resource) {
            (Permission::Create, Resource::Keyspace(keyspace)) => Resource::AllTables(keyspace),
            _ => resource,
        };
        self.is_superuser
            || resource.and_parents().any(|above| self.grants.iter().any(|grants| grants.holds(permission, above)))
    }

    /// Refuses unless the role `holds` the permission.
    pub fn decide(&self, permission: Permission, resource: Resource<&str>) -> Result<(), AccessError> {
        if self.holds(permission, resource) {
            return Ok(());
        }
        Err(AccessError::NotPermitted { role: self.name().clone(), permission, resource: resource.owned() })
    }
}
