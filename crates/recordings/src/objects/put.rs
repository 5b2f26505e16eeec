//! Commits new versions. An upload never changes an earlier version: the newest version of a name is the current one,
//! and the home region later purges the versions that were replaced.

use super::buckets::Bucket;
use super::incoming::{BlobCommit, DurableBlob, UploadWriter};
use super::listen::resolve_version;
use crate::error::{Error, Result};
use crate::metadata::{check_metadata, check_name};
use crate::row::{Checksum, Content, Layout, Lock, Metadata, Retention, Row, RowKind, Version, VersionBody};
use crate::rows::{BucketRows, RowWrite, first_row_guard};
use crate::{Recordings, lineage};
use api::types::Requester;
use blobs::Id;
use identity::Action;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use model::VersionVector;
use model::bucket::{DefaultRetention, Versioning};
use model::duration::{DAY_MS, MINUTE_MS};
use model::register::safeguard;
use serde_json::json;
use store::replication::home;

/// The end of the year 9999, in Unix milliseconds. S3 cannot write a later time.
const UNTIL_MS_MAX: u64 = 253_402_300_799_999;

/// The description of an object that is about to be uploaded.
#[derive(Clone, Debug, Default)]
pub struct NewObject {
    pub name: String,
    pub metadata: Metadata,
    pub lock: Lock,
    /// The checksum that the caller has verified.
    pub checksum: Option<Checksum>,
}

/// A condition on the current version of a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Precondition {
    #[default]
    Unconditional,
    Absent,
    Exists,
    /// It exists with one of these entity tags, without quotes.
    Match(Vec<String>),
    /// It is absent, or has none of these entity tags.
    NoneMatch(Vec<String>),
}

impl Precondition {
    fn check(&self, current: Option<&Content>) -> Result<()> {
        match (self, current) {
            (Self::Exists | Self::Match(_), None) => Err(Error::NoSuchKey { marker: None }),
            (Self::Absent, Some(_)) => Err(Error::PreconditionFailed),
            (Self::NoneMatch(etags), Some(current)) if etags.contains(&current.etag) => Err(Error::PreconditionFailed),
            (Self::Match(etags), Some(current)) if !etags.contains(&current.etag) => Err(Error::PreconditionFailed),
            _ => Ok(()),
        }
    }
}

/// Checks the end of a retention that is being set.
pub(super) fn check_retention(retention: Retention, now_ms: u64) -> Result<()> {
    if (now_ms..=UNTIL_MS_MAX).contains(&retention.until_ms) {
        return Ok(());
    }
    Err(Error::Invalid("a retention must end in the future, and before the year 10000".into()))
}

/// Returns the end of a default retention. Years go by the calendar, and from 29 February to 1 March.
fn retention_end_ms(default: DefaultRetention, start_ms: u64) -> u64 {
    let days_of_years = || {
        let today = TimeZone::UTC.to_datetime(Timestamp::from_millisecond(start_ms.cast_signed()).ok()?).date();
        let month = today.first_of_month();
        let later = month.with().year(month.year() + i16::try_from(default.days / 365).ok()?).build().ok()?;
        u64::try_from(later.duration_since(month).as_hours() / 24).ok()
    };
    start_ms + default.is_in_years.then(days_of_years).flatten().unwrap_or(default.days.into()) * DAY_MS
}

/// A version that is about to be added to its name.
pub(super) struct NewVersion<'a> {
    pub(super) id: Id,
    pub(super) name: &'a str,
    pub(super) body: VersionBody,
    pub(super) lock: Lock,
    pub(super) precondition: &'a Precondition,
}

impl Recordings {
    /// Checks an object before its bytes are received, so that a refusal costs no upload.
    pub fn check_object(&self, bucket: &Bucket, object: &NewObject) -> Result<()> {
        check_name(&object.name)?;
        check_metadata(&object.metadata)?;
        if object.lock != Lock::default() && !bucket.settings.has_lock {
            return Err(Error::ObjectLockDisabled);
        }
        object.lock.retention.map_or(Ok(()), |retention| self.check_new_retention(bucket, retention))
    }

    pub(super) fn check_new_retention(&self, bucket: &Bucket, retention: Retention) -> Result<()> {
        let now_ms = self.node.world.clock.wall_ms();
        match bucket.limits.longest_lock_days {
            // The client's clock may be ahead.
            Some(days) if retention.until_ms > now_ms + u64::from(days) * DAY_MS + 15 * MINUTE_MS => {
                Err(Error::Invalid(format!("the longest lock in this bucket is {days} days")))
            }
            _ => check_retention(retention, now_ms),
        }
    }

    /// Checks that this region may evaluate a precondition. Only the home region may, or two regions could both create
    /// the same name.
    pub fn check_precondition_region(&self, bucket: &Bucket, precondition: &Precondition) -> Result<()> {
        let home = home::home_region(&self.node, &bucket.tenant);
        if *precondition == Precondition::Unconditional || home == self.node.region.id {
            return Ok(());
        }
        let home = self.node.region_name(home);
        Err(Error::Invalid(format!("a conditional upload must go to the tenant's home region, {home}")))
    }

    /// Checks a precondition against the version that is current now, for an upload that is committed later.
    pub async fn check_precondition_now(&self, bucket: &Bucket, name: &str, precondition: &Precondition) -> Result<()> {
        self.check_precondition_region(bucket, precondition)?;
        if *precondition == Precondition::Unconditional {
            return Ok(());
        }
        let current = resolve_version(&self.bucket_rows(bucket, Action::RecordWrite)?, name, None).await?;
        precondition.check(current.as_ref().and_then(Version::content))
    }

    /// Makes the received bytes durable, and commits them as the current version of a name.
    pub async fn put_object(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        object: NewObject,
        precondition: &Precondition,
        writer: UploadWriter,
    ) -> Result<Version> {
        self.check_object(bucket, &object)?;
        self.check_precondition_region(bucket, precondition)?;
        let durable = writer.finish().await?;
        let mut commit = BlobCommit::new(self, &durable);
        let committed = self.commit_object(requester, bucket, (&object, precondition), &durable, &mut commit).await;
        commit.discard_if_uncommitted().await;
        let (bucket, version, changes) = committed?;
        self.wait_for_remote_copies(&bucket, &version, changes).await?;
        Ok(version)
    }

    async fn commit_object(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        (object, precondition): (&NewObject, &Precondition),
        durable: &DurableBlob,
        commit: &mut BlobCommit<'_>,
    ) -> Result<(Bucket, Version, VersionVector)> {
        let bucket = self.reauthorize(requester, bucket).await?;
        let rows = self.bucket_rows(&bucket, Action::RecordWrite)?;
        let metadata = durable.inherited_metadata(&object.metadata);
        check_metadata(&metadata)?;
        let mut needs_scan = self.scanner_socket.get().is_some() && durable.size > 0;
        loop {
            let (blob, mut write) = commit.start_attempt(&rows).await?;
            if std::mem::take(&mut needs_scan) {
                Box::pin(self.scan_for_malware(
                    requester,
                    &bucket,
                    (durable.name.id, &object.name),
                    self.copies.read(durable.name, &blob, &durable.secret, 0..blob.size),
                ))
                .await?;
            }
            let etag = hex::encode(durable.md5);
            let checksum = object.checksum.clone();
            let metadata = metadata.clone();
            let body = VersionBody::Content(Content {
                size: durable.size,
                etag,
                checksum,
                metadata,
                layout: Layout::Whole(blob),
            });
            let new_version =
                NewVersion { id: durable.name.id, name: &object.name, body, lock: object.lock, precondition };
            let (version, has_earlier) =
                self.add_version(requester, (&bucket, &rows), new_version, None, &mut write).await?;
            if let Some(changes) = commit.write(&rows, write).await? {
                self.queue_replaced(&bucket, &version, has_earlier);
                return Ok((bucket.clone(), version, changes));
            }
        }
    }

    /// Adds the operations and guards to `write` that make a version the current one, replacing the row `old`. Also
    /// returns whether the name has earlier versions.
    pub(super) async fn add_version(
        &self,
        requester: &Requester,
        (bucket, rows): (&Bucket, &BucketRows<'_>),
        NewVersion { id, name, body, mut lock, precondition }: NewVersion<'_>,
        old: Option<&Row>,
        write: &mut RowWrite,
    ) -> Result<(Version, bool)> {
        let span = RowKind::Version.name_span(name);
        let first = rows.first(&span).await?;
        let newest = first
            .as_ref()
            .and_then(|stored| if let Row::Version(existing) = &stored.row { Some(existing) } else { None });
        precondition.check(newest.and_then(Version::content))?;
        let created_ms = self.node.world.clock.wall_ms();
        if let (VersionBody::Content(_), None, Some(default)) =
            (&body, lock.retention, bucket.settings.default_retention)
        {
            lock.retention = Some(Retention { mode: default.mode, until_ms: retention_end_ms(default, created_ms) });
        }
        let order = newest.map_or(0, |newest| newest.order + 1).max(created_ms << 16);
        let is_null = bucket.settings.versioning != Versioning::Enabled;
        let region = self.node.region.id;
        let version = Version { id, name: name.into(), order, created_ms, region, is_null, body, lock };
        if let Some(restricted) = Box::pin(rows.find_displaced_restricted(&version)).await? {
            return Err(rows.deny_restricted(requester, restricted).await);
        }
        // A copy whose source was restricted while it ran, or a restricted upload.
        if rows.is_restricted(&version) {
            return Err(rows.deny_restricted(requester, id).await);
        }
        let (action, mut values) = match version.content() {
            Some(content) => (
                audit::Action::RecordingPut,
                json!({"name": name, "bytes": content.size, "etag": content.etag, "lock": lock}),
            ),
            None => (audit::Action::RecordingDelete, json!({"name": name})),
        };
        // A search for the person finds the id here once the version is purged, so that no restore brings it back.
        if let Some(Content { metadata, .. }) = version.content() {
            let links = [
                ("subject", metadata.user.get(Metadata::SUBJECT)),
                ("sources", metadata.headers.get(lineage::SOURCES_HEADER)),
            ];
            links.into_iter().filter(|(_, text)| text.is_some()).for_each(|(name, text)| values[name] = json!(text));
        }
        let mut draft = self.audit_draft(requester, action, rows, &id.to_string());
        draft.values = Some((None, Some(json!({"recording": values}).to_string())));
        write.drafts.push(draft);
        write.guards.push(first_row_guard(&span, first.as_ref()));
        write.is_strong = *precondition != Precondition::Unconditional;
        write.ops.push(Row::Version(version.clone()).to_op(rows.table, old));
        write.ops.extend(version.subject_rows().iter().map(|row| row.to_op(rows.table, None)));
        Ok((version, first.is_some()))
    }

    /// Queues a purge of the versions that a committed one may have replaced.
    pub(super) fn queue_replaced(&self, bucket: &Bucket, version: &Version, has_earlier: bool) {
        if version.is_null && has_earlier {
            self.replaced_names.add(bucket.tenant.id, bucket.id, &version.name);
        }
    }

    /// Waits until as many other regions have a committed version, with its bytes, as the bucket or the tenant's
    /// recovery point demands. Too few is an error, because S3 clients treat every 2xx as full success.
    pub(super) async fn wait_for_remote_copies(
        &self,
        bucket: &Bucket,
        version: &Version,
        changes: VersionVector,
    ) -> Result<()> {
        let has_recovery_point = self.node.control().safeguard(bucket.tenant.id, safeguard::RECOVERY_POINT).is_some();
        let required_regions = usize::from(bucket.settings.remote_copies).max(has_recovery_point.into());
        let name = blobs::BlobName { id: version.id, tenant: bucket.tenant.id, bucket: bucket.id };
        if required_regions == 0 || self.repair.replicate(&bucket.tenant, name, changes, required_regions).await {
            return Ok(());
        }
        Err(Error::unavailable(format!(
            "the recording is stored in this region, but fewer than {required_regions} other regions have confirmed it: keep your \
             copy, and upload it again"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_retention_in_years_follows_the_calendar() {
        let day_ms =
            |day: &str| format!("{day}T10:00:00Z").parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        let end = |day, is_in_years| {
            retention_end_ms(
                DefaultRetention { mode: model::bucket::LockMode::Compliance, days: 7 * 365, is_in_years },
                day_ms(day),
            )
        };
        assert_eq!(end("2027-01-04", true), day_ms("2034-01-04"));
        assert_eq!(end("2028-02-29", true), day_ms("2035-03-01"));
        assert_eq!(end("2027-01-04", false), day_ms("2034-01-02"));
    }
}
