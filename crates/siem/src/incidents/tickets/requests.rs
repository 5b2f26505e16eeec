//! Requests on tickets. A ticket is computed from its stored changes (`Ticket::fold`). Its `TicketHead` names the
//! latest change and the sinks that get it, and is replaced conditionally, so that one of two concurrent requests in a
//! region fails.

use super::records::{
    TicketHead, load_ticket, load_ticket_changes, load_ticket_head, new_ticket_change, put_change, ticket_notification,
    ticket_view, to_api_state,
};
use crate::incidents::Incidents;
use crate::incidents::commands::parse_incident_id;
use crate::list::{paginate, resource};
use crate::permission::{authorise_manage, authorise_read};
use crate::types as wire;
use crate::types::{ChangeTicket, NewTicket, TicketFilter, TicketList, TicketView};
use api::ApiResult;
use api::problem::Problem;
use api::types::{Etag, Precondition, Requester};
use incidents::escalation::ticket::{
    SyncStatus, Ticket, TicketChange, TicketChangeKind, TicketError, TicketState, ticket_id,
};
use machine::command::WriteCondition;
use machine::control::platform;
use model::Hlc;
use pipeline::sink::Sink;
use replica::platform::put_operation;
use std::sync::Arc;

/// The number of attempts to apply a change while others change the same ticket.
const ATTEMPTS_MAX: usize = 16;

impl Incidents {
    /// Lists tickets, most recently changed first.
    pub async fn list_tickets(&self, requester: &Requester, filter: &TicketFilter) -> ApiResult<TicketList> {
        authorise_read(&self.node, requester, "tickets").await?;
        let incident = filter.incident.as_deref().map(parse_incident_id).transpose();
        let incident = incident.map_err(|_| Problem::invalid("incident", "the whole id, of 32 hexadecimal digits"))?;
        let wanted = |ticket: &Ticket| {
            incident.is_none_or(|id| id == ticket.incident)
                && filter.queue.as_ref().is_none_or(|queue| *queue == ticket.queue)
                && filter.state.is_none_or(|wanted| wanted == to_api_state(ticket.state))
        };
        let mut tickets: Vec<Ticket> =
            load_ticket_changes(&self.node)?.into_values().filter_map(Ticket::fold).filter(wanted).collect();
        tickets.sort_by_key(|ticket| std::cmp::Reverse((ticket.updated_ms, ticket.id)));
        let (tickets, next) = paginate(tickets, &filter.page)?;
        let to_view = |ticket: Ticket| {
            load_ticket_head(&self.node, &ticket.id.to_string()).and_then(|head| ticket_view(ticket, &head))
        };
        Ok(TicketList { tickets: tickets.into_iter().map(to_view).collect::<ApiResult<_>>()?, next })
    }

    pub async fn get_ticket(&self, requester: &Requester, id: &str) -> ApiResult<TicketView> {
        authorise_read(&self.node, requester, &resource("tickets", id)).await?;
        let ticket = load_ticket(&self.node, id)?.0;
        ticket_view(ticket, &load_ticket_head(&self.node, id)?)
    }

    pub async fn open_ticket(&self, requester: &Requester, request: NewTicket) -> ApiResult<TicketView> {
        let resource_name = resource("tickets", &request.incident);
        authorise_manage(&self.node, requester, &resource_name).await?;
        let result = self.open_new_ticket(requester, request).await;
        self.node.audit_if_rejected(requester, audit::Action::TicketUpdate, resource_name, result).await
    }

    /// Changes a ticket: all requested changes or none.
    pub async fn change_ticket(
        &self,
        requester: &Requester,
        id: &str,
        request: ChangeTicket,
        precondition: Precondition,
    ) -> ApiResult<TicketView> {
        let resource_name = resource("tickets", id);
        authorise_manage(&self.node, requester, &resource_name).await?;
        let result = self.apply_changes(requester, id, request, precondition).await;
        self.node.audit_if_rejected(requester, audit::Action::TicketUpdate, resource_name, result).await
    }

    async fn open_new_ticket(&self, requester: &Requester, request: NewTicket) -> ApiResult<TicketView> {
        let incident = parse_incident_id(&request.incident)?;
        let incident_title = self.cache.read_incident(incident, |_, incident| Ok(incident.title.to_string())).await?;
        if load_ticket(&self.node, &ticket_id(incident, &request.queue).to_string()).is_ok() {
            return Err(Problem::conflict("the incident has a ticket in this queue"));
        }
        let opened = TicketChangeKind::Opened {
            incident,
            queue: request.queue,
            title: request.title.unwrap_or(incident_title),
            description: request.description,
        };
        opened.validate().map_err(to_problem)?;
        let change = new_ticket_change(&self.node, Hlc::ZERO, requester.session.account().login.as_str(), opened);
        let ticket = Ticket::fold([change.clone()]).ok_or(Problem::Internal)?;
        self.store_ticket(requester, ticket, vec![change], TicketHead::default()).await
    }

    async fn apply_changes(
        &self,
        requester: &Requester,
        id: &str,
        request: ChangeTicket,
        precondition: Precondition,
    ) -> ApiResult<TicketView> {
        for _ in 0..ATTEMPTS_MAX {
            // Read the head first, so that the ticket is at least as new as the head.
            let head = load_ticket_head(&self.node, id)?;
            let (mut ticket, mut last) = load_ticket(&self.node, id)?;
            let revision = ticket.revision.to_string();
            let is_current = |tags: &[Etag]| tags.iter().any(|tag| tag.as_str() == revision);
            if matches!(&precondition, Precondition::Matches(tags) if !is_current(tags)) {
                return Err(Problem::PreconditionFailed { operation: None });
            }
            let mut changes = Vec::new();
            for action in to_actions(request.clone()) {
                action.validate().map_err(to_problem)?;
                // Sending again is pointless once every sink has accepted the current revision.
                if action == TicketChangeKind::Retried && ticket.sync_status(&head.sinks) == SyncStatus::Sent {
                    return Err(to_problem(TicketError::NoEffect));
                }
                let change = new_ticket_change(&self.node, last, requester.session.account().login.as_str(), action);
                ticket.apply(&change).map_err(to_problem)?;
                last = change.hlc;
                changes.push(change);
            }
            match self.store_ticket(requester, ticket, changes, head).await {
                // Someone else changed the ticket at the same time: retry on its new state.
                Err(Problem::Conflict { .. }) => {}
                other => return other,
            }
        }
        Err(Problem::conflict("the ticket keeps changing concurrently: read it again, then retry"))
    }

    /// Stores changes, together with a notification about the new state of the ticket.
    async fn store_ticket(
        &self,
        requester: &Requester,
        ticket: Ticket,
        changes: Vec<TicketChange>,
        head: TicketHead,
    ) -> ApiResult<TicketView> {
        let id = ticket.id.to_string();
        let mut operations = Vec::with_capacity(changes.len() + 2);
        for change in &changes {
            operations.push(put_change(&id, change)?);
        }
        let last_change = changes.last().map(|change| change.hlc).unwrap_or_default();
        // The key contains time and region, because two regions can create revisions with the same number.
        let update = ticket_notification(
            &self.cache,
            &ticket,
            &format!("{:x}-{}", last_change.bits(), self.node.region.id.get()),
        )
        .await?;
        let accepts_update = |sink: &&Arc<dyn Sink>| sink.accepts(&update);
        let sinks = self.sinks.current().iter().filter(accepts_update).map(|sink| sink.name().to_owned()).collect();
        let condition = head.version.map_or(WriteCondition::Absent, |version| WriteCondition::AtVersion(vec![version]));
        let head = TicketHead { last: last_change, sinks, ..TicketHead::default() };
        let view = ticket_view(ticket, &head)?;
        operations.push(put_operation(platform::TICKET_HEADS, id.clone(), condition, &head, format!("tickets/{id}"))?);
        operations.push(put_operation(
            platform::NOTIFICATIONS,
            update.key.clone(),
            WriteCondition::Absent,
            &update,
            update.key.clone(),
        )?);
        self.node.store_records(operations, self.node.caller_draft(requester, audit::Action::TicketUpdate)).await?;
        Ok(view)
    }
}

/// Returns the requested changes in the order in which they are applied.
fn to_actions(request: ChangeTicket) -> Vec<TicketChangeKind> {
    let ChangeTicket { title, state, fields, comment, link, unlink, retry } = request;
    let state = state.map(|state| match state {
        wire::TicketState::Open => TicketState::Open,
        wire::TicketState::InProgress => TicketState::InProgress,
        wire::TicketState::Waiting => TicketState::Waiting,
        wire::TicketState::Done => TicketState::Done,
    });
    let fields = fields.into_iter().map(|(name, value)| TicketChangeKind::FieldSet { name, value });
    let other_actions = [
        title.map(|title| TicketChangeKind::Titled { title }),
        comment.map(|text| TicketChangeKind::Commented { text }),
        link.map(|to| TicketChangeKind::Linked { to }),
        unlink.map(|to| TicketChangeKind::Unlinked { to }),
        state.map(|to| TicketChangeKind::StateSet { to }),
        retry.then_some(TicketChangeKind::Retried),
    ];
    fields.chain(other_actions.into_iter().flatten()).collect()
}

fn to_problem(error: TicketError) -> Problem {
    match error {
        TicketError::BadText => Problem::invalid("body", error.to_string()),
        TicketError::NoEffect | TicketError::Full => Problem::conflict(error.to_string()),
    }
}
