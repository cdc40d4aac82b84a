//! Spaces out the steps of a transfer that the pacer cannot slow, while clients suffer and in large clusters. Pure.
//!
//! Each ring change costs every member three synced files, and each clean-up begins with a flush.

use crate::limits;
use kula_placement::{Phase, Ring};
use kula_resources::is_strained;
use kula_ring::RingChange;
use kula_types::Mono;
use kula_wire::verbs::streaming::Foreground;
use std::time::Duration;

#[derive(Default)]
pub struct Restraint {
    /// End of the restraint; None if this node's clients have never suffered.
    until: Option<Mono>,
}

impl Restraint {
    /// Takes this node's requests in the last tick of a transfer.
    pub fn tick(&mut self, now: Mono, foreground: Foreground) {
        if is_strained(foreground) {
            self.until = Some(now.after(limits::RESTRAINED_FOR));
        }
    }

    fn holds(&self, now: Mono) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Whether a change waits, the last one having been at `changed`. A step back relieves clients, so it never waits.
    pub fn defers(&self, now: Mono, changed: Mono, change: &RingChange) -> bool {
        let is_forward = matches!(change, RingChange::StepTransfer { steps } if !steps.iter().any(|step| step.is_back));
        is_forward && self.holds(now) && now.since(changed) < limits::RESTRAINED_STEP_EVERY
    }

    /// The wait between the last ring change and the clean-up of the member with this index in the ring. Members that flush one
    /// after the other leave each quorum its fast replicas.
    pub fn clean_up_after(&self, now: Mono, member: usize) -> Duration {
        let place = u32::try_from(member).unwrap_or(0) % limits::CLEAN_UP_PLACES;
        limits::CALM_AFTER + if self.holds(now) { limits::CLEAN_UP_APART * place } else { Duration::ZERO }
    }
}

/// Whether a step forward waits for other moving partitions, `waited` after the last change of the ring.
pub fn awaits_wave(ring: &Ring, waited: Duration, change: &RingChange) -> bool {
    let (RingChange::StepTransfer { steps }, Some(transfer)) = (change, &ring.transfer) else { return false };
    let moving = transfer.phases.iter().filter(|phase| matches!(phase, Phase::Both { .. })).count();
    let is_partial = steps.iter().filter(|step| step.from != Phase::Old).count() < moving;
    let wait = limits::WAVE_WAIT_PER_MEMBER * u32::try_from(ring.nodes.len()).unwrap_or(0);
    is_partial && waited < wait && !steps.iter().any(|step| step.is_back)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_placement::PhaseStep;

    #[test]
    fn a_part_of_a_wave_waits_a_while_for_the_rest() {
        let ring = crate::fixture::joining(3, 4);
        let waits = |skipped, is_back, waited| {
            let from = Phase::Both { since: ring.version };
            let steps =
                ring.partition_moves().skip(skipped).map(|(partition, _)| PhaseStep { partition, from, is_back });
            awaits_wave(&ring, waited, &RingChange::StepTransfer { steps: steps.collect() })
        };
        assert!(waits(1, false, Duration::ZERO) && !waits(1, false, 4 * limits::WAVE_WAIT_PER_MEMBER));
        assert!(!waits(0, false, Duration::ZERO) && !waits(1, true, Duration::ZERO));
    }

    #[test]
    fn steps_forward_and_clean_ups_wait_only_while_clients_suffer() {
        let step =
            |is_back| RingChange::StepTransfer { steps: vec![PhaseStep { partition: 0, from: Phase::Old, is_back }] };
        let (mut restraint, start) = (Restraint::default(), Mono::default());
        restraint.tick(start, Foreground { requests: 1_000, slow: 5 });
        assert!(!restraint.defers(start, start, &step(false)));
        assert_eq!(restraint.clean_up_after(start, 2), limits::CALM_AFTER);

        restraint.tick(start, Foreground { requests: 1_000, slow: 50 });
        assert!(restraint.defers(start, start, &step(false)) && !restraint.defers(start, start, &step(true)));
        assert!(!restraint.defers(start.after(limits::RESTRAINED_STEP_EVERY), start, &step(false)));
        assert_eq!(restraint.clean_up_after(start, 2), limits::CALM_AFTER + 2 * limits::CLEAN_UP_APART);

        let later = start.after(limits::RESTRAINED_FOR);
        assert!(!restraint.defers(later, later, &step(false)));
    }
}
