//! The versions of a key that are still kept, and what is known of those that are not (Dynamo §4.4).
//!
//! A bucket remembers the dot of every version, also of those that were replaced or deleted: `seen`. It does not remember
//! which version replaced which. A last-writer-wins table remembers its latest value, and its latest delete.

use crate::{
    PresentError,
    messages::{Found, Sibling, Value},
    present::{open, present},
};
use kula_coordinator::{ForeignKey, shown_siblings};
use kula_lattice::{CellId, Dots, Partition, Run};
use kula_placement::Ring;
use kula_schema::{Table, TableKind};
use kula_types::{Actor, ClusteringKey, Dot, Key, NodeId, Timestamp};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// In dot order, as a read shows them.
    pub versions: Vec<Version>,
    /// Number of versions that are kept and not shown.
    pub more: u64,
    /// The versions that are kept no longer, by coordinator. None where the last writer wins: such a table forgets them.
    pub replaced: Option<Vec<Replaced>>,
    /// In a last-writer-wins table: the date of the latest delete.
    pub deleted: Option<Timestamp>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    pub value: Value,
    pub dot: Dot,
    /// Name of the node that coordinated the write; None if no member of the ring is known to have been it.
    pub node: Option<String>,
}

/// Versions of one coordinator that were replaced or deleted, and its deletes. Their counters are in (after, to], and `to` is one of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replaced {
    pub actor: Actor,
    pub node: Option<String>,
    pub after: u64,
    pub to: u64,
}

/// The members of a ring, by which the coordinators of versions are named.
pub struct Coordinators(Vec<(NodeId, String)>);

impl Coordinators {
    pub fn of(ring: &Ring) -> Self {
        Coordinators(ring.nodes.iter().map(|node| (node.id, node.name.clone())).collect())
    }

    /// The node of an actor, unless several members may be it.
    pub fn name(&self, actor: Actor) -> Option<String> {
        let mut names = self.0.iter().filter(|(node, _)| actor.may_be_of(*node)).map(|(_, name)| name);
        names.next().filter(|_| names.next().is_none()).cloned()
    }
}

impl History {
    /// Whether nothing is known of the key.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
            && self.more == 0
            && self.replaced.as_ref().is_none_or(Vec::is_empty)
            && self.deleted.is_none()
    }
}

/// The history of a key as its state tells it at `now`.
pub fn history(
    partition: &Partition,
    table: &Table,
    now: Timestamp,
    coordinators: &Coordinators,
) -> Result<History, PresentError> {
    match table.kind {
        TableKind::Causal => {
            let shown = shown_siblings(partition, table, now, false)?;
            let opened = shown.siblings.into_iter().map(|sibling| Ok(version(open(sibling)?, coordinators)));
            let versions = opened.collect::<Result<Vec<Version>, PresentError>>()?;
            let more = shown.total - versions.len() as u64;
            let cell = partition.cell(&ClusteringKey::default(), &CellId::simple(table.value_column()));
            let replaced = cell.and_then(|cell| cell.dots.as_deref()).map(|dots| replaced(dots, coordinators));
            Ok(History { versions, more, replaced: Some(replaced.unwrap_or_default()), deleted: None })
        }
        _ => {
            let presented = present(partition, table, now, false)?;
            let versions = match (presented.found, presented.context.lww) {
                (Found::One(value), Some(key)) => {
                    let dot = key.dot().ok_or(ForeignKey)?;
                    vec![version(Sibling { value, dot }, coordinators)]
                }
                _ => Vec::new(),
            };
            let deleted = partition.floor.map(Key::ts);
            Ok(History { versions, more: 0, replaced: None, deleted })
        }
    }
}

fn version(sibling: Sibling, coordinators: &Coordinators) -> Version {
    let Sibling { value, dot } = sibling;
    Version { value, dot, node: coordinators.name(dot.actor()) }
}

/// The intervals of the dots that were seen and are not live.
fn replaced(dots: &Dots, coordinators: &Coordinators) -> Vec<Replaced> {
    let rest = dots.seen.without(dots.live.iter().map(|(dot, live)| (*dot, live.prev)));
    let replaced =
        |run: &Run| Replaced { actor: run.actor, node: coordinators.name(run.actor), after: run.prev, to: run.seq };
    rest.iter().map(replaced).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope;
    use bytes::Bytes;
    use kula_lattice::{Cell, Context, Join, NewSibling};
    use kula_schema::Schema;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn node(number: u128) -> NodeId {
        NodeId(format!("00000000-0000-0000-0000-{number:012}").parse().unwrap())
    }

    /// n1 to n3, of which n3 has left the ring.
    fn coordinators() -> Coordinators {
        Coordinators((1..=2).map(|number| (node(number), format!("n{number}"))).collect())
    }

    fn dot(of: u128, seq: u64) -> Dot {
        Dot::new(Actor::of(node(of), u64::MAX), 0, seq).unwrap()
    }

    struct Key {
        table: std::sync::Arc<Table>,
        state: Partition,
    }

    impl Key {
        /// Writes `text` through a node, which remembers its last counter for the key, over the dots that it saw.
        fn put(&mut self, text: &str, (of, prev, seq): (u128, u64, u64), over: &[(Dot, u64)]) {
            let context = Context { dots: over.to_vec(), lww: None };
            let hlc = at(i64::try_from(seq).unwrap());
            let value = NewSibling { hlc, op_id: None, exp: None, body: envelope::seal("", text.as_bytes()) };
            let cell = Cell::causal_put(&context, dot(of, seq), prev, value);
            let id = CellId::simple(self.table.value_column());
            self.state.join(Partition::of_cell(ClusteringKey::default(), id, cell));
        }

        /// `n1:4 milk | n1 2..3`: the versions, then what was replaced.
        fn summary(&self) -> String {
            let history = history(&self.state, &self.table, at(1000), &coordinators()).unwrap();
            let name = |node: &Option<String>| node.clone().unwrap_or("?".into());
            let mut told: Vec<String> = history
                .versions
                .iter()
                .map(|version| {
                    let text = String::from_utf8(version.value.value.to_vec()).unwrap();
                    format!("{}:{} {text}", name(&version.node), version.dot.seq())
                })
                .collect();
            told.push("|".into());
            told.extend(
                history.replaced.iter().flatten().map(|run| format!("{} {}..{}", name(&run.node), run.after, run.to)),
            );
            told.join(" ")
        }
    }

    /// Figure 3 of the paper: D1 and D2 through Sx, D3 through Sy and D4 through Sz at once, D5 through Sx again.
    #[test]
    fn the_versions_of_the_paper_are_told_with_what_they_replaced() {
        let table = Schema::first().resolve("kv", "default").unwrap();
        let mut key = Key { table, state: Partition::default() };
        key.put("D1", (1, 0, 3), &[]);
        assert_eq!(key.summary(), "n1:3 D1 |");
        key.put("D2", (1, 3, 7), &[(dot(1, 3), 0)]);
        assert_eq!(key.summary(), "n1:7 D2 | n1 0..3");
        let second = [(dot(1, 7), 3)];
        key.put("D3", (2, 0, 5), &second);
        key.put("D4", (3, 0, 9), &second);
        assert_eq!(key.summary(), "n2:5 D3 ?:9 D4 | n1 0..7");
        key.put("D5", (1, 7, 12), &[(dot(2, 5), 0), (dot(3, 9), 0)]);
        assert_eq!(key.summary(), "n1:12 D5 | n1 0..7 n2 0..5 ? 0..9");
    }

    #[test]
    fn where_the_last_writer_wins_one_version_is_kept_and_the_latest_delete() {
        let mut schema = Schema::first();
        let definition = kula_schema::TableDefinition::simple(
            "lww".parse().unwrap(),
            TableKind::Lww,
            kula_schema::TableOptions::default(),
        );
        let (delta, _) = schema.create_table(&"kv".parse().unwrap(), &definition, at(1)).unwrap();
        schema.join(delta);
        let table = schema.resolve("kv", "lww").unwrap();
        let told = |state: &Partition| {
            let history = history(state, &table, at(1000), &coordinators()).unwrap();
            let versions = history.versions.iter().map(|version| (version.node.clone(), version.dot.seq()));
            (versions.collect::<Vec<_>>(), history.deleted)
        };
        let mut state = Partition::default();
        assert_eq!(told(&state), (vec![], None));
        for seq in [4, 6] {
            let key = kula_types::Key::of(at(10), dot(2, seq));
            let cell = Cell::put(key, None, Bytes::from_static(b"v"));
            state.join(Partition::of_cell(ClusteringKey::default(), CellId::simple(table.value_column()), cell));
        }
        assert_eq!(told(&state), (vec![(Some("n2".into()), 6)], None));
        state.join(Partition { floor: Some(kula_types::Key::delete_at(at(11))), ..Partition::default() });
        assert_eq!(told(&state), (vec![], Some(at(11))));
    }
}
