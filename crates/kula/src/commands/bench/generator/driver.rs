//! The loop of every measured load over a socket: workers, a closed or an open loop, repeated writes of a fill, and accounts.

use super::{
    super::{
        meter::{accounts, usage},
        report::Phase,
    },
    schedule::{Schedule, Slot},
};
use anyhow::ensure;
use futures::{TryStreamExt, stream::FuturesUnordered};
use kula_clock::{Random, stopwatch::now};
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};
use tokio::{io::AsyncReadExt, net::unix::pipe::Receiver, sync::Mutex, task::coop::unconstrained};

/// Load before a phase is measured, for caches, branch predictors and recycled log segments.
pub const WARM_UP: Duration = Duration::from_secs(2);
/// The longest that a fill, or the event of `Driver::around`, may take.
pub const EVENT_MAX: Duration = Duration::from_secs(1_800);
/// Wait before a refused write of a fill is repeated, and the longest that it is: flushes may fall behind for a while.
pub const REFILL_AFTER: Duration = Duration::from_millis(100);
pub const REFILL_FOR: Duration = Duration::from_secs(30);
/// As `REFILL_FOR` before the first success, when the request itself is probably wrong.
const FIRST_WRITE_WITHIN: Duration = Duration::from_secs(2);

/// Success, or the kind of an error that is counted.
pub type Outcome = Result<(), String>;

/// One request's place in a run.
#[derive(Clone, Copy)]
pub struct Turn {
    /// The worker that sends the request. A worker has one under way at a time.
    pub worker: usize,
    /// Counted from 0.
    pub number: u64,
}

impl Turn {
    pub fn random(self) -> u64 {
        Random::new(self.number).next()
    }
}

/// Sends a request and waits for its answer. An `Err` ends the run.
pub trait Ask: AsyncFn(Turn) -> anyhow::Result<Outcome> {}

impl<F: AsyncFn(Turn) -> anyhow::Result<Outcome>> Ask for F {}

#[derive(Clone, Copy)]
pub struct Driver<'a> {
    /// Requests under way at most.
    pub workers: usize,
    /// Open loop: requests a second, each timed from when it was due.
    pub rate: Option<f64>,
    /// The servers whose accounts are read.
    pub pids: &'a [u32],
}

impl Driver<'_> {
    /// Warms up in a closed loop, then measures. `spans` are the lengths of both.
    pub(crate) async fn phase(
        self,
        name: &str,
        [warm_up, span]: [Duration; 2],
        ask: impl Ask,
    ) -> anyhow::Result<Phase> {
        // The measured requests get other numbers, or they would find the keys of the warm-up in a cache.
        let warm = async |turn: Turn| ask(Turn { number: !turn.number, ..turn }).await;
        Driver { rate: None, ..self }.measure(name, warm_up, warm).await?;
        self.measure(name, span, ask).await
    }

    pub(crate) async fn measure(self, name: &str, span: Duration, ask: impl Ask) -> anyhow::Result<Phase> {
        self.accounted(name, (span, u64::MAX), async |schedule| self.drive(schedule, false, ask).await).await
    }

    /// Makes each request with a number below `count` succeed within `span`.
    pub(crate) async fn fill(self, name: &str, count: u64, span: Duration, ask: impl Ask) -> anyhow::Result<Phase> {
        let phase = self.accounted(name, (span, count), async |schedule| self.drive(schedule, true, ask).await).await?;
        let Phase { operations, errors, .. } = &phase;
        ensure!(
            *operations == count,
            "only {operations} of {count} requests succeeded within {span:?}; errors: {errors:?}"
        );
        Ok(phase)
    }

    /// Measures while `event` happens, and for `span` after it. A request belongs to the phase in which it was due.
    pub(crate) async fn around(
        self,
        name: &str,
        span: Duration,
        event: impl Future<Output = anyhow::Result<()>>,
        ask: impl Ask,
    ) -> anyhow::Result<[Phase; 2]> {
        let schedule = Schedule::new(EVENT_MAX, u64::MAX)?;
        let event = async {
            event.await?;
            schedule.begin_last_part(span)
        };
        futures::future::try_join(self.drive(&schedule, false, ask), event).await?;
        let (after, during) = (schedule.last_part()?, schedule.last_part()?);
        let event_ended = after.began;
        Ok([during.phase(name, event_ended), after.phase(name, now())])
    }

    /// The accounts while `work` is done, which sends no measured request.
    pub(crate) async fn watch(
        self,
        name: &str,
        work: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Phase> {
        self.accounted(name, (Duration::ZERO, 0), async |_| work.await).await
    }

    /// Runs `work` on a schedule of this span and limit, whose clock starts after the accounts are read.
    async fn accounted(
        self,
        name: &str,
        (span, limit): (Duration, u64),
        work: impl AsyncFnOnce(&Schedule) -> anyhow::Result<()>,
    ) -> anyhow::Result<Phase> {
        let (nodes_before, client_before) = (accounts(self.pids)?, usage(std::process::id())?);
        let schedule = Schedule::new(span, limit)?;
        work(&schedule).await?;
        let phase = schedule.last_part()?.phase(name, now());
        let client = Some((client_before, usage(std::process::id())?));
        Ok(Phase { node: nodes_before.zip(accounts(self.pids)?), client, ..phase })
    }

    async fn drive(self, schedule: &Schedule, repeats: bool, ask: impl Ask) -> anyhow::Result<()> {
        ensure!(self.rate.is_none_or(|rate| rate > 0.0), "the rate is more than 0");
        let every = self.rate.map(|rate| Duration::try_from_secs_f64(1.0 / rate)).transpose()?;
        // Workers queue at the lock in the order of their slots, so one timer serves all.
        let timer = every.map(|_| Timer::new().map(Mutex::new)).transpose()?;
        let patience = Cell::new(FIRST_WRITE_WITHIN);
        let work = async |worker| {
            while let Some(Slot { number, due }) = schedule.take(every) {
                if let Some(timer) = timer.as_ref().filter(|_| due > now()) {
                    timer.lock().await.sleep_until(due).await?;
                }
                let began = now();
                loop {
                    let outcome = ask(Turn { worker, number }).await?;
                    let refusal = outcome.clone().err().filter(|_| repeats);
                    schedule.came(due, outcome.map(|()| due.elapsed()));
                    let Some(refusal) = refusal else { break patience.set(REFILL_FOR) };
                    ensure!(
                        began.elapsed() < patience.get(),
                        "a write was refused for {:?}: {refusal}",
                        patience.get()
                    );
                    tokio::time::sleep(REFILL_AFTER).await;
                }
            }
            anyhow::Ok(())
        };
        // All workers share one task, whose budget would end in the middle of their answers.
        unconstrained((0..self.workers).map(&work).collect::<FuturesUnordered<_>>().try_collect()).await
    }
}

/// A timer of the kernel. Those of tokio are a millisecond late, which an open loop would count as the server's latency.
struct Timer(Receiver);

impl Timer {
    fn new() -> anyhow::Result<Self> {
        // The end of a pipe is tokio's safe wrapper of any descriptor that is read.
        Ok(Timer(Receiver::from_owned_fd_unchecked(timerfd_create(
            TimerfdClockId::Monotonic,
            TimerfdFlags::NONBLOCK,
        )?)?))
    }

    async fn sleep_until(&mut self, due: Instant) -> anyhow::Result<()> {
        if let Some(left) = due.checked_duration_since(now()).filter(|left| !left.is_zero()) {
            let once = Itimerspec { it_interval: Duration::ZERO.try_into()?, it_value: left.try_into()? };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
            self.0.read_u64().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    const DRIVER: Driver = Driver { workers: 4, rate: None, pids: &[] };

    #[tokio::test]
    async fn a_fill_repeats_a_refused_write_and_counts_the_refusal() {
        let asked = RefCell::new(Vec::new());
        let ask = async |Turn { number, .. }| {
            let is_refused = number == 7 && !asked.borrow().contains(&7);
            asked.borrow_mut().push(number);
            Ok(if is_refused { Err("busy".to_string()) } else { Ok(()) })
        };
        let phase = DRIVER.fill("load", 10, EVENT_MAX, ask).await.unwrap();
        asked.borrow_mut().sort_unstable();
        assert_eq!((phase.errors["busy"], asked.take()), (1, vec![0, 1, 2, 3, 4, 5, 6, 7, 7, 8, 9]));
    }

    #[tokio::test]
    async fn an_open_loop_sends_no_more_than_its_rate_and_an_error_ends_a_run() {
        let open = Driver { rate: Some(100.0), ..DRIVER };
        let phase = open.measure("get", Duration::from_millis(95), async |_| Ok(Ok(()))).await.unwrap();
        assert!(phase.operations <= 10, "{}", phase.operations);
        assert!(DRIVER.measure("get", EVENT_MAX, async |_| anyhow::bail!("broken")).await.is_err());
    }
}
