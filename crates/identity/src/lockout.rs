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
    pub threshold: u64,
    /// The time window in which failures are added up. It begins with the first of them.
    pub window_ms: u64,
    /// The duration of a lockout, from the last failure on.
    pub lock_ms: u64,
}

impl LockoutPolicy {
    /// For accounts: 10 failures within 15 minutes lock an account for 15 minutes.
    pub const ACCOUNT: Self = Self { threshold: 10, window_ms: 15 * 60_000, lock_ms: 15 * 60_000 };
    /// For addresses, which a whole office may share: 100 failures.
    pub const ADDRESS: Self = Self { threshold: 100, window_ms: 15 * 60_000, lock_ms: 15 * 60_000 };
}

/// Returns the address under which failures are counted. An IPv6 subscriber has at least a /64 network (RFC 6177) and
/// can use every address in it, so that the network counts as one address.
pub fn counting_address(address: IpAddr) -> IpAddr {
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
pub struct FailureCount {
    /// The total number of failures. It never decreases.
    pub failed: u64,
    /// The number of failures that an unlock or the end of a window has cleared.
    pub cleared: u64,
    /// The time of the first failure in the current window, in Unix milliseconds.
    pub window_start_ms: u64,
    /// The time of the latest failure, in Unix milliseconds.
    pub last_ms: u64,
}

impl FailureCount {
    /// Returns the count after another failure. If the window is over, clears the earlier failures.
    #[must_use]
    pub fn after_failure(self, now_ms: u64, policy: &LockoutPolicy) -> Self {
        // A window that begins in the future was started by a wrong clock and counts as over.
        let is_window_over = now_ms.abs_diff(self.window_start_ms) > policy.window_ms;
        let (cleared, window_start_ms) =
            if is_window_over { (self.failed, now_ms) } else { (self.cleared, self.window_start_ms) };
        Self { failed: self.failed.saturating_add(1), cleared, window_start_ms, last_ms: self.last_ms.max(now_ms) }
    }

    /// Returns the count with the failures so far cleared. The next one begins a window.
    #[must_use]
    pub fn reset(self) -> Self {
        Self { cleared: self.failed, window_start_ms: 0, ..self }
    }

    pub fn uncleared(&self) -> u64 {
        self.failed.saturating_sub(self.cleared)
    }

    /// The time of the latest failure, limited to the window. Otherwise a clock that was ahead for a moment would
    /// prolong the lockout.
    fn clamped_last_ms(&self, policy: &LockoutPolicy) -> u64 {
        self.last_ms.min(self.window_start_ms.saturating_add(policy.window_ms))
    }
}

/// The failures of one account or address, by region.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LoginFailures(BTreeMap<RegionId, FailureCount>);

impl FromIterator<(RegionId, FailureCount)> for LoginFailures {
    fn from_iter<I: IntoIterator<Item = (RegionId, FailureCount)>>(counts: I) -> Self {
        Self(counts.into_iter().collect())
    }
}

/// The refusal of a login attempt during a lockout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many failed logins; locked for {} more seconds", .retry_after_ms.div_ceil(1000))]
pub struct LockedOutError {
    /// The remaining duration of the lockout.
    pub retry_after_ms: u64,
}

impl LoginFailures {
    /// Returns whether a login attempt is allowed.
    pub fn check(&self, now_ms: u64, policy: &LockoutPolicy) -> Result<(), LockedOutError> {
        let last_ms = self.0.values().map(|count| count.clamped_last_ms(policy)).max().unwrap_or(0);
        // Failures that counted at the time of the last failure count until the lockout ends, even if their window ends
        // earlier.
        let counted = self.0.values().filter(|count| last_ms.saturating_sub(count.window_start_ms) <= policy.window_ms);
        let uncleared = counted.fold(0u64, |sum, count| sum.saturating_add(count.uncleared()));
        let until_ms = last_ms.saturating_add(policy.lock_ms);
        if uncleared >= policy.threshold && now_ms < until_ms {
            // A clock that was set back must not prolong a lockout.
            Err(LockedOutError { retry_after_ms: (until_ms - now_ms).min(policy.lock_ms) })
        } else {
            Ok(())
        }
    }

    /// Returns the failures counted by each region.
    pub fn counts(&self) -> impl Iterator<Item = (RegionId, FailureCount)> + '_ {
        self.0.iter().map(|(region, count)| (*region, *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const POLICY: LockoutPolicy = LockoutPolicy { threshold: 3, window_ms: 1000, lock_ms: 2000 };
    const EU: RegionId = RegionId::new(1);
    const US: RegionId = RegionId::new(2);

    impl LoginFailures {
        fn fail(&mut self, region: RegionId, now_ms: u64, policy: &LockoutPolicy) {
            let count = self.0.entry(region).or_default();
            *count = count.after_failure(now_ms, policy);
        }
    }

    fn failures_at(times: &[(RegionId, u64)]) -> LoginFailures {
        let mut failures = LoginFailures::default();
        times.iter().for_each(|(region, now_ms)| failures.fail(*region, *now_ms, &POLICY));
        failures
    }

    #[test]
    fn failed_logins_at_threshold_cause_temporary_lockout() {
        let failures = failures_at(&[(EU, 10_000), (EU, 10_001), (EU, 10_002)]);
        assert_eq!(failures.check(10_002, &POLICY), Err(LockedOutError { retry_after_ms: 2000 }));
        assert_eq!(
            failures.check(12_001, &POLICY),
            Err(LockedOutError { retry_after_ms: 1 }),
            "longer than its window"
        );
        assert_eq!(failures.check(12_002, &POLICY), Ok(()));
        assert_eq!(failures_at(&[(EU, 10_000), (EU, 10_001)]).check(10_001, &POLICY), Ok(()));
        assert_eq!(
            failures.check(0, &POLICY),
            Err(LockedOutError { retry_after_ms: 2000 }),
            "a clock that jumped back"
        );
    }

    #[test]
    fn lockout_treats_ipv6_network_as_one_address() {
        let check = |address: &str, expected: &str| {
            assert_eq!(counting_address(address.parse().unwrap()), expected.parse::<IpAddr>().unwrap());
        };
        check("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::");
        check("::ffff:192.0.2.1", "192.0.2.1");
        check("192.0.2.1", "192.0.2.1");
    }

    // Invariant (sessions): Failed logins of all regions add up for the lockout.
    #[test]
    fn lockout_sums_failed_logins_of_all_regions() {
        let same_window = failures_at(&[(EU, 10_000), (EU, 10_001), (US, 10_001)]);
        assert!(same_window.check(10_001, &POLICY).is_err());
        let separate_windows = failures_at(&[(EU, 10_000), (EU, 10_001), (US, 11_500)]);
        assert_eq!(separate_windows.check(11_500, &POLICY), Ok(()), "the first region's window had ended");
    }

    #[test]
    fn failed_logins_expire_with_their_time_window() {
        // An office has a hundred typing errors, then none for a night, then one more.
        let mut office = LoginFailures::default();
        let minute_ms = 60_000;
        let start_ms = 1_800_000_000_000;
        for n in 0..LockoutPolicy::ADDRESS.threshold {
            assert_eq!(office.check(start_ms + n, &LockoutPolicy::ADDRESS), Ok(()));
            office.fail(EU, start_ms + n, &LockoutPolicy::ADDRESS);
        }
        assert!(office.check(start_ms + 100, &LockoutPolicy::ADDRESS).is_err());
        let mut now_ms = start_ms + 600 * minute_ms;
        // From then on there is one error every ten minutes, so that 15 minutes never pass without one.
        for _ in 0..1_000 {
            office.fail(EU, now_ms, &LockoutPolicy::ADDRESS);
            assert_eq!(office.check(now_ms, &LockoutPolicy::ADDRESS), Ok(()));
            now_ms += 10 * minute_ms;
        }
    }

    #[test]
    fn failed_logins_concurrent_with_unlock_still_count() {
        let known = failures_at(&[(EU, 10_000), (EU, 10_001), (EU, 10_002)]);
        let cleared = FailureCount { cleared: known.0[&EU].reset().cleared, ..known.0[&EU] };
        let check = |count: FailureCount| LoginFailures::from_iter([(EU, count)]).check(10_003, &POLICY);
        assert_eq!(check(cleared), Ok(()));
        let with_new_failures = FailureCount { failed: cleared.failed + 3, ..cleared };
        assert!(check(with_new_failures).is_err(), "failures that the unlock had not seen still count");
    }

    #[test]
    fn failed_logins_with_future_timestamps_do_not_prolong_lockout() {
        let hour_ms = 3_600_000;
        let failures = failures_at(&[(EU, hour_ms), (EU, hour_ms), (EU, hour_ms), (EU, 10_000)]);
        assert_eq!(failures.check(10_000, &POLICY), Ok(()));
        assert_eq!(failures.0[&EU].uncleared(), 1);
    }

    proptest! {
        #[test]
        fn lockout_never_starts_below_failed_login_threshold(
            events in proptest::collection::vec((0u16..3, 0u64..400), 0..40),
        ) {
            let mut failures = LoginFailures::default();
            let mut now_ms = 1_000_000;
            let mut times = Vec::new();
            for (region, after_ms) in events {
                now_ms += after_ms;
                failures.fail(RegionId::new(region), now_ms, &POLICY);
                times.push(now_ms);
                let recent = times.iter().filter(|time| now_ms - **time <= 2 * POLICY.window_ms).count() as u64;
                prop_assert!(failures.check(now_ms, &POLICY).is_ok() || recent >= POLICY.threshold);
                prop_assert_eq!(failures.check(now_ms + POLICY.lock_ms, &POLICY), Ok(()));
            }
        }
    }
}
