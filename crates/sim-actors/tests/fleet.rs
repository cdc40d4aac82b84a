//! Small fleets; `cargo xtask sim --actors --rolling` and `--traffic` run large ones.

use kula_sim_actors::fleet::{Job, costs, rolling};

#[test]
fn a_join_and_a_replacement_finish_and_a_feed_has_marks_while_a_rack_fails() {
    let report = rolling(9, 1, &[Job::ReplaceDuringJoin], false);
    assert_eq!(report.violations, Vec::<String>::new());
    assert!(report.counts["writes acknowledged"] > 5 && report.counts["marks"] > 1, "{:?}", report.counts);
}

#[test]
fn each_range_whose_owners_stay_up_is_sealed_although_the_nodes_are_never_all_up() {
    let report = rolling(9, 1, &[Job::Seals], false);
    assert_eq!(report.violations, Vec::<String>::new());
    let sealed: u64 = report.counts.iter().filter(|(what, _)| what.starts_with("ranges sealed")).map(|it| it.1).sum();
    assert!(sealed > 100 && report.counts["deletes acknowledged"] > 10, "{:?}", report.counts);
}

/// With 15 nodes a ping to each peer, or an exchange of gossip, in each second would exceed these bounds.
#[test]
fn an_idle_node_and_an_index_query_stay_within_their_traffic() {
    let costs = costs(15).unwrap();
    let [idle, rack_down, query] = [&costs.idle, &costs.rack_down, &costs.index_query].map(|traffic| traffic.total());
    assert!((30.0..49.0).contains(&idle.messages) && idle.bytes < 2_500.0 && rack_down.bytes < 3_000.0, "{costs}");
    assert!((2.0..=15.0).contains(&query.requests) && query.bytes < 5_000.0, "{costs}");
}
