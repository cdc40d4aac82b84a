//! The owners that a level needs, for all tokens of a keyspace.
//!
//! Neighbouring ring partitions with the same owners form a *run*, and all runs with the same owners a *group*. Twelve nodes
//! in three racks have 64 groups, however many partitions their ring has. A layout is computed once for a version of the ring.

use crate::{
    error::CoordinatorError,
    level::{Level, LevelRule},
    limits,
};
use kula_placement::{KeyspaceSettings, PreferenceList, Ring};
use kula_types::{Consistency, Map, NodeId, Token};
use smallvec::{SmallVec, smallvec};
use std::{collections::VecDeque, sync::Arc};

/// Ascending indexes into `Layout::nodes`.
type Owners = SmallVec<[usize; 3]>;

/// Owners, and the number of them that must answer.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Demand {
    pub owners: Owners,
    /// The number of answers needed, at least 1.
    pub need: usize,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Group {
    /// The owners that count for the level.
    pub owners: Owners,
    /// The demands, which must all be met. There are several at `each_quorum`, and while the tokens move.
    pub demands: SmallVec<[Demand; 1]>,
}

#[derive(Default)]
pub(super) struct Layout {
    pub ring_version: u64,
    /// The ring version since which all tokens have their owners.
    pub owned_since: u64,
    /// The members, in the order in which a scan prefers them.
    pub nodes: Vec<NodeId>,
    /// The number of tokens that each node owns, in the order of `nodes`.
    owned: Vec<u128>,
    runs: Vec<Run>,
    groups: Vec<Group>,
}

struct Run {
    through: Token,
    group: usize,
    /// Index after that of the group's previous run; 0 in its first run.
    after_previous: usize,
}

impl Layout {
    pub fn new(rule: LevelRule<'_>) -> Result<Layout, CoordinatorError> {
        let mut layout = Layout::empty(rule.ring, preferred(rule.ring, rule.me));
        let indexes: Map<NodeId, usize> = layout.nodes.iter().copied().zip(0..).collect();
        let (mut by_owners, mut by_group) = (Map::default(), Map::default());
        let (mut after_latest, mut next) = (Vec::new(), Some(Token::MIN));
        while let Some(from) = next {
            let list = rule.ring.owners(rule.settings, from);
            let group = match by_owners.get(&list.owners).filter(|_| list.sets.is_none()) {
                Some(known) => *known,
                None => {
                    let group = *by_group.entry(Group::new(rule, &list, &indexes)?).or_insert_with_key(|group| {
                        layout.groups.push(group.clone());
                        after_latest.push(0);
                        layout.groups.len() - 1
                    });
                    by_owners.extend(list.sets.is_none().then_some((list.owners, group)));
                    group
                }
            };
            let through = division(rule.ring, from);
            match layout.runs.last_mut().filter(|run| run.group == group) {
                Some(run) => run.through = through,
                None => layout.runs.push(Run { through, group, after_previous: after_latest[group] }),
            }
            after_latest[group] = layout.runs.len();
            layout.groups[group].owners.iter().for_each(|owner| layout.owned[*owner] += width(from, through));
            next = through.0.checked_add(1).map(Token);
        }
        Ok(layout)
    }

    /// The layout in which one node answers for all tokens.
    pub fn of_node(ring: &Ring, node: NodeId) -> Layout {
        Layout {
            owned: vec![1 << 64],
            runs: vec![Run { through: Token::MAX, group: 0, after_previous: 0 }],
            groups: vec![Group { owners: smallvec![0], demands: smallvec![Demand { owners: smallvec![0], need: 1 }] }],
            ..Layout::empty(ring, vec![node])
        }
    }

    fn empty(ring: &Ring, nodes: Vec<NodeId>) -> Layout {
        let owned_since = ring.all_owned_since(Token::MIN, Token::MAX);
        Layout { ring_version: ring.version, owned_since, owned: vec![0; nodes.len()], nodes, ..Layout::default() }
    }

    fn run_of(&self, token: Token) -> usize {
        self.runs.partition_point(|run| run.through < token)
    }

    pub fn group_at(&self, token: Token) -> &Group {
        &self.groups[self.runs[self.run_of(token)].group]
    }

    /// The last token of `count` runs, beginning with the run that contains `from`.
    pub fn end_of_runs(&self, from: Token, count: usize) -> Token {
        self.runs.get(self.run_of(from).saturating_add(count - 1)).map_or(Token::MAX, |run| run.through)
    }

    /// The tokens of the runs of a span that a node owns.
    pub fn owned_runs(
        &self,
        node: usize,
        from: Token,
        through: Token,
    ) -> impl Iterator<Item = std::ops::RangeInclusive<Token>> {
        let is_owned = move |index: &usize| self.groups[self.runs[*index].group].owners.contains(&node);
        (self.run_of(from)..=self.run_of(through))
            .filter(is_owned)
            .map(|index| self.start_of(index)..=self.runs[index].through)
    }

    pub fn count_runs(&self, from: Token, through: Token) -> usize {
        self.run_of(through).saturating_sub(self.run_of(from)) + 1
    }

    /// The runs of a span: the number of their tokens in it, and their group.
    pub fn runs(&self, from: Token, through: Token) -> impl Iterator<Item = (u128, &Group)> {
        (self.run_of(from)..=self.run_of(through)).map(move |index| {
            let run = &self.runs[index];
            (width(self.start_of(index).max(from), run.through.min(through)), &self.groups[run.group])
        })
    }

    /// Each group of a span once, with the start of its first run there, in token order.
    pub fn groups(&self, from: Token, through: Token) -> impl Iterator<Item = (Token, &Group)> {
        let first = self.run_of(from);
        let runs = self.runs[..=self.run_of(through)].iter().enumerate().skip(first);
        let firsts = runs.filter(move |(_, run)| run.after_previous <= first).take(self.groups.len());
        firsts.map(|(index, run)| (self.start_of(index), &self.groups[run.group]))
    }

    fn start_of(&self, run: usize) -> Token {
        run.checked_sub(1).map_or(Token::MIN, |previous| Token(self.runs[previous].through.0 + 1))
    }

    /// The node's part of an amount that is spread evenly over the ring.
    pub fn share(&self, node: usize, amount: u128) -> u128 {
        (amount * (self.owned[node] >> 32)) >> 32
    }

    /// The tokens of a span that a node owns: counted in the first runs, and estimated in the others.
    pub fn owned_within(&self, node: usize, from: Token, through: Token) -> u128 {
        let (mut owned, mut rest) = (0, width(from, through));
        for (tokens, group) in self.runs(from, through).take(limits::SCAN_RUNS_MAX) {
            rest -= tokens;
            owned += if group.owners.contains(&node) { tokens } else { 0 };
        }
        owned + self.share(node, rest)
    }
}

impl Group {
    fn new(
        rule: LevelRule<'_>,
        list: &PreferenceList,
        indexes: &Map<NodeId, usize>,
    ) -> Result<Group, CoordinatorError> {
        let sorted = |mut owners: Owners| {
            owners.sort_unstable();
            owners.dedup();
            owners
        };
        let demand = |(owners, need): (&[NodeId], u32)| Demand {
            owners: sorted(owners.iter().map(|owner| indexes[owner]).collect()),
            need: need.max(1) as usize,
        };
        let mut demands: SmallVec<_> = Level::new(rule, list)?.demands(&list.owners).map(demand).collect();
        demands.dedup();
        let owners = sorted(demands.iter().flat_map(|demand: &Demand| demand.owners.iter().copied()).collect());
        Ok(Group { owners, demands })
    }
}

/// The members from this node on, rack by rack, and other data centres last. Whole racks meet a level with the fewest nodes,
/// and coordinators of different racks prefer different ones.
fn preferred(ring: &Ring, me: NodeId) -> Vec<NodeId> {
    let (dc, rack) = ring.node(me).map_or(("", ""), |me| (&me.dc, &me.rack));
    let mut nodes = Vec::from_iter(&ring.nodes);
    nodes.sort_by_key(|&node| (*node.dc < *dc, &node.dc, *node.rack < *rack, &node.rack, node.id < me, node.id));
    nodes.into_iter().map(|node| node.id).collect()
}

/// The last token that lies in the same partition as `from` in every data centre.
fn division(ring: &Ring, from: Token) -> Token {
    let end = |ordinal: usize| {
        let through = ring.range_in(ordinal, ring.partition_in(ordinal, from)).through;
        // A partition may span the end of the circle; this part of it ends with the last token.
        if through < from { Token::MAX } else { through }
    };
    (0..ring.datacentres.len()).map(end).min().unwrap_or(Token::MAX)
}

fn width(from: Token, through: Token) -> u128 {
    u128::from(through.0.abs_diff(from.0)) + 1
}

/// A coordinator's layouts, the oldest first.
#[derive(Default)]
pub(crate) struct Layouts(VecDeque<(KeyspaceSettings, Consistency, Arc<Layout>)>);

impl Layouts {
    pub(super) fn of(&mut self, rule: LevelRule<'_>) -> Result<Arc<Layout>, CoordinatorError> {
        self.0.retain(|(.., layout)| layout.ring_version == rule.ring.version);
        let known = self.0.iter().find(|(settings, level, _)| settings == rule.settings && *level == rule.consistency);
        if let Some((.., layout)) = known {
            return Ok(Arc::clone(layout));
        }
        let layout = Arc::new(Layout::new(rule)?);
        if self.0.len() >= limits::SCAN_LAYOUTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((rule.settings.clone(), rule.consistency, Arc::clone(&layout)));
        Ok(layout)
    }
}
