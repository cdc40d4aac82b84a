//! A feed's place in each log, and what that proves for each keyspace (`docs/mechanism/changes.md`).
//!
//! A log that is merely unread can hold the time of marks back. A log that has lost unread records is a *hole*, and holes that
//! could hide a quorum write are a gap. `quorum` says which logs are enough, and `sloppy` what fallback nodes add.

use super::{
    mutant::{Mutant, planted},
    places::{Place, Places, Standing},
    quorum::{Completeness, Extent, Quorums, Readings, Times},
    sloppy::SloppyRule,
};
use crate::{limits, verbs::PageFacts};
use kula_placement::{KeyspaceSettings, Mode, Pool, Ring, Turnover};
use kula_storage::engine::{ChangesFrom, LogPlace, PastPage};
use kula_types::{Name, NodeId, Timestamp, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// The writes whose logs a feed needs.
pub struct Members<'a> {
    pub ring: &'a Ring,
    pub keyspaces: &'a [Name],
    /// The only data centre that counts.
    pub dc: Option<&'a str>,
    pub tokens: RangeInclusive<Token>,
}

/// The reason why writes may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gap {
    /// The ring has forgotten who left since the cursor.
    Turnovers,
    /// The logs of these nodes have holes.
    Holes(Vec<NodeId>),
}

pub struct Progress {
    ring_version: u64,
    /// Invariant after `follow`: both have the same nodes, among them each member that the quorums of a group name.
    logs: BTreeMap<NodeId, Place>,
    readings: Readings,
    groups: Vec<Group>,
    /// The members whose logs could be followed, and those that are followed whatever they hold.
    members: BTreeSet<NodeId>,
    pinned: BTreeSet<NodeId>,
    follows_all: bool,
    /// The keyspaces for which the groups' quorums were made; None if they must be made anew.
    keyspaces: Option<Vec<Name>>,
    /// The latest past time up to which a log was read, unless a page of the present has followed.
    past_until: Option<Timestamp>,
}

/// Keyspaces with the same replicas and the same past.
struct Group {
    keyspaces: BTreeSet<Name>,
    proof: Proof,
    quorums: Quorums,
    has_gap: bool,
}

#[derive(Clone, PartialEq, Eq)]
struct Proof {
    standing: Standing,
    sloppy: SloppyRule,
    /// While unread writes may be sloppy ones: the time since which the keyspace is known to be strict.
    strict_since: Option<Timestamp>,
    proven: Option<Completeness>,
}

impl Members<'_> {
    fn has_dc(&self, dc: &str) -> bool {
        self.dc.is_none_or(|only| only == dc)
    }
}

impl Proof {
    fn of(standing: Standing) -> Proof {
        Proof { standing, sloppy: SloppyRule::default(), strict_since: None, proven: None }
    }
}

impl Progress {
    /// The progress of a new feed, which has no place in any log yet. `logged_from` is the time since which nodes must
    /// log the feed's writes. It is given only if one logged write proves that a node logs them all.
    pub fn new(members: &Members<'_>, logged_from: Option<Timestamp>, now: Timestamp) -> Progress {
        let ring_version = members.ring.version;
        let standings = [(BTreeSet::new(), Standing::new(ring_version, Some(now)))].into();
        let mut progress =
            Progress::resume(Places { ring_version, logs: BTreeMap::new(), follows_all: true, standings });
        progress.take_ring(members, &[], now);
        for (node, place) in &mut progress.logs {
            if logged_from.is_some() {
                place.from = ChangesFrom::Since { time: now, logged_from };
            } else {
                place.from = ChangesFrom::End;
                progress.groups.iter_mut().for_each(|group| _ = group.proof.standing.holes.insert(*node, None));
            }
        }
        progress
    }

    /// The progress at a cursor. It proves nothing before `follow`.
    pub fn resume(Places { ring_version, logs, follows_all, standings }: Places) -> Progress {
        let group = |(keyspaces, standing)| Group {
            keyspaces,
            proof: Proof::of(standing),
            quorums: Quorums::default(),
            has_gap: false,
        };
        let (groups, (readings, members, pinned)) = (standings.into_iter().map(group).collect(), Default::default());
        Progress {
            ring_version,
            logs,
            readings,
            groups,
            members,
            pinned,
            follows_all,
            keyspaces: None,
            past_until: None,
        }
    }

    pub fn places(&self) -> Places {
        let standings = self.groups.iter().map(|it| (it.keyspaces.clone(), it.proof.standing.clone())).collect();
        Places { ring_version: self.ring_version, logs: self.logs.clone(), follows_all: self.follows_all, standings }
    }

    pub fn ring_version(&self) -> u64 {
        self.ring_version
    }

    /// The logs that are followed, each with the start of its next page.
    pub fn logs(&self) -> impl Iterator<Item = (NodeId, ChangesFrom)> {
        self.logs.iter().map(|(node, place)| (*node, place.from))
    }

    pub fn follows(&self, node: NodeId) -> bool {
        self.logs.contains_key(&node)
    }

    /// The logs in which the feed has no place yet.
    pub fn unplaced(&self) -> impl Iterator<Item = NodeId> {
        self.logs().filter(|(_, from)| !matches!(from, ChangesFrom::After(_))).map(|(node, _)| node)
    }

    pub fn finished(&self) -> impl Iterator<Item = NodeId> {
        self.logs.iter().filter(|(_, place)| place.finished.is_some()).map(|(node, _)| *node)
    }

    pub fn holes(&self) -> BTreeSet<NodeId> {
        self.groups.iter().flat_map(|group| group.proof.standing.holes.keys().copied()).collect()
    }

    pub fn has_holes(&self, keyspace: &Name) -> bool {
        self.group(keyspace).is_some_and(|group| !group.proof.standing.holes.is_empty())
    }

    /// The gap of a keyspace, if the holes could hide one of its quorum writes.
    pub fn gap(&self, keyspace: &Name) -> Option<Gap> {
        let group = self.group(keyspace).filter(|group| group.has_gap)?;
        Some(Gap::Holes(group.proof.standing.holes.keys().copied().collect()))
    }

    /// Gives up the unread writes of the keyspaces that have a gap, so that their later writes can be proven.
    pub fn skip_gaps(&mut self, now: Timestamp) {
        for group in self.groups.iter_mut().filter(|group| group.has_gap) {
            let Standing { tolerance, is_sloppy, .. } = group.proof.standing;
            group.proof.standing = Standing { tolerance, is_sloppy, ..Standing::new(self.ring_version, Some(now)) };
            (group.quorums.former, group.has_gap) = (Vec::new(), false);
        }
    }

    /// Whether the logs in which a new feed has its place meet all quorums of a keyspace.
    pub fn can_begin(&self, keyspace: &Name) -> bool {
        let unplaced = BTreeSet::from_iter(self.unplaced());
        self.group(keyspace).is_some_and(|it| it.quorums.present.meet_quorums(None, &|node| !unplaced.contains(&node)))
    }

    /// Whether each range of a keyspace has a replica whose log has no hole, and was read up to this time.
    pub fn has_replicas(&self, keyspace: &Name, until: Option<Timestamp>) -> bool {
        self.group(keyspace).is_some_and(|Group { proof, quorums, .. }| {
            quorums.present.have_replicas(&|node| {
                !proof.standing.holes.contains_key(&node) && until.is_none_or(|until| self.is_read(node, until))
            })
        })
    }

    /// Whether unread writes may have had other replicas than new ones have.
    pub fn has_former_replicas(&self) -> bool {
        self.groups.iter().any(|group| !group.quorums.former.is_empty())
    }

    pub fn has_guests(&self) -> bool {
        self.groups.iter().any(|group| group.proof.standing.is_sloppy)
            && self.readings.values().any(|reading| reading.has_guests)
    }

    /// Whether a log was read up to this time.
    pub fn is_read(&self, node: NodeId, until: Timestamp) -> bool {
        self.readings.get(&node).is_some_and(|reading| reading.read.until >= Some(until))
    }

    /// The promise for a keyspace at the last `prove`. Its time never falls.
    pub fn proven(&self, keyspace: &Name) -> Option<Completeness> {
        self.group(keyspace)?.proof.proven
    }

    fn group(&self, keyspace: &Name) -> Option<&Group> {
        self.groups.iter().find(|group| group.keyspaces.is_empty() || group.keyspaces.contains(keyspace))
    }

    /// Takes a place that a node gave before the feed was opened, so that nothing is missing before it.
    pub fn begin_at(&mut self, node: NodeId, head: LogPlace) {
        assert!(self.logs.insert(node, Place::at(ChangesFrom::After(head))).is_some(), "the log is followed");
        self.groups.iter_mut().for_each(|group| _ = group.proof.standing.holes.remove(&node));
    }

    /// Follows the ring and the keyspaces. Returns whether they have changed.
    pub(super) fn follow(&mut self, members: &Members<'_>, now: Timestamp) -> Result<bool, Gap> {
        assert!(members.ring.version >= self.ring_version, "a feed is refused a cursor from a later ring");
        if members.ring.version == self.ring_version && self.keyspaces.as_deref() == Some(members.keyspaces) {
            return Ok(false);
        }
        let turnovers = Vec::from_iter(members.ring.history().since(self.ring_version).ok_or(Gap::Turnovers)?);
        self.take_ring(members, &turnovers, now);
        Ok(true)
    }

    fn take_ring(&mut self, members: &Members<'_>, turnovers: &[&Turnover], now: Timestamp) {
        let (ring, departed) = (members.ring, self.take_departures(members, turnovers));
        self.members = ring.nodes.iter().filter(|node| members.has_dc(&node.dc)).map(|node| node.id).collect();
        self.groups = self.regrouped(members, turnovers, &departed, now);
        let mut needed = BTreeMap::new();
        for Group { proof: Proof { standing, .. }, quorums, .. } in &self.groups {
            for node in quorums.nodes().filter(|node| ring.node(*node).is_some()) {
                let since = needed.entry(node).or_insert(Some(now));
                *since = standing.whole_until.min(*since);
            }
        }
        // A leaving node waits for its readers.
        let is_pinned = |node: &NodeId| ring.is_leaving(*node) && self.follows(*node);
        self.pinned = self.members.iter().copied().filter(is_pinned).collect();
        needed.extend(self.pinned.iter().map(|node| (*node, None)));
        for (node, since) in needed {
            let since = since.filter(|_| !self.follows_all).map(|time| ChangesFrom::Since { time, logged_from: None });
            self.logs.entry(node).or_insert(Place::at(since.unwrap_or(ChangesFrom::Beginning)));
        }
        (self.ring_version, self.keyspaces) = (ring.version, Some(members.keyspaces.to_vec()));
        self.note_logs();
        self.readings.values_mut().for_each(|reading| reading.follow(ring.version));
        self.find_gaps();
    }

    /// Ends the logs of the nodes that have left. Returns those of them that were not read to their end.
    fn take_departures(&mut self, members: &Members<'_>, turnovers: &[&Turnover]) -> Vec<NodeId> {
        let mut departed = Vec::new();
        for turnover in turnovers {
            for (node, dc) in &turnover.left {
                if members.has_dc(dc) {
                    self.logs.entry(*node).or_insert(Place::at(ChangesFrom::Beginning));
                }
                // A node that has only moved to another data centre still has its log.
                if members.ring.node(*node).is_none()
                    && self.logs.remove(node).is_some_and(|it| it.finished.is_none() || it.finished != turnover.begun)
                {
                    departed.push(*node);
                }
            }
        }
        if planted(Mutant::DepartureIsNoHole) {
            departed.clear();
        }
        departed
    }

    fn regrouped(
        &self,
        members: &Members<'_>,
        turnovers: &[&Turnover],
        departed: &[NodeId],
        now: Timestamp,
    ) -> Vec<Group> {
        let (Members { ring, dc, tokens, .. }, mut groups) = (members, Vec::<(KeyspaceSettings, Group)>::new());
        let (latest, mut fewest) =
            (self.groups.iter().filter_map(|it| it.proof.standing.whole_until).max(), BTreeMap::new());
        for (name, settings) in members.keyspaces.iter().filter_map(|name| Some((name, ring.settings(name)?))) {
            let known = self.group(name).map(|group| group.proof.clone());
            let mut proof = known.unwrap_or_else(|| Proof::of(Standing::new(self.ring_version, latest)));
            let standing = &mut proof.standing;
            standing.holes.extend(departed.iter().map(|node| (*node, Some(now))));
            let copies = fewest.entry((settings.replication(), &settings.next));
            let copies = *copies.or_insert_with(|| ring.fewest_copies(settings, *dc).unwrap_or(0));
            standing.set_tolerance(copies / 2, turnovers.iter().filter_map(|it| Some(it.copies.get(name)? / 2)), now);
            standing.is_sloppy |= settings.mode == Mode::Sloppy;
            let mode = if standing.is_sloppy { Mode::Sloppy } else { Mode::Strict };
            proof.strict_since = proof.strict_since.or(Some(now)).filter(|_| mode != settings.mode);

            let (former, counts_members) = self.former_replicas(members, name, &proof.standing);
            let settings = KeyspaceSettings { mode, ..settings.clone() };
            match groups.iter_mut().find(|(of, it)| *of == settings && it.proof == proof && it.quorums.former == former)
            {
                Some((_, group)) => _ = group.keyspaces.insert(name.clone()),
                None => {
                    let quorums =
                        Quorums { present: ring.replica_sets(&settings, *dc, tokens), former, counts_members };
                    groups.push((settings, Group { keyspaces: [name.clone()].into(), proof, quorums, has_gap: false }));
                }
            }
        }
        groups.into_iter().map(|(_, group)| group).collect()
    }

    /// The pools that may have unread writes, and whether they are only a count of members.
    fn former_replicas(&self, members: &Members<'_>, keyspace: &Name, standing: &Standing) -> (Vec<Pool>, bool) {
        let ring = members.ring;
        let mut known = ring.former_replicas(keyspace, members.dc, &members.tokens, standing.settled);
        if let Some(pools) = &mut known {
            // The ring lists a set once, with the last range that lost it. These tokens may have lost it long before.
            let moved = ring.all_owned_since(*members.tokens.start(), *members.tokens.end());
            pools.iter_mut().for_each(|pool| pool.until = pool.until.min(moved));
            pools.retain(|pool| pool.until > standing.settled);
        }
        // Any node may have been a fallback.
        let has_departures = standing.holes.keys().any(|node| ring.node(*node).is_none());
        known.take_if(|pools| standing.is_sloppy && (has_departures || !pools.is_empty()));
        if planted(Mutant::FormerReplicasIgnored) {
            known = Some(Vec::new());
        }
        if planted(Mutant::MembersCounted) {
            known = None;
        }
        let nodes = self.members.iter().chain(self.logs.keys()).chain(standing.holes.keys()).copied();
        match known {
            Some(pools) => (pools, false),
            None => (vec![Pool::any_of(nodes, 2 * standing.lowest_tolerance() as usize + 1, ring.version)], true),
        }
    }

    fn note_logs(&mut self) {
        self.readings.retain(|node, _| self.logs.contains_key(node));
        self.logs.keys().for_each(|node| _ = self.readings.entry(*node).or_default());
        self.follows_all = self.members.iter().all(|node| self.logs.contains_key(node));
    }

    fn find_gaps(&mut self) {
        for group in &mut self.groups {
            group.has_gap = !group.quorums.are_met(&group.proof.standing, &self.readings, None, &|_| true);
        }
    }

    /// A page has arrived, and none of its events was sent yet.
    pub(super) fn received(&mut self, node: NodeId, page: &PageFacts, now: Timestamp) {
        let Some((place, reading)) = self.logs.get(&node).zip(self.readings.get_mut(&node)) else { return };
        if planted(Mutant::HoleIgnored) {
            return;
        }
        if page.has_hole || place.from == ChangesFrom::End {
            reading.sample = None;
            self.groups.iter_mut().for_each(|group| _ = group.proof.standing.holes.insert(node, Some(now)));
            self.find_gaps();
        }
    }

    /// Notes that all events of a page were sent. The page's head lies after all writes from before `time`, and after
    /// those of the rings before `settled`.
    pub(super) fn sent(&mut self, node: NodeId, page: &PageFacts, time: Timestamp, settled: u64) {
        let Some((place, reading)) = self.logs.get_mut(&node).zip(self.readings.get_mut(&node)) else { return };
        self.past_until = None;
        let is_at_head = page.last == page.head;
        *place = Place { from: ChangesFrom::After(page.last), finished: page.handed_over.filter(|_| is_at_head) };
        reading.has_guests = page.has_guests;
        if planted(Mutant::GuestsIgnored) {
            reading.has_guests = false;
        }
        let clear_until = Some(time).filter(|_| !reading.has_guests);
        let mut extent = Extent { until: Some(time), clear_until, settled, ring_version: page.ring_version };
        if planted(Mutant::NewerRingBelieved) {
            extent.ring_version = 0;
        }
        if is_at_head || reading.sample.is_none() {
            reading.sample = Some((page.head, extent));
        }
        if planted(Mutant::HeadNotAwaited) {
            reading.sample = Some((page.last, extent));
        }
        if let Some((_, reached)) = reading.sample.take_if(|(head, _)| *head <= page.last) {
            reading.reach(reached, self.ring_version);
        }
    }

    /// As `sent`, for a page that ends at a past time. That time is by the other node's clock.
    pub(super) fn sent_of_past(&mut self, node: NodeId, page: &PageFacts, past: PastPage) {
        let Some((place, reading)) = self.logs.get_mut(&node).zip(self.readings.get_mut(&node)) else { return };
        (*place, reading.has_guests) = (Place::at(ChangesFrom::After(page.last)), page.has_guests);
        let until =
            past.whole_until.filter(|_| past.is_last).map(|time| time.saturating_sub(super::catch_up::CLOCKS_APART));
        let clear_until = until.filter(|_| !page.has_guests);
        reading.reach(Extent { until, clear_until, settled: 0, ring_version: page.ring_version }, self.ring_version);
        self.past_until = self.past_until.max(Some(past.until));
    }

    /// Computes what a mark can promise now, and drops the state that is no longer needed.
    pub(super) fn prove(&mut self, now: Timestamp) {
        for group in self.groups.iter_mut().filter(|group| !group.has_gap) {
            assert!(group.quorums.present.nodes().iter().all(|node| self.readings.contains_key(node)));
            let (before, was_sloppy) = (group.proof.proven.map(|proven| proven.until), group.proof.standing.is_sloppy);
            group.quorums.forget_covered(&mut group.proof.standing, &self.readings, self.ring_version, before, now);
            let latest =
                self.past_until.map(|past| self.readings.values().filter_map(|it| it.read.until).fold(past, Ord::max));
            group.prove(&self.readings, latest.unwrap_or(now));
            assert!(group.proof.proven.map(|proven| proven.until) >= before, "the time of marks never falls");
            self.keyspaces.take_if(|_| was_sloppy != group.proof.standing.is_sloppy);
        }
        let mut needed = &self.holes() | &self.pinned;
        needed.extend(self.groups.iter().flat_map(|group| group.quorums.nodes()));
        // A node that has given its ranges away may still be the only one with a write below quorum.
        let is_unread = |node: &NodeId| self.readings.get(node).is_none_or(|it| it.read.settled < self.ring_version);
        self.logs.retain(|node, _| needed.contains(node) || is_unread(node));
        self.note_logs();
    }
}

impl Group {
    fn prove(&mut self, readings: &Readings, now: Timestamp) {
        let Proof { standing, sloppy, strict_since, proven } = &mut self.proof;
        let least = proven.map(|proven| proven.until);
        let by_quorum = |times: &Times| self.quorums.latest(standing, readings, times, least);
        let times = |time: fn(&Extent) -> Option<Timestamp>| -> Times {
            readings.iter().filter_map(|(node, reading)| Some((*node, time(&reading.read)?))).collect()
        };
        let found = match standing.is_sloppy {
            false => by_quorum(&times(|read| read.until)),
            true if readings.values().any(|reading| reading.has_guests) => None,
            true => sloppy.prove(times(|read| read.clear_until), now, by_quorum),
        };
        let Some(found) = found.filter(|found| least <= Some(found.until)) else { return };
        (*proven, standing.whole_until) = (Some(found), Some(found.until));
        if strict_since.take_if(|since| found.until >= since.saturating_add(limits::WRITE_SPAN)).is_some() {
            (standing.is_sloppy, *sloppy) = (false, SloppyRule::default());
        }
    }
}
