//! A store with damaged objects, and one that outlives its cluster.

use crate::{
    backup::{backup, files, json_of, store_in, write},
    cluster::{Cluster, Sandboxes},
    harness::{Client, Node, Sandbox},
    tls::{fails_with, run, succeeds},
};
use serde_json::json;
use std::{fs, path::Path};

const KEYS: usize = 60;

fn fill(node: &Client) {
    node.make_table("shop", "t", "lww");
    (0..KEYS).for_each(|key| write(node, "PUT", &format!("/kv/shop/t/{key}"), &[("Kula-Consistency", "all")], "kept"));
}

fn count(node: &Client, table: &str) -> usize {
    (0..KEYS).filter(|key| node.get(&format!("/kv/shop/{table}/{key}")).text() == "kept").count()
}

fn flip_a_bit(object: &Path) {
    let mut bytes = fs::read(object).unwrap();
    bytes[40] ^= 1;
    fs::write(object, bytes).unwrap();
}

#[test]
fn the_other_copies_serve_for_a_damaged_object_and_the_next_backup_sends_it_again() {
    let old = Sandboxes::new("damage_old", 3);
    let (cluster, store, folder) = (Cluster::start(&old), store_in(&old.home), old.home.directory.join("store"));
    cluster.wait_linked();
    fill(cluster.node(1));
    succeeds(&mut backup(cluster.node(1), "create --to", &store));
    let largest = files(&folder.join("data")).into_iter().max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    for object in [&largest, &folder.join("kula-backup"), &files(&folder.join("backups"))[0]] {
        flip_a_bit(object);
    }
    let digest = largest.file_name().unwrap().to_str().unwrap();

    for (name, line) in [("damage_new", "restore --from"), ("damage_unverified", "restore --skip-verify --from")] {
        let sandbox = Sandbox::new(name);
        let node = Node::start(&sandbox, &[]);
        let said = succeeds(&mut backup(&node, line, &store));
        assert!(said.contains(digest) && said.contains(&format!("partitions: {KEYS}")), "{said}");
        assert_eq!(count(&node, "t"), KEYS);
    }
    succeeds(&mut backup(cluster.node(2), "restore --table shop.t --as old --from", &store));
    assert_eq!(count(cluster.node(3), "old"), KEYS);

    assert!(succeeds(&mut backup(cluster.node(1), "create --to", &store)).contains("and sent again"));
    succeeds(&mut backup(cluster.node(1), "verify --from", &store));
}

#[test]
fn without_a_good_copy_a_restore_needs_accept_loss_and_then_gives_the_rest() {
    let (old, new) = (Sandbox::new("damage_only"), Sandbox::new("damage_only_new"));
    let (node, empty, store) = (Node::start(&old, &[]), Node::start(&new, &[]), store_in(&old));
    node.make_table("shop", "lost", "lww");
    write(&node, "PUT", "/kv/shop/lost/0", &[], "kept");
    succeeds(&mut backup(&node, "create --to", &store));
    let lost = files(&old.directory.join("store/data"));
    fill(&node);
    succeeds(&mut backup(&node, "create --to", &store));
    lost.iter().for_each(|object| fs::remove_file(object).unwrap());

    fails_with(&mut backup(&empty, "restore --from", &store), &["K0756", "K0759", "--accept-loss"]);
    assert_eq!(empty.get("/v1/keyspaces/shop").status, 404, "a refusal changes nothing");
    let (code, said) = run(&mut backup(&empty, "restore --accept-loss --from", &store));
    assert!(code == Some(3) && said.contains("shop.lost: tokens") && !said.contains("shop.t: tokens"), "{said}");
    assert_eq!([count(&empty, "t"), count(&empty, "lost")], [KEYS, 0]);
}

#[test]
fn the_nightly_job_of_a_successor_neither_hides_nor_prunes_the_backups_of_the_lost_cluster() {
    let [old, new, other] = ["heir_old", "heir_new", "heir_other"].map(Sandbox::new);
    let (node, store) = (Node::start(&old, &[]), store_in(&old));
    fill(&node);
    let real = json_of(&mut backup(&node, "create --to", &store))["backup"].take();
    node.kill();

    let stranger = Node::start(&other, &[]);
    fails_with(&mut backup(&stranger, "create --to", &store), &["K0764", "--new-cluster"]);
    for line in ["create --new-cluster --to", "create --to", "create --to"] {
        assert!(succeeds(&mut backup(&stranger, line, &store)).contains("NO DATA"));
    }
    let pruned = json_of(&mut backup(&stranger, "prune --keep-last 2 --from", &store));
    assert_eq!((&pruned["spared"], pruned["removed"].as_array().unwrap().len()), (&json!([real]), 1));

    let (heir, real) = (Node::start(&new, &[]), real.as_str().unwrap());
    fails_with(&mut backup(&heir, "restore --from", &store), &["K0760", real]);
    let before = files(&old.directory.join("store"));
    succeeds(&mut backup(&heir, &format!("restore --backup {real} --from"), &store));
    assert_eq!(
        (count(&heir, "t"), files(&old.directory.join("store"))),
        (KEYS, before),
        "a restore writes nothing there"
    );
    succeeds(&mut backup(&heir, "create --to", &store));
}
