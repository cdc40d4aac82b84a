//! The staleness that a node's reads have found in a table, from the node's metrics.

use serde_json::{Value, json};

/// One bucket of the histogram.
struct Bucket {
    edge_seconds: f64,
    /// Reads that found at most that much.
    reads: f64,
}

/// The number of reads that found an owner behind, and upper bounds of the quantiles in ms. None if there was no such read.
pub fn of(metrics: &str, table: &str) -> Option<Value> {
    let label = format!("table=\"{table}\"");
    let bucket = |line: &str| {
        let (labels, reads) = line.strip_prefix("kula_staleness_seconds_bucket{")?.split_once("} ")?;
        let edge = labels.split(',').find_map(|it| it.strip_prefix("le=\"")?.strip_suffix('"'))?;
        labels.split(',').find(|it| *it == label)?;
        Some(Bucket { edge_seconds: edge.parse().ok()?, reads: reads.parse().ok()? })
    };
    let buckets: Vec<Bucket> = metrics.lines().filter_map(bucket).collect();
    let reads = buckets.last()?.reads;
    // A quantile beyond the last edge is infinite, which JSON shows as null.
    let quantile_ms =
        |share: f64| buckets.iter().find(|it| it.reads >= share * reads).map(|it| (it.edge_seconds * 1e3).round());
    Some(
        json!({ "reads": reads, "p50_ms": quantile_ms(0.5), "p99_ms": quantile_ms(0.99), "p999_ms": quantile_ms(0.999) }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_the_edges_of_their_buckets() {
        let registry = kula_actor::Registry::new();
        let of_table =
            |table| registry.histogram("kula_staleness_seconds", "-", &[("table", table)], &[0.001, 0.128, 2.0]);
        (0..990).for_each(|_| of_table("a.b").observe(0.000_5));
        (0..10).for_each(|_| of_table("a.b").observe(0.1));
        of_table("a.bc").observe(1.0);
        let metrics = registry.render_metrics();
        assert_eq!(
            of(&metrics, "a.b"),
            Some(json!({ "reads": 1000.0, "p50_ms": 1.0, "p99_ms": 1.0, "p999_ms": 128.0 }))
        );
        assert_eq!(of(&metrics, "a.c"), None);
    }
}
