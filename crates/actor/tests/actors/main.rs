//! Tests of the crate through its public interface: real actix actors under real supervisors.
//!
//! Trees on one thread run on a paused clock, so that a backoff of seconds takes no real time. Trees across arbiters
//! run on the real clock.

#[cfg(test)]
mod delivery;
#[cfg(test)]
mod draining;
#[cfg(test)]
mod fencing;
#[cfg(test)]
mod house;
#[cfg(test)]
mod nursery;
#[cfg(test)]
mod observing;
#[cfg(test)]
mod operating;
#[cfg(test)]
mod restarting;
#[cfg(test)]
mod stopping;
