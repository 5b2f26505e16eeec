//! Yields the processor between two pieces of an upload, so that the threads that serve records can run.
//!
//! A low priority bounds a thread's share of the processor, but Linux still lets it finish a time slice of
//! milliseconds. A write of a record waits for such a slice at each of its steps, unless the thread yields.

use model::time::Clock;
use std::cell::Cell;
use std::time::Duration;

/// The name of the threads that yield. Small uploads run on those of the Core API, which must not.
pub const THREAD_NAME: &str = "s3";
const PIECE_BYTES: u64 = 64 << 10;
/// Yielding alone never holds a thread below this rate, so that busy records do not starve recordings.
const FLOOR_BYTES_PER_SECOND: f64 = 10e6;

thread_local! {
    /// The bytes that this thread handles before it yields again.
    static CREDIT_BYTES: Cell<u64> = const { Cell::new(PIECE_BYTES) };
}

/// Counts bytes that this thread is about to handle, and yields after each piece. No lock may be held.
pub(super) fn yield_periodically(clock: &dyn Clock, bytes: usize) {
    spend_credit(bytes as u64, || {
        let start = clock.monotonic();
        if std::thread::current().name() == Some(THREAD_NAME) {
            std::thread::yield_now();
        }
        clock.monotonic().saturating_sub(start)
    });
}

fn spend_credit(bytes: u64, pause: impl FnOnce() -> Duration) {
    let pause_and_refill = || PIECE_BYTES.max((pause().as_secs_f64() * FLOOR_BYTES_PER_SECOND) as u64);
    CREDIT_BYTES.set(CREDIT_BYTES.get().checked_sub(bytes).unwrap_or_else(pause_and_refill));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_thread_yields_cpu_less_often_when_yielding_is_slow() {
        let pauses_in_ten_megabytes = |pause_ms| {
            let mut count = 0;
            for _ in 0..1_000 {
                spend_credit(10_000, || {
                    count += 1;
                    Duration::from_millis(pause_ms)
                });
            }
            count
        };
        assert_eq!([0, 100].map(pauses_in_ten_megabytes), [142, 10]);
    }
}
