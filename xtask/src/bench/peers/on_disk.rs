//! The part `ondisk`: five loads through gocql, on twice as much data as a node has memory with its page cache.

use super::{
    Run,
    comparison::Comparison,
    side::{
        Contender,
        Operation::{self, Get, Mixed, Put},
        Work,
    },
    store::Limits,
    table,
};

/// The memory of a node without `--memory-mebibytes`.
const MEBIBYTES: u32 = 4_096;
/// Rows of 1 kB at that memory. The chats add a third to their bytes.
const ROWS: u64 = 6_000_000;
/// Rows for each batch of messages, which is a key of the shape `chat`.
const ROWS_PER_BATCH: u64 = 10;
/// Requests a second at one node without `--rate`. A cluster on the same cores gets its share of them.
const RATES: [u32; 2] = [1_000, 4_000];

/// The name, shape and operation of each load. Reads come first, or the faster side would read more versions of a row.
const LOADS: [(&str, &str, Operation); 5] = [
    ("read", "profile", Get),
    ("skewed", "skewed", Get),
    ("half", "profile", Mixed),
    ("chat", "chat", Mixed),
    ("write", "profile", Put),
];

impl Run<'_> {
    pub fn on_disk(&self, nodes: u32) {
        let mebibytes = self.flags.memory_mebibytes.unwrap_or(MEBIBYTES);
        if let Err(error) = self.cgroup("probe", mebibytes) {
            return println!("\nThe part ondisk is skipped: {error:#}; see --cgroup.");
        }
        let limits = Limits { mebibytes: Some(mebibytes), has_default_sizes: true, ..Limits::all_cores() };
        let sides = self.driver_sides().map(|side| Contender { limits: limits.clone(), ..side }).collect();
        let rows = ROWS * u64::from(mebibytes) / u64::from(MEBIBYTES);
        let title = format!("{rows} rows in {mebibytes} MiB of memory, through gocql, one store at a time");
        let mut comparison = Comparison::start_paused(self, &title, table::ON_DISK, sides, nodes);
        let work_of = |shape: &'static str| {
            let keys = if shape == "chat" { rows / ROWS_PER_BATCH } else { rows };
            Work { shape: Some(shape), keys, ..self.driver_work(nodes) }
        };
        ["profile", "chat"].into_iter().for_each(|shape| comparison.fill(work_of(shape)));
        let rates = self.flags.rate.map_or_else(|| RATES.map(|rate| rate / nodes).to_vec(), |rate| vec![rate]);
        for (name, shape, operation) in LOADS {
            let work = Work { operation, ..work_of(shape) };
            // The first turn fills the caches, and is not counted.
            comparison.measure(work, 1);
            comparison.warm_rows(&format!("{name}, full load"), work);
            for &rate in &rates {
                comparison.rows(&format!("{name}, {rate} a second"), Work { is_open: true, rate, ..work });
            }
        }
    }
}
