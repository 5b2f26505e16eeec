//! Notifications that a sink rejected permanently. They are stored by sink and key until an operator has them sent
//! again or drops them.
//!
//! The stored record has no copy of the notification. It refers to the source record from which the notification can be
//! rebuilt, and that source record is kept just as long.

use super::queue::{QueueItem, SourceRecord};
use api::ApiResult;
use detection::Severity;
use machine::command::{OperationChange, RecordOperation, RecordTransaction, WriteCondition};
use machine::control::platform;
use machine::draft::AuditDraft;
use model::RegionId;
use pipeline::sink::Topic;
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::platform::{platform_transaction, put_operation};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const VERSION: u32 = 1;
/// The maximum number of rejected notifications per sink. Beyond it, the oldest one is deleted and counted as lost.
const REJECTED_MAX: usize = 10_000;
/// The longest subject and the longest reason in characters.
const TEXT_CHARACTERS_MAX: usize = 300;

/// A notification that was rejected permanently.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RejectedNotification {
    version: u32,
    pub(crate) sink: String,
    pub key: String,
    pub(crate) source: SourceRecord,
    /// The region whose outbox sent the notification.
    pub(crate) region: RegionId,
    pub topic: Topic,
    pub(crate) tenant: String,
    pub(crate) severity: Severity,
    pub(crate) subject: String,
    /// The time of the event, alert or change that it reports, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    pub(crate) refused_ms: u64,
    pub reason: String,
    /// Whether an operator wants it sent again.
    #[serde(rename = "is_asked_for")]
    pub(crate) is_replay_requested: bool,
}

impl RejectedNotification {
    pub(super) fn new(node: &Node, sink: &str, item: &QueueItem) -> Self {
        let truncate = |text: &str| text.chars().take(TEXT_CHARACTERS_MAX).collect();
        let notification = &item.notification;
        Self {
            version: VERSION,
            sink: sink.to_owned(),
            key: notification.key.clone(),
            source: item.source.clone(),
            region: node.region.id,
            topic: notification.topic,
            tenant: truncate(&notification.tenant),
            severity: notification.severity,
            subject: truncate(&notification.subject),
            at_ms: notification.at_ms,
            refused_ms: node.now_ms(),
            reason: truncate(&item.last_error),
            is_replay_requested: false,
        }
    }

    /// Returns a copy that is marked to be sent again.
    pub(crate) fn for_replay(&self) -> Self {
        Self { is_replay_requested: true, ..self.clone() }
    }

    pub(crate) fn record_key(sink: &str, key: &str) -> String {
        format!("{sink}/{key}")
    }

    /// Returns its name in the audit log.
    pub fn resource(sink: &str, key: &str) -> String {
        format!("sinks/{sink}/{key}")
    }

    pub fn put(&self) -> ApiResult<RecordOperation> {
        let key = Self::record_key(&self.sink, &self.key);
        put_operation(
            platform::REJECTED_NOTIFICATIONS,
            key,
            WriteCondition::Always,
            self,
            Self::resource(&self.sink, &self.key),
        )
    }

    pub fn delete(sink: &str, key: &str) -> RecordOperation {
        RecordOperation {
            table: platform::REJECTED_NOTIFICATIONS,
            key: Self::record_key(sink, key),
            condition: WriteCondition::Always,
            visible_fields: None,
            change: OperationChange::Delete,
            resource: Self::resource(sink, key),
            field_names: BTreeMap::new(),
        }
    }
}

/// Returns the rejected notifications ("dead letters") of one sink, or of all.
pub fn load_rejected(node: &Node, sink: Option<&str>) -> ApiResult<Vec<RejectedNotification>> {
    let prefix = sink.map(|sink| format!("{sink}/")).unwrap_or_default();
    let records = node.json_records::<RejectedNotification>(platform::REJECTED_NOTIFICATIONS, &prefix)?;
    Ok(records.into_iter().map(|(_, _, rejected)| rejected).collect())
}

/// Returns the transactions that store a permanently rejected notification, with the reason in the audit log.
pub(super) fn rejection_writes(node: &Node, sink: &str, item: &QueueItem) -> ApiResult<Vec<RecordTransaction>> {
    let rejected = RejectedNotification::new(node, sink, item);
    let mut writes = Vec::new();
    let stored = load_rejected(node, Some(sink))?;
    if stored.len() >= REJECTED_MAX
        && let Some(oldest) = stored.iter().min_by_key(|rejected| rejected.refused_ms)
    {
        tracing::error!(sink, key = oldest.key, "too many notifications were rejected: the oldest is lost");
        node.metrics.notifications.with_label_values(&[sink, "lost"]).inc();
        let reason = Some(format!("more than {REJECTED_MAX} were refused"));
        let draft =
            AuditDraft { refused: reason, ..platform_draft(node, audit::Action::NotificationRefused, String::new()) };
        writes.push(platform_transaction(vec![RejectedNotification::delete(sink, &oldest.key)], draft));
    }
    let action =
        if rejected.topic == Topic::Page { audit::Action::PageRefused } else { audit::Action::NotificationRefused };
    let draft = AuditDraft { refused: Some(rejected.reason.clone()), ..platform_draft(node, action, String::new()) };
    writes.push(platform_transaction(vec![rejected.put()?], draft));
    Ok(writes)
}
