//! Converts between rows and the types of the API. The keys and the layout of a version are never shown.

use crate::objects::{Bucket, Listed};
use crate::row::{Lock, Retention, Version};
use crate::types::{BucketRetention, BucketRule, BucketView, RecordingLock, RecordingRetention, RecordingView};
use model::bucket::{DefaultRetention, LifecycleRule};
use replica::Node;

/// The name of the media type among the headers of a version.
pub(super) const CONTENT_TYPE: &str = "content-type";

pub(super) fn bucket(bucket: &Bucket) -> BucketView {
    let settings = bucket.settings;
    let retention = |one: DefaultRetention| BucketRetention { mode: one.mode.into(), days: one.days };
    BucketView {
        name: bucket.name.clone(),
        created_ms: settings.created_ms,
        versioning: settings.versioning.into(),
        object_lock: settings.has_lock,
        default_retention: settings.default_retention.map(retention),
        remote_copies: settings.remote_copies,
        longest_lock_days: bucket.limits.longest_lock_days,
        move_out_days: bucket.limits.move_out_days,
        lifecycle: bucket.limits.lifecycle.iter().cloned().map(BucketRule::from).collect(),
    }
}

pub(super) fn recording(node: &Node, Listed { version, is_latest, is_replaced }: &Listed) -> RecordingView {
    let content = version.content();
    let retention = |one: Retention| RecordingRetention { mode: one.mode.into(), until_ms: one.until_ms };
    RecordingView {
        id: version.id.to_string(),
        version_id: version.version_id(),
        name: version.name.clone(),
        size: size(version),
        etag: content.map(|content| content.etag.clone()),
        content_type: content_type(version).map(str::to_owned),
        metadata: content.map(|content| content.metadata.user.clone()).unwrap_or_default(),
        tags: content.map(|content| content.metadata.tags()).unwrap_or_default(),
        lock: RecordingLock { retention: version.lock.retention.map(retention), hold: version.lock.is_held },
        region: node.region_name(version.region),
        created_ms: version.created_ms,
        marker: content.is_none(),
        latest: *is_latest,
        replaced: *is_replaced,
    }
}

pub(super) fn size(version: &Version) -> u64 {
    version.content().map_or(0, |content| content.size)
}

pub(super) fn content_type(version: &Version) -> Option<&str> {
    version.content()?.metadata.headers.get(CONTENT_TYPE).map(String::as_str)
}

pub(super) fn default_retention(given: BucketRetention) -> DefaultRetention {
    DefaultRetention { mode: given.mode.into(), days: given.days, is_in_years: false }
}

pub(super) fn retention(given: RecordingRetention) -> Retention {
    Retention { mode: given.mode.into(), until_ms: given.until_ms }
}

pub(super) fn lock(given: RecordingLock) -> Lock {
    Lock { retention: given.retention.map(retention), is_held: given.hold }
}

impl From<LifecycleRule> for BucketRule {
    fn from(rule: LifecycleRule) -> Self {
        let LifecycleRule { id, prefix, is_enabled, expire_days, noncurrent_days, abort_days, purges_markers } = rule;
        Self {
            id,
            prefix,
            disabled: !is_enabled,
            expire_days,
            noncurrent_days,
            abort_days,
            purge_markers: purges_markers,
        }
    }
}

pub(super) fn rule(given: BucketRule) -> LifecycleRule {
    let BucketRule { id, prefix, disabled, expire_days, noncurrent_days, abort_days, purge_markers: purges_markers } =
        given;
    LifecycleRule { id, prefix, is_enabled: !disabled, expire_days, noncurrent_days, abort_days, purges_markers }
}
