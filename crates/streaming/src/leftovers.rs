//! Keeps this node from getting a range while it still has old data of that range (ADR 0024). Pure.
//!
//! A source sends no sealed tombstone, so nothing would hide a deleted value that is left here: by a clean-up that has
//! dropped only its tombstone, or in a directory that was restored from a copy. So the node reads the first key of each
//! range that it is about to get, has its shards drop what it finds, and is ready for the transfer once all are empty.

use crate::{
    clean_up::Flushed,
    limits,
    machine::{Effect, View},
};
use kula_actor::Reply;
use kula_placement::{Arrival, Phase, Ring};
use kula_replica::SchemaState;
use kula_schema::{Schema, SchemaDigest};
use kula_storage::{
    RangePage, ReadRange, RepairRequest, StorageError,
    engine::{OwnedTokens, Sharding, TokenSet, sstable::TokenSpan},
};
use kula_types::{DecoratedKey, Map, Mono, Name, NodeId, Seal, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

pub(crate) type ByKeyspace = BTreeMap<Name, TokenSet>;
/// Tables with the same history share one set.
type ByTable = BTreeMap<TableId, Arc<TokenSet>>;

/// The question whether a shard stores anything in a range, sealed tombstones included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub shard: u16,
    table: TableId,
    tokens: TokenSpan,
    /// Whether the tokens enclose several incoming ranges. A new node then needs one probe for all of them.
    is_hull: bool,
}

impl Probe {
    /// The message for the shard.
    pub fn request(self, reply: Reply<Result<RangePage, StorageError>>) -> RepairRequest {
        let (table, after, through) = (self.table, DecoratedKey::before(self.tokens.first), self.tokens.last);
        let read = ReadRange { table, after, within: None, through, partitions_max: 1, bytes_max: 1, reply };
        RepairRequest::ReadStored(read)
    }
}

pub(crate) struct Leftovers {
    me: NodeId,
    sharding: Sharding,
    ring_version: u64,
    /// The ranges that this node will get, and whose writes it does not take yet.
    incoming: Vec<Arrival>,
    /// The probes that have not found their range empty, the next one last. None until they are planned.
    probes: Option<Vec<Probe>>,
    /// The incoming tokens that must be empty.
    fenced: ByTable,
    /// The schema from which `fenced` was derived; None if the ring has changed since.
    schema: Option<SchemaDigest>,
    is_probing: bool,
    /// Shards that were asked to flush, and get their clean-up when they answer.
    flushing: BTreeSet<u16>,
    next_clean_up: Mono,
    /// Time from one clean-up to the next. A merge that was under way may have copied leftovers into a newer SSTable.
    backoff: Duration,
    cause: Option<&'static str>,
}

impl Leftovers {
    pub fn new(me: NodeId, sharding: Sharding, ring: &Ring) -> Leftovers {
        Leftovers {
            me,
            sharding,
            ring_version: ring.version,
            incoming: incoming(me, ring),
            probes: None,
            fenced: ByTable::new(),
            schema: None,
            is_probing: false,
            flushing: BTreeSet::new(),
            next_clean_up: Mono::default(),
            backoff: limits::LEFTOVERS_RETRY_MIN,
            cause: None,
        }
    }

    /// Whether this node has nothing of the ranges that it will get.
    pub fn are_gone(&self) -> bool {
        self.incoming.is_empty() || self.probes.as_ref().is_some_and(Vec::is_empty)
    }

    /// The reason why the transfer waits for this node, as text for operators.
    pub fn cause(&self) -> Option<&'static str> {
        self.cause.filter(|_| !self.are_gone())
    }

    /// Handles a new ring in force. A `tick` must follow.
    pub fn take_ring(&mut self, ring: &Ring) {
        (self.ring_version, self.incoming, self.schema) = (ring.version, incoming(self.me, ring), None);
    }

    /// Begins the search anew if more tokens must be empty now. A range that was found empty stays so until this node takes
    /// its writes.
    pub fn take_schema(&mut self, schema: &Schema) {
        let digest = schema.digest();
        if self.schema.replace(digest) == Some(digest) {
            return;
        }
        // A generation that has begun during the search has no leftovers, so truncates and drops do not set the search back.
        let current = |(table, tokens)| Some((schema.current(table)?.id, tokens));
        self.fenced = std::mem::take(&mut self.fenced).into_iter().filter_map(current).collect();
        self.probes.iter_mut().for_each(|probes| probes.retain(|probe| schema.table(probe.table).is_some()));
        let fenced = by_fenced_table(&self.incoming, schema, |tokens| tokens);
        if !covers(&self.fenced, &fenced) || (!self.are_gone() && !covers(&fenced, &self.fenced)) {
            (self.probes, self.cause) = (None, None);
            (self.next_clean_up, self.backoff) = (Mono::default(), limits::LEFTOVERS_RETRY_MIN);
        }
        self.fenced = fenced;
    }

    /// Goes on with the search.
    pub fn tick(&mut self, view: View<'_>, effects: &mut Vec<Effect>) {
        self.take_schema(view.schema);
        self.probe(view, effects);
    }

    /// Sends the next probe, unless one is under way.
    fn probe(&mut self, view: View<'_>, effects: &mut Vec<Effect>) {
        if self.are_gone() || self.is_probing {
            return;
        }
        // A schema that went back may lack tables' fences.
        if view.schema_state == SchemaState::Restored {
            self.cause = Some("waits for members to confirm its schema");
            return;
        }
        let probes = self.probes.get_or_insert_with(|| plan(&self.fenced, self.sharding));
        self.is_probing = !probes.is_empty();
        effects.extend(probes.last().copied().map(Effect::Probe));
    }

    /// Takes a shard's answer. A probe that fails or finds something is repeated at the next tick.
    pub fn probed(
        &mut self,
        view: View<'_>,
        probe: Probe,
        outcome: Result<RangePage, StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        self.is_probing = false;
        let Some(probes) = self.probes.as_mut().filter(|probes| probes.last() == Some(&probe)) else { return };
        match outcome {
            Ok(page) if page.rows.is_empty() && page.resume.is_none() => {
                probes.pop();
                self.probe(view, effects);
            }
            Ok(_) | Err(StorageError::Damaged { .. }) if probe.is_hull => {
                probes.pop();
                let spans = self.fenced.get(&probe.table).into_iter().flat_map(|all| all.spans());
                let spans = spans.filter(|span| self.sharding.shards_of(span.first, span.last).contains(&probe.shard));
                probes.extend(spans.map(|&tokens| Probe { tokens, is_hull: false, ..probe }));
                self.probe(view, effects);
            }
            Ok(_) => {
                self.cause = Some(if self.incoming.iter().all(|arrival| is_held_elsewhere(arrival, view.reaches)) {
                    "drops old data of ranges that it gets; that needs room, undamaged SSTables, and no other merge"
                } else {
                    "has old data of ranges that it gets, and keeps it while their owners are away"
                });
                self.flush(view.now, effects);
            }
            Err(StorageError::Damaged { .. }) => {
                self.cause = Some("has a damaged block in a range that it gets: `kula scrub`")
            }
            Err(_) => {}
        }
    }

    fn flush(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if now < self.next_clean_up || !self.flushing.is_empty() {
            return;
        }
        self.next_clean_up = now.after(self.backoff);
        self.backoff = (2 * self.backoff).min(limits::LEFTOVERS_RETRY_MAX);
        self.flushing = (0..self.sharding.shards()).collect();
        effects.extend(self.flushing.iter().map(|&shard| Effect::Flush { shard, ring_version: self.ring_version }));
    }

    /// Lets a shard drop the leftovers from the SSTables that it has now.
    pub fn flushed(&mut self, view: View<'_>, Flushed { shard, generation, .. }: Flushed, effects: &mut Vec<Effect>) {
        // Under a later ring the replicas may have taken writes that must stay.
        let is_due = self.flushing.remove(&shard) && view.ring_version == self.ring_version && !self.are_gone();
        let Some(through) = generation.filter(|_| is_due) else { return };
        // Owners that are away may be lost for good, and the leftovers are then the last copy.
        let dropped = self.incoming.iter().filter(|arrival| is_held_elsewhere(arrival, view.reaches));
        let kept = by_fenced_table(dropped, view.schema, |tokens| TokenSet::all().without(&tokens));
        let owned = OwnedTokens { through, by_table: Arc::new(kept), is_exact: true };
        effects.push(Effect::CleanUp { shard, owned });
    }
}

/// The ranges in `Phase::Old` of which `me` is a new owner. Those with too few sources are left out: the operator has
/// accepted their loss, and a deleted value that returns is better than a last copy that is dropped.
fn incoming(me: NodeId, ring: &Ring) -> Vec<Arrival> {
    let mut arrivals = ring.arrivals_left();
    arrivals.retain(|arrival| {
        let token = arrival.range.through;
        // With fewer copies, owners that stay fetch data too.
        let is_new =
            || ring.settings(&arrival.keyspace).is_some_and(|of| !ring.owner_sets(of, token).before.contains(&me));
        arrival.node == me && ring.phase(token) == Phase::Old && is_new() && is_held_elsewhere(arrival, &|_| true)
    });
    arrivals
}

/// Whether owners within reach have every write of the range that a quorum acknowledged, also a local one of this data centre.
fn is_held_elsewhere(Arrival { quorum, .. }: &Arrival, reaches: &dyn Fn(NodeId) -> bool) -> bool {
    // A stranded keyspace has no owners, and its quorum needs none.
    let need = quorum.need.max(1);
    quorum.owners.iter().filter(|owner| reaches(**owner)).count() >= need && quorum.choose(reaches).is_ok()
}

pub(crate) fn tokens_of<'a>(arrivals: impl IntoIterator<Item = &'a Arrival>) -> ByKeyspace {
    let mut spans: BTreeMap<&Name, Vec<TokenSpan>> = BTreeMap::new();
    for arrival in arrivals {
        let more = arrival.range.spans().into_iter().map(|span| TokenSpan { first: *span.start(), last: *span.end() });
        spans.entry(&arrival.keyspace).or_default().extend(more);
    }
    spans.into_iter().map(|(keyspace, spans)| (keyspace.clone(), spans.into_iter().collect())).collect()
}

/// Whether a source may have purged tombstones: no range moves before this node has its fence (`conductor.rs`). After an
/// accepted loss it may lack real data instead (`docs/mechanism/seal.md`, rule 7).
fn forbids_leftovers(seal: &Seal) -> bool {
    seal.fenced.is_some() && (seal.given_up.is_none() || seal.agreed().is_some())
}

/// For each table that has any: the arriving tokens whose seal forbids leftovers, after `convert`.
fn by_fenced_table<'a>(
    arrivals: impl IntoIterator<Item = &'a Arrival>,
    schema: &Schema,
    convert: impl Fn(TokenSet) -> TokenSet,
) -> ByTable {
    let (arriving, mut shared, mut by_table) = (tokens_of(arrivals), Map::default(), ByTable::new());
    for table in schema.tables() {
        let Some(arriving) = arriving.get(&table.keyspace) else { continue };
        let tokens = shared.entry((&table.keyspace, table.seals())).or_insert_with(|| {
            let fenced = table.seals().tokens_where(forbids_leftovers).intersection(arriving);
            (!fenced.is_empty()).then(|| Arc::new(convert(fenced)))
        });
        by_table.extend(tokens.clone().map(|tokens| (table.id, tokens)));
    }
    by_table
}

/// Whether `all` has each token of `some`. Sets that tables share are compared once.
fn covers(all: &ByTable, some: &ByTable) -> bool {
    let mut compared = BTreeSet::new();
    some.iter().all(|(table, some)| {
        all.get(table).is_some_and(|all| !compared.insert([all, some].map(Arc::as_ptr)) || some.without(all).is_empty())
    })
}

fn plan(fenced: &ByTable, sharding: Sharding) -> Vec<Probe> {
    let mut probes = Vec::new();
    for (&table, all) in fenced {
        let Some((first, last)) = all.spans().first().zip(all.spans().last()) else { continue };
        let (tokens, is_hull) = (TokenSpan { first: first.first, last: last.last }, first != last);
        let shards = sharding.shards_of(tokens.first, tokens.last);
        probes.extend(shards.into_iter().map(|shard| Probe { shard, table, tokens, is_hull }));
    }
    probes
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may stop")]
mod tests {
    use super::*;
    use crate::{
        arrived::Arrived,
        fixture::{key_at, node, ring},
        machine::{Event, Machine},
    };
    use kula_lattice::Join;
    use kula_placement::{PhaseStep, Replication, StagedChange};
    use kula_types::{Horizon, TableRanges, Timestamp, Token};

    /// The machine of n1, with one shard that has a key in each of the 16 partitions.
    struct Host {
        machine: Machine,
        ring: Ring,
        /// As `View::ring_version`.
        published: u64,
        schema: Schema,
        schema_state: SchemaState,
        are_others_up: bool,
        stored: BTreeSet<Token>,
        now: Mono,
    }

    fn keys(ring: &Ring) -> BTreeSet<Token> {
        (0..16).map(|partition| ring.range_in(0, partition).through).collect()
    }

    fn with_fence(given_up: Option<Timestamp>) -> Schema {
        let (mut schema, fenced) = (Schema::first(), Some(Horizon { epoch: 1, date: key_at(9).ts() }));
        let tables: Vec<TableId> = schema.tables().map(|table| table.id).collect();
        schema.join(schema.advance_seals(&tables, Seal { fenced, given_up, ..Seal::default() }));
        schema
    }

    impl Host {
        fn new(rf: u32, change: StagedChange) -> Host {
            Host::of(&ring(4, 16, rf), change)
        }

        fn of(ring: &Ring, change: StagedChange) -> Host {
            let ring = ring.with_staged(change).unwrap().begin_transfer(true).unwrap();
            Host {
                machine: Machine::new(
                    node(1).id,
                    Sharding::new(1, 0).unwrap(),
                    Arc::new(ring.clone()),
                    Arrived::default(),
                ),
                published: ring.version,
                schema: with_fence(None),
                schema_state: SchemaState::Confirmed,
                are_others_up: true,
                stored: keys(&ring),
                now: Mono::default(),
                ring,
            }
        }

        fn step(&mut self, event: Event) {
            let view = View {
                now: self.now,
                schema: &self.schema,
                schema_state: self.schema_state,
                ring_version: self.published,
                hints: &Default::default(),
                foreground: Default::default(),
                reaches: &|_| self.are_others_up,
                is_down: &|_| false,
            };
            let mut effects = Vec::new();
            self.machine.step(view, event, &mut effects);
            effects.into_iter().for_each(|effect| self.carry_out(effect));
        }

        fn carry_out(&mut self, effect: Effect) {
            if let Effect::Probe(probe) = effect {
                let resume =
                    self.stored.iter().copied().find(|key| probe.tokens.contains(*key)).map(DecoratedKey::before);
                self.step(Event::Probed { probe, outcome: Ok(RangePage { resume, ..RangePage::default() }) });
            } else if let Effect::Flush { shard, ring_version } = effect {
                self.step(Event::Flushed(Flushed { shard, ring_version, generation: Some(1) }));
            } else if let Effect::CleanUp { owned, .. } = effect {
                self.stored.retain(|key| owned.by_table.values().all(|kept| kept.contains(*key)));
            }
        }

        /// Whether the node reports the transfer's ring after two more ticks.
        fn becomes_ready(&mut self) -> bool {
            self.now = self.now.after(limits::LEFTOVERS_RETRY_MAX);
            (0..2).for_each(|_| self.step(Event::Tick));
            self.is_ready()
        }

        fn advance(&mut self, key: Token, seal: Seal) {
            let tables = self.schema.tables().map(|table| table.id).collect();
            let scope = [TableRanges { tables, tokens: TokenSpan { first: key, last: key }.into() }];
            self.schema.join(self.schema.advance_ranges(&scope, seal, None, key_at(40).ts()));
        }

        fn is_ready(&mut self) -> bool {
            let (sender, answers) = std::sync::mpsc::sync_channel(1);
            self.step(Event::AskedReport { reply: Reply::new(move |answer| sender.send(answer).unwrap()) });
            answers.recv().unwrap().unwrap().progress.ring_version >= self.ring.transfer.as_ref().unwrap().begun
        }

        fn step_all_partitions(&mut self, is_back: bool) {
            let phases = (0..).zip(&self.ring.transfer.as_ref().unwrap().phases);
            let steps: Vec<_> = phases.map(|(partition, &from)| PhaseStep { partition, from, is_back }).collect();
            self.ring = self.ring.with_steps(&steps).unwrap().unwrap();
            self.published = self.ring.version;
            self.step(Event::Ring(Arc::new(self.ring.clone())));
        }

        /// The keys of which the node has no copy any more.
        fn dropped(&self) -> BTreeSet<Token> {
            &keys(&self.ring) - &self.stored
        }

        /// The keys that the node has to fetch; at least one.
        fn fetched(&self) -> BTreeSet<Token> {
            let own = self.ring.arrivals_left().into_iter().filter(|arrival| arrival.node == node(1).id);
            let keys: BTreeSet<Token> = own.map(|arrival| arrival.range.through).collect();
            assert!(!keys.is_empty());
            keys
        }
    }

    fn leave() -> StagedChange {
        StagedChange::Leave { node: node(4).id }
    }

    #[test]
    fn a_range_is_emptied_before_each_attempt_and_left_alone_while_it_takes_writes() {
        let mut host = Host::new(3, leave());
        for _attempt in 0..2 {
            assert!(host.becomes_ready());
            assert_eq!(host.dropped(), host.fetched());
            host.step_all_partitions(false);
            host.stored = keys(&host.ring);
            assert!(host.becomes_ready() && host.dropped().is_empty());
            host.step_all_partitions(true);
        }
    }

    #[test]
    fn a_node_waits_and_drops_nothing_while_it_is_unsure_of_its_schema_its_ring_or_the_other_copies() {
        let doubts: [fn(&mut Host); 3] = [
            |host| (host.schema, host.schema_state) = (Schema::first(), SchemaState::Restored),
            |host| host.published += 1,
            |host| host.are_others_up = false,
        ];
        for doubt in doubts {
            let mut host = Host::new(3, leave());
            doubt(&mut host);
            assert!(!host.becomes_ready() && host.dropped().is_empty());
            host = Host { machine: host.machine, now: host.now, ..Host::new(3, leave()) };
            assert!(host.becomes_ready());
            assert_eq!(host.dropped(), host.fetched());
        }
    }

    #[test]
    fn a_fence_that_arrives_late_starts_the_search_again() {
        let mut host = Host { schema: Schema::first(), ..Host::new(3, leave()) };
        assert!(host.becomes_ready());
        host.schema = with_fence(None);
        assert!(host.becomes_ready());
        assert_eq!(host.dropped(), host.fetched());
    }

    #[test]
    fn only_the_seal_of_an_incoming_token_makes_its_data_a_leftover_and_the_next_report_says_so() {
        let horizon = Some(Horizon { epoch: 2, date: key_at(30).ts() });
        for (schema, sealed) in [(Schema::first(), None), (with_fence(Some(key_at(20).ts())), horizon)] {
            let mut host = Host { schema, ..Host::new(3, leave()) };
            let seal = Seal { opened: horizon, fenced: horizon, sealed, given_up: None };
            let [incoming, other] = [host.fetched(), &host.stored - &host.fetched()].map(|keys| *keys.first().unwrap());
            assert!(host.becomes_ready() && host.fetched().len() > 1);
            host.advance(other, seal);
            assert!(host.is_ready());
            host.advance(incoming, seal);
            assert!(!host.is_ready() && host.becomes_ready());
            assert_eq!(host.dropped(), [incoming].into());
        }
    }

    #[test]
    fn a_truncate_before_each_report_keeps_no_node_from_being_ready() {
        let mut host = Host::new(3, leave());
        assert!(host.becomes_ready());
        for _ in 0..3 {
            let [keyspace, table] = ["kv", "default"].map(|name| name.parse().unwrap());
            host.schema.join(host.schema.truncate_table(&keyspace, &table, key_at(40).ts()).unwrap().0);
            assert!(host.is_ready());
        }
    }

    #[test]
    fn leftovers_stay_where_the_only_owner_is_lost() {
        let leaving = ring(4, 16, 1).with_staged(StagedChange::Leave { node: node(3).id }).unwrap();
        let mut host = Host::of(&leaving, StagedChange::Remove { node: node(4).id });
        assert!(host.becomes_ready());
        let settings = host.ring.keyspaces.values().next().unwrap();
        let is_lost = |key: &Token| host.ring.owners(settings, *key).owners == [node(4).id];
        let (of_lost, of_healthy): (BTreeSet<Token>, BTreeSet<Token>) = host.fetched().into_iter().partition(is_lost);
        assert!(!of_lost.is_empty() && !of_healthy.is_empty(), "{of_lost:?} {of_healthy:?}");
        assert_eq!(host.dropped(), of_healthy);
    }

    #[test]
    fn data_stays_without_a_fence_after_an_accepted_loss_and_at_an_owner_that_stays() {
        let replication: Replication = ring(4, 16, 2).keyspaces.values().next().unwrap().replication();
        for mut host in [
            Host { schema: Schema::first(), ..Host::new(3, leave()) },
            Host { schema: with_fence(Some(key_at(20).ts())), ..Host::new(3, leave()) },
            Host::new(3, StagedChange::Replicate { keyspace: "kv".parse().unwrap(), replication }),
        ] {
            assert!(host.becomes_ready() && host.fetched().is_subset(&host.stored));
        }
    }

    #[test]
    fn the_data_of_a_stranded_keyspace_is_no_leftover() {
        let mut facts = ring(3, 16, 3).facts().clone();
        let (keyspace, settings) = facts.keyspaces.iter_mut().next().unwrap();
        let change = StagedChange::Replicate { keyspace: keyspace.clone(), replication: settings.replication() };
        settings.rf_by_dc = [("closed".into(), 3)].into();
        let ring = Ring::new(facts).unwrap().with_staged(change).unwrap().begin_transfer(true).unwrap();
        let me = ring.arrivals_left()[0].node;
        assert_eq!(incoming(me, &ring), []);
    }
}
