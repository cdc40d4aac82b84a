//! Roles as they are stored and as a peer sends them (`docs/format/roles.md`), and the words of a grant.
//!
//! Promise: P19

use crate::{input::Input, meter::Meter, target};
use bytes::Bytes;
use kula_access::{
    Change, ChangeContext, Limit, Password, PasswordHash, Privilege, Resource, Rights, RoleName, RoleOptions, Roles,
    form,
};
use kula_lattice::Join;
use kula_schema::Schema;
use kula_types::{NodeId, Timestamp};

/// A role with one grant and one revocation takes some 150 bytes, and in memory the first node of three maps.
const FACTOR: usize = 64;

const RESOURCES: [&str; 6] =
    ["everything", "all keyspaces", "keyspace kv", "table kv.default", "all roles", "role staff"];

/// The roles after each change of a short history.
fn stored_roles() -> Vec<Bytes> {
    let name = |text: &str| text.parse::<RoleName>().unwrap();
    let password = Password::new(b"x").unwrap();
    let limits = vec![(Limit::InFlight, 8)];
    let options = RoleOptions {
        login: Some(true),
        superuser: Some(false),
        password: Some(Some(password.clone())),
        limits,
        audit: Some(kula_access::Audit::All),
    };
    let mut changes = vec![
        Change::Create { role: name("staff"), options: RoleOptions::default() },
        Change::Create { role: name("ann"), options },
        Change::Grant { privilege: Privilege::Role(name("staff")), role: name("ann") },
    ];
    for on in RESOURCES.map(|text| text.parse::<Resource>().unwrap()) {
        let privilege = Privilege::Permissions { permissions: on.applicable().iter().take(2).collect(), on };
        changes.push(Change::Revoke { privilege: privilege.clone(), role: name("ann") });
        changes.push(Change::Grant { privilege, role: name("ann") });
    }
    changes.push(Change::Drop { role: name("staff") });
    let (mut roles, schema, hash) = (Roles::default(), Schema::first(), PasswordHash::new(&password, [1; 16]));
    let rights = Rights::new(&roles, &schema, None);
    let (me, now) = (NodeId(uuid::Uuid::from_u128(1)), Timestamp::from_micros(5).unwrap());
    let by = rights.get(RoleName::OPERATOR).unwrap();
    let stored = |change: Change| {
        change.apply(&mut roles, ChangeContext { me, now, schema: &schema, by, hash: hash.clone() }).unwrap();
        Bytes::from(form::encode(&roles))
    };
    let time = &5i64.to_le_bytes()[..];
    let stamped = [&[255; 4][..], time, time, &[1, 0, 0, 0, 1, b'a'], time, time, &[0]].concat();
    changes.into_iter().map(stored).chain([stamped.into()]).collect()
}

fn roles(input: &Input, meter: &Meter) -> bool {
    let Some(mut roles) = meter.bounded(input.bytes.len(), FACTOR, || form::decode(&input.bytes)) else { return false };
    roles.join(roles.clone());
    assert_eq!(form::encode(&roles), input.bytes, "roles have one form");
    let rights = Rights::new(&roles, &Schema::first(), None);
    assert!(rights.list(rights.get(RoleName::OPERATOR).unwrap()).is_ok(), "no roles lock the operator out");
    true
}

fn resource(input: &Input, meter: &Meter) -> bool {
    let text = String::from_utf8_lossy(&input.bytes);
    let parsed = meter.bounded(text.len(), 4, || text.parse::<Resource>());
    let shown = parsed.as_ref().map_or_else(ToString::to_string, ToString::to_string);
    assert!(!shown.contains(char::is_control), "{shown:?}");
    parsed.is_ok()
}

target!(roles_of_any_bytes, 1, stored_roles(), roles);
target!(a_resource_of_any_words, 1, RESOURCES.map(Bytes::from).to_vec(), resource);
