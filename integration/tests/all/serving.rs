//! `/healthz/serving`: a node that reaches too few members says so, and the majority does not.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::HANG,
};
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
