//! Clients that write and read one table at `QUORUM` all the time, and the judgement of any copy of that table.
//!
//! Each key's value only rises. A plain key has one writer. All clients raise the shared keys by conditions, so no value may be won twice.

use crate::{
    consumer::now,
    dice::Dice,
    failure::{Failure, Outcome, wrong},
    model::schema::KEYSPACE,
    world::node::connect,
};
use kula_cql_protocol::client::Blocking;
use std::{collections::BTreeMap, sync::Mutex, time::Duration};

pub const TABLE: &str = "load";
/// The keys below this number are shared. They are enough to lie in the ranges of every node.
const SHARED_KEYS: usize = 16;
const KEYS_PER_CLIENT: i64 = 1 << 32;
/// The pause after a client's four requests, which leaves two cores enough for twelve nodes.
const PAUSE: Duration = Duration::from_millis(40);

/// Values by key. An absent row counts as 0.
pub type Rows = BTreeMap<i64, i64>;

struct Write {
    value: i64,
    began: i64,
    /// The time of the acknowledgement; `None` while the write's outcome is unknown.
    acknowledged: Option<i64>,
    is_rejected: bool,
}

#[derive(Default)]
pub struct Load {
    writes: Mutex<BTreeMap<i64, Vec<Write>>>,
    errors: Mutex<Vec<String>>,
}

impl Load {
    /// Runs the client with this number, from 1.
    pub fn run(&self, client: i64, mut dice: Dice, address: &str, goes_on: impl Fn() -> bool) -> Outcome {
        let cql = connect(address).map_err(|error| Failure::Stuck(error.to_string()))?;
        for round in (1..usize::MAX).take_while(|_| goes_on()) {
            let (value, first) = (i64::try_from(round).unwrap(), client * KEYS_PER_CLIENT);
            self.write(&cql, first + if dice.percent(70) { value } else { dice.number(round) }, value, "")?;
            self.read(&cql, first + dice.number(round))?;
            let key = dice.number(SHARED_KEYS);
            match self.read(&cql, key)? {
                Some(0) => self.write(&cql, key, 1, "IF v = null")?,
                Some(seen) => self.write(&cql, key, seen + 1, &format!("IF v = {seen}"))?,
                None => {}
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Judges a copy that must have the writes acknowledged before `until`, and none that began after `after`.
    pub fn judge(&self, rows: &Rows, until: i64, after: i64) -> Outcome {
        let written = Vec::from_iter(self.writes.lock().unwrap().keys().copied());
        let mut keys = written.iter().chain(rows.keys());
        keys.try_for_each(|key| self.judge_key(*key, rows.get(key).copied().unwrap_or(0), until, after))
    }

    /// The numbers of plain and of conditional writes that began after a time and were acknowledged.
    pub fn acknowledged_since(&self, time: i64) -> [usize; 2] {
        let writes = self.writes.lock().unwrap();
        [writes.range(KEYS_PER_CLIENT..), writes.range(..KEYS_PER_CLIENT)].map(|keys| {
            keys.flat_map(|(_, writes)| writes).filter(|it| it.began > time && it.acknowledged.is_some()).count()
        })
    }

    pub fn summary(&self) -> String {
        let ([plain, conditional], errors) = (self.acknowledged_since(0), self.errors.lock().unwrap());
        let example = errors.last().map(|error| format!(", the last with: {error}")).unwrap_or_default();
        format!(
            "{plain} plain and {conditional} conditional writes were acknowledged; {} requests failed{example}",
            errors.len()
        )
    }

    fn judge_key(&self, key: i64, found: i64, until: i64, after: i64) -> Outcome {
        let all = self.writes.lock().unwrap();
        let writes = || all.get(&key).into_iter().flatten().filter(|it| !it.is_rejected);
        if let Some(lost) = writes().find(|it| it.value > found && it.acknowledged.is_some_and(|time| time < until)) {
            return wrong(format!(
                "key {key} has {found} as of {until}, but {} was acknowledged at {:?}",
                lost.value, lost.acknowledged
            ));
        }
        if found != 0 && !writes().any(|it| it.value == found && it.began <= after) {
            return wrong(format!("key {key} has {found}, which nobody had written by {after}"));
        }
        Ok(())
    }

    fn write(&self, cql: &Blocking, key: i64, value: i64, condition: &str) -> Outcome {
        let index = {
            let mut all = self.writes.lock().unwrap();
            all.entry(key).or_default().push(Write { value, began: now(), acknowledged: None, is_rejected: false });
            all[&key].len() - 1
        };
        let statement = format!("UPDATE {KEYSPACE}.{TABLE} SET v = {value} WHERE k = {key} {condition}");
        let Some(answer) = self.ask(cql, &statement) else { return Ok(()) };
        let mut all = self.writes.lock().unwrap();
        let writes = all.get_mut(&key).unwrap();
        if answer.first().is_some_and(|row| row[0].eq_ignore_ascii_case("false")) {
            writes[index].is_rejected = true;
        } else if writes.iter().any(|it| it.value == value && it.acknowledged.is_some()) {
            return wrong(format!("this was applied twice: {statement}"));
        } else {
            writes[index].acknowledged = Some(now());
        }
        Ok(())
    }

    /// Reads a key's value, or returns `None` if the request failed.
    fn read(&self, cql: &Blocking, key: i64) -> Outcome<Option<i64>> {
        let began = now();
        let Some(rows) = self.ask(cql, &format!("SELECT v FROM {KEYSPACE}.{TABLE} WHERE k = {key}")) else {
            return Ok(None);
        };
        let found = rows.first().map_or(0, |row| row[0].parse().unwrap());
        self.judge_key(key, found, began, now()).map(|()| Some(found))
    }

    fn ask(&self, cql: &Blocking, statement: &str) -> Option<Vec<Vec<String>>> {
        cql.rows(statement).map_err(|error| self.errors.lock().unwrap().push(format!("{statement}: {error}"))).ok()
    }
}
