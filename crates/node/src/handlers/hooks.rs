//! Functions that the API calls for every request: they must not block.

use crate::node::Node;
use model::TenantId;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The number of request ids that are drawn with one system call.
const IDS_AT_ONCE: usize = 32;

impl api::core::Hooks for Node {
    fn monotonic(&self) -> Duration {
        self.world.clock.monotonic()
    }

    fn request_id(&self) -> u128 {
        let mut ids = self.request_ids.lock();
        if ids.is_empty() {
            let mut drawn = [[0; 16]; IDS_AT_ONCE];
            self.world.entropy.fill(drawn.as_flattened_mut());
            ids.extend(drawn.map(u128::from_be_bytes));
        }
        ids.pop().expect("some were just drawn")
    }

    fn page_secret(&self) -> [u8; 32] {
        // The oldest session key is the same on every node.
        let control = self.control();
        control.keys.first().map_or([0; 32], |key| key.secret.derive("holdfast page token 1").as_bytes().to_owned())
    }

    fn observe(&self, method: &'static str, route: &str, status: u16, elapsed: Duration) {
        self.metrics.requests.with_label_values(&[method, route, status_name(status)]).inc();
        self.metrics.request_seconds.with_label_values(&[method, route]).observe(elapsed.as_secs_f64());
    }

    fn transferred(&self, tenant: TenantId, bytes: u64) {
        if let Some(quota) = self.control().quotas.get(&tenant) {
            self.usage.spend(self.world.clock.monotonic(), tenant, *quota, bytes);
        }
    }

    fn is_leaving(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }
}

/// Returns a status as a metric label. Constant strings avoid an allocation for each request.
const fn status_name(status: u16) -> &'static str {
    match status {
        200 => "200",
        201 => "201",
        202 => "202",
        204 => "204",
        400 => "400",
        401 => "401",
        403 => "403",
        404 => "404",
        409 => "409",
        412 => "412",
        422 => "422",
        428 => "428",
        429 => "429",
        500 => "500",
        503 => "503",
        _ if status < 400 => "other_ok",
        _ if status < 500 => "other_4xx",
        _ => "other_5xx",
    }
}
