//! Repeats the search for the person of an erasure: when it has started, when it has ended, when a lock or restriction
//! has ended, and after a restore. Matches that may be erased get an erasure of their own, and the rest is listed in
//! the certificate.
//!
//! The leader of the tenant's group in its home region does this. Each step is safe to repeat.
//!
//! Invariant: a verification is final only once the erasure and all its continuations have ended, and a search has
//! found nothing more that can be erased.

use super::parse::Order;
use super::replicas::lagging;
use super::requests::{is_followed, restricted_by, table_name};
use super::task::draft;
use crate::defects;
use crate::replication::home;
use crate::retention::search::{Found, Hit, Search};
use crate::retention::{Retention, Wanted};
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
const PAUSE_FACTOR: u32 = 4;

/// Returns the searches of a tenant's erasures that would have found a record written at this time. Restores use them
/// to leave such a record out.
pub fn covering<'a>(
    control: &'a ControlState,
    tenant: TenantId,
    table: TableId,
    key: &'a str,
    at_ms: u64,
) -> impl Iterator<Item = &'a Fingerprints> {
    let own = control.erasures.values().filter(move |erasure| erasure.tenant == tenant);
    let searches = own.filter_map(|erasure| erasure.follow_up.as_ref()).filter(|one| !one.person.hashes.is_empty());
    searches
        .filter(move |one| at_ms + SKEW_MS_MAX <= one.searched_ms && !contains_key(&one.spared, table, key))
        .map(|one| &one.person)
}

/// Runs until the node stops.
pub async fn run(topic: Arc<Retention>) {
    let node = &*topic.node;
    let mut changes = node.control.machine.subscribe();
    let mut pauses = BTreeMap::<u64, Instant>::new();
    loop {
        let control = node.control();
        pauses.retain(|_, until| *until > Instant::now());
        for (id, erasure) in control.erasures.iter().filter(|(_, erasure)| is_followed(erasure)) {
            let Some((owner, follow_up)) = control.tenants.get(&erasure.tenant).zip(erasure.follow_up.as_ref()) else {
                continue;
            };
            let work = Work { topic: &topic, control: &control, owner, id: *id, erasure, follow_up };
            if pauses.contains_key(id) || !work.is_turn() {
                continue;
            }
            let began = Instant::now();
            let waits = Box::pin(work.advance())
                .await
                .inspect_err(|error| tracing::debug!(%error, id, "an erasure is not verified"));
            if waits.unwrap_or(true) {
                pauses.insert(*id, Instant::now() + POLL_INTERVAL.max(PAUSE_FACTOR * began.elapsed()));
            }
        }
        let next = pauses.values().copied().fold(Instant::now() + POLL_INTERVAL, Instant::min);
        let _ = tokio::time::timeout_at(next, changes.changed()).await;
    }
}

struct Work<'a> {
    topic: &'a Retention,
    control: &'a ControlState,
    owner: &'a Arc<Tenant>,
    id: u64,
    erasure: &'a Erasure,
    follow_up: &'a ErasureFollowUp,
}

fn names(erasure: &Erasure, table: TableId, key: &str) -> bool {
    matches!(&erasure.subject, ErasureScope::Records(keys) if contains_key(keys, table, key))
}

impl Work<'_> {
    fn is_turn(&self) -> bool {
        let node = &self.topic.node;
        let tenant = self.owner.id;
        let is_over =
            |last: &ErasureVerification| last.is_final && last.waiting.is_empty() && last.unsearched.is_empty();
        !self.follow_up.verification.as_ref().is_some_and(is_over)
            && !self.control.is_deleted(tenant)
            && !self.control.retention.holds.contains_key(&tenant)
            && self.owner.allows_region(node.region.id)
            && home::of(node, self.owner) == node.region.id
            && node.tenant_group(tenant).group.is_leader()
    }

    /// Returns the erasure and those that continue it.
    fn family(&self) -> Vec<(u64, &Erasure)> {
        let continues = |one: &Erasure| one.follow_up.as_ref().is_some_and(|of| of.continues == Some(self.id));
        let later = self.control.erasures.range(self.id..).map(|(id, erasure)| (*id, &**erasure));
        later.filter(|(id, erasure)| *id == self.id || continues(erasure)).collect()
    }

    /// Runs a search if one is due. Returns whether to back off, because further progress does not depend on the
    /// control plane alone.
    async fn advance(&self) -> ApiResult<bool> {
        let node = &*self.topic.node;
        let family = self.family();
        let last = self.follow_up.verification.as_ref();
        let has_ended = family.iter().all(|(_, erasure)| erasure.ended_ms.is_some());
        // While only nodes are missing, another search would find nothing new.
        if let Some(last) = last.filter(|last| last.is_final || !has_ended)
            && (last.unsearched.is_empty() || has_ended && last.unsearched == lagging(node, &family).await)
            && self.obstacles(&last.waiting).await?.len() == iter_keys(&last.waiting).count()
        {
            return Ok(!last.waiting.is_empty() || !last.unsearched.is_empty());
        }
        let ErasureFollowUp { person, searched_ms, .. } = self.follow_up;
        if person.has_values {
            let draft = draft(node, self.id, self.owner.id, audit::Action::RecordErase);
            self.topic.consumers.erase_searches(self.owner, person, *searched_ms, draft).await?;
        }
        let at_ms = node.world.clock.wall_ms();
        let known = self.known(&family);
        let mut found = self.search(known.clone()).await;
        let mut due = self.sort(&mut found, &family, &known);
        let mut result = ErasureVerification {
            at_ms,
            remains: found.remains,
            unsearched: found.unsearched,
            ..ErasureVerification::default()
        };
        for (table, key, remains) in self.obstacles(&due).await? {
            remains.merge_into(&mut result.remains);
            insert_key(&mut result.waiting, table, &key);
            due.entry(table).or_default().remove(&key);
        }
        due.retain(|_, keys| !keys.is_empty() && !node.home_group().machine.has_defect(defects::ERASURE_ABANDONED));
        result.is_final = has_ended && due.is_empty();
        if result.is_final && !node.home_group().machine.has_defect(defects::VERIFIED_BY_MAJORITY) {
            result.unsearched.extend(lagging(node, &family).await);
        }
        let waits = !result.unsearched.is_empty() || !due.is_empty();
        if !due.is_empty() {
            let next = ErasureFollowUp {
                continues: Some(self.id),
                request: self.follow_up.request.clone(),
                ..ErasureFollowUp::default()
            };
            let draft = draft(node, self.id, self.owner.id, audit::Action::RecordErase);
            self.topic.carry_out(self.owner, Order::of(self.control, self.owner, due, next), draft).await?;
        }
        if last.is_none_or(|last| *last != ErasureVerification { at_ms: last.at_ms, ..result.clone() }) {
            let change = ErasureChange::Verified(self.id, self.erasure.ended_ms, result);
            let draft = draft(node, self.id, self.owner.id, audit::Action::DataErased);
            node.submit_control(&ControlCommand::Erase { change, draft }).await?;
        }
        Ok(waits)
    }

    /// Returns the keys that the erasures have named or retained.
    fn known(&self, family: &[(u64, &Erasure)]) -> KeysByTable {
        let mut known = KeysByTable::new();
        for (_, erasure) in family {
            let ErasureScope::Records(keys) = &erasure.subject else { continue };
            let retained = erasure.recordings.iter().flat_map(|found| &found.retained);
            for (table, key) in iter_keys(keys).chain(retained.map(|(table, id, _)| (*table, id.as_str()))) {
                insert_key(&mut known, table, key);
            }
        }
        known
    }

    async fn search(&self, known: KeysByTable) -> Found {
        let ErasureFollowUp { person, spared, searched_ms, .. } = self.follow_up.clone();
        let mut search = Search::new(&self.topic.node, self.owner, person, (known, spared), searched_ms);
        loop {
            if let Some(found) = search.advance(self.topic, self.owner, POLL_INTERVAL).await {
                return found;
            }
        }
    }

    /// Returns the matches to erase, and adds those that stay to the remains.
    fn sort(&self, found: &mut Found, family: &[(u64, &Erasure)], known: &KeysByTable) -> KeysByTable {
        let mut due = KeysByTable::new();
        for ((table, key), hit) in &found.hits {
            let erasures = || family.iter().filter(|(_, erasure)| names(erasure, *table, key));
            let is_new_record = hit.evidence.is_later
                && !self.control.is_bucket(self.owner.id, *table)
                && matches!(hit.evidence.reason, MatchReason::Named | MatchReason::Copy);
            if is_new_record || erasures().any(|(_, erasure)| erasure.ended_ms.is_none()) {
                continue;
            }
            let why = if erasures().any(|(id, _)| *id != self.id && !self.control.pre_restore_progress.contains_key(id))
                && !hit.evidence.is_later
            {
                "erasing them again has not removed them"
            } else if self.may_erase(*table, hit, contains_key(known, *table, key), found.unsearched.is_empty()) {
                insert_key(&mut due, *table, key);
                continue;
            } else {
                "they are newer than the search, or may be somebody else's: find and erase again"
            };
            self.remains(*table, why, None).merge_into(&mut found.remains);
        }
        for (table, _) in iter_keys(&self.follow_up.spared) {
            self.remains(table, "they were removed from the request", None).merge_into(&mut found.remains);
        }
        due
    }

    /// Returns whether a match may be erased. Nobody reviews these matches, so they are limited to those that the first
    /// search has seen, or could not see.
    fn may_erase(&self, table: TableId, hit: &Hit, is_known: bool, is_complete: bool) -> bool {
        let is_certain = !hit.evidence.is_doubtful && !hit.evidence.is_later;
        let is_earlier = is_certain && hit.evidence.at_ms + SKEW_MS_MAX <= self.follow_up.searched_ms;
        let is_restored = self.control.pre_restore_progress.contains_key(&self.id);
        if !self.control.is_bucket(self.owner.id, table) {
            return is_earlier && !hit.has_later && (is_known || is_restored);
        }
        let was_partial = self.erasure.recordings.as_ref().is_some_and(|first| {
            first.has_more || !first.unreached.is_empty() || first.retained_count > first.retained.len() as u64
        });
        is_known || is_certain && is_complete && !hit.exists || is_earlier && (is_restored || was_partial)
    }

    /// Returns the records and recordings among `keys` that a restriction or a lock protects.
    async fn obstacles(&self, keys: &KeysByTable) -> ApiResult<Vec<(TableId, String, ResidualData)>> {
        let mut kept = Vec::new();
        let own = self.follow_up.request.as_deref();
        for (table, keys) in keys {
            let mut free = Wanted::default();
            for key in keys {
                match restricted_by(self.control, self.owner.id, (*table, key), own) {
                    Some(request) => {
                        kept.push((
                            *table,
                            key.clone(),
                            self.remains(*table, &format!("the request {request} restricts them"), None),
                        ));
                    }
                    None => drop(free.versions.insert(key.clone())),
                }
            }
            if self.control.is_bucket(self.owner.id, *table) {
                for version in self.topic.buckets.locate(self.owner, *table, &free, usize::MAX).await? {
                    kept.extend(
                        version.lock.map(|(why, until_ms)| (*table, version.id, self.remains(*table, why, until_ms))),
                    );
                }
            }
        }
        Ok(kept)
    }

    fn remains(&self, table: TableId, why: &str, until_ms: Option<u64>) -> ResidualData {
        ResidualData::new(format!("matches in {}", table_name(self.control, self.owner.id, table)), why, until_ms)
    }
}
