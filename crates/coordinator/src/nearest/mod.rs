//! The choice of the owner that sends a read's data: the nearest one, unless it lags (`docs/mechanism/read.md`).
//!
//! Only the order of owners changes, never the number that must answer. The means of `speed.rs` cannot decide this, because
//! they mix data and digests: whichever owner sends large values would look slow beside the others.

#[cfg(test)]
mod tests;

use crate::{events::View, limits, plan::Plan};
use kula_types::{Map, Mono, NodeId};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Distance {
    OwnRack,
    OtherRack,
    OtherDatacentre,
}

impl Distance {
    pub fn of(view: &View<'_>, node: NodeId) -> Distance {
        match view.ring.node(view.me).zip(view.ring.node(node)) {
            Some((own, other)) if own.dc != other.dc => Distance::OtherDatacentre,
            Some((own, other)) if own.rack != other.rack => Distance::OtherRack,
            _ => Distance::OwnRack,
        }
    }
}

#[derive(Default)]
pub(crate) struct Nearest {
    /// Members whose latest answer was slow or is overdue.
    lags: Map<NodeId, Lag>,
    /// Moving mean of the time that data takes from the other racks of this data centre.
    other_racks: Option<Duration>,
    /// Answers of the own rack that another rack might have beaten, since one was last tried.
    doubts: u32,
}

struct Lag {
    since: Mono,
    /// Time from which one read may try the owner again.
    trial_at: Mono,
}

impl Nearest {
    /// Moves the owner that is to send the data to the front of `order`. Among equally near ones the order decides.
    pub fn put_first(&mut self, view: &View<'_>, plan: &Plan, order: &mut [usize], hedge_after: Duration) {
        if order.first().is_none_or(|first| plan.owners[*first].node == view.me) {
            return;
        }
        let candidates = order.iter().enumerate().filter_map(|(at, owner)| {
            let owner = &plan.owners[*owner];
            let counts = owner.stands_for.is_none() && plan.is_in_all_sets(owner) && plan.helps(owner, plan.need);
            (counts && owner.is_free()).then(|| (Distance::of(view, owner.node), at, owner.node))
        });
        let mut candidates: smallvec::SmallVec<[_; 6]> = candidates.collect();
        candidates.sort_unstable();
        let Some((farthest, ..)) = candidates.last().copied() else { return };
        if self.doubts >= limits::OTHER_RACK_ONE_IN && candidates.iter().any(|it| it.0 == Distance::OtherRack) {
            self.doubts = 0;
            candidates.retain(|(distance, ..)| *distance != Distance::OwnRack);
        }
        let mut is_fit = |distance, node| distance == farthest || self.may_ask(view.now, node, hedge_after);
        if let Some((_, at, _)) = candidates.into_iter().find(|(distance, _, node)| is_fit(*distance, *node)) {
            order[..=at].rotate_right(1);
        }
    }

    /// The pause between trials is half of the lag so far, so an owner returns soon after a short stop.
    fn may_ask(&mut self, now: Mono, node: NodeId, hedge_after: Duration) -> bool {
        let Some(lag) = self.lags.get_mut(&node) else { return true };
        let (lasted, is_trial) = (now.since(lag.since), lag.trial_at <= now);
        if is_trial {
            lag.trial_at = now.after((lasted / 2).min(limits::SPEED_BELIEVED));
        }
        is_trial || lasted < limits::LAG_DELAYS * hedge_after
    }

    pub fn answered(&mut self, view: &View<'_>, node: NodeId, took: Duration, is_data: bool) {
        match (is_data && node != view.me).then(|| Distance::of(view, node)) {
            Some(Distance::OwnRack) => self.doubts = self.doubts.saturating_add(u32::from(took > limits::HEDGE_MIN)),
            Some(Distance::OtherRack) => {
                self.other_racks = Some(self.other_racks.map_or(took, |mean| mean - mean / 4 + took / 4));
            }
            Some(Distance::OtherDatacentre) | None => {}
        }
        if self.other_racks.is_some_and(|others| took > 2 * others + limits::HEDGE_MIN) {
            self.lags(view, node);
        } else if !self.lags.is_empty() {
            self.lags.remove(&node);
        }
    }

    /// Records that an owner's answer was slow or is overdue.
    pub fn lags(&mut self, view: &View<'_>, node: NodeId) {
        if self.lags.len() > view.ring.nodes.len() {
            self.lags.retain(|node, _| view.ring.node(*node).is_some());
        }
        self.lags.entry(node).or_insert(Lag { since: view.now, trial_at: view.now });
    }
}
