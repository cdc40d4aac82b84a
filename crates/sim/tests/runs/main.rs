//! Whole simulated clusters with chosen seeds and plans. `cargo xtask sim --tests` runs them.

mod disks;
mod scenarios;
mod seeds;
