//! The recordings of a person: finds them, and turns them into keys of rows, which are erased as records are.
//!
//! Invariant: names and subjects stay in the tenant's regions. The control plane gets only ids and keyed hashes.

use crate::retention::{Located, Retention, Wanted};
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
const BUCKETS_AT_ONCE: usize = 128;
/// The number of keys after which an erasure takes no further bucket.
const KEYS_MAX: usize = 5_000;
/// The highest number of retained versions that an erasure lists.
const RETAINED_MAX: usize = 1_000;

impl Retention {
    /// Returns at most `limit` of the wanted versions in a bucket that the session may read, and audits them as a list.
    pub async fn find_recordings(
        &self,
        who: &Requester,
        (tenant, name): (&str, &str),
        wanted: &Wanted,
        limit: usize,
    ) -> ApiResult<Vec<Located>> {
        let target = self.node.authorize_table_with(Tenant::bucket, who, Action::RecordRead, tenant, name).await?;
        if !target.table.is_bucket() {
            return Err(Problem::forbidden("the grant covers no field of the bucket"));
        }
        let found = self.buckets.locate(&target.tenant, target.table.id, wanted, limit).await?;
        let seen: Vec<String> = found.iter().map(|one| format!("{}@", one.id)).collect();
        let draft = AuditDraft {
            resource: Some(target.record_resource("*")),
            fields: vec![bucket::field().name],
            values: Some((None, serde_json::to_string(&seen).ok())),
            ..self.node.caller_draft(who, audit::Action::RecordingList)
        };
        self.node.write_audit(target.tenant.id, draft).await?;
        Ok(found)
    }

    /// Hides the wanted versions that no lock keeps, and adds the keys of their rows to `records`. If no erasure names
    /// a hidden version, a repetition of the request or the collector of its bucket begins one.
    pub(super) async fn withdraw(
        &self,
        draft: &AuditDraft,
        owner: &Arc<Tenant>,
        wanted: BTreeMap<TableId, Wanted>,
        records: &mut BTreeMap<TableId, BTreeSet<String>>,
    ) -> ApiResult<ErasedRecordings> {
        self.node.check_residency(owner)?;
        wanted.keys().try_for_each(|bucket| self.node.require_data(Action::RecordDelete, owner, *bucket))?;
        let action = audit::Action::RecordingPurge;
        let fields = vec![bucket::field().name];
        let draft = AuditDraft { action, fields, ..draft.clone() };
        let wanted = Vec::from_iter(wanted);
        let mut results = Vec::new();
        for some in wanted.chunks(BUCKETS_AT_ONCE) {
            let mut calls = Vec::with_capacity(some.len());
            for (id, one) in some {
                calls.push(self.buckets.withdraw(owner, *id, one.clone(), draft.clone()));
            }
            results.extend(try_join_all(calls).await?);
        }
        let mut all = ErasedRecordings::default();
        let mut count = 0;
        for ((table, _), done) in wanted.iter().zip(results) {
            all.retained_count += done.retained_count;
            all.retained.extend(done.retained.into_iter().map(|(id, reason)| (*table, id, reason)));
            all.unreached.extend(done.unreached);
            all.has_more |= done.has_more || count >= KEYS_MAX && !done.keys.is_empty();
            if count < KEYS_MAX && !done.keys.is_empty() {
                count += done.keys.len();
                all.versions += done.versions;
                records.insert(*table, done.keys);
            }
        }
        all.retained.truncate(RETAINED_MAX);
        Ok(all)
    }

    pub(super) fn recordings_view(
        &self,
        control: &ControlState,
        erasure: &Erasure,
        with_ids: bool,
    ) -> Option<RecordingsView> {
        let found = erasure.recordings.as_ref()?;
        let retained = |(table, id, reason): &(TableId, String, String)| {
            let known = control.all_tables(erasure.tenant).find(|known| known.id == *table);
            let bucket = known.map_or_else(|| table.to_string(), |known| known.name.clone());
            RetainedVersion { bucket, id: id.clone(), reason: reason.clone() }
        };
        Some(RecordingsView {
            erased: found.versions,
            retained: found.retained_count,
            retained_versions: found.retained.iter().filter(|_| with_ids).map(retained).collect(),
            more: found.has_more,
            unreached_regions: found.unreached.iter().map(|region| self.node.region_name(*region)).collect(),
        })
    }
}
