//! Whole simulated clusters with chosen seeds and plans.

mod disks;
mod scenarios;
mod seeds;

/// The simulator's own allocator. With the system's, an eighth of a run is spent on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
