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
pub struct QuotaUsage(Mutex<BTreeMap<TenantId, TokenBuckets>>);

/// A token bucket for requests and one for bytes. Each holds at most the quota of one second.
struct TokenBuckets {
    quota: Quota,
    refilled_at: Duration,
    /// Below zero while requests wait.
    requests: f64,
    /// Below zero if more was transferred than allowed: sizes are known only afterwards.
    bytes: f64,
}

/// The limit that a request would exceed, and the time until it is allowed.
#[derive(Debug, PartialEq)]
pub(super) struct QuotaExceededError {
    pub(super) limit: String,
    pub(super) retry_after: Duration,
}

impl TokenBuckets {
    fn full(now: Duration, quota: Quota) -> Self {
        let (requests, bytes) = rates_per_second(quota);
        Self { quota, refilled_at: now, requests, bytes }
    }

    /// Adds the tokens that have accrued since the last refill.
    fn refill(&mut self, now: Duration) {
        let seconds = now.saturating_sub(self.refilled_at).as_secs_f64();
        let (requests, bytes) = rates_per_second(self.quota);
        self.requests = (self.requests + seconds * requests).min(requests);
        self.bytes = (self.bytes + seconds * bytes).min(bytes);
        self.refilled_at = now;
    }
}

/// Returns the limits for a second, which are infinite if there are none.
fn rates_per_second(quota: Quota) -> (f64, f64) {
    let requests = quota.requests_per_second.map_or(f64::INFINITY, f64::from);
    (requests, quota.bytes_per_second.map_or(f64::INFINITY, |bytes| bytes as f64))
}

impl QuotaUsage {
    fn with_buckets<T>(
        &self,
        now: Duration,
        tenant: TenantId,
        quota: Quota,
        update: impl FnOnce(&mut TokenBuckets) -> T,
    ) -> T {
        let mut buckets_by_tenant = self.0.lock();
        let buckets = buckets_by_tenant.entry(tenant).or_insert_with(|| TokenBuckets::full(now, quota));
        if buckets.quota != quota {
            *buckets = TokenBuckets::full(now, quota);
        }
        buckets.refill(now);
        update(buckets)
    }

    /// Counts a request and returns how long it has to wait, or refuses it.
    pub(super) fn admit(&self, now: Duration, tenant: TenantId, quota: Quota) -> Result<Duration, QuotaExceededError> {
        self.with_buckets(now, tenant, quota, |buckets| {
            let (requests, bytes) = rates_per_second(quota);
            let exceeded = |limit, missing: f64, rate: f64| {
                Err(QuotaExceededError { limit, retry_after: Duration::from_secs_f64(missing / rate) })
            };
            let wait = Duration::from_secs_f64((1.0 - buckets.requests).max(0.0) / requests);
            if wait > WAIT_MAX {
                return exceeded(format!("{requests} requests a second"), 1.0 - buckets.requests, requests);
            }
            if buckets.bytes < 0.0 {
                return exceeded(format!("{bytes} bytes a second"), -buckets.bytes, bytes);
            }
            buckets.requests -= 1.0;
            Ok(wait)
        })
    }

    /// Counts a piece of a stream, or returns the time after which to ask again. Unlike [`QuotaUsage::spend_bytes`] it leaves no
    /// debt, for which the tenant's other requests would be refused, unless the piece exceeds the quota of a second.
    pub fn try_spend_stream_bytes(
        &self,
        now: Duration,
        tenant: TenantId,
        quota: Quota,
        bytes: u64,
    ) -> Result<(), Duration> {
        self.with_buckets(now, tenant, quota, |buckets| {
            let (_, rate) = rates_per_second(quota);
            let missing = rate.min(bytes as f64) - buckets.bytes;
            if missing > 0.0 {
                return Err(Duration::from_secs_f64(missing / rate).max(Duration::from_millis(1)));
            }
            buckets.bytes -= bytes as f64;
            Ok(())
        })
    }

    /// Counts the bytes of a request and its response.
    pub fn spend_bytes(&self, now: Duration, tenant: TenantId, quota: Quota, bytes: u64) {
        self.with_buckets(now, tenant, quota, |buckets| buckets.bytes -= bytes as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TENANT: TenantId = TenantId::new(1);

    fn millis(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn request_rate_is_limited_to_quota() {
        let usage = QuotaUsage::default();
        let quota = Quota { requests_per_second: Some(10), ..Quota::default() };
        let admitted_count = |from, to| (from..to).filter(|ms| usage.admit(millis(*ms), TENANT, quota).is_ok()).count();
        assert_eq!(admitted_count(0, 1_050), 25, "those of a second at once, one every 100 ms, and five that wait");
        assert_eq!(admitted_count(1_050, 11_050), 100);
        let error = usage.admit(millis(11_050), TENANT, quota).unwrap_err();
        assert!(error.retry_after <= millis(600) && error.limit == "10 requests a second", "{error:?}");
        let raised_quota = Quota { requests_per_second: Some(1_000), ..quota };
        assert_eq!(usage.admit(millis(11_050), TENANT, raised_quota), Ok(millis(0)), "a new quota counts at once");
    }

    #[test]
    fn request_waits_briefly_for_quota() {
        let usage = QuotaUsage::default();
        let quota = Quota { requests_per_second: Some(4), ..Quota::default() };
        let waits: Vec<_> = (0..9).map_while(|_| usage.admit(millis(0), TENANT, quota).ok()).collect();
        assert_eq!(waits, [0, 0, 0, 0, 250, 500].map(millis));
    }

    #[test]
    fn stream_waits_for_byte_quota_without_blocking_other_requests() {
        let usage = QuotaUsage::default();
        let quota = Quota { bytes_per_second: Some(1_000), ..Quota::default() };
        assert_eq!(usage.try_spend_stream_bytes(millis(0), TENANT, quota, 750), Ok(()));
        assert_eq!(usage.try_spend_stream_bytes(millis(0), TENANT, quota, 750), Err(millis(500)));
        assert_eq!(usage.try_spend_stream_bytes(millis(500), TENANT, quota, 750), Ok(()));
        assert_eq!(usage.admit(millis(500), TENANT, quota), Ok(millis(0)));
    }

    #[test]
    fn response_exceeding_byte_quota_blocks_requests_until_refill() {
        let usage = QuotaUsage::default();
        let quota = Quota { bytes_per_second: Some(1_000), ..Quota::default() };
        assert_eq!(usage.admit(millis(0), TENANT, quota), Ok(millis(0)));
        usage.spend_bytes(millis(0), TENANT, quota, 5_000);
        assert_eq!(usage.admit(millis(0), TENANT, quota).unwrap_err().retry_after, millis(4_000));
        assert!(usage.admit(millis(3_999), TENANT, quota).is_err());
        assert_eq!(usage.admit(millis(4_000), TENANT, quota), Ok(millis(0)));
    }
}
