//! Bounds of the ring value, each with its reason.

/// Default number of partitions of a data centre: 64 for each of four nodes. At this ratio measured loads stay within
/// 2 % of their targets.
pub const PARTITIONS_DEFAULT: u32 = 256;
/// Fewest partitions that a new cluster gets for each of its first nodes.
pub const PARTITIONS_PER_NODE: u32 = 64;
/// Most partitions of a data centre: 64 for each of 1,024 nodes. Bounds the size of the ring value.
pub const PARTITIONS_MAX: u32 = 1 << 16;
/// Most nodes in a ring, in all data centres together. An owner is a 16-bit index, and some code searches the whole
/// list.
pub const NODES_MAX: usize = 1_024;
/// Most members that a plan may lead to, with those that still leave: gossip knows no more nodes, and a member that it does not
/// know gets no request.
pub const MEMBERS_MAX: usize = 256;
/// Most data centres of a ring, with closed ones whose place no other has taken. Their ordinals shift tokens. With 2^64 / Q data centres
/// two would publish the same token.
pub const DATACENTRES_MAX: usize = 64;
/// Highest replication factor in one data centre.
pub const RF_MAX: u32 = 32;
/// Most keyspaces of a cluster. Each ring version contains all of them.
pub const KEYSPACES_MAX: usize = 1_024;
/// Most changes of one plan: one for each node.
pub const STAGED_MAX: usize = NODES_MAX + 1;
/// Longest name of a node, data centre, rack or cluster, and longest address.
pub const TEXT_BYTES_MAX: usize = 255;
/// Most context keys: the current one and those that were retired less than 24 hours ago.
pub const CONTEXT_KEYS_MAX: usize = 16;
/// Highest weight of a node. Products of weights and partitions fit into 64 bits.
pub const WEIGHT_MAX: u32 = 1 << 16;
/// Default replication factor for which placement balances loads.
pub const RF_BALANCED_DEFAULT: u32 = 3;
/// Most changes of owner that a placement tries, which takes about a second. They are counted, not timed, so that all
/// nodes compute the same result.
pub const PLACEMENT_EVALUATIONS_MAX: u64 = 1 << 20;

const _: () = assert!(PARTITIONS_DEFAULT.is_power_of_two() && PARTITIONS_MAX.is_power_of_two());
const _: () = assert!(NODES_MAX < u16::MAX as usize, "an owner is a 16-bit index with one value to spare");
const _: () = assert!((DATACENTRES_MAX as u64) < (1 << 63) / PARTITIONS_MAX as u64 * 2);
/// Turnovers that a ring remembers. An autoscaler makes a few in a day, and the logs of the change feed cover days.
pub const TURNOVERS_MAX: usize = 64;
/// Former sets of replicas that a ring remembers exactly, in about 6 kB.
pub const FORMER_SETS_MAX: usize = 128;
/// Pools of older sets that it remembers, and former replications. A transfer leaves one pool for each replication factor.
pub const FORMER_POOLS_MAX: usize = 2 * TURNOVERS_MAX;
/// Proposals of schema statements that a ring lists. A proposer that misses more decisions cannot tell whether it has won.
pub const PROPOSALS_KEPT: usize = 16;
