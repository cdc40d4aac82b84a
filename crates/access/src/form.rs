#![doc = include_str!("../../../docs/format/roles.md")]

use crate::{
    Limit, PasswordHash, Permission, Resource, RoleName, Roles,
    forget::Stamp,
    limits::{BCRYPT_COSTS, HASH_MEMORY_KIB_MAX, HASH_PASSES_MAX, SHA_CRYPT_ROUNDS},
    password::Function,
    roles::{Entry, Flag, Grant, Register, Revocation, Role},
};
use bytes::BufMut;
use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format, StateError},
};
use kula_schema::Audit;
use kula_types::{Cursor, NodeId, Timestamp};
use std::collections::BTreeMap;

/// Name of the file in the data directory.
pub const FILE: &str = "roles.state";

const FORMAT: Format = Format { magic: *b"KULAROLE", version: 2 };
const FORMAT_UNSTAMPED: Format = Format { version: 1, ..FORMAT };

/// The start of a payload with stamps. No list has so many entries.
const STAMPED: &[u8] = &[255; 4];

/// In the place of a permission's number.
const MEMBERSHIP: u8 = 255;

/// The roles of a data directory; none if it has no such file.
pub fn load(disk: &dyn Disk) -> Result<Roles, StateError> {
    let Some(file) = atomic::read_since(disk, FILE, FORMAT, FORMAT_UNSTAMPED.version)? else {
        return Ok(Roles::default());
    };
    decode(&file.payload).ok_or_else(|| StateError::Damaged { name: FILE.into(), part: "content" })
}

/// Makes encoded roles durable. After an error the file holds the old roles or the new ones.
pub fn store(disk: &dyn Disk, encoded: &[u8]) -> Result<(), DiskError> {
    atomic::write_atomic(disk, FILE, if encoded.starts_with(STAMPED) { FORMAT } else { FORMAT_UNSTAMPED }, encoded)
}

pub(crate) fn digest(encoded: &[u8]) -> u128 {
    let hash = blake3::hash(encoded);
    u128::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

/// The part of the encoded size that stamps take.
pub(crate) fn stamp_bytes(roles: &Roles) -> usize {
    let stamps = 2 + roles.by_name.len() + roles.iter().map(|(_, _, role)| role.grants.len()).sum::<usize>();
    roles.latest.map_or(0, |_| STAMPED.len() + stamps * size_of::<i64>())
}

pub fn encode(roles: &Roles) -> Vec<u8> {
    let mut out = Vec::new();
    let put_stamp = |out: &mut Vec<u8>, stamp: Stamp| {
        if roles.latest.is_some() {
            out.put_i64_le(stamp.unwrap_or(Timestamp::MIN).micros());
        }
    };
    if roles.latest.is_some() {
        out.put_slice(STAMPED);
        put_stamp(&mut out, roles.latest);
        put_stamp(&mut out, roles.horizon);
    }
    put_list(&mut out, &roles.by_name, |out, name, entry| {
        put_text(out, name.as_str());
        out.put_i64_le(entry.created.micros());
        put_stamp(out, entry.added);
        out.put_u8(entry.role.is_some().into());
        entry.role.iter().for_each(|role| put_role(out, role, put_stamp));
    });
    let audited = roles.iter().filter(|(_, _, role)| role.audit.at > Timestamp::MIN);
    let audits = BTreeMap::from_iter(audited.map(|(name, _, role)| (name, &role.audit)));
    let later = roles.iter().map(|(name, _, role)| (name, &role.limits[Limit::REFUSING..]));
    let later = BTreeMap::from_iter(later.filter(|(_, limits)| is_any_set(limits)));
    if !audits.is_empty() || !later.is_empty() {
        put_list(&mut out, &audits, |out, name, audit| {
            put_text(out, name.as_str());
            out.put_i64_le(audit.at.micros());
            out.put_u8(audit.value as u8);
        });
    }
    if !later.is_empty() {
        put_list(&mut out, &later, |out, name, limits| {
            put_text(out, name.as_str());
            put_limits(out, limits);
        });
    }
    out
}

fn is_any_set(limits: &[Register<u64>]) -> bool {
    limits.iter().any(|limit| *limit != Register::default())
}

fn put_limits(out: &mut Vec<u8>, limits: &[Register<u64>]) {
    for limit in limits {
        out.put_i64_le(limit.at.micros());
        out.put_u64_le(limit.value);
    }
}

fn put_role(out: &mut Vec<u8>, role: &Role, put_stamp: impl Fn(&mut Vec<u8>, Stamp)) {
    put_flag(out, &role.login);
    put_flag(out, &role.superuser);
    out.put_i64_le(role.password.at.micros());
    match role.password.value.as_ref().map(|hash| hash.function) {
        None => out.put_u8(0),
        Some(Function::Argon2 { memory_kib, passes }) => {
            out.put_u8(1);
            out.put_u32_le(memory_kib);
            out.put_u32_le(passes);
        }
        Some(Function::Bcrypt { cost }) => out.put_slice(&[2, cost]),
        Some(Function::ShaCrypt { rounds, text }) => {
            out.put_u8(3);
            out.put_u32_le(rounds);
            out.put_slice(&text);
        }
    }
    if let Some(PasswordHash { salt, hash, .. }) = &role.password.value {
        out.put_slice(salt);
        out.put_slice(hash);
    }
    put_limits(out, &role.limits[..Limit::REFUSING]);
    put_list(out, &role.grants, |out, grant, flag| {
        let (kind, names): (u8, &[&String]) = match &grant.resource {
            Resource::Everything => (0, &[]),
            Resource::AllKeyspaces => (1, &[]),
            Resource::Keyspace(keyspace) => (2, &[keyspace]),
            Resource::Table { keyspace, table } => (3, &[keyspace, table]),
            Resource::AllRoles => (4, &[]),
            Resource::Role(role) => (5, &[role]),
            Resource::AllTables(keyspace) => (6, &[keyspace]),
        };
        out.put_u8(kind);
        names.iter().for_each(|name| put_text(out, name));
        out.put_u128_le(grant.id);
        out.put_u8(grant.permission.map_or(MEMBERSHIP, |permission| permission as u8));
        put_stamp(out, flag.added);
        put_flag(out, flag);
    });
}

fn put_flag(out: &mut Vec<u8>, flag: &Flag) {
    out.put_u8(flag.was_granted.into());
    put_list(out, &flag.revocations, |out, node, revocation| {
        out.put_slice(node.0.as_bytes());
        out.put_i64_le(revocation.at.micros());
        out.put_u8(revocation.is_lifted.into());
    });
}

fn put_list<K, V>(out: &mut Vec<u8>, list: &BTreeMap<K, V>, put: impl Fn(&mut Vec<u8>, &K, &V)) {
    let Ok(count) = u32::try_from(list.len()) else { unreachable!("roles fit a frame") };
    out.put_u32_le(count);
    list.iter().for_each(|(key, value)| put(out, key, value));
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    let Ok(length) = u8::try_from(text.len()) else { unreachable!("only names of objects that exist are stored") };
    out.put_u8(length);
    out.put_slice(text.as_bytes());
}

/// `None` unless `encode` makes exactly these bytes of some roles.
pub fn decode(bytes: &[u8]) -> Option<Roles> {
    let stamped = bytes.strip_prefix(STAMPED);
    let mut reader = Reader(Cursor::new(stamped.unwrap_or(bytes)));
    let latest = if stamped.is_some() { Some(reader.time().filter(|time| *time > Timestamp::MIN)?) } else { None };
    let horizon = reader.stamp(latest)?;
    let by_name = reader.list(|reader| {
        let name = reader.text()?.parse::<RoleName>().ok().filter(|name| name.as_str() != RoleName::OPERATOR)?;
        let (created, added) = (reader.time()?, reader.stamp(latest)?);
        let role = if reader.boolean()? { Some(Box::new(reader.role(latest)?)) } else { None };
        Some((name, Entry { created, added, role }))
    })?;
    let mut roles = Roles { by_name, latest, horizon };
    if !reader.0.is_at_end() {
        let audits = reader.list(|it| Some((it.text()?, it.audit()?)))?;
        for (name, audit) in Some(audits).filter(|audits| !audits.is_empty() || !reader.0.is_at_end())? {
            roles.get_mut(name)?.audit = audit;
        }
    }
    if !reader.0.is_at_end() {
        let later = reader.list(|it| Some((it.text()?, Some([it.limit()?, it.limit()?]).filter(|it| is_any_set(it))?)));
        for (name, limits) in later.filter(|later| !later.is_empty())? {
            roles.get_mut(name)?.limits[Limit::REFUSING..].clone_from_slice(&limits);
        }
    }
    reader.0.is_at_end().then_some(roles)
}

/// Reads the parts of roles. Bytes that end early or are invalid give `None`.
struct Reader<'a>(Cursor<'a>);

impl<'a> Reader<'a> {
    fn role(&mut self, latest: Stamp) -> Option<Role> {
        let (login, superuser) = (self.flag()?, self.flag()?);
        let password = Register { at: self.time()?, value: self.hash()? };
        let limits = [self.limit()?, self.limit()?, self.limit()?, Register::default(), Register::default()];
        let grants = self.list(|reader| Some((reader.grant()?, reader.stamped_flag(latest)?)))?;
        Some(Role { login, superuser, password, limits, grants, audit: Register::default() })
    }

    fn limit(&mut self) -> Option<Register<u64>> {
        Some(Register { at: self.time()?, value: self.0.u64().ok()? })
    }

    fn audit(&mut self) -> Option<Register<Audit>> {
        let at = self.time().filter(|at| *at > Timestamp::MIN)?;
        Some(Register { at, value: *Audit::LEVELS.get(usize::from(self.0.u8().ok()?))? })
    }

    /// `Some(None)` for a role without a password.
    fn hash(&mut self) -> Option<Option<PasswordHash>> {
        let function = match self.0.u8().ok()? {
            0 => return Some(None),
            1 => Function::Argon2 {
                memory_kib: self.0.u32().ok().filter(|it| *it <= HASH_MEMORY_KIB_MAX)?,
                passes: self.0.u32().ok().filter(|it| *it <= HASH_PASSES_MAX)?,
            },
            2 => Function::Bcrypt { cost: self.0.u8().ok().filter(|it| BCRYPT_COSTS.contains(it))? },
            3 => Function::ShaCrypt {
                rounds: self.0.u32().ok().filter(|it| SHA_CRYPT_ROUNDS.contains(it))?,
                text: self.0.array().ok()?,
            },
            _ => return None,
        };
        Some(Some(PasswordHash { function, salt: self.0.array().ok()?, hash: self.0.array().ok()? }))
    }

    fn grant(&mut self) -> Option<Grant> {
        let resource = match self.0.u8().ok()? {
            0 => Resource::Everything,
            1 => Resource::AllKeyspaces,
            2 => Resource::Keyspace(self.text()?),
            3 => Resource::Table { keyspace: self.text()?, table: self.text()? },
            4 => Resource::AllRoles,
            5 => Resource::Role(self.text()?),
            6 => Resource::AllTables(self.text()?),
            _ => return None,
        };
        let id = u128::from_le_bytes(self.0.array().ok()?);
        let permission = match self.0.u8().ok()? {
            MEMBERSHIP if matches!(resource, Resource::Role(_)) => None,
            number => Some(*Permission::ALL.get(usize::from(number))?),
        };
        Some(Grant { resource: resource.owned(), id, permission })
    }

    fn flag(&mut self) -> Option<Flag> {
        let was_granted = self.boolean()?;
        let revocations = self.list(|reader| {
            let node = NodeId(uuid::Uuid::from_bytes(reader.0.array().ok()?));
            Some((node, Revocation { at: reader.time()?, is_lifted: reader.boolean()? }))
        })?;
        Some(Flag { added: None, was_granted, revocations })
    }

    fn stamped_flag(&mut self, latest: Stamp) -> Option<Flag> {
        let added = self.stamp(latest)?;
        Some(Flag { added, ..self.flag()? })
    }

    /// Takes no bytes in a payload without stamps, which has no `latest`.
    fn stamp(&mut self, latest: Stamp) -> Option<Stamp> {
        let Some(latest) = latest else { return Some(None) };
        let time = self.time().filter(|time| *time <= latest)?;
        Some((time > Timestamp::MIN).then_some(time))
    }

    /// The count reserves no memory.
    fn list<K: Ord, V>(&mut self, entry: impl Fn(&mut Self) -> Option<(K, V)>) -> Option<BTreeMap<K, V>> {
        let mut list = BTreeMap::new();
        for _ in 0..self.0.u32().ok()? {
            let (key, value) = entry(self)?;
            if list.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return None;
            }
            list.insert(key, value);
        }
        Some(list)
    }

    fn text(&mut self) -> Option<&'a str> {
        let length = self.0.u8().ok()?;
        str::from_utf8(self.0.take(usize::from(length)).ok()?).ok()
    }

    fn time(&mut self) -> Option<Timestamp> {
        Timestamp::from_micros(self.0.i64().ok()?).ok()
    }

    fn boolean(&mut self) -> Option<bool> {
        let byte = self.0.u8().ok()?;
        (byte <= 1).then_some(byte == 1)
    }
}
