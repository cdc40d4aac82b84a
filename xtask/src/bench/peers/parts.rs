//! The list of work: which tables there are, with which sides and rows.

use super::{
    Run, commas,
    comparison::Comparison,
    process::allowed_cpus,
    side::{Contender, Event, Operation, Work},
    store::{Limits, Protocol},
    table, word,
};
use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Reads, updates and chats through gocql, on twice as much data as a cgroup allows memory
    Ondisk,
    /// Puts and gets of 1 KiB through gocql, at full load and one at a time
    Driver,
    /// The same at one fixed rate for all sides
    Moderate,
    /// Rows, JSON, collections, counters, batches and a filter through gocql
    Statements,
    /// Latency beside a repair, a backup, a join, its cleanup and a leave; three nodes of Kula
    Maintenance,
    /// Latency of reads while one of three nodes of Kula is stopped for 200 ms of each second
    Stalls,
    /// Values of 1 KiB, uniform keys, 64 connections, closed loop
    Basic,
    /// A blob, a row of ten columns and a time series over CQL, with a driver's timestamps
    Shapes,
    /// Batches, texts of 64 KiB, and a scan and a filter of 100,000 rows over CQL
    Bulk,
    /// Texts of 1,000 B that outgrow memtables and cache, over CQL; one node
    Large,
    /// The shapes at ten times the keys, beside Kula's own figures before
    Scale,
    /// Bytes of a row in SSTables, for each shape; one node
    Disk,
    /// Keys by Zipf's law
    Zipf,
    /// 1 and 16 connections
    Connections,
    /// 16 requests under way on each of 1, 16 and 64 connections
    Pipeline,
    /// Open loop at half of each side's peak
    Open,
    /// 50 rows from a random token on, over CQL
    Scans,
    /// Conditional writes and serial reads over CQL, also of a single row
    Conditions,
    /// Values of 100 B and of 64 KiB
    Sizes,
    /// One of three nodes is repaired, stopped and killed under load
    Faults,
    /// Three times as much data as a cgroup allows memory
    Memory,
    /// Two cores beside one
    Cores,
    /// CPU and memory of idle nodes
    Idle,
    /// The storage engine beside fjall and RocksDB; builds bench/peers
    Engines,
    /// A long run at three nodes, in which nothing may grow
    Hour,
}

/// The parts that need `bench/gocql`.
pub const THROUGH_GOCQL: [Part; 6] =
    [Part::Ondisk, Part::Driver, Part::Moderate, Part::Statements, Part::Maintenance, Part::Stalls];
/// The parts that share the servers and the data of one table.
const SHARING: [Part; 6] = [Part::Basic, Part::Zipf, Part::Connections, Part::Pipeline, Part::Open, Part::Scans];
/// Each `--shape` with the names of its put and its get.
const SHAPES: [(&str, &str, &str); 3] = [
    ("blob", "1 KiB, put", "1 KiB, get"),
    ("row", "10 columns, put", "10 columns, get"),
    ("series", "series, append", "series, newest 100"),
];
/// Rows of the long run.
const HOUR_INTERVALS: u32 = 12;
/// The fewest keys of a table: each round of its load needs some.
pub const KEYS_MIN: u64 = 100;

/// The connections of a load with a `--shape`, and the requests under way on each.
pub const fn under_way(nodes: u32) -> [u32; 2] {
    [2 * nodes, 64 / nodes]
}

impl Run<'_> {
    /// Prints the tables of all wanted parts.
    pub fn tables(&self) -> anyhow::Result<()> {
        for &nodes in &self.flags.nodes {
            if self.has(Part::Ondisk) {
                self.on_disk(nodes);
            }
            if self.has(Part::Driver) || self.has(Part::Moderate) || self.has(Part::Statements) {
                self.application(nodes);
            }
            if SHARING.into_iter().any(|part| self.has(part)) {
                self.requests(nodes);
            }
            if self.has(Part::Shapes) {
                self.shapes(nodes);
            }
            if self.has(Part::Bulk) {
                self.bulk(nodes);
            }
            if self.has(Part::Scale) {
                self.scale(nodes);
            }
            if self.has(Part::Conditions) {
                self.conditions(nodes);
            }
            if self.has(Part::Sizes) {
                self.size(nodes, 100);
                self.size(nodes, 64 << 10);
            }
            if self.has(Part::Cores) {
                self.cores(nodes);
            }
        }
        if self.has(Part::Maintenance) {
            self.maintenance();
        }
        if self.has(Part::Stalls) {
            self.stalls();
        }
        if self.has(Part::Large) {
            self.large();
        }
        if self.has(Part::Disk) {
            self.disk();
        }
        if self.has(Part::Faults) {
            self.faults();
        }
        if self.has(Part::Memory) {
            self.memory();
        }
        if self.has(Part::Idle) {
            self.flags.idle_nodes.iter().for_each(|&nodes| self.idle(nodes));
        }
        if self.has(Part::Hour) {
            self.hour();
        }
        if self.has(Part::Engines) { self.engines() } else { Ok(()) }
    }

    /// The work of the part `basic`, which the others vary.
    pub fn work(&self, operation: Operation) -> Work {
        Work {
            operation,
            span: self.flags.seconds,
            first_key: 0,
            keys: self.flags.keys,
            value_bytes: 1024,
            connections: 64,
            pipeline: 1,
            is_zipf: false,
            is_open: false,
            rate: self.moderate_rate(),
            event: None,
            shape: None,
            is_gocql: false,
        }
    }

    pub fn has(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    /// The contenders that can run as `nodes` servers: Redis has no quorums.
    fn contenders(&self, nodes: u32) -> Vec<Contender> {
        self.contenders.iter().filter(|side| nodes == 1 || side.protocol != Protocol::Resp).cloned().collect()
    }

    /// The binary of `--kula` in each protocol.
    fn ours(&self) -> impl Iterator<Item = Contender> {
        self.contenders.iter().filter(|side| side.name == super::OURS).cloned()
    }

    /// A table whose sides have the keys of `work`. `detail` ends its title.
    fn loaded(
        &self,
        detail: &str,
        columns: &'static [table::Column],
        sides: Vec<Contender>,
        nodes: u32,
        work: Work,
    ) -> Comparison<'_> {
        let title = format!("{} values of {} B{detail}", work.keys, work.value_bytes);
        let mut comparison = Comparison::start(self, &title, columns, sides, nodes);
        comparison.load(work);
        comparison
    }

    /// The rows of `work` with each wanted operation. `detail` ends their names.
    fn operations(&self, comparison: &mut Comparison, detail: &str, work: Work) {
        for &operation in &self.flags.operations {
            let closed = Work { operation, is_open: false, ..work };
            let work = if work.is_open { comparison.open_loop(closed) } else { closed };
            comparison.rows(&format!("{}{detail}", word(operation)), work);
        }
    }

    fn requests(&self, nodes: u32) {
        let basic = self.work(Operation::Mixed);
        let comparison = &mut self.loaded("", table::REQUESTS, self.contenders(nodes), nodes, basic);
        let mut rows = |part, detail, work| {
            if self.has(part) {
                self.operations(comparison, detail, work);
            }
        };
        rows(Part::Basic, "", basic);
        rows(Part::Zipf, ", zipf", Work { is_zipf: true, ..basic });
        rows(Part::Connections, ", 1 connection", Work { connections: 1, ..basic });
        rows(Part::Connections, ", 16 connections", Work { connections: 16, ..basic });
        rows(Part::Pipeline, ", 1 connection, pipeline 16", Work { connections: 1, pipeline: 16, ..basic });
        rows(Part::Pipeline, ", 16 connections, pipeline 16", Work { connections: 16, pipeline: 16, ..basic });
        rows(Part::Pipeline, ", pipeline 16", Work { pipeline: 16, ..basic });
        rows(Part::Open, ", open loop", Work { is_open: true, ..basic });
        if self.has(Part::Scans) {
            comparison.rows("scan of 50, 16 connections", Work { connections: 16, ..self.work(Operation::Scan) });
        }
    }

    /// A table whose `sides` serve the shapes, and the work of its rows.
    fn shaped(
        &self,
        detail: &str,
        columns: &'static [table::Column],
        sides: Vec<Contender>,
        nodes: u32,
    ) -> (Comparison<'_>, Work) {
        let title = format!(
            "{} keys of each shape, {} requests under way{detail}",
            self.flags.keys,
            under_way(nodes).iter().product::<u32>()
        );
        self.over_cql(&title, columns, sides, nodes)
    }

    /// As `shaped`, with a title of its own.
    fn over_cql(
        &self,
        title: &str,
        columns: &'static [table::Column],
        sides: Vec<Contender>,
        nodes: u32,
    ) -> (Comparison<'_>, Work) {
        let [connections, pipeline] = under_way(nodes);
        let work = Work { connections, pipeline, shape: Some("blob"), ..self.work(Operation::Put) };
        let limits = if nodes == 1 { Limits::all_cores() } else { Limits::default() };
        let sides = sides.into_iter().filter(|side| side.can_do(&work));
        let sides = sides.map(|side| Contender { limits: limits.clone(), ..side }).collect();
        (Comparison::start(self, title, columns, sides, nodes), work)
    }

    fn shapes(&self, nodes: u32) {
        let (mut comparison, work) = self.shaped("", table::REQUESTS, self.contenders.clone(), nodes);
        for (shape, put, get) in SHAPES {
            let work = Work { shape: Some(shape), ..work };
            comparison.fill(work);
            comparison.warm_rows(put, work);
            comparison.warm_rows(get, Work { operation: Operation::Get, ..work });
        }
    }

    fn bulk(&self, nodes: u32) {
        let title = "batches, large values and whole tables";
        let (mut comparison, work) = self.over_cql(title, table::REQUESTS, self.contenders.clone(), nodes);
        let of = |shape, keys, value_bytes, under_way: u32| {
            let pipeline = (under_way / work.connections).max(1);
            Work { shape: Some(shape), keys, value_bytes, pipeline, ..work }
        };
        let (batch, logged, text) =
            (of("batch", 5_000, 0, 32), of("logged", work.keys, 100, 64), of("text", 500, 64 << 10, 16));
        // Scans come first, because batches add to the table.
        comparison.fill(batch);
        let scan = Work { operation: Operation::Get, connections: 1, pipeline: 1, ..batch };
        comparison.warm_rows("scan of 100,000 rows", scan);
        comparison.warm_rows("filter of 100,000 rows", Work { shape: Some("filter"), ..scan });
        comparison.warm_rows("unlogged batch of 20 rows", batch);
        comparison.fill(logged);
        comparison.warm_rows("logged batch over three tables", logged);
        comparison.fill(text);
        comparison.warm_rows("64 KiB of text, put", text);
        comparison.warm_rows("64 KiB of text, get", Work { operation: Operation::Get, ..text });
    }

    fn large(&self) {
        let title = format!("{} texts of 1,000 B", self.flags.large_keys);
        let (mut comparison, work) = self.over_cql(&title, table::MEMORY, self.contenders.clone(), 1);
        let work = Work { shape: Some("text"), keys: self.flags.large_keys, value_bytes: 1_000, ..work };
        comparison.load_whole(work);
        // A longer turn has its share of flushes.
        let work = Work { span: work.span * 3, ..work };
        comparison.warm_rows("uniform gets", Work { operation: Operation::Get, ..work });
        comparison.rows("half gets, half overwrites", Work { operation: Operation::Mixed, ..work });
    }

    fn scale(&self, nodes: u32) {
        let (mut comparison, work) = self.shaped(": ten times as many", table::REQUESTS, self.ours().collect(), nodes);
        for (shape, put, get) in SHAPES {
            let [few, many] = [work.keys, work.keys * 10].map(|keys| {
                let work = Work { shape: Some(shape), keys, ..work };
                comparison.fill(work);
                // Gets come first, because appends add to the data.
                [Operation::Get, Operation::Put]
                    .map(|operation| comparison.measure(Work { operation, ..work }, self.flags.rounds))
            });
            comparison.rows_beside(put, &many[1], "a tenth", &few[1]);
            comparison.rows_beside(get, &many[0], "a tenth", &few[0]);
        }
    }

    fn disk(&self) {
        let (mut comparison, work) = self.shaped(": one flush", table::ROW_BYTES, self.contenders.clone(), 1);
        for (shape, name) in [("row", "10 columns"), ("wide", "15 columns"), ("series", "series")] {
            comparison.row_bytes(name, Work { shape: Some(shape), ..work });
        }
    }

    fn conditions(&self, nodes: u32) {
        let work = Work { value_bytes: 100, ..self.work(Operation::Conditional) };
        let sides = self.contenders.iter().filter(|side| side.can_do(&work)).cloned().collect();
        let comparison = &mut self.loaded(", conditions", table::REQUESTS, sides, nodes, work);
        let conditional = comparison.warm_rows("conditional", work);
        let puts = comparison.measure(Work { operation: Operation::Put, ..work }, self.flags.rounds);
        comparison.rows_beside("conditional", &conditional, "put", &puts);
        comparison.warm_rows("serial", Work { operation: Operation::Serial, ..work });
        let alone = comparison.rows("one row, 1 connection", Work { keys: 1, connections: 1, ..work });
        let contended = comparison.rows("one row", Work { keys: 1, ..work });
        comparison.rows_beside("one row", &contended, "1 connection", &alone);
    }

    fn size(&self, nodes: u32, value_bytes: u64) {
        let basic = self.work(Operation::Mixed);
        // Large values get fewer keys, so that the data still fits memory.
        let keys = (basic.keys * basic.value_bytes / value_bytes).clamp(KEYS_MIN, basic.keys);
        let work = Work { keys, value_bytes, ..basic };
        self.operations(&mut self.loaded("", table::REQUESTS, self.contenders(nodes), nodes, work), "", work);
    }

    fn cores(&self, nodes: u32) {
        let allowed = allowed_cpus();
        let Some(two) = allowed.get(..2) else { return println!("\nThe part cores is skipped: it needs two cores.") };
        let on = |cpus: &[u32]| Limits { cpus: Some(commas(cpus)), ..Limits::default() };
        let pair = |kula: Contender| {
            let one = Contender { name: "one core", is_peer: true, limits: on(&two[..1]), ..kula.clone() };
            [Contender { name: "two cores", limits: on(two), ..kula }, one]
        };
        let (sides, work) = (self.ours().flat_map(pair).collect(), self.work(Operation::Mixed));
        self.operations(&mut self.loaded(": two cores beside one", table::REQUESTS, sides, nodes, work), "", work);
    }

    fn faults(&self) {
        let work = self.work(Operation::Mixed);
        let mut comparison = self.loaded(": faults, mixed, open loop", table::REQUESTS, self.contenders(3), 3, work);
        let work = Work { span: work.span * 4, ..comparison.open_loop(Work { event: Some(Event::Nothing), ..work }) };
        let healthy = comparison.rows("healthy", work);
        let mut rows = |name, event| {
            let measured = comparison.rows(name, Work { event: Some(event), ..work });
            comparison.rows_beside(name, &measured, "healthy", &healthy);
        };
        rows("repair", Event::Repair);
        rows("a node stopped and resumed", Event::Stop);
        rows("a node killed and started", Event::Kill);
    }

    fn memory(&self) {
        let mebibytes = self.flags.memory_mebibytes.unwrap_or(2_048);
        if let Err(error) = self.cgroup("probe", mebibytes) {
            return println!("\nThe part memory is skipped: {error:#}; see --cgroup.");
        }
        let limits = Limits { mebibytes: Some(mebibytes), ..Limits::default() };
        // Redis cannot hold more than its memory.
        let on_disk = self.contenders.iter().filter(|side| side.protocol != Protocol::Resp);
        let limited = on_disk.map(|side| Contender { limits: limits.clone(), ..side.clone() });
        let sides = limited.chain(self.ours().map(|kula| Contender { name: "no limit", is_peer: true, ..kula }));
        let basic = self.work(Operation::Get);
        let work = Work { keys: 3 * (u64::from(mebibytes) << 20) / basic.value_bytes, ..basic };
        let detail = format!(" in {mebibytes} MiB of memory");
        let mut comparison = self.loaded(&detail, table::MEMORY, sides.collect(), 1, work);
        self.operations(&mut comparison, "", work);
        comparison.rows("get, zipf", Work { is_zipf: true, ..work });
    }

    fn idle(&self, nodes: u32) {
        let mut sides = self.contenders(nodes);
        // One protocol of Kula is enough, and no machine has room for dozens of Cassandra's heaps.
        sides.retain(
            |side| if side.is_kula() { Some(&side.protocol) == self.flags.protocols.first() } else { nodes <= 3 },
        );
        let mut comparison = Comparison::start(self, "idle", table::IDLE, sides, nodes);
        let work = Work { span: self.flags.seconds * 4, ..self.work(Operation::Idle) };
        // Gossip and repair are busy after a start.
        std::thread::sleep(work.span);
        comparison.rows("idle", work);
    }

    fn hour(&self) {
        let work = self.work(Operation::Mixed);
        let mut comparison = self.loaded(": mixed, open loop", table::GROWTH, self.ours().take(1).collect(), 3, work);
        let work = Work { span: self.flags.hour / HOUR_INTERVALS, ..comparison.open_loop(work) };
        let mut first = Vec::new();
        for interval in 1..=HOUR_INTERVALS {
            let measured = comparison.measure(work, 1);
            let name = format!("until {:.0} s", (work.span * interval).as_secs_f64());
            comparison.rows_beside(&name, &measured, "first interval", &first);
            if interval == 1 {
                first = measured;
            }
        }
    }

    fn engines(&self) -> anyhow::Result<()> {
        println!("\n### The storage engine\n\nIn these tables a ratio above 1 means that Kula is better.\n");
        let has_rocksdb = self.flags.rocksdb || std::env::var_os("ROCKSDB_LIB_DIR").is_some();
        if !has_rocksdb {
            println!("RocksDB is skipped: neither --rocksdb nor ROCKSDB_LIB_DIR is given.\n");
        }
        let arguments = [
            format!("--engines=kula,fjall{}", if has_rocksdb { ",rocksdb" } else { "" }),
            format!("--rounds={}", self.flags.rounds),
            format!("--seconds={}", self.flags.seconds.as_secs().max(1)),
            format!("--directory={}", self.directory.path.display()),
        ];
        crate::bench::storage(self.root, &arguments)
    }
}
