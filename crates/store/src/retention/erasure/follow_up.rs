//! Repeats the search for the person of an erasure: when it has started, when it has ended, when a lock or restriction
//! has ended, and after a restore. Matches that may be erased get an erasure of their own, and the rest is listed in
//! the certificate.
//!
//! The leader of the tenant's group in its home region does this. Each step is safe to repeat.
//!
//! Invariant: a verification is final only once the erasure and all its continuations have ended, and a search has
//! found nothing more that can be erased.

use super::parse::ErasurePlan;
use super::replicas::lagging_nodes;
use super::requests::{needs_verification, restricting_request, table_name};
use super::task::erasure_draft;
use crate::defects;
use crate::replication::home;
use crate::retention::search::{PersonMatch, PersonSearch, PersonSearchResult};
use crate::retention::{RecordingSelector, Retention};
use crate::types::MatchReason;
use api::ApiResult;
use machine::control::erasure::{Erasure, ErasureChange, ErasureScope};
use machine::control::follow_up::{
    ErasureFollowUp, ErasureVerification, Fingerprints, KeysByTable, ResidualData, contains_key, insert_key, iter_keys,
};
use machine::control::{ControlCommand, ControlState};
use model::{TableId, Tenant, TenantId};
use replication::stamp::SKEW_MS_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval at which locks are read, and the minimum backoff before a search is repeated.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// The backoff, as a multiple of the duration of the last search.
const BACKOFF_FACTOR: u32 = 4;

/// Returns the searches of a tenant's erasures that would have found a record written at this time. Restores use them
/// to leave such a record out.
pub fn covering_searches<'a>(
    control: &'a ControlState,
    tenant: TenantId,
    table: TableId,
    key: &'a str,
    time_ms: u64,
) -> impl Iterator<Item = &'a Fingerprints> {
    let tenant_erasures = control.erasures.values().filter(move |erasure| erasure.tenant == tenant);
    let searches = tenant_erasures
        .filter_map(|erasure| erasure.follow_up.as_ref())
        .filter(|search| !search.person.hashes.is_empty());
    searches
        .filter(move |search| time_ms + SKEW_MS_MAX <= search.searched_ms && !contains_key(&search.spared, table, key))
        .map(|search| &search.person)
}

/// Runs until the node stops.
pub async fn run(topic: Arc<Retention>) {
    let node = &*topic.node;
    let mut changes = node.control.machine.subscribe();
    let mut retry_at = BTreeMap::<u64, Instant>::new();
    loop {
        let control = node.control();
        retry_at.retain(|_, deadline| *deadline > Instant::now());
        for (id, erasure) in control.erasures.iter().filter(|(_, erasure)| needs_verification(erasure)) {
            let Some((tenant, follow_up)) = control.tenants.get(&erasure.tenant).zip(erasure.follow_up.as_ref()) else {
                continue;
            };
            let job = FollowUpJob { topic: &topic, control: &control, tenant, id: *id, erasure, follow_up };
            if retry_at.contains_key(id) || !job.should_run_here() {
                continue;
            }
            let started = Instant::now();
            let should_back_off = Box::pin(job.advance())
                .await
                .inspect_err(|error| tracing::debug!(%error, id, "an erasure is not verified"));
            if should_back_off.unwrap_or(true) {
                retry_at.insert(*id, Instant::now() + POLL_INTERVAL.max(BACKOFF_FACTOR * started.elapsed()));
            }
        }
        let wake_at = retry_at.values().copied().fold(Instant::now() + POLL_INTERVAL, Instant::min);
        let _ = tokio::time::timeout_at(wake_at, changes.changed()).await;
    }
}

struct FollowUpJob<'a> {
    topic: &'a Retention,
    control: &'a ControlState,
    tenant: &'a Arc<Tenant>,
    id: u64,
    erasure: &'a Erasure,
    follow_up: &'a ErasureFollowUp,
}

fn erasure_names_key(erasure: &Erasure, table: TableId, key: &str) -> bool {
    matches!(&erasure.subject, ErasureScope::Records(keys) if contains_key(keys, table, key))
}

impl FollowUpJob<'_> {
    fn should_run_here(&self) -> bool {
        let node = &self.topic.node;
        let tenant = self.tenant.id;
        let is_verified =
            |last: &ErasureVerification| last.is_final && last.waiting.is_empty() && last.unsearched.is_empty();
        !self.follow_up.verification.as_ref().is_some_and(is_verified)
            && !self.control.is_deleted(tenant)
            && !self.control.retention.holds.contains_key(&tenant)
            && self.tenant.allows_region(node.region.id)
            && home::home_region(node, self.tenant) == node.region.id
            && node.tenant_group(tenant).group.is_leader()
    }

    /// Returns the erasure and those that continue it.
    fn erasure_chain(&self) -> Vec<(u64, &Erasure)> {
        let continues = |candidate: &Erasure| {
            candidate.follow_up.as_ref().is_some_and(|follow_up| follow_up.continues == Some(self.id))
        };
        let later = self.control.erasures.range(self.id..).map(|(id, erasure)| (*id, &**erasure));
        later.filter(|(id, erasure)| *id == self.id || continues(erasure)).collect()
    }

    /// Runs a search if one is due. Returns whether to back off, because further progress does not depend on the
    /// control plane alone.
    async fn advance(&self) -> ApiResult<bool> {
        let node = &*self.topic.node;
        let chain = self.erasure_chain();
        let last = self.follow_up.verification.as_ref();
        let has_ended = chain.iter().all(|(_, erasure)| erasure.ended_ms.is_some());
        // While only nodes are missing, another search would find nothing new.
        if let Some(last) = last.filter(|last| last.is_final || !has_ended)
            && (last.unsearched.is_empty() || has_ended && last.unsearched == lagging_nodes(node, &chain).await)
            && self.protected_records(&last.waiting).await?.len() == iter_keys(&last.waiting).count()
        {
            return Ok(!last.waiting.is_empty() || !last.unsearched.is_empty());
        }
        let ErasureFollowUp { person, searched_ms, .. } = self.follow_up;
        if person.has_values {
            let draft = erasure_draft(node, self.id, self.tenant.id, audit::Action::RecordErase);
            self.topic.consumers.erase_searches(self.tenant, person, *searched_ms, draft).await?;
        }
        let time_ms = node.world.clock.wall_ms();
        let known_keys = self.known_keys(&chain);
        let mut search_result = self.search(known_keys.clone()).await;
        let mut to_erase = self.classify_hits(&mut search_result, &chain, &known_keys);
        let mut result = ErasureVerification {
            at_ms: time_ms,
            remains: search_result.remains,
            unsearched: search_result.unsearched,
            ..ErasureVerification::default()
        };
        for (table, key, remains) in self.protected_records(&to_erase).await? {
            remains.merge_into(&mut result.remains);
            insert_key(&mut result.waiting, table, &key);
            to_erase.entry(table).or_default().remove(&key);
        }
        to_erase
            .retain(|_, keys| !keys.is_empty() && !node.home_group().machine.has_defect(defects::ERASURE_ABANDONED));
        result.is_final = has_ended && to_erase.is_empty();
        if result.is_final && !node.home_group().machine.has_defect(defects::VERIFIED_BY_MAJORITY) {
            result.unsearched.extend(lagging_nodes(node, &chain).await);
        }
        let should_back_off = !result.unsearched.is_empty() || !to_erase.is_empty();
        if !to_erase.is_empty() {
            let continuation = ErasureFollowUp {
                continues: Some(self.id),
                request: self.follow_up.request.clone(),
                ..ErasureFollowUp::default()
            };
            let draft = erasure_draft(node, self.id, self.tenant.id, audit::Action::RecordErase);
            self.topic
                .start_erasure(
                    self.tenant,
                    ErasurePlan::from_keys(self.control, self.tenant, to_erase, continuation),
                    draft,
                )
                .await?;
        }
        if last.is_none_or(|last| *last != ErasureVerification { at_ms: last.at_ms, ..result.clone() }) {
            let change = ErasureChange::Verified(self.id, self.erasure.ended_ms, result);
            let draft = erasure_draft(node, self.id, self.tenant.id, audit::Action::DataErased);
            node.submit_control(&ControlCommand::Erase { change, draft }).await?;
        }
        Ok(should_back_off)
    }

    /// Returns the keys that the erasures have named or retained.
    fn known_keys(&self, chain: &[(u64, &Erasure)]) -> KeysByTable {
        let mut known_keys = KeysByTable::new();
        for (_, erasure) in chain {
            let ErasureScope::Records(keys) = &erasure.subject else { continue };
            let retained = erasure.recordings.iter().flat_map(|recordings| &recordings.retained);
            for (table, key) in iter_keys(keys).chain(retained.map(|(table, id, _)| (*table, id.as_str()))) {
                insert_key(&mut known_keys, table, key);
            }
        }
        known_keys
    }

    async fn search(&self, known_keys: KeysByTable) -> PersonSearchResult {
        let ErasureFollowUp { person, spared, searched_ms, .. } = self.follow_up.clone();
        let mut search = PersonSearch::new(&self.topic.node, self.tenant, person, (known_keys, spared), searched_ms);
        loop {
            if let Some(search_result) = search.advance(self.topic, self.tenant, POLL_INTERVAL).await {
                return search_result;
            }
        }
    }

    /// Returns the matches to erase, and adds those that stay to the remains.
    fn classify_hits(
        &self,
        search_result: &mut PersonSearchResult,
        chain: &[(u64, &Erasure)],
        known_keys: &KeysByTable,
    ) -> KeysByTable {
        let mut to_erase = KeysByTable::new();
        for ((table, key), hit) in &search_result.hits {
            let erasures = || chain.iter().filter(|(_, erasure)| erasure_names_key(erasure, *table, key));
            let is_new_record = hit.evidence.is_later
                && !self.control.is_bucket(self.tenant.id, *table)
                && matches!(hit.evidence.reason, MatchReason::Named | MatchReason::Copy);
            if is_new_record || erasures().any(|(_, erasure)| erasure.ended_ms.is_none()) {
                continue;
            }
            let reason = if erasures()
                .any(|(id, _)| *id != self.id && !self.control.pre_restore_progress.contains_key(id))
                && !hit.evidence.is_later
            {
                "erasing them again has not removed them"
            } else if self.may_erase(
                *table,
                hit,
                contains_key(known_keys, *table, key),
                search_result.unsearched.is_empty(),
            ) {
                insert_key(&mut to_erase, *table, key);
                continue;
            } else {
                "they are newer than the search, or may be somebody else's: find and erase again"
            };
            self.describe_remains(*table, reason, None).merge_into(&mut search_result.remains);
        }
        for (table, _) in iter_keys(&self.follow_up.spared) {
            self.describe_remains(table, "they were removed from the request", None)
                .merge_into(&mut search_result.remains);
        }
        to_erase
    }

    /// Returns whether a match may be erased. Nobody reviews these matches, so they are limited to those that the first
    /// search has seen, or could not see.
    fn may_erase(&self, table: TableId, hit: &PersonMatch, is_known: bool, is_complete: bool) -> bool {
        let is_certain = !hit.evidence.is_doubtful && !hit.evidence.is_later;
        let is_earlier = is_certain && hit.evidence.at_ms + SKEW_MS_MAX <= self.follow_up.searched_ms;
        let is_restored = self.control.pre_restore_progress.contains_key(&self.id);
        if !self.control.is_bucket(self.tenant.id, table) {
            return is_earlier && !hit.has_later && (is_known || is_restored);
        }
        let was_partial = self.erasure.recordings.as_ref().is_some_and(|first| {
            first.has_more || !first.unreached.is_empty() || first.retained_count > first.retained.len() as u64
        });
        is_known || is_certain && is_complete && !hit.exists || is_earlier && (is_restored || was_partial)
    }

    /// Returns the records and recordings among `keys` that a restriction or a lock protects.
    async fn protected_records(&self, keys: &KeysByTable) -> ApiResult<Vec<(TableId, String, ResidualData)>> {
        let mut protected = Vec::new();
        let own_request = self.follow_up.request.as_deref();
        for (table, keys) in keys {
            let mut unrestricted = RecordingSelector::default();
            for key in keys {
                match restricting_request(self.control, self.tenant.id, (*table, key), own_request) {
                    Some(request) => {
                        protected.push((
                            *table,
                            key.clone(),
                            self.describe_remains(*table, &format!("the request {request} restricts them"), None),
                        ));
                    }
                    None => drop(unrestricted.versions.insert(key.clone())),
                }
            }
            if self.control.is_bucket(self.tenant.id, *table) {
                for version in self.topic.buckets.locate(self.tenant, *table, &unrestricted, usize::MAX).await? {
                    protected.extend(version.lock.map(|(reason, until_ms)| {
                        (*table, version.id, self.describe_remains(*table, reason, until_ms))
                    }));
                }
            }
        }
        Ok(protected)
    }

    fn describe_remains(&self, table: TableId, reason: &str, until_ms: Option<u64>) -> ResidualData {
        ResidualData::new(format!("matches in {}", table_name(self.control, self.tenant.id, table)), reason, until_ms)
    }
}
