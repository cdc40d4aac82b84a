//! Three whole nodes in a simulated world. Without a provisioner the autoscaler answers, and nothing else.

use kula_extension::RouteError;
use kula_sim_actors::Nodes;

#[test]
fn without_a_provisioner_it_is_off_and_says_what_turns_it_on() {
    let mut nodes = Nodes::start(3, 1);
    let status = nodes.get(2, "autoscale", &[]).unwrap();
    assert_eq!((status["state"].as_str(), status["acts"].as_str()), (Some("off"), None), "{status}");
    assert_eq!(status["policy"]["targets"]["cpu"], "60%", "the node's configuration is read");
    let refused = nodes.post(1, "autoscale", &[("paused", "true")]).unwrap_err();
    assert!(matches!(refused, RouteError::Query { .. }) && refused.to_string().contains("autoscale.provisioner"));
}
