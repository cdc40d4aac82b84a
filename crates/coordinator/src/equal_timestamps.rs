//! Two writes with one timestamp, and reads with the context of either (ADR 0091).

use crate::{
    CellChange, Change, ClientDate, KeyRead, KeyWrite, RowAction, RowChange,
    fixture::{Coordinator, Double, WALL_START, answered, get, key, node, put, replied, ring, table},
    machine::Effect,
};
use kula_lattice::{CellId, Context, Join, Partition};
use kula_placement::{ReadRepair, Ring, RingFacts};
use kula_types::{ClusteringKey, Consistency, Timestamp};

struct Cluster {
    format: u8,
    owners: [Double; 3],
    /// Replicas that the coordinators know to be down.
    down: Vec<usize>,
    actors: u64,
}

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap()
}

impl Cluster {
    fn new(format: u8) -> Cluster {
        Cluster { format, owners: Default::default(), down: Vec::new(), actors: 0 }
    }

    /// Lets a new coordinator on n1 carry out a request. Its ids are above those of all earlier ones, and its clock is the same.
    fn run(&mut self, begin: impl FnOnce(&mut Coordinator) -> Vec<Effect>) -> Vec<Effect> {
        self.actors += 1;
        let facts = RingFacts { format: self.format, ..ring(1, 3, 3, ReadRepair::Off).facts().clone() };
        let mut coordinator = Coordinator::new(1, self.actors, 0, Ring::new(facts).unwrap());
        coordinator.unreachable.extend(self.down.iter().copied().map(node));
        let (mut effects, mut others) = (begin(&mut coordinator), Vec::new());
        while let Some(effect) = effects.pop() {
            let Effect::Send { to, tag, fence, op, .. } = effect else {
                others.push(effect);
                continue;
            };
            let served = self.owners[(0..3).find(|at| node(at + 1) == to).unwrap()].serve(fence, &op);
            effects.extend(coordinator.step(replied(tag, answered(served))));
        }
        others
    }

    fn write(&mut self, write: KeyWrite) -> Option<Context> {
        let effects = self.run(|coordinator| coordinator.write(write).1);
        let answer = |effect| if let Effect::AnswerWrite { answer, .. } = effect { Some(answer) } else { None };
        effects.into_iter().find_map(answer)?.unwrap().context
    }

    /// The value that a read at ONE with this context gets; None if it fails.
    fn read(&mut self, context: Option<Context>) -> Option<String> {
        let read = KeyRead { context, consistency: Consistency::One, ..get("lww", "k") };
        let effects = self.run(|coordinator| coordinator.read(read).1);
        let answer = |effect| if let Effect::AnswerRead { answer, .. } = effect { answer.ok() } else { None };
        Some(pair(&effects.into_iter().find_map(answer)?.partition).0)
    }

    fn stored(&self) -> (String, String) {
        let mut all = Partition::default();
        self.owners.iter().for_each(|owner| all.join(owner.partitions[&(table("lww").id, key("k"))].clone()));
        pair(&all)
    }
}

/// The value and the content type.
fn pair(partition: &Partition) -> (String, String) {
    let text = |column| {
        let cell = partition.view_cell(&ClusteringKey::default(), &CellId::simple(column), at(0), None);
        String::from_utf8(cell.lww.unwrap().body.bytes().unwrap().to_vec()).unwrap()
    };
    (text(table("lww").value_column()), text(table("lww").content_type_column().unwrap()))
}

/// A put whose change has this timestamp.
fn typed(value: &'static str, content_type: &'static str, timestamp: Option<Timestamp>) -> KeyWrite {
    let cell = |column, value: &'static str| CellChange::Put { id: CellId::simple(column), value: value.into() };
    let table = table("lww");
    let cells = vec![cell(table.value_column(), value), cell(table.content_type_column().unwrap(), content_type)];
    let change =
        RowChange { timestamp, ..RowChange::new(RowAction::Insert { clustering: ClusteringKey::default(), cells }) };
    KeyWrite { change: Change::Rows(vec![change]), ..put("lww", "k", "") }
}

#[test]
fn the_greater_value_wins_only_if_clients_gave_the_timestamp_at_format_8() {
    let of_request = |value| KeyWrite { timestamp: Some(ClientDate::OfRequest(at(5))), ..typed(value, "", None) };
    let of_statement = |value| typed(value, "", Some(at(5)));
    let of_cluster = |value| typed(value, "", None);
    let of_batch = |value| KeyWrite { batch_timestamp: Some(at(WALL_START)), ..typed(value, "", Some(at(WALL_START))) };
    let within_batch = |value| KeyWrite { batch_timestamp: Some(at(WALL_START)), ..of_statement(value) };
    let writes: [&dyn Fn(&'static str) -> KeyWrite; 5] =
        [&of_request, &of_statement, &within_batch, &of_cluster, &of_batch];
    let winners = |format| {
        writes.map(|write| {
            let mut cluster = Cluster::new(format);
            ["9", "1"].into_iter().for_each(|value| drop(cluster.write(write(value))));
            cluster.stored().0
        })
    };
    assert_eq!([winners(8), winners(7)], [["9", "9", "9", "1", "1"], ["1"; 5]]);
}

#[test]
fn a_value_and_its_content_type_win_together_in_either_order() {
    let pairs = [("1", "text/z"), ("5", "text/z"), ("9", "text/a"), ("7", "")];
    for (one, other) in pairs.into_iter().flat_map(|one| pairs.map(|other| (one, other))) {
        let winners = [[one, other], [other, one]].map(|order| {
            let mut cluster = Cluster::new(8);
            order.into_iter().for_each(|(value, kind)| drop(cluster.write(typed(value, kind, Some(at(5))))));
            cluster.stored()
        });
        let winner = (&winners[0].0[..], &winners[0].1[..]);
        assert!(winners[0] == winners[1] && [one, other].contains(&winner), "{winners:?}");
        assert!(one.1 != other.1 || winner == one.max(other), "{winners:?}");
    }
}

#[test]
fn a_read_with_the_context_of_a_tie_asks_all_replicas_within_reach() {
    let mut cluster = Cluster::new(8);
    let write = |value| KeyWrite { consistency: Consistency::One, ..typed(value, "", Some(at(5))) };
    let of_winner = cluster.write(write("9"));
    cluster.owners[..2].iter_mut().for_each(|owner| owner.partitions.clear());
    cluster.down = vec![3];
    let of_loser = cluster.write(write("1"));
    cluster.down.clear();
    assert_eq!([cluster.read(None), cluster.read(of_winner.clone())], [Some("1".into()), Some("9".into())]);

    cluster.write(write("9"));
    cluster.down = vec![3];
    assert_eq!(cluster.read(of_loser), Some("9".into()), "the losing write is stored nowhere");
    cluster.down = vec![2, 3];
    assert_eq!(cluster.read(of_winner), None, "a minority cannot tell");
}
