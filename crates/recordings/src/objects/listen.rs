//! Finds a version, and sends its bytes. [`Recordings::listen`] is the only way to plaintext, and commits the listen
//! to the audit log before it returns a byte.

use super::buckets::Bucket;
use crate::error::{Error, Result};
use crate::metadata::check_name;
use crate::row::{Blob, Layout, NULL_VERSION_ID, Row, RowKind, UploadedPart, Version, VersionBody};
use crate::rows::{BucketRows, StoredRow};
use crate::{Recordings, defects, keys};
use api::Problem;
use api::types::Requester;
use blobs::{BlobName, Id};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use identity::Action;
use machine::control::instructions::UNCLASSIFIED;
use machine::draft::AuditDraft;
use replica::ledger::DeliveryAmount;
use serde_json::json;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which a download checks that its session still has the right to it.
const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(5);
/// The length up to which a range of one blob needs no pin, because it is read before the response begins.
const UNPINNED_BYTES_MAX: u64 = 256 << 10;
/// The number of rows of parts in one read.
const BATCH_PARTS_MAX: usize = 256;

/// Verified plaintext. After an error the response must be cut off, so that no client mistakes it for complete.
pub type Download = BoxStream<'static, Result<Bytes>>;

/// Returns the version of a name that has this S3 version id, or the newest version if no id is given. The result may
/// be a delete marker, or a version that was replaced.
pub(crate) async fn resolve_version(
    rows: &BucketRows<'_>,
    name: &str,
    version: Option<&str>,
) -> Result<Option<Version>> {
    check_name(name)?;
    let version_with_name = |stored: StoredRow| match stored.row {
        Row::Version(version) if version.name == name => Some(version),
        _ => None,
    };
    match version {
        None => Ok(rows.first(&RowKind::Version.name_span(name)).await?.and_then(version_with_name)),
        Some(NULL_VERSION_ID) => {
            let mut scan = rows.scan(RowKind::Version.name_span(name));
            while let Some(stored) = scan.next().await? {
                if let Some(null_version) = version_with_name(stored).filter(|version| version.is_null) {
                    return Ok(Some(null_version));
                }
            }
            Ok(None)
        }
        Some(id) => {
            let id = Id::parse(id).ok_or_else(|| Error::Invalid("a version id needs 32 hexadecimal digits".into()))?;
            Ok(rows.get(id).await?.and_then(version_with_name))
        }
    }
}

/// Returns a resolved version if it has content.
pub(super) fn require_content(resolved: Option<Version>, is_by_id: bool) -> Result<Version> {
    match resolved.filter(|version| version.body != VersionBody::Deletion) {
        Some(version) if version.content().is_some() => Ok(version),
        Some(marker) if is_by_id => Err(Error::DeleteMarker(marker.version_id())),
        None if is_by_id => Err(Error::NoSuchVersion),
        marker => Err(Error::NoSuchKey { marker: marker.as_ref().map(Version::version_id) }),
    }
}

impl Recordings {
    /// Returns a version that has content, by its id or else the current one. It audits only a failure: the caller goes
    /// on with [`Recordings::audit_view`] or [`Recordings::listen`] before it shows anything.
    pub async fn find_version(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        name: &str,
        version: Option<&str>,
    ) -> Result<Version> {
        let rows = self.bucket_rows(bucket, Action::RecordRead)?;
        let result = require_content(resolve_version(&rows, name, version).await?, version.is_some());
        match &result {
            Ok(version) if rows.is_restricted(version) => {
                return Err(rows.deny_restricted(requester, version.id).await);
            }
            Ok(_) => {}
            Err(_) => {
                let draft = self.audit_draft(requester, audit::Action::RecordingView, &rows, "*");
                self.node
                    .write_audit(bucket.tenant.id, AuditDraft { refused: Some("not found".into()), ..draft })
                    .await?;
            }
        }
        result
    }

    /// Audits that the metadata of a version is shown.
    pub async fn audit_view(&self, requester: &Requester, bucket: &Bucket, version: &Version) -> Result<()> {
        let rows = self.bucket_rows(bucket, Action::RecordRead)?;
        let draft = self.audit_draft(requester, audit::Action::RecordingView, &rows, &version.id.to_string());
        Ok(self.node.write_audit(bucket.tenant.id, draft).await?)
    }

    /// Returns some of the parts of a version, for their checksums.
    pub async fn load_part_rows(&self, bucket: &Bucket, ids: &[Id]) -> Result<Vec<UploadedPart>> {
        self.bucket_rows(bucket, Action::RecordRead)?.get_all(ids).await?.into_iter().map(expect_part).collect()
    }

    /// Audits a listen to a range of a version, and returns its bytes. `via` names the channel through which the bytes
    /// leave, such as `s3`, `link`, `copy` or `api`. If the first chunk cannot be read, the call fails before a
    /// response begins.
    pub async fn listen(
        self: &Arc<Self>,
        requester: &Requester,
        bucket: &Bucket,
        version: &Version,
        range: Range<u64>,
        via: &'static str,
    ) -> Result<Download> {
        let rows = self.bucket_rows(bucket, Action::RecordRead)?;
        Box::pin(self.authorize_delivery(
            requester,
            bucket,
            version,
            range.end.saturating_sub(range.start),
            via == "copy",
        ))
        .await?;
        let values = json!({"recording": {"name": version.name, "from": range.start, "to": range.end, "via": via}});
        let mut draft = self.audit_draft(requester, audit::Action::RecordingListen, &rows, &version.id.to_string());
        draft.values = Some((None, Some(values.to_string())));
        let is_skipped = range.start > 0 && self.node.home_group().machine.has_defect(defects::LISTEN_UNRECORDED);
        let audit_write =
            async { if is_skipped { Ok(()) } else { self.node.write_audit(bucket.tenant.id, draft).await } };
        let download_start = Box::pin(async {
            let mut download = self.download(requester, bucket, version, range.clone()).await?;
            let first = download.try_next().await?;
            Ok::<_, Error>((first, download))
        });
        let (audit_write, download_start) = futures::join!(audit_write, download_start);
        audit_write?;
        let (first, download) = download_start?;
        Ok(stream::iter(first.map(Ok)).chain(download).boxed())
    }

    /// Applies the categories of a version and its sources, and charges the bytes to the recipient or the budget.
    async fn authorize_delivery(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        version: &Version,
        bytes: u64,
        is_copy: bool,
    ) -> Result<()> {
        let node = &self.node;
        let control = self.node.control();
        let tenant = &*bucket.tenant;
        let category = |id| control.category(tenant.id, id, model::bucket::FIELD);
        let inherited = version.lineage(bucket.id).map(|(id, _)| category(id)).filter(|name| *name != UNCLASSIFIED);
        let categories = Vec::from_iter(BTreeSet::from_iter(inherited.chain([category(bucket.id)])));
        if categories.len() > 1 {
            let session_account = control.account(requester.session.user());
            if !session_account.is_some_and(|account| {
                control.may_use_categories(account, bucket.id, &categories, node.world.clock.wall_ms())
            }) {
                let detail = format!(
                    "this is a copy with the categories {}, which your purpose may not use",
                    categories.join(", ")
                );
                let resource = self.bucket_rows(bucket, Action::RecordRead)?.audit_resource(&version.id.to_string());
                return Err(node
                    .deny(requester, resource, "not-instructed", Problem::NotInstructed { detail })
                    .await
                    .into());
            }
            node.check_recording_export(requester, tenant, &categories).await?;
        }
        match tenant.tables.iter().find(|table| table.id == bucket.id && !is_copy) {
            Some(_) if node.recipient(requester).is_some() => {
                let categories = categories.into_iter().map(str::to_owned).collect();
                let amount = DeliveryAmount { categories, records: 1, bytes, ..DeliveryAmount::default() };
                Ok(node.audit_recording_export(requester, tenant, &bucket.name, amount).await?)
            }
            Some(table) => Ok(node.spend_budget(requester, (tenant, table), &Default::default(), 1).await?),
            None => Ok(()),
        }
    }

    /// Pins the files and reads the rows of all parts first, so that the download survives a purge of its version.
    /// It ends as soon as this node knows of a restriction or an erasure.
    async fn download(
        self: &Arc<Self>,
        requester: &Requester,
        bucket: &Bucket,
        version: &Version,
        range: Range<u64>,
    ) -> Result<Download> {
        let rows = self.bucket_rows(bucket, Action::RecordRead)?;
        let mut ranges = blob_ranges(version, &range);
        let names: Vec<BlobName> = ranges.iter().map(|blob_range| rows.blob_name(blob_range.id)).collect();
        let is_long = names.len() > 1 || range.end.saturating_sub(range.start) > UNPINNED_BYTES_MAX;
        let pin = is_long.then(|| self.copies.pin(names));
        if !version.parts().is_empty() {
            for batch in ranges.chunks_mut(BATCH_PARTS_MAX) {
                let ids: Vec<Id> = batch.iter().map(|blob_range| blob_range.id).collect();
                let part_rows = rows.get_all(&ids).await?;
                for (blob_range, stored) in batch.iter_mut().zip(part_rows) {
                    blob_range.blob = Some(expect_part(stored)?.blob);
                }
            }
        }
        let context = Arc::new((Arc::clone(self), requester.clone(), bucket.clone(), version.clone(), pin));
        let open_context = Arc::clone(&context);
        let clock = Arc::clone(&self.node.world.clock);
        let open = move |blob_range: BlobRange| {
            let open_context = Arc::clone(&open_context);
            async move { open_context.0.open_range(&open_context.2, blob_range).await }
        };
        let mut authorized_at = clock.monotonic();
        let mut last_control_version = None;
        let recheck = move |bytes: Bytes| {
            let is_due = clock.monotonic() >= authorized_at + REAUTHORIZE_INTERVAL;
            if is_due {
                authorized_at = clock.monotonic();
            }
            let control_version = context.0.node.control().version;
            let context = Arc::clone(&context);
            let has_changed = last_control_version.replace(control_version) != Some(control_version);
            async move {
                let (recordings, requester, bucket, version, _) = &*context;
                if is_due {
                    Box::pin(recordings.reauthorize(requester, bucket)).await?;
                }
                if has_changed {
                    recordings
                        .bucket_rows(bucket, Action::RecordRead)?
                        .check_still_readable(requester, version)
                        .await?;
                }
                Ok(bytes)
            }
        };
        Ok(stream::iter(ranges).then(open).try_flatten().and_then(recheck).boxed())
    }

    async fn open_range(&self, bucket: &Bucket, BlobRange { id, blob, range }: BlobRange) -> Result<Download> {
        let rows = self.bucket_rows(bucket, Action::RecordRead)?;
        let blob = blob.expect("the rows of parts are read first");
        let key = keys::load_blob_key(&rows, id, &blob).await?;
        Ok(self.copies.read(rows.blob_name(id), &blob, &key, range))
    }
}

fn expect_part(stored: Option<StoredRow>) -> Result<UploadedPart> {
    match stored {
        Some(StoredRow { row: Row::Part(part), .. }) => Ok(part),
        _ => Err(Error::unavailable("the recording was deleted while it was read, or has not arrived in this region")),
    }
}

/// A range of one blob. The description of a part is in its own row.
struct BlobRange {
    id: Id,
    blob: Option<Blob>,
    range: Range<u64>,
}

/// Returns the pieces that make up a range of a version. None is empty.
fn blob_ranges(version: &Version, range: &Range<u64>) -> Vec<BlobRange> {
    let blobs: Vec<(Id, u64, Option<Blob>)> = match version.content().map(|content| &content.layout) {
        Some(Layout::Whole(blob)) => vec![(version.id, blob.size, Some(blob.clone()))],
        _ => version.parts().iter().map(|part| (part.id, part.size, None)).collect(),
    };
    let mut start = 0;
    let to_blob_range = |(id, size, blob)| {
        let offset_in_blob = |offset: u64| offset.saturating_sub(start).min(size);
        let range = offset_in_blob(range.start)..offset_in_blob(range.end);
        start += size;
        (!range.is_empty()).then_some(BlobRange { id, blob, range })
    };
    blobs.into_iter().filter_map(to_blob_range).collect()
}

/// Waits until a tenant's quota of bytes per second allows `bytes` more, and charges them to it.
pub async fn throttle(node: &replica::Node, tenant: model::TenantId, bytes: usize) {
    while let Some(quota) = node.control().quotas.get(&tenant).copied()
        && let Err(wait) =
            node.auth.quota_usage.try_spend_stream_bytes(node.world.clock.monotonic(), tenant, quota, bytes as u64)
    {
        tokio::time::sleep(wait).await;
    }
}
