//! Reviews of logs: what somebody has to look at regularly, and what they decide about it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A log that people look through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LogKind {
    /// Failed logins, every week.
    FailedLogins,
    /// Reads and changes of records, every quarter.
    AccessLog,
}

/// The events to be reviewed.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LogReview {
    /// The log.
    pub kind: LogKind,
    /// The region whose log it is. Each has its own.
    pub region: String,
    /// The end of the last review, in Unix milliseconds. Without one, the time of the access policy or the first item.
    pub from_ms: u64,
    /// The end of this one, in Unix milliseconds.
    pub until_ms: u64,
    /// The time at which the review is due, in Unix milliseconds.
    pub due_ms: u64,
    /// The items, the most frequent first: at most 500.
    pub items: Vec<LogItem>,
    /// The number of further items; a lower bound from 500 on. If there are some, see `signable_until_ms`.
    pub others: u64,
    /// Whether the period is not read completely yet. If so, repeat the request with this `until_ms` to continue.
    pub cut: bool,
    /// The share of the period that is read, while `cut` is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_percent: Option<u64>,
    /// The end of the longest period that can be signed, if this one has too many items. Review that period first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signable_until_ms: Option<u64>,
    /// Whether the end of the last period counts again, so that no late entry is missed: after an upgrade or a restore.
    #[serde(default)]
    pub overlaps: bool,
    /// The hash of all this, which a review signs.
    pub hash: String,
}

/// Actions of a user with a table, or the failed logins of a user from an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogItem {
    /// The user, or the name that was tried.
    pub user: Option<String>,
    /// The address of failed logins.
    pub address: Option<String>,
    /// The table.
    pub table: Option<String>,
    /// How often it happened.
    pub count: u64,
    /// How often something was changed.
    pub changes: u64,
    /// The first time, in Unix milliseconds.
    pub first_ms: u64,
    /// The last time, in Unix milliseconds.
    pub last_ms: u64,
}

/// A review.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignLogReview {
    /// The `until_ms` of what was reviewed.
    #[serde(deserialize_with = "api::number::timestamp")]
    pub until_ms: u64,
    /// The `hash` of what was reviewed.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub hash: String,
    /// A decision for each item, in their order.
    #[schema(max_items = 500)]
    pub decisions: Vec<LogDecision>,
}

/// A decision about an item.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LogDecision {
    /// Whether it is as it should be. Anything else raises an alert.
    pub fine: bool,
    /// The reason.
    #[serde(default)]
    #[schema(max_length = 2048)]
    pub why: Option<String>,
}
