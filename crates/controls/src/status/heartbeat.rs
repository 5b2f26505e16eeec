//! The heartbeat of the assessments. Only changes are stored, so it distinguishes a time without changes from one
//! without assessments.

use api::ApiResult;
use machine::control::platform::ASSESSMENTS;
use model::duration::MINUTE_MS;
use replica::Node;

pub(super) const KEY: &str = "0/heartbeat";
/// The longest time between two heartbeats. Each is an entry of the audit log.
pub(super) const INTERVAL_MS: u64 = 10 * MINUTE_MS;
/// The age of the last heartbeat from which the time since then counts as not assessed.
const TIMEOUT_MS: u64 = 15 * MINUTE_MS;

/// Returns the time of the last heartbeat, in Unix milliseconds.
pub(super) fn last_ms(node: &Node) -> ApiResult<Option<u64>> {
    Ok(node.json_record::<u64>(ASSESSMENTS, KEY)?.map(|(_, at_ms)| at_ms))
}

pub(super) const fn is_stale(last_ms: u64, now_ms: u64) -> bool {
    now_ms > last_ms.saturating_add(TIMEOUT_MS)
}
