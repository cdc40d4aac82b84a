//! The options of a page: only some columns, as CQL asks for, and a witness, as the change feed does.

use super::{
    EVENTS, Request,
    changes::{ELEMENTS, value_of},
    table,
};
use crate::world::World;
use kula_clock::Random;
use kula_coordinator::{ReplicaOutcome, RowsAnswer};
use kula_lattice::{CellId, CellRange, Columns, NamedCells};
use kula_replica::ReplicaError;
use kula_types::NodeId;

#[derive(Clone, Debug, Default)]
pub(super) struct PageOptions {
    pub columns: Option<Columns>,
    /// A member, which need not be up or own the key.
    pub witness: Option<NodeId>,
}

impl PageOptions {
    /// One of the options, or both.
    pub fn drawn(world: &World, request: Request, random: &mut Random) -> PageOptions {
        let ids = table(world, EVENTS).columns.iter().map(|column| column.id).filter(|_| random.percent(60)).collect();
        // Rows count as large from a few values on, so one page has both whole and narrowed ones.
        let mut columns = Columns::above(ids, random.below(3) * value_of(0).len());
        if random.percent(50) {
            let mut named = NamedCells { other_cells_max: random.below(4), ..columns.named().clone() };
            let of_table = table(world, EVENTS);
            for column in of_table.columns.iter().filter(|column| !columns.contains(column.id)) {
                let element = ELEMENTS[random.below(ELEMENTS.len())].into();
                named.ranges.push(CellRange::cell(CellId::element(column.id, element)));
            }
            columns = named.into();
        }
        let members = world.machines[request.machine].process.as_ref().map(|process| &process.ring.nodes);
        let witness = members.filter(|it| !it.is_empty()).map(|members| members[random.below(members.len())].id);
        let choice = random.below(4);
        PageOptions { columns: (choice > 0).then_some(columns), witness: witness.filter(|_| choice < 2) }
    }

    /// The machine of the witness, unless it has told this read that its data is damaged.
    pub fn intact_witness(&self, world: &World, page: &RowsAnswer) -> Option<usize> {
        let witness = self.witness?;
        let mut reports = page.replicas.iter().filter(|report| report.node == witness);
        let is_damaged = reports.any(|report| matches!(report.outcome, ReplicaOutcome::Refused(ReplicaError::Damaged)));
        world.by_machine.get(&witness).copied().filter(|_| !is_damaged)
    }
}
