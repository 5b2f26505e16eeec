//! Notifications that a sink permanently rejected.

use super::severity::Severity;
use api::types::PageBounds;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A filter for rejected notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedFilter {
    /// Selects notifications to this sink.
    pub sink: Option<String>,
    /// The page to return.
    pub page: PageBounds,
}

/// A page of permanently rejected notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RefusedList)]
pub struct RejectedList {
    /// The notifications, newest first.
    pub notices: Vec<RejectedNotificationView>,
    /// The number of rejected notifications on all pages.
    pub total: u64,
    /// Notifications that are not rejected but delayed because their sink does not accept them now: at most a hundred,
    /// the longest delayed first.
    pub waiting: Vec<WaitingNotification>,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
    /// The reason why the filter may match nothing, such as a name that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A notification that waits for its sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = WaitingNotice)]
pub struct WaitingNotification {
    /// The sink.
    pub sink: String,
    /// The notification's key.
    pub key: String,
    /// The time since when it has been waiting, in Unix milliseconds.
    pub since_ms: u64,
}

/// A notification that a sink permanently rejected, or did not accept for too long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RefusedNotice)]
pub struct RejectedNotificationView {
    /// The sink.
    pub sink: String,
    /// The notification's key: the same for every attempt.
    pub key: String,
    /// The topic: `alert`, `incident`, `page` or `ticket`.
    pub topic: String,
    /// The tenant that the notification is about.
    pub tenant: String,
    /// The severity.
    pub severity: Severity,
    /// The subject line.
    pub subject: String,
    /// The time of the event that it reports, in Unix milliseconds.
    pub at_ms: u64,
    /// The time of the rejection, in Unix milliseconds.
    pub refused_ms: u64,
    /// The reason for the rejection.
    pub reason: String,
    /// The region that sends it.
    pub region: String,
    /// Whether a user requested that it be sent again.
    pub is_asked_for: bool,
}

/// A selection of rejected notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ChosenNotices)]
pub struct NotificationSelection {
    /// The sink.
    #[schema(min_length = 1, max_length = 512)]
    pub sink: String,
    /// The keys of the notifications, at most 500; all of the sink's notifications if absent.
    #[schema(min_items = 1, max_items = 500, min_length = 1, max_length = 512)]
    pub keys: Option<Vec<String>>,
}

/// The result of an operation on rejected notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = NoticesDone)]
pub struct NotificationsAffected {
    /// The number of notifications affected.
    pub count: u64,
}
