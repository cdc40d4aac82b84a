//! `Handoff`: the handle with which coordinators store hints. Its calls never block; a full queue refuses the hint.

use crate::{
    actor::HandoffActor,
    error::HandoffError,
    guests::GuestEpochs,
    limits,
    messages::{FindHinted, FindOwed, Healed, HintCounts, ServeOwn, StoreBatch, StoreHint},
    route::OwnHint,
};
use kula_actor::{ActorRef, Reply, Snapshot, Subscriber};
use kula_types::NodeId;
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

/// Sends hints to the hand-off actor. Cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct Handoff {
    /// The actor and its queue; None if this node keeps no hints.
    actor: Option<(ActorRef<HandoffActor>, Arc<Queue>)>,
    counts: Snapshot<HintCounts>,
    guests: Snapshot<GuestEpochs>,
}

/// State shared by the handle and the actor: the memory of hints that wait for their sync, and counts of refused hints.
pub(crate) struct Queue {
    memory: kula_resources::Account,
    /// Refused hints by target since the last `take_shed`.
    shed: Mutex<BTreeMap<NodeId, u64>>,
}

impl Handoff {
    pub(crate) fn new(
        handle: ActorRef<HandoffActor>,
        queue: Arc<Queue>,
        counts: Snapshot<HintCounts>,
        guests: Snapshot<GuestEpochs>,
    ) -> Self {
        Handoff { actor: Some((handle, queue)), counts, guests }
    }

    /// A handle that refuses every hint, for a node without peers and for tests.
    pub fn none() -> Handoff {
        Handoff { actor: None, counts: Snapshot::new(Arc::default()), guests: Snapshot::new(Arc::default()) }
    }

    /// Stores hints without blocking. Each is answered when it is synced or refused, on another thread or within this
    /// call.
    pub fn store(&self, hints: Vec<StoreHint>) {
        let Some((handle, queue)) = &self.actor else { return refuse(hints, &HandoffError::Closed) };
        let shed = |hints: Vec<StoreHint>, error: HandoffError| {
            queue.shed(&hints);
            refuse(hints, &error);
        };
        let mut counted = Vec::with_capacity(hints.len());
        for hint in hints {
            match queue.memory.take(hint.mutation.len()) {
                Ok(grant) => counted.push(StoreHint { mutation: grant.attach(hint.mutation), ..hint }),
                Err(full) => shed(vec![hint], HandoffError::Overloaded(full)),
            }
        }
        if !counted.is_empty()
            && let Err(back) = handle.try_tell(StoreBatch { hints: counted })
        {
            shed(back.message.hints, HandoffError::from(&back.error));
        }
    }

    /// Forgets the hints that were not kept for `target`, because repair has brought it the writes. Answered when that
    /// is durable; the reply is dropped if this node keeps no hints, or is stopping.
    pub fn healed(&self, target: NodeId, reply: Reply<()>) {
        if let Some((handle, _)) = &self.actor {
            // A refusal drops the reply.
            drop(handle.try_tell(Healed { target, reply }));
        }
    }

    /// Replies with a node for which hints or guests are kept, counting those just stored; None if there is none.
    pub fn find_owed(&self, reply: Reply<Option<NodeId>>) {
        match &self.actor {
            // A refusal drops the reply.
            Some((handle, _)) => drop(handle.try_tell(FindOwed { reply })),
            None => reply.send(None),
        }
    }

    /// As `find_owed`, with all such nodes and their tokens.
    pub fn find_hinted(&self, reply: Reply<Vec<crate::Hinted>>) {
        match &self.actor {
            // A refusal drops the reply.
            Some((handle, _)) => drop(handle.try_tell(FindHinted { reply })),
            None => reply.send(Vec::new()),
        }
    }

    /// Sets the receiver of hinted writes for keys that this node now owns itself. Must be called before the
    /// actors run.
    pub fn serve_own(&self, subscriber: Subscriber<OwnHint>) {
        if let Some((handle, _)) = &self.actor {
            drop(handle.tell_forced(ServeOwn(subscriber)));
        }
    }

    /// Hints by target, at most a second old.
    pub fn counts(&self) -> Snapshot<HintCounts> {
        self.counts.clone()
    }

    /// The epochs of guests. A guest's epoch is published before its hint is answered.
    pub fn guests(&self) -> Snapshot<GuestEpochs> {
        self.guests.clone()
    }
}

impl Queue {
    pub fn new(memory: kula_resources::Account) -> Self {
        Queue { memory, shed: Mutex::default() }
    }

    fn shed(&self, hints: &[StoreHint]) {
        let mut shed = self.shed.lock().unwrap_or_else(PoisonError::into_inner);
        for hint in hints {
            if shed.len() < limits::TARGETS_MAX || shed.contains_key(&hint.target) {
                *shed.entry(hint.target).or_default() += 1;
            }
        }
    }

    /// Hints that were refused since the last call, by target.
    pub fn take_shed(&self) -> BTreeMap<NodeId, u64> {
        std::mem::take(&mut *self.shed.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Answers hints that nobody took.
pub fn refuse(hints: Vec<StoreHint>, error: &HandoffError) {
    hints.into_iter().for_each(|hint| hint.reply.send(Err(error.clone())));
}

impl fmt::Debug for Handoff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.actor.is_some() { "Handoff" } else { "Handoff(none)" })
    }
}
