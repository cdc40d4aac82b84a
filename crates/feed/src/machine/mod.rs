//! The decisions of a feed, without clock or socket.

mod archive_marks;
mod catch_up;
#[cfg(test)]
mod model;
mod mutant;
mod places;
mod progress;
mod quorum;
mod reader;
mod readers;
mod seen;
mod sloppy;
mod targets;

pub use archive_marks::{ArchiveMarks, Shortfall};
pub use catch_up::CatchUp;
pub use places::{Places, PlacesV1};
pub use progress::{Gap, Members, Progress};
pub use quorum::Completeness;
pub use reader::{Ask, LogReader, Pace, Trouble};
pub use readers::Readers;
pub use seen::Seen;
pub use targets::{Part, Span, Target, spans, targets};
