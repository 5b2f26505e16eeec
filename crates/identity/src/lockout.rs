//! Lockout after failed logins, per account and per address.
//!
//! Each region counts its own failures, and the counts of all regions are added. A count never decreases: a second
//! counter records how many failures were cleared by an unlock or by time. Therefore regions agree in whatever order
//! they receive each other's counts.

use model::RegionId;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The thresholds of a lockout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockoutPolicy {
    /// The number of failures that causes a lockout.
    pub failures: u64,
    /// The time window in which failures are added up. It begins with the first of them.
    pub window_ms: u64,
    /// The duration of a lockout, from the last failure on.
    pub lock_ms: u64,
}

impl LockoutPolicy {
    /// For accounts: 10 failures within 15 minutes lock an account for 15 minutes.
    pub const ACCOUNT: Self = Self { failures: 10, window_ms: 15 * 60_000, lock_ms: 15 * 60_000 };
    /// For addresses, which a whole office may share: 100 failures.
    pub const ADDRESS: Self = Self { failures: 100, window_ms: 15 * 60_000, lock_ms: 15 * 60_000 };
}

/// Returns the address under which failures are counted. An IPv6 subscriber has at least a /64 network (RFC 6177) and
/// can use every address in it, so that the network counts as one address.
pub fn subscriber(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
        address => address,
    }
}

/// The failures counted by one region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Count {
    /// The total number of failures. It never decreases.
    pub failed: u64,
    /// The number of failures that an unlock or the end of a window has cleared.
    pub cleared: u64,
    /// The time of the first failure in the current window, in Unix milliseconds.
    pub since_ms: u64,
    /// The time of the latest failure, in Unix milliseconds.
    pub last_ms: u64,
}

impl Count {
    /// Returns the count after another failure. If the window is over, clears the earlier failures.
    #[must_use]
    pub fn after_failure(self, now_ms: u64, policy: &LockoutPolicy) -> Self {
        // A window that begins in the future was started by a wrong clock and counts as over.
        let is_over = now_ms.abs_diff(self.since_ms) > policy.window_ms;
        let (cleared, since_ms) = if is_over { (self.failed, now_ms) } else { (self.cleared, self.since_ms) };
        Self { failed: self.failed.saturating_add(1), cleared, since_ms, last_ms: self.last_ms.max(now_ms) }
    }

    /// Returns the count with the failures so far cleared. The next one begins a window.
    #[must_use]
    pub fn restarted(self) -> Self {
        Self { cleared: self.failed, since_ms: 0, ..self }
    }

    pub fn uncleared(&self) -> u64 {
        self.failed.saturating_sub(self.cleared)
    }

    /// The time of the latest failure, limited to the window. Otherwise a clock that was ahead for a moment would
    /// prolong the lockout.
    fn last_ms(&self, policy: &LockoutPolicy) -> u64 {
        self.last_ms.min(self.since_ms.saturating_add(policy.window_ms))
    }
}

/// The failures of one account or address, by region.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Failures(BTreeMap<RegionId, Count>);

impl FromIterator<(RegionId, Count)> for Failures {
    fn from_iter<I: IntoIterator<Item = (RegionId, Count)>>(counts: I) -> Self {
        Self(counts.into_iter().collect())
    }
}

/// The refusal of a login attempt during a lockout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many failed logins; locked for {} more seconds", .retry_after_ms.div_ceil(1000))]
pub struct Locked {
    /// The remaining duration of the lockout.
    pub retry_after_ms: u64,
}

impl Failures {
    /// Returns whether a login attempt is allowed.
    pub fn check(&self, now_ms: u64, policy: &LockoutPolicy) -> Result<(), Locked> {
        let last_ms = self.0.values().map(|count| count.last_ms(policy)).max().unwrap_or(0);
        // Failures that counted at the time of the last failure count until the lockout ends, even if their window ends
        // earlier.
        let counted = self.0.values().filter(|count| last_ms.saturating_sub(count.since_ms) <= policy.window_ms);
        let uncleared = counted.fold(0u64, |sum, count| sum.saturating_add(count.uncleared()));
        let until_ms = last_ms.saturating_add(policy.lock_ms);
        if uncleared >= policy.failures && now_ms < until_ms {
            // A clock that was set back must not prolong a lockout.
            Err(Locked { retry_after_ms: (until_ms - now_ms).min(policy.lock_ms) })
        } else {
            Ok(())
        }
    }

    /// Returns the failures counted by each region.
    pub fn counts(&self) -> impl Iterator<Item = (RegionId, Count)> + '_ {
        self.0.iter().map(|(region, count)| (*region, *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const POLICY: LockoutPolicy = LockoutPolicy { failures: 3, window_ms: 1000, lock_ms: 2000 };
    const EU: RegionId = RegionId::new(1);
    const US: RegionId = RegionId::new(2);

    impl Failures {
        fn fail(&mut self, region: RegionId, now_ms: u64, policy: &LockoutPolicy) {
            let count = self.0.entry(region).or_default();
            *count = count.after_failure(now_ms, policy);
        }
    }

    fn failed(times: &[(RegionId, u64)]) -> Failures {
        let mut failures = Failures::default();
        times.iter().for_each(|(region, now_ms)| failures.fail(*region, *now_ms, &POLICY));
        failures
    }

    #[test]
    fn enough_failures_lock_for_a_while() {
        let failures = failed(&[(EU, 10_000), (EU, 10_001), (EU, 10_002)]);
        assert_eq!(failures.check(10_002, &POLICY), Err(Locked { retry_after_ms: 2000 }));
        assert_eq!(failures.check(12_001, &POLICY), Err(Locked { retry_after_ms: 1 }), "longer than its window");
        assert_eq!(failures.check(12_002, &POLICY), Ok(()));
        assert_eq!(failed(&[(EU, 10_000), (EU, 10_001)]).check(10_001, &POLICY), Ok(()));
        assert_eq!(failures.check(0, &POLICY), Err(Locked { retry_after_ms: 2000 }), "a clock that jumped back");
    }

    #[test]
    fn whoever_has_a_network_is_one_and_not_many() {
        let check = |address: &str, expect: &str| {
            assert_eq!(subscriber(address.parse().unwrap()), expect.parse::<IpAddr>().unwrap());
        };
        check("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::");
        check("::ffff:192.0.2.1", "192.0.2.1");
        check("192.0.2.1", "192.0.2.1");
    }

    // Invariant (sessions): Failed logins of all regions add up for the lockout.
    #[test]
    fn failures_of_all_regions_add_up() {
        let both = failed(&[(EU, 10_000), (EU, 10_001), (US, 10_001)]);
        assert!(both.check(10_001, &POLICY).is_err());
        let apart = failed(&[(EU, 10_000), (EU, 10_001), (US, 11_500)]);
        assert_eq!(apart.check(11_500, &POLICY), Ok(()), "the first region's window had ended");
    }

    #[test]
    fn failures_are_forgotten_after_their_window_however_many_there_ever_were() {
        // An office has a hundred typing errors, then none for a night, then one more.
        let mut office = Failures::default();
        let minute = 60_000;
        let begin = 1_800_000_000_000;
        for n in 0..LockoutPolicy::ADDRESS.failures {
            assert_eq!(office.check(begin + n, &LockoutPolicy::ADDRESS), Ok(()));
            office.fail(EU, begin + n, &LockoutPolicy::ADDRESS);
        }
        assert!(office.check(begin + 100, &LockoutPolicy::ADDRESS).is_err());
        let mut now_ms = begin + 600 * minute;
        // From then on there is one error every ten minutes, so that 15 minutes never pass without one.
        for _ in 0..1_000 {
            office.fail(EU, now_ms, &LockoutPolicy::ADDRESS);
            assert_eq!(office.check(now_ms, &LockoutPolicy::ADDRESS), Ok(()));
            now_ms += 10 * minute;
        }
    }

    #[test]
    fn an_unlocking_clears_only_what_it_knew() {
        let known = failed(&[(EU, 10_000), (EU, 10_001), (EU, 10_002)]);
        let cleared = Count { cleared: known.0[&EU].restarted().cleared, ..known.0[&EU] };
        let check = |count: Count| Failures::from_iter([(EU, count)]).check(10_003, &POLICY);
        assert_eq!(check(cleared), Ok(()));
        let unknown = Count { failed: cleared.failed + 3, ..cleared };
        assert!(check(unknown).is_err(), "failures that the unlock had not seen still count");
    }

    #[test]
    fn a_clock_that_was_ahead_locks_nobody_for_as_long() {
        let hour = 3_600_000;
        let failures = failed(&[(EU, hour), (EU, hour), (EU, hour), (EU, 10_000)]);
        assert_eq!(failures.check(10_000, &POLICY), Ok(()));
        assert_eq!(failures.0[&EU].uncleared(), 1);
    }

    proptest! {
        #[test]
        fn a_lock_needs_enough_failures_within_a_window_and_ends(
            events in proptest::collection::vec((0u16..3, 0u64..400), 0..40),
        ) {
            let mut failures = Failures::default();
            let mut now_ms = 1_000_000;
            let mut times = Vec::new();
            for (region, after_ms) in events {
                now_ms += after_ms;
                failures.fail(RegionId::new(region), now_ms, &POLICY);
                times.push(now_ms);
                let recent = times.iter().filter(|time| now_ms - **time <= 2 * POLICY.window_ms).count() as u64;
                prop_assert!(failures.check(now_ms, &POLICY).is_ok() || recent >= POLICY.failures);
                prop_assert_eq!(failures.check(now_ms + POLICY.lock_ms, &POLICY), Ok(()));
            }
        }
    }
}
