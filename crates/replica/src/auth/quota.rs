//! Quotas: the limits on the requests of a tenant's users, and how much of them is used.
//!
//! Each node counts for itself, so that no request waits for another node to be counted.

use model::{Quota, TenantId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest time for which a request waits until its quota allows it. Refusing costs a node nearly as much as
/// serving, and a client that floods retries at once.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The usage of quotas by tenant. It has only tenants with a quota.
#[derive(Default)]
pub struct Usage(Mutex<BTreeMap<TenantId, Balance>>);

/// A token bucket for requests and one for bytes. Each holds at most the quota of one second.
struct Balance {
    quota: Quota,
    refilled_at: Duration,
    /// Below zero while requests wait.
    requests: f64,
    /// Below zero if more was transferred than allowed: sizes are known only afterwards.
    bytes: f64,
}

/// The limit that a request would exceed, and the time until it is allowed.
#[derive(Debug, PartialEq)]
pub(super) struct Exceeded {
    pub(super) limit: String,
    pub(super) retry_after: Duration,
}

impl Balance {
    fn full(now: Duration, quota: Quota) -> Self {
        let (requests, bytes) = rates(quota);
        Self { quota, refilled_at: now, requests, bytes }
    }

    /// Adds the tokens that have accrued since the last refill.
    fn refill(&mut self, now: Duration) {
        let seconds = now.saturating_sub(self.refilled_at).as_secs_f64();
        let (requests, bytes) = rates(self.quota);
        self.requests = (self.requests + seconds * requests).min(requests);
        self.bytes = (self.bytes + seconds * bytes).min(bytes);
        self.refilled_at = now;
    }
}

/// Returns the limits for a second, which are infinite if there are none.
fn rates(quota: Quota) -> (f64, f64) {
    let requests = quota.requests_per_second.map_or(f64::INFINITY, f64::from);
    (requests, quota.bytes_per_second.map_or(f64::INFINITY, |bytes| bytes as f64))
}

impl Usage {
    fn with<T>(&self, now: Duration, tenant: TenantId, quota: Quota, update: impl FnOnce(&mut Balance) -> T) -> T {
        let mut balances = self.0.lock();
        let balance = balances.entry(tenant).or_insert_with(|| Balance::full(now, quota));
        if balance.quota != quota {
            *balance = Balance::full(now, quota);
        }
        balance.refill(now);
        update(balance)
    }

    /// Counts a request and returns how long it has to wait, or refuses it.
    pub(super) fn admit(&self, now: Duration, tenant: TenantId, quota: Quota) -> Result<Duration, Exceeded> {
        self.with(now, tenant, quota, |balance| {
            let (requests, bytes) = rates(quota);
            let exceeded = |limit, missing: f64, rate: f64| {
                Err(Exceeded { limit, retry_after: Duration::from_secs_f64(missing / rate) })
            };
            let wait = Duration::from_secs_f64((1.0 - balance.requests).max(0.0) / requests);
            if wait > WAIT_MAX {
                return exceeded(format!("{requests} requests a second"), 1.0 - balance.requests, requests);
            }
            if balance.bytes < 0.0 {
                return exceeded(format!("{bytes} bytes a second"), -balance.bytes, bytes);
            }
            balance.requests -= 1.0;
            Ok(wait)
        })
    }

    /// Counts a piece of a stream, or returns the time after which to ask again. Unlike [`Usage::spend`] it leaves no
    /// debt, for which the tenant's other requests would be refused, unless the piece exceeds the quota of a second.
    pub fn stream(&self, now: Duration, tenant: TenantId, quota: Quota, bytes: u64) -> Result<(), Duration> {
        self.with(now, tenant, quota, |balance| {
            let (_, rate) = rates(quota);
            let missing = rate.min(bytes as f64) - balance.bytes;
            if missing > 0.0 {
                return Err(Duration::from_secs_f64(missing / rate).max(Duration::from_millis(1)));
            }
            balance.bytes -= bytes as f64;
            Ok(())
        })
    }

    /// Counts the bytes of a request and its response.
    pub fn spend(&self, now: Duration, tenant: TenantId, quota: Quota, bytes: u64) {
        self.with(now, tenant, quota, |balance| balance.bytes -= bytes as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TENANT: TenantId = TenantId::new(1);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn as_many_requests_pass_as_the_quota_allows() {
        let usage = Usage::default();
        let quota = Quota { requests_per_second: Some(10), ..Quota::default() };
        let passed = |from, to| (from..to).filter(|ms| usage.admit(at(*ms), TENANT, quota).is_ok()).count();
        assert_eq!(passed(0, 1_050), 25, "those of a second at once, one every 100 ms, and five that wait");
        assert_eq!(passed(1_050, 11_050), 100);
        let refused = usage.admit(at(11_050), TENANT, quota).unwrap_err();
        assert!(refused.retry_after <= at(600) && refused.limit == "10 requests a second", "{refused:?}");
        let other = Quota { requests_per_second: Some(1_000), ..quota };
        assert_eq!(usage.admit(at(11_050), TENANT, other), Ok(at(0)), "a new quota counts at once");
    }

    #[test]
    fn a_request_waits_for_its_quota_if_that_does_not_take_long() {
        let usage = Usage::default();
        let quota = Quota { requests_per_second: Some(4), ..Quota::default() };
        let waits: Vec<_> = (0..9).map_while(|_| usage.admit(at(0), TENANT, quota).ok()).collect();
        assert_eq!(waits, [0, 0, 0, 0, 250, 500].map(at));
    }

    #[test]
    fn a_stream_waits_for_its_bytes_and_keeps_no_request_out() {
        let usage = Usage::default();
        let quota = Quota { bytes_per_second: Some(1_000), ..Quota::default() };
        assert_eq!(usage.stream(at(0), TENANT, quota, 750), Ok(()));
        assert_eq!(usage.stream(at(0), TENANT, quota, 750), Err(at(500)));
        assert_eq!(usage.stream(at(500), TENANT, quota, 750), Ok(()));
        assert_eq!(usage.admit(at(500), TENANT, quota), Ok(at(0)));
    }

    #[test]
    fn large_answers_are_paid_for_afterwards() {
        let usage = Usage::default();
        let quota = Quota { bytes_per_second: Some(1_000), ..Quota::default() };
        assert_eq!(usage.admit(at(0), TENANT, quota), Ok(at(0)));
        usage.spend(at(0), TENANT, quota, 5_000);
        assert_eq!(usage.admit(at(0), TENANT, quota).unwrap_err().retry_after, at(4_000));
        assert!(usage.admit(at(3_999), TENANT, quota).is_err());
        assert_eq!(usage.admit(at(4_000), TENANT, quota), Ok(at(0)));
    }
}
