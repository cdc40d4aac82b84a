//! Bounds of the catalogue actor, each with its reason.

use kula_wire::limits::BODY_BYTES_MAX;
use std::time::Duration;

/// Operations that may wait while one is running. Further ones get `CatalogError::Overloaded`.
pub const OPERATIONS_WAITING_MAX: usize = 64;
/// Messages in the catalogue's mailbox: the waiting operations, and as many look-ups and answers of the ring.
pub const MAILBOX: usize = 2 * OPERATIONS_WAITING_MAX;
/// Subscribers are actors of this node.
pub const SUBSCRIBERS_MAX: usize = 64;
/// Changes that are durable here and wait until the other nodes have them. Further operations get `CatalogError::Overloaded`.
pub const AGREEING_MAX: usize = 64;
/// Longest time that a change waits for the other live nodes. After that the answer names those that lack it.
pub const AGREE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which nodes that lack a change are notified again while an operation waits for them: several disk syncs
/// long.
pub const NOTIFY_AGAIN: Duration = Duration::from_millis(100);
/// Interval between comparisons of the other nodes' announced digests with this node's.
pub const TICK: Duration = Duration::from_secs(1);
/// Longest time until a peer's answer.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Schemas that are pulled at once. The next tick pulls further ones.
pub const PULLS_MAX: usize = 4;
/// Encoded size of a schema, which must fit one frame.
pub const SCHEMA_BYTES_MAX: usize = BODY_BYTES_MAX - (1 << 10);
/// Encoded size up to which tables can be created: about 20,000 tables. Half of the maximum, so that two nodes can
/// create tables at the same time and still join their schemas.
pub const CREATED_BYTES_MAX: usize = SCHEMA_BYTES_MAX / 2;
/// Time that the creation of a keyspace waits if the ring already has other settings under its name. Either they are
/// left over from a dropped keyspace, or another node is creating the keyspace right now and has done only the first of
/// its two steps. The steps are several disk syncs apart.
pub const SETTLE: Duration = Duration::from_secs(1);
