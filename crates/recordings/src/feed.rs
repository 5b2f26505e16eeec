//! The feed of a bucket: its uploads, deletions, purges and erasures, read from this region's change log.
//!
//! The log keeps what an erasure has removed for another day, so a recording is described as it is now.

use crate::Recordings;
use crate::error::{Error, Result};
use crate::objects::Bucket;
use crate::row::{Row, Version, VersionBody};
use crate::rows::BucketRows;
use crate::types::{RecordingChange, RecordingChangeKind as Kind, RecordingChangeList};
use api::Problem;
use api::types::Requester;
use blobs::Id;
use identity::Action;
use machine::compat::since;
use machine::control::erasure::ErasureScope;
use model::Tenant;
use replica::control::UPGRADE_REQUIRED;
use replica::release::ReleaseGate;
use replication::stamp::SKEW_MS_MAX;
use replication::{ChangeHeader, Op, OpKind};
use std::sync::Arc;
use std::time::Duration;
use store::records::{FeedPage, Records};
use store::types::ReadResponse;

/// Serves the consumers of buckets' feeds.
pub struct BucketFeed {
    pub recordings: Arc<Recordings>,
    pub records: Arc<Records>,
}

/// A change that the feed reports.
#[derive(Debug, PartialEq)]
struct FeedEvent {
    kind: Kind,
    id: Id,
    /// The version that an upload or a deletion has added.
    added: Option<Version>,
}

impl BucketFeed {
    /// Returns the changes after a position. Without one it returns none, and the position for those to come.
    pub async fn follow(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        token: Option<&str>,
        (wait, limit): (Duration, usize),
    ) -> Result<ReadResponse<RecordingChangeList>> {
        let recordings = &*self.recordings;
        let node = &*self.recordings.node;
        if node.control().feature_version < since::BUCKET_FEEDS {
            return Err(Problem::conflict(UPGRADE_REQUIRED).into());
        }
        let target = node
            .authorize_table_with(Tenant::bucket, requester, Action::RecordRead, &bucket.tenant.name, &bucket.name)
            .await?;
        let includes_rewrites = node.home_group().machine.has_defect(crate::defects::REWRITE_ANNOUNCED);
        let select = |header: &ChangeHeader, ops: &[&Op]| {
            Some((
                header.clone(),
                event_from_ops(ops).filter(|_| includes_rewrites || !ops.iter().any(|op| Row::is_rewrite(op)))?,
            ))
        };
        let ReadResponse { value: FeedPage { changes: events, restrictions, has_more: more }, token } =
            self.records.poll_change_log((requester, &target), token, (wait, limit), select).await?;
        let gate = ReleaseGate::open(node, requester);
        let bucket = recordings.reauthorize(requester, bucket).await?;
        if bucket.id != target.table.id {
            return Err(Error::NoSuchBucket);
        }
        let rows = recordings.bucket_rows(&bucket, Action::RecordRead)?;
        let stored = rows.get_all(&Vec::from_iter(events.iter().map(|(_, event)| event.id))).await?;
        let views = events
            .into_iter()
            .zip(stored)
            .map(|((header, event), current)| event_view(&rows, &header, event, current.map(|stored| stored.row)));
        let mut changes: Vec<RecordingChange> = views.flatten().collect();
        for (at_ms, id) in restrictions.into_iter().filter_map(|(at_ms, key)| Some((at_ms, Id::parse(&key)?))) {
            if let Some(Row::Version(version)) = rows.get(id).await?.map(|stored| stored.row) {
                changes.push(restriction_view(&rows, at_ms, version));
            }
        }
        if !changes.is_empty() {
            // As for a list, the entry has ids only.
            let change_ids: Vec<String> =
                changes.iter().map(|change| format!("{}@{}", change.version, change.id)).collect();
            let mut draft = recordings.audit_draft(requester, audit::Action::RecordingList, &rows, "*");
            draft.values = Some((None, serde_json::to_string(&change_ids).ok()));
            node.write_audit(bucket.tenant.id, draft).await?;
        }
        gate.confirm().await?;
        Ok(ReadResponse { value: RecordingChangeList { changes, more }, token })
    }
}

/// Returns what a write of rows has done to a version. A write concerns at most one.
fn event_from_ops(ops: &[&Op]) -> Option<FeedEvent> {
    ops.iter().find_map(|op| {
        let id = Id::parse(&op.key)?;
        let is_deletion = |op: &Op| matches!(op.kind, OpKind::Delete { .. });
        let is_purge = || ops.iter().any(|other| is_deletion(other) && other.key == Row::subject_key(id, 0));
        let (kind, added) = match Row::from_op(op) {
            Some(Row::Version(version)) if version.content().is_some() => (Kind::Upload, Some(version)),
            Some(Row::Version(version)) => (Kind::Deletion, Some(version)),
            Some(Row::Erasing(version, _)) if version.body != VersionBody::Deletion => (Kind::Erasure, None),
            Some(Row::Discarded(_)) if is_purge() => (Kind::Purge, None),
            None if is_deletion(op) && is_purge() => (Kind::Purge, None),
            _ => return None,
        };
        Some(FeedEvent { kind, id, added })
    })
}

/// Describes an event, given its version's current row. Returns `None` for the upload of a restricted version.
fn event_view(
    rows: &BucketRows<'_>,
    header: &ChangeHeader,
    event: FeedEvent,
    current: Option<Row>,
) -> Option<RecordingChange> {
    let FeedEvent { kind, id, added } = event;
    let changed_ms = header.hlc.wall_ms();
    let (name, visible_version) = match (added, current) {
        (None, _) | (_, Some(Row::Erasing(..))) => (None, None),
        (Some(added), _) if rows.is_restricted(&added) => return None,
        (Some(added), Some(Row::Version(current))) => (Some(added.name), Some(current)),
        (Some(added), _) => (Some(added.name).filter(|_| !has_erasure_since(rows, changed_ms)), None),
    };
    Some(RecordingChange {
        id: format!("{}-{}", header.origin, header.sequence),
        name,
        region: rows.node.region_name(header.origin.region),
        ..new_change(rows, (kind, id, changed_ms), visible_version)
    })
}

/// Describes the beginning or the end of a version's restriction. After the end, a consumer may need the upload.
fn restriction_view(rows: &BucketRows<'_>, at_ms: u64, version: Version) -> RecordingChange {
    match rows.is_restricted(&version) {
        true => new_change(rows, (Kind::Restriction, version.id, at_ms), None),
        false => new_change(rows, (Kind::Release, version.id, at_ms), Some(version)),
    }
}

fn new_change(
    rows: &BucketRows<'_>,
    (kind, id, changed_ms): (Kind, Id, u64),
    visible_version: Option<Version>,
) -> RecordingChange {
    let content = visible_version.as_ref().and_then(Version::content);
    RecordingChange {
        id: format!("{id}-{changed_ms}"),
        kind,
        version: id.to_string(),
        size: content.map(|content| content.size),
        content_type: content.and_then(|content| content.metadata.headers.get("content-type").cloned()),
        metadata: content.map(|content| content.metadata.user.clone()),
        name: visible_version.map(|version| version.name),
        region: rows.node.region.name.clone(),
        changed_ms,
    }
}

/// Returns whether anything in the bucket was erased after a time. An erasure need not know the ids of all purged
/// versions and markers that had its name.
fn has_erasure_since(rows: &BucketRows<'_>, since_ms: u64) -> bool {
    rows.node.control().erasures.values().any(|erasure| {
        let affects_bucket =
            matches!(&erasure.subject, ErasureScope::Records(keys_by_table) if keys_by_table.contains_key(&rows.table));
        erasure.tenant == rows.tenant.id && affects_bucket && erasure.at_ms + SKEW_MS_MAX >= since_ms
    })
}
