//! Memory that one thread has allocated and another has freed.
//!
//! The allocator keeps such memory for the first thread, and notices it only after many more allocations there. A thread that
//! reads a few large blocks for others therefore holds them all, in no account. The state is global, as the allocator is.

use std::sync::OnceLock;
use tokio::sync::Notify;

static COLLECT: OnceLock<fn()> = OnceLock::new();
static WANTED: Notify = Notify::const_new();

/// Names the allocator's function for `collect`. Only the first call counts.
pub fn collect_with(collect: fn()) {
    COLLECT.get_or_init(|| collect);
}

/// Makes the allocator take back what other threads have freed of this thread's memory.
pub fn collect() {
    COLLECT.get().inspect(|collect| collect());
}

/// Makes each thread that runs `collect_on_demand` collect once it is free.
pub fn collect_everywhere() {
    WANTED.notify_waiters();
}

/// Never ends.
pub async fn collect_on_demand() {
    loop {
        WANTED.notified().await;
        collect();
    }
}
