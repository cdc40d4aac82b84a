//! A fixed story: twelve nodes in three racks are operated through the loss of a rack, under a checked load with a feed and an archive.
//!
//! Every command must exit with 0, and none has `--accept-loss`. The seed draws only the keys, the names of successors, and the rack that grows.

mod load;
mod watch;

use crate::{
    actions::{create, outage, transfer::Transfer},
    archive,
    consumer::{Options, Stream, now},
    dice::Dice,
    draw::layout::{Fleet, Layout, in_turn},
    drill::{Drill, Record},
    failure::{Failure, Outcome, stuck, wrong},
    logs::PASSED_WITHIN,
    model::{
        ring::{Place, Replication},
        schema::KEYSPACE,
    },
    world::{require, sandbox::Sandbox, store::Store, wait_for},
};
use load::{Load, Rows, TABLE};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use watch::Watch;

const NODES: usize = 12;
const LOST_RACK: Place = Place { dc: 0, rack: 2 };
/// The nodes through which the clients and the operator work. They never die.
const COORDINATORS: [&str; 2] = ["n1", "n2"];
/// The plain writes, and as many conditional ones, that must succeed in each phase.
const WRITES_PER_PHASE: usize = 50;

struct Story<'d, 'a> {
    drill: &'d mut Drill<'a>,
    load: &'d Load,
    watch: &'d Watch,
}

pub fn act(seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    let layout = Layout { places: in_turn(0, NODES).collect(), partitions: None };
    let fleet = Fleet { layout: layout.clone(), replication: Replication::Topology([3, 0]), is_never_whole: false };
    let drill = &mut Drill::start_cluster(Dice::new(seed, 0), sandbox, record, &layout, false)?;
    drill.fleet = Some(fleet);
    create::keyspace(drill)?;
    drill.execute(&format!("CREATE TABLE {KEYSPACE}.{TABLE} (k bigint PRIMARY KEY, v bigint) WITH cdc = true"))?;
    drill.succeed("backup archive --all")?;
    let _follower = drill.start("backup follow --to STORE");
    let (load, watch) = (&Load::default(), &Watch::default());
    std::thread::scope(|scope| {
        // The threads run as long as these exist, so a panic ends them too.
        let (loading, watching) = (Arc::new(()), Arc::new(()));
        let exists = |it: Weak<()>| move || it.strong_count() > 0;
        let clients = Vec::from_iter((1i64..).zip(COORDINATORS).map(|(client, name)| {
            let (address, goes_on) = (drill.cluster.node_mut(name).address.clone(), exists(Arc::downgrade(&loading)));
            scope.spawn(move || load.run(client, Dice::new(seed, client.unsigned_abs()), &address, goes_on))
        }));
        let (url, store) = (drill.node().url(), Store::new(sandbox.directory.join("store")));
        let goes_on = exists(Arc::downgrade(&watching));
        let watcher = scope.spawn(move || watch.run(&url, &store, load, goes_on));
        let mut story = Story { drill, load, watch };
        let operated = story.lose_rack().and_then(|()| story.grow());
        drop(loading);
        let loaded = clients.into_iter().try_for_each(|client| client.join().unwrap());
        story.drill.tell(load.summary());
        let outcome = loaded.and(operated).and_then(|()| story.compare());
        drop(watching);
        watcher.join().unwrap().and(outcome)
    })
}

impl Story<'_, '_> {
    fn lose_rack(&mut self) -> Outcome {
        self.wait_for_marks(0)?;
        self.drill.succeed("backup create --to STORE")?;
        self.wait_for_writes()?;
        let (rack, killed) = (self.drill.cluster.ring().names_in(|place| place == LOST_RACK), now());
        self.drill.tell(format!("the rack {LOST_RACK} is killed: {rack:?}"));
        rack.iter().for_each(|name| self.drill.cluster.node_mut(name).kill());
        self.drill.cluster.wait_agreed()?;
        self.wait_for_writes()?;
        let before_backup = now();
        self.drill.succeed("backup create --to STORE")?;
        self.begin_another_feed()?;
        self.wait_for_writes()?;
        let after_backup = now();
        self.restore(killed, before_backup)?;
        self.restore(before_backup, after_backup)?;
        self.tell_ages("with the whole rack down", killed);
        let replacing = now();
        for name in &rack {
            let mut transfer = Transfer::default();
            transfer.replace(self.drill, name)?;
            transfer.finish(self.drill)?;
            self.wait_for_writes()?;
        }
        self.tell_ages("while its nodes were replaced", replacing);
        Ok(())
    }

    /// A node joins, and one from which it copies dies and is replaced.
    fn grow(&mut self) -> Outcome {
        let place = Place { dc: 0, rack: self.drill.dice.below(3) };
        // Until then the last lost log still counts, and the next one would make a gap.
        self.wait_for_marks(now() + PASSED_WITHIN)?;
        let (mut transfer, began) = (Transfer::default(), now());
        transfer.join(self.drill, place)?;
        let sources = &transfer.sources & &self.drill.cluster.ring().names_in(|it| it == place);
        let victim = self.drill.dice.any(sources.iter().filter(|name| !COORDINATORS.contains(&name.as_str()))).unwrap();
        outage::kill_in_transfer(self.drill, victim)?;
        self.wait_for_writes()?;
        if !transfer.replace(self.drill, victim)? {
            return stuck("the join ended before the replacement");
        }
        transfer.finish(self.drill)?;
        self.wait_for_writes()?;
        self.restore(began, now())?;
        self.tell_ages("during the join", began);
        Ok(())
    }

    fn begin_another_feed(&mut self) -> Outcome {
        self.drill.tell("a new feed is read up to a complete mark");
        let stream =
            Stream::open(&self.drill.node().url(), TABLE, None, Options { is_once: true, ..Options::default() });
        wait_for("a complete mark", || {
            let is_last = |event: &serde_json::Value| event["op"] == "error" || event["complete_until"].is_string();
            stream.arrived().into_iter().map(|line| line.event).find(is_last).ok_or("there is none".into())
        })
        .and_then(|last| if last["op"] == "error" { wrong(format!("a new feed ends with {last}")) } else { Ok(()) })
    }

    /// Restores a time into a new table, which must have at least the writes up to `least`.
    fn restore(&mut self, least: i64, time: i64) -> Outcome {
        self.wait_for_marks(time)?;
        let name = self.drill.fresh_name("earlier");
        let ended =
            self.drill.run(&format!("{} --table {KEYSPACE}.{TABLE} --as {name}", archive::restore::line(time, "")))?;
        let (until, after) = archive::restore::promise(&ended, time, false)?;
        let rows = self.rows(&name)?;
        let behind = Duration::from_micros(time.abs_diff(until));
        self.drill.tell(format!("{name} has {} rows, complete until {behind:.1?} before that time", rows.len()));
        self.load.judge(&rows, until.max(least), after)
    }

    fn compare(&mut self) -> Outcome {
        let rows = self.rows(TABLE)?;
        self.load.judge(&rows, now(), now())?;
        self.wait_for_marks(now())?;
        if *self.watch.mirror.lock().unwrap() != rows {
            return wrong("the mirror differs from the table in a write that failed");
        }
        self.drill.tell(format!(
            "the table has every acknowledged write in its {} rows, and the mirror equals it",
            rows.len()
        ));
        Ok(())
    }

    fn rows(&mut self, table: &str) -> Outcome<Rows> {
        let rows = self.drill.execute(&format!("SELECT k, v FROM {KEYSPACE}.{table}"))?;
        Ok(rows.iter().map(|row| (row[0].parse().unwrap(), row[1].parse().unwrap())).collect())
    }

    fn wait_for_writes(&self) -> Outcome {
        let began = now();
        let are_enough = || self.load.acknowledged_since(began).iter().all(|count| *count >= WRITES_PER_PHASE);
        wait_for("writes to succeed", || require(are_enough(), self.load.summary()))
    }

    fn wait_for_marks(&self, time: i64) -> Outcome {
        wait_for("the marks of the feed and the archive", || {
            require(self.watch.complete_until() > time, self.watch.complete_until())
        })
        .map_err(|failure| Failure::Wrong(failure.to_string()))
    }

    fn tell_ages(&mut self, when: &str, since: i64) {
        let during = since..now();
        self.drill
            .tell(format!("age of the newest restorable time {when}: {}", self.watch.ages(&during, |it| it.archive)));
        self.drill.tell(format!("age of the feed's mark {when}: {}", self.watch.ages(&during, |it| it.feed)));
    }
}
