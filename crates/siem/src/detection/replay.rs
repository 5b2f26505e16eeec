//! Recognises stored alerts when a shard reads its events again under changed rules, as after a restore.
//!
//! Backups have alerts and events, but no positions. An alert's id covers the meaning of its rule, so a changed rule
//! gives the same finding another id. An alert is left out only if a valid one is stored with the same tenant, rule,
//! group key and events.

use crate::incidents::cache::{Stored, stored_alert};
use detection::engine::Effect;
use detection::{Alert, AlertId, RuleReference, SemanticHash};
use machine::command::Row;
use machine::control::platform;
use model::codec::{decode, encode};
use replica::Node;
use replica::leases::handle::LeaseHandle;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The key prefixes of the rows. The rest of a key is a hash of the value.
const MEANING: &[u8] = b"e";
const ORIGINAL: &[u8] = b"a";

/// Both collections are bounded by the alerts that were stored when the shard began without positions.
pub(super) struct Replay {
    /// The rules of these alerts, each as its id and its meaning.
    meanings: BTreeSet<(Arc<str>, SemanticHash)>,
    /// The stored alert for each one that was left out.
    originals: BTreeMap<AlertId, AlertId>,
    /// The rows for the next report, so that the next leaseholder can continue.
    rows: Vec<Row>,
}

impl Replay {
    pub(super) async fn restore(lease: &LeaseHandle, has_positions: bool) -> Self {
        let meanings = entries(lease.stored(MEANING).await);
        let originals = entries(lease.stored(ORIGINAL).await);
        let mut replay = Self {
            meanings: BTreeSet::from_iter(meanings),
            originals: BTreeMap::from_iter(originals),
            rows: Vec::new(),
        };
        if !has_positions {
            let read = lease.node.each_record(platform::ALERTS, "", |_, record| {
                replay
                    .meanings
                    .extend(Stored::of(&record).map(|one| (one.alert.rule.id, one.alert.rule.semantic_hash)));
            });
            if let Err(problem) = read {
                tracing::error!(%problem, "the stored alerts cannot be read; some may be raised again");
            }
            replay.rows = replay.meanings.iter().map(|meaning| row(MEANING, meaning)).collect();
        }
        replay
    }

    /// Removes the alerts that are stored under another id, and directs later effects to that id.
    pub(super) fn deduplicate(&mut self, node: &Node, effects: &mut Vec<Effect>) {
        effects.retain_mut(|effect| match effect {
            Effect::Alert(alert) => {
                let Some(original) = self.original_of(node, alert) else { return true };
                self.originals.insert(alert.id, original);
                self.rows.push(row(ORIGINAL, &(alert.id, original)));
                false
            }
            // A changed rule must not withdraw a finding of the earlier one.
            Effect::Superseded { old, .. } if self.originals.contains_key(&*old) => false,
            Effect::Superseded { by: id, .. } | Effect::Extended { alert: id, .. } => {
                *id = self.originals.get(&*id).copied().unwrap_or(*id);
                true
            }
        });
    }

    pub(super) fn take_rows(&mut self) -> Vec<Row> {
        std::mem::take(&mut self.rows)
    }

    fn original_of(&self, node: &Node, alert: &Alert) -> Option<AlertId> {
        let bound = |byte: u8| (Arc::clone(&alert.rule.id), SemanticHash::from_bytes([byte; 32]));
        let meanings = self.meanings.range(bound(0)..=bound(u8::MAX)).map(|(_, meaning)| *meaning);
        meanings.filter(|meaning| *meaning != alert.rule.semantic_hash).find_map(|semantic_hash| {
            let Alert { tenant, rule, severity, group_key, events, .. } = alert.clone();
            let id = Alert::new(tenant, RuleReference { semantic_hash, ..rule }, severity, group_key, events).id;
            stored_alert(node, id).ok()??.superseded_by.is_none().then_some(id)
        })
    }
}

fn row(prefix: &[u8], entry: &impl Serialize) -> Row {
    let value = encode(entry);
    ([prefix, &blake3::hash(&value).as_bytes()[..16]].concat(), Some(value))
}

fn entries<T: DeserializeOwned>(rows: Vec<(Vec<u8>, Vec<u8>)>) -> Vec<T> {
    rows.into_iter().filter_map(|(_, value)| decode(&value).ok()).collect()
}
