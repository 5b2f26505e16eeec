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
use crate::repair::Replacement;
use crate::row::{Blob, Body, Checksum, Content, Kind, Layout, Lock, PartRef, Row, Upload, Version};
use crate::rows::{Rows, Stored, Write, contended, is_first};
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
    /// Whether the backup has a later version that replaces it. A hold or a restriction keeps such a one.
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
    /// Returns its parts, or its only blob as one.
    pub fn pieces(&self) -> Vec<PartRef> {
        match self.content().map(|content| &content.layout) {
            Some(Layout::Whole(blob)) => vec![PartRef { id: self.id, number: 1, size: blob.size }],
            _ => self.parts().to_vec(),
        }
    }

    fn piece(&self, part: &RestoredPart) -> Result<PartRef> {
        self.pieces().get(usize::from(part.position)).copied().ok_or(Error::InvalidPart(part.position))
    }
}

struct Restore<'a> {
    topic: &'a Recordings,
    who: &'a Requester,
    bucket: &'a Bucket,
    rows: Rows<'a>,
    version: Version,
}

const fn progress(state: RestoreState) -> RestoreProgress {
    RestoreProgress { state, wanted: Vec::new() }
}

impl Recordings {
    /// Checks that a session may restore into a bucket: it writes, and states when and with which lock.
    pub(crate) async fn bucket_to_restore(&self, who: &Requester, name: &str) -> Result<Bucket> {
        self.managed(who, name).await?;
        self.permitted_bucket(who, Action::RecordWrite, name).await
    }

    pub(crate) async fn restore(
        &self,
        who: &Requester,
        bucket: &Bucket,
        RestoreStep { version, is_replaced, part }: RestoreStep,
        bytes: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> Result<RestoreProgress> {
        let mut restore = Restore { topic: self, who, bucket, rows: self.rows(bucket, Action::RecordWrite)?, version };
        let stored = restore.rows.get(restore.version.id).await?;
        match (stored.as_ref().map(|stored| &stored.row), part) {
            (Some(Row::Version(live)), None) => restore.unreadable(live).await,
            (Some(Row::Version(live)), Some(part)) => restore.mend(live.piece(&part)?.id, bytes).await,
            (Some(Row::Upload(upload)), Some(part)) => restore.upload(upload, part, bytes).await,
            (Some(Row::Upload(_)) | None, None) => restore.advance(stored, is_replaced).await,
            (Some(Row::Erasing(..)), _) => Ok(progress(RestoreState::Withheld)),
            _ => Err(Error::unavailable("the recording is being purged; nothing was done")),
        }
    }
}

impl Restore<'_> {
    fn draft(&self, action: audit::Action) -> AuditDraft {
        let Version { id, name, created_ms, lock, .. } = &self.version;
        let content = self.version.content();
        let values = json!({"recording": {"name": name, "restored": true, "created_ms": created_ms, "lock": lock,
            "bytes": content.map(|one| one.size), "etag": content.map(|one| &one.etag)}});
        let draft = self.topic.draft(self.who, action, &self.rows, &id.to_string());
        AuditDraft { values: Some((None, Some(values.to_string()))), ..draft }
    }

    async fn blobs(&self, ids: &[Id]) -> Result<Vec<(BlobName, Blob)>> {
        let named = |(id, blob): (Id, &Blob)| (self.rows.blob_name(id), blob.clone());
        let found = self.rows.get_all(ids).await?.into_iter();
        found.map(|stored| stored?.row.blob().map(named)).collect::<Option<_>>().ok_or(Error::NoSuchVersion)
    }

    async fn unreadable(&self, live: &Version) -> Result<RestoreProgress> {
        let blobs = self.blobs(&live.pieces().iter().map(|piece| piece.id).collect::<Vec<_>>()).await?;
        let intact = self.topic.repair.secure(blobs).await;
        let wanted: Vec<u16> = (0..).zip(intact).filter(|(_, is_intact)| !is_intact).map(|(at, _)| at).collect();
        let state = if wanted.is_empty() { RestoreState::Present } else { RestoreState::Incomplete };
        Ok(RestoreProgress { state, wanted })
    }

    async fn mend(&self, id: Id, mut bytes: impl Stream<Item = Result<Bytes>> + Unpin) -> Result<RestoreProgress> {
        let (name, blob) = self.blobs(&[id]).await?.remove(0);
        let mut file = Replacement::begin(self.topic, name, &blob).await?;
        let mut sealer = Sealer::new(&keys::of_blob(&self.rows, id, &blob).await?);
        while let Some(piece) = bytes.try_next().await? {
            let mut rest = &piece[..];
            while let Some(frame) = sealer.push(&mut rest) {
                file = file.write(frame).await?;
            }
        }
        file.write(sealer.finish().0).await?.commit(self.draft(audit::Action::RecordingUpload)).await?;
        Ok(progress(RestoreState::Incomplete))
    }

    async fn upload(
        &self,
        upload: &Upload,
        part: RestoredPart,
        mut bytes: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> Result<RestoreProgress> {
        let piece = self.version.piece(&part)?;
        let mut incoming = self.topic.receive(self.bucket, Some(piece.size)).await?;
        while let Some(some) = bytes.try_next().await? {
            incoming.write(&some).await?;
        }
        if incoming.size() != piece.size {
            return Err(Error::InvalidPart(piece.number));
        }
        self.topic.put_part(self.who, self.bucket, (upload, piece.number), part.checksum, incoming).await?;
        Ok(progress(RestoreState::Incomplete))
    }

    /// Returns whether an erasure covers the version, or a restriction that would not apply in this bucket.
    fn is_withheld(&self) -> bool {
        let control = self.rows.node.control();
        let tenant = self.bucket.tenant.id;
        let key = self.version.id.to_string();
        let mut erasures = control.erasures.values().filter(|erasure| erasure.tenant == tenant);
        let mut others = control.all_tables(tenant).filter(|table| table.is_bucket() && table.id != self.bucket.id);
        self.rows.is_forgotten(&self.version)
            || erasures.any(
                |one| matches!(&one.subject, ErasureScope::Records(all) if all.values().any(|keys| keys.contains(&key))),
            )
            || others.any(|table| control.restrictions(tenant, table.id).contains(&key))
    }

    fn check(&self) -> Result<NewObject> {
        let version = &self.version;
        let pieces = self.version.pieces();
        let metadata = version.content().map(|content| content.metadata.clone()).unwrap_or_default();
        // A retention that has ended is no error here.
        let lock = Lock { retention: None, is_held: version.lock != Lock::default() };
        let new = NewObject { name: version.name.clone(), metadata, lock, checksum: None };
        self.topic.check_object(self.bucket, &new)?;
        version.lock.retention.map_or(Ok(()), |retention| super::put::check_retention(retention, 0))?;
        let size = pieces.iter().try_fold(0_u64, |sum, piece| sum.checked_add(piece.size));
        let latest_ms = self.rows.node.world.clock.wall_ms() + model::duration::DAY_MS;
        let is_sound = version.content().is_none_or(|content| !pieces.is_empty() && size == Some(content.size))
            && pieces.is_sorted_by(|one, next| one.number < next.number)
            && version.created_ms.max(version.order >> 16) < latest_ms;
        is_sound.then_some(new).ok_or_else(|| Error::Invalid("invalid version: it is not from a backup".into()))
    }

    /// Starts the upload of a version that the bucket does not have, or completes it once all parts are there.
    async fn advance(&mut self, upload: Option<Stored>, is_replaced: bool) -> Result<RestoreProgress> {
        let NewObject { name, metadata, .. } = self.check()?;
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
            _ if is_replaced && self.rows.restricts(&self.version) => {}
            _ if is_replaced && node.control().retention.holds.contains_key(&self.bucket.tenant.id) => {}
            Some(live) if live.body == Body::Deletion && !is_replaced => self.version.order = live.order + 1,
            None if !is_replaced => {}
            _ => return Ok(progress(RestoreState::Replaced)),
        }
        let mut parts = purge::parts_of(&self.rows, id).await?;
        let pieces = self.version.pieces();
        parts.dedup_by_key(|part| part.number);
        let arrived = |piece: &PartRef| {
            let part = &parts[parts.binary_search_by_key(&piece.number, |part| part.number).ok()?];
            (part.blob.size == piece.size).then_some(PartRef { id: part.id, ..*piece })
        };
        let wanted: Vec<u16> = (0..).zip(&pieces).filter(|(_, one)| arrived(one).is_none()).map(|(at, _)| at).collect();
        // Two restores at once must not both write the row.
        let guards = upload.iter().map(Stored::guard).chain([is_first(&Kind::Version.named(&name), versions.first())]);
        let mut write = Write { guards: guards.collect(), ..Write::default() };
        if !wanted.is_empty() {
            if upload.is_none() {
                let created_ms = node.world.clock.wall_ms();
                let region = node.region.id;
                let lock = Lock::default();
                let row = Row::Upload(Upload { id, name, created_ms, region, metadata, lock, checksum: None });
                write.ops.push(row.write(self.rows.table, None));
                write.drafts.push(self.draft(audit::Action::RecordingUpload));
                self.rows.write(write).await?.ok_or_else(contended)?;
            }
            return Ok(RestoreProgress { state: RestoreState::Incomplete, wanted });
        }
        if let Body::Content(Content { layout, .. }) = &mut self.version.body {
            *layout = Layout::Parts(pieces.iter().filter_map(arrived).collect());
        }
        self.version.region = node.region.id;
        write.ops.push(Row::Version(self.version.clone()).write(self.rows.table, upload.as_ref().map(|old| &old.row)));
        write.ops.extend(self.version.subject_rows().iter().map(|row| row.write(self.rows.table, None)));
        write.drafts.push(self.draft(audit::Action::RecordingPut));
        let changes = self.rows.write(write).await?.ok_or_else(contended)?;
        self.topic.acknowledge(self.bucket, &self.version, changes).await?;
        Ok(progress(RestoreState::Restored))
    }
}
