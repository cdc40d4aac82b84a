//! Ways to grow with a cluster's history that the ageing run must find (`integration/ageing`).
//!
//! The variable `KULA_AGEING_MUTANT` plants one in a whole process.

use std::sync::LazyLock;

/// A failure to free something. Every answer stays right, so the simulator's oracles cannot find it.
#[derive(Clone, Copy, Debug)]
pub enum AgeingMutant {
    /// The SSTables of different time windows are merged only if they overlap.
    WindowsStayApart,
    /// Counters share one chain, and no watermark replaces their dead dots.
    CountersKeepHistory,
    /// The schema forgets no dropped definition.
    SchemaKeepsHistory,
}

impl AgeingMutant {
    /// Whether this process has the fault. In a release it never has.
    #[inline]
    pub fn is_planted(self) -> bool {
        static NAME: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("KULA_AGEING_MUTANT").ok());
        crate::IS_BUILT_IN && NAME.as_ref().is_some_and(|name| *name == format!("{self:?}"))
    }
}
