//! Reads the values of many keys with bounded memory: sequentially, or in parallel if the reads wait for the disk.

use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// The number of reads that are timed to decide whether the rest run in parallel.
const SAMPLE_KEYS: usize = 8;
/// A sample that takes at least this long came from the disk; from memory it takes half as long.
const SAMPLE_SLOW: Duration = Duration::from_micros(400);
/// Maximum number of threads beside the caller, and minimum number of keys per thread.
const THREADS_MAX: usize = 7;
const KEYS_EACH_MIN: usize = 8;

type Values = io::Result<Vec<Option<Vec<u8>>>>;
type Get<'a> = &'a (dyn Fn(&[u8]) -> io::Result<Option<Vec<u8>>> + Sync);

/// Reads one key after the other, until the values have `bytes_max` bytes.
pub fn sequentially(keys: &[Vec<u8>], bytes_max: usize, get: Get<'_>) -> Values {
    in_parallel(keys, bytes_max, get, 0)
}

/// Reads a sample of the keys sequentially, and the rest in parallel if that was slow. RocksDB's own `MultiGet` waits
/// for one file after the other, and holds 32 values whatever their size.
#[expect(clippy::disallowed_methods, reason = "only the real disk is timed, and the values do not depend on it")]
pub(crate) fn adaptive(keys: &[Vec<u8>], bytes_max: usize, get: Get<'_>) -> Values {
    let (first, rest) = keys.split_at(keys.len().min(SAMPLE_KEYS));
    let start = Instant::now();
    let mut values = sequentially(first, bytes_max, get)?;
    let left_bytes = bytes_max.saturating_sub(values.iter().flatten().map(Vec::len).sum());
    let threads = THREADS_MAX.min(rest.len() / KEYS_EACH_MIN);
    let threads = if threads > 0 && start.elapsed() >= SAMPLE_SLOW && has_read_disk() { threads } else { 0 };
    values.extend(in_parallel(rest, left_bytes, get, threads)?);
    Ok(values)
}

/// Returns whether this thread may have read from disk since the last call. Timing alone cannot tell, because a busy
/// processor is slow too.
fn has_read_disk() -> bool {
    thread_local!(static READ_BYTES: Cell<u64> = const { Cell::new(0) });
    let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    let now = counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok());
    now.is_none_or(|now| READ_BYTES.replace(now) != now)
}

/// Reads on the caller's thread and `threads` more. Each takes the next unread key, so they read a prefix of `keys`.
fn in_parallel(keys: &[Vec<u8>], bytes_max: usize, get: Get<'_>, threads: usize) -> Values {
    let next = AtomicUsize::new(0);
    let size_bytes = AtomicUsize::new(0);
    let read = || {
        let mut found = Vec::new();
        while size_bytes.load(Relaxed) < bytes_max {
            let index = next.fetch_add(1, Relaxed);
            let Some(key) = keys.get(index) else { break };
            let value = get(key);
            size_bytes.fetch_add(value.iter().flatten().map(Vec::len).sum(), Relaxed);
            found.push((index, value));
        }
        found
    };
    let mut found = thread::scope(|scope| {
        // If a thread cannot be spawned, the others read its share.
        let others: Vec<_> = (0..threads).flat_map(|_| thread::Builder::new().spawn_scoped(scope, read)).collect();
        let mut found = read();
        found.extend(others.into_iter().flat_map(|other| other.join().expect("reader thread panicked")));
        found
    });
    found.sort_unstable_by_key(|(index, _)| *index);
    found.into_iter().map(|(_, value)| value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_values_are_those_of_the_first_keys_and_end_soon_after_the_limit(
            sizes in prop::collection::vec(0..40_u8, 0..60), bytes_max in 1..800_usize, threads in 0..=THREADS_MAX,
        ) {
            let keys: Vec<Vec<u8>> = (0..).zip(sizes).map(|(index, size)| vec![index, size]).collect();
            let get = |key: &[u8]| {
                thread::yield_now();
                Ok((key[1] > 0).then(|| vec![key[0]; key[1].into()]))
            };
            for (values, threads) in [(in_parallel(&keys, bytes_max, &get, threads), threads), (adaptive(&keys, bytes_max, &get), THREADS_MAX)] {
                let values = values.unwrap();
                let size_bytes: usize = values.iter().flatten().map(Vec::len).sum();
                prop_assert!(values.len() == keys.len() || size_bytes >= bytes_max);
                prop_assert!(size_bytes < bytes_max + 40 * (threads + 1));
                prop_assert!(keys.iter().zip(values).all(|(key, value)| get(key).unwrap() == value));
            }
        }
    }

    #[test]
    fn an_error_of_any_thread_is_returned() {
        let keys: Vec<Vec<u8>> = (0..50).map(|index| vec![index]).collect();
        let get = |key: &[u8]| if key == [37] { Err(io::Error::other("damaged")) } else { Ok(None) };
        assert_eq!(in_parallel(&keys, 1, &get, THREADS_MAX).unwrap_err().to_string(), "damaged");
    }
}
