//! Restores the recordings of a backup into a running cluster: versions that were deleted, and files that are lost.
//!
//! Invariant: only the parts that the node requests are uploaded, so a repeated run continues an interrupted one. A
//! bucket of another name gets its lifecycle rules disabled.

use crate::connection::Client;
use crate::terminal::show::{now_ms, sanitise};
use anyhow::{Context as _, Result};
use backup::restore::RestoreSource;
use backup::restore::scratch::RestoredTenant;
use futures::{StreamExt as _, stream};
use holdfast_client::Method;
use model::Table;
use model::bucket::{DefaultRetention, LifecycleRule, RETENTION_DAYS_MAX};
use model::duration::DAY_MS;
use recordings::objects::{RestoreStep, RestoredPart};
use recordings::row::{Row, Version, VersionBody};
use recordings::types::{BucketChanges, BucketRetention, BucketRule, NewBucket, RestoreProgress, RestoreState};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

const CONCURRENCY: usize = 8;
/// The total size of the parts that are in memory at once. A larger part is uploaded alone.
const BUFFER_MIB_MAX: u32 = 256;
/// The timeout of an upload is this, plus the time that its bytes take at the slowest accepted rate.
const TIMEOUT_MIN: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND_MIN: u64 = 100_000;

/// The recordings of a bucket to restore.
#[derive(clap::Args, Default)]
pub struct RecordingSelection {
    /// Only the recording of this name, with all its versions. Can be repeated.
    #[arg(long)]
    name: Vec<String>,
    /// Only the recordings whose names begin with this.
    #[arg(long, default_value = "", hide_default_value = true, conflicts_with = "name")]
    prefix: String,
    /// Restore into this bucket instead, such as a recording that was overwritten without versioning.
    #[arg(long, value_name = "BUCKET")]
    into: Option<String>,
}

pub(super) struct RecordingRestore<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a RestoreSource,
    pub(super) scratch: &'a RestoredTenant,
    pub(super) bucket: &'a Table,
    pub(super) selection: &'a RecordingSelection,
}

impl RecordingRestore<'_> {
    fn target_bucket(&self) -> &str {
        self.selection.into.as_ref().unwrap_or(&self.bucket.name)
    }

    /// Returns the next selected versions after a key, and the key to go on with.
    fn next_versions(&self, after: Option<String>) -> Result<(Vec<Version>, Option<String>)> {
        let (records, next) = block_in_place(|| self.scratch.records(self.bucket, after))?;
        let mut versions = Vec::new();
        let RecordingSelection { name, prefix, .. } = self.selection;
        for (_, record) in records.iter().filter(|(_, record)| record.exists()) {
            if let Row::Version(mut version) = Row::from_record(record)?
                && version.name.starts_with(prefix)
                && (name.is_empty() || name.contains(&version.name))
            {
                self.scratch.apply_later_lock(self.bucket, &mut version);
                versions.push(version);
            }
        }
        Ok((versions, next))
    }

    /// Returns the order of each name's newest version without versioning. Fails if the selection matches nothing.
    fn newest_unversioned(&self) -> Result<BTreeMap<String, u64>> {
        let mut newest = BTreeMap::<String, u64>::new();
        let mut after = None;
        let mut is_empty = true;
        let mut unmatched = self.selection.name.clone();
        loop {
            let (versions, next) = self.next_versions(after)?;
            is_empty &= versions.is_empty();
            unmatched.retain(|name| versions.iter().all(|version| version.name != *name));
            for version in versions.into_iter().filter(|version| version.is_null) {
                let order = newest.entry(version.name).or_default();
                *order = version.order.max(*order);
            }
            after = next;
            if after.is_none() {
                break;
            }
        }
        let prefix = Some(&self.selection.prefix).filter(|prefix| is_empty && !prefix.is_empty());
        match unmatched.first().or(prefix) {
            Some(name) => {
                anyhow::bail!("{} had no recording {name:?} at that point in time: give another --at", self.bucket.name)
            }
            None => Ok(newest),
        }
    }

    /// Creates the bucket as it was, if there is none. Returns whether it has got its lifecycle rules.
    async fn create_bucket(&self) -> Result<bool> {
        let path = format!("/v1/tenants/{}/buckets", self.scratch.tenant.name);
        if self.client.find::<serde_json::Value>(&format!("{path}/{}", self.target_bucket())).await?.is_some() {
            return Ok(true);
        }
        let (settings, limits) = self.scratch.bucket_settings(self.bucket).context("the table is not a bucket")?;
        let longest_lock_days = limits.longest_lock_days;
        // The API takes days, so years get their leap days.
        let days = |retention: DefaultRetention| {
            let leap_days = if retention.is_in_years { (retention.days / 365).div_ceil(4) } else { 0 };
            (retention.days + leap_days).min(longest_lock_days.unwrap_or(RETENTION_DAYS_MAX))
        };
        let new = NewBucket {
            name: self.target_bucket().to_owned(),
            versioning: Some(settings.versioning.into()),
            object_lock: settings.has_lock,
            default_retention: settings
                .default_retention
                .map(|retention| BucketRetention { mode: retention.mode.into(), days: days(retention) }),
            remote_copies: settings.remote_copies,
            longest_lock_days,
            move_out_days: limits.move_out_days,
        };
        self.client.post(&path, &new).await?;
        if let Some(ms) = self.scratch.retention_ms(self.bucket) {
            let period = format!("{}/{}={}d", self.scratch.tenant.name, self.target_bucket(), ms.div_ceil(DAY_MS));
            eprintln!(
                "holdfast: only the platform can restore the retention period: `holdfast retention change {period}`"
            );
        }
        Ok(limits.lifecycle.is_empty()
            || self.set_lifecycle_rules(&format!("{path}/{}", self.target_bucket()), limits.lifecycle).await)
    }

    /// Sets the lifecycle rules, and returns whether that worked. A bucket of another name gets them disabled, because
    /// they could purge the recordings that it is meant to rescue.
    async fn set_lifecycle_rules(&self, path: &str, rules: Vec<LifecycleRule>) -> bool {
        let name = self.target_bucket();
        let is_other_bucket = self.target_bucket() != self.bucket.name;
        let rule = |rule: LifecycleRule| BucketRule { disabled: is_other_bucket || !rule.is_enabled, ..rule.into() };
        let changes = BucketChanges { lifecycle: Some(rules.into_iter().map(rule).collect()), ..Default::default() };
        let result = self.client.patch(path, &changes).await;
        match &result {
            Ok(_) if is_other_bucket => {
                eprintln!("holdfast: {name} has the lifecycle rules of {}, disabled", self.bucket.name)
            }
            Ok(_) => eprintln!("holdfast: {name} has its lifecycle rules again, which purge what has expired since"),
            Err(error) => {
                let rules = sanitise(&serde_json::json!(changes).to_string());
                eprintln!(
                    "holdfast: {name} has not got its lifecycle rules: {error:#}\nSend PATCH {path} with {rules}"
                );
            }
        }
        result.is_ok()
    }

    /// Restores the versions, and prints the result. Returns whether none has failed.
    pub(super) async fn run(&self) -> Result<bool> {
        model::bucket::check_name(self.target_bucket()).map_err(|reason| anyhow::anyhow!("--into: {reason}"))?;
        let newest = self.newest_unversioned()?;
        let buffers = Semaphore::new(BUFFER_MIB_MAX as usize);
        let has_rules = self.create_bucket().await?;
        // Another bucket has a period of its own.
        let period_ms =
            self.scratch.latest_retention_ms(self.bucket).filter(|_| self.target_bucket() == self.bucket.name);
        let is_expired = |version: &Version| period_ms.is_some_and(|ms| version.uploaded_ms() + ms < now_ms());
        let mut expired_count = 0;
        let mut counts = BTreeMap::<RestoreState, u64>::new();
        let mut after = None;
        loop {
            let (versions, next) = self.next_versions(after)?;
            let steps = versions.into_iter().map(|mut version| {
                if self.target_bucket() != self.bucket.name {
                    version.mark_as_copy_from(self.bucket.id);
                }
                let is_replaced =
                    version.body == VersionBody::Deletion || version.is_null && newest[&version.name] > version.order;
                RestoreStep { version, is_replaced, part: None }
            });
            let mut results = stream::iter(steps)
                .map(async |step| (self.restore_version(&step, &buffers).await, step))
                .buffer_unordered(CONCURRENCY);
            while let Some((state, step)) = results.next().await {
                let state = state.context("the restore was interrupted: run this again to continue")?;
                if state == RestoreState::Replaced && !step.is_replaced {
                    eprintln!(
                        "holdfast: {} was overwritten: it needs `restore recordings --into`",
                        sanitise(&step.version.name)
                    );
                }
                if state == RestoreState::Restored && !step.is_replaced && is_expired(&step.version) {
                    expired_count += 1;
                    eprintln!("holdfast: {} is older than the retention period", sanitise(&step.version.name));
                }
                *counts.entry(state).or_default() += u64::from(!step.is_replaced);
            }
            after = next;
            if after.is_none() {
                break;
            }
        }
        let count = |state| counts.get(&state).copied().unwrap_or(0);
        let others = [
            (RestoreState::Present, "were intact"),
            (RestoreState::Withheld, "are erased or restricted"),
            (RestoreState::Replaced, "were overwritten"),
            (RestoreState::Incomplete, "FAILED"),
        ];
        let others = others
            .iter()
            .filter(|(state, _)| count(*state) > 0)
            .map(|(state, text)| format!(", {} {text}", count(*state)));
        let tenant = &self.scratch.tenant.name;
        let restored = count(RestoreState::Restored);
        println!("{tenant}/{}: {restored} versions restored{}", self.target_bucket(), others.collect::<String>());
        if expired_count > 0 {
            eprintln!(
                "holdfast: warning: {expired_count} of them are purged again within an hour, unless they are locked or held, \
                 or the period was lengthened after the last backup: lengthen it with `holdfast retention change` and run \
                 this again, or restore --into another bucket"
            );
        }
        Ok(has_rules && count(RestoreState::Incomplete) == 0)
    }

    async fn restore_version(&self, step: &RestoreStep, buffers: &Semaphore) -> Result<RestoreState> {
        let RestoreProgress { state, wanted } = self.send(step, encode_header(step)).await?;
        let parts = step.version.blob_parts();
        if wanted.is_empty() {
            return Ok(state);
        }
        let fail = |reason: String| {
            eprintln!("holdfast: {}: {}", sanitise(&step.version.name), sanitise(&reason));
            Ok(RestoreState::Incomplete)
        };
        for position in wanted {
            let part = parts.get(usize::from(position)).context("the live version has other parts")?;
            let _permit = buffers.acquire_many(BUFFER_MIB_MAX.min((part.size >> 20) as u32)).await?;
            match block_in_place(|| self.read_part(step, position, part.id)) {
                Ok(body) => self.send(step, body).await?,
                // One damaged file must not stop the restore of the others.
                Err(error) => return fail(format!("{error:#}")),
            };
        }
        match self.send(step, encode_header(step)).await?.state {
            RestoreState::Present => Ok(RestoreState::Restored),
            RestoreState::Incomplete => fail("too few nodes have stored it".into()),
            state => Ok(state),
        }
    }

    fn read_part(&self, step: &RestoreStep, position: u16, id: recordings::Id) -> Result<Vec<u8>> {
        let row = self.scratch.row(self.bucket, id)?;
        let checksum = if let Row::Part(part) = &row { part.checksum.clone() } else { None };
        let mut body = encode_header(&RestoreStep { part: Some(RestoredPart { position, checksum }), ..step.clone() });
        self.scratch.read_blob(self.source, self.bucket, row.blob().context("the row has no file")?, &mut body)?;
        Ok(body)
    }

    async fn send(&self, step: &RestoreStep, body: Vec<u8>) -> Result<RestoreProgress> {
        let path = format!("/v1/restores/{}/{}", self.scratch.tenant.name, self.target_bucket());
        let timeout = upload_timeout(step.version.content().map_or(0, |content| content.size));
        let client = self.client.with_timeout(timeout);
        client
            .send(Method::PUT, &path, |request| request.body("application/octet-stream", body).within(timeout))
            .await?
            .parse()
    }
}

pub(super) fn upload_timeout(size_bytes: u64) -> Duration {
    TIMEOUT_MIN + Duration::from_secs(size_bytes / BYTES_PER_SECOND_MIN)
}

/// Encodes a step with a length prefix. The bytes of a part follow it in the request body.
fn encode_header(step: &RestoreStep) -> Vec<u8> {
    let encoded = model::codec::encode(step);
    [&(encoded.len() as u32).to_be_bytes(), &encoded[..]].concat()
}
