//! Consumers of the change feed (`docs/develop/changes.md`), which mirror some tables while the story goes on.
//!
//! Events arrive during the actions, and are applied and judged between them. The consumers have dice of their own and
//! change no row, so a seed's actions are the same with and without them.

mod cells;
mod history;
mod mirror;
mod stream;
mod writes;

pub use history::{History, Passage};
pub use mirror::Mirror;

use crate::{
    dice::Dice,
    drill::Drill,
    failure::{Outcome, wrong},
    logs::Logs,
    model::{keyspace::Table, schema::KEYSPACE},
    world::requests::Answer,
    world::{HANG, pause, text},
};
use serde_json::Value;
use std::time::Instant;
pub use stream::{Form, Line, Micros, Options, Stream, now, time};

/// Tables that are followed at once. Each feed polls every node, which costs CPU.
const CONSUMERS_MAX: usize = 2;
/// The first stream of the consumers' dice, far above those of the story's steps.
const FIRST_DICE: u64 = 1 << 32;
/// The chances in a step that a consumer is added, that one is cut off, and that one waits until it has all writes.
const ADD_PERCENT: usize = 15;
const CUT_PERCENT: usize = 20;
const CATCH_UP_PERCENT: usize = 15;

pub struct Consumer {
    name: String,
    feed: Feed,
    /// Invariant: the mirror has exactly the events before the cursor's mark.
    mirror: Mirror,
    cursor: Option<String>,
    /// The events since that mark.
    pending: Vec<Line>,
    stream: Option<Stream>,
    /// The node of the last stream.
    node: String,
    /// Steps for which it stays cut off.
    steps_away: usize,
}

/// The drill's knowledge of a feed since its snapshot.
#[derive(Default)]
struct Feed {
    cluster: usize,
    /// The identity of the table; `None` while the consumer has yet to begin.
    identity: Option<u64>,
    history: History,
    logs: Logs,
    /// Whether the stream's node was killed since the consumer's last turn.
    is_severed: bool,
    has_lost_column: bool,
    /// Whether an event had values that outlive their row's marker. A dropped column can end only such a row.
    has_unmarked_rows: bool,
}

/// The consumers' turn after a step of the story. After the last step each must catch up.
pub fn take_turn(drill: &mut Drill, seed: u64, step: u64, is_last: bool) -> Outcome {
    // No mutant is a mistake of the feed, so a consumer must not get the credit for one.
    if drill.sandbox.has_mutant() {
        return Ok(());
    }
    drill.note_history();
    let dice = |index: usize| Dice::new(seed, FIRST_DICE * (1 + index as u64) + step);
    let (mut consumers, mut own) = (std::mem::take(&mut drill.consumers), dice(CONSUMERS_MAX));
    let mut of_writes = consumers.pop_if(|consumer| consumer.mirror.form == Form::Writes);
    let free = drill.table_names().filter(|name| consumers.iter().all(|consumer| consumer.name != *name));
    let is_wanted = own.percent(ADD_PERCENT) || consumers.is_empty();
    let added = own.any(free).filter(|_| is_wanted && consumers.len() < CONSUMERS_MAX);
    consumers.extend(added.map(|name| Consumer::new(name, Form::Rows)));
    for (index, consumer) in consumers.iter_mut().enumerate() {
        consumer.take_turn(drill, &mut dice(index), is_last)?;
    }
    // One of the followed tables is also read in the form `writes`.
    let candidates = consumers.iter().map(|consumer| Consumer::new(consumer.name.clone(), Form::Writes));
    of_writes = of_writes.or_else(|| own.any(candidates.filter(|consumer| consumer.next_table(drill).is_some())));
    if let Some(mut consumer) = of_writes {
        consumer.take_turn(drill, &mut dice(CONSUMERS_MAX + 1), is_last)?;
        consumers.push(consumer);
    }
    consumers.retain(|consumer| consumer.feed.identity.is_some() || consumer.next_table(drill).is_some());
    drill.consumers = consumers;
    Ok(())
}

impl Drill<'_> {
    /// Notes that the streams of a killed node have ended. A leaving node does not wait for their consumers.
    pub fn sever_consumers(&mut self, node: &str) {
        self.consumers.iter_mut().for_each(|consumer| consumer.feed.is_severed |= consumer.node == node);
    }

    pub fn note_dropped_column(&mut self, table: &str) {
        self.consumers.iter_mut().for_each(|consumer| consumer.feed.has_lost_column |= consumer.name == table);
    }

    /// Enters the model's tables into the consumers' histories. It must run between any two changes of a table.
    pub fn note_history(&mut self) {
        self.note_passage("", Passage::Direct);
    }

    /// The same after a table has changed in another way than by a statement.
    pub fn note_passage(&mut self, name: &str, passage: Passage) {
        let (mut consumers, now) = (std::mem::take(&mut self.consumers), now());
        for consumer in &mut consumers {
            if consumer.feed.identity.is_some() && consumer.feed.cluster == self.cluster.number {
                let passage = if consumer.name == name { passage } else { Passage::Direct };
                let table = consumer.table(self);
                let is_restored = table.is_some() && matches!(passage, Passage::Restore { .. });
                consumer.feed.history.note(table, passage, now);
                self.count_if(is_restored, "feed: restores into a followed table");
            }
        }
        self.consumers = consumers;
    }
}

impl Feed {
    fn follow_members(&mut self, drill: &Drill, was_reading: bool) {
        if self.identity.is_some() && self.cluster == drill.cluster.number {
            self.logs.look(&drill.cluster, &[drill.replication()], was_reading);
        }
    }
}

impl Consumer {
    fn new(name: String, form: Form) -> Consumer {
        let (feed, mirror, node) = (Feed::default(), Mirror::new(form), String::new());
        Consumer { name, feed, mirror, cursor: None, pending: Vec::new(), stream: None, node, steps_away: 0 }
    }

    /// The table of which it would take a snapshot now. Counters have no form `writes`.
    fn next_table<'d>(&self, drill: &'d Drill) -> Option<&'d Table> {
        drill.table(&self.name).filter(|table| self.mirror.form == Form::Rows || !table.definition.has_counters())
    }

    /// The followed table, unless it was dropped or lost with its cluster.
    fn table<'d>(&self, drill: &'d Drill) -> Option<&'d Table> {
        let is_followed = |table: &&Table| Some(table.identity) == self.feed.identity;
        drill.table(&self.name).filter(is_followed).filter(|_| self.feed.cluster == drill.cluster.number)
    }

    fn take_turn(&mut self, drill: &mut Drill, dice: &mut Dice, is_last: bool) -> Outcome {
        let (is_cut, steps_away) = (dice.percent(CUT_PERCENT), dice.pick(&[0, 0, 1, 2, 5]));
        let must_catch_up = dice.percent(CATCH_UP_PERCENT) || is_last;
        let is_severed = std::mem::take(&mut self.feed.is_severed);
        self.feed.follow_members(drill, self.stream.is_some() && !is_cut && !is_severed);
        let mut lines = self.stream.as_ref().map(Stream::arrived).unwrap_or_default();
        if is_cut && self.stream.is_some() {
            lines.truncate(dice.between(0, lines.len()));
            self.take_all(drill, lines)?;
            self.tell(drill, "is cut off");
            drill.count("feed: consumers cut off");
            (self.stream, self.steps_away) = (None, steps_away);
        } else {
            self.take_all(drill, lines)?;
        }
        if self.steps_away > 0 && !is_last {
            self.steps_away -= 1;
            return Ok(());
        }
        if self.table(drill).is_none() {
            self.read_to_end(drill, Instant::now())?;
        }
        if must_catch_up {
            self.catch_up(drill, dice)?;
        }
        // The second attempt follows a refusal, so that the next action meets a running feed.
        for _ in 0..2 {
            if self.stream.is_none() && !is_last {
                self.connect(drill, dice, false)?;
            }
        }
        Ok(())
    }

    /// Reads up to a mark that covers all writes so far, unless too many logs may be missing for such a mark.
    fn catch_up(&mut self, drill: &mut Drill, dice: &mut Dice) -> Outcome {
        let (began, goal) = (Instant::now(), now());
        loop {
            let Feed { identity, logs, .. } = &self.feed;
            let is_possible = drill.cluster.is_whole() || (drill.serves() && logs.must_advance());
            if !is_possible || (identity.is_none() && self.next_table(drill).is_none()) {
                return Ok(());
            }
            self.connect(drill, dice, true)?;
            self.read_to_end(drill, began)?;
            if self.feed.history.complete_until() >= Some(goal) {
                drill.count("feed: waits until a mirror had all writes");
                drill.count_if(drill.cluster.down().len() > 1, "feed: mirrors that caught up with several nodes down");
                return Ok(());
            }
            pause(began);
        }
    }

    fn read_to_end(&mut self, drill: &mut Drill, began: Instant) -> Outcome {
        let mut last = Value::Null;
        while began.elapsed() <= HANG {
            let Some(line) = self.stream.as_ref().map(Stream::wait) else { return Ok(()) };
            last.clone_from(&line.event);
            self.take(drill, line)?;
        }
        wrong(format!("the feed of {} neither ends nor catches up: {last}", self.name))
    }

    /// Resumes through another node than before, if there is one. Without a cursor it begins with a snapshot.
    fn connect(&mut self, drill: &mut Drill, dice: &mut Dice, is_once: bool) -> Outcome {
        (self.stream, self.pending) = (None, Vec::new());
        if self.cursor.is_none() && !self.begin(drill)? {
            return Ok(());
        }
        let others = drill.cluster.up().filter(|node| node.name != self.node);
        let node = dice.any(others).unwrap_or(drill.node());
        let options = Options { form: self.mirror.form, is_once, ..Options::default() };
        let began = now();
        let stream = Stream::open(&node.url(), &self.name, self.cursor.as_deref(), options);
        // A dropped table has no audit, and its feed only reports the drop.
        if drill.table(&self.name).is_some() {
            let answer = if stream.is_accepted { Answer::Done } else { Answer::Missing };
            node.requests().note(&format!("GET /changes/{KEYSPACE}/{}", self.name), began, answer);
        }
        let is_elsewhere = std::mem::replace(&mut self.node, node.name.clone()) != node.name;
        let verb = if self.cursor.is_some() { "resumes" } else { "begins with a snapshot" };
        self.tell(drill, &format!("{verb} at {}{}", self.node, if is_once { ", to catch up" } else { "" }));
        // The last lines show this count even if it is 0.
        drill.count_if(false, "feed: gaps");
        drill.count(if self.cursor.is_some() { "feed: resumes" } else { "feed: snapshots" });
        drill.count_if(self.cursor.is_some() && is_elsewhere, "feed: resumes through another node");
        let lines = if self.table(drill).is_some() { stream.arrived() } else { vec![stream.wait()] };
        // A table that was dropped and not created again reports its drop. `take` checks that there was one.
        let may_report_drop = drill.table(&self.name).is_none();
        let is_refusal = |line: &Line| line.event["op"] == "error" || (may_report_drop && line.event["op"] == "drop");
        if let Some(line) = lines.first().filter(|line| self.table(drill).is_none() && !is_refusal(line)) {
            return wrong(format!("the cursor of the former {} must be refused, and got {}", self.name, line.event));
        }
        self.stream = Some(stream);
        self.take_all(drill, lines)
    }

    /// Turns the feed on, and starts its history. Returns false if the table is gone or cannot be changed.
    fn begin(&mut self, drill: &mut Drill) -> Outcome<bool> {
        self.feed = Feed::default();
        let Some(table) = self.next_table(drill).filter(|_| drill.serves()).cloned() else { return Ok(false) };
        drill.execute(&format!("ALTER TABLE {KEYSPACE}.{} WITH cdc = true", self.name))?;
        let (cluster, identity, logs) = (drill.cluster.number, Some(table.identity), Logs::begin(&drill.cluster));
        self.feed = Feed { cluster, identity, logs, ..Feed::default() };
        self.feed.follow_members(drill, false);
        self.feed.history.note(Some(&table), Passage::Direct, now());
        Ok(true)
    }

    /// Takes lines up to the end of their stream.
    fn take_all(&mut self, drill: &mut Drill, lines: Vec<Line>) -> Outcome {
        lines.into_iter().try_for_each(|line| if self.stream.is_some() { self.take(drill, line) } else { Ok(()) })
    }

    fn take(&mut self, drill: &mut Drill, line: Line) -> Outcome {
        match line.event["op"].as_str() {
            Some("mark") => self.take_mark(drill, line),
            Some("error") => self.take_error(drill, &line.event),
            Some("end") => {
                self.stream = None;
                Ok(())
            }
            Some("drop") if !self.feed.history.is_dropped() => {
                wrong(format!("the feed of {} reports a drop that nobody made", self.name))
            }
            Some("drop") => {
                self.start_over(drill, "feed: drops seen", "sees the drop");
                Ok(())
            }
            op => {
                let outlives = line.event["marker"] == false || line.event["marker_expires"] != line.event["expires"];
                self.feed.has_unmarked_rows |= op == Some("static") || (op == Some("upsert") && outlives);
                self.pending.push(line);
                Ok(())
            }
        }
    }

    fn take_mark(&mut self, drill: &mut Drill, line: Line) -> Outcome {
        let (mark, name) = (&line.event, self.subject());
        for Line { event, .. } in self.pending.iter().chain([&line]) {
            if self.mirror.apply(event).is_none() {
                return wrong(format!("the feed of {name} has an event that is malformed or out of place: {event}"));
            }
            drill.count_if(event["op"] != "mark", "feed: events applied");
            drill.count_if(event["op"] == "write", "feed: events of the form `writes`");
            drill.count_if(event["element_expiries"].is_object(), "feed: events whose elements expire apart");
            drill.count_if(event["op"] == "replace", "feed: ranges replaced");
            drill.count_if(event["op"] == "truncate", "feed: truncates seen");
        }
        self.pending.clear();
        // The story's writes are at `QUORUM` or above, so either promise covers them.
        let (complete_until, is_of_quorum) = (time(&mark["complete_until"]), mark["covers"] == "quorum");
        let is_promise =
            complete_until.is_some_and(|it| it <= line.arrived) && (is_of_quorum || mark["covers"] == "all");
        if !mark["cursor"].is_string() || !(is_promise || mark["complete_until"].is_null()) {
            return wrong(format!("the feed of {name} has a mark that is malformed or ahead of the clock: {mark}"));
        }
        let is_exact = match self.feed.history.judge(&self.mirror, complete_until, line.arrived) {
            Ok(is_exact) => is_exact,
            Err(why) => return wrong(format!("the mirror of {name} through {} at {mark}:\n    {why}", self.node)),
        };
        complete_until.into_iter().for_each(|until| self.feed.logs.take_mark(until));
        self.cursor = Some(text(&mark["cursor"]));
        drill.count("feed: marks checked");
        drill.count_if(is_promise, "feed: marks with a time");
        drill.count_if(is_of_quorum, "feed: marks that covered only quorum writes");
        drill.count_if(is_promise && is_exact, "feed: marks at which the mirror had to equal the model");
        Ok(())
    }

    fn take_error(&mut self, drill: &mut Drill, error: &Value) -> Outcome {
        let (is_former, has_successor) = (self.table(drill).is_none(), drill.table(&self.name).is_some());
        let logs = &self.feed.logs;
        let may_lose_rows = self.feed.has_lost_column && self.feed.has_unmarked_rows && self.mirror.form == Form::Rows;
        let is_of_column = may_lose_rows && text(&error["detail"]).contains("column");
        match (error["status"].as_u64(), error["code"].as_str()) {
            (Some(429 | 503 | 504), _) => {
                self.tell(drill, &format!("loses its stream: {}", error["detail"]));
                drill.count("feed: streams that broke");
                self.stream = None;
            }
            (_, Some("K0431")) if is_of_column => self.start_over(drill, "feed: dropped columns", "has lost a column"),
            (_, Some("K0431")) if logs.may_have_gap() => self.start_over(drill, "feed: gaps", "has a gap"),
            (_, Some("K0138")) if is_former && has_successor => {
                self.start_over(drill, "feed: cursors of a former table or cluster refused", "has its cursor refused");
            }
            (Some(404), _) if is_former && !has_successor => {
                self.start_over(drill, "feed: resumes that found no table", "finds no table");
            }
            _ => {
                let facts = format!("may lack the logs of {:?}", logs.lacking());
                return wrong(format!("the feed of {} {facts}, and must not end with {error}", self.name));
            }
        }
        Ok(())
    }

    /// Forgets the cursor. The mirror stays, since the next snapshot must clear it.
    fn start_over(&mut self, drill: &mut Drill, what: &'static str, why: &str) {
        self.tell(drill, why);
        drill.count(what);
        (self.stream, self.cursor, self.feed) = (None, None, Feed::default());
    }

    fn tell(&self, drill: &mut Drill, what: &str) {
        drill.tell(format!("the consumer of {} {what}", self.subject()));
    }

    fn subject(&self) -> String {
        format!("{}{}", self.name, if self.mirror.form == Form::Writes { "'s writes" } else { "" })
    }
}
