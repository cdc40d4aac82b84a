//! A client's write at its coordinator .

use crate::{
    cell::{Cell, Stamp, Stamps},
    hint::Hint,
    node::{NodeId, NodeSet},
    round::members,
    rule::Rule,
    scenario::{Change, Level},
    seal::Epoch,
    world::{Setup, World, require},
};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Write {
    pub coordinator: NodeId,
    pub epoch: Epoch,
    pub delta: Cell,
    /// Version of the ring that the write was sent under.
    pub sent_under: u8,
    /// `None` once the coordinator has finished, given up or died. The write's messages outlive the request.
    pub request: Option<Request>,
    pub is_acknowledged: bool,
    pub hint: Option<Hint>,
    /// Whether the coordinator's guest table has the write.
    pub is_guest: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Request {
    /// Owners that have acknowledged, until there are enough.
    pub acks: NodeSet,
    /// Whether the request was in hand when the last step began that waits for requests.
    pub is_awaited: bool,
}

impl World {
    pub(crate) fn begin_write(&mut self, setup: &Setup, write: u8) -> Option<()> {
        let plan = setup.plan(write);
        let coordinator = self[plan.coordinator];
        require(self.write(write).is_none() && !coordinator.awaits_schema)?;
        require(members(setup, self.ring.version).contains(plan.coordinator))?;
        let epoch = if setup.obeys(Rule::StampAboveOpened) { coordinator.seal.opened } else { 0 };
        self.writes[usize::from(write)] = Some(Write {
            coordinator: plan.coordinator,
            epoch,
            delta: self.delta(plan.change, Stamps::of(Stamp { epoch, write }))?,
            sent_under: self.ring.version,
            request: Some(Request::default()),
            is_acknowledged: false,
            hint: None,
            is_guest: false,
        });
        Some(())
    }

    fn delta(&self, change: Change, own: Stamps) -> Option<Cell> {
        let empty = Cell::default();
        Some(match change {
            Change::Put => Cell { puts: own, ..empty },
            Change::Delete => Cell { floors: own, ..empty },
            Change::CausalPut { context } => self.tombstones_for(context)?.join(Cell { siblings: own, ..empty }),
            Change::CausalDelete { context } => self.tombstones_for(context)?.join(Cell { dead: own, ..empty }),
        })
    }

    /// The tombstones that replace the writes of a context; `None` until all of these have begun.
    fn tombstones_for(&self, context: &[u8]) -> Option<Cell> {
        let named =
            context.iter().try_fold(Cell::default(), |named, write| Some(named.join(self.write(*write)?.delta)))?;
        Some(Cell { floors: named.puts, dead: named.siblings | named.dead, ..Cell::default() })
    }

    /// Counts an owner's acknowledgement. None is ever lost, because the invariants ask more of an acknowledged write.
    pub(crate) fn acknowledge(&mut self, setup: &Setup, write: u8, owner: NodeId) {
        let (ring, level) = (self.ring, setup.plan(write).level);
        let Some(Write { request: Some(request), is_acknowledged, .. }) = self.write_mut(write) else { return };
        let acks = request.acks.with(owner);
        *is_acknowledged |= match level {
            Level::Quorum => acks.has_quorum_of(ring.owners) && acks.has_quorum_of(ring.next_owners()),
            Level::Any => ring.owners.contains(owner) && ring.next_owners().contains(owner),
        };
        request.acks = if *is_acknowledged { NodeSet::default() } else { acks };
    }

    /// The coordinator is done with the write, whatever became of it.
    pub(crate) fn end_write(&mut self, write: u8) -> Option<()> {
        self.write_mut(write)?.request.take().map(drop)
    }
}
