//! The clients and their oracle. The partition is a log: an append stores its position in a row of its own, and the new
//! length in row 0. Each answer so shows the whole order before it, and linearizability needs no search.

use super::world::World;
use crate::{Condition, Decide, Decided, Rows, Serial, State, Update};
use kula_actor::Reply;
use kula_coordinator::{Applied, CellChange, Change, CoordinatorError, RowAction, RowChange};
use kula_lattice::{CellId, Partition, Slice};
use kula_types::{ClusteringKey, ColumnId, Mono, Timestamp};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Request {
    Read,
    Append,
    AppendAt(usize),
}

#[derive(Default)]
pub struct History {
    pub is_local: Cell<bool>,
    last_id: Cell<usize>,
    operations: RefCell<Vec<Operation>>,
}

#[derive(Debug)]
struct Operation {
    id: usize,
    began: Mono,
    ended: Mono,
    /// `None` if it is unknown.
    is_applied: Option<bool>,
    /// The log just before; `None` after an error.
    before: Option<Vec<usize>>,
}

/// The ids of the appends in their order.
pub fn log(partition: &Partition) -> Vec<usize> {
    let number = |bytes: &[u8]| usize::from_be_bytes(bytes.try_into().unwrap());
    let rows = partition.view(Timestamp::MIN, None).rows.into_iter();
    let value = |row: kula_lattice::RowView| number(row.cells[0].1.lww.as_ref().unwrap().body.bytes().unwrap());
    let mut positions: BTreeMap<usize, usize> = rows.map(|(at, row)| (number(at.as_bytes()), value(row))).collect();
    let length = positions.remove(&0).unwrap_or(0);
    let mut ids = Vec::from_iter(positions.keys().copied());
    ids.sort_by_key(|id| positions[id]);
    assert!(ids.iter().map(|id| positions[id]).eq(0..length), "no log of length {length}: {positions:?}");
    ids
}

fn put(row: usize, value: usize) -> RowChange {
    // No request needs the second column.
    let cell =
        |column| CellChange::Put { id: CellId::simple(ColumnId(column)), value: value.to_be_bytes().to_vec().into() };
    let cells = vec![cell(1), cell(2)];
    RowChange::new(RowAction::Update { clustering: ClusteringKey::copy_from(&row.to_be_bytes()), cells })
}

impl World {
    pub async fn send(&self, node: usize, request: Request, timeout_millis: u64) -> Result<Decided, CoordinatorError> {
        let history = &self.history;
        history.last_id.update(|last| last + 1);
        let (id, began, (reply, answer)) = (history.last_id.get(), self.now(), Reply::pair());
        let evaluate = move |state: &State| {
            let length = log(&state.partition).len();
            let update = Update { change: Change::Rows(vec![put(id, length), put(0, length + 1)]), ttl: None };
            [Request::Append, Request::AppendAt(length)].contains(&request).then_some(update)
        };
        let serial = if history.is_local.get() { Serial::Local } else { Serial::Global };
        let decide = Decide {
            table: self.table(),
            key: self.key.key.clone(),
            serial,
            rows: vec![Rows::first(Slice::all())],
            condition: (request != Request::Read).then(|| Condition {
                evaluate: Box::new(evaluate),
                bytes: 0,
                commit: serial.quorum(),
            }),
            deadline: began.after(Duration::from_millis(timeout_millis)),
            reply,
        };
        let columns = (id % 3 != 0).then(|| kula_lattice::Columns::above(vec![ColumnId(1)], 0));
        let asked = crate::Asked { request: decide, columns, has_statics: true };
        self.nodes[node].process.borrow().as_ref().ok_or(CoordinatorError::Stopping)?.proposer.receive(asked);
        let answer = answer.await.unwrap_or(Err(crate::Report::default().unknown()));
        let is_applied = answer
            .as_ref()
            .map_or_else(|error| (error.applied() == Applied::No).then_some(false), |it| Some(it.applied.is_some()));
        let before = answer.as_ref().ok().map(|decided| log(&decided.before.partition));
        history.operations.borrow_mut().push(Operation { id, began, ended: self.now(), is_applied, before });
        answer
    }
}

impl Operation {
    fn after(&self) -> Option<Vec<usize>> {
        Some(self.before.clone()?.into_iter().chain((self.is_applied == Some(true)).then_some(self.id)).collect())
    }
}

impl History {
    pub fn check(&self) {
        let operations = self.operations.borrow();
        let last = operations.iter().filter_map(Operation::after).max_by_key(Vec::len).unwrap_or_default();
        for operation in &*operations {
            let (after, position) =
                (operation.after().unwrap_or_default(), last.iter().position(|id| *id == operation.id));
            assert!(last.starts_with(&after), "{operation:?} is on another branch than {last:?}");
            assert!(operation.is_applied != Some(false) || position.is_none(), "{operation:?} is in {last:?}");
            // An unknown write is settled by the next answer, so it cannot show up later.
            let length = position.map_or(after.len(), |position| position + 1);
            for later in operations.iter().filter(|later| later.began > operation.ended) {
                assert!(
                    later.before.as_ref().is_none_or(|seen| seen.len() >= length),
                    "{later:?} misses {operation:?}"
                );
            }
        }
    }
}
