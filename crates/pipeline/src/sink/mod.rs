//! Sinks: external receivers of notifications.
//!
//! Start at [`Sink`]; [`SinkConfig`] lists the implementations. A notification is sent again under the same key until
//! the sink accepts it or rejects it permanently.

pub mod config;
pub mod directory;
mod findings;
mod http;
pub mod inspect;
pub mod mail;
mod message;
pub mod otlp;
pub mod parquet;
pub mod syslog;
pub mod webhook;

pub use config::SinkConfig;

use archive::export::ExportRow;
use async_trait::async_trait;
use detection::Severity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The kind of a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    /// A normalised event.
    Event,
    Alert,
    /// A change of an incident.
    Incident,
    /// A page to a person on call.
    Page,
    /// A change of a ticket.
    Ticket,
    /// A matter of access that needs a person's attention, such as an access request.
    Access,
}

impl Topic {
    /// Returns the name used in the topology file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Event => "event",
            Self::Alert => "alert",
            Self::Incident => "incident",
            Self::Page => "page",
            Self::Ticket => "ticket",
            Self::Access => "access",
        }
    }
}

/// A notification to external receivers.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Notification {
    /// The deduplication key, which is the same for every attempt.
    pub key: String,
    pub topic: Topic,
    /// The tenant that the notification is about.
    pub tenant: String,
    /// The time of the event, alert or change, in milliseconds since 1970.
    pub at_ms: u64,
    pub severity: Severity,
    /// A summary for people, on one line.
    pub subject: String,
    /// The recipients' e-mail addresses, if the notification determines them.
    pub to: Vec<String>,
    /// The details as a JSON object.
    pub body: String,
}

/// The reason why a notification was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SinkError {
    /// A temporary error.
    #[error("temporary error: {0}")]
    Temporary(String),
    /// A temporary error. The receiver has requested a delay of at least this duration.
    #[error("retry after {seconds} seconds: {1}", seconds = .0.as_secs())]
    RetryAfter(Duration, String),
    /// A temporary error of this notification only, such as a full mailbox. Others can be delivered now.
    #[error("temporary error for this notification: {0}")]
    TemporaryForItem(String),
    /// A permanent rejection.
    #[error("refused: {0}")]
    Permanent(String),
}

impl SinkError {
    /// Returns the minimum delay before a retry and the reason; `None` if the error is permanent.
    pub fn retry_hint(&self) -> Option<(Duration, &str)> {
        match self {
            Self::Temporary(reason) | Self::TemporaryForItem(reason) => Some((Duration::ZERO, reason)),
            Self::RetryAfter(delay, reason) => Some((*delay, reason)),
            Self::Permanent(_) => None,
        }
    }
}

/// The interface for external receivers.
#[async_trait]
pub trait Sink: Send + Sync + 'static {
    /// Returns the name, which is unique among sinks.
    fn name(&self) -> &str;
    /// Returns whether the sink accepts notifications like this one.
    fn accepts(&self, notification: &Notification) -> bool;
    /// Returns whether a page to this sink reaches a person. A file or a log does not.
    fn can_page(&self) -> bool {
        false
    }
    /// Checks that an event of this tenant may go to the sink now. Otherwise it becomes a dead letter with the reason.
    fn check_tenant(&self, _tenant: &str) -> Result<(), String> {
        Ok(())
    }
    /// Delivers notifications in order. Returns how many were accepted, and the error of the next one.
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>);
    /// Like [`Self::deliver`], but `owners` names the tenant that owns each notification, because a transform may have
    /// hidden that name from the receiver. If `owners` is empty, each notification belongs to the tenant that it names.
    async fn deliver_with_owners(
        &self,
        _owners: &[String],
        notifications: &[Notification],
    ) -> (usize, Result<(), SinkError>) {
        self.deliver(notifications).await
    }
    /// Tests the delivery of a page without waking anybody.
    async fn send_test_page(&self, page: &Notification) -> Result<(), SinkError> {
        self.deliver(std::slice::from_ref(page)).await.1
    }
    /// Returns the interface for events if the sink takes whole batches of them instead of notifications.
    fn as_bulk(&self) -> Option<&dyn BulkSink> {
        None
    }
}

/// The limits at which collected events are delivered. The first limit that is reached counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchLimits {
    /// The number of events.
    pub events: usize,
    /// Their size in bytes.
    pub bytes: usize,
    /// The time since the first event was collected.
    pub max_age: Duration,
}

/// A sink that takes batches of events.
#[async_trait]
pub trait BulkSink: Send + Sync {
    /// Returns the limits at which collected events are delivered.
    fn limits(&self) -> BatchLimits;
    /// Takes events, all or none, with the tenant that owns each. They are durable when this returns.
    ///
    /// # Errors
    /// The sink cannot take the events now, or never will. In the second case they become dead letters.
    async fn put(&self, owners: &[String], rows: Arc<Vec<ExportRow>>) -> Result<(), SinkError>;
}

/// A filter for notifications. A notification must match all fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NotificationFilter {
    /// The topics; empty for all topics of the sink's inputs but `access`.
    #[serde(default)]
    pub topics: BTreeSet<Topic>,
    /// The minimum severity.
    #[serde(default)]
    pub severity_min: Severity,
    /// The tenants; empty for all.
    #[serde(default)]
    pub tenants: BTreeSet<String>,
}

impl NotificationFilter {
    /// Returns whether a notification matches.
    pub fn matches(&self, notification: &Notification) -> bool {
        // Notifications about access go to tenants' users, so a sink gets them only if it lists that topic.
        (self.topics.is_empty() && notification.topic != Topic::Access || self.topics.contains(&notification.topic))
            && notification.severity >= self.severity_min
            && (self.tenants.is_empty() || self.tenants.contains(&notification.tenant))
    }
}
