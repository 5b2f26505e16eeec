//! Prevents duplicate alerts when a shard replays its events under changed rules, as after a restore.
//!
//! A backup has alerts and events, but not the shards' positions, so a restored shard reads all events again. Normally
//! that yields the same alert ids, and nothing is stored twice. But an alert's id includes the semantic hash of its
//! rule, so an edited rule gives the same finding a new id. This module recomputes the id with each earlier hash of the
//! rule, and drops the new alert if that id is stored.
//!
//! Invariant: an alert is dropped only if one with the same tenant, rule id, group key and events is stored and not
//! superseded.

use crate::incidents::cache::{StoredAlert, load_alert};
use detection::engine::Effect;
use detection::{Alert, AlertId, RuleReference, SemanticHash};
use machine::command::RowUpdate;
use machine::control::platform;
use model::codec::{decode, encode};
use replica::Node;
use replica::leases::handle::LeaseHandle;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The key prefixes of the checkpoint rows for `rule_hashes` and `stored_ids`. The rest of a key is a hash of the
/// value.
const RULE_HASH_PREFIX: &[u8] = b"e";
const STORED_ID_PREFIX: &[u8] = b"a";

/// Maps replayed alerts to their stored duplicates. Its size is bounded by the alerts that were stored when the replay
/// started.
pub(super) struct ReplayDeduplicator {
    /// The id and semantic hash of each rule that raised one of those alerts.
    rule_hashes: BTreeSet<(Arc<str>, SemanticHash)>,
    /// Maps the id of each dropped alert to the id of its stored duplicate.
    stored_ids: BTreeMap<AlertId, AlertId>,
    /// The rows for the next checkpoint, so that the next leaseholder can continue the replay.
    pending_rows: Vec<RowUpdate>,
}

impl ReplayDeduplicator {
    /// Loads the state of the last checkpoint. A shard without positions starts a replay, and collects the rule hashes
    /// of all stored alerts.
    pub(super) async fn restore(lease: &LeaseHandle, has_positions: bool) -> Self {
        let rule_hashes = decode_rows(lease.load_rows(RULE_HASH_PREFIX).await);
        let stored_ids = decode_rows(lease.load_rows(STORED_ID_PREFIX).await);
        let mut deduplicator = Self {
            rule_hashes: BTreeSet::from_iter(rule_hashes),
            stored_ids: BTreeMap::from_iter(stored_ids),
            pending_rows: Vec::new(),
        };
        if !has_positions {
            let result = lease.node.for_each_record(platform::ALERTS, "", |_, record| {
                deduplicator.rule_hashes.extend(
                    StoredAlert::from_record(&record)
                        .map(|stored| (stored.alert.rule.id, stored.alert.rule.semantic_hash)),
                );
            });
            if let Err(error) = result {
                tracing::error!(%error, "the stored alerts cannot be read; some may be raised again");
            }
            deduplicator.pending_rows =
                deduplicator.rule_hashes.iter().map(|hash| encode_row(RULE_HASH_PREFIX, hash)).collect();
        }
        deduplicator
    }

    /// Removes the alerts that are stored under another id, and directs later effects to that id.
    pub(super) fn deduplicate(&mut self, node: &Node, effects: &mut Vec<Effect>) {
        effects.retain_mut(|effect| match effect {
            Effect::Alert(alert) => {
                let Some(stored_id) = self.find_stored_duplicate(node, alert) else { return true };
                self.stored_ids.insert(alert.id, stored_id);
                self.pending_rows.push(encode_row(STORED_ID_PREFIX, &(alert.id, stored_id)));
                false
            }
            // A changed rule must not withdraw a finding of the earlier one.
            Effect::Superseded { old, .. } if self.stored_ids.contains_key(&*old) => false,
            Effect::Superseded { by: id, .. } | Effect::Extended { alert: id, .. } => {
                *id = self.stored_ids.get(&*id).copied().unwrap_or(*id);
                true
            }
        });
    }

    pub(super) fn take_rows(&mut self) -> Vec<RowUpdate> {
        std::mem::take(&mut self.pending_rows)
    }

    /// Returns the id under which an earlier version of the rule stored the same finding.
    fn find_stored_duplicate(&self, node: &Node, alert: &Alert) -> Option<AlertId> {
        // The set is sorted by rule id first, so this range covers all hashes of one rule.
        let bound = |byte: u8| (Arc::clone(&alert.rule.id), SemanticHash::from_bytes([byte; 32]));
        let rule_hashes = self.rule_hashes.range(bound(0)..=bound(u8::MAX)).map(|(_, hash)| *hash);
        rule_hashes.filter(|hash| *hash != alert.rule.semantic_hash).find_map(|semantic_hash| {
            let Alert { tenant, rule, severity, group_key, events, .. } = alert.clone();
            let id = Alert::new(tenant, RuleReference { semantic_hash, ..rule }, severity, group_key, events).id;
            load_alert(node, id).ok()??.superseded_by.is_none().then_some(id)
        })
    }
}

fn encode_row(prefix: &[u8], entry: &impl Serialize) -> RowUpdate {
    let value = encode(entry);
    ([prefix, &blake3::hash(&value).as_bytes()[..16]].concat(), Some(value))
}

fn decode_rows<T: DeserializeOwned>(rows: Vec<(Vec<u8>, Vec<u8>)>) -> Vec<T> {
    rows.into_iter().filter_map(|(_, value)| decode(&value).ok()).collect()
}
