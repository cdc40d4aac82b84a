//! Tells the cluster that a table takes writes at `ANY` (`docs/mechanism/hints.md`).
//!
//! Rounds of the seal then wait for every member, because any of them may have the only copy of such a write. The write itself
//! goes ahead, and only its answer waits, so that the client knows of no guest of which the members within reach do not.

use crate::messages::KeyWrite;
use kula_actor::{Lost, Reply};
use kula_placement::{Mode, Ring};
use kula_schema::{Schema, Table};
use kula_types::{Map, TableId};
use std::sync::{Arc, Mutex, PoisonError};

/// The answers that wait for one announcement; None once it has ended.
type Held = Arc<Mutex<Option<Vec<Box<dyn FnOnce() + Send>>>>>;

/// The announcements that one coordinator has begun, by table.
#[derive(Default)]
pub struct Announcements(Map<TableId, Held>);

/// An announcement that the catalogue must make.
#[derive(Clone)]
pub struct Announcement(Held);

/// Whether a write at `ANY` to this table must be announced.
pub fn is_unannounced(ring: &Ring, table: &Table) -> bool {
    let has_guests = ring.settings(&table.keyspace).is_some_and(|it| it.mode == Mode::Strict && it.hinted_handoff);
    has_guests && !table.outlasts_late_guests() && !table.awaits_guests_for_good()
}

impl Announcements {
    /// Lets the answer of a write at `ANY` wait for its table's announcement, if there is need. Returns one that must begin.
    pub fn hold(&mut self, ring: &Ring, schema: &Schema, write: &mut KeyWrite) -> Option<(TableId, Announcement)> {
        self.0.retain(|_, held| held.lock().is_ok_and(|answers| answers.is_some()));
        let table = schema.successor(&write.table).unwrap_or(&write.table);
        let table = schema.table(table.id)?;
        let is_new = !self.0.contains_key(&table.id);
        if is_new && !is_unannounced(ring, table) {
            return None;
        }
        let held = self.0.entry(table.id).or_insert_with(|| Arc::new(Mutex::new(Some(Vec::new())))).clone();
        let (client, announcement) =
            (std::mem::replace(&mut write.reply, Reply::ignored()), Announcement(held.clone()));
        write.reply = Reply::new(move |answer: Result<_, Lost>| {
            let Ok(answer) = answer else { return };
            let mut answers = held.lock().unwrap_or_else(PoisonError::into_inner);
            match answers.as_mut() {
                Some(answers) => answers.push(Box::new(move || client.send(answer))),
                None => {
                    drop(answers);
                    client.send(answer);
                }
            }
        });
        is_new.then_some((table.id, announcement))
    }
}

impl Announcement {
    /// Sends the answers that have waited. The next write announces the table again if the catalogue has not stored it.
    pub fn end(&self) {
        let answers = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        answers.into_iter().flatten().for_each(|send| send());
    }
}
