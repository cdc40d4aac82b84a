//! A logged batch (`docs/mechanism/batch.md`), whose log has the same owners as the key, before cluster format 6.
//!
//! The model has one of the batch's changes. Once that is sent, the others may have been carried out, so it must succeed
//! too. A finder that is still at work when another has finished is a request that outlives `clear_record`.

use crate::{
    node::{NodeId, NodeSet, QUORUM},
    rule::Rule,
    seal::Epoch,
    world::{Setup, World, require},
    write::Request,
};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Record {
    pub stored_at: NodeSet,
    /// Whether the coordinator keeps the record as a hint for an owner of the log.
    pub is_hinted: bool,
    /// Whether a tombstone hides the record, and all late copies of it.
    is_cleared: bool,
}

impl World {
    /// The record reaches an owner of the log.
    pub(crate) fn store_record(&mut self, setup: &Setup, write: u8, node: NodeId) -> Option<()> {
        require(self.ring.owners.contains(node))?;
        let write = self.write_mut(write).filter(|write| !write.record.is_cleared)?;
        require(write.request.is_some() || setup.scenario.has_late_record)?;
        write.record.stored_at = write.record.stored_at.with(node);
        Some(())
    }

    /// The coordinator keeps a hint for an owner of the log that did not answer.
    pub(crate) fn hint_record(&mut self, write: u8) -> Option<()> {
        let write = self.write_mut(write).filter(|write| write.request.is_some() && !write.record.is_cleared)?;
        write.record.is_hinted = true;
        Some(())
    }

    /// The hint is delivered, perhaps long after the coordinator has given up.
    pub(crate) fn hand_record_off(&mut self, write: u8, node: NodeId) -> Option<()> {
        require(self.ring.owners.contains(node))?;
        let record = &mut self.write_mut(write).filter(|write| write.record.is_hinted)?.record;
        (record.stored_at, record.is_hinted) = (record.stored_at.with(node), false);
        Some(())
    }

    /// The coordinator or finder has the record at a quorum, and goes on.
    pub(crate) fn send_changes(&mut self, setup: &Setup, write: u8) -> Option<()> {
        let (ring_version, fenced) = (self.ring.version, self[setup.plan(write).coordinator].seal.fenced);
        let write = self.write_mut(write)?;
        require(write.request.is_some() && write.record.stored_at.count() >= QUORUM)?;
        require(setup.allows(Rule::SkipFencedBatches, !write.delta.reaches_below(fenced)))?;
        write.sent_under = Some(ring_version);
        Some(())
    }

    /// A finder takes up a record that one owner has. The changes keep their date, however high `opened` is by now.
    pub(crate) fn replay_batch(&mut self, write: u8) -> Option<()> {
        let write = self.write_mut(write)?;
        require(write.request.is_none() && write.record.stored_at.count() > 0)?;
        write.request = Some(Request::default());

        Some(())
    }

    pub(crate) fn clear_record(&mut self, write: u8) -> Option<()> {
        let write = self.write_mut(write).filter(|write| write.is_acknowledged)?;
        write.record = Record { is_cleared: true, ..Record::default() };
        Some(())
    }

    pub(crate) fn has_record_below(&self, node: NodeId, horizon: Epoch) -> bool {
        self.begun_writes().any(|write| write.epoch < horizon && write.record.stored_at.contains(node))
    }
}
