//! The binary's allocator, and how soon it gives freed memory back to the kernel.

use std::{
    ffi::{c_int, c_long},
    sync::OnceLock,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay` of mimalloc 2, in milliseconds. The crate has no name for it.
const PURGE_DELAY: c_int = 15;
/// `mi_option_arena_purge_mult`: the factor of that delay for whole segments.
const ARENA_PURGE_FACTOR: c_int = 24;
/// A busy thread frees its buffers after each batch of requests, and needs them again within this time (ADR 0062).
const LONG_DELAY_MS: c_long = 100;
/// Least `node.memory` for that delay. Under overload, smaller nodes have no room for the memory that it keeps.
const LONG_DELAY_FROM_BYTES: usize = 2 << 30;

#[allow(unsafe_code, reason = "the crate does not wrap these functions, which take only numbers and check them")]
unsafe extern "C" {
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
    safe fn mi_option_set_default(option: c_int, value: c_long);
    safe fn mi_collect(is_forced: bool);
}

/// Makes the allocator return freed memory at once, or after its usual delay. The delay saves page faults, but a thread
/// that goes idle within it keeps its freed memory, which under overload adds up to some hundred MiB.
pub fn return_memory_at_once(is_at_once: bool, node_bytes: usize) {
    static USUAL_DELAY: OnceLock<c_long> = OnceLock::new();
    let usual = *USUAL_DELAY.get_or_init(|| {
        if node_bytes >= LONG_DELAY_FROM_BYTES {
            mi_option_set_default(PURGE_DELAY, LONG_DELAY_MS);
            mi_option_set_default(ARENA_PURGE_FACTOR, 1);
        }
        mi_option_get(PURGE_DELAY)
    });
    if is_at_once && mi_option_get(PURGE_DELAY) != 0 {
        // Without a delay the allocator no longer looks at the memory that is waiting for it.
        mi_collect(true);
    }
    mi_option_set(PURGE_DELAY, if is_at_once { 0 } else { usual });
}

/// Takes back the blocks of this thread that other threads have freed.
pub fn collect_freed() {
    mi_collect(false);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_node_returns_freed_memory_at_once_or_after_100_ms() {
        assert_eq!(
            [PURGE_DELAY, ARENA_PURGE_FACTOR].map(|option| mi_option_get(option)),
            [10, 10],
            "mimalloc's defaults"
        );
        let delays = [true, false].map(|is_at_once| {
            return_memory_at_once(is_at_once, LONG_DELAY_FROM_BYTES);
            (mi_option_get(PURGE_DELAY), mi_option_get(ARENA_PURGE_FACTOR))
        });
        assert_eq!(delays, [(0, 1), (100, 1)]);
    }
}
