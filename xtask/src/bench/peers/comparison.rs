//! One table: its sides take turns at each work. A side that fails is named and leaves.

use super::{
    Run,
    side::{Contender, Operation, Side, Work},
    table::{self, Column, Series},
};

pub struct Comparison<'a> {
    run: &'a Run<'a>,
    columns: &'static [Column],
    sides: Vec<Side<'a>>,
    /// The seed of the last round. Each round has a new one, or its gets would find the keys of the last in a cache.
    seed: u64,
    /// Whether a side's processes are stopped outside its own turns.
    pauses: bool,
}

/// The figures of one side at one work.
pub struct Measured {
    pub contender: Contender,
    pub series: Series,
}

impl Measured {
    pub fn new(contender: Contender) -> Self {
        Measured { series: Series { label: contender.label(), turns: Vec::new() }, contender }
    }
}

impl<'a> Comparison<'a> {
    /// Prints the table's head, and starts `nodes` servers of each contender.
    pub fn start(
        run: &'a Run<'a>,
        title: &str,
        columns: &'static [Column],
        contenders: Vec<Contender>,
        nodes: u32,
    ) -> Self {
        Comparison { run, columns, sides: Vec::new(), seed: 0, pauses: false }.with_sides(title, contenders, nodes)
    }

    /// As `start`, but only one side runs at a time.
    pub fn start_paused(
        run: &'a Run<'a>,
        title: &str,
        columns: &'static [Column],
        contenders: Vec<Contender>,
        nodes: u32,
    ) -> Self {
        Comparison { run, columns, sides: Vec::new(), seed: 0, pauses: true }.with_sides(title, contenders, nodes)
    }

    fn with_sides(mut self, title: &str, contenders: Vec<Contender>, nodes: u32) -> Self {
        let size = if nodes == 1 { "One node".into() } else { format!("{nodes} nodes") };
        println!("{}", table::head(&format!("{size}, {title}"), self.columns));
        for (number, contender) in (1..).zip(contenders) {
            let label = contender.label();
            let started = Side::start(self.run, contender, number, nodes)
                .and_then(|mut side| if self.pauses { side.pause().map(|()| side) } else { Ok(side) });
            self.sides.extend(started.map_err(|error| self.run.fail(&label, &error)).ok());
        }
        self
    }

    /// Creates the table of `work`, and warms up on it.
    pub fn warm_up(&mut self, work: Work) {
        self.at_each(|side| {
            side.patient_turn(Work { operation: Operation::Create, ..work })?;
            side.warm_up(work)
        });
    }

    /// Warms up, and writes all keys of `work`: a share of them in each round.
    pub fn load(&mut self, work: Work) {
        self.at_each(|side| side.warm_up(work));
        self.rows("load", Work { operation: Operation::Load, ..work });
    }

    /// Warms up on a few keys, and writes all keys of `work` in one turn, whose figures include all their compaction.
    pub fn load_whole(&mut self, work: Work) {
        let few = Work { keys: super::parts::KEYS_MIN, ..work };
        self.fill(few);
        let name = self.level_off("load", few);
        let all = self.measure(Work { operation: Operation::Load, ..work }, 1);
        self.print(&name, &all);
    }

    /// Creates the table of `work`, and writes each of its keys. Neither is measured.
    pub fn fill(&mut self, work: Work) {
        for operation in [Operation::Create, Operation::Load] {
            self.at_each(|side| side.patient_turn(Work { operation, ..work }));
        }
    }

    /// Finds the peak of each side, and returns `work` as an open loop at half of it.
    pub fn open_loop(&mut self, work: Work) -> Work {
        self.at_each(|side| {
            side.peak = side.turn(work, 0)?["per_second"].as_f64().unwrap_or_default();
            Ok(())
        });
        Work { is_open: true, ..work }
    }

    /// As `rows`, once each side's CPU for a request is level.
    pub fn warm_rows(&mut self, name: &str, work: Work) -> Vec<Measured> {
        let name = self.level_off(name, work);
        self.rows(&name, work)
    }

    /// Returns the `name` of the row, with a remark if a side was still getting cheaper.
    fn level_off(&mut self, name: &str, work: Work) -> String {
        let mut are_level = true;
        self.at_each(|side| side.level_off(work).map(|is_level| are_level &= is_level));
        if are_level { name.into() } else { format!("{name} (Cassandra not level)") }
    }

    /// Measures `work` and prints a row for each pair of sides.
    pub fn rows(&mut self, name: &str, work: Work) -> Vec<Measured> {
        let all = self.measure(work, self.run.flags.rounds);
        self.print(name, &all);
        all
    }

    /// Writes and flushes each key of `work`, and prints by how much a row has enlarged the SSTables.
    pub fn row_bytes(&mut self, name: &str, work: Work) {
        let mut all = Vec::new();
        self.at_each(|side| {
            let turns = vec![serde_json::json!({ "row_bytes": side.flushed_bytes(work)? as f64 / work.keys as f64 })];
            let series = Series { label: side.contender.label(), turns };
            all.push(Measured { contender: side.contender.clone(), series });
            Ok(())
        });
        self.print(name, &all);
    }

    pub fn print(&self, name: &str, all: &[Measured]) {
        for ours in all.iter().filter(|side| !side.contender.is_peer) {
            let mut peers = all.iter().filter(|other| ours.contender.is_compared_with(&other.contender));
            // The first row is there even without a peer.
            for theirs in [peers.next()].into_iter().chain(peers.map(Some)) {
                println!("{}", table::row(name, self.columns, &ours.series, theirs.map(|theirs| &theirs.series)));
                if let Some(java) =
                    theirs.filter(|theirs| theirs.contender.is_cassandra() && theirs.series.turns.len() > 1)
                {
                    println!("{}", table::row(name, self.columns, &ours.series, Some(&java.series.best(self.columns))));
                }
            }
        }
    }

    /// Prints Kula's figures beside its own `earlier` ones, which get the name `label`.
    pub fn rows_beside(&self, name: &str, all: &[Measured], label: &str, earlier: &[Measured]) {
        for ours in all.iter().filter(|side| !side.contender.is_peer) {
            let same = earlier.iter().find(|side| side.series.label == ours.series.label);
            let theirs = same.map(|same| Series { label: label.into(), ..same.series.clone() });
            println!("{}", table::row(name, self.columns, &ours.series, theirs.as_ref()));
        }
    }

    /// Gives each side that can do `work` one turn a round. Returns the sides that finished all rounds.
    pub fn measure(&mut self, work: Work, rounds: u8) -> Vec<Measured> {
        let unmeasured = |side: &Side| Measured::new(side.contender.clone());
        let mut all: Vec<_> = self.sides.iter().filter(|side| side.contender.can_do(&work)).map(unmeasured).collect();
        for round in 0..rounds {
            self.seed += 1;
            let seed = self.seed;
            let [first_key, end] = [round, round + 1].map(|round| work.keys * u64::from(round) / u64::from(rounds));
            let work = if work.operation == Operation::Load {
                Work { first_key, keys: end - first_key, ..work }
            } else {
                work
            };
            self.at_each(|side| {
                let label = side.contender.label();
                let Some(measured) = all.iter_mut().find(|measured| measured.series.label == label) else {
                    return Ok(());
                };
                let turn = side.turn(work, seed)?;
                if turn["errors"] != 0 {
                    eprintln!("errors of {label}: {}", turn["errors_by_kind"]);
                }
                measured.series.turns.push(turn);
                Ok(())
            });
        }
        all.retain(|measured| measured.series.turns.len() == usize::from(rounds));
        all
    }

    fn at_each(&mut self, mut step: impl FnMut(&mut Side) -> anyhow::Result<()>) {
        // Peers alone give no row.
        if self.sides.iter().all(|side| side.contender.is_peer) {
            self.sides.clear();
        }
        let mut step = |side: &mut Side| {
            if !self.pauses {
                return step(side);
            }
            side.resume()?;
            step(side)?;
            side.pause()
        };
        self.sides
            .retain_mut(|side| step(side).map_err(|error| self.run.fail(&side.contender.label(), &error)).is_ok());
    }
}
