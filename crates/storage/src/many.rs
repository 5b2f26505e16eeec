//! Reads the values of many keys, with bounded memory: in turn, or several at once while the disk is what they wait for.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// The number of reads by which the others are judged.
const FIRST: usize = 8;
/// The time for them from which on they came from the disk: from memory they take half of it.
const FROM_DISK: Duration = Duration::from_micros(400);
/// The most threads that read beside the caller, and the least keys for each.
const THREADS_MAX: usize = 7;
const KEYS_EACH_MIN: usize = 8;

type Values = io::Result<Vec<Option<Vec<u8>>>>;
type Get<'a> = &'a (dyn Fn(&[u8]) -> io::Result<Option<Vec<u8>>> + Sync);

/// Reads one key after the other, until the values have `bytes_max` bytes.
pub fn in_turn(keys: &[Vec<u8>], bytes_max: usize, get: Get<'_>) -> Values {
    at_once(keys, bytes_max, get, 0)
}

/// Reads the first keys in turn, and the others at once if that was slow. RocksDB's own `MultiGet` waits for one file
/// after the other, and holds 32 values whatever their size.
#[expect(clippy::disallowed_methods, reason = "only the real disk is timed, and the values do not depend on it")]
pub(crate) fn as_needed(keys: &[Vec<u8>], bytes_max: usize, get: Get<'_>) -> Values {
    let ((first, rest), began) = (keys.split_at(keys.len().min(FIRST)), Instant::now());
    let mut values = in_turn(first, bytes_max, get)?;
    let left_bytes = bytes_max.saturating_sub(values.iter().flatten().map(Vec::len).sum());
    let threads = if began.elapsed() < FROM_DISK { 0 } else { THREADS_MAX.min(rest.len() / KEYS_EACH_MIN) };
    values.extend(at_once(rest, left_bytes, get, threads)?);
    Ok(values)
}

/// Lets the caller and more threads each take the next key, so that the keys that were read are the first ones.
fn at_once(keys: &[Vec<u8>], bytes_max: usize, get: Get<'_>, threads: usize) -> Values {
    let (next, size_bytes) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let read = || {
        let mut found = Vec::new();
        while size_bytes.load(Relaxed) < bytes_max {
            let place = next.fetch_add(1, Relaxed);
            let Some(key) = keys.get(place) else { break };
            let value = get(key);
            size_bytes.fetch_add(value.iter().flatten().map(Vec::len).sum(), Relaxed);
            found.push((place, value));
        }
        found
    };
    let mut found = thread::scope(|scope| {
        // If the system has no threads to give, the caller reads more.
        let others: Vec<_> = (0..threads).flat_map(|_| thread::Builder::new().spawn_scoped(scope, read)).collect();
        let mut found = read();
        found.extend(others.into_iter().flat_map(|other| other.join().expect("reading does not panic")));
        found
    });
    found.sort_unstable_by_key(|(place, _)| *place);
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
            let keys: Vec<Vec<u8>> = (0..).zip(sizes).map(|(place, size)| vec![place, size]).collect();
            let get = |key: &[u8]| {
                thread::yield_now();
                Ok((key[1] > 0).then(|| vec![key[0]; key[1].into()]))
            };
            for (values, threads) in [(at_once(&keys, bytes_max, &get, threads), threads), (as_needed(&keys, bytes_max, &get), THREADS_MAX)] {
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
        let keys: Vec<Vec<u8>> = (0..50).map(|place| vec![place]).collect();
        let get = |key: &[u8]| if key == [37] { Err(io::Error::other("damaged")) } else { Ok(None) };
        assert_eq!(at_once(&keys, 1, &get, THREADS_MAX).unwrap_err().to_string(), "damaged");
    }
}
