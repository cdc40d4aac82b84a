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
    for (line, warns) in [("create --to", true), ("create --new-cluster --to", false), ("create --to", true)] {
        let said = succeeds(&mut backup(&stranger, line, &store));
        assert!(said.contains("NO DATA") && said.contains("K0764") == warns, "{said}");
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

#[test]
fn a_staging_copy_that_backs_up_into_the_store_of_production_is_kept_apart() {
    let sandboxes = ["shared_production", "shared_staging", "shared_new"].map(Sandbox::new);
    let ([production, staging, new], store) =
        (sandboxes.each_ref().map(|it| Node::start(it, &[])), store_in(&sandboxes[0]));
    let said = |node: &Client, line: &str| succeeds(&mut backup(node, line, &store));
    fill(&production);
    let id = json_of(&mut backup(&production, "create --to", &store))["cluster_id"].as_str().unwrap()[..8].to_owned();
    said(&staging, "restore --from");
    write(&staging, "PUT", "/kv/shop/t/1", &[], "staging");
    assert!(said(&staging, "create --to").contains("first backup of this cluster"));
    for node in [&production, &staging] {
        assert!(said(node, "create --to").contains("still writing"));
    }
    said(&production, "restore --table shop.t --as old --from");
    assert_eq!(count(&production, "old"), KEYS);
    fails_with(&mut backup(&new, "restore --from", &store), &["K0760", "--cluster", &id]);
    said(&new, &format!("restore --cluster {id} --from"));
    assert_eq!(count(&new, "t"), KEYS);

    let pruned = said(&staging, "prune --keep-last 1 --dry-run --from");
    assert!(
        pruned.contains("backups kept: 3") && pruned.contains(&format!("{id} is left alone (backups: 2)")),
        "{pruned}"
    );
    fails_with(&mut backup(&new, "prune --keep-last 1 --from", &store), &["K0760", "--cluster", &id]);
    assert!(said(&production, "prune --keep-last 2 --from").contains("backups kept: 4"));
    let pruned = json_of(&mut backup(&production, &format!("prune --keep-last 1 --cluster {id} --from"), &store));
    let remove = format!("remove {}", pruned["kept"][1].as_str().unwrap());
    fails_with(&mut backup(&production, &format!("{remove} --from"), &store), &["last restorable", "--accept-loss"]);
    assert!(said(&production, &format!("{remove} --accept-loss --from")).contains("backups kept: 2"));
}

#[test]
fn one_stray_backup_makes_no_restore_and_no_prune_guess_its_cluster() {
    let sandboxes = ["stray_production", "stray_staging", "stray_new"].map(Sandbox::new);
    let [production, staging] = [0, 1].map(|at| Node::start(&sandboxes[at], &[]));
    let (store, absent) = (store_in(&sandboxes[0]), Client::new(&sandboxes[2].address));
    let said = |node: &Client, line: &str| succeeds(&mut backup(node, line, &store));
    fill(&production);
    let id = json_of(&mut backup(&production, "create --to", &store))["cluster_id"].as_str().unwrap()[..8].to_owned();
    said(&production, "create --to");
    fails_with(&mut backup(&staging, "prune --keep-last 1 --from", &store), &["K0760", "--cluster", &id]);
    assert!(said(&absent, "prune --keep-last 1 --from").contains("backups kept: 1"));

    staging.make_table("shop", "t", "lww");
    write(&staging, "PUT", "/kv/shop/t/1", &[], "staging");
    said(&staging, "create --to");
    fails_with(&mut backup(&absent, "prune --keep-last 1 --from", &store), &["K0760", "--cluster", &id]);
    let new = Node::start(&sandboxes[2], &[]);
    fails_with(&mut backup(&new, "restore --from", &store), &["K0760", "--cluster", &id]);
    said(&new, &format!("restore --cluster {id} --from"));
    assert_eq!(count(&new, "t"), KEYS);
}
