//! A write that needs a timestamp while the clock's lease has run out waits for the next lease, until its deadline.

use super::{client::Client, delta::Intent};
use crate::{
    error::CoordinatorError,
    limits,
    plan::Plan,
    turn::{Idle, Pending, Turn},
};
use kula_types::Mono;

struct Waiting<F> {
    client: Client,
    plan: Plan,
    intent: Intent,
    bytes: usize,
    wake_at: Mono,
    step: F,
}

impl Client {
    /// Repeats the step that found no lease after a pause, under a fresh plan.
    pub(super) fn await_lease(
        self,
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        intent: Intent,
        step: impl FnOnce(Client, &mut Turn<'_, '_>, Plan, Intent) -> Option<Pending> + Send + 'static,
    ) -> Option<Pending> {
        let (client, wake_at) = (self.after_sending(&plan), turn.view.now.after(limits::LEASE_LOOK));
        if wake_at >= client.times.deadline || !turn.has_room_to_wait {
            return client.refuse(turn, CoordinatorError::ClockLease);
        }
        Some(Box::new(Waiting { client, plan, bytes: intent.change.value_bytes(), intent, wake_at, step }))
    }
}

impl<F> Idle for Waiting<F>
where
    F: FnOnce(Client, &mut Turn<'_, '_>, Plan, Intent) -> Option<Pending> + Send + 'static,
{
    fn wake_at(&self) -> Mono {
        self.wake_at
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn woken(self, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let Waiting { client, plan, intent, step, .. } = self;
        if turn.view.now >= client.times.deadline {
            return client.refuse(turn, CoordinatorError::ClockLease);
        }
        client.replan(turn, &plan, |client, turn, plan| step(client, turn, plan, intent))
    }
}
