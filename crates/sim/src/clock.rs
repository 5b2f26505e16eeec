//! A node's simulated clocks: virtual monotonic time, and a wall clock that may be wrong, may jump and may drift.

use model::time::Clock;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The start of every simulation: 2026-01-01 UTC.
pub const EPOCH_MS: u64 = 1_767_225_600_000;

/// The error of a wall clock: `offset_ms` at the virtual time `since_ms`, plus its drift from then on.
#[derive(Clone, Copy, Default)]
struct Error {
    since_ms: u64,
    off_ms: i64,
    /// The milliseconds that it gains in a second.
    gain: i64,
}

impl Error {
    const fn at(self, elapsed_ms: u64) -> i64 {
        self.off_ms + (elapsed_ms - self.since_ms).cast_signed() * self.gain / 1_000
    }
}

/// The clocks of one node. They outlive its restarts.
pub struct SimulatedClock {
    start: Instant,
    error: Mutex<Error>,
}

impl SimulatedClock {
    /// Creates a correct clock that counts virtual time from `start`.
    pub fn new(start: Instant) -> Self {
        Self { start, error: Mutex::default() }
    }
    /// Sets the offset of the wall clock, and stops its drift.
    pub fn set_off(&self, off_ms: i64) {
        *self.error.lock() = Error { since_ms: self.elapsed_ms(), off_ms, gain: 0 };
    }
    /// Lets the wall clock gain this many milliseconds a second from now on.
    pub fn drift(&self, gain: i64) {
        let mut error = self.error.lock();
        let since_ms = self.elapsed_ms();
        *error = Error { since_ms, off_ms: error.at(since_ms), gain };
    }
    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl Clock for SimulatedClock {
    fn wall_ms(&self) -> u64 {
        let elapsed_ms = self.elapsed_ms();
        (EPOCH_MS + elapsed_ms).saturating_add_signed(self.error.lock().at(elapsed_ms))
    }
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}
