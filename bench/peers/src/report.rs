//! Figures of all engines side by side, as Markdown and as JSON.

#[path = "../../../xtask/src/bench/digits.rs"]
mod digits;

use crate::{cli::Phase, driver::DataSet, engines::EngineName, measure::Figures};
use digits::{short, span};
use serde_json::{Map, Value, json};

/// Figures of all engines with one set of data.
pub struct Compared {
    set: DataSet,
    engines: Vec<Measured>,
}

struct Measured {
    engine: EngineName,
    /// The phases of each round.
    rounds: Vec<Vec<Figures>>,
}

/// A column of the table.
struct Metric {
    name: &'static str,
    of: fn(&Figures) -> f64,
    is_higher_better: bool,
    show: fn(f64) -> String,
    is_shown: fn(Phase) -> bool,
}

const METRICS: [Metric; 6] = [
    Metric { name: "rate", of: rate, is_higher_better: true, show: short, is_shown: always },
    Metric { name: "p99", of: |figures| figures.p99_us, is_higher_better: false, show: span, is_shown: always },
    Metric { name: "CPU", of: |figures| figures.cpu_us, is_higher_better: false, show: span, is_shown: always },
    Metric {
        name: "write amplification",
        of: |figures| figures.write_amplification,
        is_higher_better: false,
        show: short,
        is_shown: Phase::writes,
    },
    Metric {
        name: "disk, MiB",
        of: |figures| mebibytes(figures.disk_bytes),
        is_higher_better: false,
        show: short,
        is_shown: Phase::writes,
    },
    Metric {
        name: "memory, MiB",
        of: |figures| mebibytes(figures.resident_bytes),
        is_higher_better: false,
        show: short,
        is_shown: always,
    },
];

impl Compared {
    pub fn new(set: DataSet, engines: &[EngineName]) -> Compared {
        let engines = engines.iter().map(|engine| Measured { engine: *engine, rounds: Vec::new() });
        Compared { set, engines: engines.collect() }
    }

    pub fn add(&mut self, engine: EngineName, phases: Vec<Figures>) {
        let of_engine = self.engines.iter_mut().filter(|measured| measured.engine == engine);
        of_engine.for_each(|measured| measured.rounds.push(phases.clone()));
    }

    fn phases(&self) -> impl Iterator<Item = (usize, Phase)> {
        let first = self.engines.first().and_then(|measured| measured.rounds.first());
        first.into_iter().flatten().map(|figures| figures.phase).enumerate()
    }

    /// The factor by which Kula beats the better peer. `None` without Kula or without a peer.
    fn ratio(&self, metric: &Metric, phase: usize) -> Option<f64> {
        let is_kula = |measured: &&Measured| measured.engine == EngineName::Kula;
        let kula = self.engines.iter().find(is_kula)?.median(metric, phase);
        let peers = self.engines.iter().filter(|measured| !is_kula(measured));
        let peers = peers.map(|measured| measured.median(metric, phase));
        let ratio =
            if metric.is_higher_better { kula / peers.reduce(f64::max)? } else { peers.reduce(f64::min)? / kula };
        ratio.is_finite().then_some(ratio)
    }
}

impl Measured {
    fn median(&self, metric: &Metric, phase: usize) -> f64 {
        let mut all: Vec<f64> = self.rounds.iter().filter_map(|phases| phases.get(phase)).map(metric.of).collect();
        all.sort_by(f64::total_cmp);
        all.get(all.len() / 2).copied().unwrap_or(f64::NAN)
    }
}

/// A row for each phase. A cell has the figure of each engine and Kula's ratio to the better peer.
pub fn table(compared: &Compared) -> String {
    let names: Vec<String> = compared.engines.iter().map(|measured| measured.engine.to_string()).collect();
    let DataSet { records, value_bytes } = compared.set;
    let mut page =
        format!("{records} records of {value_bytes} B: {}, **Kula's ratio**\n\n| phase |", names.join(" / "));
    METRICS.iter().for_each(|metric| page.push_str(&format!(" {} |", metric.name)));
    page.push_str(&format!("\n|---|{}\n", "---|".repeat(METRICS.len())));
    for (index, phase) in compared.phases() {
        page.push_str(&format!("| {phase} |"));
        for metric in &METRICS {
            let figures = compared.engines.iter().map(|measured| (metric.show)(measured.median(metric, index)));
            let ratio = compared.ratio(metric, index).map_or(String::new(), |ratio| format!(" **{ratio:.2}**"));
            let cell = format!("{}{ratio}", figures.collect::<Vec<_>>().join(" / "));
            page.push_str(&format!(" {} |", if (metric.is_shown)(phase) { cell } else { "–".into() }));
        }
        page.push('\n');
    }
    page
}

pub fn json(compared: &Compared) -> Value {
    let phase = |(index, phase): (usize, Phase)| {
        let of_engine = |measured: &Measured| {
            let rounds: Vec<&Figures> = measured.rounds.iter().filter_map(|phases| phases.get(index)).collect();
            (measured.engine.to_string(), json!(rounds))
        };
        let ratio = |metric: &Metric| Some((metric.name.to_owned(), json!(compared.ratio(metric, index)?)));
        json!({
            "phase": phase,
            "rounds": compared.engines.iter().map(of_engine).collect::<Map<_, _>>(),
            "ratios": METRICS.iter().filter_map(ratio).collect::<Map<_, _>>(),
        })
    };
    let DataSet { records, value_bytes } = compared.set;
    let phases: Vec<Value> = compared.phases().map(phase).collect();
    json!({ "records": records, "value_bytes": value_bytes, "phases": phases })
}

/// Without the time that other work of the machine took from the calling thread.
#[allow(clippy::cast_precision_loss, reason = "a figure")]
fn rate(figures: &Figures) -> f64 {
    figures.operations as f64 / (figures.wall_s - figures.core_wait_s)
}

#[allow(clippy::cast_precision_loss, reason = "a figure")]
fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

fn always(_: Phase) -> bool {
    true
}
