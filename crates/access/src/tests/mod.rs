//! Stories of changes, the laws of the join, and the agreement of several nodes under cuts.

mod forgetting;

use crate::{
    limits::{LEASE, TICK},
    machine::{Machine, Member, MemberAnswer, Members},
    *,
};
use kula_disk::{SimDisk, sim::Survivors};
use kula_lattice::Join;
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_types::{Mono, NodeId, Timestamp};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// The roles and the schema of one node.
#[derive(Clone)]
struct Node {
    number: usize,
    roles: Roles,
    schema: Schema,
    micros: i64,
}

fn id(number: usize) -> NodeId {
    NodeId(uuid::Uuid::from_u128(number as u128))
}

/// `create ann login superuser password 5/s`, `alter ann nologin`, `drop ann`, `grant SELECT on kv to ann`, `revoke staff from ann`.
fn change(text: &str) -> Change {
    let words: Vec<&str> = text.split(' ').collect();
    let has = |word: &str| words.contains(&word);
    let flag = |word: &str| Some(has(word)).filter(|is_set| *is_set || has(&format!("no{word}")));
    let rate = words.iter().filter_map(|word| Some((Limit::RequestsPerSecond, word.strip_suffix("/s")?.parse().ok()?)));
    let rate =
        rate.chain(words.iter().filter_map(|word| Some((Limit::Weight, word.strip_prefix("weight=")?.parse().ok()?))));
    let password = has("password").then(|| Some(Password::new(b"secret").unwrap()));
    let audit = words.iter().find_map(|word| word.strip_prefix("audit=")?.parse().ok());
    let options =
        RoleOptions { login: flag("login"), superuser: flag("superuser"), password, limits: rate.collect(), audit };
    let privilege = |words: &[&str]| match words {
        [permissions, "on", resource @ ..] => {
            let on: Resource = resource.join(" ").parse().unwrap();
            Privilege::Permissions { permissions: Permissions::parse(permissions, &on).unwrap(), on }
        }
        _ => Privilege::Role(words[0].parse().unwrap()),
    };
    match &words[..] {
        ["create", role, ..] => Change::Create { role: role.parse().unwrap(), options },
        ["alter", role, ..] => Change::Alter { role: role.parse().unwrap(), options },
        ["drop", role] => Change::Drop { role: role.parse().unwrap() },
        ["grant", what @ .., "to", role] => Change::Grant { privilege: privilege(what), role: role.parse().unwrap() },
        ["revoke", what @ .., "from", role] => {
            Change::Revoke { privilege: privilege(what), role: role.parse().unwrap() }
        }
        _ => panic!("{text}"),
    }
}

impl Node {
    fn new(changes: &[&str]) -> Node {
        let mut node = Node { number: 0, roles: Roles::default(), schema: Schema::first(), micros: 1_000 };
        node.make(changes);
        node
    }

    fn rights(&self) -> Rights {
        Rights::new(&self.roles, &self.schema, None)
    }

    fn make(&mut self, changes: &[&str]) {
        changes.iter().for_each(|text| self.ask("operator", text).unwrap());
    }

    fn ask(&mut self, by: &str, text: &str) -> Result<(), AccessError> {
        let (rights, change) = (self.rights(), change(text));
        let by = rights.get(by).unwrap();
        change.check(by, &rights)?;
        self.micros += 1;
        let salt = [u8::try_from(self.number).unwrap(); 16];
        let hash = change.new_password().map(|_| PasswordHash { salt, ..PasswordHash::NONE });
        let now = Timestamp::from_micros(self.micros).unwrap();
        change.apply(&mut self.roles, ChangeContext { me: id(self.number), now, schema: &self.schema, by, hash })
    }

    /// The code of the refusal, or `ok`.
    fn outcome(&mut self, by: &str, text: &str) -> &'static str {
        self.ask(by, text).map_or_else(|error| error.code().code, |()| "ok")
    }

    fn may(&self, role: &str, permission: &str, resource: &str) -> bool {
        let resource: Resource = resource.parse().unwrap();
        self.rights().get(role).is_some_and(|role| role.holds(permission.parse().unwrap(), resource.borrowed()))
    }
}

#[test]
fn a_permission_on_all_tables_reaches_every_table_and_not_the_keyspace() {
    let node = Node::new(&["create ann", "grant ALL on all tables in kv to ann"]);
    assert!(node.may("ann", "DROP", "kv.later") && node.may("ann", "CREATE", "kv"));
    for (permission, resource) in [("DROP", "kv"), ("ALTER", "kv"), ("AUTHORIZE", "kv"), ("SELECT", "other.default")] {
        assert!(!node.may("ann", permission, resource), "{permission} {resource}");
    }
    assert_eq!(crate::form::decode(&crate::form::encode(&node.roles)).as_ref(), Some(&node.roles));
    assert_eq!(node.roles.pruned(&node.schema), None);
}

#[test]
fn a_name_may_be_any_text_that_cannot_disturb_a_line() {
    let is_name = |text: &str| text.parse::<crate::RoleName>().is_ok();
    assert_eq!(["data team", "müller", "-x", "a:b/c", &"x".repeat(255)].map(is_name), [true; 5]);
    assert_eq!(["", "a\nb", " a", "a\u{a0}", "a\u{202e}b", "a\u{1b}[2J", &"ü".repeat(128)].map(is_name), [false; 7]);
}

#[test]
fn a_permission_holds_below_its_resource_and_for_members_of_its_role() {
    let node = Node::new(&[
        "create staff",
        "create team",
        "create ann",
        "grant staff to team",
        "grant team to ann",
        "grant SELECT on keyspace kv to staff",
        "grant MODIFY on kv.default to ann",
        "grant DROP on all roles to team",
    ]);
    assert!(node.may("ann", "SELECT", "kv.default") && node.may("ann", "SELECT", "kv.later"));
    assert!(node.may("ann", "MODIFY", "kv.default") && node.may("ann", "DROP", "role staff"));
    for (role, permission, resource) in [
        ("ann", "MODIFY", "kv"),
        ("ann", "MODIFY", "kv.other"),
        ("ann", "SELECT", "other.default"),
        ("ann", "SELECT", "all keyspaces"),
        ("ann", "DROP", "kv"),
        ("ann", "MONITOR", "everything"),
        ("staff", "MODIFY", "kv.default"),
    ] {
        assert!(!node.may(role, permission, resource), "{role} {permission} {resource}");
    }
}

// Promise: P21
#[test]
fn no_role_gets_more_than_it_was_given() {
    let mut node = Node::new(&[
        "create root superuser",
        "create deputy",
        "grant root to deputy",
        "create ann login",
        "create bob login",
        "grant ALL on all roles to ann",
        "grant AUTHORIZE,SELECT on kv to bob",
    ]);
    for (by, text, expected) in [
        ("ann", "create eve superuser", "K0152"),
        ("ann", "alter bob superuser", "K0152"),
        ("ann", "alter root password", "K0152"),
        ("ann", "alter deputy login password", "K0152"),
        ("ann", "drop deputy", "K0152"),
        ("ann", "grant root to ann", "K0152"),
        ("ann", "grant deputy to ann", "K0152"),
        ("ann", "grant operator to ann", "K0153"),
        ("ann", "grant SELECT on kv to ann", "K0152"),
        ("ann", "drop ann", "K0153"),
        ("ann", "create operator", "K0451"),
        ("bob", "grant MODIFY on kv to bob", "K0152"),
        ("bob", "grant SELECT on all keyspaces to bob", "K0152"),
        ("bob", "grant SELECT on kv.default to ann", "ok"),
        ("bob", "alter bob password", "ok"),
        ("bob", "alter bob password 0/s", "K0152"),
        ("bob", "alter ann password", "K0152"),
        ("bob", "create eve", "K0152"),
        ("root", "alter root nosuperuser", "K0153"),
        ("root", "alter operator password", "K0153"),
        ("root", "drop operator", "K0153"),
        ("root", "grant deputy to root", "K0153"),
        ("root", "grant MONITOR on kv to bob", "K0153"),
        ("root", "grant SELECT on kv.none to bob", "K0402"),
        ("root", "grant SELECT on kv to nobody", "K0450"),
    ] {
        assert_eq!(node.outcome(by, text), expected, "{by}: {text}");
    }
}

#[test]
fn grants_end_with_their_role_and_with_their_table() {
    let mut node =
        Node::new(&["create staff", "create ann", "grant staff to ann", "grant SELECT on kv.default to staff"]);
    let earlier = node.clone();
    node.make(&["drop staff", "create staff", "grant MODIFY on kv.default to staff"]);
    node.roles.join(earlier.roles);
    assert!(!node.may("staff", "SELECT", "kv.default") && !node.may("ann", "MODIFY", "kv.default"));
    assert!(node.may("staff", "MODIFY", "kv.default"));
    let keyspace = "kv".parse().unwrap();
    let dropped = node.schema.drop_table(&keyspace, &"default".parse().unwrap()).unwrap();
    node.schema.join(dropped);
    let definition = TableDefinition::simple("default".parse().unwrap(), TableKind::Causal, TableOptions::default());
    let (created, _) = node.schema.create_table(&keyspace, &definition, Timestamp::from_micros(9).unwrap()).unwrap();
    node.schema.join(created);
    assert!(!node.may("staff", "MODIFY", "kv.default"));
}

#[test]
fn the_creator_of_a_role_may_manage_it_and_no_other() {
    let mut node = Node::new(&["create ann", "create bob", "grant CREATE on all roles to ann"]);
    assert_eq!(node.outcome("ann", "create app"), "ok");
    assert_eq!((node.outcome("ann", "alter app login"), node.outcome("ann", "drop bob")), ("ok", "K0152"));
}

// Promise: P21
#[test]
fn a_revocation_beats_a_concurrent_grant_whatever_the_clocks_show() {
    for first in [&["create ann"][..], &["create ann", "grant SELECT on kv to ann"]] {
        let mut one = Node::new(first);
        let mut other = Node { number: 1, micros: 1 << 50, ..one.clone() };
        one.make(&["revoke SELECT on kv from ann"]);
        other.make(&["revoke SELECT on kv from ann", "grant SELECT on kv to ann"]);
        one.roles.join(other.roles.clone());
        assert!(!one.may("ann", "SELECT", "kv"));
        one.make(&["grant SELECT on kv to ann"]);
        other.roles.join(one.roles);
        assert!(other.may("ann", "SELECT", "kv"), "a grant that has seen all revocations holds");
    }
}

#[test]
fn memberships_that_form_a_cycle_at_two_nodes_are_followed_once() {
    let mut one = Node::new(&["create a", "create b", "grant SELECT on kv to b"]);
    let mut other = Node { number: 1, ..one.clone() };
    one.make(&["grant a to b"]);
    other.make(&["grant b to a"]);
    one.roles.join(other.roles);
    assert!(one.may("a", "SELECT", "kv") && !one.may("a", "MODIFY", "kv"));
}

#[test]
fn the_stored_form_is_that_of_its_page() {
    let node = Node::new(&["create a login 5/s", "revoke MONITOR on everything from a"]);
    let (never, none) = (Timestamp::MIN.micros().to_le_bytes(), [0; 8]);
    let parts: [&[u8]; 17] = [
        &[1, 0, 0, 0, 1, b'a'],
        &1_001i64.to_le_bytes(),
        &[1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        &never,
        &[0],
        &1_001i64.to_le_bytes(),
        &5u64.to_le_bytes(),
        &never,
        &none,
        &never,
        &none,
        &[1, 0, 0, 0, 0],
        &[0; 16],
        &[7, 0, 1, 0, 0, 0],
        &[0; 16],
        &1_002i64.to_le_bytes(),
        &[0],
    ];
    assert_eq!(form::encode(&node.roles), parts.concat());
    let disk = SimDisk::new(1);
    assert_eq!(form::load(&disk), Ok(Roles::default()));
    form::store(&disk, &parts.concat()).unwrap();
    assert_eq!(form::load(&disk.crash(Survivors::None)), Ok(node.roles));
}

#[test]
fn an_audit_holds_for_members_is_stored_and_needs_a_superuser_to_end() {
    let mut node = Node::new(&["create ann", "create bob", "create staff audit=all", "grant staff to ann"]);
    node.make(&["grant ALL on everything to bob"]);
    let levels = |node: &Node| ["ann", "bob"].map(|role| node.rights().get(role).unwrap().audit().as_str());
    assert_eq!(levels(&node), ["all", "none"]);
    for change in ["alter staff audit=none", "alter bob audit=all", "drop staff", "revoke staff from ann"] {
        assert_eq!(node.outcome("bob", change), "K0152", "{change}");
    }
    let encoded = crate::form::encode(&node.roles);
    assert_eq!(crate::form::decode(&encoded).as_ref(), Some(&node.roles));
    assert!(encoded.ends_with(&[&[1, 0, 0, 0, 5][..], b"staff", &1_003_i64.to_le_bytes(), &[2]].concat()));
    let earlier = node.roles.clone();
    node.make(&["alter staff audit=writes"]);
    kula_lattice::Join::join(&mut node.roles, earlier);
    assert_eq!(levels(&node), ["writes", "none"]);
}

#[test]
fn a_weight_follows_the_audits_in_the_file_and_refuses_nothing() {
    let node = Node::new(&["create ann weight=4"]);
    let (encoded, unset) = (form::encode(&node.roles), [Timestamp::MIN.micros().to_le_bytes(), [0; 8]].concat());
    let list = [&[1, 0, 0, 0, 3][..], b"ann", &1_001_i64.to_le_bytes(), &4_u64.to_le_bytes(), &unset].concat();
    assert_eq!(encoded, [form::encode(&Node::new(&["create ann"]).roles), vec![0; 4], list.clone()].concat());
    assert_eq!(form::decode(&encoded).as_ref(), Some(&node.roles));
    assert_eq!(form::decode(&encoded[..encoded.len() - list.len()]), None, "an empty list of audits is never last");
    let ann = node.rights().get("ann").unwrap().clone();
    assert!(ann.limit(Limit::Weight) == 4 && !ann.admit(Mono::default()).unwrap().is_limited());
}

#[test]
fn a_hash_matches_its_password_alone_and_nothing_shows_either() {
    let (right, wrong) = (Password::new(b"secret").unwrap(), Password::new(b"secres").unwrap());
    let hash = PasswordHash::new(&right, [7; 16]).unwrap();
    assert!(hash.matches(&right) && !hash.matches(&wrong));
    let change = change("create ann login password");
    assert_eq!(change.to_string(), "CREATE ROLE ann login=true password=new");
    assert_eq!(format!("{right:?} {hash:?}"), "Password PasswordHash");
    let refused = AccessError::WrongPassword { role: "a\n\u{1b}[2J".into() }.to_string();
    assert!(!refused.contains(char::is_control), "{refused}");
}

// Promise: P25
#[test]
fn a_role_gets_its_rate_and_no_more_and_other_roles_are_not_slowed() {
    let rights = Node::new(&["create hog 10/s", "create polite 10/s"]).rights();
    let admitted = |role: &str, every_ms: usize| {
        (0..10_000)
            .step_by(every_ms)
            .filter(|at| rights.get(role).unwrap().admit(Mono::from_millis(*at)).is_ok())
            .count()
    };
    assert_eq!(admitted("hog", 1), 110, "ten seconds, and the burst of one");
    assert_eq!(admitted("polite", 100), 100);
}

#[test]
fn bytes_are_paid_off_afterwards_and_requests_in_flight_are_counted_across_changes() {
    let mut node = Node::new(&["create ann"]);
    node.roles.get_mut("ann").unwrap().limits[Limit::BytesPerSecond as usize].value = 1_000;
    node.roles.get_mut("ann").unwrap().limits[Limit::InFlight as usize].value = 1;
    let before = node.rights();
    let permit = before.get("ann").unwrap().admit(Mono::default()).unwrap();
    permit.charge(5_000, Mono::default());
    let after = Rights::new(&node.roles, &node.schema, Some(&before));
    let reached = |millis| match after.get("ann").unwrap().admit(Mono::from_millis(millis)) {
        Err(AccessError::Limited { limit, .. }) => Some(limit),
        _ => None,
    };
    assert_eq!((reached(4_000), reached(4_001)), (Some(Limit::BytesPerSecond), Some(Limit::InFlight)));
    drop(permit);
    assert_eq!(reached(4_001), None);
}

const CHANGES: [&str; 14] = [
    "create a login password",
    "create b superuser",
    "drop a",
    "drop b",
    "alter a nologin 3/s",
    "alter a login password 9/s",
    "alter b nosuperuser",
    "grant b to a",
    "grant a to b",
    "revoke b from a",
    "grant ALL on kv.default to a",
    "revoke SELECT on kv.default from a",
    "grant ALTER on role a to b",
    "revoke ALL on everything from b",
];

/// The roles of three nodes that make changes and now and then join another's. A number past `CHANGES` is a join.
fn three_values() -> impl Strategy<Value = [Roles; 3]> {
    prop::collection::vec((0..3usize, 0..CHANGES.len() + 3), 0..60).prop_map(|steps| {
        let mut nodes = [0, 1, 2].map(|number| Node { number, ..Node::new(&[]) });
        for (at, step) in steps {
            match CHANGES.get(step) {
                Some(text) => drop(nodes[at].ask("operator", text)),
                None => {
                    let other = nodes[step % 3].roles.clone();
                    nodes[at].roles.join(other);
                }
            }
        }
        nodes.map(|node| node.roles)
    })
}

fn joined(one: &Roles, other: &Roles) -> Roles {
    let mut both = one.clone();
    both.join(other.clone());
    both
}

/// Machines whose roles are sets of numbered changes.
struct Cluster {
    machines: Vec<Machine<usize>>,
    changes: Vec<BTreeSet<usize>>,
    /// Each confirmed change with the time of its answer.
    confirmed: Vec<(usize, Mono)>,
    now: Mono,
}

impl Cluster {
    fn new(size: usize) -> Cluster {
        let machines = (0..size).map(|_| Machine::new()).collect();
        Cluster { machines, changes: vec![BTreeSet::new(); size], confirmed: Vec::new(), now: Mono::default() }
    }

    /// A node reaches those on its side of the cut, which has a bit for every eighth node.
    fn members(&self, me: usize, cut: u8) -> Members {
        let member = |other: usize| Member {
            id: id(other),
            name: format!("n{other}"),
            is_live: (cut >> (me % 8) ^ cut >> (other % 8)) & 1 == 0,
        };
        Members { has_me: true, others: (0..self.machines.len()).filter(|other| *other != me).map(member).collect() }
    }

    fn change(&mut self, at: usize, number: usize) {
        self.changes[at].insert(number);
        self.machines[at].changed();
        self.machines[at].wait(number, self.now.after(8 * TICK));
    }

    /// Returns the names that the answers of this tick said to lack a change.
    fn tick(&mut self, cut: u8) -> Vec<String> {
        self.now = self.now.after(TICK);
        let mut all_lacking = Vec::new();
        for me in 0..self.machines.len() {
            let members = self.members(me, cut);
            for question in self.machines[me].questions(self.now, &members) {
                let is_reached = members.others.iter().any(|member| member.id == question.to && member.is_live);
                let other = usize::try_from(question.to.0.as_u128()).unwrap();
                let answer = is_reached.then(|| self.compare(me, other, question.has_roles));
                self.machines[me].answered(self.now, question, answer);
            }
            for finished in self.machines[me].finished(self.now, &members) {
                self.confirmed.extend(finished.lacking.is_empty().then_some((finished.waiter, self.now)));
                all_lacking.extend(finished.lacking);
            }
        }
        all_lacking
    }

    fn compare(&mut self, me: usize, other: usize, has_roles: bool) -> MemberAnswer {
        let asked = self.changes[me].clone();
        self.changes[other].extend(asked.iter().filter(|_| has_roles));
        let theirs = self.changes[other].clone();
        self.changes[me].extend(&theirs);
        MemberAnswer { is_as_asked: theirs == asked, is_same: theirs == self.changes[me] }
    }

    fn serves(&self, node: usize) -> bool {
        self.now < self.machines[node].lease(&self.members(node, 0))
    }
}

#[test]
fn a_node_that_is_cut_off_stops_serving_and_its_changes_name_those_that_lack_them() {
    let mut cluster = Cluster::new(3);
    assert!(!cluster.serves(0), "a node that starts may have missed a revocation");
    cluster.tick(0);
    cluster.change(0, 1);
    cluster.change(2, 2);
    let lacking: Vec<String> = (0..8).flat_map(|_| cluster.tick(0b100)).collect();
    assert_eq!((cluster.confirmed.len(), lacking), (1, vec!["n0".to_owned(), "n1".to_owned()]));
    assert!(cluster.serves(2));
    (0..80).for_each(|_| drop(cluster.tick(0b100)));
    assert_eq!([0, 1, 2].map(|node| cluster.serves(node)), [true, true, false]);
    (0..2).for_each(|_| drop(cluster.tick(0)));
    assert!(cluster.serves(2) && cluster.changes.iter().all(|changes| changes.len() == 2));
}

#[test]
fn a_large_cluster_compares_less_often_and_keeps_both_its_leases_and_their_end() {
    let mut cluster = Cluster::new(40);
    cluster.tick(0);
    let (members, soon) = (cluster.members(9, 0), cluster.now.after(LEASE / 2 - TICK));
    assert_eq!(cluster.machines[9].questions(soon, &members), []);
    cluster.change(7, 1);
    for _ in 0..80 {
        cluster.tick(0b111);
        assert!((3..8).all(|node| cluster.serves(node)));
    }
    assert_eq!(cluster.confirmed.len(), 1);
    assert!((0..40).all(|node| cluster.serves(node) == cluster.changes[node].contains(&1)));
}

proptest! {
    #[test]
    fn the_join_is_commutative_associative_and_idempotent([a, b, c] in three_values()) {
        prop_assert_eq!(joined(&a, &b), joined(&b, &a));
        prop_assert_eq!(joined(&joined(&a, &b), &c), joined(&a, &joined(&b, &c)));
        prop_assert_eq!(&joined(&a, &a), &a);
    }

    #[test]
    fn roles_decode_to_themselves_and_a_change_survives_the_join_with_its_past(
        [a, b, _] in three_values(),
        text in prop::sample::select(&CHANGES[..]),
    ) {
        let before = joined(&a, &b);
        prop_assert_eq!(form::decode(&form::encode(&before)), Some(before.clone()));
        let mut node = Node { roles: before.clone(), micros: 0, ..Node::new(&[]) };
        drop(node.ask("operator", text));
        prop_assert_eq!(joined(&node.roles, &before), node.roles);
    }

    // Promise: P21
    #[test]
    fn a_node_that_serves_has_every_change_that_was_confirmed_a_lease_ago(
        size in 1..6usize,
        phases in prop::collection::vec((any::<u8>(), 0..6usize, 1..100usize), 1..6),
    ) {
        let mut cluster = Cluster::new(size);
        for (number, (cut, at, ticks)) in phases.into_iter().enumerate() {
            cluster.change(at % size, number);
            for _ in 0..ticks {
                cluster.tick(cut);
                for (change, _) in cluster.confirmed.iter().filter(|(_, at)| cluster.now.since(*at) >= LEASE) {
                    prop_assert!((0..size).all(|node| !cluster.serves(node) || cluster.changes[node].contains(change)));
                }
            }
        }
    }
}

const RESTORED_CHANGES: [&str; 16] = [
    "create ann login",
    "create staff",
    "drop ann",
    "drop staff",
    "alter ann nologin",
    "alter ann login password",
    "alter staff superuser",
    "alter staff nosuperuser",
    "grant staff to ann",
    "revoke staff from ann",
    "grant SELECT on kv to staff",
    "revoke SELECT on kv from staff",
    "grant SELECT,MODIFY on kv.default to ann",
    "revoke MODIFY on kv.default from ann",
    "grant MODIFY on kv to staff",
    "revoke SELECT on kv.default from ann",
];

proptest! {
    #[test]
    fn restored_roles_have_no_more_than_they_had_and_no_more_than_they_have(
        [before, after] in [(); 2].map(|()| prop::collection::vec(prop::sample::select(&RESTORED_CHANGES[..]), 0..12)),
        forgets: bool,
    ) {
        let mut node = Node::new(&RESTORED_CHANGES[..2]);
        before.iter().for_each(|text| drop(node.ask("operator", text)));
        let source = node.clone();
        after.iter().for_each(|text| drop(node.ask("operator", text)));
        node.roles = node.roles.pruned(&node.schema).filter(|_| forgets).unwrap_or(node.roles);
        let restored = Node { roles: source.roles.limited_by([(&node.roles, &node.schema)].into_iter()), ..source.clone() };
        let access = |node: &Node| {
            let can_login = node.rights().get("ann").is_some_and(|ann| ann.can_login);
            [can_login, node.may("ann", "SELECT", "kv.default"), node.may("ann", "MODIFY", "kv.default")]
        };
        for ((has, had), is_restored) in access(&node).into_iter().zip(access(&source)).zip(access(&restored)) {
            prop_assert!(!is_restored || (has && had));
        }
        prop_assert!(!after.is_empty() || restored.roles == source.roles);
    }
}
