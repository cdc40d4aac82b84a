//! The pacer: divides what a node's clients leave among its kinds of background work (`docs/mechanism/pacer.md`).
//!
//! The clients' latency is the signal, because background work also costs the disk and other nodes, which no local counter
//! shows. Each kind begins at its floor and speeds up while the clients fare as before. Once they suffer, all running kinds
//! divide a part of what they have used together. No kind falls below its floor, so each one ends.

use crate::{RateLimiter, limits};
use kula_types::{Mono, span::millis};
use kula_wire::verbs::streaming::Foreground;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Work {
    Streaming,
    Repair,
    Hints,
    CleanUp,
    Backup,
    Compaction,
}

/// The pacer of one node. Clones share it. It slows nothing until a `tick` reports clients.
#[derive(Clone, Debug, Default)]
pub struct Pacer(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// By `Work`.
    lanes: [Lane; Work::ALL.len()],
    /// The requests of this node's clients in the last tick, and those that other members have reported since.
    own: Foreground,
    of_members: Foreground,
    has_clients: bool,
    is_yielding: bool,
    /// End of the time in which another member's work counts as running, because that member has asked.
    asked_until: Mono,
    /// Shards whose compaction has fallen behind.
    shards_behind: usize,
    /// Shards whose writes will soon need the room that their flush frees.
    urgent_flushes: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Lane {
    /// Bytes a second; 0 stands for the floor.
    rate: u64,
    limiter: RateLimiter,
    /// Bytes since the last tick.
    recent_bytes: u64,
    /// Time at which the last step is paid off; None before the first.
    busy_until: Option<Mono>,
    /// Whether clients have suffered beside this work since it began.
    has_yielded: bool,
    /// Time of the first step.
    began: Option<Mono>,
}

/// Whether clients suffer: over 2 % of the requests are slow, and more than chance explains.
pub fn is_strained(Foreground { requests, slow }: Foreground) -> bool {
    slow >= limits::SLOW_REQUESTS_MIN && slow > requests / 50
}

/// Whether over 1 % of the requests are slow, and not just one. `is_strained` implies it.
pub fn has_p99_risen(Foreground { requests, slow }: Foreground) -> bool {
    slow > (requests / 100).max(1)
}

pub fn sum(one: Foreground, other: Foreground) -> Foreground {
    Foreground { requests: one.requests.saturating_add(other.requests), slow: one.slow.saturating_add(other.slow) }
}

impl Work {
    pub const ALL: [Work; 6] =
        [Work::Streaming, Work::Repair, Work::Hints, Work::CleanUp, Work::Backup, Work::Compaction];

    pub const fn name(self) -> &'static str {
        match self {
            Work::Streaming => "streaming",
            Work::Repair => "repair",
            Work::Hints => "hints",
            Work::CleanUp => "cleanup",
            Work::Backup => "backup",
            Work::Compaction => "compaction",
        }
    }

    /// Bytes a second that this work gets from its start, however much clients suffer.
    pub const fn floor(self) -> u64 {
        match self {
            // A gigabyte takes half an hour.
            Work::Streaming | Work::Repair | Work::Backup => 512 << 10,
            // Half of the default of `hints.rate`, because a replica serves old data until it has its hints.
            Work::Hints => 8 << 20,
            // These two hold a shard's only place for a merge while they run.
            Work::CleanUp | Work::Compaction => 8 << 20,
        }
    }
}

impl Lane {
    /// The floor of a move, a backup or a cleanup rises while it lasts, or terabytes would take weeks beside clients.
    fn floor(&self, work: Work, now: Mono) -> u64 {
        let is_bulk = matches!(work, Work::Streaming | Work::Backup | Work::CleanUp);
        let lasted = self.began.filter(|_| is_bulk).map_or(0, |began| now.since(began).as_secs());
        work.floor() << (lasted / limits::FLOOR_DOUBLES_EVERY.as_secs()).min(limits::FLOOR_DOUBLINGS)
    }

    fn was_busy_within(&self, now: Mono, span: Duration) -> bool {
        self.busy_until.is_some_and(|until| now.since(until) < span)
    }

    fn is_running(&self, now: Mono) -> bool {
        self.was_busy_within(now, limits::RUNNING_FOR)
    }
}

impl State {
    /// The rate of a kind of work; None if it is not paced now.
    fn rate(&self, work: Work) -> Option<u64> {
        let is_urgent = self.shards_behind > 0 && matches!(work, Work::CleanUp | Work::Compaction);
        let rate = self.lanes[work as usize].rate.max(work.floor());
        (self.has_clients && !is_urgent && rate < limits::RATE_MAX).then_some(rate)
    }

    fn adjust(&mut self, now: Mono, clients: Foreground) {
        let running = || self.lanes.iter().filter(|lane| lane.is_running(now));
        let used = running().map(|lane| lane.recent_bytes).sum::<u64>() * 1_000 / millis(limits::TICK);
        let count = running().count().max(1) as u64;
        (self.has_clients, self.is_yielding) = (clients.requests > 0, has_p99_risen(clients));
        for (work, lane) in Work::ALL.into_iter().zip(&mut self.lanes) {
            let before = lane.rate.max(work.floor());
            let rate = if !lane.was_busy_within(now, limits::RATE_KEPT_FOR) {
                *lane = Lane::default();
                0
            } else if !lane.is_running(now) {
                before
            } else if is_strained(clients) {
                before.min(used / count) / 2
            } else if self.is_yielding {
                before.min(used / count) / 8 * 7
            } else {
                before + before / 8
            };
            (lane.rate, lane.recent_bytes) = (rate.clamp(lane.floor(work, now), limits::RATE_MAX), 0);
            lane.limiter.change_rate(now, before, lane.rate);
            lane.has_yielded = self.has_clients && (lane.has_yielded || (self.is_yielding && lane.is_running(now)));
        }
    }
}

impl Pacer {
    /// Adjusts the rates, once in `limits::TICK`. `own` are the requests of this node's clients since the last call.
    pub fn tick(&self, now: Mono, own: Foreground) {
        let mut state = self.state();
        let clients = sum(own, std::mem::take(&mut state.of_members));
        state.own = own;
        state.adjust(now, clients);
    }

    /// Adds the requests of another member's clients to the next tick.
    pub fn hear(&self, of_member: Foreground) {
        let mut state = self.state();
        state.of_members = sum(state.of_members, of_member);
    }

    /// The requests of this node's clients in the last tick.
    pub fn foreground(&self) -> Foreground {
        self.state().own
    }

    /// Notes that another member has asked for `foreground`, and so runs work that this node's clients may feel.
    pub fn asked(&self, now: Mono) {
        self.state().asked_until = now.after(limits::RUNNING_FOR);
    }

    pub fn is_running(&self, work: Work, now: Mono) -> bool {
        self.state().lanes[work as usize].is_running(now)
    }

    /// Whether work runs, here or at a member that has asked, that is no part of a node's ordinary life as compaction is.
    /// The clients' latency is then no measure of what is normal.
    pub fn is_disturbed(&self, now: Mono) -> bool {
        let state = self.state();
        let runs = |work: Work| work != Work::Compaction && state.lanes[work as usize].is_running(now);
        now < state.asked_until || Work::ALL.into_iter().any(runs)
    }

    /// Whether the last tick lowered the rates.
    pub fn is_yielding(&self) -> bool {
        self.state().is_yielding
    }

    /// The rate of a kind of work in bytes a second; None if it is not paced now.
    pub fn rate(&self, work: Work) -> Option<u64> {
        self.state().rate(work)
    }

    /// Whether clients have suffered beside this work since it began.
    pub fn has_yielded(&self, work: Work) -> bool {
        self.state().lanes[work as usize].has_yielded
    }

    /// Time after which to ask again: zero if a step may begin now, and at most a tick, because the rate may change.
    pub fn wait(&self, work: Work, now: Mono) -> Duration {
        let state = self.state();
        let wait = state.rate(work).map(|_| state.lanes[work as usize].limiter.wait(now, limits::BURST));
        wait.unwrap_or_default().min(limits::TICK)
    }

    /// Charges a step that begins now.
    pub fn spend(&self, work: Work, now: Mono, bytes: u64) {
        let mut state = self.state();
        let rate = state.rate(work).unwrap_or(0);
        let lane = &mut state.lanes[work as usize];
        lane.began.get_or_insert(now);
        lane.limiter.charge(now, bytes, rate);
        (lane.recent_bytes, lane.busy_until) = (lane.recent_bytes + bytes, Some(now.after(lane.limiter.debt(now))));
    }

    /// Charges a step if it may begin now. The error is the result of `wait`.
    pub fn admit(&self, work: Work, now: Mono, bytes: u64) -> Result<(), Duration> {
        let wait = self.wait(work, now);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.spend(work, now, bytes);
        Ok(())
    }

    /// Notes that a shard's compaction has fallen behind, or has caught up again. While any has not, no merge is paced,
    /// because shards share their threads.
    pub fn set_behind(&self, is_behind: bool) {
        let mut state = self.state();
        state.shards_behind = state.shards_behind.saturating_add_signed(if is_behind { 1 } else { -1 });
    }

    /// Notes that a shard's flush has become urgent, or no longer is.
    pub fn set_flush_urgent(&self, is_urgent: bool) {
        let mut state = self.state();
        state.urgent_flushes = state.urgent_flushes.saturating_add_signed(if is_urgent { 1 } else { -1 });
    }

    /// Whether flushes may sleep between their steps. One shard in a hurry ends that for all, because they share their threads.
    pub fn lets_flushes_rest(&self) -> bool {
        let state = self.state();
        state.has_clients && state.urgent_flushes == 0 && state.shards_behind == 0
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WELL: Foreground = Foreground { requests: 1_000, slow: 5 };
    const STRAINED: Foreground = Foreground { requests: 1_000, slow: 50 };

    /// Runs work that never runs out for so many seconds. Returns the KiB of each kind in the last second.
    fn run(
        pacer: &Pacer,
        now: &mut Mono,
        kinds: &[Work],
        seconds: u64,
        clients: impl Fn(u64) -> Foreground,
    ) -> Vec<u64> {
        let (mut done, mut in_tick) = (vec![0; kinds.len()], 0);
        for millisecond in 0..seconds * 1_000 {
            if millisecond % 250 == 0 {
                pacer.tick(*now, clients(std::mem::take(&mut in_tick) * 4));
            }
            for (work, done) in kinds.iter().zip(&mut done) {
                let steps = (0..16).take_while(|_| pacer.admit(*work, *now, 16 << 10).is_ok()).count() as u64;
                in_tick += steps * 16;
                *done += if millisecond >= (seconds - 1) * 1_000 { steps * 16 } else { 0 };
            }
            *now = now.after(Duration::from_millis(1));
        }
        done
    }

    #[test]
    fn work_is_not_paced_without_clients_and_keeps_its_floor_however_much_they_suffer() {
        let (pacer, now) = (Pacer::default(), &mut Mono::default());
        assert_eq!(run(&pacer, now, &Work::ALL, 1, |_| Foreground::default()), [256_000; 6]);
        for (work, done) in Work::ALL.into_iter().zip(run(&pacer, now, &Work::ALL, 6, |_| STRAINED)) {
            assert!(done.abs_diff(work.floor() >> 10) <= 32 && pacer.has_yielded(work), "{work:?}: {done}");
        }
    }

    #[test]
    fn the_floor_of_a_long_move_rises_to_8_mib_a_second_and_that_of_repair_stays() {
        let (pacer, now) = (Pacer::default(), &mut Mono::default());
        let done = run(&pacer, now, &[Work::Streaming, Work::Repair], 1_510, |_| STRAINED);
        assert!(done[0].abs_diff(8 << 10) <= 32 && done[1].abs_diff(512) <= 32, "{done:?}");
    }

    #[test]
    fn running_kinds_divide_what_the_clients_leave_and_one_alone_gets_all_of_it() {
        let (pacer, now) = (Pacer::default(), &mut Mono::default());
        let leaving_40_mb = |kib_s| if kib_s > 40_000 { STRAINED } else { WELL };
        let kinds = [Work::Streaming, Work::Repair, Work::Backup];
        assert!(run(&pacer, now, &kinds[..1], 1, leaving_40_mb)[0] < 1_000, "work begins slowly");
        assert!(run(&pacer, now, &kinds[..1], 20, leaving_40_mb)[0] > 20_000);
        let done = run(&pacer, now, &kinds, 30, leaving_40_mb);
        assert!(done.iter().all(|done| (6_000..15_000).contains(done)), "{done:?}");
    }

    #[test]
    fn the_clients_of_other_members_count_and_a_shard_that_is_behind_ends_the_pacing_of_merges() {
        let (pacer, now) = (Pacer::default(), &mut Mono::default());
        let only_others = |_| {
            pacer.hear(STRAINED);
            Foreground::default()
        };
        let kinds = [Work::Backup, Work::Compaction];
        assert!(run(&pacer, now, &kinds, 2, only_others)[1] < 9_000);
        pacer.set_behind(true);
        let done = run(&pacer, now, &kinds, 2, only_others);
        assert!(done[0] < 600 && done[1] == 256_000, "{done:?}");
        pacer.set_behind(false);
        assert!(pacer.rate(Work::Compaction).is_some());
    }

    #[test]
    fn flushes_rest_only_beside_clients_and_while_no_shard_is_in_a_hurry() {
        let pacer = Pacer::default();
        assert!(!pacer.lets_flushes_rest());
        pacer.tick(Mono::default(), WELL);
        for set in [Pacer::set_flush_urgent, Pacer::set_behind] {
            let rests = [true, true, false, false].map(|hurries| {
                set(&pacer, hurries);
                pacer.lets_flushes_rest()
            });
            assert_eq!(rests, [false, false, false, true]);
        }
    }
}
