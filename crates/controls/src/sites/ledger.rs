//! The records about sites, in the platform's table `VISITS`. They replicate, and each write is an audit entry.
//!
//! | key | value |
//! |---|---|
//! | `visit/SITE/TIME/DIGEST` | a use of a badge; the digest is that of its content, so a repeat has the same key |
//! | `alarm/TIME/DIGEST` | a finding that has been reported |
//! | `reader/SITE/DOOR`, `sensor/ID`, `mismatch/SITE` | the latest event of its kind |

use api::ApiResult;
use machine::command::{OperationChange, RecordOperation, RecordSelection, RecordTransaction, WriteCondition};
use machine::control::platform::VISITS;
use machine::draft::AuditDraft;
use model::RegionId;
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::platform::{platform_transaction, put_operation};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const ALARMS_PREFIX: &str = "alarm/";
/// The stand-in for the id of a site that is not registered.
pub(super) const NO_SITE: &str = "?";
/// The actor of findings; no login has a colon. Without one, their alerts would join all others by node and region.
const ACTOR: &str = "holdfast:sites";
/// The number of records with one prefix that a round deletes. The next round continues.
const EXPIRED_MAX: u32 = 100;

/// The latest event of a reader or sensor.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct LatestEvent {
    pub at_ms: u64,
    pub value: Option<f64>,
    /// The region that received it. Earlier releases did not store it.
    pub region: Option<RegionId>,
}

/// The writes of one checkpoint of the lease.
pub(super) struct LedgerBatch<'a> {
    pub node: &'a Node,
    writes: BTreeMap<String, RecordTransaction>,
    latest: BTreeMap<String, LatestEvent>,
}

pub(super) fn visits_prefix(site: &str) -> String {
    format!("visit/{site}/")
}

pub(super) fn readers_prefix(site: &str) -> String {
    format!("reader/{site}/")
}

pub(super) fn sensor_key(id: &str) -> String {
    format!("sensor/{id}")
}

pub(super) fn mismatch_key(site: &str) -> String {
    format!("mismatch/{site}")
}

/// Returns the key of something that happened at a time. Keys with one prefix are in the order of their times.
pub(super) fn timed_key(prefix: &str, at_ms: u64, identity: &impl Serialize) -> String {
    let digest = keyring::mac::sha256(&model::codec::encode(identity));
    format!("{prefix}{at_ms:020}/{}", hex::encode(&digest[..16]))
}

pub(super) fn alarm_key(at_ms: u64, action: &audit::Action, resource: Option<&str>) -> String {
    timed_key(ALARMS_PREFIX, at_ms, &(action, resource))
}

pub(super) fn has_record(node: &Node, key: &str) -> ApiResult<bool> {
    Ok(!node.platform_records(VISITS, &RecordSelection::Key(key.to_owned()))?.records.is_empty())
}

pub(super) fn load_latest(node: &Node, key: &str) -> ApiResult<Option<LatestEvent>> {
    Ok(node.json_record::<LatestEvent>(VISITS, key)?.map(|(_, latest)| latest))
}

/// Returns the draft of an entry that no account has caused.
pub(super) fn audit_draft(node: &Node, action: audit::Action, resource: String, reason: Option<String>) -> AuditDraft {
    AuditDraft {
        user: reason.is_some().then(|| ACTOR.to_owned()),
        refused: reason,
        ..platform_draft(node, action, resource)
    }
}

impl<'a> LedgerBatch<'a> {
    pub const fn new(node: &'a Node) -> Self {
        Self { node, writes: BTreeMap::new(), latest: BTreeMap::new() }
    }

    pub fn count(&self) -> usize {
        self.writes.len() + self.latest.len()
    }

    /// Writes a record and its audit entry, unless it exists. Returns whether it is new.
    pub fn insert_once(&mut self, key: String, value: &impl Serialize, draft: AuditDraft) -> ApiResult<bool> {
        if has_record(self.node, &key)? || self.writes.contains_key(&key) {
            return Ok(false);
        }
        let resource = draft.resource.clone().unwrap_or_default();
        let operation = put_operation(VISITS, key.clone(), WriteCondition::Absent, value, resource)?;
        self.writes.insert(key, platform_transaction(vec![operation], draft));
        Ok(true)
    }

    /// Records an event, unless a later one is known.
    pub fn update_latest(&mut self, key: String, at_ms: u64, value: Option<f64>) -> ApiResult<()> {
        let event = LatestEvent { at_ms, value, region: Some(self.node.region.id) };
        let is_later = match self.latest.get(&key) {
            Some(pending) => pending.at_ms <= event.at_ms,
            None => load_latest(self.node, &key)?.is_none_or(|stored| stored.at_ms < event.at_ms),
        };
        if is_later {
            self.latest.insert(key, event);
        }
        Ok(())
    }

    /// Deletes the oldest records with a prefix, if they are from before a time.
    pub fn expire(&mut self, prefix: &str, before_ms: u64) -> ApiResult<()> {
        let to = Some(format!("{prefix}{before_ms:020}"));
        let select = RecordSelection::Range { from: prefix.to_owned(), to, after: None, limit: EXPIRED_MAX };
        for (key, _) in self.node.platform_records(VISITS, &select)?.records {
            let resource = format!("sites/{key}");
            let draft = audit_draft(self.node, audit::Action::SiteExpire, resource.clone(), None);
            let condition = WriteCondition::Always;
            let change = OperationChange::Delete;
            let names = BTreeMap::new();
            let operation = RecordOperation {
                table: VISITS,
                key: key.clone(),
                condition,
                visible_fields: None,
                change,
                resource,
                field_names: names,
            };
            self.writes.insert(key, platform_transaction(vec![operation], draft));
        }
        Ok(())
    }

    pub fn finish(self) -> ApiResult<Vec<RecordTransaction>> {
        let mut writes: Vec<RecordTransaction> = self.writes.into_values().collect();
        for (key, latest) in self.latest {
            let resource = format!("sites/{key}");
            let draft = audit_draft(self.node, audit::Action::SiteStatus, resource.clone(), None);
            writes.push(platform_transaction(
                vec![put_operation(VISITS, key, WriteCondition::Always, &latest, resource)?],
                draft,
            ));
        }
        Ok(writes)
    }
}
