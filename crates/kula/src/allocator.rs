//! The binary's allocator, and how soon it gives freed memory back to the kernel.

use std::{
    ffi::{c_int, c_long},
    sync::OnceLock,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay` of mimalloc 2, in milliseconds. The crate has no name for it.
const PURGE_DELAY: c_int = 15;

#[allow(unsafe_code, reason = "the crate does not wrap these functions, which take only numbers and check them")]
unsafe extern "C" {
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
    safe fn mi_collect(is_forced: bool);
}

/// Makes the allocator return freed memory at once, or after its usual delay. The delay saves page faults, but a thread
/// that goes idle within it keeps its freed memory, which under overload adds up to some hundred MiB.
pub fn return_memory_at_once(is_at_once: bool) {
    static USUAL_DELAY: OnceLock<c_long> = OnceLock::new();
    let usual = *USUAL_DELAY.get_or_init(|| mi_option_get(PURGE_DELAY));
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
    fn the_number_of_the_option_is_that_of_the_delay_which_is_10_ms() {
        let delays = [true, false].map(|is_at_once| {
            return_memory_at_once(is_at_once);
            mi_option_get(PURGE_DELAY)
        });
        assert_eq!(delays, [0, 10]);
    }
}
