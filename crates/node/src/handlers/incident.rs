//! Requests for incidents, and actions on them.

mod about;
mod act;
mod kinds;
pub(crate) mod mute;
mod view;

pub(super) use about::{concerned, other_name};
pub(super) use kinds::severity;
pub(super) use view::alert as alert_view;

use crate::driver::incidents::cache::{self, Stored};
use crate::driver::incidents::escalate;
use crate::node::Node;
use api::core::Answer;
use api::problem::Problem;
use api::types::{
    Caller, IncidentAction, IncidentFilter, IncidentList, IncidentView, IncidentsRevision, Page, Precondition, Timeline,
};
use detection::{IncidentId, VersionId};
use identity::{Action, Session};
use incidents::{ChangeKind, Effect, Entry, Incident, Input, Refusal, timeline};
use model::TenantId;
use std::sync::Arc;

#[async_trait::async_trait]
impl api::core::Incidents for Node {
    async fn incidents(&self, caller: &Caller, session: &Session, filter: &IncidentFilter) -> Answer<IncidentList> {
        self.may_see(caller, session, "incidents").await?;
        let now = self.now()?;
        let wanted = view::Wanted::new(filter)?;
        let found = cache::look(self, |engine| {
            let all = engine.iter().filter(|incident| incident.merged_into.is_none() && wanted.is_of(incident));
            let summaries = all.map(|incident| view::summary(incident, &now));
            let mut found: Vec<_> = summaries.filter(|summary| wanted.is_as_urgent(summary)).collect();
            view::sort(&mut found, filter.sort);
            let rows = if filter.alike { about::alike(found) } else { found };
            let total = rows.len() as u64;
            let (mut incidents, next) = paged(rows, &filter.page)?;
            incidents.iter_mut().for_each(|row| about::tell_about(engine.incidents(), row));
            Ok(IncidentList { incidents, total, next })
        });
        found.await?
    }

    async fn incidents_revision(&self, caller: &Caller, session: &Session) -> Answer<IncidentsRevision> {
        self.permit(caller, session, Action::IncidentRead, TenantId::PLATFORM, "incidents").await?;
        let hash = cache::look(self, |engine| {
            let lengths = engine.iter().flat_map(|incident| incident.history.len().to_be_bytes());
            blake3::hash(&lengths.collect::<Vec<u8>>())
        });
        Ok(IncidentsRevision { revision: hash.await?.to_hex()[..16].to_owned() })
    }

    async fn incident(&self, caller: &Caller, session: &Session, id: &str) -> Answer<IncidentView> {
        self.may_see(caller, session, &resource("incidents", id)).await?;
        self.incident_view(incident_id(id)?).await
    }

    async fn incident_timeline(&self, caller: &Caller, session: &Session, id: &str) -> Answer<Timeline> {
        self.may_see(caller, session, &resource("incidents", id)).await?;
        cache::look_at(self, incident_id(id)?, |board, incident| {
            let stored = self.alerts_of(incident)?;
            let alerts = stored.iter().map(|stored| &stored.alert);
            Ok(view::timeline(timeline::timeline(board, incident, alerts)))
        })
        .await
    }

    async fn act_on_incident(
        &self,
        caller: &Caller,
        session: &Session,
        id: &str,
        action: IncidentAction,
        precondition: Precondition,
    ) -> Answer<IncidentView> {
        let what = resource("incidents", id);
        self.may_manage(caller, session, &what).await?;
        let done = self.do_to_incident(caller, session, id, action, precondition).await;
        self.noting(caller, session, audit::Action::IncidentUpdate, what, done).await
    }
}

impl Node {
    pub(super) async fn may_see(&self, caller: &Caller, session: &Session, what: &str) -> Answer<()> {
        // Incidents may name several tenants, so that only the platform's SOC may see them.
        self.permit(caller, session, Action::IncidentRead, TenantId::PLATFORM, what).await?;
        self.viewed(caller, session, what).await
    }

    pub(super) async fn may_manage(&self, caller: &Caller, session: &Session, what: &str) -> Answer<()> {
        self.permit(caller, session, Action::IncidentManage, TenantId::PLATFORM, what).await.map(|_| ())
    }

    pub(super) async fn incident_view(&self, id: IncidentId) -> Answer<IncidentView> {
        let now = self.now()?;
        let rules = Arc::clone(&self.rules.borrow().rules);
        cache::look_at(self, id, |board, incident| {
            let alerts = self.alerts_of(incident)?;
            let version = board.version(id).ok_or(Problem::not_found("incident"))?;
            let mut view = view::incident(board, incident, &alerts, &rules, version, &now)?;
            for (note, entry) in view.history.iter_mut().zip(&incident.history) {
                if let ChangeKind::Notified { notification, .. } = &entry.change.kind {
                    note.outcome = Some(escalate::outcome(self, *notification).to_owned());
                }
            }
            Ok(view)
        })
        .await
    }

    /// Returns the stored alerts of an incident, oldest first.
    fn alerts_of(&self, incident: &Incident) -> Answer<Vec<Stored>> {
        let mut alerts = Vec::with_capacity(incident.alerts.len());
        for id in incident.alerts.keys() {
            alerts.extend(cache::stored_alert(self, *id)?);
        }
        alerts.sort_by_key(|stored| (stored.alert.last_ms, stored.alert.id));
        Ok(alerts)
    }

    fn now(&self) -> Answer<view::Now> {
        let book = self.policy_document()?.and_then(|document| document.config().ok()).unwrap_or_default();
        let weights = escalate::weights(&book);
        Ok(view::Now { ms: self.world.clock.wall_ms(), mutes: self.active_mutes()?, weights })
    }

    /// Updates the metrics for people's reaction times.
    fn measure(&self, incident: &Incident, change: &Entry) {
        let now_ms = change.change.at_ms();
        let seconds = |since_ms: u64| now_ms.saturating_sub(since_ms) as f64 / 1_000.0;
        let severity = [incident.severity.name()];
        let seen = incident.alarm.acknowledged.as_ref().is_some_and(|seen| seen.at_ms == now_ms);
        if seen {
            let began_ms = incident.alarm.begun_ms;
            self.metrics.acknowledge_seconds.with_label_values(&severity).observe(seconds(began_ms));
        }
        if matches!(change.change.kind, ChangeKind::Closed { .. }) {
            self.metrics.close_seconds.with_label_values(&severity).observe(seconds(incident.opened_ms));
        }
    }

    async fn do_to_incident(
        &self,
        caller: &Caller,
        session: &Session,
        id: &str,
        action: IncidentAction,
        precondition: Precondition,
    ) -> Answer<IncidentView> {
        let incident = incident_id(id)?;
        let mut seen = match precondition {
            Precondition::Matches(tags) => {
                Some(tags.iter().filter_map(|tag| tag.as_str().parse::<VersionId>().ok()).collect())
            }
            _ => None,
        };
        let time = act::time(&action);
        let (why, acts) = act::of(action, self.now_ms())?;
        let by = session.account().login.as_str();
        let base = self.draft(caller, session, audit::Action::IncidentUpdate);
        for act in acts {
            // The first of several commands changes the version, so that the precondition applies only to that one.
            let input =
                Input::Command { incident, by: by.to_owned(), why: why.clone(), seen: seen.take(), command: act };
            let effects = cache::apply(self, &input, &base).await?;
            for effect in effects {
                match effect {
                    Effect::Refused { reason, .. } => return Err(refused(reason, time)),
                    Effect::Changed { incident, change } => self.measure(&incident, &change),
                }
            }
        }
        self.incident_view(incident).await
    }
}

/// Converts a refused command to a problem. `time` is the request's field with a time, and its permitted values.
fn refused(reason: Refusal, time: (&str, &str)) -> Problem {
    match reason {
        Refusal::Unknown => Problem::not_found("incident"),
        Refusal::Changed => Problem::PreconditionFailed { operation: None },
        Refusal::TextRequired | Refusal::TextTooLong => Problem::invalid("text", reason.to_string()),
        Refusal::ReasonRequired => Problem::invalid("why", reason.to_string()),
        Refusal::TimeOutOfRange => Problem::invalid(time.0, time.1),
        Refusal::NotAPart => Problem::invalid("alerts", reason.to_string()),
        Refusal::OtherTenant | Refusal::TooLarge => Problem::invalid("incidents", reason.to_string()),
        _ => Problem::conflict(reason.to_string()),
    }
}

/// Returns the name of an object in the audit log. Limits the length of the id, which is not checked yet.
pub(super) fn resource(what: &str, id: &str) -> String {
    format!("{what}/{}", id.chars().take(64).collect::<String>())
}

pub(super) fn incident_id(text: &str) -> Answer<IncidentId> {
    text.parse().map_err(|_| Problem::not_found("incident"))
}

/// Returns a page of a list that is sorted by descending `place`. The page token is the place of the previous page's
/// last item.
pub(super) fn paged_by<T>(items: Vec<T>, page: &Page, place: impl Fn(&T) -> String) -> (Vec<T>, Option<String>) {
    let after = page.after.as_deref();
    let mut rest = items.into_iter().skip_while(|item| after.is_some_and(|after| *place(item) >= *after)).peekable();
    let items: Vec<T> = rest.by_ref().take(page.limit).collect();
    let next = rest.peek().and(items.last()).map(&place);
    (items, next)
}

/// Returns a page of a list in memory. The page token is the number of items on previous pages.
pub(super) fn paged<T>(items: Vec<T>, page: &Page) -> Answer<(Vec<T>, Option<String>)> {
    let skip = match &page.after {
        Some(after) => after.parse::<usize>().map_err(|_| Problem::invalid("page_token", "not one of ours"))?,
        None => 0,
    };
    let total = items.len();
    let items: Vec<T> = items.into_iter().skip(skip).take(page.limit).collect();
    let next = (skip + items.len() < total).then(|| (skip + items.len()).to_string());
    Ok((items, next))
}
