//! Makes damaged and incomplete ranges whole again.
//!
//! A write that a majority of N owners acknowledged is on one of any N − W + 1 of them. So a range is whole once this node has
//! everything that so many other owners have, each of them whole there.

use crate::{
    CompareError, HealError, Healed,
    effect::{Effect, Note},
    heal_sstables::Copying,
    limits,
    node::Node,
    owners::{self, meets_every_majority},
    pull::{self, Enough, Sources},
    seal, void,
};
use futures::{StreamExt, future::join_all};
use kula_actor::Reply;
use kula_placement::Ring;
use kula_replica::SchemaState;
use kula_schema::{Schema, Table};
use kula_storage::{
    Flush, Inspect, RepairRequest, Steer,
    engine::{DamagedRange, Incomplete, TokenSet, sstable::TokenSpan},
    votes,
};
use kula_types::{NodeId, Seal, TableId, Timestamp};
use kula_wire::verbs::{
    repair::{AskVersions, Scope},
    status::IncompleteRanges,
};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    rc::Rc,
    sync::Arc,
};

/// The reason why ranges are still not whole after an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// These nodes are needed, and cannot be reached or have another ring or schema.
    Away(Vec<NodeId>),
    /// Too few other owners exist, or they are incomplete or damaged themselves.
    TooFewOwners,
    Failed(CompareError),
    /// A restore into the table is unfinished, so the other owners may lack its rows.
    Restoring,
}

/// The damage of all shards.
#[derive(Default)]
pub struct Damage {
    /// The tables with damaged blocks, isolated or not.
    tables: BTreeSet<TableId>,
    is_changing: bool,
}

impl Damage {
    /// The tokens of a table that are not whole here. Damage that is not isolated may lie anywhere in it.
    pub fn tokens(&self, node: &Node, table: TableId) -> TokenSet {
        if self.tables.contains(&table) { TokenSet::all() } else { node.unknown(table) }
    }

    /// Whether a table of the schema is damaged. The others, with guests and with the records of Idempotency-Keys, are in no
    /// round, and no owner can bring their blocks back.
    pub fn is_in(&self, schema: &Schema) -> bool {
        self.tables.iter().any(|table| schema.table(*table).is_some())
    }
}

/// Asks the shards for their damage.
pub async fn inspect(node: &Node) -> Damage {
    let ring = node.ring();
    let mut replicated: BTreeSet<TableId> =
        node.schema().tables().filter(|it| owners::is_replicated(&ring, it)).map(|it| it.id).collect();
    replicated.extend(node.schema().tables().map(|table| votes::table_of(table.id)));
    let inspect = Inspect { replicated: Arc::new(replicated), now: node.wall.get() };
    let ask = |shard| node.ask_shard(shard, |reply| RepairRequest::Inspect { inspect: inspect.clone(), reply });
    let (mut damage, mut data_bytes, mut leaves) = (Damage::default(), 0, 0);
    for (shard, inspected) in join_all((0..node.sharding.shards()).map(ask)).await.into_iter().enumerate() {
        let Ok(mut inspected) = inspected else { continue };
        damage.is_changing |= inspected.is_changing;
        damage.tables.append(&mut inspected.damaged_tables);
        (data_bytes, leaves) = (data_bytes + inspected.data_bytes, leaves + inspected.tree_leaves);
        // Without other owners only an operator can end the damage.
        inspected.damaged.retain(|range| inspect.replicated.contains(&range.table));
        node.damaged.borrow_mut()[shard] = inspected.damaged;
    }
    if damage.is_in(&node.schema()) {
        node.count_loss(|table| damage.tokens(node, table));
    }
    node.data_bytes.set(data_bytes);
    node.note(Note::Trees { leaves });
    damage
}

/// Waits until the shards have isolated and restored what they can.
async fn await_shards(node: &Node) -> Damage {
    let until = node.now.get().after(limits::SHARD_WAIT_MAX);
    loop {
        let damage = inspect(node).await;
        if !damage.is_changing || node.now.get() >= until {
            return damage;
        }
        node.sleep(limits::RETRY).await;
    }
}

pub fn is_needed(node: &Node) -> bool {
    !node.incomplete().is_empty() || node.damaged.borrow().iter().any(|ranges| !ranges.is_empty())
}

/// An operator's attempt. A loss is accepted only after every other owner has sent what it has.
pub async fn on_command(
    node: &Node,
    only: Option<TableId>,
    accepts_loss: bool,
    steer: &Cell<Steer>,
) -> Result<Healed, HealError> {
    let has_damaged_votes = await_shards(node).await.tables.into_iter().any(votes::is_table);
    if accepts_loss && has_damaged_votes && !mark_votes_lost(node).await {
        return Err(HealError::Comparison(CompareError::Storage));
    }
    if accepts_loss && *node.incomplete() == Incomplete::Everything && confirm_versions(node).await.is_err() {
        if only.is_some() {
            return Err(HealError::OwnersUnknown);
        }
        narrow(node);
    }
    let attempted = attempt_across_seals(node, only, accepts_loss).await;
    let mut given_up = BTreeSet::new();
    if let (true, Incomplete::Tables(tables)) = (accepts_loss, &*node.incomplete()) {
        match attempted {
            Err(Obstacle::Failed(failure)) => return Err(HealError::Comparison(failure)),
            Err(Obstacle::Away(away)) if !away.is_empty() => {
                return Err(HealError::OwnerAway { owner: node.ring().name_of(away[0]) });
            }
            Ok(()) | Err(Obstacle::Away(_) | Obstacle::TooFewOwners | Obstacle::Restoring) => {}
        }
        if steer.get() == Steer::Cancel {
            return Err(HealError::Comparison(CompareError::Cancelled));
        }
        let tables = || tables.iter().filter(|(table, _)| only.is_none_or(|only| only == **table));
        // Storage gives up the blocks that are still damaged right after this.
        let damaged =
            await_shards(node).await.tables.into_iter().filter(|table| only.is_none_or(|only| only == *table));
        void_seals(node, tables().map(|(table, _)| *table).chain(damaged).collect()).await?;
        for (table, tokens) in tables() {
            given_up.extend(owners::partitions(&node.ring(), tokens));
            set_whole(node, *table, tokens, true);
        }
    }
    let has_damage = await_shards(node).await.tables.iter().any(|table| only.is_none_or(|only| only == *table));
    Ok(Healed { given_up: given_up.len(), has_damage })
}

/// Repeats an attempt that a change of the schema has cut short. The command runs at all members, and each of them changes the
/// seals once when it accepts its loss.
async fn attempt_across_seals(node: &Node, only: Option<TableId>, is_last: bool) -> Result<(), Obstacle> {
    let mut repeats = node.ring().nodes.len();
    loop {
        let before = node.schema().digest();
        let attempted = attempt(node, only, is_last).await;
        let is_overtaken =
            attempted == Err(Obstacle::Failed(CompareError::OtherScope)) && node.schema().digest() != before;
        if !is_overtaken || repeats == 0 {
            return attempted;
        }
        repeats -= 1;
    }
}

/// Notes in the tables' seals that this node may lack sealed values. Otherwise an owner that heals from it would take its own
/// copies of them for deleted.
async fn void_seals(node: &Node, tables: Vec<TableId>) -> Result<(), HealError> {
    let has_rounds =
        node.config.seal_every.is_some() || node.schema().tables().any(|it| it.highest_seal().opened.is_some());
    let seal = Seal { given_up: Some(node.wall.get()), ..Seal::default() };
    if has_rounds && !tables.is_empty() && !node.advance_seals(&tables, seal).await {
        return Err(HealError::Comparison(CompareError::Storage));
    }
    Ok(())
}

/// Combines the outcomes of two parts of an attempt. `Failed` and `Away` take precedence over `TooFewOwners`, because
/// they forbid accepting a loss.
fn both(one: Result<(), Obstacle>, other: Result<(), Obstacle>) -> Result<(), Obstacle> {
    if matches!(other, Err(Obstacle::Failed(_) | Obstacle::Away(_))) { other } else { one.and(other) }
}

/// Compares every range that is not whole with the other owners. With `is_last` even too few of them are asked, because the
/// ranges are about to be given up.
pub async fn attempt(node: &Node, only: Option<TableId>, is_last: bool) -> Result<(), Obstacle> {
    if *node.incomplete() == Incomplete::Everything {
        confirm_versions(node).await?;
    }
    let mut tables: BTreeSet<TableId> = node.damaged.borrow().iter().flatten().map(|range| range.table).collect();
    if let Incomplete::Tables(incomplete) = &*node.incomplete() {
        tables.extend(incomplete.keys());
    }
    tables.retain(|table| only.is_none_or(|only| only == *table));
    let (copying, mut outcome) = (Rc::new(Copying::new(node.now.get())), Ok(()));
    // An operator's attempt may run beside a longer one, whose progress stays in the status.
    if node.copying.borrow().strong_count() == 0 {
        node.copying.replace(Rc::downgrade(&copying));
    }
    survey_all(node, &tables, &copying).await;
    for id in tables {
        match node.schema().table(id).cloned() {
            Some(table) => outcome = both(outcome, heal_table(node, &table, &copying, is_last).await),
            None if votes::is_table(id) => outcome = both(outcome, give_up_votes(node, id).await),
            None => set_whole(node, id, &node.incomplete().of(id), false),
        }
    }
    outcome
}

/// Asks for the sizes of all tables before the first is copied, so that the status knows the total. `heal_table` asks again
/// where that has failed.
async fn survey_all(node: &Node, tables: &BTreeSet<TableId>, copying: &Copying) {
    let (ring, schema, mut by_keyspace) = (node.ring(), node.schema(), BTreeMap::<_, Vec<&Table>>::new());
    for table in tables.iter().filter_map(|id| schema.table(*id)).filter(|table| !is_restoring(table)) {
        by_keyspace.entry(&table.keyspace).or_default().push(table);
    }
    for tables in by_keyspace.values() {
        for (owners, owned) in owners::by_owners(&ring, tables[0], node.me) {
            if let Some(source) = Sources::of(node, &ring, &owners).enough().first()
                && !copying.survey(node, tables, (&owners, &owned), *source).await
            {
                return;
            }
        }
    }
}

fn is_restoring(table: &Table) -> bool {
    table.restores().any(|(_, restore)| !restore.is_finished)
}

/// Drops the damaged blocks of a table of votes. No other node can send them, because a vote is its node's own.
async fn give_up_votes(node: &Node, table: TableId) -> Result<(), Obstacle> {
    let damaged = node.damaged.borrow().clone();
    if !mark_votes_lost(node).await {
        return Err(Obstacle::Failed(CompareError::Storage));
    }
    for (shard, ranges) in (0..).zip(damaged) {
        let blocks: Vec<_> = ranges.iter().filter(|range| range.table == table).map(|range| range.block).collect();
        node.damaged.borrow_mut()[usize::from(shard)].retain(|range| !blocks.contains(&range.block));
        node.effect(Effect::Shard { shard, request: RepairRequest::Restored { blocks } });
    }
    Ok(())
}

async fn mark_votes_lost(node: &Node) -> bool {
    let (reply, is_marked) = Reply::pair();
    node.effect(Effect::MarkVotesLost { reply });
    is_marked.await == Ok(true)
}

/// Replaces "everything" by the ranges that this node owns, once it is sure to have the newest ring and schema: a directory
/// that went back may not know what it owns.
async fn confirm_versions(node: &Node) -> Result<(), Obstacle> {
    confirm_schema(node).await?;
    narrow(node);
    Ok(())
}

/// Asks whether enough members have this node's ring and schema. If so, its replicas know every fence.
pub async fn confirm_schema(node: &Node) -> Result<(), Obstacle> {
    let ring = node.ring();
    let at_first = node.schema().digest().0;
    let voters = ring.voters();
    // A node that joins owns ranges before it votes.
    let is_restored = node.schema_state.get() == SchemaState::Restored;
    let others = Vec::from_iter(node.peers().into_iter().filter(|peer| is_restored || voters.contains(peer)));
    let (mut agreeing, mut differing) = (Vec::new(), Vec::new());
    // Rounds go on meanwhile. A schema only grows, so this node has all of a peer's if the two were ever equal.
    let agrees = async |peer: NodeId| {
        let theirs = node.ask(peer, &AskVersions).await.ok()?.answer;
        Some(theirs.ring_version == ring.version && [at_first, node.schema().digest().0].contains(&theirs.schema))
    };
    for (peer, answer) in others.iter().zip(join_all(others.iter().map(|peer| agrees(*peer))).await) {
        match answer {
            Some(true) => agreeing.push(*peer),
            Some(false) => differing.push(*peer),
            None => {}
        }
    }
    let (votes, away): (Vec<NodeId>, Vec<NodeId>) =
        voters.iter().filter(|voter| **voter != node.me).partition(|voter| agreeing.contains(voter));
    let need = meets_every_majority(voters.len()).min(votes.len() + away.len());
    if ring.is_none() || node.ring().version != ring.version || votes.len() < need {
        return Err(Obstacle::Away(away));
    }
    if is_restored && !differing.is_empty() && is_doubted_by_owners(node, &agreeing, &differing) {
        return Err(Obstacle::Away(differing));
    }
    node.schema_state.set(SchemaState::Confirmed);
    Ok(())
}

/// Whether this node has a range whose other owners, as far as they have answered, all differ from it. Every owner knows
/// a range's fence, while the majority that knew it may have given way to other voters.
fn is_doubted_by_owners(node: &Node, agreeing: &[NodeId], differing: &[NodeId]) -> bool {
    let (ring, schema) = (node.ring(), node.schema());
    let by_keyspace: BTreeMap<_, _> = schema.tables().map(|table| (&table.keyspace, table)).collect();
    let mut sets = by_keyspace.values().flat_map(|table| owners::by_owners(&ring, table, node.me).into_keys());
    sets.any(|owners| owners.iter().any(|it| differing.contains(it)) && !owners.iter().any(|it| agreeing.contains(it)))
}

fn narrow(node: &Node) {
    // Without a confirmation the operator's word counts, or the node would never take a write.
    node.schema_state.set(SchemaState::Confirmed);
    if *node.incomplete() == Incomplete::Everything {
        let (ring, schema) = (node.ring(), node.schema());
        let owned = schema.tables().map(|table| (table.id, owners::owned(&ring, table, node.me)));
        publish(node, Incomplete::Tables(owned.filter(|(_, tokens)| !tokens.is_empty()).collect()));
    }
}

async fn heal_table(node: &Node, table: &Table, copying: &Copying, is_last: bool) -> Result<(), Obstacle> {
    let (ring, wanted, since) = (node.ring(), node.unknown(table.id), node.now.get());
    // Blocks that are isolated later may have held rows that the comparisons below have counted as present.
    let damaged = node.damaged.borrow().clone();
    // A range that this node owns again later is streamed to it anew. ADR 0024 covers its old data.
    let not_owned = wanted.without(&owners::owned(&ring, table, node.me));
    set_whole(node, table.id, &not_owned, false);
    if !is_last && is_restoring(table) {
        return Err(Obstacle::Restoring);
    }
    let mut healing = Healing { node, table, is_last, whole: not_owned, short: BTreeSet::new() };
    let mut outcome = Ok(());
    // The scopes must be those of the ring that names the owners.
    let split = |(owners, owned): (_, TokenSet)| {
        (crate::scope::split(node, table, &owned.intersection(&wanted)), owners, owned)
    };
    for (parts, owners, owned) in Vec::from_iter(owners::by_owners(&ring, table, node.me).into_iter().map(split)) {
        for (scope, mut tokens) in parts {
            let sources = Sources::of(node, &ring, &owners);
            let mut failure = None;
            if let Some(source) = sources.enough().first()
                && !copying.survey(node, &[table], (&owners, &owned), *source).await
            {
                failure = Some(Obstacle::Failed(CompareError::Silent));
            }
            let from = (ring.version, &owners[..], &sources);
            let mut copies = pin!(copying.run(node, (scope, &tokens), from, since));
            while let Some(copied) = copies.next().await {
                match copied {
                    Ok(copied) => {
                        healing.take(&copied)?;
                        tokens = tokens.without(&copied);
                    }
                    Err(error) => failure = Some(Obstacle::Failed(error)),
                }
            }
            let has_stand_in = sources.others.len() > sources.need;
            let pulled = match failure {
                Some(Obstacle::Failed(CompareError::Silent)) if has_stand_in => {
                    healing.pull(scope, &sources, &tokens).await?
                }
                // The next attempt copies again, which costs far less than all those rows would.
                Some(failure) if !is_last => Err(failure),
                Some(_) | None => healing.pull(scope, &sources, &tokens).await?,
            };
            outcome = both(outcome, pulled);
        }
    }
    let Healing { whole, short, .. } = healing;
    if !short.is_empty() {
        // The tokens that this node has yet to heal keep their seal, without which it could not tell their deleted values.
        if !void::of_short_owners(node, table.id, short, &wanted.without(&whole)).await {
            return Err(Obstacle::Failed(CompareError::Storage));
        }
        set_whole(node, table.id, &whole, false);
    }
    // The other owners are no sources while their restore is unfinished, and they have lost nothing.
    if outcome == Err(Obstacle::TooFewOwners)
        && seal::restoring_tables(node).await.is_ok_and(|tables| tables.is_none_or(|it| it.contains(&table.id)))
    {
        outcome = Err(Obstacle::Restoring);
    }
    for (shard, ranges) in (0..).zip(damaged) {
        let is_restored = |range: &DamagedRange| range.table == table.id && whole.covers(range.tokens);
        let restored: Vec<DamagedRange> = ranges.into_iter().filter(is_restored).collect();
        if !restored.is_empty() {
            let tokens = restored.iter().map(|range| range.tokens).collect();
            node.note(Note::Whole { table: table.id, tokens, is_given_up: false });
            node.damaged.borrow_mut()[usize::from(shard)].retain(|range| !restored.contains(range));
            let blocks = restored.iter().map(|range| range.block).collect();
            node.effect(Effect::Shard { shard, request: RepairRequest::Restored { blocks } });
        }
    }
    outcome
}

/// The result of one attempt for one table, so far.
struct Healing<'a> {
    node: &'a Node,
    table: &'a Table,
    is_last: bool,
    whole: TokenSet,
    /// The owners that lack sealed values. Once there is one, no more tokens are published as whole until its seal is void.
    short: BTreeSet<NodeId>,
}

impl Healing<'_> {
    fn take(&mut self, tokens: &TokenSet) -> Result<(), Obstacle> {
        let (node, table) = (self.node, self.table);
        // A pull from before the end of a restore says nothing about its rows.
        if !self.is_last && node.schema().table(table.id).is_some_and(|now| !attempts(now).eq(attempts(table))) {
            return Err(Obstacle::Restoring);
        }
        if self.short.is_empty() {
            set_whole(node, table.id, tokens, false);
        }
        self.whole = self.whole.union(tokens);
        Ok(())
    }

    /// Compares tokens with their other owners. The inner error leaves some of them incomplete, and the outer ends the attempt.
    async fn pull(
        &mut self,
        scope: Scope,
        sources: &Sources,
        tokens: &TokenSet,
    ) -> Result<Result<(), Obstacle>, Obstacle> {
        let sealed = pull::lacking_only_sealed(self.node, scope, tokens).await;
        let parts = match self.is_last {
            true => vec![(tokens.clone(), Enough::Last)],
            false => vec![(tokens.without(&sealed), Enough::Quorum), (sealed, Enough::One)],
        };
        let mut outcome = Ok(());
        for (tokens, enough) in parts.into_iter().filter(|(tokens, _)| !tokens.is_empty()) {
            let (pulled, obstacle) = pull::from_owners(self.node, scope, sources, &tokens, enough).await;
            self.short.extend(pulled.short);
            self.take(&pulled.tokens)?;
            outcome = both(outcome, obstacle.map_or(Ok(()), Err));
        }
        Ok(outcome)
    }
}

/// The start of the latest attempt of each restore into a table, and whether it is finished.
fn attempts(table: &Table) -> impl Iterator<Item = (Timestamp, bool)> {
    table.restores().map(|(_, restore)| (restore.began, restore.is_finished))
}

pub async fn flush(node: &Node) -> bool {
    let flush = |shard| node.ask_shard(shard, |reply| RepairRequest::Flush(Flush { reply }));
    join_all((0..node.sharding.shards()).map(flush)).await.iter().all(|flushed| matches!(flushed, Ok(Ok(_))))
}

fn set_whole(node: &Node, table: TableId, tokens: &TokenSet, is_given_up: bool) {
    let Incomplete::Tables(tables) = &*node.incomplete() else { return };
    let Some(before) = tables.get(&table).filter(|before| !before.intersection(tokens).is_empty()) else { return };
    node.note(Note::Whole { table, tokens: before.intersection(tokens), is_given_up });
    let mut tables: BTreeMap<TableId, TokenSet> = tables.clone();
    tables.insert(table, before.without(tokens));
    tables.retain(|_, tokens| !tokens.is_empty());
    publish(node, Incomplete::Tables(tables));
}

/// Adds all tokens of a table. The next attempt sets those whole that this node does not own.
pub fn mark_incomplete(node: &Node, table: TableId) {
    if let Incomplete::Tables(tables) = &*node.incomplete() {
        let mut tables = tables.clone();
        tables.insert(table, TokenSpan::ALL.into());
        publish(node, Incomplete::Tables(tables));
    }
}

/// Sets the tokens whole that a transfer will bring, unless their fetch may have begun under the `earlier` ring. A fetch copies
/// a whole owner, which then gives its replica up. If these tokens stayed incomplete, the range would lose a whole owner.
pub fn leave_to_transfer(node: &Node, earlier: &Ring) {
    let (ring, schema, incomplete) = (node.ring(), node.schema(), node.incomplete());
    let (Some(_), Incomplete::Tables(tables)) = (&ring.transfer, &*incomplete) else { return };
    let mut by_keyspace = BTreeMap::new();
    for table in tables.keys().filter_map(|id| schema.table(*id)) {
        let unfetched = || {
            owners::arriving(&ring, table, |owner| owner == node.me).without(&owners::owned(earlier, table, node.me))
        };
        set_whole(node, table.id, by_keyspace.entry(&table.keyspace).or_insert_with(unfetched), false);
    }
}

/// The write of the file is not awaited: if it is not stored, the next process only compares the ranges again.
pub fn publish(node: &Node, incomplete: Incomplete) {
    let incomplete = Arc::new(incomplete);
    node.flushed_under.borrow_mut().take_if(|_| incomplete.is_empty());
    node.count_loss(|table| incomplete.of(table));
    node.incomplete.replace(incomplete.clone());
    node.effect(Effect::Store(incomplete.clone()));
    for shard in 0..node.sharding.shards() {
        node.effect(Effect::Shard { shard, request: RepairRequest::SetIncomplete(incomplete.clone()) });
    }
}

/// The ranges that are not whole, for operators.
pub fn report(node: &Node, obstacle: Option<&Obstacle>) -> IncompleteRanges {
    if !is_needed(node) {
        return IncompleteRanges::default();
    }
    let (ring, schema) = (node.ring(), node.schema());
    let unknown: TokenSet = schema.tables().flat_map(|table| node.unknown(table.id).spans().to_vec()).collect();
    let mut partitions: Vec<u32> = owners::partitions(&ring, &unknown).collect();
    partitions.dedup();
    let was_absent = |id: &TableId| {
        schema.table(*id).is_some_and(|table| table.restores().any(|(_, restore)| restore.absent.contains(&node.me)))
    };
    let cause = match &*node.incomplete() {
        incomplete if incomplete.is_empty() => "blocks were damaged",
        Incomplete::Tables(tables) if tables.keys().all(was_absent) => "a table was restored while this node was away",
        Incomplete::Tables(_) | Incomplete::Everything => "a loss was accepted",
    };
    let next = match obstacle {
        Some(Obstacle::Away(away)) if !away.is_empty() => {
            let names: Vec<String> = away.iter().take(3).map(|node| ring.name_of(*node)).collect();
            format!("they wait for {}", names.join(", "))
        }
        Some(Obstacle::TooFewOwners) => "too few whole owners are left: `kula scrub --accept-loss`".into(),
        Some(Obstacle::Restoring) => "they wait for the end of a restore".into(),
        Some(Obstacle::Failed(failure)) => format!("a comparison with an owner failed: {failure}"),
        Some(Obstacle::Away(_)) | None => "other owners are sending them".into(),
    };
    let mut cause = format!("{cause}; {next}");
    cause.truncate(cause.floor_char_boundary(2 * kula_wire::limits::TEXT_BYTES_MAX));
    IncompleteRanges { partitions, cause }
}
