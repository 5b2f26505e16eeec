//! Requests on tickets. A ticket is computed from its stored changes (`Ticket::fold`). Its `TicketHead` names the
//! latest change and the sinks that get it, and is replaced conditionally, so that one of two concurrent requests in a
//! region fails.

use super::stored::{
    Head, put_change, state, stored_ticket, ticket_change, ticket_changes, ticket_head, ticket_notification, view,
};
use crate::incidents::Incidents;
use crate::incidents::act::incident_id;
use crate::list::{paged, resource};
use crate::permission::{may_manage, may_see};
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
const ATTEMPTS: usize = 16;

impl Incidents {
    /// Lists tickets, most recently changed first.
    pub async fn tickets(&self, who: &Requester, filter: &TicketFilter) -> ApiResult<TicketList> {
        may_see(&self.node, who, "tickets").await?;
        let incident = filter.incident.as_deref().map(incident_id).transpose();
        let incident = incident.map_err(|_| Problem::invalid("incident", "the whole id, of 32 hexadecimal digits"))?;
        let wanted = |ticket: &Ticket| {
            incident.is_none_or(|id| id == ticket.incident)
                && filter.queue.as_ref().is_none_or(|queue| *queue == ticket.queue)
                && filter.state.is_none_or(|wanted| wanted == state(ticket.state))
        };
        let mut tickets: Vec<Ticket> =
            ticket_changes(&self.node)?.into_values().filter_map(Ticket::fold).filter(wanted).collect();
        tickets.sort_by_key(|ticket| std::cmp::Reverse((ticket.updated_ms, ticket.id)));
        let (tickets, next) = paged(tickets, &filter.page)?;
        let seen =
            |ticket: Ticket| ticket_head(&self.node, &ticket.id.to_string()).and_then(|head| view(ticket, &head));
        Ok(TicketList { tickets: tickets.into_iter().map(seen).collect::<ApiResult<_>>()?, next })
    }

    pub async fn ticket(&self, who: &Requester, id: &str) -> ApiResult<TicketView> {
        may_see(&self.node, who, &resource("tickets", id)).await?;
        let ticket = stored_ticket(&self.node, id)?.0;
        view(ticket, &ticket_head(&self.node, id)?)
    }

    pub async fn open_ticket(&self, who: &Requester, request: NewTicket) -> ApiResult<TicketView> {
        let what = resource("tickets", &request.incident);
        may_manage(&self.node, who, &what).await?;
        let done = self.open_new_ticket(who, request).await;
        self.node.audit_if_rejected(who, audit::Action::TicketUpdate, what, done).await
    }

    /// Changes a ticket: all requested changes or none.
    pub async fn change_ticket(
        &self,
        who: &Requester,
        id: &str,
        request: ChangeTicket,
        precondition: Precondition,
    ) -> ApiResult<TicketView> {
        let what = resource("tickets", id);
        may_manage(&self.node, who, &what).await?;
        let done = self.apply_changes(who, id, request, precondition).await;
        self.node.audit_if_rejected(who, audit::Action::TicketUpdate, what, done).await
    }

    async fn open_new_ticket(&self, who: &Requester, request: NewTicket) -> ApiResult<TicketView> {
        let incident = incident_id(&request.incident)?;
        let known_title = self.cache.read_one(incident, |_, incident| Ok(incident.title.to_string())).await?;
        if stored_ticket(&self.node, &ticket_id(incident, &request.queue).to_string()).is_ok() {
            return Err(Problem::conflict("the incident has a ticket in this queue"));
        }
        let opened = TicketChangeKind::Opened {
            incident,
            queue: request.queue,
            title: request.title.unwrap_or(known_title),
            description: request.description,
        };
        opened.validate().map_err(problem_of)?;
        let change = ticket_change(&self.node, Hlc::ZERO, who.session.account().login.as_str(), opened);
        let ticket = Ticket::fold([change.clone()]).ok_or(Problem::Internal)?;
        self.store_ticket(who, ticket, vec![change], Head::default()).await
    }

    async fn apply_changes(
        &self,
        who: &Requester,
        id: &str,
        request: ChangeTicket,
        precondition: Precondition,
    ) -> ApiResult<TicketView> {
        for _ in 0..ATTEMPTS {
            // Read the head first, so that the ticket is at least as new as the head.
            let head = ticket_head(&self.node, id)?;
            let (mut ticket, mut last) = stored_ticket(&self.node, id)?;
            let revision = ticket.revision.to_string();
            let is_current = |tags: &[Etag]| tags.iter().any(|tag| tag.as_str() == revision);
            if matches!(&precondition, Precondition::Matches(tags) if !is_current(tags)) {
                return Err(Problem::PreconditionFailed { operation: None });
            }
            let mut changes = Vec::new();
            for act in acts(request.clone()) {
                act.validate().map_err(problem_of)?;
                // Sending again is pointless once every sink has accepted the current revision.
                if act == TicketChangeKind::Retried && ticket.sync_status(&head.sinks) == SyncStatus::Sent {
                    return Err(problem_of(TicketError::NoEffect));
                }
                let change = ticket_change(&self.node, last, who.session.account().login.as_str(), act);
                ticket.apply(&change).map_err(problem_of)?;
                last = change.hlc;
                changes.push(change);
            }
            match self.store_ticket(who, ticket, changes, head).await {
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
        who: &Requester,
        ticket: Ticket,
        changes: Vec<TicketChange>,
        head: Head,
    ) -> ApiResult<TicketView> {
        let id = ticket.id.to_string();
        let mut operations = Vec::with_capacity(changes.len() + 2);
        for change in &changes {
            operations.push(put_change(&id, change)?);
        }
        let when = changes.last().map(|change| change.hlc).unwrap_or_default();
        // The key contains time and region, because two regions can create revisions with the same number.
        let update =
            ticket_notification(&self.cache, &ticket, &format!("{:x}-{}", when.bits(), self.node.region.id.get()))
                .await?;
        let wants = |sink: &&Arc<dyn Sink>| sink.accepts(&update);
        let sinks = self.sinks.current().iter().filter(wants).map(|sink| sink.name().to_owned()).collect();
        let condition = head.version.map_or(WriteCondition::Absent, |version| WriteCondition::AtVersion(vec![version]));
        let head = Head { last: when, sinks, ..Head::default() };
        let view = view(ticket, &head)?;
        operations.push(put_operation(platform::TICKET_HEADS, id.clone(), condition, &head, format!("tickets/{id}"))?);
        operations.push(put_operation(
            platform::NOTIFICATIONS,
            update.key.clone(),
            WriteCondition::Absent,
            &update,
            update.key.clone(),
        )?);
        self.node.store_records(operations, self.node.caller_draft(who, audit::Action::TicketUpdate)).await?;
        Ok(view)
    }
}

/// Returns the requested changes in the order in which they are applied.
fn acts(request: ChangeTicket) -> Vec<TicketChangeKind> {
    let ChangeTicket { title, state, fields, comment, link, unlink, retry } = request;
    let state = state.map(|state| match state {
        wire::TicketState::Open => TicketState::Open,
        wire::TicketState::InProgress => TicketState::InProgress,
        wire::TicketState::Waiting => TicketState::Waiting,
        wire::TicketState::Done => TicketState::Done,
    });
    let fields = fields.into_iter().map(|(name, value)| TicketChangeKind::FieldSet { name, value });
    let single = [
        title.map(|title| TicketChangeKind::Titled { title }),
        comment.map(|text| TicketChangeKind::Commented { text }),
        link.map(|to| TicketChangeKind::Linked { to }),
        unlink.map(|to| TicketChangeKind::Unlinked { to }),
        state.map(|to| TicketChangeKind::StateSet { to }),
        retry.then_some(TicketChangeKind::Retried),
    ];
    fields.chain(single.into_iter().flatten()).collect()
}

fn problem_of(why: TicketError) -> Problem {
    match why {
        TicketError::BadText => Problem::invalid("body", why.to_string()),
        TicketError::NoEffect | TicketError::Full => Problem::conflict(why.to_string()),
    }
}
