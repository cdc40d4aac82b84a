//! SWIM probes (Das et al. 2002 §3.1): the target is probed directly; if it does not answer, three helpers probe it.
//!
//! Only the outcome of each probe is determined here; `down_rule` decides what follows from it. A probe ends within
//! `PROBE_TIMEOUT` + `INDIRECT_PROBE_TIMEOUT` whether anybody answers or not; later answers are ignored.

use crate::limits;
use kula_types::{Mono, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbeId(pub u64);

/// A peer's request that waits for an answer of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// The end of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeOutcome {
    /// The target answered this node.
    Answered { target: NodeId, within: Duration },
    /// The target answered a helper.
    AnsweredHelper { target: NodeId },
    /// The target answered nobody.
    Missed { target: NodeId, began: Mono, helpers: usize },
    /// A probe that a peer had asked for ended.
    ForPeer { ask: RequestId, target: NodeId, heard: bool },
}

/// The consequence of an answer or a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// The target did not answer: ask helpers, then name them to `Probes::helpers_asked`.
    AskHelpers {
        id: ProbeId,
        target: NodeId,
    },
    Over(ProbeOutcome),
}

#[derive(Debug)]
struct ProbeRound {
    target: NodeId,
    began: Mono,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Direct { until: Mono },
    Helped { until: Mono, asked: BTreeSet<NodeId>, helpers: usize },
    ForAnother { until: Mono, ask: RequestId },
}

#[derive(Default)]
pub(crate) struct Probes {
    next: u64,
    probes: BTreeMap<ProbeId, ProbeRound>,
    /// Probes that this node began for itself, by target.
    own: BTreeMap<NodeId, ProbeId>,
}

impl Probes {
    /// Begins a probe, unless one of this target is under way or there are `limits::PROBES_MAX`.
    pub fn begin(&mut self, now: Mono, target: NodeId) -> Option<ProbeId> {
        if self.own.contains_key(&target) || self.is_full() {
            return None;
        }
        let id = self.open(now, target, Stage::Direct { until: now.after(limits::PROBE_TIMEOUT) });
        self.own.insert(target, id);
        Some(id)
    }

    pub fn is_full(&self) -> bool {
        self.own.len() >= limits::PROBES_MAX
    }

    /// Begins a probe for a peer, unless there are `limits::INDIRECT_PROBES_MAX`.
    pub fn help(&mut self, now: Mono, target: NodeId, ask: RequestId) -> Option<ProbeId> {
        let others = self.probes.len() - self.own.len();
        let until = now.after(limits::HELPER_TIMEOUT);
        (others < limits::INDIRECT_PROBES_MAX).then(|| self.open(now, target, Stage::ForAnother { until, ask }))
    }

    fn open(&mut self, began: Mono, target: NodeId, stage: Stage) -> ProbeId {
        let id = ProbeId(self.next);
        self.next += 1;
        self.probes.insert(id, ProbeRound { target, began, stage });
        id
    }

    /// The target answered (`alive`), or the request to it failed.
    pub fn answered(&mut self, now: Mono, id: ProbeId, alive: bool) -> Option<NextStep> {
        let probe = self.probes.get(&id)?;
        let (target, began) = (probe.target, probe.began);
        match probe.stage {
            Stage::Direct { .. } if !alive => Some(NextStep::AskHelpers { id, target }),
            // The request failed after its timeout; the helpers are still busy.
            Stage::Helped { .. } if !alive => None,
            Stage::Direct { .. } | Stage::Helped { .. } => {
                self.close(id);
                Some(NextStep::Over(ProbeOutcome::Answered { target, within: now.since(began) }))
            }
            Stage::ForAnother { ask, .. } => {
                self.close(id);
                Some(NextStep::Over(ProbeOutcome::ForPeer { ask, target, heard: alive }))
            }
        }
    }

    /// Records which helpers were asked. If there were none, the probe ends as missed.
    pub fn helpers_asked(&mut self, now: Mono, id: ProbeId, asked: BTreeSet<NodeId>) -> Option<ProbeOutcome> {
        let probe = self.probes.get_mut(&id)?;
        let helpers = asked.len();
        if helpers > 0 {
            probe.stage = Stage::Helped { until: now.after(limits::INDIRECT_PROBE_TIMEOUT), asked, helpers };
            return None;
        }
        self.missed(id, 0)
    }

    /// Records a helper's answer: `heard` is false if the helper did not reach the target, or did not answer.
    pub fn helper_answered(&mut self, id: ProbeId, helper: NodeId, heard: bool) -> Option<ProbeOutcome> {
        let probe = self.probes.get_mut(&id)?;
        let target = probe.target;
        let Stage::Helped { asked, helpers, .. } = &mut probe.stage else { return None };
        if !asked.remove(&helper) {
            return None;
        }
        if heard {
            self.close(id);
            return Some(ProbeOutcome::AnsweredHelper { target });
        }
        let (helpers, last) = (*helpers, asked.is_empty());
        if last { self.missed(id, helpers) } else { None }
    }

    /// The next step of each probe whose timeout has passed.
    pub fn overdue(&mut self, now: Mono) -> Vec<NextStep> {
        let late = self.probes.iter().filter(|(_, probe)| probe.until() <= now).map(|(id, _)| *id);
        let late: Vec<ProbeId> = late.collect();
        late.into_iter().filter_map(|id| self.late(now, id)).collect()
    }

    fn late(&mut self, now: Mono, id: ProbeId) -> Option<NextStep> {
        match self.probes.get(&id)?.stage {
            Stage::Direct { .. } | Stage::ForAnother { .. } => self.answered(now, id, false),
            Stage::Helped { helpers, .. } => self.missed(id, helpers).map(NextStep::Over),
        }
    }

    /// Ends all probes without an outcome. Returns the peers' requests that still wait.
    pub fn abandon(&mut self) -> Vec<RequestId> {
        self.own.clear();
        let asker = |probe: ProbeRound| match probe.stage {
            Stage::ForAnother { ask, .. } => Some(ask),
            Stage::Direct { .. } | Stage::Helped { .. } => None,
        };
        std::mem::take(&mut self.probes).into_values().filter_map(asker).collect()
    }

    pub fn due(&self) -> Option<Mono> {
        self.probes.values().map(ProbeRound::until).min()
    }

    fn missed(&mut self, id: ProbeId, helpers: usize) -> Option<ProbeOutcome> {
        let ProbeRound { target, began, .. } = self.close(id)?;
        Some(ProbeOutcome::Missed { target, began, helpers })
    }

    fn close(&mut self, id: ProbeId) -> Option<ProbeRound> {
        let probe = self.probes.remove(&id)?;
        if self.own.get(&probe.target) == Some(&id) {
            self.own.remove(&probe.target);
        }
        Some(probe)
    }
}

impl ProbeRound {
    fn until(&self) -> Mono {
        match &self.stage {
            Stage::Direct { until } | Stage::Helped { until, .. } | Stage::ForAnother { until, .. } => *until,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u128) -> NodeId {
        NodeId(uuid::Uuid::from_u128(number))
    }

    fn at(millis: u64) -> Mono {
        Mono::from_millis(millis)
    }

    #[test]
    fn a_round_ends_within_a_second_though_nobody_answers() {
        let mut probes = Probes::default();
        let id = probes.begin(at(0), node(2)).unwrap();
        assert_eq!(probes.begin(at(1), node(2)), None, "one probe a target");
        assert_eq!(probes.due(), Some(at(500)));
        assert_eq!(probes.overdue(at(499)), []);
        assert_eq!(probes.overdue(at(500)), [NextStep::AskHelpers { id, target: node(2) }]);
        assert_eq!(probes.helpers_asked(at(500), id, [node(3), node(4)].into()), None);
        assert_eq!(probes.helper_answered(id, node(3), false), None);
        assert_eq!(probes.helper_answered(id, node(3), true), None, "it has said so already");
        let missed = ProbeOutcome::Missed { target: node(2), began: at(0), helpers: 2 };
        assert_eq!(probes.overdue(at(1_000)), [NextStep::Over(missed)]);
        assert_eq!((probes.answered(at(1_001), id, true), probes.due()), (None, None), "too late");
    }

    #[test]
    fn one_helper_who_hears_it_is_enough_and_so_is_a_late_answer() {
        let mut probes = Probes::default();
        let id = probes.begin(at(0), node(2)).unwrap();
        probes.answered(at(3), id, false);
        probes.helpers_asked(at(3), id, [node(3), node(4)].into());
        assert_eq!(probes.helper_answered(id, node(4), true), Some(ProbeOutcome::AnsweredHelper { target: node(2) }));
        let id = probes.begin(at(1_000), node(2)).unwrap();
        probes.overdue(at(1_500));
        probes.helpers_asked(at(1_500), id, [node(3)].into());
        let late = ProbeOutcome::Answered { target: node(2), within: Duration::from_millis(600) };
        assert_eq!(probes.answered(at(1_600), id, true), Some(NextStep::Over(late)));
    }

    #[test]
    fn past_the_bound_no_probe_is_begun_for_others() {
        let mut probes = Probes::default();
        for number in 0..limits::INDIRECT_PROBES_MAX as u64 {
            assert!(probes.help(at(0), node(2), RequestId(number)).is_some());
        }
        assert_eq!(probes.help(at(0), node(2), RequestId(99)), None);
        assert!(probes.begin(at(0), node(3)).is_some(), "own ones have room of their own");
        assert_eq!(probes.overdue(at(400)).len(), limits::INDIRECT_PROBES_MAX);
        assert!(probes.help(at(400), node(2), RequestId(99)).is_some());
    }
}
