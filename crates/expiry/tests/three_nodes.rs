//! Three whole nodes in a simulated world, one of which crashes.

use kula_sim_actors::Nodes;
use std::time::Duration;

#[test]
fn each_node_counts_its_own_copies_and_counts_again_after_a_crash() {
    let mut nodes = Nodes::start(3, 1);
    nodes.put(1, "short", b"0123456789", Some(Duration::from_secs(600)));
    nodes.put(1, "long", b"0123456789", None);
    nodes.run(Duration::from_secs(1));
    nodes.post(2, "expiry", &[]).unwrap();
    nodes.run(Duration::from_secs(3));
    let counted = |nodes: &mut Nodes, number| {
        let shown = nodes.get(number, "expiry", &[]).unwrap();
        assert_eq!((&shown["is_counting"], &shown["tables"][0]["table"]), (&false.into(), &"kv.default".into()));
        (shown["tables"][0]["within_hour"]["values"].as_u64(), shown["tables"][0]["within_week"]["values"].as_u64())
    };
    assert_eq!(counted(&mut nodes, 2), (Some(1), Some(1)));
    nodes.kill(2);
    nodes.restart(2);
    nodes.run(Duration::from_secs(3));
    assert!(nodes.get(2, "expiry", &[]).unwrap()["counted"].is_null(), "no count runs unasked");
    nodes.run(Duration::from_secs(3));
    assert_eq!(counted(&mut nodes, 2), (Some(1), Some(1)));
}
