//! The answer of `GET /v1/cluster/series`, a contract with clients (`docs/reference/http.md`). An unknown figure is `null`,
//! never zero. Pure.

use super::{Latest, NodeFigures, Range, buckets::Buckets, log::Slot};
use crate::gather::{Gap, Gathered};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Debug, Serialize)]
pub struct ClusterSeries {
    /// The node that answers, and the cluster's time in ms since 1970.
    node: String,
    now_ms: i64,
    range: &'static str,
    step_ms: i64,
    /// Number of points in the whole range.
    points: usize,
    /// The end of each point. That of the last one may lie ahead.
    at_ms: Vec<i64>,
    cluster: Columns,
    nodes: Vec<NodeSeries>,
}

#[derive(Debug, Serialize)]
struct NodeSeries {
    name: String,
    /// The reason why `latest` and `series` are None.
    gap: Option<Gap>,
    latest: Option<Latest>,
    series: Option<Columns>,
}

/// Each figure has one entry for each of `at_ms`.
#[derive(Debug, Default, Serialize)]
struct Columns {
    /// Number of the nodes that have figures for the point.
    nodes: Vec<usize>,
    reads_s: Vec<Option<f64>>,
    writes_s: Vec<Option<f64>>,
    failed_s: Vec<Option<f64>>,
    refused_s: Vec<Option<f64>>,
    p50_us: Vec<Option<u64>>,
    p99_us: Vec<Option<u64>>,
    cpu_cores: Vec<Option<f64>>,
    memory_bytes: Vec<Option<u64>>,
    load_bytes: Vec<Option<u64>>,
    /// The least of the nodes, because the first full disk matters, and nodes may share one.
    free_bytes: Vec<Option<u64>>,
    hints: Vec<Option<u64>>,
    cql_connections: Vec<Option<u64>>,
}

impl ClusterSeries {
    pub(super) fn of(
        node: &str,
        range: Range,
        now_ms: i64,
        at_ms: Vec<i64>,
        members: Vec<Gathered<NodeFigures>>,
    ) -> ClusterSeries {
        let cluster = Columns::of(&at_ms, members.iter().filter_map(|member| member.answer.as_ref().ok()));
        let of_member = |Gathered { name, answer }: Gathered<NodeFigures>| match answer {
            Ok(figures) => {
                let series = Some(Columns::of(&at_ms, [&figures]));
                NodeSeries { name, gap: None, latest: Some(figures.latest), series }
            }
            Err(gap) => NodeSeries { name, gap: Some(gap), latest: None, series: None },
        };
        let nodes = members.into_iter().map(of_member).collect();
        let Range { name, step_ms, points } = range;
        ClusterSeries { node: node.into(), now_ms, range: name, step_ms, points, at_ms, cluster, nodes }
    }
}

impl Columns {
    fn of<'a>(at_ms: &[i64], nodes: impl IntoIterator<Item = &'a NodeFigures>) -> Columns {
        let by_end = |node: &'a NodeFigures| BTreeMap::from_iter(node.slots.iter().map(|slot| (slot.end_ms, slot)));
        let (nodes, mut columns) = (Vec::from_iter(nodes.into_iter().map(by_end)), Columns::default());
        for end_ms in at_ms {
            columns.push(&Vec::from_iter(nodes.iter().filter_map(|slots| slots.get(end_ms).copied())));
        }
        columns
    }

    /// Adds the point of these slots, which are of different nodes.
    fn push(&mut self, slots: &[&Slot]) {
        let rounded = |sum: f64| (sum * 1e4).round() / 1e4;
        let rate = |of: fn(&Slot) -> Option<f64>| {
            slots.iter().filter_map(|slot| of(slot)).reduce(|sum, rate| sum + rate).map(rounded)
        };
        let sum = |of: fn(&Slot) -> Option<u64>| slots.iter().filter_map(|slot| of(slot)).reduce(u64::saturating_add);
        let mut latencies = Buckets::default();
        slots.iter().for_each(|slot| latencies.add(&slot.latencies));
        self.nodes.push(slots.len());
        self.reads_s.push(rate(|slot| slot.per_second(slot.reads)));
        self.writes_s.push(rate(|slot| slot.per_second(slot.writes)));
        self.failed_s.push(rate(|slot| slot.per_second(slot.failed)));
        self.refused_s.push(rate(|slot| slot.per_second(slot.refused)));
        self.p50_us.push(latencies.percentile_us(50));
        self.p99_us.push(latencies.percentile_us(99));
        self.cpu_cores.push(rate(Slot::cpu_cores));
        self.memory_bytes.push(sum(|slot| slot.memory_bytes));
        self.load_bytes.push(sum(|slot| slot.load_bytes));
        self.free_bytes.push(slots.iter().filter_map(|slot| slot.free_bytes).min());
        self.hints.push(sum(|slot| Some(slot.hints)));
        self.cql_connections.push(sum(|slot| slot.cql_connections));
    }
}
