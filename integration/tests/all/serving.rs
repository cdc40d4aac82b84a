//! `/healthz/serving`: a node that reaches too few members says so, and the majority does not. `/healthz/replica`: neither
//! does a node pass that lacks its data.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_grows::{commit, plan, wait_moved},
    harness::HANG,
    restore_table::kula,
    tls::succeeds,
};
use kula_cql::client::Config;
use rustix::process::Signal;

const SERVING: &str = "/healthz/serving";

#[test]
fn only_a_node_without_a_majority_stops_serving_and_it_stays_ready() {
    let sandboxes = Sandboxes::new("serving", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    cluster.kill(3);
    cluster.wait_down(3);
    assert_eq!([1, 2].map(|node| cluster.node(node).get(SERVING).status), [200; 2]);

    // A stopped process keeps its sockets open, as the far side of a cut does.
    cluster.node(2).signal(Signal::STOP);
    wait_for("n1 to stop serving", HANG, || cluster.node(1).get(SERVING).status != 200);
    let answer = cluster.node(1).get(SERVING);
    assert_eq!(answer.problem(), (503, "K0218".into()));
    assert!(answer.text().contains("reaches 1 of the 3 members"), "{}", answer.text());
    assert!(cluster.node(1).is_ready());
    cluster.node(2).signal(Signal::CONT);
    wait_for("both to serve", HANG, || [1, 2].iter().all(|node| cluster.node(*node).get(SERVING).status == 200));

    cluster.kill_all();
    cluster.spawn_with(1, &["--set", "listen.serving_level=one"]);
    cluster.wait_ready(1);
    assert_eq!(cluster.node(1).get(SERVING).status, 200);
}

#[test]
fn a_replacement_fails_the_probe_of_kubernetes_until_it_has_its_data() {
    let sandboxes = Sandboxes::new("probe_replacement", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let probes = |cluster: &Cluster<'_>| [1, 2, 3].map(|node| cluster.node(node).get("/healthz/replica").status);
    // The transfer takes half a minute at the lowest rate. The values do not compress, which a debug build would be slow to undo.
    let mut state = 1_u64;
    let mut letter = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(b'!' + u8::try_from((state >> 33) % 90).unwrap())
    };
    for key in 0..1_000 {
        let value = String::from_iter((0..30_000).map(|_| letter()));
        let put = || cluster.node(1).put(&format!("/kv/kv/default/{key}"), &value);
        // A busy machine may shed some of so many large writes.
        wait_for("a write", HANG, || put().status == 204);
    }
    wait_for("all to pass", HANG, || probes(&cluster) == [200; 3]);
    succeeds(&mut kula(cluster.node(1), "config set streaming.rate=1MiB"));
    cluster.kill(3);
    cluster.wait_down(3);
    std::fs::remove_dir_all(sandboxes.of(3).data()).unwrap();
    cluster.spawn_with(3, &["--set", "streaming.rate=1MiB"]);
    wait_for("the successor", HANG, || plan(cluster.node(1))["replaceable"][0] == "n3");
    commit(cluster.node(1), &[serde_json::json!({ "change": "replace", "node": "n3" })]);
    cluster.wait_ready(3);
    wait_for("n3 to serve", HANG, || cluster.node(3).get(SERVING).status == 200);
    wait_for("only n3 to fail", HANG, || probes(&cluster) == [200, 200, 503]);
    assert!(!kula(cluster.node(1), "ok-to-stop n2").output().unwrap().status.success());
    let local = sandboxes.cql(3, Config::default()).query("SELECT * FROM system.local");
    assert!(local.unwrap_err().to_string().contains("is joining"));

    succeeds(&mut kula(cluster.node(1), "config set streaming.rate=1GiB"));
    wait_moved(cluster.node(1));
    wait_for("all to pass again", HANG, || probes(&cluster) == [200; 3]);
    sandboxes.cql(3, Config::default()).query("SELECT * FROM system.local").unwrap();
}
