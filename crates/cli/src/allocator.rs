//! The options of the memory allocators: mimalloc for Rust, and that of glibc for RocksDB.
//!
//! mimalloc cannot serve both: as `malloc`, it crashes under libfaketime, which drills preload.

use libmimalloc_sys::{mi_option_set, mi_option_t};

/// The number of mimalloc's option `purge_delay`, which the crate does not name.
const PURGE_DELAY: mi_option_t = 15;
/// The time after which unused memory goes back to the system. With the default of a second, a busy node spends a tenth
/// of its time on page faults, because the kernel zeroes the memory that it takes back.
const PURGE_DELAY_MS: i64 = 10_000;
const ARENAS_MAX: usize = 4;

/// Sets the allocators' options. Call it before the first thread starts.
#[expect(unsafe_code, reason = "the allocators are C libraries, without safe functions for their options")]
pub fn configure() {
    // SAFETY: the function only stores the value of an option that exists in this version.
    unsafe { mi_option_set(PURGE_DELAY, PURGE_DELAY_MS) };
    // Many threads fill the block cache, so each of glibc's eight arenas per core would grow to its size.
    #[cfg(target_env = "gnu")]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        let arenas = std::thread::available_parallelism().map_or(1, usize::from).min(ARENAS_MAX);
        // SAFETY: the function only stores a number, and no other thread allocates yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, arenas as libc::c_int) };
    }
}
