//! The schedule of hand-off for all targets: when hints are written, when targets are checked, and when logs are marked
//! as durable.
//!
//! Hints that arrive during a sync share the next one: group commit without a timer. The service is synchronous over
//! `Disk`, without threads, actix or clocks, so that both the actor and the simulation can drive it.

use crate::{
    dispatcher::{Dispatcher, Order},
    error::HandoffError,
    limits,
    messages::{Kept, StoreHint},
    record::Hint,
    route::{bequeaths, is_gone},
    step::{Event, Outcome, Ticket},
    target_log::LogFailure,
};
use kula_actor::Reply;
use kula_gossip::{GossipEvent, Membership};
use kula_placement::Ring;
use kula_transport::LinkState;
use kula_types::{Mono, NodeId, Timestamp};
use std::{collections::BTreeMap, mem, time::Duration};

pub struct HintService {
    pub dispatcher: Dispatcher,
    /// Hints for the next sync. Bounded by the handle's queue and by `limits::BATCH_BYTES_MAX`.
    waiting: Vec<StoreHint>,
    waiting_bytes: usize,
    /// Hints that were kept since the last `deliver`, by target.
    kept: BTreeMap<NodeId, u64>,
    scan_every: Duration,
    scan_at: Mono,
    seal_at: Mono,
    is_stopping: bool,
}

/// Inputs of a step: the service itself reads no clock and no network state.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub now: Mono,
    /// Whether delivery to this node should be tried now.
    pub reaches: &'a dyn Fn(NodeId) -> bool,
}

/// Answers to the hints that waited for a commit.
#[derive(Default)]
pub struct Committed {
    pub answers: Vec<HintReply>,
    /// Size of the mutations, in bytes.
    pub bytes: usize,
}

/// The answer to one hint.
pub struct HintReply {
    pub target: NodeId,
    pub reply: Reply<Result<Kept, HandoffError>>,
    pub outcome: Result<Kept, HandoffError>,
}

/// Whether delivery should be tried: the link is up, and this node does not suspect the target of being down. The hints of
/// a node that is gone, and those that a leaving node bequeaths, go to others, which needs no link to the target.
pub fn reaches(ring: &Ring, membership: &Membership, target: NodeId, link: Option<&LinkState>) -> bool {
    let is_suspected = membership.get(target).is_some_and(|view| view.suspected_here);
    is_gone(ring, target)
        || bequeaths(ring, membership, target)
        || (matches!(link, Some(LinkState::Up { .. })) && !is_suspected)
}

/// Node whose reachability may have changed with this event.
pub fn target_of(event: &GossipEvent) -> Option<NodeId> {
    match event {
        GossipEvent::PeerUp { node } | GossipEvent::PeerSuspected { node } | GossipEvent::PeerDown { node } => {
            Some(*node)
        }
        GossipEvent::Discovered { .. } | GossipEvent::FactChanged { .. } => None,
    }
}

impl HintService {
    /// `spread` is added to the scan interval. It differs between nodes, so that they do not scan at the same time.
    pub fn new(dispatcher: Dispatcher, spread: Duration) -> Self {
        HintService {
            dispatcher,
            waiting: Vec::new(),
            waiting_bytes: 0,
            kept: BTreeMap::new(),
            scan_every: limits::SCAN_EVERY + spread,
            scan_at: Mono::default(),
            seal_at: Mono::default(),
            is_stopping: false,
        }
    }

    /// Adds hints to the next batch. Returns true if the batch is full and `commit` is due at once.
    pub fn store(&mut self, mut hints: Vec<StoreHint>) -> bool {
        self.waiting_bytes += hints.iter().map(|hint| hint.mutation.len()).sum::<usize>();
        self.waiting.append(&mut hints);
        self.waiting_bytes >= limits::BATCH_BYTES_MAX
    }

    /// Writes the batch, with one write and one sync for each target. If the disk fails, the replies are dropped,
    /// because it is unknown what was written.
    pub fn commit(&mut self, stored: Timestamp) -> Result<Committed, LogFailure> {
        if self.waiting.is_empty() {
            return Ok(Committed::default());
        }
        let bytes = mem::take(&mut self.waiting_bytes);
        let (mut hints, mut replies) = (Vec::new(), Vec::new());
        for StoreHint { is_guest, target, token, mutation, reply } in mem::take(&mut self.waiting) {
            hints.push((target, Hint { token, stored, mutation }));
            replies.push((target, is_guest, reply));
        }
        let outcomes = self.dispatcher.keep(hints)?;
        for ((target, ..), _) in replies.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()) {
            *self.kept.entry(*target).or_default() += 1;
        }
        let mut answers = Vec::new();
        for ((target, is_guest, reply), outcome) in replies.into_iter().zip(outcomes) {
            let outcome = match outcome {
                // If the disk has no room for the epoch, the guest is refused. Its hint is still delivered.
                Ok(()) if is_guest => match self.dispatcher.guest_epoch(target)? {
                    Some(epoch) => Ok(Kept { guests: Some(epoch) }),
                    None => Err(HandoffError::DiskFull),
                },
                outcome => outcome.map(|()| Kept::default()),
            };
            answers.push(HintReply { target, reply, outcome });
        }
        Ok(Committed { answers, bytes })
    }

    /// Starts delivery of the hints that were just kept, and moves those that cannot be applied yet to the end of their
    /// logs.
    pub fn deliver(&mut self, view: View<'_>, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        for (target, count) in mem::take(&mut self.kept) {
            self.dispatcher.drive(view.now, target, Event::Kept { count }, orders)?;
            self.look_at(view, target, orders)?;
        }
        self.dispatcher.settle(view.now, orders)
    }

    pub fn answered(
        &mut self,
        now: Mono,
        target: NodeId,
        ticket: Ticket,
        outcome: Outcome,
        orders: &mut Vec<Order>,
    ) -> Result<(), LogFailure> {
        self.dispatcher.drive(now, target, Event::Answered { ticket, outcome }, orders)
    }

    /// Checks the reachability of a node after an event, if hints were ever kept for it.
    pub fn heard_of(&mut self, view: View<'_>, node: NodeId, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        if self.dispatcher.is_known(node) { self.look_at(view, node, orders) } else { Ok(()) }
    }

    /// Marks logs as durable and checks all targets when their intervals have passed. Called every
    /// `limits::COUNTS_EVERY`.
    pub fn tick(&mut self, view: View<'_>, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        if view.now >= self.seal_at {
            self.seal_at = view.now.after(limits::SETTLE_EVERY);
            self.dispatcher.seal()?;
        }
        if view.now >= self.scan_at {
            self.scan_at = view.now.after(self.scan_every);
            self.look_at_all(view, orders)?;
        }
        Ok(())
    }

    /// A node that has not acknowledged all its hints, or whose guests are still shown.
    pub fn first_owed(&mut self) -> Option<NodeId> {
        let owed = self.dispatcher.owed().find(|(_, owed)| owed.count > 0).map(|(target, _)| target);
        let hosted = self.dispatcher.guests().iter().find(|(_, epochs)| epochs.current.is_some());
        owed.or(hosted.map(|(owner, _)| *owner))
    }

    /// Ends delivery and stores the delivered positions.
    pub fn stop(&mut self, view: View<'_>, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        self.is_stopping = true;
        self.look_at_all(view, orders)
    }

    fn look_at_all(&mut self, view: View<'_>, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        self.dispatcher.targets().into_iter().try_for_each(|target| self.look_at(view, target, orders))
    }

    fn look_at(&mut self, view: View<'_>, target: NodeId, orders: &mut Vec<Order>) -> Result<(), LogFailure> {
        let is_reachable = (view.reaches)(target) && !self.is_stopping;
        self.dispatcher.drive(view.now, target, Event::Reachable(is_reachable), orders)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        guests::Epochs,
        model::{SIZES, WINDOW, node},
        store::HintStore,
    };
    use bytes::Bytes;
    use kula_disk::{
        SimDisk,
        sim::{Fault, Target},
    };
    use kula_types::Token;
    use std::sync::Arc;

    const NOW: Mono = Mono::from_millis(5_000);

    fn service() -> HintService {
        service_on(Arc::new(SimDisk::new(1)))
    }

    fn service_on(disk: Arc<SimDisk>) -> HintService {
        let store = HintStore::open(disk, SIZES).unwrap();
        HintService::new(Dispatcher::new(store, WINDOW, 1 << 20), Duration::ZERO)
    }

    fn hint(target: u8, bytes: usize) -> StoreHint {
        let mutation = Bytes::from(vec![0; bytes]);
        StoreHint { is_guest: false, target: node(target), token: Token(0), mutation, reply: Reply::pair().0 }
    }

    /// The nodes that hints were sent to.
    fn sent(orders: Vec<Order>) -> Vec<NodeId> {
        let target = |order| if let Order::Send { target, .. } = order { Some(target) } else { None };
        orders.into_iter().filter_map(target).collect()
    }

    #[test]
    fn hints_that_wait_share_a_commit_and_go_to_who_is_reached() {
        let mut service = service();
        assert!(!service.store(vec![hint(1, 100)]) && !service.store(vec![hint(2, 200)]));
        let committed = service.commit(Timestamp::from_micros(1).unwrap()).unwrap();
        assert_eq!((committed.answers.len(), committed.bytes), (2, 300));
        assert!(committed.answers.iter().all(|answer| answer.outcome.is_ok()));
        assert!(service.commit(Timestamp::from_micros(2).unwrap()).unwrap().answers.is_empty());

        let mut orders = Vec::new();
        service.deliver(View { now: NOW, reaches: &|to| to == node(1) }, &mut orders).unwrap();
        assert_eq!(sent(orders), [node(1)]);
        // No event announced the other target, so the next scan finds it.
        let mut orders = Vec::new();
        service.tick(View { now: NOW, reaches: &|_| true }, &mut orders).unwrap();
        assert_eq!(sent(orders), [node(2)]);
    }

    #[test]
    fn a_full_batch_is_due_at_once_and_nothing_is_sent_once_it_stops() {
        let mut service = service();
        assert!(service.store(vec![hint(1, limits::BATCH_BYTES_MAX)]));
        service.commit(Timestamp::from_micros(1).unwrap()).unwrap();
        service.store(vec![hint(1, 100)]);
        service.commit(Timestamp::from_micros(1).unwrap()).unwrap();
        let (view, mut orders) = (View { now: NOW, reaches: &|_| true }, Vec::new());
        service.stop(view, &mut orders).unwrap();
        service.deliver(view, &mut orders).unwrap();
        assert_eq!(sent(orders), []);
    }

    #[test]
    fn guests_are_shown_until_their_owner_has_all_its_hints() {
        let mut service = service();
        let (reply, _) = Reply::pair();
        service.store(vec![StoreHint { is_guest: true, reply, ..hint(1, 100) }, hint(1, 100)]);
        let committed = service.commit(Timestamp::from_micros(1).unwrap()).unwrap();
        let epochs: Vec<_> = committed.answers.iter().map(|answer| answer.outcome.as_ref().unwrap().guests).collect();
        assert!(epochs[0].is_some() && epochs[1].is_none());
        let current = |service: &mut HintService| service.dispatcher.guests()[&node(1)].current;
        let mut orders = Vec::new();
        service.deliver(View { now: NOW, reaches: &|_| true }, &mut orders).unwrap();
        let tickets = orders.into_iter().filter_map(|order| match order {
            Order::Send { ticket, .. } => Some(ticket),
            _ => None,
        });
        for ticket in tickets.collect::<Vec<Ticket>>() {
            assert_eq!(current(&mut service), epochs[0]);
            service.answered(NOW, node(1), ticket, Outcome::Applied, &mut Vec::new()).unwrap();
        }
        assert_eq!(
            service.dispatcher.guests()[&node(1)],
            Epochs { current: None, ended: epochs[0].into_iter().collect() }
        );
    }

    #[test]
    fn the_tokens_of_hints_are_known_after_a_restart_and_until_their_run_is_delivered() {
        let (disk, tokens) = (Arc::new(SimDisk::new(1)), [Token::MIN, Token(-1), Token(1 << 50), Token::MAX]);
        let keep = |service: &mut HintService, token| {
            service.store(vec![StoreHint { token, mutation: crate::mark::with(&[1; 99]), ..hint(1, 0) }]);
            service.commit(Timestamp::from_micros(1).unwrap()).unwrap();
        };
        let known = |service: &mut HintService| {
            let hinted = service.dispatcher.hinted();
            tokens.map(|token| {
                hinted.iter().any(|it| it.tokens.contains(token) && it.tables.contains(&kula_types::TableId([1; 16])))
            })
        };
        keep(&mut service_on(Arc::clone(&disk)), tokens[0]);
        let (mut service, mut orders) = (service_on(disk), Vec::new());
        keep(&mut service, tokens[3]);
        service.deliver(View { now: NOW, reaches: &|_| true }, &mut orders).unwrap();
        keep(&mut service, tokens[1]);
        assert_eq!(known(&mut service), [true, true, false, true]);
        for order in orders {
            if let Order::Send { ticket, .. } = order {
                service.answered(NOW, node(1), ticket, Outcome::Applied, &mut Vec::new()).unwrap();
            }
        }
        assert_eq!(known(&mut service), [false, true, false, false]);
    }

    #[test]
    fn the_hint_of_a_refused_guest_is_delivered_all_the_same() {
        let mut met = 0;
        for calls_before in 0..12 {
            let disk = Arc::new(SimDisk::new(1));
            let mut service = service_on(Arc::clone(&disk));
            disk.inject(Target::Space, calls_before, Fault::Full);
            service.store(vec![StoreHint { is_guest: true, ..hint(1, 100) }]);
            let committed = service.commit(Timestamp::from_micros(1).unwrap()).unwrap();
            let is_refused = committed.answers[0].outcome.is_err();
            if is_refused && service.dispatcher.owed_to(node(1)).count == 1 {
                met += 1;
                let mut orders = Vec::new();
                service.deliver(View { now: NOW, reaches: &|_| true }, &mut orders).unwrap();
                assert_eq!(sent(orders), [node(1)], "the epoch had no room, the hint had");
            }
        }
        assert!(met > 0);
    }

    #[test]
    fn guests_whose_hints_were_lost_stay_until_their_owner_is_healed() {
        let mut service = service();
        let (reply, _) = Reply::pair();
        service.store(vec![StoreHint { is_guest: true, reply, ..hint(1, 100) }]);
        service.commit(Timestamp::from_micros(1).unwrap()).unwrap();
        let mut orders = Vec::new();
        service.deliver(View { now: NOW, reaches: &|_| true }, &mut orders).unwrap();
        let Some(Order::Send { ticket, .. }) = orders.into_iter().find(|order| matches!(order, Order::Send { .. }))
        else {
            panic!("the hint is sent")
        };
        let never = Outcome::Never("it cannot be applied");
        service.answered(NOW, node(1), ticket, never, &mut Vec::new()).unwrap();
        assert_eq!(service.dispatcher.forget_departed(|_| true), Ok(false));
        assert!(service.dispatcher.guests()[&node(1)].current.is_some());
        assert!(service.dispatcher.hinted()[0].has_guests);
        service.dispatcher.healed(node(1)).unwrap();
        assert_eq!(service.dispatcher.hinted(), []);
        assert_eq!(service.dispatcher.guests()[&node(1)].current, None);
    }

    #[test]
    fn nothing_stays_of_a_node_that_left_once_its_hints_are_passed_on() {
        let disk = Arc::new(SimDisk::new(1));
        let mut service = service_on(Arc::clone(&disk));
        let has_files = |target| disk.files().iter().any(|(name, _)| name.contains(&node(target).to_string()));
        service.store(vec![hint(1, 100), hint(2, 100)]);
        service.commit(Timestamp::from_micros(1).unwrap()).unwrap();
        (1..=2).for_each(|target| service.dispatcher.refused(node(target), 3).unwrap());
        let mut orders = Vec::new();
        service.deliver(View { now: NOW, reaches: &|_| true }, &mut orders).unwrap();
        assert_eq!(service.dispatcher.forget_departed(|target| target == node(1)), Ok(false));
        assert_eq!(service.dispatcher.owed_to(node(1)).count, 1);
        for order in orders {
            if let Order::Send { target, ticket, .. } = order {
                service.answered(NOW, target, ticket, Outcome::Applied, &mut Vec::new()).unwrap();
            }
        }
        assert_eq!(service.dispatcher.forget_departed(|target| target == node(1)), Ok(true));
        assert_eq!([1, 2].map(has_files), [false, true]);
        assert_eq!(Vec::from_iter(service.dispatcher.not_kept()), [(node(2), 3)]);
        assert_eq!(service.dispatcher.targets(), [node(2)]);
    }
}
