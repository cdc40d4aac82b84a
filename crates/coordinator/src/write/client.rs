//! The client that waits for a write: the two ways to answer it, and the steps whose failure is its answer.

use crate::{
    error::CoordinatorError,
    events::{Effect, Operation, Times},
    messages::WriteAnswer,
    plan::Plan,
    read::{Continuation, Found, Purpose, Reading},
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
    /// As in `KeyWrite`.
    pub wants_reports: bool,
    pub reply: Reply<Result<WriteAnswer, CoordinatorError>>,
}

impl Client {
    pub fn after_sending(self, plan: &Plan) -> Client {
        Client { was_sent: self.was_sent || plan.may_be_stored(), ..self }
    }

    /// Continues under a fresh plan, in which the answers to `used` no longer count.
    pub fn replan(
        self,
        turn: &mut Turn<'_, '_>,
        used: &Plan,
        then: impl FnOnce(Client, &mut Turn<'_, '_>, Plan) -> Option<Pending>,
    ) -> Option<Pending> {
        match used.again(turn.view) {
            Ok(plan) => then(self, turn, plan),
            Err(error) => self.refuse(turn, error),
        }
    }

    /// Reads at the write's level, and continues with the result under a fresh plan.
    pub fn read(
        self,
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        purpose: impl FnOnce(Continuation) -> Purpose,
        then: impl FnOnce(Client, &mut Turn<'_, '_>, Plan, &Found) -> Option<Pending> + Send + 'static,
    ) -> Option<Pending> {
        let times = self.times;
        let found: Continuation = Box::new(move |turn, read| match read {
            Ok(found) => self.replan(turn, &found.plan, |client, turn, plan| then(client, turn, plan, &found)),
            Err(error) => self.refuse(turn, error),
        });
        Reading::ask(turn, plan, times, purpose(found))
    }

    pub fn refuse(self, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        let error = if self.was_sent { error.after_a_send() } else { error };
        turn.effects.push(Effect::refuse_write(self.operation, turn.view.now, self.times, self.reply, error));
        None
    }

    pub fn answer(self, turn: &mut Turn<'_, '_>, plan: &Plan, acked: u32, context: Option<Context>) -> Option<Pending> {
        let timing = self.times.timing(turn.view.now);
        let replicas = if self.wants_reports { plan.reports(turn.view) } else { Vec::new() };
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
