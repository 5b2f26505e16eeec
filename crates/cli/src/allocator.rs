//! The options of mimalloc, the program's memory allocator.

use libmimalloc_sys::{mi_option_set, mi_option_t};

/// The number of mimalloc's option `purge_delay`, which the crate does not name.
const PURGE_DELAY: mi_option_t = 15;
/// The time after which unused memory goes back to the system. With the default of a second, a busy node spends a tenth
/// of its time on page faults, because the kernel zeroes the memory that it takes back.
const PURGE_DELAY_MS: i64 = 10_000;

/// Sets the allocator's options. Call it before the first thread starts.
#[expect(unsafe_code, reason = "the allocator is a C library, and the crate has no safe function for its options")]
pub fn configure() {
    // SAFETY: the function only stores the value of an option that exists in this version.
    unsafe { mi_option_set(PURGE_DELAY, PURGE_DELAY_MS) };
}
