//! The waits of a statement's request before it goes to a coordinator: for room on its connection, and for its client's turn.

use super::{cluster::Cluster, failure::Failure};
use kula_coordinator::{Applied, CoordinatorError};
use kula_resources::{Demand, Kind, Turn};
use std::time::Duration;
use tokio::sync::SemaphorePermit;

/// The room and the turn of one request, which end when this is dropped.
pub(super) struct Admitted<'a> {
    /// The client's turn; None for the node's own requests.
    turn: Option<Turn<'a>>,
    _room: Option<SemaphorePermit<'a>>,
}

impl<'a> Cluster<'a> {
    /// `cost` is None if only the answer shows it. The wait for the turn ends after `timeout`, and nothing is sent then.
    #[inline]
    pub(super) async fn admit(
        &self,
        kind: Kind,
        cost: Option<u64>,
        timeout: Duration,
    ) -> Result<Admitted<'a>, Failure> {
        // The semaphore is never closed. It comes first, so that a statement of many parts does not run out of time behind its own.
        // The boxes keep the waits out of the state of every request.
        let room = match self.connection.room.try_acquire() {
            Ok(room) => Some(room),
            Err(_) => Box::pin(self.connection.room.acquire()).await.ok(),
        };
        let Some(request) = self.request else { return Ok(Admitted { turn: None, _room: room }) };
        let demand = Demand { table: request.table(), kind, level: self.level, cost };
        let mut turn = self.coordinators().turns().join(request.sender(), demand);
        if turn.must_wait() {
            let waited = Box::pin(turn.wait(self.deadline(timeout).since(self.coordinators().clock().mono()))).await;
            request.is_held_back.update(|was| was || waited.is_err());
            let refused = |overload| CoordinatorError::Overloaded { overload, applied: Applied::No };
            waited.map_err(|late| self.or_time_limit(refused(late).into()))?;
        }
        Ok(Admitted { turn: Some(turn), _room: room })
    }
}

impl Admitted<'_> {
    /// Records the request's outcome for its turn. `cost` is that of a read's answer.
    #[inline]
    pub fn note<T>(&mut self, outcome: &Result<T, Failure>, cost: impl FnOnce(&T) -> Option<u64>) {
        let Some(turn) = &mut self.turn else { return };
        match outcome {
            Ok(answer) => cost(answer).into_iter().for_each(|cost| turn.note_cost(cost)),
            Err(Failure::Coordinator(CoordinatorError::Overloaded { .. })) => turn.note_overload(),
            Err(_) => {}
        }
    }
}
