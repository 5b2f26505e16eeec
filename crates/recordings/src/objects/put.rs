//! Commits new versions. An upload never changes an earlier one: the newest version of a name is its current one, and
//! the home region later purges those that it has replaced.

use super::buckets::Bucket;
use super::incoming::{Commit, Durable, Incoming};
use super::listen::resolve;
use crate::error::{Error, Result};
use crate::metadata::{check_metadata, check_name};
use crate::row::{Body, Checksum, Content, Kind, Layout, Lock, Metadata, Retention, Row, Version};
use crate::rows::{Rows, Write, is_first};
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
    Nothing,
    Absent,
    Exists,
    /// It exists with one of these entity tags, without quotes.
    Matches(Vec<String>),
    /// It is absent, or has none of these entity tags.
    Differs(Vec<String>),
}

impl Precondition {
    fn check(&self, current: Option<&Content>) -> Result<()> {
        match (self, current) {
            (Self::Exists | Self::Matches(_), None) => Err(Error::NoSuchKey { marker: None }),
            (Self::Absent, Some(_)) => Err(Error::Precondition),
            (Self::Differs(etags), Some(current)) if etags.contains(&current.etag) => Err(Error::Precondition),
            (Self::Matches(etags), Some(current)) if !etags.contains(&current.etag) => Err(Error::Precondition),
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
fn end_ms(default: DefaultRetention, start_ms: u64) -> u64 {
    let days_of_years = || {
        let today = TimeZone::UTC.to_datetime(Timestamp::from_millisecond(start_ms.cast_signed()).ok()?).date();
        let month = today.first_of_month();
        let later = month.with().year(month.year() + i16::try_from(default.days / 365).ok()?).build().ok()?;
        u64::try_from(later.duration_since(month).as_hours() / 24).ok()
    };
    start_ms + default.is_in_years.then(days_of_years).flatten().unwrap_or(default.days.into()) * DAY_MS
}

/// A version that is about to be added to its name.
pub(super) struct Addition<'a> {
    pub(super) id: Id,
    pub(super) name: &'a str,
    pub(super) body: Body,
    pub(super) lock: Lock,
    pub(super) precondition: &'a Precondition,
}

impl Recordings {
    /// Checks an object before its bytes are received, so that a refusal costs no upload.
    pub fn check_object(&self, bucket: &Bucket, new: &NewObject) -> Result<()> {
        check_name(&new.name)?;
        check_metadata(&new.metadata)?;
        if new.lock != Lock::default() && !bucket.settings.has_lock {
            return Err(Error::NoLock);
        }
        new.lock.retention.map_or(Ok(()), |retention| self.check_new_retention(bucket, retention))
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

    /// Checks that this region can decide a precondition. Two regions that did so could both create one name.
    pub fn check_precondition(&self, bucket: &Bucket, precondition: &Precondition) -> Result<()> {
        let home = home::home_region(&self.node, &bucket.tenant);
        if *precondition == Precondition::Nothing || home == self.node.region.id {
            return Ok(());
        }
        let home = self.node.region_name(home);
        Err(Error::Invalid(format!("a conditional upload must go to the tenant's home region, {home}")))
    }

    /// Checks a precondition against the version that is current now, for an upload that is committed later.
    pub async fn check_current(&self, bucket: &Bucket, name: &str, precondition: &Precondition) -> Result<()> {
        self.check_precondition(bucket, precondition)?;
        if *precondition == Precondition::Nothing {
            return Ok(());
        }
        let current = resolve(&self.rows(bucket, Action::RecordWrite)?, name, None).await?;
        precondition.check(current.as_ref().and_then(Version::content))
    }

    /// Makes the received bytes durable, and commits them as the current version of a name.
    pub async fn put(
        &self,
        who: &Requester,
        bucket: &Bucket,
        new: NewObject,
        precondition: &Precondition,
        incoming: Incoming,
    ) -> Result<Version> {
        self.check_object(bucket, &new)?;
        self.check_precondition(bucket, precondition)?;
        let durable = incoming.finish().await?;
        let mut commit = Commit::new(self, &durable);
        let committed = self.commit_whole(who, bucket, (&new, precondition), &durable, &mut commit).await;
        commit.end().await;
        let (bucket, version, changes) = committed?;
        self.acknowledge(&bucket, &version, changes).await?;
        Ok(version)
    }

    async fn commit_whole(
        &self,
        who: &Requester,
        bucket: &Bucket,
        (new, precondition): (&NewObject, &Precondition),
        durable: &Durable,
        commit: &mut Commit<'_>,
    ) -> Result<(Bucket, Version, VersionVector)> {
        let bucket = self.confirm(who, bucket).await?;
        let rows = self.rows(&bucket, Action::RecordWrite)?;
        let metadata = durable.bequeath(&new.metadata);
        check_metadata(&metadata)?;
        let mut needs_scan = self.scanner.get().is_some() && durable.size > 0;
        loop {
            let (blob, mut write) = commit.begin(&rows).await?;
            if std::mem::take(&mut needs_scan) {
                Box::pin(self.scan(
                    who,
                    &bucket,
                    (durable.name.id, &new.name),
                    self.copies.read(durable.name, &blob, &durable.secret, 0..blob.size),
                ))
                .await?;
            }
            let etag = hex::encode(durable.md5);
            let checksum = new.checksum.clone();
            let metadata = metadata.clone();
            let body =
                Body::Content(Content { size: durable.size, etag, checksum, metadata, layout: Layout::Whole(blob) });
            let addition = Addition { id: durable.name.id, name: &new.name, body, lock: new.lock, precondition };
            let (version, replaces) = self.add_version(who, (&bucket, &rows), addition, None, &mut write).await?;
            if let Some(changes) = commit.write(&rows, write).await? {
                self.note_replaced(&bucket, &version, replaces);
                return Ok((bucket.clone(), version, changes));
            }
        }
    }

    /// Adds the operations and guards to `write` that make a version the current one, replacing the row `old`. Also
    /// returns whether the name has earlier versions.
    pub(super) async fn add_version(
        &self,
        who: &Requester,
        (bucket, rows): (&Bucket, &Rows<'_>),
        Addition { id, name, body, mut lock, precondition }: Addition<'_>,
        old: Option<&Row>,
        write: &mut Write,
    ) -> Result<(Version, bool)> {
        let span = Kind::Version.named(name);
        let first = rows.first(&span).await?;
        let newest =
            first.as_ref().and_then(|stored| if let Row::Version(one) = &stored.row { Some(one) } else { None });
        precondition.check(newest.and_then(Version::content))?;
        let created_ms = self.node.world.clock.wall_ms();
        if let (Body::Content(_), None, Some(default)) = (&body, lock.retention, bucket.settings.default_retention) {
            lock.retention = Some(Retention { mode: default.mode, until_ms: end_ms(default, created_ms) });
        }
        let order = newest.map_or(0, |newest| newest.order + 1).max(created_ms << 16);
        let is_null = bucket.settings.versioning != Versioning::Enabled;
        let region = self.node.region.id;
        let version = Version { id, name: name.into(), order, created_ms, region, is_null, body, lock };
        if let Some(restricted) = Box::pin(rows.displaced_by(&version)).await? {
            return Err(rows.refusal(who, restricted).await);
        }
        // A copy whose source was restricted while it ran, or a restricted upload.
        if rows.restricts(&version) {
            return Err(rows.refusal(who, id).await);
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
                ("sources", metadata.headers.get(lineage::SOURCES)),
            ];
            links.into_iter().filter(|(_, text)| text.is_some()).for_each(|(name, text)| values[name] = json!(text));
        }
        let mut draft = self.draft(who, action, rows, &id.to_string());
        draft.values = Some((None, Some(json!({"recording": values}).to_string())));
        write.drafts.push(draft);
        write.guards.push(is_first(&span, first.as_ref()));
        write.is_strong = *precondition != Precondition::Nothing;
        write.ops.push(Row::Version(version.clone()).write(rows.table, old));
        write.ops.extend(version.subject_rows().iter().map(|row| row.write(rows.table, None)));
        Ok((version, first.is_some()))
    }

    /// Queues a purge of the versions that a committed one may have replaced.
    pub(super) fn note_replaced(&self, bucket: &Bucket, version: &Version, has_earlier: bool) {
        if version.is_null && has_earlier {
            self.replaced.add(bucket.tenant.id, bucket.id, &version.name);
        }
    }

    /// Waits until as many other regions have a committed version, with its bytes, as the bucket or the tenant's
    /// recovery point demands. Too few is an error, because S3 clients treat every 2xx as full success.
    pub(super) async fn acknowledge(&self, bucket: &Bucket, version: &Version, changes: VersionVector) -> Result<()> {
        let is_guarded = self.node.control().safeguard(bucket.tenant.id, safeguard::RECOVERY_POINT).is_some();
        let wanted = usize::from(bucket.settings.remote_copies).max(is_guarded.into());
        let name = blobs::BlobName { id: version.id, tenant: bucket.tenant.id, bucket: bucket.id };
        if wanted == 0 || self.repair.replicate(&bucket.tenant, name, changes, wanted).await {
            return Ok(());
        }
        Err(Error::unavailable(format!(
            "the recording is stored in this region, but fewer than {wanted} other regions have confirmed it: keep your \
             copy, and upload it again"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_retention_in_years_ends_on_the_anniversary() {
        let ms = |day: &str| format!("{day}T10:00:00Z").parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        let end = |day, is_in_years| {
            end_ms(DefaultRetention { mode: model::bucket::LockMode::Compliance, days: 7 * 365, is_in_years }, ms(day))
        };
        assert_eq!(end("2027-01-04", true), ms("2034-01-04"));
        assert_eq!(end("2028-02-29", true), ms("2035-03-01"));
        assert_eq!(end("2027-01-04", false), ms("2034-01-02"));
    }
}
