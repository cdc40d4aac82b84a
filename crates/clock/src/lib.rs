//! Clocks and random numbers: their traits, the cluster's time, the timestamps of writes, and the ages of data
//! directories.
//!
//! Only actors read a clock (`trait Clock`) or draw random numbers (`trait Entropy`). All other code gets times and
//! numbers as arguments, so a simulation can run a whole cluster from one seed.

mod ages;
mod cluster;
mod entropy;
mod hlc;
mod random;
mod seam;
mod steady;
pub mod stopwatch;

pub use ages::{DirectoryAges, PeerAge, StoredAges};
pub use cluster::ClusterClock;
pub use entropy::{Entropy, EntropyError, SeededEntropy, SystemEntropy};
pub use hlc::{Hlc, StampError, limits};
pub use random::Random;
pub use seam::{Clock, ManualClock, SystemClock};
