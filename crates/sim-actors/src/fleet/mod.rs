//! Dozens of whole nodes in racks: their progress under rolling failures, and their traffic.
//!
//! A step of turmoil visits every link for every host, which is cubic in the nodes. So a fleet has a network of its own, and all
//! its nodes share one paused runtime, whose clock jumps to the next timer. A scenario is an ordinary async function beside them.

mod costs;
mod net;
mod nodes;
mod rolling;
mod seals;
mod traffic;

pub use costs::{Costs, costs};
pub use rolling::{Job, rolling};

use std::time::Duration;
use tokio::{runtime, task::LocalSet, time};

/// The result of a part of a scenario. An error is a violation.
type Checked<T = ()> = Result<T, String>;

/// Interval at which a scenario looks at a condition that it waits for.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Runs a scenario in virtual time. It has a thread of its own for the reason that `crate::run` gives.
fn simulate<T: Send>(scenario: impl AsyncFnOnce() -> Checked<T> + Send) -> Checked<T> {
    let run = || {
        let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.map_err(text)?.block_on(async { LocalSet::new().run_until(Box::pin(scenario())).await })
    };
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|_| Err("a panic that nobody took".into()))
}

/// Repeats `attempt` until it succeeds, which it must within `span`.
async fn insist<T>(span: Duration, what: &str, mut attempt: impl AsyncFnMut() -> Checked<T>) -> Checked<T> {
    let (end, mut last) = (time::Instant::now() + span, "no answer".to_owned());
    while time::Instant::now() < end {
        match time::timeout_at(end, attempt()).await {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(why)) => last = why,
            Err(_) => break,
        }
        time::sleep(LOOK_EVERY).await;
    }
    Err(format!("{what} does not finish within {span:?}: {last}"))
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
