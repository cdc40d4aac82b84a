//! The decisions of a feed, without clock or socket.

mod archive_marks;
mod catch_up;
mod deleted_ranges;
mod merge;
#[cfg(test)]
mod model;
mod mutant;
mod places;
mod positions;
mod progress;
mod quorum;
mod reader;
mod readers;
mod seen;
mod sent_rows;
mod sloppy;
mod targets;
pub mod trail;

pub use archive_marks::{ArchiveMarks, Shortfall};
pub use catch_up::CatchUp;
pub use merge::{Merge, Named, Outcome, Plan};
pub use places::{Places, PlacesV1};
pub use positions::first_position;
pub use progress::{Gap, Members, Progress};
pub use quorum::Completeness;
pub use reader::{Ask, LogReader, Pace, Trouble};
pub use readers::Readers;
pub use seen::Seen;
pub use sent_rows::{SentRows, partition_hash};
pub use targets::{Part, Span, Target, spans, targets};
pub use trail::{Stretch, Tally, Trail};
