//! The event pipeline of one node: its components and its dead letters.

use api::types::PageBounds;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The status of the responding node's pipeline.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct PipelineStatus {
    /// The node.
    pub node: String,
    /// The sources, transforms and sinks, by name.
    pub components: Vec<ComponentStatus>,
    /// The size of the stored dead letters, in bytes.
    pub dead_letters_bytes: u64,
    /// The number of dead-letter files that were deleted because of the storage limit.
    pub dead_letters_files_lost: u64,
    /// The reasons why the current files of the topology or of lists are not in use.
    #[serde(default)]
    pub faults: Vec<String>,
}

/// A component of the pipeline.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ComponentStatus {
    /// Its name in the topology.
    pub name: String,
    /// Whether its tasks are running. A component is restarted when one of its tasks ends.
    pub is_running: bool,
    /// The number of events queued for it.
    pub buffered_events: u64,
    /// The size of the queued events in memory or on disk, in bytes.
    pub buffered_bytes: u64,
    /// Counters since the start of the node: received, sent, left out, dropped, dead-lettered, retries, restarts.
    pub counts: BTreeMap<String, u64>,
    /// Counters specific to a source: connections, files, events lost before they could be read.
    pub own: BTreeMap<String, u64>,
}

/// A filter for dead letters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterFilter {
    /// Selects dead letters of this component.
    pub component: Option<String>,
    /// Selects dead letters with this reason code.
    pub code: Option<String>,
    /// The page to return.
    pub page: PageBounds,
}

/// A page of the responding node's dead letters.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct DeadLetterList {
    /// The node.
    pub node: String,
    /// The dead letters, oldest first.
    pub letters: Vec<DeadLetterView>,
    /// The number of dead letters on all pages.
    pub total: u64,
    /// The number of stored lines that cannot be read.
    pub unreadable: u64,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
    /// The reason why the filter may match nothing, such as a name that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// An event that a component could not process. Its content can only be read on the node itself.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct DeadLetterView {
    /// Its id on the node, such as `3-17`.
    pub id: String,
    /// The time at which processing failed, in Unix milliseconds.
    pub at_ms: u64,
    /// The component that could not process it.
    pub component: String,
    /// The reason code.
    pub code: String,
    /// The reason.
    pub reason: String,
    /// The time at which the event was received, in Unix milliseconds; `null` if it cannot be read.
    pub received_ms: Option<u64>,
    /// The tenant that owns the event, if its source gives one.
    pub tenant: Option<String>,
    /// The size of the stored part of the event, in bytes.
    pub size_bytes: u64,
    /// Whether only the beginning of the event is stored. Such an event cannot be replayed.
    pub is_sample: bool,
}

/// A selection of the responding node's dead letters: by id, by component, by reason code, or `all`. An empty selection
/// is refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"node": "eu-1", "component": "firewall"}))]
#[schema(as = ChosenLetters)]
pub struct DeadLetterSelection {
    /// The node that stores them. Other nodes refuse the request.
    #[schema(min_length = 1, max_length = 512)]
    pub node: String,
    /// The ids of the dead letters, at most 500.
    #[schema(min_items = 1, max_items = 500, pattern = "^[0-9]{1,9}-[0-9]{1,9}$")]
    pub ids: Option<Vec<String>>,
    /// Selects dead letters of this component.
    #[schema(min_length = 1, max_length = 512)]
    pub component: Option<String>,
    /// Selects dead letters with this reason code.
    #[schema(min_length = 1, max_length = 512)]
    pub code: Option<String>,
    /// Selects all dead letters.
    #[serde(default)]
    pub all: bool,
}

/// The result of an operation on dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = LettersDone)]
pub struct DeadLettersAffected {
    /// The number of dead letters affected.
    pub count: u64,
    /// The number of dead letters that were left because only a sample of the event is stored.
    pub stay: u64,
}
