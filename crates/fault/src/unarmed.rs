//! Without the feature `mutants`: constants by which the compiler removes all mutants and sites.

use crate::{Mutant, Site};

/// Whether this build has mutants and sites.
pub const IS_BUILT_IN: bool = false;

/// A run on this thread. Has no effect in this build.
pub struct Armed;

pub const fn arm(_mutant: Option<Mutant>, _seed: Option<u64>) -> Armed {
    Armed
}

impl Armed {
    /// Number of firings of each site.
    pub fn fired(&self) -> impl Iterator<Item = (Site, u64)> {
        std::iter::empty()
    }
}

/// Runs production code.
pub fn inside<R>(run: impl FnOnce() -> R) -> R {
    run()
}

/// Whether this mutant is active: never.
#[inline]
pub const fn planted(_: Mutant) -> bool {
    false
}

/// Whether this site fires now: never.
#[inline]
pub const fn buggify(_: Site) -> bool {
    false
}

const _: () = {
    let mut index = 0;
    while index < Mutant::ALL.len() {
        assert!(!planted(Mutant::ALL[index]));
        index += 1;
    }
    index = 0;
    while index < Site::ALL.len() {
        assert!(!buggify(Site::ALL[index]));
        index += 1;
    }
};
