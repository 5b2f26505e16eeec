//! Stored tickets, and the notifications about them.
//!
//! A ticket is computed from its stored changes. A change and the notification about it are written in one transaction,
//! so that sinks learn of every change and of nothing else.

use crate::incidents::cache::IncidentCache;
use crate::types as wire;
use crate::types::{TicketComment, TicketSink, TicketSync, TicketView};
use api::ApiResult;
use api::problem::Problem;
use api::types::Etag;
use detection::{Severity, TicketId};
use incidents::escalation::ticket::{
    OUTBOX_AUTHOR, SyncState, SyncStatus, Ticket, TicketChange, TicketChangeKind, TicketState, VERSION,
};
use machine::command::{RecordOperation, RecordTransaction, WriteCondition};
use machine::control::platform;
use machine::draft::AuditDraft;
use model::{Hlc, Stamp};
use pipeline::sink::{Notification, Topic};
use replica::Node;
use replica::platform::{platform_transaction, put_operation};
use replica::problems::internal_problem;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The size limit of a notification's JSON, in bytes: the limit of a field minus a reserve.
const NOTIFICATION_BYTES_MAX: usize = model::limit::VALUE_BYTES_MAX - 1024;
/// The prefix of the keys of notifications about tickets.
const KEY_PREFIX: &str = "ticket/";
/// The time without further changes after which concurrent changes of several regions are notified as one.
const SETTLE_MS: u64 = 3_000;

/// The latest change of a ticket. Changes overwrite it conditionally, so one of two concurrent ones in a region fails.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TicketHead {
    pub(crate) last: Hlc,
    /// The sinks that receive the notification about it.
    pub(crate) sinks: BTreeSet<String>,
    /// The version of the stored record.
    #[serde(skip)]
    pub(crate) version: Option<Stamp>,
}

/// Returns all stored changes, by the id of their ticket.
pub(crate) fn load_ticket_changes(node: &Node) -> ApiResult<BTreeMap<String, Vec<TicketChange>>> {
    let mut by_ticket: BTreeMap<String, Vec<TicketChange>> = BTreeMap::new();
    for (key, _, change) in node.json_records::<TicketChange>(platform::TICKETS, "")? {
        by_ticket.entry(key.split('/').next().unwrap_or_default().to_owned()).or_default().push(change);
    }
    Ok(by_ticket)
}

/// Returns a change that follows the last one.
pub(crate) fn new_ticket_change(node: &Node, last: Hlc, by: &str, kind: TicketChangeKind) -> TicketChange {
    let hlc = last.advance(Hlc::new(node.now_ms(), 0));
    TicketChange { hlc, region: node.region.id, version: VERSION, by: by.to_owned(), kind }
}

/// Returns a ticket and the time of its last change.
pub(crate) fn load_ticket(node: &Node, id: &str) -> ApiResult<(Ticket, Hlc)> {
    let id: TicketId = id.parse().map_err(|_| Problem::not_found("ticket"))?;
    let changes = node.json_records::<TicketChange>(platform::TICKETS, &format!("{id}/"))?;
    let last = changes.iter().map(|(_, _, change)| change.hlc).max().unwrap_or(Hlc::ZERO);
    let ticket = Ticket::fold(changes.into_iter().map(|(_, _, change)| change));
    Ok((ticket.ok_or(Problem::not_found("ticket"))?, last))
}

/// Returns the notification about the current state of a ticket. Its key is `ticket/ID/REVISION-SUFFIX`.
pub(crate) async fn ticket_notification(
    cache: &IncidentCache,
    ticket: &Ticket,
    suffix: &str,
) -> ApiResult<Notification> {
    let incident_info =
        cache.read_incident(ticket.incident, |_, incident| Ok((incident.severity, incident.tenant.to_string()))).await;
    let (severity, tenant) = incident_info.unwrap_or((Severity::Medium, "platform".into()));
    let view = ticket_view(ticket.clone(), &TicketHead::default())?;
    let notification = Notification {
        key: format!("{KEY_PREFIX}{}/{}-{suffix}", view.id, view.revision),
        topic: Topic::Ticket,
        tenant,
        at_ms: view.updated_ms,
        severity,
        subject: view.title.clone(),
        to: Vec::new(),
        body: String::new(),
    };
    fit_to_field(notification, view)
}

/// Returns the latest change of a ticket and its receivers, or an empty head if there is none.
pub(crate) fn load_ticket_head(node: &Node, id: &str) -> ApiResult<TicketHead> {
    let record = node.json_record::<TicketHead>(platform::TICKET_HEADS, id)?;
    Ok(record.map_or_else(TicketHead::default, |(version, head)| TicketHead { version: Some(version), ..head }))
}

/// Returns notifications about tickets that several regions changed concurrently. Each region has notified the sinks of
/// its own changes, but not of the merged result. Every node computes the same key for it.
pub(crate) async fn merged_ticket_notifications(cache: &IncidentCache) -> ApiResult<Vec<Notification>> {
    let node = &*cache.node;
    let mut notifications = Vec::new();
    for (id, changes) in load_ticket_changes(node)? {
        // Changes by `OUTBOX_AUTHOR` only record the responses of sinks.
        let by_people = || changes.iter().filter(|change| change.by != OUTBOX_AUTHOR);
        let regions: BTreeSet<_> = by_people().map(|change| change.region).collect();
        let last = by_people().map(|change| change.hlc).max().unwrap_or_default();
        let is_quiet = last.wall_ms().saturating_add(SETTLE_MS) < node.now_ms();
        // Only tickets that people changed in several regions, and then left alone, can lack a notification.
        let Some(ticket) = Ticket::fold(changes.iter().cloned()).filter(|_| regions.len() > 1 && is_quiet) else {
            continue;
        };
        let prefix = format!("{KEY_PREFIX}{id}/{}-", ticket.revision);
        if node.first_json_record::<Notification>(platform::NOTIFICATIONS, &prefix)?.is_none() {
            notifications.push(ticket_notification(cache, &ticket, &format!("{:x}-0", last.bits())).await?);
        }
    }
    Ok(notifications)
}

/// Returns the transaction that stores a sink's response, or `None` if the notification is not about a ticket.
pub(crate) fn sink_response_write(
    node: &Node,
    sink: &str,
    notification: &Notification,
    rejection: Option<String>,
    draft: &AuditDraft,
) -> Option<RecordTransaction> {
    let (id, revision) = parse_key(&notification.key)?;
    let (_, last) = load_ticket(node, id).ok()?;
    let sink = sink.to_owned();
    let kind = match rejection {
        Some(reason) => TicketChangeKind::Failed { sink, revision, reason },
        None => TicketChangeKind::Sent { sink, revision },
    };
    let change = new_ticket_change(node, last, OUTBOX_AUTHOR, kind);
    Some(platform_transaction(vec![put_change(id, &change).ok()?], draft.clone()))
}

/// Returns the ticket and the revision from a notification's key, or `None` if it is not about a ticket.
pub(crate) fn parse_key(key: &str) -> Option<(&str, u64)> {
    let (id, rest) = key.strip_prefix(KEY_PREFIX)?.split_once('/')?;
    Some((id, rest.split('-').next()?.parse().ok()?))
}

/// Shortens a notification to the size limit of a field. Removes the oldest comments first, then the description,
/// fields and links. The other system has them from earlier revisions, and the ticket keeps them.
fn fit_to_field(notification: Notification, mut view: TicketView) -> ApiResult<Notification> {
    let encode_error = |error| internal_problem("a ticket cannot be encoded as JSON", &error);
    let comments = view.comments.len();
    let mut has_details = true;
    loop {
        let mut body = serde_json::to_value(&view).map_err(encode_error)?;
        if view.comments.len() < comments || !has_details {
            body["left_out"] = serde_json::json!({"comments": comments - view.comments.len(), "details": !has_details});
        }
        let notification = Notification { body: body.to_string(), ..notification.clone() };
        if serde_json::to_string(&notification).map_err(encode_error)?.len() <= NOTIFICATION_BYTES_MAX {
            return Ok(notification);
        }
        if view.comments.is_empty() {
            view.description = String::new();
            view.fields = BTreeMap::new();
            view.links = Vec::new();
            has_details = false;
        } else {
            view.comments.remove(0);
        }
    }
}

pub(crate) fn put_change(id: &str, change: &TicketChange) -> ApiResult<RecordOperation> {
    let ticket = id.parse().map_err(|_| Problem::not_found("ticket"))?;
    put_operation(platform::TICKETS, change.key(ticket), WriteCondition::Absent, change, format!("tickets/{id}"))
}

pub(crate) const fn to_api_state(state: TicketState) -> wire::TicketState {
    match state {
        TicketState::Open => wire::TicketState::Open,
        TicketState::InProgress => wire::TicketState::InProgress,
        TicketState::Waiting => wire::TicketState::Waiting,
        TicketState::Done => wire::TicketState::Done,
    }
}

/// Returns a ticket as the API and sinks see it.
pub(crate) fn ticket_view(ticket: Ticket, head: &TicketHead) -> ApiResult<TicketView> {
    let sync = match ticket.sync_status(&head.sinks) {
        SyncStatus::Pending => TicketSync::Pending,
        SyncStatus::Sent => TicketSync::Sent,
        SyncStatus::Failed => TicketSync::Failed,
    };
    let sink = |(sink, state): (String, SyncState)| match state {
        SyncState::Sent { revision, at_ms } => TicketSink { sink, revision, at_ms, refused: None },
        SyncState::Failed { revision, at_ms, reason } => TicketSink { sink, revision, at_ms, refused: Some(reason) },
    };
    let comments = ticket.comments.into_iter();
    Ok(TicketView {
        id: ticket.id.to_string(),
        incident: ticket.incident.to_string(),
        queue: ticket.queue,
        title: ticket.title,
        description: ticket.description,
        state: to_api_state(ticket.state),
        fields: ticket.fields,
        comments: comments
            .map(|comment| TicketComment { at_ms: comment.at_ms, by: comment.by, text: comment.text })
            .collect(),
        links: ticket.links.into_iter().collect(),
        opened_ms: ticket.opened_ms,
        updated_ms: ticket.updated_ms,
        revision: ticket.revision,
        sync,
        sinks: ticket.sync.into_iter().map(sink).collect(),
        expected: head.sinks.iter().cloned().collect(),
        etag: Etag::new(ticket.revision.to_string()).ok_or(Problem::Internal)?,
    })
}
