//! The words by which `kula backup restore` recognises the refusals after which another source may pass. They share their codes
//! with other refusals, and nodes of the last release use the same words, so they must not change.

pub const BROKEN_ARCHIVE: &str = "the archive is broken";
pub(crate) const OTHER_TIME: &str = "has an unfinished restore of another time or source, which TRUNCATE gives up";
pub(crate) const OTHER_SOURCE: &str =
    "has an unfinished restore from another source, whose counters or siblings this one could repeat";
pub(crate) const PARTLY_RESTORED: &str = "is partly restored";
/// The refusals of a target that has begun with another source.
pub const BEGUN_WITH_ANOTHER: [&str; 3] = [OTHER_TIME, OTHER_SOURCE, PARTLY_RESTORED];
