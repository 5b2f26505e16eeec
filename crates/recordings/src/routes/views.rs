//! Converts between rows and the types of the API. The keys and the layout of a version are never shown.

use crate::objects::{Bucket, ListedVersion};
use crate::row::{Lock, Retention, Version};
use crate::types::{BucketRetention, BucketRule, BucketView, RecordingLock, RecordingRetention, RecordingView};
use model::bucket::{DefaultRetention, LifecycleRule};
use replica::Node;

/// The name of the media type among the headers of a version.
pub(super) const CONTENT_TYPE: &str = "content-type";

pub(super) fn bucket_view(bucket: &Bucket) -> BucketView {
    let settings = bucket.settings;
    let retention_view = |stored: DefaultRetention| BucketRetention { mode: stored.mode.into(), days: stored.days };
    BucketView {
        name: bucket.name.clone(),
        created_ms: settings.created_ms,
        versioning: settings.versioning.into(),
        object_lock: settings.has_lock,
        default_retention: settings.default_retention.map(retention_view),
        remote_copies: settings.remote_copies,
        longest_lock_days: bucket.limits.longest_lock_days,
        move_out_days: bucket.limits.move_out_days,
        lifecycle: bucket.limits.lifecycle.iter().cloned().map(BucketRule::from).collect(),
    }
}

pub(super) fn recording_view(
    node: &Node,
    ListedVersion { version, is_latest, is_replaced }: &ListedVersion,
) -> RecordingView {
    let content = version.content();
    let retention_view = |stored: Retention| RecordingRetention { mode: stored.mode.into(), until_ms: stored.until_ms };
    RecordingView {
        id: version.id.to_string(),
        version_id: version.version_id(),
        name: version.name.clone(),
        size: size(version),
        etag: content.map(|content| content.etag.clone()),
        content_type: content_type(version).map(str::to_owned),
        metadata: content.map(|content| content.metadata.user.clone()).unwrap_or_default(),
        tags: content.map(|content| content.metadata.tags()).unwrap_or_default(),
        lock: RecordingLock { retention: version.lock.retention.map(retention_view), hold: version.lock.is_held },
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

pub(super) fn to_default_retention(view: BucketRetention) -> DefaultRetention {
    DefaultRetention { mode: view.mode.into(), days: view.days, is_in_years: false }
}

pub(super) fn to_retention(view: RecordingRetention) -> Retention {
    Retention { mode: view.mode.into(), until_ms: view.until_ms }
}

pub(super) fn to_lock(view: RecordingLock) -> Lock {
    Lock { retention: view.retention.map(to_retention), is_held: view.hold }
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

pub(super) fn to_lifecycle_rule(view: BucketRule) -> LifecycleRule {
    let BucketRule { id, prefix, disabled, expire_days, noncurrent_days, abort_days, purge_markers: purges_markers } =
        view;
    LifecycleRule { id, prefix, is_enabled: !disabled, expire_days, noncurrent_days, abort_days, purges_markers }
}
