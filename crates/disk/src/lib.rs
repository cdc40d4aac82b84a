//! Access to files: `trait Disk` with a real and a simulated implementation, the segment log, and small state files.
//!
//! All data goes through `Disk`, so a test can make any call fail, simulate a power loss at any time, and check what is
//! left.

pub mod atomic;
mod descriptor;
mod direct;
pub mod encrypted;
mod error;
mod file_pool;
mod gradual;
pub mod journal;
pub mod limits;
pub mod log;
mod name;
mod os;
mod reserve;
mod seam;
pub mod sim;
mod uring;

pub use error::{DiskError, Operation};
pub use os::OsDisk;
pub use seam::{Access, Disk, DiskLock, File, LaterRead, Space};
pub use sim::{SimDisk, Survivors};
pub use uring::has_io_uring;
