//! The log of the last commands of all nodes. Pure.
//!
//! Joining two logs keeps the newest entries of both, so it does not matter in which order, how often or through whom entries
//! come: all nodes end with the same log.

use crate::{Entry, EntryId};
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

/// Commands that are kept.
pub const ENTRIES_MAX: usize = 1_000;
/// Commands that are kept of each role but `operator`. Every role can change its own password any number of times.
pub const ROLE_ENTRIES_MAX: usize = 250;
/// Refusals that are kept beside them. Anybody can cause those, so they must not displace commands.
pub const REFUSALS_MAX: usize = 500;
/// Bytes of any text in an entry. A longer text is cut on the node that records it, and refused from peers.
pub const TEXT_BYTES_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    entries: BTreeMap<EntryId, Entry>,
}

impl Log {
    /// Takes what is new of these entries and keeps the newest commands and refusals of all. Entries with texts out of bounds are left out.
    pub fn join(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let sound = entries.into_iter().filter(Entry::is_sound);
        self.entries.extend(sound.map(|entry| (entry.id, entry)));
        self.keep_newest_of_each_role();
        self.keep_newest(ENTRIES_MAX, |entry| !entry.is_refusal());
        self.keep_newest(REFUSALS_MAX, Entry::is_refusal);
    }

    fn keep_newest_of_each_role(&mut self) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let mut too_old = Vec::new();
        for entry in self.newest().filter(|entry| !entry.is_refusal()) {
            let Some(role) = entry.role.as_deref().filter(|role| *role != "operator") else { continue };
            let count = counts.entry(role).or_default();
            *count += 1;
            if *count > ROLE_ENTRIES_MAX {
                too_old.push(entry.id);
            }
        }
        for id in too_old {
            self.entries.remove(&id);
        }
    }

    fn keep_newest(&mut self, count: usize, is_counted: impl Fn(&Entry) -> bool) {
        let Some(too_old) = self.newest().filter(|entry| is_counted(entry)).nth(count).map(|entry| entry.id) else {
            return;
        };
        self.entries.retain(|id, entry| *id > too_old || !is_counted(entry));
    }

    /// A hash of the entries' ids. Two logs that hold the same entries have the same digest.
    pub fn digest(&self) -> u64 {
        // Fixed keys: the digest is compared between processes.
        let mut hasher = DefaultHasher::new();
        self.entries.keys().for_each(|id| (id.at.micros(), id.node, id.process, id.number).hash(&mut hasher));
        hasher.finish()
    }

    /// The entries to send to a node whose log has this digest: none if the digests are equal, otherwise all.
    pub fn answer(&self, digest: u64) -> Vec<Entry> {
        if digest == self.digest() { Vec::new() } else { self.entries.values().cloned().collect() }
    }

    /// Newest first.
    pub fn newest(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().rev()
    }
}

impl Entry {
    fn is_refusal(&self) -> bool {
        (400..500).contains(&self.status)
    }

    fn is_sound(&self) -> bool {
        let texts = [
            Some(&self.node),
            Some(&self.command),
            self.code.as_ref(),
            self.from.as_ref(),
            self.role.as_ref(),
            self.trace.as_ref(),
        ];
        texts.into_iter().flatten().all(|text| text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{NodeId, Timestamp};
    use proptest::prelude::*;

    fn entry(number: u64) -> Entry {
        Entry {
            id: EntryId {
                at: Timestamp::from_micros(i64::try_from(number / 3).unwrap()).unwrap(),
                node: NodeId("00000000-0000-0000-0000-000000000001".parse().unwrap()),
                process: number % 3,
                number,
            },
            node: "n1".into(),
            command: "POST /v1/keyspaces".into(),
            status: 201,
            code: None,
            from: None,
            role: None,
            trace: None,
        }
    }

    fn log(numbers: impl IntoIterator<Item = u64>) -> Log {
        let mut log = Log::default();
        log.join(numbers.into_iter().map(entry));
        log
    }

    #[test]
    fn the_newest_thousand_are_kept() {
        let log = log(0..3_000);
        assert_eq!(log.newest().count(), ENTRIES_MAX);
        assert_eq!((log.newest().next(), log.newest().last()), (Some(&entry(2_999)), Some(&entry(2_000))));
    }

    #[test]
    fn a_flood_of_refusals_displaces_no_command() {
        let mut log = log(0..10);
        log.join((10..5_000).map(|number| Entry { status: 401, ..entry(number) }));
        assert_eq!((log.newest().count(), log.newest().last()), (10 + REFUSALS_MAX, Some(&entry(0))));
    }

    #[test]
    fn one_role_cannot_displace_the_commands_of_others() {
        let mut log = log(0..10);
        log.join((10..5_000).map(|number| Entry { role: Some("ann".into()), ..entry(number) }));
        assert_eq!((log.newest().count(), log.newest().last()), (10 + ROLE_ENTRIES_MAX, Some(&entry(0))));
    }

    #[test]
    fn a_text_out_of_bounds_is_not_taken_from_a_peer() {
        let mut log = Log::default();
        log.join([Entry { command: "x".repeat(TEXT_BYTES_MAX + 1), ..entry(1) }]);
        log.join([Entry { role: Some("a\nb".into()), ..entry(2) }]);
        assert_eq!(log, Log::default());
    }

    #[test]
    fn a_log_answers_only_to_another_one() {
        assert_eq!(log([1, 2]).answer(log([2, 1]).digest()), []);
        assert_eq!(log([1, 2]).answer(log([2]).digest()).len(), 2);
    }

    proptest! {
        /// However entries come, all nodes end with the same log.
        #[test]
        fn joins_in_any_order_end_in_one_log(
            mut numbers in prop::collection::vec(0..2_500u64, 0..3_000),
            cut in any::<prop::sample::Index>(),
        ) {
            let whole = log(numbers.clone());
            let later = numbers.split_off(cut.index(numbers.len() + 1));
            let mut joined = log(later.into_iter().rev());
            joined.join(log(numbers).answer(0));
            prop_assert_eq!(joined.digest(), whole.digest());
            prop_assert_eq!(joined, whole);
        }
    }
}
