//! The defaults that are safe: a strict `kv`, and a grace for tables that are made outside CQL.

use crate::{
    cluster::wait_for,
    columns::cql,
    harness::{Client, HANG, Node, Sandbox},
    restore_table::kula,
    tls::succeeds,
    upgrade::{LAST_RELEASE, released},
};

/// The mode of `kv`, and the grace of each table of `shop` in the order of their names.
fn defaults(node: &Node) -> (String, Vec<String>) {
    let mode = node.get("/v1/keyspaces/kv").json()["mode"].as_str().unwrap().to_owned();
    let select = "SELECT gc_grace_seconds FROM system_schema.tables WHERE keyspace_name = 'shop'";
    (mode, cql(node).rows(select).unwrap().concat())
}

fn make_tables(node: &Client) {
    node.make_table("shop", "a", "lww");
    node.make_table("shop", "b", "causal");
}

#[test]
fn a_new_cluster_has_a_strict_kv_and_keeps_tombstones_for_ten_days() {
    let sandbox = Sandbox::new("defaults_new");
    let node = Node::start(&sandbox, &[]);
    make_tables(&node);
    succeeds(&mut kula(&node, "table create shop.c --option gc_grace_seconds=6"));
    assert!(succeeds(&mut kula(&node, "table alter shop.c --option gc_grace_seconds=60")).contains("seconds=60"));
    for (command, value) in [("alter shop.c", "-1"), ("create shop.d", "-864000"), ("alter shop.c", "2147483648")] {
        let line = format!("table {command} --option gc_grace_seconds={value}");
        crate::tls::fails_with(&mut kula(&node, &line), &["0 to 2147483647"]);
    }
    assert_eq!(defaults(&node), ("strict".into(), ["864000", "0", "60"].map(String::from).into()));
}

#[test]
fn finalizing_gives_the_defaults_once_and_says_so_first() {
    let Some(old) = released(LAST_RELEASE) else { return };
    let sandbox = Sandbox::new("defaults_upgrade");
    let mut node = Node::spawn(&sandbox, sandbox.command_of(&old, &[]));
    node.wait_ready();
    make_tables(&node);
    cql(&node).query("CREATE TABLE shop.c (k int PRIMARY KEY) WITH gc_grace_seconds = 0").unwrap();
    assert!(node.stop().success());

    let node = Node::start(&sandbox, &[]);
    assert_eq!(defaults(&node), ("sloppy".into(), ["0", "0", "0"].map(String::from).into()));
    let mut said = String::new();
    wait_for("the finalizing", HANG, || {
        let output = node.kula(&["upgrade", "finalize"]);
        said += &String::from_utf8_lossy(&output.stderr);
        output.status.success()
    });
    assert!(said.contains("kv strict") && said.contains("shop.a") && !said.contains("shop.c"), "{said}");
    assert_eq!(defaults(&node), ("strict".into(), ["864000", "0", "0"].map(String::from).into()));

    succeeds(&mut kula(&node, "keyspace alter kv --mode sloppy"));
    node.remove_grace("shop.a");
    succeeds(&mut kula(&node, "upgrade finalize"));
    assert_eq!(defaults(&node), ("sloppy".into(), ["0", "0", "0"].map(String::from).into()));
}
