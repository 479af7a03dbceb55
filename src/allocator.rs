//! The global allocator and its options. See docs/decisions/0017-allocator.md.

#![expect(unsafe_code, reason = "mimalloc's controls have only a C interface")]

use std::ffi::{c_int, c_long, c_ulong};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Members of `mi_option_t` in mimalloc 3.
const PURGE_DELAY: c_int = 15;
const ARENA_PURGE_MULTIPLIER: c_int = 24;

unsafe extern "C" {
    /// Has no effect on an option that the environment sets. mimalloc checks the index.
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// Keeps freed memory for a second before returning it to the kernel. With a shorter delay, the
/// buffers of large requests are unmapped and faulted in again all the time.
///
/// Must be called before any thread is started.
pub(crate) fn configure() {
    for (option, value) in [(PURGE_DELAY, 1_000), (ARENA_PURGE_MULTIPLIER, 1)] {
        // SAFETY: no other thread reads the options yet.
        unsafe { mi_option_set_default(option, value) };
    }
    allow_huge_pages();
}

/// mimalloc keeps huge pages out of its heap by disabling them for the whole process. The buffers of
/// direct I/O need them, and the heap still does not ask for any.
fn allow_huge_pages() {
    let zero: c_ulong = 0;
    // SAFETY: the call takes no pointer. If it fails, the node works without huge pages.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, zero, zero, zero, zero) };
}

#[cfg(test)]
mod tests {
    use super::*;

    unsafe extern "C" {
        fn mi_option_get(option: c_int) -> c_long;
    }

    /// The options are identified by their defaults, which differ from those of their neighbours.
    #[test]
    fn the_indexes_match_this_version_of_mimalloc() {
        // SAFETY: nothing in the test binary changes an option.
        let around = |option| [-1, 0, 1].map(|step| unsafe { mi_option_get(option + step) });
        assert_eq!(around(PURGE_DELAY), [1, 1_000, 0]);
        assert_eq!(around(ARENA_PURGE_MULTIPLIER), [1024 * 1024, 4, 1]);
    }
}
