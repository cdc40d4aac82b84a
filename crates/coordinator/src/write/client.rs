//! The client that waits for a write, and the two ways to answer it.

use crate::{
    error::CoordinatorError,
    events::{Effect, Operation, Times},
    messages::WriteAnswer,
    plan::Plan,
    turn::{Pending, Turn},
};
use kula_actor::Reply;
use kula_lattice::Context;
use kula_types::Key;

#[derive(Debug)]
pub(super) struct Client {
    pub operation: Operation,
    pub times: Times,
    /// Number of siblings that the write replaces although the client has not seen them (`lww_collapse`).
    pub given_up: u64,
    /// Whether an earlier mutation of this write was sent, which some owner may have stored.
    pub was_sent: bool,
    /// As in `WriteAnswer`.
    pub tries: Vec<Key>,
    pub reply: Reply<Result<WriteAnswer, CoordinatorError>>,
}

impl Client {
    pub fn refuse(self, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        let error = if self.was_sent { error.after_a_send() } else { error };
        turn.effects.push(Effect::refuse_write(self.operation, turn.view.now, self.times, self.reply, error));
        None
    }

    pub fn answer(self, turn: &mut Turn<'_, '_>, plan: &Plan, acked: u32, context: Option<Context>) -> Option<Pending> {
        let timing = self.times.timing(turn.view.now);
        let replicas = plan.reports(turn.view);
        let guests = plan.guests();
        let acked = acked.saturating_sub(guests);
        if self.given_up > 0 {
            turn.effects.push(Effect::SiblingsGivenUp { siblings: self.given_up });
        }
        let (rf, hinted, tries) = (plan.rf, plan.hinted(), self.tries);
        let answer = WriteAnswer { acked, rf, hinted, guests, context, tries, replicas, timing };
        turn.effects.push(Effect::AnswerWrite {
            operation: self.operation,
            timing,
            reply: self.reply,
            answer: Ok(answer),
        });
        None
    }
}
