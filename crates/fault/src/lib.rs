//! Mutation testing and fault injection in production code, for simulated runs.
//!
//! A *mutant* is a deliberate bug in one place, which is switched on to check that a test suite finds it. A *site* is a
//! place where the code sometimes does something legal but rare (FoundationDB's buggify). Both depend on a thread-local
//! state that a run sets, so runs in several threads do not interfere. Builds with debug assertions or the feature
//! `mutants` have both, so the tests and the simulator share one build. In a release they are constants, and the compiler
//! removes them.

mod ageing;
#[cfg(any(debug_assertions, feature = "mutants"))]
mod armed;
mod drill;
mod list;
mod mutant;
mod site;
mod test_mutants;
#[cfg(not(any(debug_assertions, feature = "mutants")))]
mod unarmed;

pub use ageing::AgeingMutant;
#[cfg(any(debug_assertions, feature = "mutants"))]
pub use armed::{Armed, IS_BUILT_IN, arm, buggify, inside, planted};
pub use drill::DrillMutant;
pub use mutant::Mutant;
pub use site::Site;
#[cfg(not(any(debug_assertions, feature = "mutants")))]
pub use unarmed::{Armed, IS_BUILT_IN, arm, buggify, inside, planted};
