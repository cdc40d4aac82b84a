//! Markdown from the figures of turns. A ratio is taken within each round, so that a drifting machine cancels out.

use crate::bench::digits::{short, span};
use serde_json::Value;

#[derive(Clone, Copy)]
pub struct Column {
    title: &'static str,
    /// The figure's key in the JSON of a turn.
    key: &'static str,
    show: fn(f64) -> String,
}

const RATE: Column = Column { title: "ops/s", key: "per_second", show: short };
const P50: Column = Column { title: "p50", key: "p50_us", show: span };
const P99: Column = Column { title: "p99", key: "p99_us", show: span };
const P999: Column = Column { title: "p99.9", key: "p999_us", show: span };
const CPU: Column = Column { title: "server CPU/op", key: "node_cpu_us", show: span };
const GENERATOR: Column = Column { title: "generator CPU/op", key: "client_cpu_us", show: span };
const RESIDENT: Column = Column { title: "memory, MiB", key: "node_resident_bytes", show: mebibytes };
const WRITTEN: Column = Column { title: "written/stored", key: "write_amplification", show: short };
const DISK: Column = Column { title: "disk, MiB", key: "disk_bytes", show: mebibytes };
const READS: Column = Column { title: "device reads/op", key: "device_reads", show: short };
const FILES: Column = Column { title: "open files", key: "open_files", show: |count| count.to_string() };
const THREADS: Column = Column { title: "threads", key: "threads", show: |count| count.to_string() };
const WAKE_UPS: Column = Column { title: "wake-ups/op", key: "wake_ups", show: short };
const MACHINE: Column = Column { title: "machine CPU/op", key: "machine_cpu_us", show: span };
const CORES: Column = Column { title: "% of the cores", key: "cores_percent", show: short };
const SECONDS: Column = Column { title: "seconds", key: "wall_s", show: short };
const LONGEST: Column = Column { title: "longest", key: "max_us", show: span };
const CALLS: Column = Column { title: "system calls/op", key: "system_calls", show: short };
const BYTES_READ: Column = Column { title: "device bytes read/op", key: "read_bytes", show: short };
const BYTES_WRITTEN: Column = Column { title: "device bytes written/op", key: "written_bytes", show: short };

pub const ON_DISK: &[Column] = &[CPU, BYTES_READ, BYTES_WRITTEN, CALLS, WAKE_UPS, RATE, P50, P99, RESIDENT, MACHINE];
pub const DRIVER: &[Column] = &[CPU, WAKE_UPS, RATE, P50, P99, P999, CORES, RESIDENT, GENERATOR, MACHINE];
pub const TAIL: &[Column] = &[P50, P99, P999, LONGEST, SECONDS, CORES];
pub const REQUESTS: &[Column] = &[RATE, P50, P99, P999, CPU, RESIDENT, WRITTEN, GENERATOR];
pub const MEMORY: &[Column] = &[RATE, P50, P99, P999, CPU, RESIDENT, WRITTEN, DISK, READS];
pub const GROWTH: &[Column] = &[RATE, P99, P999, CPU, RESIDENT, WRITTEN, DISK, FILES, THREADS];
pub const ROW_BYTES: &[Column] = &[Column { title: "bytes of a row", key: "row_bytes", show: short }];
pub const IDLE: &[Column] = &[
    Column { title: "CPU of a node, % of a core", key: "cpu_percent_each", show: short },
    Column { title: "memory of a node, MiB", key: "resident_bytes_each", show: mebibytes },
];

/// The turns of one side at one work, in the order of the rounds.
#[derive(Clone)]
pub struct Series {
    pub label: String,
    pub turns: Vec<Value>,
}

impl Series {
    /// The series in which each round has the best figure of any round, column by column.
    pub fn best(&self, columns: &[Column]) -> Series {
        let mut turns = self.turns.clone();
        for &Column { key, .. } in columns {
            let figures = sorted(turns.iter().filter_map(|turn| turn[key].as_f64()));
            let best = if key == RATE.key { figures.last() } else { figures.first() };
            turns.iter_mut().for_each(|turn| turn[key] = best.copied().into());
        }
        Series { label: format!("{}, best round", self.label), turns }
    }
}

pub fn head(title: &str, columns: &[Column]) -> String {
    let titles: Vec<&str> = columns.iter().map(|column| column.title).collect();
    let rule = "---|".repeat(columns.len() + 3);
    format!("\n### {title}\n\n| work | A / B | {} | errors |\n|{rule}", titles.join(" | "))
}

/// A row of `ours` beside `theirs`, or of `ours` alone.
pub fn row(work: &str, columns: &[Column], ours: &Series, theirs: Option<&Series>) -> String {
    let each =
        |text: &dyn Fn(&Series) -> String| [ours].into_iter().chain(theirs).map(text).collect::<Vec<_>>().join(" / ");
    let mut cells = vec![work.to_string(), each(&|series| series.label.clone())];
    for &Column { key, show, .. } in columns {
        let figures = each(&|series| {
            median(&sorted(series.turns.iter().filter_map(|turn| turn[key].as_f64()))).map_or("–".into(), show)
        });
        let rounds = ours.turns.iter().zip(theirs.iter().flat_map(|theirs| &theirs.turns));
        let ratios = sorted(rounds.filter_map(|(ours, theirs)| Some(ours[key].as_f64()? / theirs[key].as_f64()?)));
        cells.push(match (median(&ratios), &ratios[..]) {
            (Some(ratio), &[least, .., most]) => {
                format!("{figures} **{}** ({}–{})", short(ratio), short(least), short(most))
            }
            (Some(ratio), _) => format!("{figures} **{}**", short(ratio)),
            (None, _) => figures,
        });
    }
    cells.push(each(&|series| series.turns.iter().filter_map(|turn| turn["errors"].as_u64()).sum::<u64>().to_string()));
    format!("| {} |", cells.join(" | "))
}

fn sorted(figures: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut finite: Vec<f64> = figures.filter(|figure| figure.is_finite()).collect();
    finite.sort_by(f64::total_cmp);
    finite
}

fn median(sorted: &[f64]) -> Option<f64> {
    Some(sorted.get(sorted.len() / 2)?.midpoint(sorted[(sorted.len() - 1) / 2]))
}

fn mebibytes(bytes: f64) -> String {
    short(bytes / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn series(label: &str, rates: &[u32]) -> Series {
        Series {
            label: label.into(),
            turns: rates.iter().map(|rate| json!({ "per_second": rate, "errors": 1 })).collect(),
        }
    }

    #[test]
    fn the_best_round_has_the_highest_rate_and_the_least_cpu() {
        let turn = |(rate, cpu)| json!({ "per_second": rate, "node_cpu_us": cpu, "errors": 1 });
        let all = Series { label: "b".into(), turns: [(100, 20), (400, 30), (200, 50)].map(turn).into() };
        let columns = [RATE, CPU, P999];
        assert_eq!(row("put", &columns, &all.best(&columns), None), "| put | b, best round | 400 | 20.0 µs | – | 3 |");
    }

    #[test]
    fn ratios_are_taken_within_rounds() {
        let (ours, theirs) = (series("a", &[200, 900, 400]), series("b", &[100, 300, 400]));
        assert_eq!(
            row("put", &[RATE], &ours, Some(&theirs)),
            "| put | a / b | 400 / 300 **2.00** (1.00–3.00) | 3 / 3 |"
        );
    }

    #[test]
    fn no_ratio_is_made_of_a_missing_figure_or_a_zero() {
        let (ours, theirs) = (series("a", &[200, 400]), series("b", &[0, 0]));
        assert_eq!(row("get", &[RATE, WRITTEN], &ours, Some(&theirs)), "| get | a / b | 300 / 0.00 | – / – | 2 / 2 |");
        assert_eq!(row("get", &[RATE], &ours, None), "| get | a | 300 | 2 |");
    }
}
