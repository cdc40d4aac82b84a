//! Bounds of the crate `disk`, each with its reason.

/// Longest name below a root, far under PATH_MAX.
pub const NAME_BYTES_MAX: usize = 512;
/// Payload of one state file. It is read into memory at the start, so a damaged length must be bounded.
pub const STATE_BYTES_MAX: usize = 90 << 20;
/// Default number of spare segments that a log keeps for reuse.
pub const LOG_SPARES_DEFAULT: usize = 2;
/// Default size of a log segment: the largest mutation fits.
pub const LOG_SEGMENT_BYTES_DEFAULT: u32 = 32 << 20;
/// Damaged places that one replay lists. Further ones are only counted.
pub const LOG_DAMAGE_LISTED_MAX: usize = 64;
/// Bytes that a replay reads at a time.
pub(crate) const LOG_WINDOW_BYTES: usize = 1 << 20;
/// Capacity that the append buffer keeps between batches.
pub(crate) const LOG_BUFFER_KEPT_BYTES: usize = 4 << 20;
/// Bytes written at a time where the file system cannot allocate without writing.
pub(crate) const ZERO_FILL_BYTES: usize = 256 << 10;
/// Size from which a deleted file is closed on another thread.
pub(crate) const CLOSED_ELSEWHERE_BYTES: i64 = 1 << 20;
/// Deleted files that wait to be closed. Each still holds a file descriptor.
pub(crate) const CLOSES_QUEUED_MAX: usize = 32;
/// Waiting files from which deleted ones are freed at once, so that the queue keeps room and the disk gets its space back.
pub(crate) const CLOSES_HURRIED_FROM: usize = CLOSES_QUEUED_MAX / 4;
/// Bytes of a deleted file that are freed at a time, and the pause before each step.
pub(crate) const FREED_STEP_BYTES: u64 = 2 << 20;
pub(crate) const FREED_STEP_PAUSE: std::time::Duration = std::time::Duration::from_millis(4);
/// Most steps of one file, so that a full disk has its space back within about half a second.
pub(crate) const FREED_STEPS_MAX: u64 = 128;
/// Written bytes that go to the device together, ahead of their sync.
pub(crate) const WRITE_BACK_BYTES: u64 = 256 << 10;
/// Files for reading share this part (1/4) of the process's descriptors. Clients may take a half.
pub(crate) const POOLED_FILES_SHARE: u64 = 4;
/// Direct reads and writes begin and end at multiples of this, and so does their memory; no device asks for more.
pub(crate) const DIRECT_ALIGNMENT: usize = 4096;
/// Bytes of one direct write, which need a copy in aligned memory.
pub(crate) const DIRECT_WRITE_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(DIRECT_WRITE_BYTES_MAX.is_multiple_of(DIRECT_ALIGNMENT));

/// Reads that one thread has in its io_uring. A queue of this depth saturates an NVMe disk.
pub const URING_READS_MAX: u32 = 256;
/// The pause after which reads that the kernel has not taken are submitted again.
pub const URING_RETRY: std::time::Duration = std::time::Duration::from_millis(1);
