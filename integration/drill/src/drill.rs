//! The state of one seed: the real cluster and store beside their model, and the story so far.

use crate::{
    archive::Archive,
    consumer::Consumer,
    dice::Dice,
    draw::layout::{Fleet, Layout},
    failure::{Failure, Outcome, wrong},
    model::{
        keyspace::{Keyspace, Table},
        ring::Replication,
        sources::{Backup, Snapshot},
    },
    world::{
        cluster::Cluster,
        command::{Ended, Running},
        node::{Moved, Node},
        sandbox::Sandbox,
        store::Store,
    },
};
use kula_cql_protocol::protocol::Consistency;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::Write,
    time::{SystemTime, UNIX_EPOCH},
};

pub const MOVED_BYTES: &str = "moved bytes";
pub const WHOLE_BYTES: &str = "moved bytes in whole SSTables";

/// The record of a seed's actions, which outlives the seed's processes.
pub struct Record {
    pub story: Vec<String>,
    pub tally: BTreeMap<&'static str, u64>,
    /// A copy of the story, for a look at a seed that still runs.
    file: File,
}

impl Record {
    pub fn new(sandbox: &Sandbox) -> Record {
        Record {
            story: Vec::new(),
            tally: BTreeMap::new(),
            file: File::create(sandbox.directory.join("story")).unwrap(),
        }
    }

    /// Each line has the time of day in UTC, as the nodes' logs do.
    pub fn tell(&mut self, line: &str) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let (seconds, millis) = (now.as_secs(), now.subsec_millis());
        self.story.push(format!(
            "{:02}:{:02}:{:02}.{millis:03} {line}",
            seconds / 3_600 % 24,
            seconds / 60 % 60,
            seconds % 60
        ));
        writeln!(self.file, "{}", self.story.last().unwrap()).unwrap();
    }
}

pub struct Drill<'a> {
    pub dice: Dice,
    pub sandbox: &'a Sandbox,
    pub record: &'a mut Record,
    pub cluster: Cluster,
    /// The story's fleet; `None` in the story of a small cluster.
    pub fleet: Option<Fleet>,
    pub store: Store,
    /// Whether the clusters of this seed run seal rounds.
    pub is_sealed: bool,
    /// Position among the running nodes of the one that takes this step's requests. One coordinator keeps the
    /// timestamps of a step's writes in their order.
    pub coordinator: usize,
    /// The last number that was given to a write, a definition or a name.
    pub serial: u64,
    pub keyspace: Option<Keyspace>,
    /// The snapshots of this cluster's dropped and truncated tables, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The backups in the store, oldest first.
    pub backups: Vec<Backup>,
    /// The backups that lie in this cluster's past.
    pub history: BTreeSet<String>,
    /// Whether every replica of this cluster has had every write.
    pub is_even: bool,
    /// Whether the story has ended early, because no cluster with known rows is left.
    pub is_over: bool,
    pub consumers: Vec<Consumer>,
    /// The archive and its followers; None in a seed without restores to a time.
    pub archive: Option<Archive>,
    /// Whether every table of the story's keyspace is audited.
    pub is_audited: bool,
}

impl<'a> Drill<'a> {
    pub fn start_cluster(
        dice: Dice,
        sandbox: &'a Sandbox,
        record: &'a mut Record,
        layout: &Layout,
        is_sealed: bool,
    ) -> Outcome<Self> {
        record.tell(&format!("a cluster of {layout}, {} seal rounds", if is_sealed { "with" } else { "without" }));
        Ok(Drill::new(dice, sandbox, record, Cluster::start(sandbox, 0, layout, is_sealed)?, is_sealed))
    }

    pub fn new(dice: Dice, sandbox: &'a Sandbox, record: &'a mut Record, cluster: Cluster, is_sealed: bool) -> Self {
        Drill {
            dice,
            sandbox,
            record,
            cluster,
            fleet: None,
            store: Store::new(sandbox.directory.join("store")),
            is_sealed,
            coordinator: 0,
            serial: 0,
            keyspace: None,
            snapshots: Vec::new(),
            backups: Vec::new(),
            history: BTreeSet::new(),
            is_even: true,
            is_over: false,
            consumers: Vec::new(),
            archive: None,
            is_audited: false,
        }
    }

    /// Kills all nodes, and starts an empty cluster with up to `size` nodes in its first data centre.
    pub fn lose_cluster(&mut self, size: usize) -> Outcome {
        let layout = self.fleet.as_ref().map_or(Layout::one_rack(size), |fleet| fleet.layout.successor(size));
        self.tell(format!("the cluster is lost, and a new one of {layout} starts"));
        self.cluster.nodes.clear();
        self.note_moment();
        self.cluster = Cluster::start(self.sandbox, self.cluster.number + 1, &layout, self.is_sealed)?;
        Ok(())
    }

    pub fn tell(&mut self, line: impl Into<String>) {
        self.record.tell(&line.into());
    }

    pub fn count(&mut self, what: &'static str) {
        self.count_if(true, what);
    }

    pub fn count_if(&mut self, has_happened: bool, what: &'static str) {
        *self.record.tally.entry(what).or_default() += u64::from(has_happened);
    }

    /// Counts the bytes of the transfers and healings since the last call.
    pub fn count_moved(&mut self) {
        for Moved { all, whole } in self.cluster.up().map(Node::take_moved) {
            *self.record.tally.entry(MOVED_BYTES).or_default() += all;
            *self.record.tally.entry(WHOLE_BYTES).or_default() += whole;
        }
    }

    pub fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub fn fresh_name(&mut self, prefix: &str) -> String {
        format!("{prefix}{}", self.next_serial())
    }

    pub fn node(&self) -> &Node {
        self.cluster.up().cycle().nth(self.coordinator).unwrap()
    }

    /// Whether the keyspace exists, and takes writes and changes of its schema.
    pub fn serves(&self) -> bool {
        self.keyspace.is_some() && self.could_serve()
    }

    /// Whether the keyspace would serve if it existed.
    pub fn could_serve(&self) -> bool {
        self.cluster.ring().serves(self.replication(), &self.cluster.down())
    }

    /// The keyspace's replication, or the one with which it would be created during an outage.
    pub fn replication(&self) -> Replication {
        let planned = self.fleet.as_ref().map_or(Replication::Simple(3), |fleet| fleet.replication);
        self.keyspace.as_ref().map_or(planned, |keyspace| keyspace.replication)
    }

    pub fn is_never_whole(&self) -> bool {
        self.fleet.as_ref().is_some_and(|fleet| fleet.is_never_whole)
    }

    pub fn has_tables(&self) -> bool {
        self.serves() && self.table_names().next().is_some()
    }

    pub fn table_names(&self) -> impl Iterator<Item = String> + use<> {
        Vec::from_iter(self.keyspace.iter().flat_map(|keyspace| keyspace.tables.keys().cloned())).into_iter()
    }

    pub fn any_table(&mut self) -> String {
        self.dice.any(self.table_names()).unwrap()
    }

    pub fn table(&self, name: &str) -> Option<&Table> {
        self.keyspace.as_ref()?.tables.get(name)
    }

    pub fn keyspace_mut(&mut self) -> &mut Keyspace {
        self.keyspace.as_mut().unwrap()
    }

    pub fn table_mut(&mut self, name: &str) -> &mut Table {
        self.keyspace_mut().tables.get_mut(name).unwrap()
    }

    /// `ALL` where it can be had, so that the model knows which replicas have a write.
    pub fn level(&self) -> Consistency {
        if self.cluster.is_whole() { Consistency::All } else { Consistency::Quorum }
    }

    /// Runs a statement that must succeed.
    pub fn execute(&mut self, statement: &str) -> Outcome<Vec<Vec<String>>> {
        self.note_history();
        self.tell(format!("{}> {statement}", self.node().name));
        self.node().query(statement, self.level()).map_err(|error| Failure::Stuck(format!("{statement}: {error}")))
    }

    /// Starts `kula` with the words of a line, in which `STORE` stands for the store's URL.
    pub fn start(&mut self, line: &str) -> Running {
        self.note_history();
        self.tell(format!("{}$ kula {}", self.node().name, Vec::from_iter(line.split_whitespace()).join(" ")));
        Running::start(self.sandbox, self.record.story.len(), &self.node().url(), line)
    }

    /// Adds a command's exit code to the story.
    pub fn tell_end(&mut self, ended: Ended) -> Ended {
        let code = ended.code.map_or("killed".into(), |code| format!("exit {code}"));
        *self.record.story.last_mut().unwrap() += &format!("  -> {code}");
        ended
    }

    pub fn run(&mut self, line: &str) -> Outcome<Ended> {
        self.start(line).finish().map(|ended| self.tell_end(ended))
    }

    pub fn succeed(&mut self, line: &str) -> Outcome<Ended> {
        let ended = self.run(line)?;
        if ended.is(0) { Ok(ended) } else { wrong(format!("the command must succeed, and ended with {ended}")) }
    }
}
