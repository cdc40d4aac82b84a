//! The binary's allocator, and how soon it gives freed memory back to the kernel.

mod cache;

use cache::Cache;
use mimalloc::MiMalloc;
use std::{
    alloc::{GlobalAlloc, Layout},
    ffi::{c_int, c_long},
    sync::OnceLock,
};

#[global_allocator]
static ALLOCATOR: ThreadCaches = ThreadCaches;

thread_local! {
static CACHE: Cache<MiMalloc> = const { Cache::new(MiMalloc) };
}

/// mimalloc behind the cache of the calling thread.
struct ThreadCaches;

#[inline]
fn with_cache<T>(call: impl Fn(&Cache<MiMalloc>) -> T + Copy) -> T {
    /// A thread that is ending has no cache any more, but its blocks still need the sizes of their classes.
    #[cold]
    #[inline(never)]
    fn with_new<T>(call: impl Fn(&Cache<MiMalloc>) -> T) -> T {
        call(&Cache::new(MiMalloc))
    }
    CACHE.try_with(call).unwrap_or_else(move |_| with_new(call))
}

// SAFETY: each call passes its arguments on unchanged, and any cache can free the blocks of another.
#[allow(unsafe_code, reason = "an allocator handles raw memory")]
unsafe impl GlobalAlloc for ThreadCaches {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        with_cache(move |cache| unsafe { cache.alloc(layout) })
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        with_cache(move |cache| unsafe { cache.dealloc(block, layout) })
    }

    #[inline(never)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        with_cache(move |cache| unsafe { cache.alloc_zeroed(layout) })
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        with_cache(move |cache| unsafe { cache.realloc(block, old, size) })
    }
}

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

/// Empties the cache of this thread, and takes back its blocks that other threads have freed.
pub fn collect_freed() {
    with_cache(Cache::empty);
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
