//! The ring value: everything on which nodes must agree to route a key, with one version number.
//!
//! `RingFacts` is the stored content. `Ring` is checked content with lookup tables. Rings are immutable; each change
//! makes a new version.

use crate::{
    KeyspaceSettings, OldPlacement, OwnerSets, Partitioner, Partitions, PartitionsError, Phase, PlacementError, Secret,
    SettingsError, StagedChange, Strategy, Transfer,
    form::{FORMAT_IMPLIED, FORMAT_NEWEST, FORMAT_OLDEST},
    limits,
    partitions::TokenRange,
    place,
    replace::Origin,
    walk::Circle,
};
use kula_types::{ClusterId, Name, NodeId, PartitionKey, Timestamp, Token};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
};

/// A member of the ring.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RingNode {
    pub id: NodeId,
    /// Name of the node, unique in its ring.
    pub name: String,
    /// Host and port where peers reach the node.
    pub address: String,
    pub dc: String,
    pub rack: String,
    /// Relative share of the partitions of its data centre. A member with weight 0 owns nothing.
    pub weight: u32,
}

/// A data centre and the owners of its partitions. Its index in the list is its ordinal, which never changes because it
/// shifts tokens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Datacentre {
    pub name: String,
    /// Owner of each of the Q partitions, an index into `RingFacts::nodes`. Empty if no node here has weight.
    pub owners: Vec<u16>,
}

/// A secret key that authenticates contexts. It is created with ring 1.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RingContextKey {
    pub id: u32,
    pub secret: Secret,
    /// Time of its replacement. Contexts with this key stay valid for another 24 hours.
    pub retired: Option<Timestamp>,
}

/// The contents of a ring, on which the members agree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RingFacts {
    /// 1 for the first ring; each committed change adds one.
    pub version: u64,
    pub cluster: ClusterId,
    /// The configured name of the cluster. Nodes with another cluster name are refused.
    pub name: String,
    pub partitioner: Partitioner,
    /// Q: partitions of each data centre.
    pub partitions: u32,
    /// The replication factor for which placement balances loads.
    pub rf_balanced: u32,
    /// Sorted by id.
    pub nodes: Vec<RingNode>,
    pub datacentres: Vec<Datacentre>,
    pub keyspaces: BTreeMap<Name, KeyspaceSettings>,
    pub context_keys: Vec<RingContextKey>,
    /// Changes of members that are planned and not committed.
    pub staged: Vec<StagedChange>,
    /// The committed change whose data is being moved.
    pub transfer: Option<Transfer>,
    /// By partition of the first data centre: the version since which its keys have the owners that they have. Empty if all
    /// have them since this version.
    pub owned_since: Vec<u64>,
    /// The cluster format: no member writes bytes that a release of this format cannot read. It never falls.
    pub format: u8,
    /// Whether `kula upgrade convert` has given the ring its format. A member that was not converted may have the same version
    /// in an older one.
    pub is_converted: bool,
}

/// Errors in the contents of a ring.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RingValueError {
    #[error("ring versions begin with 1")]
    VersionZero,
    #[error("the cluster has format {0}, and this release knows {FORMAT_IMPLIED} to {FORMAT_NEWEST}")]
    Format(u8),
    #[error(transparent)]
    Partitions(#[from] PartitionsError),
    #[error("keyspace {keyspace}: {source}")]
    Settings { keyspace: Name, source: SettingsError },
    #[error("the balanced {0}")]
    Balanced(SettingsError),
    #[error("{what} must have 1 to {max} entries, and has {found}", max = max)]
    Count { what: &'static str, found: usize, max: usize },
    #[error("a node's weight is at most {max}, {node}'s is {weight}", max = limits::WEIGHT_MAX)]
    Weight { node: NodeId, weight: u32 },
    #[error("nodes are sorted by id, each once; {node} is not")]
    NodeOrder { node: NodeId },
    #[error("two nodes are called {name:?}")]
    NodeName { name: String },
    #[error("node {node} stands in data centre {dc:?}, which the ring does not have")]
    UnknownDatacentre { node: NodeId, dc: String },
    #[error("data centre {dc:?} is there twice")]
    DatacentreTwice { dc: String },
    #[error("data centre {dc:?} has {found} owners for {partitions} partitions")]
    Owners { dc: String, found: usize, partitions: u32 },
    #[error(
        "partition {partition} of data centre {dc:?} has an owner that is not in that data centre or has no weight"
    )]
    Owner { dc: String, partition: usize },
    #[error("node {node} has weight and owns nothing: drivers would not see its rack")]
    OwnsNothing { node: NodeId },
    #[error(transparent)]
    Placement(#[from] PlacementError),
    #[error("the ring has no key to seal contexts with, or two of one number")]
    ContextKeys,
    #[error("the ring does not say of each partition since when it has its owners")]
    OwnedSince,
    #[error("the transfer does not fit the ring: {0}")]
    Transfer(&'static str),
}

/// The nodes for a key (Dynamo §4.3).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreferenceList {
    /// The replicas, as many as the effective RF, by data centre and then by preference. In `Phase::Both` the new owners
    /// follow those of before.
    pub owners: Vec<NodeId>,
    /// Nodes that replace owners which cannot be reached, ordered in the same way.
    pub fallbacks: Vec<NodeId>,
    /// The sets in each of which a level must be met, if there are two: in `Phase::Both`.
    pub sets: Option<OwnerSets>,
}

/// A checked ring. It dereferences to its facts.
#[derive(Clone, Debug)]
pub struct Ring {
    facts: RingFacts,
    partitions: Partitions,
    /// By data centre.
    circles: Vec<Circle>,
    /// The same after the transfer. Empty if there is none.
    circles_after: Vec<Circle>,
    /// The circles of each origin in the transfer's replacements.
    origin_circles: BTreeMap<Origin, Vec<Circle>>,
    /// An earlier version that had this ring's plan, and since which only the transfer has advanced (`has_plan_of`).
    pub(crate) plan_since: Option<u64>,
    /// Empty in a ring that `new` has made, until `succeeding` passes it on.
    history: crate::History,
    /// Passed on like `history`. Equal rings may differ in it, because it says nothing about owners.
    pub(crate) statements: crate::Statements,
}

impl Deref for Ring {
    type Target = RingFacts;

    fn deref(&self) -> &RingFacts {
        &self.facts
    }
}

impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        self.facts == other.facts
    }
}

impl Ring {
    /// Checks the facts and builds the lookup tables.
    pub fn new(facts: RingFacts) -> Result<Ring, RingValueError> {
        let partitions = Partitions::new(facts.partitions)?;
        check_settings(&facts)?;
        check_nodes(&facts)?;
        check_owners(&facts)?;
        let racks: Vec<&str> = facts.nodes.iter().map(|node| facts.before_transfer(node).rack.as_str()).collect();
        let circles = facts.datacentres.iter().map(|dc| Circle::new(dc.owners.clone(), &racks)).collect();
        let racks: Vec<&str> = facts.nodes.iter().map(|node| node.rack.as_str()).collect();
        let after = facts.transfer.iter().flat_map(|transfer| &transfer.owners);
        let circles_after = after.map(|owners| Circle::new(owners.clone(), &racks)).collect();
        let origin_circles = facts.transfer.as_ref().map(|it| it.replacements.circles(&facts)).transpose()?;
        let (origin_circles, history) = (origin_circles.unwrap_or_default(), crate::History::default());
        let (plan_since, statements) = (None, crate::Statements::default());
        Ok(Ring { facts, partitions, circles, circles_after, origin_circles, plan_since, history, statements })
    }

    /// Ring 0, which a node has while it waits for a ring: without members, keyspaces or keys. It is never stored or
    /// sent.
    pub fn none(name: String, partitioner: Partitioner) -> Ring {
        let facts = RingFacts {
            version: 0,
            cluster: ClusterId(Default::default()),
            name,
            partitioner,
            partitions: limits::PARTITIONS_DEFAULT,
            rf_balanced: limits::RF_BALANCED_DEFAULT,
            nodes: Vec::new(),
            datacentres: Vec::new(),
            keyspaces: BTreeMap::new(),
            context_keys: Vec::new(),
            staged: Vec::new(),
            transfer: None,
            owned_since: Vec::new(),
            format: FORMAT_OLDEST,
            is_converted: false,
        };
        let history = crate::History::default();
        Ring {
            facts,
            partitions: Partitions::DEFAULT,
            circles: Vec::new(),
            circles_after: Vec::new(),
            origin_circles: BTreeMap::new(),
            plan_since: None,
            history,
            statements: crate::Statements::default(),
        }
    }

    /// Whether this is ring 0.
    pub fn is_none(&self) -> bool {
        self.version == 0
    }

    /// Ring 1 of a cluster with these members.
    pub fn first(
        cluster: ClusterId,
        name: String,
        partitioner: Partitioner,
        partitions: u32,
        nodes: Vec<RingNode>,
        key: RingContextKey,
    ) -> Result<Ring, RingValueError> {
        let mut none = Ring::none(name, partitioner);
        none.facts = RingFacts { cluster, partitions, context_keys: vec![key], ..none.facts };
        none.partitions = Partitions::new(partitions)?;
        none.with_nodes(nodes)
    }

    /// Ring 1 of a cluster with one member.
    pub fn alone(
        cluster: ClusterId,
        name: String,
        partitioner: Partitioner,
        partitions: u32,
        me: RingNode,
        key: RingContextKey,
    ) -> Result<Ring, RingValueError> {
        Ring::first(cluster, name, partitioner, partitions, vec![me], key)
    }

    /// The next version, with these members. Data centres whose nodes, racks and weights are unchanged keep their
    /// owners; for the others a new placement is computed that moves little. A data centre without nodes stays in the
    /// list, because the others keep their ordinals. A new one takes its place, once no keyspace names it.
    pub fn with_nodes(&self, mut nodes: Vec<RingNode>) -> Result<Ring, RingValueError> {
        nodes.sort_by_key(|node| node.id);
        let mut facts = RingFacts { version: self.version + 1, nodes, owned_since: Vec::new(), ..self.facts.clone() };
        let mut names: Vec<&str> = self.datacentres.iter().map(|dc| dc.name.as_str()).collect();
        let new: BTreeSet<&str> = facts.nodes.iter().map(|node| node.dc.as_str()).collect();
        let is_named = |name: &str| self.keyspaces.values().any(|settings| settings.rf_by_dc.contains_key(name));
        let is_vacant = |name: &str| !is_named(name) && !new.contains(name) && !self.is_in_use(name);
        for name in new.iter().copied().filter(|name| self.datacentres.iter().all(|dc| dc.name != *name)) {
            match names.iter().position(|known| is_vacant(known)) {
                Some(ordinal) => names[ordinal] = name,
                None => names.push(name),
            }
        }
        let place = |name: &&str| Ok(Datacentre { name: (*name).into(), owners: self.owners_of(name, &facts.nodes)? });
        facts.datacentres = names.iter().map(place).collect::<Result<_, PlacementError>>()?;
        Ring::new(facts)
    }

    /// The number of data centres, without those that were closed.
    pub fn datacentres_in_use(&self) -> usize {
        self.datacentres.iter().filter(|dc| self.is_in_use(&dc.name)).count()
    }

    fn is_in_use(&self, datacentre: &str) -> bool {
        let before = self.transfer.iter().flat_map(|transfer| &transfer.before);
        self.nodes.iter().chain(before).any(|node| node.dc == datacentre)
    }

    /// The owners of a data centre in a ring with these nodes.
    fn owners_of(&self, name: &str, nodes: &[RingNode]) -> Result<Vec<u16>, PlacementError> {
        let here = |nodes: &[RingNode]| -> Vec<(u16, RingNode)> {
            (0u16..).zip(nodes).filter(|(_, node)| node.dc == name).map(|(index, node)| (index, node.clone())).collect()
        };
        let (before, after) = (here(&self.nodes), here(nodes));
        let owners = self.datacentres.iter().find(|dc| dc.name == name).map_or(&[][..], |dc| &dc.owners);
        // Placement uses indexes into the nodes of the data centre, the ring indexes into all nodes.
        let local = |owner: &u16| before.iter().position(|(index, _)| index == owner);
        let old_owners: Vec<u16> = owners.iter().filter_map(local).filter_map(|at| u16::try_from(at).ok()).collect();
        let old_nodes: Vec<RingNode> = before.into_iter().map(|(_, node)| node).collect();
        let (indexes, new_nodes): (Vec<u16>, Vec<RingNode>) = after.into_iter().unzip();
        let matters = |node: &RingNode| (node.id, node.rack.clone(), node.weight);
        let placed = if old_nodes.iter().map(matters).eq(new_nodes.iter().map(matters)) {
            old_owners
        } else {
            let old = OldPlacement { nodes: &old_nodes, owners: &old_owners, rf: self.rf_balanced };
            let by_rack = place::within_racks(&new_nodes, old);
            by_rack.map_or_else(|| place(&new_nodes, self.partitions, self.rf_balanced, Some(old)), Ok)?
        };
        Ok(placed.into_iter().map(|at| indexes[usize::from(at)]).collect())
    }

    /// The contents, from which the next version is made.
    pub fn facts(&self) -> &RingFacts {
        &self.facts
    }

    pub fn history(&self) -> &crate::History {
        &self.history
    }

    pub(crate) fn with_history(self, history: crate::History) -> Ring {
        Ring { history, ..self }
    }

    pub fn token(&self, key: &PartitionKey) -> Token {
        self.partitioner.token(key)
    }

    /// The partition of a token, 0 to Q − 1, in the first data centre. Used where one number must identify a key's
    /// partition in all data centres. The partitions of the other data centres are shifted by their ordinals.
    pub fn partition(&self, token: Token) -> u32 {
        self.partitions.of(token, 0)
    }

    /// The partition of a token in the data centre with this ordinal.
    pub fn partition_in(&self, ordinal: usize, token: Token) -> u32 {
        self.partitions.of(token, ordinal as u64)
    }

    /// The tokens of a partition of the data centre with this ordinal.
    pub fn range_in(&self, ordinal: usize, partition: u32) -> TokenRange {
        self.partitions.range(partition, ordinal as u64)
    }

    /// The ring version since which a token has the owners that it has. A request that was planned under any ring since then
    /// went to the right nodes.
    pub fn owned_since(&self, token: Token) -> u64 {
        self.facts.owned_since.get(self.partition(token) as usize).copied().unwrap_or(self.version)
    }

    /// The latest `owned_since` of the tokens `first` to `last`, both included.
    pub fn all_owned_since(&self, first: Token, last: Token) -> u64 {
        // The first partition begins with the lowest token, so the partitions of a span are in order.
        let partitions = self.partition(first) as usize..=self.partition(last) as usize;
        let since = self.facts.owned_since.get(partitions).and_then(|since| since.iter().max());
        since.copied().unwrap_or(self.version)
    }

    /// The preference list of a token. Its cost grows with the number of nodes.
    pub fn preference_list(&self, settings: &KeyspaceSettings, token: Token) -> PreferenceList {
        let mut list = self.owners(settings, token);
        // While a key moves, its fallbacks are those of after.
        let phase = if self.phase(token) == Phase::Old { Phase::Old } else { Phase::New };
        let (circles, phase) = self.placement(self.partition(token), phase);
        for (ordinal, circle) in circles.iter().enumerate() {
            let partition = self.partition_in(ordinal, token) as usize;
            let order = circle.walk_by(strategy_in(settings, phase), partition, usize::MAX);
            let others = order.into_iter().map(|node| self.id_of(node)).filter(|node| !list.owners.contains(node));
            list.fallbacks.extend(others);
        }
        list
    }

    /// The preference list of a token without its fallbacks: a look-up in a table.
    pub fn owners(&self, settings: &KeyspaceSettings, token: Token) -> PreferenceList {
        let phase = self.phase(token);
        let Phase::Both { .. } = phase else {
            return PreferenceList {
                owners: self.owners_at(settings, token, phase),
                fallbacks: Vec::new(),
                sets: None,
            };
        };
        let sets = self.owner_sets(settings, token);
        let mut owners = sets.before.clone();
        owners.extend(sets.after.iter().filter(|node| !sets.before.contains(node)));
        PreferenceList { owners, fallbacks: Vec::new(), sets: Some(sets) }
    }

    /// The owners of a token in a phase with one set of them.
    fn owners_at(&self, settings: &KeyspaceSettings, token: Token, phase: Phase) -> Vec<NodeId> {
        let mut owners = Vec::with_capacity(settings.rf as usize);
        let (circles, phase) = self.placement(self.partition(token), phase);
        for (ordinal, circle) in circles.iter().enumerate() {
            let partition = self.partition_in(ordinal, token) as usize;
            let first = circle.first(strategy_in(settings, phase), partition, self.rf_in(settings, phase, ordinal));
            owners.extend(first.iter().map(|&node| self.id_of(node)));
        }
        owners
    }

    /// Replicas in the data centre with this ordinal, for the owners that a phase names.
    fn rf_in(&self, settings: &KeyspaceSettings, phase: Phase, ordinal: usize) -> usize {
        let Some(dc) = self.datacentres.get(ordinal) else { return 0 };
        let rf = match phase {
            Phase::Old | Phase::Both { .. } => settings.rf_in(&dc.name),
            Phase::New => settings.rf_after_in(&dc.name),
        };
        rf as usize
    }

    /// The owners of a token of before and of after the transfer, whatever its phase is.
    pub fn owner_sets(&self, settings: &KeyspaceSettings, token: Token) -> OwnerSets {
        let owners = |phase: Phase| self.owners_at(settings, token, phase);
        OwnerSets { before: owners(Phase::Old), after: owners(Phase::New) }
    }

    /// The settings of keyspaces, one of each that have the same owners.
    pub fn replications(&self) -> Vec<&KeyspaceSettings> {
        let mut all: Vec<&KeyspaceSettings> = Vec::new();
        for settings in self.keyspaces.values() {
            let is_same = |other: &&KeyspaceSettings| {
                (other.rf, &other.rf_by_dc, other.strategy, &other.next)
                    == (settings.rf, &settings.rf_by_dc, settings.strategy, &settings.next)
            };
            if !all.iter().any(is_same) {
                all.push(settings);
            }
        }
        all
    }

    /// The circles that give a partition its owners in a phase with one set of them, and the phase whose replication applies.
    fn placement(&self, partition: u32, phase: Phase) -> (&[Circle], Phase) {
        match (phase, self.transfer.as_ref().and_then(|it| it.replacements.origins.get(partition as usize))) {
            (Phase::New, _) => (&self.circles_after, phase),
            (Phase::Old | Phase::Both { .. }, None) => (&self.circles, phase),
            (Phase::Old | Phase::Both { .. }, Some(origin)) => {
                (&self.origin_circles[origin], if origin.is_after { Phase::New } else { phase })
            }
        }
    }

    /// The racks and data centres from before the transfer (`Transfer::before`), if they apply to this token's old
    /// owners. Otherwise the list is empty.
    pub fn former_places(&self, token: Token) -> &[RingNode] {
        let is_before = self.placement(self.partition(token), Phase::Old).1 == Phase::Old;
        self.transfer.as_ref().filter(|_| is_before).map_or(&[], |transfer| &transfer.before)
    }

    /// For each partition of the data centre with this ordinal: the owners of its keys there, the most preferred first, as
    /// indices into `nodes`.
    pub fn owners_in(&self, ordinal: usize, settings: &KeyspaceSettings) -> Vec<Vec<u16>> {
        let owners = |partition: u32| {
            let (circles, phase) = self.placement(partition, self.phase_of(partition));
            let rf = self.rf_in(settings, phase, ordinal);
            let circle = circles.get(ordinal);
            circle.map_or_else(Vec::new, |circle| circle.walk_by(strategy_in(settings, phase), partition as usize, rf))
        };
        (0..self.partitions.count()).map(owners).collect()
    }

    pub fn settings(&self, keyspace: &Name) -> Option<&KeyspaceSettings> {
        self.keyspaces.get(keyspace)
    }

    /// Number of replicas of a key with these settings. A data centre has at most as many as it has nodes with tokens.
    pub fn rf_effective(&self, settings: &KeyspaceSettings) -> u32 {
        let of = |(ordinal, circle): (usize, &Circle)| self.rf_in(settings, Phase::Old, ordinal).min(circle.nodes());
        u32::try_from(self.circles.iter().enumerate().map(of).sum::<usize>()).unwrap_or(u32::MAX)
    }

    /// Name of a member for messages; the id of a node that the ring does not know.
    pub fn name_of(&self, node: NodeId) -> String {
        self.node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
    }

    pub fn node(&self, id: NodeId) -> Option<&RingNode> {
        self.index_of(id).map(|index| &self.nodes[index])
    }

    /// Whether two members are in different data centres.
    pub fn are_distant(&self, one: NodeId, other: NodeId) -> bool {
        self.node(one).zip(self.node(other)).is_some_and(|(one, other)| one.dc != other.dc)
    }

    /// The share of its data centre's partitions that a node owns, 0.0 to 1.0.
    pub fn load(&self, id: NodeId) -> f64 {
        let Some(index) = self.index_of(id) else { return 0.0 };
        let is_owned = |partition: &u32| {
            let mut circles = self.placement(*partition, self.phase_of(*partition)).0.iter();
            circles.any(|circle| {
                circle.owners().get(*partition as usize).is_some_and(|&owner| usize::from(owner) == index)
            })
        };
        // Both numbers fit into 32 bits, because there are at most 2^16 partitions.
        let owned = u32::try_from((0..self.partitions.count()).filter(is_owned).count()).unwrap_or(u32::MAX);
        f64::from(owned) / f64::from(self.partitions.count())
    }

    /// The key for new contexts. Ring 0 has no data and no contexts, so it returns a dummy key.
    pub fn context_key(&self) -> &RingContextKey {
        static NO_KEY: RingContextKey = RingContextKey { id: 0, secret: Secret::new([0; 32]), retired: None };
        // `new` refuses facts without a current key.
        self.context_keys.iter().rev().find(|key| key.retired.is_none()).unwrap_or(&NO_KEY)
    }

    fn id_of(&self, node: u16) -> NodeId {
        self.nodes[usize::from(node)].id
    }

    fn index_of(&self, id: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok()
    }
}

impl RingFacts {
    /// The contents of the next ring, with the same owners.
    pub fn next(&self) -> RingFacts {
        let mut next = RingFacts { version: self.version + 1, ..self.clone() };
        if next.owned_since.is_empty() {
            next.owned_since = vec![self.version; self.partitions as usize];
        }
        next
    }

    /// A member's description before the transfer.
    pub(crate) fn before_transfer<'a>(&'a self, node: &'a RingNode) -> &'a RingNode {
        let before = self.transfer.iter().flat_map(|transfer| &transfer.before).find(|before| before.id == node.id);
        before.unwrap_or(node)
    }
}

/// The strategy of the owners that a phase names.
fn strategy_in(settings: &KeyspaceSettings, phase: Phase) -> Strategy {
    settings.next.as_ref().filter(|_| phase == Phase::New).map_or(settings.strategy, |next| next.strategy)
}

fn check_settings(facts: &RingFacts) -> Result<(), RingValueError> {
    if facts.version == 0 {
        return Err(RingValueError::VersionZero);
    }
    if !(FORMAT_IMPLIED..=FORMAT_NEWEST).contains(&facts.format) {
        return Err(RingValueError::Format(facts.format));
    }
    let is_whole = facts.owned_since.is_empty() || facts.owned_since.len() == facts.partitions as usize;
    if !is_whole || facts.owned_since.iter().any(|since| *since > facts.version) {
        return Err(RingValueError::OwnedSince);
    }
    KeyspaceSettings { rf: facts.rf_balanced, ..KeyspaceSettings::default() }
        .check()
        .map_err(RingValueError::Balanced)?;
    if facts.keyspaces.len() > limits::KEYSPACES_MAX {
        let found = facts.keyspaces.len();
        return Err(RingValueError::Count { what: "a ring's keyspaces", found, max: limits::KEYSPACES_MAX });
    }
    for (keyspace, settings) in &facts.keyspaces {
        settings.check().map_err(|source| RingValueError::Settings { keyspace: keyspace.clone(), source })?;
    }
    if facts.staged.len() > limits::STAGED_MAX {
        let found = facts.staged.len();
        return Err(RingValueError::Count { what: "a plan", found, max: limits::STAGED_MAX });
    }
    let ids: BTreeSet<u32> = facts.context_keys.iter().map(|key| key.id).collect();
    let in_force = facts.context_keys.iter().any(|key| key.retired.is_none());
    if !in_force || ids.len() != facts.context_keys.len() || ids.len() > limits::CONTEXT_KEYS_MAX {
        return Err(RingValueError::ContextKeys);
    }
    check_text("the cluster's name", &facts.name)
}

fn check_text(what: &'static str, text: &str) -> Result<(), RingValueError> {
    match text.len() {
        1..=limits::TEXT_BYTES_MAX => Ok(()),
        found => Err(RingValueError::Count { what, found, max: limits::TEXT_BYTES_MAX }),
    }
}

fn check_nodes(facts: &RingFacts) -> Result<(), RingValueError> {
    if facts.nodes.is_empty() || facts.nodes.len() > limits::NODES_MAX {
        let found = facts.nodes.len();
        return Err(RingValueError::Count { what: "a ring", found, max: limits::NODES_MAX });
    }
    let mut names = BTreeSet::new();
    let mut last = None;
    for node in &facts.nodes {
        let texts = [
            ("a node's name", &node.name),
            ("an address", &node.address),
            ("a data centre's name", &node.dc),
            ("a rack", &node.rack),
        ];
        texts.into_iter().try_for_each(|(what, text)| check_text(what, text))?;
        if node.weight > limits::WEIGHT_MAX {
            return Err(RingValueError::Weight { node: node.id, weight: node.weight });
        }
        if last.replace(node.id).is_some_and(|last| last >= node.id) {
            return Err(RingValueError::NodeOrder { node: node.id });
        }
        if !names.insert(node.name.as_str()) {
            return Err(RingValueError::NodeName { name: node.name.clone() });
        }
        if !facts.datacentres.iter().any(|dc| dc.name == node.dc) {
            return Err(RingValueError::UnknownDatacentre { node: node.id, dc: node.dc.clone() });
        }
    }
    Ok(())
}

fn check_owners(facts: &RingFacts) -> Result<(), RingValueError> {
    if facts.datacentres.len() > limits::DATACENTRES_MAX {
        let found = facts.datacentres.len();
        return Err(RingValueError::Count { what: "a ring's data centres", found, max: limits::DATACENTRES_MAX });
    }
    let (mut names, mut owning) = (BTreeSet::new(), BTreeSet::new());
    for dc in &facts.datacentres {
        check_text("a data centre's name", &dc.name)?;
        if !names.insert(dc.name.as_str()) {
            return Err(RingValueError::DatacentreTwice { dc: dc.name.clone() });
        }
        let owner = |index: &u16| facts.nodes.get(usize::from(*index)).map(|node| facts.before_transfer(node));
        check_placement(facts, dc, &dc.owners, owner)?;
        owning.extend(dc.owners.iter().copied().map(usize::from));
    }
    if let Some(transfer) = &facts.transfer {
        check_transfer(facts, transfer)?;
        owning.clear();
        for (dc, owners) in facts.datacentres.iter().zip(&transfer.owners) {
            check_placement(facts, dc, owners, |index| facts.nodes.get(usize::from(*index)))?;
            owning.extend(owners.iter().copied().map(usize::from));
        }
    }
    let stays = |node: &RingNode| facts.transfer.as_ref().is_none_or(|transfer| !transfer.leaving.contains(&node.id));
    let idle = |(index, node): &(usize, &RingNode)| node.weight > 0 && stays(node) && !owning.contains(index);
    match facts.nodes.iter().enumerate().find(idle) {
        Some((_, node)) => Err(RingValueError::OwnsNothing { node: node.id }),
        None => Ok(()),
    }
}

/// Checks the owners of a data centre's partitions. `owner` is the member that an index stands for.
fn check_placement<'a>(
    facts: &'a RingFacts,
    dc: &Datacentre,
    owners: &[u16],
    owner: impl Fn(&u16) -> Option<&'a RingNode>,
) -> Result<(), RingValueError> {
    if !owners.is_empty() && owners.len() != facts.partitions as usize {
        let (found, partitions) = (owners.len(), facts.partitions);
        return Err(RingValueError::Owners { dc: dc.name.clone(), found, partitions });
    }
    let is_wrong = |index: &u16| !owner(index).is_some_and(|node| node.dc == dc.name && node.weight > 0);
    match owners.iter().position(is_wrong) {
        Some(partition) => Err(RingValueError::Owner { dc: dc.name.clone(), partition }),
        None => Ok(()),
    }
}

fn check_transfer(facts: &RingFacts, transfer: &Transfer) -> Result<(), RingValueError> {
    let members = [&transfer.voters, &transfer.joining, &transfer.leaving, &transfer.lost];
    let is_member = |node: &NodeId| facts.nodes.iter().any(|known| known.id == *node);
    let is_current = |phase: &Phase| !matches!(phase, Phase::Both { since } if *since > facts.version);
    let rules = [
        (transfer.owners.len() == facts.datacentres.len(), "an owner of each partition in each data centre"),
        (transfer.phases.len() == facts.partitions as usize, "a phase of each partition"),
        (transfer.begun <= facts.version && transfer.phases.iter().all(is_current), "no phase of a later ring"),
        (!transfer.voters.is_empty(), "somebody who votes"),
        (members.into_iter().flatten().all(is_member), "members of the ring only"),
    ];
    match rules.into_iter().find(|(is_kept, _)| !is_kept) {
        Some((_, rule)) => Err(RingValueError::Transfer(rule)),
        None => Ok(()),
    }
}
