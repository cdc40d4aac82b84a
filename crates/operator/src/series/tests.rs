//! From the readings of several nodes to the JSON of their cluster.

use super::*;
use crate::{
    gather::{Gap, Gathered},
    samples::Gauges,
};
use kula_actor::Latencies;
use kula_coordinator::RequestCounts;
use kula_types::Mono;
use serde_json::{Value, json};
use std::time::Duration;

/// A full hour, so that the points of all ranges begin here.
const START_MS: i64 = 1_800_000_000_000;

#[derive(Default)]
struct Node {
    log: SeriesLog,
    latencies: Latencies,
    reads: u64,
    running: Duration,
}

impl Node {
    /// Serves reads of one latency for 10 s at half a core, and takes a sample shortly after `second`.
    fn serve(&mut self, second: i64, reads: u64, latency_ms: u64) {
        (0..reads).for_each(|_| self.latencies.record(Duration::from_millis(latency_ms)));
        self.reads += reads;
        self.running += limits::SAMPLE_EVERY;
        self.log.record(Reading {
            at: Mono(self.running),
            at_ms: START_MS + second * 1_000 + 7,
            requests: RequestCounts { reads: self.reads, ..Default::default() },
            latencies: self.latencies.counts(),
            cpu: Some(self.running / 2),
            memory_bytes: Some(reads),
            cql_connections: None,
            gauges: Gauges { free_bytes: Some(latency_ms), ..Gauges::default() },
        });
    }

    fn started(second: i64) -> Node {
        let mut node = Node::default();
        node.serve(second, 0, 0);
        node
    }
}

/// The answer at `second`, with the points after the start. Each node's figures pass through their form on the wire.
fn series(range: &str, second: i64, nodes: &[Result<&Node, Gap>]) -> Value {
    let (range, now_ms) = (Range::named(range).unwrap(), START_MS + second * 1_000);
    let sent = |node: &Node| {
        let figures = NodeFigures { slots: node.log.after(range.step_ms, 0), latest: Latest::default() };
        serde_json::from_slice(&serde_json::to_vec(&figures).unwrap()).unwrap()
    };
    let members =
        (1..).zip(nodes).map(|(number, node)| Gathered { name: format!("n{number}"), answer: node.map(sent) });
    json!(ClusterSeries::of("n1", range, now_ms, range.times(now_ms, START_MS), members.collect()))
}

#[test]
fn the_percentiles_of_a_cluster_are_those_of_all_its_requests() {
    let (mut busy, mut slow) = (Node::started(0), Node::started(0));
    busy.serve(10, 9_950, 1);
    slow.serve(10, 50, 900);
    let answer = series("10m", 15, &[Ok(&busy), Ok(&slow)]);
    let p99_us = |columns: &Value| columns["p99_us"][0].as_u64().unwrap();
    assert!((1_000..=1_125).contains(&p99_us(&answer["cluster"])), "{answer}");
    assert!((900_000..=1_012_500).contains(&p99_us(&answer["nodes"][1]["series"])), "{answer}");
    let figures = ["reads_s", "cpu_cores", "memory_bytes", "free_bytes"].map(|name| &answer["cluster"][name][0]);
    assert_eq!(json!(figures), json!([1_000.0, 1.0, 10_000, 1]));
}

#[test]
fn a_missing_node_is_named_and_its_figures_are_not_zero() {
    let (mut old, mut young) = (Node::started(0), Node::started(10));
    old.serve(10, 10, 1);
    old.serve(20, 10, 1);
    young.serve(20, 30, 1);
    let answer = series("10m", 35, &[Ok(&old), Ok(&young), Err(Gap::Unreachable)]);
    assert_eq!(answer["cluster"]["nodes"], json!([1, 2, 0]));
    assert_eq!(answer["cluster"]["reads_s"], json!([1.0, 4.0, null]));
    assert_eq!(answer["nodes"][1]["series"]["reads_s"], json!([null, 3.0, null]));
    assert_eq!(answer["nodes"][2], json!({"name": "n3", "gap": "unreachable", "latest": null, "series": null}));
}

#[test]
fn a_point_is_shown_only_when_every_node_has_had_time_for_it() {
    let (mut early, late) = (Node::started(0), Node::started(0));
    early.serve(10, 10, 1);
    assert_eq!(series("10m", 11, &[Ok(&early), Ok(&late)])["at_ms"], json!([]));
}

#[test]
fn a_wide_point_has_the_mean_rate_the_tail_and_the_peak_of_its_samples() {
    let mut node = Node::started(0);
    for (second, reads, latency_ms) in [(10, 570, 1), (20, 30, 80), (30, 0, 0), (40, 50, 1)] {
        node.serve(second, reads, latency_ms);
    }
    let cluster = &series("1h", 45, &[Ok(&node)])["cluster"];
    assert_eq!([&cluster["reads_s"], &cluster["memory_bytes"]], [&json!([20.0, 5.0]), &json!([570, 50])]);
    assert!((80_000..=90_000).contains(&cluster["p99_us"][0].as_u64().unwrap()), "{cluster}");
}

#[test]
fn each_range_is_full_and_bounded_after_eight_days() {
    let (mut node, end) = (Node::started(0), 8 * 86_400);
    (1..=end / 10).for_each(|tick| node.serve(tick * 10, 1, 1));
    for range in Range::all() {
        assert_eq!(node.log.after(range.step_ms, 0).len(), range.points + 1);
        assert_eq!(series(range.name, end + 5, &[Ok(&node)])["cluster"]["reads_s"], json!(vec![0.1; range.points]));
    }
}

#[test]
fn times_rise_even_if_the_clock_goes_back() {
    let mut node = Node::started(0);
    [10, 20, 30, 40, 20, 30].into_iter().for_each(|second| node.serve(second, 1, 1));
    let ends = node.log.after(10_000, 0).into_iter().map(|slot| (slot.end_ms - START_MS) / 1_000);
    assert_eq!(Vec::from_iter(ends), [10, 20, 30]);
}
