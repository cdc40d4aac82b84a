//! Bounds of the settings, each with its reason.

use std::time::Duration;

/// Bytes of a key. It is a short word, and the bound keeps a peer from filling the file.
pub const TEXT_BYTES_MAX: usize = 64;
/// Bytes of a value: a list of about a hundred partitions.
pub const VALUE_BYTES_MAX: usize = 4_096;
/// Entries of all changes: 64 keys, which leaves room for later releases, for the cluster and for each of 256 members.
pub const ENTRIES_MAX: usize = 64 * 257;
/// Longest wait for a member to confirm a change. The member syncs a file first, perhaps on an overloaded disk.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause between two comparisons while members differ, and between two attempts to write the file.
pub const COMPARE_EVERY: Duration = Duration::from_millis(500);
/// Longest wait for the members' earlier changes, before a command gets its timestamp. One member's answer is usually enough,
/// so a frozen one must not hold the command up.
pub const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// Messages that wait for the actor. Each member has at most one comparison and a few commands under way.
pub const MAILBOX: usize = 1_024;
