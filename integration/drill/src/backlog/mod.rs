//! Stories of one table with wide partitions, whose consumers are behind, slow and cut off. They bound the feed's events.
//!
//! A story is a series of phases. After the work of each, four consumers read up to a mark that covers all logs. So every
//! event belongs to one phase, whose statements say how many there may be, and each mirror must then equal the model.

mod bounds;
mod expiry;
mod phases;
mod reader;

use crate::{
    actions::{create, outage},
    consumer::{Form, History, Passage, now},
    dice::Dice,
    draw::{layout::Layout, writes::Statement},
    drill::{Drill, Record},
    failure::{Failure, Outcome, wrong},
    model::{
        joined,
        keyspace::Keyspace,
        ring::Replication,
        schema::{Column, Definition, KEYSPACE, KeyColumn},
        value::{Field, Type, UserType},
    },
    world::{node::Node, require, sandbox::Sandbox, wait_for},
};
use bounds::{COPIES, Changes};
use kula_cql_protocol::protocol::Consistency;
use phases::{PHASES, Phase, SNAPSHOT};
use reader::Reader;

const TABLE: &str = "wide";
/// The node that keeps no hints, so that only a repair brings its writes to an absent replica.
const FORGETFUL: &str = "n1";

pub struct Story<'a> {
    drill: Drill<'a>,
    /// The rows with which a wide partition is filled.
    width: i64,
    /// Whether the fast consumers read during bulk writes too.
    follows_bulk: bool,
    readers: [Reader; 4],
    phase: &'static str,
    /// The work since the consumers last caught up.
    changes: Changes,
    /// The story goes on after these, so that one run shows all of them.
    faults: Vec<String>,
}

pub fn act(seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    let mut dice = Dice::new(seed, 0);
    let layout = Layout { partitions: Some(32), ..Layout::one_rack(dice.pick(&[3, 3, 4, 5])) };
    let (width, mut phases) = (2_000 + dice.number(2_000), PHASES);
    (1..phases.len()).for_each(|index| phases.swap(index, dice.below(index + 1)));
    let mut drill = Drill::start_cluster(dice, sandbox, record, &layout, false)?;
    prepare(&mut drill)?;
    let kinds = [(Form::Rows, false), (Form::Rows, true), (Form::Writes, false), (Form::Writes, true)];
    let readers = kinds.map(|(form, is_slow)| Reader::new(form, is_slow, &sandbox.directory));
    let mut story = Story {
        drill,
        width,
        follows_bulk: seed.is_multiple_of(2),
        readers,
        phase: "",
        changes: Changes::default(),
        faults: Vec::new(),
    };
    let outcome = (1..).zip([SNAPSHOT].into_iter().chain(phases)).try_for_each(|(step, Phase { name, run })| {
        story.drill.tell(format!("PHASE {name}"));
        (story.phase, story.drill.dice) = (name, Dice::new(seed, step));
        run(&mut story)
    });
    let outcome = outcome.and_then(|()| story.drill.reader(TABLE).scan());
    if story.faults.is_empty() {
        return outcome;
    }
    wrong(joined(story.faults.into_iter().chain(outcome.err().map(|it| it.to_string())), "\n  "))
}

fn prepare(drill: &mut Drill) -> Outcome {
    drill.cluster.node_mut(FORGETFUL).set("hints.max_bytes=1");
    drill.cluster.node_mut(FORGETFUL).stop()?;
    outage::bring_back(drill, &[FORGETFUL.into()].into())?;
    let replication = Replication::Simple(COPIES);
    drill.execute(&format!("CREATE KEYSPACE {KEYSPACE} WITH replication = {}", replication.cql()))?;
    drill.keyspace = Some(Keyspace::new(replication));
    let fields = ["x", "y", "z"].map(|name| Field { name: name.into(), ty: Type::Int }).into();
    let user = UserType { name: "point".into(), identity: drill.next_serial(), fields };
    create::create_type(drill, user.clone())?;
    let key = [("k", false), ("c", drill.dice.percent(50))];
    let columns = [
        ("v", Type::Text),
        ("items", Type::List(Type::Int.into())),
        ("pairs", Type::Map(Type::Int.into(), Type::Text.into())),
        ("place", Type::User(user)),
        ("shared", Type::Set(Type::Int.into())),
        ("tags", Type::Set(Type::Text.into())),
    ];
    let column = |(name, ty): (&str, Type)| Column {
        name: name.into(),
        is_unfrozen: ty.can_be_unfrozen(),
        ty,
        is_static: name == "shared",
        is_indexed: false,
    };
    let definition = Definition {
        key: key.map(|(name, is_descending)| KeyColumn { name: name.into(), ty: Type::Int, is_descending }).into(),
        partition_columns: 1,
        columns: columns.map(column).into(),
        default_ttl: 0,
        short_grace: None,
    };
    create::create_table(drill, TABLE, definition)?;
    drill.execute(&format!("ALTER TABLE {KEYSPACE}.{TABLE} WITH cdc = true")).map(drop)
}

impl Story<'_> {
    /// Runs a statement without a line in the story, which would have thousands.
    fn write(&mut self, Statement { text, writes, .. }: Statement) -> Outcome {
        let level = if self.changes.has_late_replica { Consistency::Quorum } else { Consistency::All };
        self.drill.node().query(&text, level).map_err(|error| Failure::Stuck(format!("{text:.300}: {error}")))?;
        for write in writes {
            self.changes.note(&write);
            self.drill.table_mut(TABLE).log.push(write);
        }
        Ok(())
    }

    /// Lets the fast consumers read while the phase writes.
    fn follow_live(&mut self) {
        let url = self.drill.node().url();
        self.readers.iter_mut().filter(|reader| !reader.is_slow).for_each(|reader| reader.open_early(&url));
    }

    /// The start of a phase that writes thousands of rows. A feed that is open meanwhile repairs the replicas that are behind.
    fn begin_bulk(&mut self) -> Outcome {
        if self.follows_bulk {
            self.follow_live();
            return Ok(());
        }
        // A node notices only at a later mark that a consumer has left.
        let is_of_feed = |line: &&str| line.starts_with("kula_memory_held_bytes") && line.contains("feed/state");
        self.drill.cluster.up().try_for_each(|node| {
            wait_for("the feeds to end", || {
                let metrics = node.get_text("/metrics")?;
                metrics.lines().filter(is_of_feed).try_for_each(|line| require(line.ends_with(" 0"), line))
            })
        })
    }

    /// Lets all consumers read the work so far, and bounds their events.
    fn consume(&mut self) -> Outcome {
        let (goal, changes) = (now(), &std::mem::take(&mut self.changes));
        let urls = &Vec::from_iter(self.drill.cluster.up().map(Node::url));
        self.drill.tell(format!(
            "{} rows were changed, and {} ranges deleted",
            changes.total(),
            changes.ranges.values().sum::<usize>()
        ));
        let tallies = std::thread::scope(|scope| {
            let threads = self.readers.each_mut().map(|reader| {
                let dice = Dice::new(self.drill.dice.below(usize::MAX) as u64, 0);
                scope.spawn(move || reader.catch_up(urls, dice, changes, goal))
            });
            threads.map(|thread| thread.join().unwrap())
        });
        for (reader, tally) in self.readers.iter().zip(tallies) {
            let tally = tally?;
            let streams = tally.streams.iter().map(|it| format!("{} rows with {} repeats", it.shown, it.repeats));
            self.drill.tell(format!("{reader} gets {}", joined(streams, ", then ")));
            tally.streams[1..].iter().for_each(|_| self.drill.count("backlog: streams that resumed after a break"));
            self.faults.extend(tally.excesses().iter().map(|excess| format!("{}: {reader} gets {excess}", self.phase)));
        }
        Ok(())
    }

    fn compare(&mut self) {
        let mut history = History::default();
        history.note(self.drill.table(TABLE), Passage::Direct, 0);
        for reader in self.readers.iter_mut().filter(|reader| !reader.has_differed) {
            let difference = history.judge(&reader.mirror, Some(now()), now()).err();
            reader.has_differed = difference.is_some();
            self.faults.extend(difference.map(|why| format!("{}: in the mirror of {reader}, {why}", self.phase)));
            self.drill.count("backlog: mirrors that had to equal the model");
        }
    }

    /// The end of a phase.
    fn settle(&mut self) -> Outcome {
        self.consume().map(|()| self.compare())
    }
}
