//! The decisions of a feed, without clock or socket.

#[cfg(test)]
mod model;
mod progress;
mod readers;
mod seen;
mod targets;

pub use progress::{Completeness, Members, Places, Progress};
pub use readers::Readers;
pub use seen::Seen;
pub use targets::{Part, Span, Target, spans, targets};
