//! Nodes that forget, against nodes that keep everything.

use super::*;

impl Node {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.micros).unwrap()
    }

    /// Makes changes as in cluster format 6. A refused one changes nothing.
    fn stamped(&mut self, changes: &[&str]) {
        for text in changes {
            let before = self.roles.clone();
            drop(self.ask("operator", text));
            self.roles.stamp_added(&before, self.now());
        }
    }

    fn forget(&mut self) {
        self.roles.join(self.roles.pruned(&self.schema).unwrap());
    }

    fn names(&self) -> Vec<&str> {
        self.roles.by_name.keys().map(RoleName::as_str).collect()
    }

    fn create_table(&mut self, name: &str) {
        let definition = TableDefinition::simple(name.parse().unwrap(), TableKind::Lww, TableOptions::default());
        self.schema.join(self.schema.create_table(&"kv".parse().unwrap(), &definition, self.now()).unwrap().0);
    }

    fn truncate(&mut self, name: &str) {
        let (keyspace, name) = ("kv".parse().unwrap(), name.parse().unwrap());
        self.schema.join(self.schema.truncate_table(&keyspace, &name, self.now()).unwrap().0);
    }
}

#[test]
fn dropped_roles_and_grants_on_dropped_things_leave_nothing() {
    let mut node = Node::new(&["create ann"]);
    node.create_table("kept");
    node.make(&["grant MODIFY on kv.kept to ann"]);
    let sizes = BTreeSet::from_iter((0..20).map(|run| {
        let (role, table) = (format!("r{run}"), format!("t{run}"));
        node.create_table(&table);
        node.truncate("kept");
        node.stamped(&[&format!("create {role}"), &format!("grant {role} to ann")]);
        node.stamped(&[&format!("grant ALL on kv.{table} to ann"), "grant SELECT on kv.kept to ann"]);
        node.stamped(&[&format!("drop {role}")]);
        node.schema.join(node.schema.drop_table(&"kv".parse().unwrap(), &table.parse().unwrap()).unwrap());
        node.forget();
        form::encode(&node.roles).len()
    }));
    assert_eq!((sizes.len(), node.roles.pruned(&node.schema)), (1, None));
    assert!(node.may("ann", "SELECT", "kv.kept") && node.may("ann", "MODIFY", "kv.kept"));
}

#[test]
fn a_node_from_before_a_drop_brings_no_role_back_and_loses_no_newer_one() {
    let mut node = Node::new(&["create unstamped", "create kept"]);
    node.stamped(&["create gone", "create again", "grant SELECT on kv to again"]);
    let mut stale = Node { number: 1, micros: 5_000, ..node.clone() };
    node.stamped(&["drop unstamped", "drop gone", "drop again"]);
    node.forget();
    node.micros = 0;
    node.stamped(&["create again"]);
    stale.stamped(&["alter gone login", "grant SELECT on kv to gone", "create newer", "grant SELECT on kv to kept"]);
    node.roles.join(stale.roles);
    assert_eq!(node.names(), ["again", "kept", "newer"]);
    assert!(node.may("kept", "SELECT", "kv") && !node.may("again", "SELECT", "kv"));
}

#[test]
fn a_role_never_gets_the_id_of_a_forgotten_one() {
    let stale = Node::new(&["create ann", "grant SELECT on kv to ann", "drop ann"]);
    let mut node = Node { micros: 1_000, ..stale.clone() };
    node.forget();
    node.stamped(&["create ann"]);
    node.roles.join(stale.roles);
    assert!(node.rights().get("ann").is_some());
}

#[test]
fn the_member_that_knows_a_table_does_not_agree_to_forget_its_grants() {
    let mut node = Node::new(&["create ann", "create bob", "drop bob"]);
    node.create_table("new");
    node.stamped(&["grant SELECT on kv.new to ann"]);
    assert_ne!(node.roles.pruned(&node.schema), node.roles.pruned(&Schema::first()));
}

#[test]
fn a_restore_keeps_the_roles_of_both_clusters_whichever_has_the_later_horizon() {
    let cluster = |role: &str, micros| {
        let mut node = Node { micros, ..Node::new(&[]) };
        node.stamped(&[&format!("create {role}"), &format!("grant SELECT on kv to {role}"), "create x", "drop x"]);
        node.forget();
        node
    };
    for micros in [0, 9_000] {
        let (backup, mut node) = (cluster("old", 1_000), cluster("new", micros));
        let peer = node.roles.clone();
        node.roles.add_restored(backup.roles);
        node.roles.stamp_added(&peer, node.now());
        node.roles.join(peer);
        assert!(node.may("old", "SELECT", "kv") && node.may("new", "SELECT", "kv"));
    }
}

#[test]
fn the_form_with_stamps_is_that_of_its_page() {
    let mut node = Node::new(&[]);
    node.stamped(&["create a", "drop a"]);
    let (time, none) = (1_001i64.to_le_bytes(), Timestamp::MIN.micros().to_le_bytes());
    let parts: [&[u8]; 7] = [&[255; 4], &time, &none, &[1, 0, 0, 0, 1, b'a'], &time, &time, &[0]];
    assert_eq!(form::encode(&node.roles), parts.concat());
    node.stamped(&["create b", "grant ALL on kv to b"]);
    let (disk, encoded) = (SimDisk::new(1), form::encode(&node.roles));
    form::store(&disk, &encoded).unwrap();
    assert_eq!(form::load(&disk).as_ref(), Ok(&node.roles));
    assert_eq!(encoded.len() - form::stamp_bytes(&node.roles), form::encode(&node.roles.without_stamps()).len());
}

proptest! {
    /// A step is a change, the arrival of any earlier value, or an agreement whose result arrives later. Clocks are far apart.
    #[test]
    fn forgetting_loses_no_role_or_grant_and_brings_none_back(
        steps in prop::collection::vec((0..3usize, 0..CHANGES.len() + 9, any::<prop::sample::Index>()), 0..80),
    ) {
        let node = |(number, micros)| Node { number, micros, ..Node::new(&["create a"]) };
        let mut nodes = [(0, 0), (1, 2_000), (2, 1 << 40)].map(node);
        let mut sent = vec![nodes[0].roles.clone()];
        let all = |nodes: &[Node]| nodes.iter().fold(Roles::default(), |all, node| joined(&all, &node.roles));
        for (at, step, earlier) in steps {
            match CHANGES.get(step) {
                Some(text) => nodes[at].stamped(&[text]),
                None if step % 3 > 0 => nodes[at].roles.join(earlier.get(&sent).clone()),
                None => {
                    let agreed = all(&nodes);
                    nodes.iter_mut().for_each(|node| node.roles.join(agreed.clone()));
                    prop_assert!(nodes.iter().all(|node| node.roles == agreed));
                    sent.extend(agreed.pruned(&nodes[at].schema));
                }
            }
            sent.push(nodes[at].roles.clone());
        }
        let in_force = |roles: Roles| roles.pruned(&nodes[0].schema).unwrap_or(roles).without_stamps();
        let kept = sent.iter().fold(Roles::default(), |all, one| joined(&all, &one.clone().without_stamps()));
        let forwards = sent.iter().fold(Roles::default(), |all, one| joined(&all, one));
        prop_assert_eq!(&forwards, &sent.iter().rfold(Roles::default(), |all, one| joined(&all, one)));
        prop_assert_eq!(form::decode(&form::encode(&forwards)), Some(forwards.clone()));
        prop_assert_eq!(in_force(forwards), in_force(kept.clone()));
        prop_assert_eq!(in_force(all(&nodes)), in_force(kept));
    }
}
