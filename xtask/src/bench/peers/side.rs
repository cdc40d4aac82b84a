//! One side of a comparison: the running servers of a store, and the turns of the generator at them.

use super::{
    Run, commas,
    process::{Process, Scratch, command},
    store::{Limits, Protocol, Store},
    word,
};
use crate::{figures::said, tidy::read};
use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};
use std::{
    fs::File,
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

/// The longest wait for servers: three of Cassandra need about a minute on two cores.
const READY_MAX: Duration = Duration::from_secs(240);
const SCHEMA_MAX: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A flush has ended once the SSTables keep their size for this long.
const FLUSH_WITHIN: Duration = Duration::from_secs(2);
/// Keys of the warm-up, which comes before the load.
const WARM_UP_KEYS: u64 = 1_000;
/// The warm-up of compiled servers; `--warm-up` is for Java.
const WARM_UP_COMPILED: Duration = Duration::from_millis(600);
/// A server is warm once this many turns in a row need more than this share of its least CPU for a request.
const LEVEL_TURNS: u32 = 4;
const LEVEL_SHARE: f64 = 0.95;
/// Share of a turn's CPU that a warm server may use after the last answer. A compiler with a backlog goes on, and keeps the turns equally dear.
const LEVEL_AFTER_MAX: f64 = 0.1;
/// Nice value of Java's compilers during a warm-up. At 0 they share the cores with hundreds of busy threads, and lag for many minutes.
const WARMING_NICE: i8 = -12;
/// The longest that a turn of a load may take.
const LOAD_MAX: Duration = Duration::from_secs(3_600);

/// An operation of `kula bench load`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Operation {
    Put,
    Get,
    Mixed,
    #[value(skip)]
    Create,
    #[value(skip)]
    Load,
    #[value(skip)]
    Scan,
    #[value(skip)]
    Conditional,
    #[value(skip)]
    Serial,
    #[value(skip)]
    Idle,
}

/// The fate of the last node during a turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Nothing,
    /// `kula repair`, from a quarter of the turn on.
    Repair,
    /// SIGSTOP after a quarter of the turn, SIGCONT after half of it.
    Stop,
    /// SIGKILL after a quarter of the turn, a new start after half of it.
    Kill,
}

/// The work of one turn.
#[derive(Clone, Copy)]
pub struct Work {
    pub operation: Operation,
    pub span: Duration,
    pub first_key: u64,
    pub keys: u64,
    pub value_bytes: u64,
    pub connections: u32,
    pub pipeline: u32,
    pub is_zipf: bool,
    /// Open loop at half of [`Side::peak`], or at `--rate`.
    pub is_open: bool,
    /// Requests a second of an open loop through gocql.
    pub rate: u32,
    /// With an event the last node gets no connections, and its process is not counted.
    pub event: Option<Event>,
    /// `--shape` of the generator.
    pub shape: Option<&'static str>,
    /// Whether the generator is `bench/gocql`, whose open loops have the same rate for all sides.
    pub is_gocql: bool,
}

/// A side before it is started.
#[derive(Clone)]
pub struct Contender {
    pub name: &'static str,
    /// Whether its figures are the denominators of ratios.
    pub is_peer: bool,
    pub store: Store,
    pub protocol: Protocol,
    pub limits: Limits,
}

impl Contender {
    pub fn label(&self) -> String {
        match self.store {
            Store::Kula { .. } => format!("{} ({})", self.name, word(self.protocol)),
            Store::Redis { .. } | Store::Cassandra { .. } => self.name.into(),
        }
    }

    pub fn is_kula(&self) -> bool {
        matches!(self.store, Store::Kula { .. })
    }

    pub fn is_cassandra(&self) -> bool {
        matches!(self.store, Store::Cassandra { .. })
    }

    pub fn can_do(&self, work: &Work) -> bool {
        (work.pipeline == 1 || self.protocol != Protocol::Http)
            && (!matches!(work.operation, Operation::Scan | Operation::Conditional | Operation::Serial)
                || self.protocol == Protocol::Cql)
            && (work.shape.is_none() || self.protocol == Protocol::Cql)
            && (work.event != Some(Event::Repair) || self.is_kula())
    }

    /// Whether `other` is a peer in the same protocol, or in one that Kula does not have.
    pub fn is_compared_with(&self, other: &Contender) -> bool {
        other.is_peer && (other.protocol == self.protocol || other.protocol == Protocol::Resp)
    }
}

pub struct Server {
    pub address: Ipv4Addr,
    command: Command,
    pub process: Process,
    pub log: PathBuf,
}

impl Server {
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.process = Process::start(&mut self.command)?;
        Ok(())
    }
}

/// Invariant: `servers` is not empty, and is dropped before its cgroups and its directory.
pub struct Side<'a> {
    pub contender: Contender,
    /// Operations a second in a closed loop, set before an open one.
    pub peak: f64,
    run: &'a Run<'a>,
    pub servers: Vec<Server>,
    cgroups: Vec<Scratch>,
    pub directory: Scratch,
}

impl<'a> Side<'a> {
    /// Starts `nodes` empty servers and waits for them. Sides that run at the same time differ in `number`.
    pub fn start(run: &'a Run<'a>, contender: Contender, number: u32, nodes: u32) -> anyhow::Result<Self> {
        let first = run.flags.kula.base.to_bits().wrapping_add(number << 8);
        let addresses: Vec<_> = (1..=nodes).map(|node| Ipv4Addr::from_bits(first.wrapping_add(node))).collect();
        let directory = Scratch::directory(run.directory.path.join(number.to_string()))?;
        let mut side = Side { contender, peak: 0.0, run, servers: Vec::new(), cgroups: Vec::new(), directory };
        for &address in &addresses {
            let server = side.start_server(&addresses, address)?;
            side.servers.push(server);
        }
        side.wait_until_ready()?;
        Ok(side)
    }

    /// Starts a further server, which gets no connections and whose process is not counted.
    pub fn start_newcomer(&mut self) -> anyhow::Result<Server> {
        let seeds: Vec<_> = self.servers.iter().map(|server| server.address).collect();
        let address = Ipv4Addr::from_bits(self.last()?.address.to_bits() + 1);
        self.start_server(&seeds, address)
    }

    fn start_server(&mut self, seeds: &[Ipv4Addr], address: Ipv4Addr) -> anyhow::Result<Server> {
        let Contender { store, protocol, limits, .. } = &self.contender;
        ensure!(address.is_loopback(), "--base is a loopback address");
        // The load must not reach somebody else's server.
        let port = protocol.port();
        ensure!(TcpStream::connect((address, port)).is_err(), "{address}:{port} is in use; try another --base");
        let directory = self.directory.path.join(address.to_string());
        std::fs::create_dir(&directory)?;
        self.cgroups.extend(limits.mebibytes.map(|limit| self.run.cgroup(&address.to_string(), limit)).transpose()?);
        let mut command = command(store.program(), limits.cpus.as_deref(), self.cgroups.last());
        command.args(store.configure(&directory, seeds, address, limits)?).current_dir(&directory);
        let log = directory.join("log");
        let file = File::create(&log)?;
        let process = Process::start(command.stdout(file.try_clone()?).stderr(file))?;
        Ok(Server { address, command, process, log })
    }

    pub fn last(&mut self) -> anyhow::Result<&mut Server> {
        self.servers.last_mut().context("a side has servers")
    }

    pub fn pause(&mut self) -> anyhow::Result<()> {
        self.servers.iter_mut().try_for_each(|server| server.process.signal("STOP"))
    }

    /// Continues the servers, and waits for the links that a long pause has cut.
    pub fn resume(&mut self) -> anyhow::Result<()> {
        self.servers.iter_mut().try_for_each(|server| server.process.signal("CONT"))?;
        self.wait_until_ready()
    }

    /// Runs puts and gets that are not measured.
    pub fn warm_up(&mut self, work: Work) -> anyhow::Result<()> {
        let span = match self.contender.store {
            Store::Cassandra { .. } => self.run.flags.warm_up,
            Store::Kula { .. } | Store::Redis { .. } => self.run.flags.warm_up.min(WARM_UP_COMPILED),
        };
        let work = Work { span: span / 2, keys: work.keys.min(WARM_UP_KEYS), is_open: false, event: None, ..work };
        for operation in [Operation::Load, Operation::Put, Operation::Get] {
            self.warming_turn(Work { operation, ..work })?;
        }
        Ok(())
    }

    fn warming_turn(&mut self, work: Work) -> anyhow::Result<Value> {
        self.servers.iter().for_each(|server| server.process.renice_compilers(WARMING_NICE));
        let turn = self.turn(work, 0);
        self.servers.iter().for_each(|server| server.process.renice_compilers(0));
        turn
    }

    /// Repeats `work` until Java has compiled it. Returns false if `--level-max` has passed before.
    pub fn level_off(&mut self, work: Work) -> anyhow::Result<bool> {
        let (began, mut least, mut level_turns) = (Instant::now(), f64::INFINITY, 0);
        while level_turns < LEVEL_TURNS && self.contender.is_cassandra() {
            if began.elapsed() > self.run.flags.level_max {
                return Ok(false);
            }
            let turn = self.warming_turn(work)?;
            let [cpu, after] = ["node_cpu_us", "cpu_share_after"].map(|key| turn[key].as_f64().unwrap_or(f64::NAN));
            (least, level_turns) =
                if cpu < LEVEL_SHARE * least || after > LEVEL_AFTER_MAX { (cpu, 0) } else { (least, level_turns + 1) };
        }
        Ok(true)
    }

    /// A turn that is not measured, repeated while a new table has not reached all servers.
    pub fn patient_turn(&mut self, work: Work) -> anyhow::Result<()> {
        let began = Instant::now();
        while let Err(error) = self.turn(work, 0) {
            self.check_running()?;
            ensure!(began.elapsed() < SCHEMA_MAX, "{error:#}");
            sleep(LOOK_EVERY);
        }
        Ok(())
    }

    /// The bytes by which a load of `work` and one flush enlarge the SSTables of the first server.
    pub fn flushed_bytes(&mut self, work: Work) -> anyhow::Result<u64> {
        let before = self.sstable_bytes()?;
        for operation in [Operation::Create, Operation::Load] {
            self.patient_turn(Work { operation, ..work })?;
        }
        let address = self.servers[0].address;
        if self.contender.is_kula() {
            kula(self.contender.store.program(), address, "flush")?;
        } else {
            // Without JMX, only a table's flush period makes Cassandra flush.
            let alter =
                |table| format!("ALTER TABLE IF EXISTS kula_load.{table} WITH memtable_flush_period_in_ms = 1000;");
            let statements = ["users", "orders", "readings"].map(alter).concat();
            let mut cql = command(&self.run.generator, None, None);
            Process::piped(cql.args(["cql", &address.to_string(), "-e", &statements]))?.output()?;
        }
        let (began, mut last) = (Instant::now(), before);
        loop {
            sleep(FLUSH_WITHIN);
            let bytes = self.sstable_bytes()?;
            if bytes > before && bytes == std::mem::replace(&mut last, bytes) {
                return Ok(bytes - before);
            }
            ensure!(began.elapsed() < SCHEMA_MAX, "the flush does not end");
        }
    }

    /// All components of the SSTables, without those of Cassandra's system tables.
    fn sstable_bytes(&self) -> anyhow::Result<u64> {
        let find =
            [".", "-name", "*.db", "-not", "-path", "*/system*", "-not", "-path", "*caches/*", "-printf", "%s\\n"];
        let sizes = said(&self.directory.path, "find", &find).unwrap_or_default();
        sizes.lines().map(|size| Ok(size.parse::<u64>()?)).sum()
    }

    /// Runs the generator once. Returns its JSON with the further keys that the columns of a table name.
    pub fn turn(&mut self, work: Work, seed: u64) -> anyhow::Result<Value> {
        let reads_before = self.run.device_reads();
        let generator = Process::piped(&mut self.generator(work, seed))?;
        if let Some(event) = work.event {
            self.cause(event, work.span / 4)?;
        }
        let printed = generator.output();
        self.check_running()?;
        let mut figures: Value = serde_json::from_str(&printed?).context("the generator printed no JSON")?;
        let number = |key: &str| figures[key].as_f64().unwrap_or(f64::NAN);
        let nodes = self.servers.len() as f64;
        let reads = self.run.device_reads().zip(reads_before).map(|(after, before)| after - before);
        let cpu_seconds = number("node_cpu_us") * number("operations").max(1.0) / 1e6;
        let further = [
            ("device_reads", json!(reads.map(|reads| reads / number("operations")))),
            ("cpu_percent_each", json!(100.0 * cpu_seconds / number("wall_s") / nodes)),
            ("resident_bytes_each", json!(number("node_resident_bytes") / nodes)),
            ("disk_bytes", json!(self.disk_bytes())),
            ("open_files", json!(self.proc_entries("fd"))),
            ("threads", json!(self.proc_entries("task"))),
        ];
        further.into_iter().for_each(|(key, figure)| figures[key] = figure);
        if work.event.is_some() {
            self.wait_until_ready()?;
        }
        if work.event == Some(Event::Kill) {
            self.warm_up(work)?;
        }
        Ok(figures)
    }

    pub fn generator(&self, work: Work, seed: u64) -> Command {
        let Contender { protocol, limits, .. } = &self.contender;
        let Work { operation, first_key, keys, value_bytes, connections, pipeline, .. } = work;
        let servers = &self.servers[..self.servers.len() - usize::from(work.event.is_some())];
        let nodes = commas(servers.iter().map(|server| format!("{}:{}", server.address, protocol.port())));
        let pids = commas(servers.iter().map(|server| server.process.0.id()));
        let span = if operation == Operation::Load { LOAD_MAX } else { work.span }.as_millis();
        let is_work = !matches!(operation, Operation::Idle | Operation::Create);
        let settle = if is_work { self.run.flags.settle.as_millis() } else { 0 };
        let flags = format!(
            "--nodes={nodes} --pids={pids} --span={span}ms --settle={settle}ms --seed={seed} --first-key={first_key} \
             --keys={keys} --value-bytes={value_bytes} --connections={connections} --pipeline={pipeline}"
        );
        let (program, words, rate) = if work.is_gocql {
            (&self.run.gocql, Vec::new(), f64::from(work.rate))
        } else {
            let rate = self.run.flags.rate.map_or(self.peak / 2.0, f64::from);
            (&self.run.generator, vec!["bench".into(), "load".into(), word(protocol)], rate)
        };
        let mut generator = command(program, limits.cpus.as_deref(), None);
        generator.args(words).arg(word(operation)).args(flags.split(' '));
        generator.args(work.is_zipf.then_some("--zipf")).args(work.shape.map(|shape| format!("--shape={shape}")));
        generator.args(work.is_open.then(|| format!("--rate={rate:.0}")));
        generator.args(
            (work.is_gocql && limits.mebibytes.is_some() && self.run.flags.system_calls).then_some("--system-calls"),
        );
        generator
    }

    fn cause(&mut self, event: Event, quarter: Duration) -> anyhow::Result<()> {
        sleep(quarter);
        let last = self.servers.last_mut().context("a side has servers")?;
        match event {
            Event::Nothing => {}
            Event::Repair => kula(self.contender.store.program(), last.address, "repair")?,
            Event::Stop => {
                last.process.signal("STOP")?;
                sleep(quarter);
                last.process.signal("CONT")?;
            }
            Event::Kill => {
                last.process.kill();
                sleep(quarter);
                last.restart()?;
            }
        }
        Ok(())
    }

    pub fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        while let Err(error) = self.check_ready() {
            self.check_running()?;
            ensure!(began.elapsed() < READY_MAX, "not ready after {READY_MAX:?}: {error:#}");
            sleep(LOOK_EVERY.max(began.elapsed() / 20));
        }
        Ok(())
    }

    /// Succeeds if all servers listen, see each other and have the table.
    fn check_ready(&self) -> anyhow::Result<()> {
        for server in &self.servers {
            TcpStream::connect((server.address, self.contender.protocol.port()))?;
        }
        if let Store::Kula { binary, .. } = &self.contender.store {
            // A status asks all nodes, so three of a large cluster are enough.
            self.servers.iter().take(3).try_for_each(|server| kula(binary, server.address, "status"))?;
        }
        Process::piped(&mut self.generator(self.run.work(Operation::Create), 0))?.output().map(drop)
    }

    fn check_running(&mut self) -> anyhow::Result<()> {
        for server in &mut self.servers {
            if let Some(status) = server.process.0.try_wait()? {
                let log = read(&server.log).unwrap_or_default();
                log.lines().skip(log.lines().count().saturating_sub(20)).for_each(|line| eprintln!("  {line}"));
                bail!("the server at {} ended with {status}", server.address);
            }
        }
        Ok(())
    }

    fn disk_bytes(&self) -> Option<u64> {
        said(&self.directory.path, "du", &["-s", "-B1"])?.split_whitespace().next()?.parse().ok()
    }

    /// The entries of `/proc/PID/FOLDER` of all servers.
    fn proc_entries(&self, folder: &str) -> usize {
        let entries = |server: &Server| std::fs::read_dir(format!("/proc/{}/{folder}", server.process.0.id()));
        self.servers.iter().flat_map(entries).flatten().count()
    }
}

/// Runs `kula SUBCOMMAND` against a node.
fn kula(binary: &Path, node: Ipv4Addr, subcommand: &str) -> anyhow::Result<()> {
    let at = format!("--at=http://{node}:{}", Protocol::Http.port());
    Process::piped(command(binary, None, None).args([subcommand, &at]))?.output().map(drop)
}
