//! Finds a version, and sends its bytes. [`Recordings::listen`] is the only way to plaintext, and commits the listen
//! to the audit log before it returns a byte.

use super::buckets::Bucket;
use crate::error::{Error, Result};
use crate::metadata::check_name;
use crate::row::{Blob, Body, Kind, Layout, NULL, Part, Row, Version};
use crate::rows::{Rows, Stored};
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
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);
/// The length up to which a range of one blob needs no pin, because it is read before the response begins.
const UNPINNED_BYTES_MAX: u64 = 256 << 10;
/// The number of rows of parts in one read.
const PARTS_AT_ONCE: usize = 256;

/// Verified plaintext. After an error the response must be cut off, so that no client mistakes it for complete.
pub type Download = BoxStream<'static, Result<Bytes>>;

/// Returns a version of a name by its id in S3, or without one the newest. It may be a marker, or a replaced one.
pub(crate) async fn resolve(rows: &Rows<'_>, name: &str, version: Option<&str>) -> Result<Option<Version>> {
    check_name(name)?;
    let of_name = |stored: Stored| match stored.row {
        Row::Version(version) if version.name == name => Some(version),
        _ => None,
    };
    match version {
        None => Ok(rows.first(&Kind::Version.named(name)).await?.and_then(of_name)),
        Some(NULL) => {
            let mut scan = rows.scan(Kind::Version.named(name));
            while let Some(stored) = scan.next().await? {
                if let Some(found) = of_name(stored).filter(|version| version.is_null) {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        }
        Some(id) => {
            let id = Id::parse(id).ok_or_else(|| Error::Invalid("a version id needs 32 hexadecimal digits".into()))?;
            Ok(rows.get(id).await?.and_then(of_name))
        }
    }
}

/// Returns a resolved version if it has content.
pub(super) fn with_content(found: Option<Version>, is_by_id: bool) -> Result<Version> {
    match found.filter(|version| version.body != Body::Deletion) {
        Some(version) if version.content().is_some() => Ok(version),
        Some(marker) if is_by_id => Err(Error::DeleteMarker(marker.version_id())),
        None if is_by_id => Err(Error::NoSuchVersion),
        marker => Err(Error::NoSuchKey { marker: marker.as_ref().map(Version::version_id) }),
    }
}

impl Recordings {
    /// Returns a version that has content, by its id or else the current one. It audits only a failure: the caller goes
    /// on with [`Recordings::viewed`] or [`Recordings::listen`] before it shows anything.
    pub async fn find(&self, who: &Requester, bucket: &Bucket, name: &str, version: Option<&str>) -> Result<Version> {
        let rows = self.rows(bucket, Action::RecordRead)?;
        let found = with_content(resolve(&rows, name, version).await?, version.is_some());
        match &found {
            Ok(version) if rows.restricts(version) => return Err(rows.refusal(who, version.id).await),
            Ok(_) => {}
            Err(_) => {
                let draft = self.draft(who, audit::Action::RecordingView, &rows, "*");
                self.node
                    .write_audit(bucket.tenant.id, AuditDraft { refused: Some("not found".into()), ..draft })
                    .await?;
            }
        }
        found
    }

    /// Audits that the metadata of a version is shown.
    pub async fn viewed(&self, who: &Requester, bucket: &Bucket, version: &Version) -> Result<()> {
        let rows = self.rows(bucket, Action::RecordRead)?;
        let draft = self.draft(who, audit::Action::RecordingView, &rows, &version.id.to_string());
        Ok(self.node.write_audit(bucket.tenant.id, draft).await?)
    }

    /// Returns some of the parts of a version, for their checksums.
    pub async fn part_rows(&self, bucket: &Bucket, ids: &[Id]) -> Result<Vec<Part>> {
        self.rows(bucket, Action::RecordRead)?.get_all(ids).await?.into_iter().map(part).collect()
    }

    /// Audits a listen to a range of a version, and returns its bytes. `via` is the way by which they leave: `s3`,
    /// `link`, `copy` or `api`. It fails without a response if the first of them cannot be read.
    pub async fn listen(
        self: &Arc<Self>,
        who: &Requester,
        bucket: &Bucket,
        version: &Version,
        range: Range<u64>,
        via: &'static str,
    ) -> Result<Download> {
        let rows = self.rows(bucket, Action::RecordRead)?;
        Box::pin(self.release(who, bucket, version, range.end.saturating_sub(range.start), via == "copy")).await?;
        let values = json!({"recording": {"name": version.name, "from": range.start, "to": range.end, "via": via}});
        let mut draft = self.draft(who, audit::Action::RecordingListen, &rows, &version.id.to_string());
        draft.values = Some((None, Some(values.to_string())));
        let is_skipped = range.start > 0 && self.node.home_group().machine.has_defect(defects::LISTEN_UNRECORDED);
        let recorded = async { if is_skipped { Ok(()) } else { self.node.write_audit(bucket.tenant.id, draft).await } };
        let begun = Box::pin(async {
            let mut download = self.download(who, bucket, version, range.clone()).await?;
            let first = download.try_next().await?;
            Ok::<_, Error>((first, download))
        });
        let (recorded, begun) = futures::join!(recorded, begun);
        recorded?;
        let (first, download) = begun?;
        Ok(stream::iter(first.map(Ok)).chain(download).boxed())
    }

    /// Applies the categories of a version and its sources, and charges the bytes to the recipient or the budget.
    async fn release(
        &self,
        who: &Requester,
        bucket: &Bucket,
        version: &Version,
        bytes: u64,
        is_copy: bool,
    ) -> Result<()> {
        let node = &self.node;
        let control = self.node.control();
        let tenant = &*bucket.tenant;
        let category = |id| control.category(tenant.id, id, model::bucket::FIELD);
        let inherited = version.lineage(bucket.id).map(|(id, _)| category(id)).filter(|one| *one != UNCLASSIFIED);
        let categories = Vec::from_iter(BTreeSet::from_iter(inherited.chain([category(bucket.id)])));
        if categories.len() > 1 {
            let stored = control.account(who.session.user());
            if !stored.is_some_and(|account| {
                control.may_use_categories(account, bucket.id, &categories, node.world.clock.wall_ms())
            }) {
                let detail = format!(
                    "this is a copy with the categories {}, which your purpose may not use",
                    categories.join(", ")
                );
                let resource = self.rows(bucket, Action::RecordRead)?.resource(&version.id.to_string());
                return Err(node.deny(who, resource, "not-instructed", Problem::NotInstructed { detail }).await.into());
            }
            node.check_recording_export(who, tenant, &categories).await?;
        }
        match tenant.tables.iter().find(|table| table.id == bucket.id && !is_copy) {
            Some(_) if node.recipient(who).is_some() => {
                let categories = categories.into_iter().map(str::to_owned).collect();
                let amount = DeliveryAmount { categories, records: 1, bytes, ..DeliveryAmount::default() };
                Ok(node.audit_recording_export(who, tenant, &bucket.name, amount).await?)
            }
            Some(table) => Ok(node.spend_budget(who, (tenant, table), &Default::default(), 1).await?),
            None => Ok(()),
        }
    }

    /// Pins the files and reads the rows of all parts first, so that the download survives a purge of its version.
    /// It ends as soon as this node knows of a restriction or an erasure.
    async fn download(
        self: &Arc<Self>,
        who: &Requester,
        bucket: &Bucket,
        version: &Version,
        range: Range<u64>,
    ) -> Result<Download> {
        let rows = self.rows(bucket, Action::RecordRead)?;
        let mut pieces = pieces(version, &range);
        let names: Vec<BlobName> = pieces.iter().map(|piece| rows.blob_name(piece.id)).collect();
        let is_long = names.len() > 1 || range.end.saturating_sub(range.start) > UNPINNED_BYTES_MAX;
        let pin = is_long.then(|| self.copies.pin(names));
        if !version.parts().is_empty() {
            for some in pieces.chunks_mut(PARTS_AT_ONCE) {
                let ids: Vec<Id> = some.iter().map(|piece| piece.id).collect();
                let found = rows.get_all(&ids).await?;
                for (piece, stored) in some.iter_mut().zip(found) {
                    piece.blob = Some(part(stored)?.blob);
                }
            }
        }
        let reader = Arc::new((Arc::clone(self), who.clone(), bucket.clone(), version.clone(), pin));
        let opener = Arc::clone(&reader);
        let clock = Arc::clone(&self.node.world.clock);
        let open = move |piece: Piece| {
            let opener = Arc::clone(&opener);
            async move { opener.0.open(&opener.2, piece).await }
        };
        let mut confirmed = clock.monotonic();
        let mut known = None;
        let confirm = move |bytes: Bytes| {
            let is_due = clock.monotonic() >= confirmed + CONFIRM_INTERVAL;
            if is_due {
                confirmed = clock.monotonic();
            }
            let now = reader.0.node.control().version;
            let reader = Arc::clone(&reader);
            let has_changed = known.replace(now) != Some(now);
            async move {
                let (topic, who, bucket, version, _) = &*reader;
                if is_due {
                    Box::pin(topic.confirm(who, bucket)).await?;
                }
                if has_changed {
                    topic.rows(bucket, Action::RecordRead)?.confirm_version(who, version).await?;
                }
                Ok(bytes)
            }
        };
        Ok(stream::iter(pieces).then(open).try_flatten().and_then(confirm).boxed())
    }

    async fn open(&self, bucket: &Bucket, Piece { id, blob, range }: Piece) -> Result<Download> {
        let rows = self.rows(bucket, Action::RecordRead)?;
        let blob = blob.expect("the rows of parts are read first");
        let key = keys::of_blob(&rows, id, &blob).await?;
        Ok(self.copies.read(rows.blob_name(id), &blob, &key, range))
    }
}

fn part(stored: Option<Stored>) -> Result<Part> {
    match stored {
        Some(Stored { row: Row::Part(part), .. }) => Ok(part),
        _ => Err(Error::unavailable("the recording was deleted while it was read, or has not arrived in this region")),
    }
}

/// A range of one blob. The description of a part is in its own row.
struct Piece {
    id: Id,
    blob: Option<Blob>,
    range: Range<u64>,
}

/// Returns the pieces that make up a range of a version. None is empty.
fn pieces(version: &Version, range: &Range<u64>) -> Vec<Piece> {
    let blobs: Vec<(Id, u64, Option<Blob>)> = match version.content().map(|content| &content.layout) {
        Some(Layout::Whole(blob)) => vec![(version.id, blob.size, Some(blob.clone()))],
        _ => version.parts().iter().map(|part| (part.id, part.size, None)).collect(),
    };
    let mut start = 0;
    let piece = |(id, size, blob)| {
        let within = |offset: u64| offset.saturating_sub(start).min(size);
        let range = within(range.start)..within(range.end);
        start += size;
        (!range.is_empty()).then_some(Piece { id, blob, range })
    };
    blobs.into_iter().filter_map(piece).collect()
}

/// Waits until a tenant's quota of bytes per second allows these, and counts them.
pub async fn pace(node: &replica::Node, tenant: model::TenantId, bytes: usize) {
    while let Some(quota) = node.control().quotas.get(&tenant).copied()
        && let Err(wait) =
            node.auth.quota_usage.try_spend_stream_bytes(node.world.clock.monotonic(), tenant, quota, bytes as u64)
    {
        tokio::time::sleep(wait).await;
    }
}
