//! Reads the values of many keys with bounded memory: sequentially, or in parallel if the reads wait for the disk.

use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// The number of reads that are timed to decide whether the rest run in parallel.
const SAMPLE_KEYS: usize = 8;
/// A sample that takes at least this long came from the disk; from memory it takes half as long.
const SLOW_SAMPLE_THRESHOLD: Duration = Duration::from_micros(400);
/// Maximum number of threads beside the caller, and minimum number of keys per thread.
const THREADS_MAX: usize = 7;
const KEYS_PER_THREAD_MIN: usize = 8;

type MultiGetResult = io::Result<Vec<Option<Vec<u8>>>>;
type GetFn<'a> = &'a (dyn Fn(&[u8]) -> io::Result<Option<Vec<u8>>> + Sync);

/// Reads one key after the other, until the values have `bytes_max` bytes.
pub fn read_sequential(keys: &[Vec<u8>], bytes_max: usize, get: GetFn<'_>) -> MultiGetResult {
    read_parallel(keys, bytes_max, get, 0)
}

/// Reads a sample of the keys sequentially, and the rest in parallel if that was slow. RocksDB's own `MultiGet` waits
/// for one file after the other, and holds 32 values whatever their size.
#[expect(clippy::disallowed_methods, reason = "only the real disk is timed, and the values do not depend on it")]
pub(crate) fn read_adaptive(keys: &[Vec<u8>], bytes_max: usize, get: GetFn<'_>) -> MultiGetResult {
    let (first, rest) = keys.split_at(keys.len().min(SAMPLE_KEYS));
    let start = Instant::now();
    let mut values = read_sequential(first, bytes_max, get)?;
    let remaining_bytes = bytes_max.saturating_sub(values.iter().flatten().map(Vec::len).sum());
    let threads = THREADS_MAX.min(rest.len() / KEYS_PER_THREAD_MIN);
    let threads = if threads > 0 && start.elapsed() >= SLOW_SAMPLE_THRESHOLD && has_read_disk() { threads } else { 0 };
    values.extend(read_parallel(rest, remaining_bytes, get, threads)?);
    Ok(values)
}

/// Returns whether this thread may have read from disk since the last call. Timing alone cannot tell, because a busy
/// processor is slow too.
fn has_read_disk() -> bool {
    thread_local!(static READ_BYTES: Cell<u64> = const { Cell::new(0) });
    let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    let read_bytes = counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok());
    read_bytes.is_none_or(|read_bytes| READ_BYTES.replace(read_bytes) != read_bytes)
}

/// Reads on the caller's thread and `threads` more. Each takes the next unread key, so they read a prefix of `keys`.
fn read_parallel(keys: &[Vec<u8>], bytes_max: usize, get: GetFn<'_>, threads: usize) -> MultiGetResult {
    let next = AtomicUsize::new(0);
    let size_bytes = AtomicUsize::new(0);
    let read = || {
        let mut results = Vec::new();
        while size_bytes.load(Relaxed) < bytes_max {
            let index = next.fetch_add(1, Relaxed);
            let Some(key) = keys.get(index) else { break };
            let value = get(key);
            size_bytes.fetch_add(value.iter().flatten().map(Vec::len).sum(), Relaxed);
            results.push((index, value));
        }
        results
    };
    let mut results = thread::scope(|scope| {
        // If a thread cannot be spawned, the others read its share.
        let workers: Vec<_> = (0..threads).flat_map(|_| thread::Builder::new().spawn_scoped(scope, read)).collect();
        let mut results = read();
        results.extend(workers.into_iter().flat_map(|worker| worker.join().expect("reader thread panicked")));
        results
    });
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, value)| value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn multi_get_stops_reading_at_byte_limit(
            sizes in prop::collection::vec(0..40_u8, 0..60), bytes_max in 1..800_usize, threads in 0..=THREADS_MAX,
        ) {
            let keys: Vec<Vec<u8>> = (0..).zip(sizes).map(|(index, size)| vec![index, size]).collect();
            let get = |key: &[u8]| {
                thread::yield_now();
                Ok((key[1] > 0).then(|| vec![key[0]; key[1].into()]))
            };
            for (values, threads) in [(read_parallel(&keys, bytes_max, &get, threads), threads), (read_adaptive(&keys, bytes_max, &get), THREADS_MAX)] {
                let values = values.unwrap();
                let size_bytes: usize = values.iter().flatten().map(Vec::len).sum();
                prop_assert!(values.len() == keys.len() || size_bytes >= bytes_max);
                prop_assert!(size_bytes < bytes_max + 40 * (threads + 1));
                prop_assert!(keys.iter().zip(values).all(|(key, value)| get(key).unwrap() == value));
            }
        }
    }

    #[test]
    fn parallel_multi_get_returns_worker_error() {
        let keys: Vec<Vec<u8>> = (0..50).map(|index| vec![index]).collect();
        let get = |key: &[u8]| if key == [37] { Err(io::Error::other("damaged")) } else { Ok(None) };
        assert_eq!(read_parallel(&keys, 1, &get, THREADS_MAX).unwrap_err().to_string(), "damaged");
    }
}
