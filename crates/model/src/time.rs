//! Time: the interface to clocks, and the hybrid logical clock (Kulkarni et al., 2014).

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The interface to the system's clocks. Only its implementations may read one.
pub trait Clock: Send + Sync + 'static {
    /// Returns the milliseconds since 1970-01-01 UTC. May jump.
    fn wall_ms(&self) -> u64;
    /// Returns the time since an arbitrary start. Never goes back.
    fn monotonic(&self) -> Duration;
}

/// A reading of a hybrid logical clock: 48 bits for milliseconds since 1970 and 16 bits for a logical counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Hlc(u64);

impl Hlc {
    pub const ZERO: Self = Self(0);

    /// Creates a reading from its two parts. Milliseconds beyond 48 bits are capped.
    pub fn new(wall_ms: u64, logical: u16) -> Self {
        Self(wall_ms.min((1 << 48) - 1) << 16 | u64::from(logical))
    }
    /// Creates a reading from its stored number.
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }
    /// Returns the stored number, which grows with time.
    pub const fn bits(self) -> u64 {
        self.0
    }
    /// Returns the milliseconds since 1970.
    pub const fn wall_ms(self) -> u64 {
        self.0 >> 16
    }
    pub const fn logical(self) -> u16 {
        self.0 as u16
    }
    /// Returns the next reading. An overflow of the counter carries over into the milliseconds.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
    /// Returns `max(stamp, self + 1)`, so that causally later changes compare as later.
    pub fn advance(self, stamp: Self) -> Self {
        stamp.max(self.next())
    }
}

impl fmt::Display for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.wall_ms(), self.logical())
    }
}
impl fmt::Debug for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hlc_advance_is_strictly_monotonic() {
        let last = Hlc::new(1_000, u16::MAX);
        assert!(last.advance(Hlc::new(900, 0)) > last);
        assert_eq!(last.advance(Hlc::new(900, 0)), Hlc::new(1_001, 0));
        assert_eq!(last.advance(Hlc::new(2_000, 3)), Hlc::new(2_000, 3));
    }
}
