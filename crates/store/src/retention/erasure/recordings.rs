//! The recordings of a person: finds them, and turns them into keys of rows, which are erased as records are.
//!
//! Invariant: names and subjects stay in the tenant's regions. The control plane gets only ids and keyed hashes.

use crate::retention::{LocatedVersion, RecordingSelector, Retention};
use crate::types::{ErasedRecordings as RecordingsView, RetainedVersion};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use futures::future::try_join_all;
use identity::Action;
use machine::control::ControlState;
use machine::control::erasure::{ErasedRecordings, Erasure};
use machine::draft::AuditDraft;
use model::{TableId, Tenant, bucket};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of buckets that are searched at once. Each search waits for the regions that do not respond.
const CONCURRENT_BUCKETS_MAX: usize = 128;
/// The number of keys after which an erasure takes no further bucket.
const KEYS_MAX: usize = 5_000;
/// The highest number of retained versions that an erasure lists.
const RETAINED_MAX: usize = 1_000;

impl Retention {
    /// Returns at most `limit` of the wanted versions in a bucket that the session may read, and audits them as a list.
    pub async fn find_recordings(
        &self,
        requester: &Requester,
        (tenant, name): (&str, &str),
        selector: &RecordingSelector,
        limit: usize,
    ) -> ApiResult<Vec<LocatedVersion>> {
        let target =
            self.node.authorize_table_with(Tenant::bucket, requester, Action::RecordRead, tenant, name).await?;
        if !target.table.is_bucket() {
            return Err(Problem::forbidden("the grant covers no field of the bucket"));
        }
        let versions = self.buckets.locate(&target.tenant, target.table.id, selector, limit).await?;
        let labels: Vec<String> = versions.iter().map(|version| format!("{}@", version.id)).collect();
        let draft = AuditDraft {
            resource: Some(target.record_resource("*")),
            fields: vec![bucket::field().name],
            values: Some((None, serde_json::to_string(&labels).ok())),
            ..self.node.caller_draft(requester, audit::Action::RecordingList)
        };
        self.node.write_audit(target.tenant.id, draft).await?;
        Ok(versions)
    }

    /// Hides the wanted versions that no lock keeps, and adds the keys of their rows to `records`. If no erasure names
    /// a hidden version, a repetition of the request or the collector of its bucket begins one.
    pub(super) async fn withdraw_recordings(
        &self,
        draft: &AuditDraft,
        tenant: &Arc<Tenant>,
        selectors: BTreeMap<TableId, RecordingSelector>,
        records: &mut BTreeMap<TableId, BTreeSet<String>>,
    ) -> ApiResult<ErasedRecordings> {
        self.node.check_residency(tenant)?;
        selectors.keys().try_for_each(|bucket| self.node.require_data(Action::RecordDelete, tenant, *bucket))?;
        let action = audit::Action::RecordingPurge;
        let fields = vec![bucket::field().name];
        let draft = AuditDraft { action, fields, ..draft.clone() };
        let selectors = Vec::from_iter(selectors);
        let mut results = Vec::new();
        for chunk in selectors.chunks(CONCURRENT_BUCKETS_MAX) {
            let mut calls = Vec::with_capacity(chunk.len());
            for (id, selector) in chunk {
                calls.push(self.buckets.withdraw(tenant, *id, selector.clone(), draft.clone()));
            }
            results.extend(try_join_all(calls).await?);
        }
        let mut total = ErasedRecordings::default();
        let mut key_count = 0;
        for ((table, _), result) in selectors.iter().zip(results) {
            total.retained_count += result.retained_count;
            total.retained.extend(result.retained.into_iter().map(|(id, reason)| (*table, id, reason)));
            total.unreached.extend(result.unreached);
            total.has_more |= result.has_more || key_count >= KEYS_MAX && !result.keys.is_empty();
            if key_count < KEYS_MAX && !result.keys.is_empty() {
                key_count += result.keys.len();
                total.versions += result.versions;
                records.insert(*table, result.keys);
            }
        }
        total.retained.truncate(RETAINED_MAX);
        Ok(total)
    }

    pub(super) fn recordings_view(
        &self,
        control: &ControlState,
        erasure: &Erasure,
        with_ids: bool,
    ) -> Option<RecordingsView> {
        let recordings = erasure.recordings.as_ref()?;
        let retained = |(table, id, reason): &(TableId, String, String)| {
            let candidate = control.all_tables(erasure.tenant).find(|candidate| candidate.id == *table);
            let bucket = candidate.map_or_else(|| table.to_string(), |candidate| candidate.name.clone());
            RetainedVersion { bucket, id: id.clone(), reason: reason.clone() }
        };
        Some(RecordingsView {
            erased: recordings.versions,
            retained: recordings.retained_count,
            retained_versions: recordings.retained.iter().filter(|_| with_ids).map(retained).collect(),
            more: recordings.has_more,
            unreached_regions: recordings.unreached.iter().map(|region| self.node.region_name(*region)).collect(),
        })
    }
}
