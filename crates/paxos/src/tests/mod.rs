//! The machines of several nodes in one thread and in simulated time: scripts, seeds and mutants.

mod admin;
mod bytes;
mod history;
mod host;
mod scripts;
mod seeds;
mod world;

use crate::mutant::{ALL, PLANTED};
use std::panic::catch_unwind;

#[test]
fn each_mutant_fails_a_script_or_a_seed() {
    let survives = |mutant: &&_| {
        PLANTED.set(Some(**mutant));
        catch_unwind(|| {
            scripts::all();
            (0..100).for_each(|seed| drop(seeds::run(seed)));
        })
        .is_ok()
    };
    assert_eq!(Vec::from_iter(ALL.iter().filter(survives).copied()), []);
}
