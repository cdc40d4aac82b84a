//! Bounds of roles and logins, each with its reason.

use std::time::Duration;

/// Bytes of a role's name. Names that a secrets manager generates have up to 100.
pub const NAME_BYTES_MAX: usize = 255;

/// Bytes of a password. A generated passphrase is far shorter.
pub const PASSWORD_BYTES_MAX: usize = 4_096;

/// Roles that exist at a time. Each change indexes all of them again.
pub const ROLES_MAX: usize = 4_096;

/// Encoded size up to which roles and grants can be added: some 70,000 grants. Revocations and drops are possible past
/// it, and the roles of several nodes that add at the same time still fit one frame.
pub const ADDED_BYTES_MAX: usize = 4 << 20;

/// Memory of Argon2id, which with two passes is OWASP's recommendation.
pub const HASH_MEMORY_KIB: u32 = 19 << 10;
pub const HASH_PASSES: u32 = 2;

/// The highest costs of a stored hash, so that no file and no peer can make a login take minutes.
pub const HASH_MEMORY_KIB_MAX: u32 = 64 << 10;
pub const HASH_PASSES_MAX: u32 = 8;
/// Costs of a bcrypt hash. Cassandra's default is 10, and a check at 14 takes about a second.
pub const BCRYPT_COSTS: std::ops::RangeInclusive<u8> = 4..=14;
/// Rounds of a SHA-crypt hash. ScyllaDB takes 5,000, and a check of the most takes about as long as one of Argon2id.
pub(crate) const SHA_CRYPT_ROUNDS: std::ops::RangeInclusive<u32> = 1_000..=100_000;
/// Each round reads the password, so libxcrypt, which ScyllaDB uses, takes no longer one.
pub(crate) const SHA_CRYPT_PASSWORD_BYTES_MAX: usize = 512;
/// The highest cost whose check, at 60 ms, takes its turn like one of Argon2id.
pub(crate) const BCRYPT_COST_USUAL: u8 = 10;

/// Verified logins that are remembered, 32 bytes each. Past it all are forgotten, and verified again when they return.
pub const VERIFIED_MAX: usize = 1 << 16;

/// Password checks that wait for the thread: one for each group of client addresses.
pub const ADDRESS_QUEUES: usize = 64;

/// Queues in front of those, by address and role, so that a flood against one role takes one place among the logins of
/// its address.
pub const LOGIN_QUEUES: usize = 1_024;

/// Longest wait of a login for its check. Below the 5 s after which drivers give a connection up.
pub const LOGIN_WAIT_MAX: Duration = Duration::from_secs(4);

/// Pause after a wrong password, before the same address may try the same role again.
pub const WRONG_PASSWORD_PAUSE: Duration = Duration::from_millis(100);

/// The thread rests this many times as long as the check of a wrong password took, which leaves its core to requests.
pub const REST_PER_WRONG_CHECK: u32 = 2;

/// Part of a role's rate that it may use at once.
pub const BURST: Duration = Duration::from_secs(1);

/// Changes that wait until the other nodes have them. Further ones are refused.
pub const CHANGES_WAITING_MAX: usize = 64;

/// Messages in the mailbox of `access`: waiting changes, and a question of each member.
pub const MAILBOX: usize = 512;

/// Longest wait of a change for the other nodes, as for a change of the schema.
pub const AGREE_TIMEOUT: Duration = kula_catalog::limits::AGREE_TIMEOUT;

/// Interval at which the actor looks for comparisons that are due; also the pause after a failed one.
pub const TICK: Duration = Duration::from_millis(250);

/// Interval between comparisons with one member. Three may fail before `LEASE` ends.
pub const COMPARE_EVERY: Duration = Duration::from_secs(4);

/// Members that are compared within `COMPARE_EVERY`. With more of them the interval grows, up to `COMPARE_EVERY_MAX`.
pub const COMPARED_EACH_ROUND: u32 = 12;

/// Half of the lease, which leaves time for three attempts at its renewal.
pub const COMPARE_EVERY_MAX: Duration = Duration::from_secs(10);

/// Interval at which a node that has something to forget asks the members. The last attempt has ended by then.
pub const FORGET_EVERY: Duration = COMPARE_EVERY;

/// Share of `ROLES_MAX` or `ADDED_BYTES_MAX` from which each addition logs a warning.
pub const WARNED_PERCENT: usize = 80;

/// Longest wait for a member's answer.
pub const COMPARE_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for which a node trusts its roles after it has compared them with half of the members. Promise P21 allows 30 s.
pub const LEASE: Duration = Duration::from_secs(20);

const _: () = assert!(4 * ADDED_BYTES_MAX <= kula_wire::limits::BODY_BYTES_MAX);
const _: () = assert!(4 * COMPARE_EVERY.as_secs() < LEASE.as_secs());
const _: () = assert!(COMPARE_EVERY_MAX.as_secs() + 3 * COMPARE_TIMEOUT.as_secs() < LEASE.as_secs());

/// Grants that the answer to a revocation names. It must fit a header of HTTP.
pub(crate) const SOURCES_NAMED_MAX: usize = 8;
