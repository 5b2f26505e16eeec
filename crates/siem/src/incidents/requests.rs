//! Requests for incidents, and actions on them.

use super::act::{self, incident_id};
use super::cache::{self, Stored};
use super::escalation::policy::{active_mutes, policy_document};
use super::{Incidents, about, escalation, view};
use crate::list::{paged, resource};
use crate::permission::{may_manage, may_see};
use crate::types::{IncidentAction, IncidentFilter, IncidentList, IncidentView, IncidentsRevision, Timeline};
use api::ApiResult;
use api::problem::Problem;
use api::types::{Precondition, Requester};
use detection::{EntityKind, IncidentId, VersionId};
use identity::Action;
use incidents::{ChangeKind, HistoryEntry, Incident, IncidentEffect, IncidentInput, IncidentRefusal, timeline};
use model::TenantId;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Incidents {
    pub async fn incidents(&self, who: &Requester, filter: &IncidentFilter) -> ApiResult<IncidentList> {
        may_see(&self.node, who, "incidents").await?;
        let context = self.view_context()?;
        let shared = match filter.tenant.as_deref() {
            Some(tenant) => cache::stored_alerts(&self.node, |one| *one.alert.tenant != *tenant && one.is_for(tenant))?,
            None => Vec::new(),
        };
        let matcher = view::Matcher::new(filter, shared.into_iter().map(|stored| stored.alert.id).collect())?;
        let found = self.cache.read_all(matcher.asks_for_old(), |index| {
            let all = index.iter().filter(|incident| incident.merged_into.is_none() && matcher.matches(incident));
            let summaries = all.map(|incident| view::summary(incident, &context));
            let mut found: Vec<_> = summaries.filter(|summary| matcher.matches_priority(summary)).collect();
            view::sort(&mut found, filter.sort);
            let rows = if filter.alike { about::alike(index, found) } else { found };
            let total = rows.len() as u64;
            let (mut incidents, next) = paged(rows, &filter.page)?;
            incidents.iter_mut().for_each(|row| about::summarise(index, row));
            ApiResult::Ok(IncidentList { incidents, total, next, note: None })
        });
        let mut list = found.await??;
        if list.total == 0 {
            let assignee = filter.assignee.as_deref().filter(|login| !login.is_empty());
            list.note =
                crate::list::note(&self.node, None, filter.tenant.as_deref(), filter.entity.as_ref())?.or_else(|| {
                    api::list::unknown_name_note("login", assignee, |login| self.node.control().user(login).is_some())
                });
        }
        Ok(list)
    }

    /// Returns a value that changes with the incidents. It shows no data, so it is not audited.
    pub async fn incidents_revision(&self, who: &Requester) -> ApiResult<IncidentsRevision> {
        self.node.authorize(who, Action::IncidentRead, TenantId::PLATFORM, "incidents").await?;
        let hash = self.cache.look(|engine| {
            let lengths = engine.iter().flat_map(|incident| incident.history.len().to_be_bytes());
            blake3::hash(&lengths.collect::<Vec<u8>>())
        });
        Ok(IncidentsRevision { revision: hash.await?.to_hex()[..16].to_owned() })
    }

    /// Returns one incident with its alerts, events, entities, reporting deadlines and history.
    pub async fn incident(&self, who: &Requester, id: &str) -> ApiResult<IncidentView> {
        let id = self.visible_incident(who, id).await?;
        self.incident_view(id).await
    }

    /// Returns the incident's events, alerts and actions in chronological order.
    pub async fn incident_timeline(&self, who: &Requester, id: &str) -> ApiResult<Timeline> {
        let id = self.visible_incident(who, id).await?;
        self.cache
            .read_one(id, |index, incident| {
                let stored = self.alerts_of(incident)?;
                let alerts = stored.iter().map(|stored| &stored.alert);
                let blocks = crate::blocks::stored::of_incident(&self.node, incident)?;
                Ok(view::timeline(
                    timeline::build_timeline(index, incident, alerts),
                    incident,
                    blocks,
                    self.node.now_ms(),
                ))
            })
            .await
    }

    /// Checks access to an incident's alerts, and audits it for the platform and for each tenant that they concern.
    async fn visible_incident(&self, who: &Requester, id: &str) -> ApiResult<IncidentId> {
        let what = resource("incidents", id);
        may_see(&self.node, who, &what).await?;
        let id = incident_id(id)?;
        self.audit_tenants(who, id, &what).await?;
        Ok(id)
    }

    /// Records in the log of each tenant that an incident names that the platform's staff see it.
    async fn audit_tenants(&self, who: &Requester, id: IncidentId, what: &str) -> ApiResult<()> {
        let tenants = self.cache.read_one(id, |_, incident| {
            let named = incident.entities.iter().filter(|entity| entity.kind == EntityKind::Tenant);
            Ok(BTreeSet::from_iter(named.map(|entity| entity.name.to_string()).chain([incident.tenant.to_string()])))
        });
        let tenants = tenants.await?;
        self.node.audit_tenant_views(who, what, tenants).await
    }

    /// Performs an action on an incident. With [`Precondition::Matches`] it is performed only if the incident has one
    /// of these versions; other preconditions are ignored.
    pub async fn act_on_incident(
        &self,
        who: &Requester,
        id: &str,
        action: IncidentAction,
        precondition: Precondition,
    ) -> ApiResult<IncidentView> {
        let what = resource("incidents", id);
        may_manage(&self.node, who, &what).await?;
        let done = self.execute_action(who, id, action, precondition).await;
        self.node.audit_if_rejected(who, audit::Action::IncidentUpdate, what, done).await
    }

    async fn incident_view(&self, id: IncidentId) -> ApiResult<IncidentView> {
        let context = self.view_context()?;
        let rules = Arc::clone(&self.rules.borrow().rules);
        self.cache
            .read_one(id, |index, incident| {
                let alerts = self.alerts_of(incident)?;
                let version = index.version(id).ok_or(Problem::not_found("incident"))?;
                let mut view = view::incident(index, incident, &alerts, &rules, version, &context)?;
                let blocks = crate::blocks::stored::of_incident(&self.node, incident)?;
                view.blocks = blocks.into_iter().map(|(_, block)| block).collect();
                view.blocks.retain(|block| block.until_ms > context.now_ms);
                for (note, entry) in view.history.iter_mut().zip(&incident.history) {
                    if let ChangeKind::Notified { notification, .. } = &entry.change.kind {
                        note.outcome = Some(escalation::task::outcome(&self.node, *notification).to_owned());
                    }
                }
                Ok(view)
            })
            .await
    }

    /// Returns the stored alerts of an incident, oldest first.
    fn alerts_of(&self, incident: &Incident) -> ApiResult<Vec<Stored>> {
        let mut alerts = Vec::with_capacity(incident.alerts.len());
        for id in incident.alerts.keys() {
            alerts.extend(cache::stored_alert(&self.node, *id)?);
        }
        alerts.sort_by_key(|stored| (stored.alert.last_ms, stored.alert.id));
        Ok(alerts)
    }

    fn view_context(&self) -> ApiResult<view::Context> {
        let config = policy_document(&self.node)?.and_then(|document| document.config().ok()).unwrap_or_default();
        let weights = escalation::task::weights(&config);
        Ok(view::Context { now_ms: self.node.world.clock.wall_ms(), mutes: active_mutes(&self.node)?, weights })
    }

    /// Updates the metrics for people's reaction times.
    fn measure(&self, incident: &Incident, change: &HistoryEntry) {
        let now_ms = change.change.at_ms();
        let seconds = |since_ms: u64| now_ms.saturating_sub(since_ms) as f64 / 1_000.0;
        let severity = [incident.severity.name()];
        let is_acknowledged = incident.alarm.acknowledged.as_ref().is_some_and(|seen| seen.at_ms == now_ms);
        if is_acknowledged {
            let began_ms = incident.alarm.started_ms;
            self.node.metrics.acknowledge_seconds.with_label_values(&severity).observe(seconds(began_ms));
        }
        if matches!(change.change.kind, ChangeKind::Closed { .. }) {
            self.node.metrics.close_seconds.with_label_values(&severity).observe(seconds(incident.opened_ms));
        }
    }

    async fn execute_action(
        &self,
        who: &Requester,
        id: &str,
        action: IncidentAction,
        precondition: Precondition,
    ) -> ApiResult<IncidentView> {
        let incident = incident_id(id)?;
        let mut seen = match precondition {
            Precondition::Matches(tags) => {
                Some(tags.iter().filter_map(|tag| tag.as_str().parse::<VersionId>().ok()).collect())
            }
            _ => None,
        };
        let time = act::time(&action);
        let (why, commands) = act::of(action, self.node.now_ms())?;
        // The response shows the whole incident, so the view is audited. If it is missing, the command reports that.
        match self.audit_tenants(who, incident, &resource("incidents", id)).await {
            Ok(()) | Err(Problem::NotFound { .. }) => {}
            Err(problem) => return Err(problem),
        }
        let by = who.session.account().login.as_str();
        let base = self.node.caller_draft(who, audit::Action::IncidentUpdate);
        for command in commands {
            // The first of several commands changes the version, so that the precondition applies only to that one.
            let input = IncidentInput::Command {
                incident,
                by: by.to_owned(),
                reason: why.clone(),
                expected_versions: seen.take(),
                command,
            };
            let effects = self.cache.apply(&input, &base).await?;
            for effect in effects {
                match effect {
                    IncidentEffect::Refused { reason, .. } => return Err(refused(reason, time)),
                    IncidentEffect::Changed { incident, change } => self.measure(&incident, &change),
                }
            }
        }
        self.incident_view(incident).await
    }
}

/// Converts a refused command to a problem. `time_limits` is the request's time field, and its permitted values.
fn refused(reason: IncidentRefusal, time: (&str, &str)) -> Problem {
    match reason {
        IncidentRefusal::Unknown => Problem::not_found("incident"),
        IncidentRefusal::Changed => Problem::PreconditionFailed { operation: None },
        IncidentRefusal::TextRequired | IncidentRefusal::TextTooLong => Problem::invalid("text", reason.to_string()),
        IncidentRefusal::ReasonRequired => Problem::invalid("why", reason.to_string()),
        IncidentRefusal::TimeOutOfRange => Problem::invalid(time.0, time.1),
        IncidentRefusal::InvalidSplit => Problem::invalid("alerts", reason.to_string()),
        IncidentRefusal::OtherTenant | IncidentRefusal::TooLarge => Problem::invalid("incidents", reason.to_string()),
        _ => Problem::conflict(reason.to_string()),
    }
}
