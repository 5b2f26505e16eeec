//! Restores a version from a backup, which only the sender can decrypt: its row, or the files that no node has.
//!
//! The version keeps its id, so that erasures and restrictions still find it. Its bytes come back as the parts of an
//! upload, because nodes may still be deleting the files of the old ids.
//!
//! Invariant: a restore never changes an existing recording, because a lost file is accepted only if it matches the
//! hash in its row. Nor does it bring back a version that an erasure covers.

use super::buckets::Bucket;
use super::put::NewObject;
use crate::error::{Error, Result};
use crate::lifecycle::purge;
use crate::repair::ReplacementWriter;
use crate::row::{Blob, Checksum, Content, Layout, Lock, PartRef, Row, RowKind, Upload, Version, VersionBody};
use crate::rows::{BucketRows, RowWrite, StoredRow, contention_error, first_row_guard};
use crate::types::{RestoreProgress, RestoreState};
use crate::{Recordings, keys};
use api::types::Requester;
use blobs::format::Sealer;
use blobs::{BlobName, Id};
use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use identity::Action;
use machine::control::erasure::ErasureScope;
use machine::draft::AuditDraft;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// One request of a version's restore.
#[derive(Clone, Serialize, Deserialize)]
pub struct RestoreStep {
    pub version: Version,
    /// Whether the backup has a later version that replaces this one. A replaced version is restored only if a hold or
    /// a restriction covers it.
    pub is_replaced: bool,
    /// The part whose bytes follow. Without one, the request returns the missing parts, and finishes the restore if
    /// there are none.
    pub part: Option<RestoredPart>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct RestoredPart {
    pub position: u16,
    pub checksum: Option<Checksum>,
}

impl Version {
    /// Returns the version's parts. A version in a single blob is returned as one part.
    pub fn blob_parts(&self) -> Vec<PartRef> {
        match self.content().map(|content| &content.layout) {
            Some(Layout::Whole(blob)) => vec![PartRef { id: self.id, number: 1, size: blob.size }],
            _ => self.parts().to_vec(),
        }
    }

    fn blob_part(&self, part: &RestoredPart) -> Result<PartRef> {
        self.blob_parts().get(usize::from(part.position)).copied().ok_or(Error::InvalidPart(part.position))
    }
}

struct VersionRestore<'a> {
    recordings: &'a Recordings,
    requester: &'a Requester,
    bucket: &'a Bucket,
    rows: BucketRows<'a>,
    version: Version,
}

const fn progress(state: RestoreState) -> RestoreProgress {
    RestoreProgress { state, wanted: Vec::new() }
}

impl Recordings {
    /// Checks that a session may restore into a bucket. It needs the rights to write and to manage, because a restore
    /// sets a version's time and lock.
    pub(crate) async fn authorize_restore(&self, requester: &Requester, name: &str) -> Result<Bucket> {
        self.authorize_management(requester, name).await?;
        self.authorize_bucket_ignoring_gap(requester, Action::RecordWrite, name).await
    }

    pub(crate) async fn restore_version(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        RestoreStep { version, is_replaced, part }: RestoreStep,
        bytes: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> Result<RestoreProgress> {
        let mut restore = VersionRestore {
            recordings: self,
            requester,
            bucket,
            rows: self.bucket_rows(bucket, Action::RecordWrite)?,
            version,
        };
        let stored = restore.rows.get(restore.version.id).await?;
        match (stored.as_ref().map(|stored| &stored.row), part) {
            (Some(Row::Version(live)), None) => restore.find_unreadable_parts(live).await,
            (Some(Row::Version(live)), Some(part)) => restore.replace_lost_file(live.blob_part(&part)?.id, bytes).await,
            (Some(Row::Upload(upload)), Some(part)) => restore.upload_part(upload, part, bytes).await,
            (Some(Row::Upload(_)) | None, None) => restore.advance(stored, is_replaced).await,
            (Some(Row::Erasing(..)), _) => Ok(progress(RestoreState::Withheld)),
            _ => Err(Error::unavailable("the recording is being purged; nothing was done")),
        }
    }
}

impl VersionRestore<'_> {
    fn audit_draft(&self, action: audit::Action) -> AuditDraft {
        let Version { id, name, created_ms, lock, .. } = &self.version;
        let content = self.version.content();
        let values = json!({"recording": {"name": name, "restored": true, "created_ms": created_ms, "lock": lock,
            "bytes": content.map(|content| content.size), "etag": content.map(|content| &content.etag)}});
        let draft = self.recordings.audit_draft(self.requester, action, &self.rows, &id.to_string());
        AuditDraft { values: Some((None, Some(values.to_string()))), ..draft }
    }

    async fn load_blobs(&self, ids: &[Id]) -> Result<Vec<(BlobName, Blob)>> {
        let with_name = |(id, blob): (Id, &Blob)| (self.rows.blob_name(id), blob.clone());
        let stored_rows = self.rows.get_all(ids).await?.into_iter();
        stored_rows.map(|stored| stored?.row.blob().map(with_name)).collect::<Option<_>>().ok_or(Error::NoSuchVersion)
    }

    async fn find_unreadable_parts(&self, live: &Version) -> Result<RestoreProgress> {
        let blobs = self.load_blobs(&live.blob_parts().iter().map(|part_ref| part_ref.id).collect::<Vec<_>>()).await?;
        let intact = self.recordings.repair.verify_and_repair(blobs).await;
        let missing_positions: Vec<u16> =
            (0..).zip(intact).filter(|(_, is_intact)| !is_intact).map(|(position, _)| position).collect();
        let state = if missing_positions.is_empty() { RestoreState::Present } else { RestoreState::Incomplete };
        Ok(RestoreProgress { state, wanted: missing_positions })
    }

    async fn replace_lost_file(
        &self,
        id: Id,
        mut bytes: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> Result<RestoreProgress> {
        let (name, blob) = self.load_blobs(&[id]).await?.remove(0);
        let mut file = ReplacementWriter::create(self.recordings, name, &blob).await?;
        let mut sealer = Sealer::new(&keys::load_blob_key(&self.rows, id, &blob).await?);
        while let Some(chunk) = bytes.try_next().await? {
            let mut rest = &chunk[..];
            while let Some(frame) = sealer.push(&mut rest) {
                file = file.write(frame).await?;
            }
        }
        file.write(sealer.finish().0).await?.commit(self.audit_draft(audit::Action::RecordingUpload)).await?;
        Ok(progress(RestoreState::Incomplete))
    }

    async fn upload_part(
        &self,
        upload: &Upload,
        part: RestoredPart,
        mut bytes: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> Result<RestoreProgress> {
        let part_ref = self.version.blob_part(&part)?;
        let mut writer = self.recordings.open_writer(self.bucket, Some(part_ref.size)).await?;
        while let Some(chunk) = bytes.try_next().await? {
            writer.write(&chunk).await?;
        }
        if writer.size() != part_ref.size {
            return Err(Error::InvalidPart(part_ref.number));
        }
        self.recordings.put_part(self.requester, self.bucket, (upload, part_ref.number), part.checksum, writer).await?;
        Ok(progress(RestoreState::Incomplete))
    }

    /// Returns whether an erasure covers the version, or a restriction that would not apply in this bucket.
    fn is_withheld(&self) -> bool {
        let control = self.rows.node.control();
        let tenant = self.bucket.tenant.id;
        let key = self.version.id.to_string();
        let mut erasures = control.erasures.values().filter(|erasure| erasure.tenant == tenant);
        let mut other_buckets =
            control.all_tables(tenant).filter(|table| table.is_bucket() && table.id != self.bucket.id);
        self.rows.is_covered_by_erasure(&self.version)
            || erasures.any(
                |candidate| matches!(&candidate.subject, ErasureScope::Records(keys_by_table) if keys_by_table.values().any(|keys| keys.contains(&key))),
            )
            || other_buckets.any(|table| control.restrictions(tenant, table.id).contains(&key))
    }

    fn validate(&self) -> Result<NewObject> {
        let version = &self.version;
        let part_refs = self.version.blob_parts();
        let metadata = version.content().map(|content| content.metadata.clone()).unwrap_or_default();
        // A retention that has ended is no error here.
        let lock = Lock { retention: None, is_held: version.lock != Lock::default() };
        let object = NewObject { name: version.name.clone(), metadata, lock, checksum: None };
        self.recordings.check_object(self.bucket, &object)?;
        version.lock.retention.map_or(Ok(()), |retention| super::put::check_retention(retention, 0))?;
        let size = part_refs.iter().try_fold(0_u64, |sum, part_ref| sum.checked_add(part_ref.size));
        let latest_ms = self.rows.node.world.clock.wall_ms() + model::duration::DAY_MS;
        let is_valid = version.content().is_none_or(|content| !part_refs.is_empty() && size == Some(content.size))
            && part_refs.is_sorted_by(|previous, next| previous.number < next.number)
            && version.created_ms.max(version.order >> 16) < latest_ms;
        is_valid.then_some(object).ok_or_else(|| Error::Invalid("invalid version: it is not from a backup".into()))
    }

    /// Starts the upload of a version that the bucket does not have, or completes it once all parts are there.
    async fn advance(&mut self, upload: Option<StoredRow>, is_replaced: bool) -> Result<RestoreProgress> {
        let NewObject { name, metadata, .. } = self.validate()?;
        let id = self.version.id;
        let node = self.rows.node;
        if self.is_withheld() {
            return Ok(progress(RestoreState::Withheld));
        }
        let versions = self.rows.versions(&name).await?;
        let later = versions.iter().find_map(|stored| match &stored.row {
            Row::Version(live) if live.is_null && self.version.is_null && live.order > self.version.order => Some(live),
            _ => None,
        });
        match later {
            _ if is_replaced && self.rows.is_restricted(&self.version) => {}
            _ if is_replaced && node.control().retention.holds.contains_key(&self.bucket.tenant.id) => {}
            Some(live) if live.body == VersionBody::Deletion && !is_replaced => self.version.order = live.order + 1,
            None if !is_replaced => {}
            _ => return Ok(progress(RestoreState::Replaced)),
        }
        let mut parts = purge::load_parts(&self.rows, id).await?;
        let part_refs = self.version.blob_parts();
        parts.dedup_by_key(|part| part.number);
        let uploaded_ref = |part_ref: &PartRef| {
            let part = &parts[parts.binary_search_by_key(&part_ref.number, |part| part.number).ok()?];
            (part.blob.size == part_ref.size).then_some(PartRef { id: part.id, ..*part_ref })
        };
        let missing_positions: Vec<u16> = (0..)
            .zip(&part_refs)
            .filter(|(_, expected)| uploaded_ref(expected).is_none())
            .map(|(position, _)| position)
            .collect();
        // Two restores at once must not both write the row.
        let guards = upload
            .iter()
            .map(StoredRow::guard)
            .chain([first_row_guard(&RowKind::Version.name_span(&name), versions.first())]);
        let mut write = RowWrite { guards: guards.collect(), ..RowWrite::default() };
        if !missing_positions.is_empty() {
            if upload.is_none() {
                let created_ms = node.world.clock.wall_ms();
                let region = node.region.id;
                let lock = Lock::default();
                let row = Row::Upload(Upload { id, name, created_ms, region, metadata, lock, checksum: None });
                write.ops.push(row.to_op(self.rows.table, None));
                write.drafts.push(self.audit_draft(audit::Action::RecordingUpload));
                self.rows.write(write).await?.ok_or_else(contention_error)?;
            }
            return Ok(RestoreProgress { state: RestoreState::Incomplete, wanted: missing_positions });
        }
        if let VersionBody::Content(Content { layout, .. }) = &mut self.version.body {
            *layout = Layout::Parts(part_refs.iter().filter_map(uploaded_ref).collect());
        }
        self.version.region = node.region.id;
        write.ops.push(Row::Version(self.version.clone()).to_op(self.rows.table, upload.as_ref().map(|old| &old.row)));
        write.ops.extend(self.version.subject_rows().iter().map(|row| row.to_op(self.rows.table, None)));
        write.drafts.push(self.audit_draft(audit::Action::RecordingPut));
        let changes = self.rows.write(write).await?.ok_or_else(contention_error)?;
        self.recordings.wait_for_remote_copies(self.bucket, &self.version, changes).await?;
        Ok(progress(RestoreState::Restored))
    }
}
