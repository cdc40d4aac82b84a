//! Asks all members whether they would forget the same as this node, and then forgets it. Comparisons spread the result.

use super::{AccessActor, State};
use crate::limits;
use actix::prelude::{ActorFutureExt, AsyncContext, WrapFuture};
use kula_actor::KulaContext;
use kula_schema::Schema;
use kula_wire::{Blob, verbs::access::WouldForget};
use std::sync::{Arc, Weak};

/// The last result of `Roles::pruned`, with what it was derived from.
#[derive(Default)]
pub(super) struct Pruned {
    digest: u128,
    schema: Weak<Schema>,
    result: Option<(WouldForget, Blob)>,
}

impl AccessActor {
    /// The digests of this node's roles before and after forgetting, and the roles after it.
    pub(super) fn would_forget(&mut self) -> Option<(WouldForget, Blob)> {
        if !self.is_stored {
            return None;
        }
        let (digest, schema) = (self.state.digest, self.parts.schema.load());
        if self.pruned.digest != digest || !self.pruned.schema.ptr_eq(&Arc::downgrade(&schema)) {
            let pruned = self.state.roles.pruned(&schema).map(State::of);
            let result = pruned.map(|it| (WouldForget { before: digest, after: it.digest }, Blob(it.encoded)));
            self.pruned = Pruned { digest, schema: Arc::downgrade(&schema), result };
        }
        // The end of a restore adds the backup's roles, and must still find those that were dropped meanwhile.
        self.pruned.result.clone().filter(|_| !(self.parts.is_restoring)(&*self.parts.disk))
    }

    pub(super) fn forget(&mut self, ctx: &mut KulaContext<Self>) {
        ctx.run_later(limits::FORGET_EVERY, Self::forget);
        let (version, members) = (self.parts.ring.load().version, self.members());
        if !members.has_me || !members.others.iter().all(|member| member.is_live) {
            return;
        }
        let Some((question, pruned)) = self.would_forget() else { return };
        let (peers, deadline) = (self.parts.peers.clone(), self.parts.clock.mono().after(limits::COMPARE_TIMEOUT));
        let asked = async move { peers.ask_all(members.others.iter().map(|it| it.id), &question, deadline).await };
        ctx.spawn(asked.into_actor(self).map(move |answers, actor, _| {
            if answers.values().all(|answer| matches!(answer, Ok(true))) && actor.parts.ring.load().version == version {
                actor.join(&pruned);
            }
        }));
    }
}
