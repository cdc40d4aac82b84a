//! The resources that a node's parts share: memory, client connections, turns, and the time that clients leave for background work.

mod connections;
pub mod courtesy;
pub mod limits;
mod memory;
mod pacer;
mod partitions;
mod rate;
mod refusal_pause;
mod turns;

pub use connections::{Bounds, Cut, Full, Slot, Slots};
pub use memory::{
    Account, AccountReport, Accounts, Buffer, ClientMemory, Grant, Memory, MemoryPlan, Size, freed, large_read,
};
pub use pacer::{Pacer, Work, has_p99_risen, is_strained, sum};
pub use partitions::{PartitionLimit, PartitionLimits};
pub use rate::RateLimiter;
pub use refusal_pause::RefusalPause;
pub use turns::{Counts, Demand, Flow, FlowLoad, Kind, Sender, Turn, Turns, cost};
