//! Whole simulated clusters with chosen seeds and plans.

mod disks;
mod scenarios;
mod seeds;
