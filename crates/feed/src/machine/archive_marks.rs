//! The one time of the archive's marks, from the times of its keyspaces (`docs/mechanism/archive.md`).
//!
//! A mark waits briefly for a keyspace that lags. Then it goes on without it and says so, and the same holds for a gap. So a
//! keyspace with few copies or a sloppy one keeps no other from a restore.

use super::progress::{Gap, Progress};
use crate::limits;
use kula_placement::{Mode, Ring};
use kula_schema::BATCH_LOG_KEYSPACE;
use kula_types::{Name, TableId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The way in which a keyspace falls short of a mark's promise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shortfall {
    /// The mark's first time for this keyspace, if that is an earlier one.
    pub complete_until: Option<Timestamp>,
    /// The end of its last gap. Only a backup that began later has the writes before it.
    pub lost_until: Option<Timestamp>,
    /// The time since which a replica of each range has logged no write. Only a sloppy keyspace has one.
    pub unused_since: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveMarks {
    /// The first time of the last mark. Invariant: it holds for each keyspace that has no time of its own.
    marked: Option<Timestamp>,
    short: BTreeMap<Name, Shortfall>,
    /// The sloppy keyspaces, each with the time since which it is known, unless it may have had a write.
    sloppy: BTreeMap<Name, Option<Timestamp>>,
    /// The time until which writes that were in flight at a keyspace's gap can be acknowledged. The gap may have taken all
    /// copies of one but its last, which a backup can miss too. So up to that time only all logs together prove anything.
    in_flight: BTreeMap<Name, Timestamp>,
    /// The tables with restored rows that a log had lost, each with the time at which the last of those was logged.
    pub lost_tables: BTreeMap<TableId, Timestamp>,
    /// The time since which the marks wait for a keyspace that lags.
    #[serde(skip)]
    waits_since: Option<Timestamp>,
    /// The keyspaces that have archived tables, and that of the batch log.
    #[serde(skip)]
    keyspaces: BTreeSet<Name>,
}

impl ArchiveMarks {
    /// Takes the keyspaces that have archived tables.
    pub fn follow(&mut self, ring: &Ring, keyspaces: BTreeSet<Name>, now: Timestamp) {
        let is_sloppy = |name: &Name| ring.settings(name).is_some_and(|settings| settings.mode == Mode::Sloppy);
        self.short.retain(|name, _| ring.settings(name).is_some());
        self.in_flight.retain(|name, _| ring.settings(name).is_some());
        self.sloppy.retain(|name, _| is_sloppy(name));
        for name in keyspaces.iter().filter(|name| is_sloppy(name)) {
            self.sloppy.entry(name.clone()).or_insert(Some(now));
        }
        self.keyspaces = keyspaces;
    }

    pub fn marked(&self) -> Option<Timestamp> {
        self.marked
    }

    pub fn note_write(&mut self, keyspace: &Name) {
        self.sloppy.get_mut(keyspace).into_iter().for_each(|since| *since = None);
    }

    pub fn note_lost_rows(&mut self, table: TableId, logged: Timestamp) {
        let until = self.lost_tables.entry(table).or_insert(logged);
        *until = logged.max(*until);
    }

    fn unused_since(&self, keyspace: &Name) -> Option<Timestamp> {
        *self.sloppy.get(keyspace)?
    }

    /// The keyspaces of users. The marks also wait for the batch log's, but that one ends no chain, and no catalog names it.
    fn of_users(&self) -> impl Iterator<Item = &Name> {
        self.keyspaces.iter().filter(|name| name.as_str() != BATCH_LOG_KEYSPACE)
    }

    fn is_of_users(&self, keyspace: &Name) -> bool {
        self.keyspaces.contains(keyspace) && keyspace.as_str() != BATCH_LOG_KEYSPACE
    }

    /// The keyspaces that decide whether the archive goes on: those in use, or all if none is in use.
    fn leading(&self) -> Vec<&Name> {
        let used = Vec::from_iter(self.of_users().filter(|name| self.unused_since(name).is_none()));
        if used.is_empty() { self.of_users().collect() } else { used }
    }

    pub fn can_begin(&self, progress: &Progress) -> bool {
        self.keyspaces.iter().all(|name| progress.can_begin(name))
            || self.leading().into_iter().any(|name| progress.can_begin(name))
    }

    /// Notes the gaps of these keyspaces, and goes on past them. Fails at the gap of the last keyspace in use.
    pub fn pass_gaps(&mut self, progress: &mut Progress, followed: &[Name], now: Timestamp) -> Result<(), Gap> {
        for (name, gap) in followed.iter().filter_map(|name| Some((name, progress.gap(name)?))) {
            self.short.entry(name.clone()).or_default().lost_until = Some(now);
            self.in_flight.insert(name.clone(), now.saturating_add(limits::WRITE_SPAN));
            if !progress.has_replicas(name, None) {
                self.note_write(name);
            }
            // The holes of one fault are found one after the other.
            let recently = Some(now.saturating_sub(limits::WRITE_SPAN));
            let is_lost = |name: &Name| self.short.get(name).is_some_and(|short| short.lost_until >= recently);
            // An unused keyspace ends no chain even if it is the only one, because a strict one may be created next.
            let is_used = self.is_of_users(name) && self.unused_since(name).is_none();
            if is_used && self.leading().into_iter().all(is_lost) {
                return Err(gap);
            }
        }
        progress.skip_gaps(now);
        self.settle_in_flight(progress);
        Ok(())
    }

    /// Ends the wait for the writes that were in flight at a gap. If a log is lost or still unread, they join the gap.
    fn settle_in_flight(&mut self, progress: &Progress) {
        self.in_flight.retain(|name, end| {
            let past = progress.proven(name).filter(|proven| proven.until >= *end);
            let is_lost = past.map_or(progress.has_holes(name), |proven| !proven.is_of_all);
            if is_lost {
                self.short.entry(name.clone()).or_default().lost_until = Some(*end);
            }
            past.is_none() && !is_lost
        });
    }

    /// The first time of the next mark, which never falls. `now` lies before the schema that gave the keyspaces.
    pub fn mark(&mut self, progress: &Progress, now: Timestamp) -> Option<Timestamp> {
        let own_time = |name: &Name| self.short.get(name).and_then(|short| short.complete_until);
        let proven =
            |name: &Name| progress.proven(name).filter(|it| it.is_of_all || !self.in_flight.contains_key(name));
        let time = |name: &Name| proven(name).map(|proven| proven.until).max(own_time(name).or(self.marked));
        let times = BTreeMap::from_iter(self.keyspaces.iter().map(|name| (name, time(name))));
        // Unused keyspaces hold no mark back even if they are the only ones: the last table in use may just have been dropped.
        let lately = Some(now.saturating_sub(limits::KEYSPACE_LAG_MAX));
        let is_idle = |name: &Name| self.unused_since(name).is_some() && progress.has_replicas(name, lately);
        let near = if self.of_users().all(is_idle) {
            lately
        } else {
            self.leading().into_iter().filter_map(time).max().map(|it| it.saturating_sub(limits::KEYSPACE_LAG_MAX))
        };
        let lags = times.iter().any(|(name, time)| *time < near && own_time(name).is_none());
        self.waits_since = self.waits_since.filter(|since| *since <= now).or(Some(now)).filter(|_| lags);
        let waits = self.waits_since > Some(now.saturating_sub(limits::KEYSPACE_LAG_MAX));
        let counted = times.iter().filter(|(name, time)| **time >= near || (waits && own_time(name).is_none()));
        self.marked = self.marked.max(counted.map(|(_, time)| *time).min().unwrap_or(Some(now)));
        for (name, time) in times {
            if time < self.marked {
                // Each change of this time stores a new catalog, so the time stays until the keyspace has caught up.
                self.short
                    .entry(name.clone())
                    .or_default()
                    .complete_until
                    .get_or_insert(time.unwrap_or(Timestamp::MIN));
            } else if let Some(short) = self.short.get_mut(name) {
                short.complete_until = None;
            }
        }
        self.short.retain(|_, short| *short != Shortfall::default());
        self.marked
    }

    /// The keyspaces for which the last mark does not hold.
    pub fn shortfalls(&self, progress: &Progress) -> BTreeMap<Name, Shortfall> {
        let until = self.marked.map(|marked| marked.saturating_sub(limits::KEYSPACE_LAG_MAX));
        let shown = |(name, short): (&Name, &Shortfall)| {
            let is_read = || short.complete_until.is_none() || progress.has_replicas(name, until);
            (name.clone(), Shortfall { unused_since: self.unused_since(name).filter(|_| is_read()), ..*short })
        };
        self.short.iter().filter(|(name, _)| self.is_of_users(name)).map(shown).collect()
    }
}
