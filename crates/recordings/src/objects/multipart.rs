//! Uploads in parts. Each part is a blob with a row of its own, which the completion lists and does not rewrite.

use super::buckets::Bucket;
use super::incoming::{Commit, Durable, Incoming};
use super::put::{Addition, NewObject, Precondition};
use crate::Recordings;
use crate::error::{Error, Result};
use crate::lifecycle::purge;
use crate::metadata::check_metadata;
use crate::row::{Body, Checksum, Content, Kind, Layout, Part, PartRef, Row, Upload, Version};
use crate::rows::{ATTEMPTS_MAX, Rows, Stored, Write, contended, is_first};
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
pub struct Assembly {
    pub upload: Upload,
    pub parts: Vec<Part>,
    stored: Stored,
    /// The parts that were uploaded again, or are not listed.
    unused: Vec<Id>,
}

impl Assembly {
    fn etag(&self) -> String {
        let md5 = self.parts.iter().fold(Md5::new(), |all, part| all.chain_update(part.md5));
        format!("{}-{}", hex::encode(md5.finalize()), self.parts.len())
    }
}

impl Recordings {
    pub async fn begin_upload(&self, who: &Requester, bucket: &Bucket, new: NewObject) -> Result<Upload> {
        self.check_object(bucket, &new)?;
        let rows = self.rows(bucket, Action::RecordWrite)?;
        let NewObject { name, metadata, lock, checksum } = new;
        let id = Id::generate(&*self.node.world.entropy);
        let created_ms = self.node.world.clock.wall_ms();
        let upload = Upload { id, name, created_ms, region: self.node.region.id, metadata, lock, checksum };
        let drafts = vec![self.upload_draft(
            who,
            &rows,
            id,
            json!({"name": upload.name, "subject": upload.metadata.user.get(crate::row::Metadata::SUBJECT)}),
        )];
        let ops = vec![Row::Upload(upload.clone()).write(rows.table, None)];
        rows.write(Write { ops, drafts, ..Write::default() }).await?.ok_or_else(contended)?;
        Ok(upload)
    }

    /// Returns an open upload of this region.
    pub async fn upload(&self, bucket: &Bucket, name: &str, id: &str) -> Result<Upload> {
        Ok(open_upload(&self.rows(bucket, Action::RecordWrite)?, name, id).await?.0)
    }

    pub fn check_part_number(number: i32) -> Result<u16> {
        let number = u16::try_from(number).ok().filter(|number| (1..=PARTS_MAX).contains(number));
        number.ok_or_else(|| Error::Invalid(format!("the number of a part must be between 1 and {PARTS_MAX}")))
    }

    /// Makes the received bytes durable, and commits them as a part. It replaces an earlier one of its number.
    pub async fn put_part(
        &self,
        who: &Requester,
        bucket: &Bucket,
        (upload, number): (&Upload, u16),
        checksum: Option<Checksum>,
        incoming: Incoming,
    ) -> Result<Part> {
        let durable = incoming.finish().await?;
        let mut commit = Commit::new(self, &durable);
        let committed = self.commit_part(who, bucket, (upload, number, checksum), &durable, &mut commit).await;
        commit.end().await;
        committed
    }

    async fn commit_part(
        &self,
        who: &Requester,
        bucket: &Bucket,
        (upload, number, checksum): (&Upload, u16, Option<Checksum>),
        durable: &Durable,
        commit: &mut Commit<'_>,
    ) -> Result<Part> {
        let rows = self.rows(&self.confirm(who, bucket).await?, Action::RecordWrite)?;
        let span = Kind::Part.named(&Part::name(upload.id, number));
        loop {
            let (blob, mut write) = commit.begin(&rows).await?;
            let (open, stored) = open_upload(&rows, &upload.name, &upload.id.to_string()).await?;
            let metadata = durable.bequeath(&open.metadata);
            if metadata != open.metadata {
                check_metadata(&metadata)?;
                write.ops.push(Row::Upload(Upload { metadata, ..open }).write(rows.table, Some(&stored.row)));
            }
            let earlier = rows.first(&span).await?;
            let order = if let Some(Stored { row: Row::Part(earlier), .. }) = &earlier { earlier.order + 1 } else { 0 };
            let id = durable.name.id;
            let md5 = durable.md5;
            let created_ms = self.node.world.clock.wall_ms();
            let part = Part { id, upload: upload.id, number, order, created_ms, md5, checksum: checksum.clone(), blob };
            write.guards.extend([stored.guard(), is_first(&span, earlier.as_ref())]);
            write.ops.push(Row::Part(part.clone()).write(rows.table, None));
            write.drafts.push(self.upload_draft(who, &rows, upload.id, json!({"part": number, "bytes": durable.size})));
            if commit.write(&rows, write).await?.is_some() {
                return Ok(part);
            }
        }
    }

    /// Returns an open upload with its parts, by number.
    pub async fn parts(&self, who: &Requester, bucket: &Bucket, name: &str, id: &str) -> Result<(Upload, Vec<Part>)> {
        let rows = self.rows(bucket, Action::RecordWrite)?;
        let (upload, _) = open_upload(&rows, name, id).await?;
        let mut parts = purge::parts_of(&rows, upload.id).await?;
        parts.dedup_by_key(|part| part.number);
        self.node
            .write_audit(bucket.tenant.id, self.draft(who, audit::Action::RecordingView, &rows, &upload.id.to_string()))
            .await?;
        Ok((upload, parts))
    }

    /// Returns the version that an upload has become, if a completion with these parts is repeated.
    pub async fn completed(&self, bucket: &Bucket, name: &str, id: &str, numbers: &[u16]) -> Result<Option<Version>> {
        let (rows, Some(id)) = (self.rows(bucket, Action::RecordWrite)?, Id::parse(id)) else { return Ok(None) };
        let Some(Stored { row: Row::Version(version), .. }) = rows.get(id).await? else { return Ok(None) };
        if version.name != name || numbers.is_empty() || !version.parts().iter().map(|part| &part.number).eq(numbers) {
            return Ok(None);
        }
        // The first attempt may have failed because too few other regions confirmed it.
        self.acknowledge(bucket, &version, rows.catch_up(Default::default()).await?).await?;
        Ok(Some(version))
    }

    /// Checks the parts that a completion lists, each a number with its entity tag without quotes.
    pub async fn assemble(&self, bucket: &Bucket, name: &str, id: &str, listed: &[(u16, String)]) -> Result<Assembly> {
        let rows = self.rows(bucket, Action::RecordWrite)?;
        let (upload, stored) = open_upload(&rows, name, id).await?;
        if listed.is_empty() {
            return Err(Error::Invalid("a completion must list at least one part".into()));
        }
        if !listed.is_sorted_by(|one, next| one.0 < next.0) {
            return Err(Error::PartOrder);
        }
        let all = purge::parts_of(&rows, upload.id).await?;
        let mut parts = Vec::with_capacity(listed.len());
        for (number, etag) in listed {
            let newest = all.get(all.partition_point(|part| part.number < *number));
            let part = newest.filter(|part| part.number == *number && hex::encode(part.md5) == *etag);
            parts.push(part.ok_or(Error::InvalidPart(*number))?.clone());
        }
        if let Some(small) = parts[..parts.len() - 1].iter().find(|part| part.blob.size < PART_BYTES_MIN) {
            return Err(Error::PartTooSmall(small.number));
        }
        let used: std::collections::BTreeSet<Id> = parts.iter().map(|part| part.id).collect();
        let unused = all.iter().map(|part| part.id).filter(|id| !used.contains(id)).collect();
        Ok(Assembly { upload, parts, stored, unused })
    }

    /// Commits the parts as the current version of their name. `checksum` is that of the whole.
    pub async fn complete(
        &self,
        who: &Requester,
        bucket: &Bucket,
        assembly: Assembly,
        checksum: Option<Checksum>,
        precondition: &Precondition,
    ) -> Result<Version> {
        self.check_precondition(bucket, precondition)?;
        let rows = self.rows(bucket, Action::RecordWrite)?;
        let upload = &assembly.upload;
        let parts = &assembly.parts;
        let table = &rows;
        let read = |index: usize| async move {
            let Part { id, blob, .. } = &parts[index];
            let key = crate::keys::of_blob(table, *id, blob).await?;
            Ok::<_, Error>(self.copies.read(table.blob_name(*id), blob, &key, 0..blob.size))
        };
        Box::pin(self.scan(
            who,
            bucket,
            (upload.id, &upload.name),
            futures::stream::iter(0..parts.len()).then(read).try_flatten().boxed(),
        ))
        .await?;
        let refer = |part: &Part| PartRef { id: part.id, number: part.number, size: part.blob.size };
        let size = assembly.parts.iter().map(|part| part.blob.size).sum();
        let metadata = upload.metadata.clone();
        let layout = Layout::Parts(assembly.parts.iter().map(refer).collect());
        let body = Body::Content(Content { size, etag: assembly.etag(), checksum, metadata, layout });
        for _ in 0..ATTEMPTS_MAX {
            let mut write = Write { guards: vec![assembly.stored.guard()], ..Write::default() };
            let addition =
                Addition { id: upload.id, name: &upload.name, body: body.clone(), lock: upload.lock, precondition };
            let old = Some(&assembly.stored.row);
            let (version, replaces) = self.add_version(who, (bucket, &rows), addition, old, &mut write).await?;
            if let Some(changes) = rows.write(write).await? {
                self.note_replaced(bucket, &version, replaces);
                // The collector deletes them if this fails.
                let _ = purge::delete_rows(&rows, &assembly.unused).await;
                self.acknowledge(bucket, &version, changes).await?;
                return Ok(version);
            }
            // A part that was copied meanwhile has changed the metadata.
            if open_upload(&rows, &upload.name, &upload.id.to_string()).await?.0 != *upload {
                break;
            }
        }
        Err(contended())
    }

    pub async fn abort(&self, who: &Requester, bucket: &Bucket, name: &str, id: &str) -> Result<()> {
        let rows = self.rows(bucket, Action::RecordWrite)?;
        for _ in 0..ATTEMPTS_MAX {
            let (upload, stored) = open_upload(&rows, name, id).await?;
            if rows.restricts_upload(upload.id) {
                return Err(rows.refusal(who, upload.id).await);
            }
            let draft = self.upload_draft(who, &rows, upload.id, json!({"aborted": true}));
            if purge::abort(&rows, &stored, draft).await? {
                return Ok(());
            }
        }
        Err(contended())
    }

    fn upload_draft(&self, who: &Requester, rows: &Rows<'_>, id: Id, values: serde_json::Value) -> AuditDraft {
        let values = Some((None, Some(json!({"recording": values}).to_string())));
        AuditDraft { values, ..self.draft(who, audit::Action::RecordingUpload, rows, &id.to_string()) }
    }
}

async fn open_upload(rows: &Rows<'_>, name: &str, id: &str) -> Result<(Upload, Stored)> {
    let stored = rows.get(Id::parse(id).ok_or(Error::NoSuchUpload)?).await?.ok_or(Error::NoSuchUpload)?;
    match &stored.row {
        Row::Upload(upload) if upload.name == name && upload.region == rows.node.region.id => {
            Ok((upload.clone(), stored))
        }
        _ => Err(Error::NoSuchUpload),
    }
}
