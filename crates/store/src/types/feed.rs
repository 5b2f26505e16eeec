//! The change feed of a table.

use api::types::ChangeView;
use serde::Serialize;
use std::time::Duration;
use utoipa::ToSchema;

/// The options of a consumer of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedOptions {
    /// The time to wait for the first change.
    pub wait: Duration,
    /// The highest number of changes, unless one transaction has more.
    pub limit: usize,
    /// The filter that a record must match before or after a change, as received.
    pub filter: Option<String>,
    /// Whether each change comes with the record before and after it.
    pub images: bool,
    /// Whether the beginnings and ends of restrictions come as changes.
    pub restrictions: bool,
    /// Whether the consumer keeps a copy of the records, and is refused if that would become wrong. With `None`, it
    /// gets [`ChangeList::stale`] instead.
    pub live: Option<bool>,
}

/// Changes of a table, in the order in which they happened.
#[derive(Clone, Debug, PartialEq, Default, Serialize, ToSchema)]
pub struct ChangeList {
    /// The changes. If there are none, nothing has changed in the time waited, or only what the session may not see.
    pub changes: Vec<ChangeView>,
    /// Whether the node has later changes already, which may be of this table: retry at once.
    pub more: bool,
    /// Without `live`: true if a copy of the records may be wrong from here on, so list them again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}
