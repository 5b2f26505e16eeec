//! Tickets: the work on an incident as tracked in other systems.

use api::types::{Etag, PageBounds};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The state of the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TicketState {
    /// To be done.
    Open,
    /// In progress.
    InProgress,
    /// Waiting for someone else.
    Waiting,
    /// Done.
    Done,
}

/// The synchronisation of a ticket with other systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TicketSync {
    /// Not all sinks have answered about the newest revision yet.
    Pending,
    /// All sinks have accepted the newest revision.
    Sent,
    /// A sink has permanently rejected the newest revision.
    Failed,
}

/// A ticket to open. An incident can have one ticket in each queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTicket {
    /// The incident's id.
    pub incident: String,
    /// The queue in the other system, such as a project.
    #[schema(min_length = 1, max_length = 512)]
    pub queue: String,
    /// The title; the incident's title if absent.
    #[schema(min_length = 1, max_length = 512)]
    pub title: Option<String>,
    /// The description.
    #[serde(default)]
    #[schema(max_length = 8192)]
    pub description: String,
}

/// Changes to a ticket; at least one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(min_properties = 1, example = json!({"state": "done", "comment": "the script has a new password"}))]
pub struct ChangeTicket {
    /// The new title.
    #[schema(min_length = 1, max_length = 512)]
    pub title: Option<String>,
    /// The new state of the work.
    pub state: Option<TicketState>,
    /// Fields of the other system to set; `null` removes a field.
    #[serde(default)]
    pub fields: BTreeMap<String, Option<String>>,
    /// A comment to add.
    #[schema(min_length = 1, max_length = 8192)]
    pub comment: Option<String>,
    /// A link to add: a URL, or another ticket or incident.
    #[schema(min_length = 1, max_length = 512)]
    pub link: Option<String>,
    /// A link to remove.
    #[schema(min_length = 1, max_length = 512)]
    pub unlink: Option<String>,
    /// Whether to send the ticket again to sinks that rejected it.
    #[serde(default)]
    pub retry: bool,
}

/// A filter for tickets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TicketFilter {
    /// Selects tickets about this incident.
    pub incident: Option<String>,
    /// Selects tickets of this queue.
    pub queue: Option<String>,
    /// Selects tickets in this state.
    pub state: Option<TicketState>,
    /// The page to return.
    pub page: PageBounds,
}

/// A page of tickets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TicketList {
    /// The tickets, most recently changed first.
    pub tickets: Vec<TicketView>,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
}

/// A ticket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TicketView {
    /// The ticket's id.
    pub id: String,
    /// The incident that it is about.
    pub incident: String,
    /// The queue in the other system.
    pub queue: String,
    /// The title.
    pub title: String,
    /// The description.
    pub description: String,
    /// The state of the work.
    pub state: TicketState,
    /// The fields of the other system.
    pub fields: BTreeMap<String, String>,
    /// The comments, oldest first.
    pub comments: Vec<TicketComment>,
    /// The links: URLs, tickets and incidents.
    pub links: Vec<String>,
    /// The time at which it was opened, in Unix milliseconds.
    pub opened_ms: u64,
    /// The time of the last change, in Unix milliseconds.
    pub updated_ms: u64,
    /// The number of the newest revision, which is sent to the sinks.
    pub revision: u64,
    /// Whether the sinks have accepted that revision.
    pub sync: TicketSync,
    /// The last response of each sink.
    pub sinks: Vec<TicketSink>,
    /// The sinks that receive the ticket. If there are none, `sync` stays `pending`.
    pub expected: Vec<String>,
    /// The version for `If-Match`, also sent as `ETag`.
    pub etag: Etag,
}

/// A comment on a ticket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TicketComment {
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    /// The author's login.
    pub by: String,
    /// The text.
    pub text: String,
}

/// The last response of a sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TicketSink {
    /// The sink's name.
    pub sink: String,
    /// The revision that the response is about.
    pub revision: u64,
    /// The time of the response, in Unix milliseconds.
    pub at_ms: u64,
    /// The reason for a permanent rejection; `null` if the sink accepted it.
    pub refused: Option<String>,
}
