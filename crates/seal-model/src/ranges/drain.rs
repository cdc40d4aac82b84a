//! A coordinator that takes part in the rounds, with one request at a time.
//!
//! The steps before the fence are not needed for safety, as the absent coordinators show. They spare clients a refusal.

use super::{
    scenario::{Rule, Setup},
    world::World,
};
use crate::{cell::Epoch, search::require};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Coordinator {
    /// The latest horizon that it knows as opened.
    pub opened: Epoch,
    pub request: Option<Request>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Request {
    /// The coordinator's `opened` when the request began.
    began_under: Epoch,
    pub epoch: Epoch,
}

impl World {
    pub(super) fn begin_request(&mut self, setup: &Setup) -> Option<()> {
        let Coordinator { opened, request } = self.coordinator;
        require(request.is_none())?;
        let epoch = if setup.obeys(Rule::StampAboveOpened) { opened } else { self.published.fenced };
        self.coordinator.request = Some(Request { began_under: opened, epoch });
        Some(())
    }

    pub(super) fn is_drained(&self, setup: &Setup, horizon: Epoch) -> bool {
        let Coordinator { opened, request } = self.coordinator;
        setup.allows(Rule::AwaitOpened, opened >= horizon)
            && setup.allows(Rule::DrainRequests, request.is_none_or(|request| request.began_under >= horizon))
    }
}
