//! Long tasks of operators on this node. `machine` decides which run, `actor` has the shards run them, and `views`
//! shows those of all nodes. `snapshots` creates, lists and removes snapshots.

mod actor;
mod external;
mod machine;
mod moves;
mod repair;
mod snapshots;
mod views;

pub use actor::{ListSnapshots, RemoveOne, Start, SteerOne, TaskList, TasksActor, TasksParts, spawn};
pub use external::TaskControl;
pub use machine::Outcome as TaskOutcome;
pub(crate) use moves::Unfinished;
pub use snapshots::{SnapshotView, Snapshots};
pub use views::{MissingNode, StartTask, StartedTask, TaskView, Tasks, short};
