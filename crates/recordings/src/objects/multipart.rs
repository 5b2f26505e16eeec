//! Uploads in parts. Each part is a blob with a row of its own, which the completion lists and does not rewrite.

use super::buckets::Bucket;
use super::incoming::{BlobCommit, DurableBlob, UploadWriter};
use super::put::{NewObject, NewVersion, Precondition};
use crate::Recordings;
use crate::error::{Error, Result};
use crate::lifecycle::purge;
use crate::metadata::check_metadata;
use crate::row::{Checksum, Content, Layout, PartRef, Row, RowKind, Upload, UploadedPart, Version, VersionBody};
use crate::rows::{ATTEMPTS_MAX, BucketRows, RowWrite, StoredRow, contention_error, first_row_guard};
use api::types::Requester;
use blobs::Id;
use futures::{StreamExt as _, TryStreamExt as _};
use identity::Action;
use machine::draft::AuditDraft;
use md5::{Digest as _, Md5};
use serde_json::json;

const PARTS_MAX: u16 = 10_000;
/// The least size of every part but the last, as in S3.
const PART_BYTES_MIN: u64 = 5 << 20;

/// The checked parts of an upload that is about to be completed.
pub struct UploadCompletion {
    pub upload: Upload,
    pub parts: Vec<UploadedPart>,
    stored: StoredRow,
    /// The parts that were uploaded again, or are not listed.
    unused: Vec<Id>,
}

impl UploadCompletion {
    fn etag(&self) -> String {
        let md5 = self.parts.iter().fold(Md5::new(), |hasher, part| hasher.chain_update(part.md5));
        format!("{}-{}", hex::encode(md5.finalize()), self.parts.len())
    }
}

impl Recordings {
    pub async fn create_upload(&self, requester: &Requester, bucket: &Bucket, object: NewObject) -> Result<Upload> {
        self.check_object(bucket, &object)?;
        let rows = self.bucket_rows(bucket, Action::RecordWrite)?;
        let NewObject { name, metadata, lock, checksum } = object;
        let id = Id::generate(&*self.node.world.entropy);
        let created_ms = self.node.world.clock.wall_ms();
        let upload = Upload { id, name, created_ms, region: self.node.region.id, metadata, lock, checksum };
        let drafts = vec![self.upload_draft(
            requester,
            &rows,
            id,
            json!({"name": upload.name, "subject": upload.metadata.user.get(crate::row::Metadata::SUBJECT)}),
        )];
        let ops = vec![Row::Upload(upload.clone()).to_op(rows.table, None)];
        rows.write(RowWrite { ops, drafts, ..RowWrite::default() }).await?.ok_or_else(contention_error)?;
        Ok(upload)
    }

    /// Returns an open upload of this region.
    pub async fn find_upload(&self, bucket: &Bucket, name: &str, id: &str) -> Result<Upload> {
        Ok(load_open_upload(&self.bucket_rows(bucket, Action::RecordWrite)?, name, id).await?.0)
    }

    pub fn check_part_number(number: i32) -> Result<u16> {
        let number = u16::try_from(number).ok().filter(|number| (1..=PARTS_MAX).contains(number));
        number.ok_or_else(|| Error::Invalid(format!("the number of a part must be between 1 and {PARTS_MAX}")))
    }

    /// Makes the received bytes durable, and commits them as a part. It replaces an earlier one of its number.
    pub async fn put_part(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        (upload, number): (&Upload, u16),
        checksum: Option<Checksum>,
        writer: UploadWriter,
    ) -> Result<UploadedPart> {
        let durable = writer.finish().await?;
        let mut commit = BlobCommit::new(self, &durable);
        let committed = self.commit_part(requester, bucket, (upload, number, checksum), &durable, &mut commit).await;
        commit.discard_if_uncommitted().await;
        committed
    }

    async fn commit_part(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        (upload, number, checksum): (&Upload, u16, Option<Checksum>),
        durable: &DurableBlob,
        commit: &mut BlobCommit<'_>,
    ) -> Result<UploadedPart> {
        let rows = self.bucket_rows(&self.reauthorize(requester, bucket).await?, Action::RecordWrite)?;
        let span = RowKind::Part.name_span(&UploadedPart::sort_name(upload.id, number));
        loop {
            let (blob, mut write) = commit.start_attempt(&rows).await?;
            let (current, stored) = load_open_upload(&rows, &upload.name, &upload.id.to_string()).await?;
            let metadata = durable.inherited_metadata(&current.metadata);
            if metadata != current.metadata {
                check_metadata(&metadata)?;
                write.ops.push(Row::Upload(Upload { metadata, ..current }).to_op(rows.table, Some(&stored.row)));
            }
            let earlier = rows.first(&span).await?;
            let order =
                if let Some(StoredRow { row: Row::Part(earlier), .. }) = &earlier { earlier.order + 1 } else { 0 };
            let id = durable.name.id;
            let md5 = durable.md5;
            let created_ms = self.node.world.clock.wall_ms();
            let part = UploadedPart {
                id,
                upload: upload.id,
                number,
                order,
                created_ms,
                md5,
                checksum: checksum.clone(),
                blob,
            };
            write.guards.extend([stored.guard(), first_row_guard(&span, earlier.as_ref())]);
            write.ops.push(Row::Part(part.clone()).to_op(rows.table, None));
            write.drafts.push(self.upload_draft(
                requester,
                &rows,
                upload.id,
                json!({"part": number, "bytes": durable.size}),
            ));
            if commit.write(&rows, write).await?.is_some() {
                return Ok(part);
            }
        }
    }

    /// Returns an open upload with its parts, by number.
    pub async fn list_parts(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        name: &str,
        id: &str,
    ) -> Result<(Upload, Vec<UploadedPart>)> {
        let rows = self.bucket_rows(bucket, Action::RecordWrite)?;
        let (upload, _) = load_open_upload(&rows, name, id).await?;
        let mut parts = purge::load_parts(&rows, upload.id).await?;
        parts.dedup_by_key(|part| part.number);
        self.node
            .write_audit(
                bucket.tenant.id,
                self.audit_draft(requester, audit::Action::RecordingView, &rows, &upload.id.to_string()),
            )
            .await?;
        Ok((upload, parts))
    }

    /// Returns the version that an upload has become, if a completion with these parts is repeated.
    pub async fn find_completed_upload(
        &self,
        bucket: &Bucket,
        name: &str,
        id: &str,
        numbers: &[u16],
    ) -> Result<Option<Version>> {
        let (rows, Some(id)) = (self.bucket_rows(bucket, Action::RecordWrite)?, Id::parse(id)) else { return Ok(None) };
        let Some(StoredRow { row: Row::Version(version), .. }) = rows.get(id).await? else { return Ok(None) };
        if version.name != name || numbers.is_empty() || !version.parts().iter().map(|part| &part.number).eq(numbers) {
            return Ok(None);
        }
        // The first attempt may have failed because too few other regions confirmed it.
        self.wait_for_remote_copies(bucket, &version, rows.catch_up(Default::default()).await?).await?;
        Ok(Some(version))
    }

    /// Checks the parts that a completion lists, each a number with its entity tag without quotes.
    pub async fn prepare_completion(
        &self,
        bucket: &Bucket,
        name: &str,
        id: &str,
        listed: &[(u16, String)],
    ) -> Result<UploadCompletion> {
        let rows = self.bucket_rows(bucket, Action::RecordWrite)?;
        let (upload, stored) = load_open_upload(&rows, name, id).await?;
        if listed.is_empty() {
            return Err(Error::Invalid("a completion must list at least one part".into()));
        }
        if !listed.is_sorted_by(|previous, next| previous.0 < next.0) {
            return Err(Error::InvalidPartOrder);
        }
        let uploaded = purge::load_parts(&rows, upload.id).await?;
        let mut parts = Vec::with_capacity(listed.len());
        for (number, etag) in listed {
            let newest = uploaded.get(uploaded.partition_point(|part| part.number < *number));
            let part = newest.filter(|part| part.number == *number && hex::encode(part.md5) == *etag);
            parts.push(part.ok_or(Error::InvalidPart(*number))?.clone());
        }
        if let Some(small) = parts[..parts.len() - 1].iter().find(|part| part.blob.size < PART_BYTES_MIN) {
            return Err(Error::PartTooSmall(small.number));
        }
        let used: std::collections::BTreeSet<Id> = parts.iter().map(|part| part.id).collect();
        let unused = uploaded.iter().map(|part| part.id).filter(|id| !used.contains(id)).collect();
        Ok(UploadCompletion { upload, parts, stored, unused })
    }

    /// Commits the parts as the current version of their name. `checksum` covers the whole object.
    pub async fn complete_upload(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        completion: UploadCompletion,
        checksum: Option<Checksum>,
        precondition: &Precondition,
    ) -> Result<Version> {
        self.check_precondition_region(bucket, precondition)?;
        let rows = self.bucket_rows(bucket, Action::RecordWrite)?;
        let upload = &completion.upload;
        let parts = &completion.parts;
        let rows_ref = &rows;
        let read_part = |index: usize| async move {
            let UploadedPart { id, blob, .. } = &parts[index];
            let key = crate::keys::load_blob_key(rows_ref, *id, blob).await?;
            Ok::<_, Error>(self.copies.read(rows_ref.blob_name(*id), blob, &key, 0..blob.size))
        };
        Box::pin(self.scan_for_malware(
            requester,
            bucket,
            (upload.id, &upload.name),
            futures::stream::iter(0..parts.len()).then(read_part).try_flatten().boxed(),
        ))
        .await?;
        let to_ref = |part: &UploadedPart| PartRef { id: part.id, number: part.number, size: part.blob.size };
        let size = completion.parts.iter().map(|part| part.blob.size).sum();
        let metadata = upload.metadata.clone();
        let layout = Layout::Parts(completion.parts.iter().map(to_ref).collect());
        let body = VersionBody::Content(Content { size, etag: completion.etag(), checksum, metadata, layout });
        for _ in 0..ATTEMPTS_MAX {
            let mut write = RowWrite { guards: vec![completion.stored.guard()], ..RowWrite::default() };
            let new_version =
                NewVersion { id: upload.id, name: &upload.name, body: body.clone(), lock: upload.lock, precondition };
            let old = Some(&completion.stored.row);
            let (version, has_earlier) =
                self.add_version(requester, (bucket, &rows), new_version, old, &mut write).await?;
            if let Some(changes) = rows.write(write).await? {
                self.queue_replaced(bucket, &version, has_earlier);
                // The collector deletes them if this fails.
                let _ = purge::delete_rows(&rows, &completion.unused).await;
                self.wait_for_remote_copies(bucket, &version, changes).await?;
                return Ok(version);
            }
            // A part that was copied meanwhile has changed the metadata.
            if load_open_upload(&rows, &upload.name, &upload.id.to_string()).await?.0 != *upload {
                break;
            }
        }
        Err(contention_error())
    }

    pub async fn abort_upload(&self, requester: &Requester, bucket: &Bucket, name: &str, id: &str) -> Result<()> {
        let rows = self.bucket_rows(bucket, Action::RecordWrite)?;
        for _ in 0..ATTEMPTS_MAX {
            let (upload, stored) = load_open_upload(&rows, name, id).await?;
            if rows.is_upload_restricted(upload.id) {
                return Err(rows.deny_restricted(requester, upload.id).await);
            }
            let draft = self.upload_draft(requester, &rows, upload.id, json!({"aborted": true}));
            if purge::abort_upload(&rows, &stored, draft).await? {
                return Ok(());
            }
        }
        Err(contention_error())
    }

    fn upload_draft(
        &self,
        requester: &Requester,
        rows: &BucketRows<'_>,
        id: Id,
        values: serde_json::Value,
    ) -> AuditDraft {
        let values = Some((None, Some(json!({"recording": values}).to_string())));
        AuditDraft { values, ..self.audit_draft(requester, audit::Action::RecordingUpload, rows, &id.to_string()) }
    }
}

async fn load_open_upload(rows: &BucketRows<'_>, name: &str, id: &str) -> Result<(Upload, StoredRow)> {
    let stored = rows.get(Id::parse(id).ok_or(Error::NoSuchUpload)?).await?.ok_or(Error::NoSuchUpload)?;
    match &stored.row {
        Row::Upload(upload) if upload.name == name && upload.region == rows.node.region.id => {
            Ok((upload.clone(), stored))
        }
        _ => Err(Error::NoSuchUpload),
    }
}
