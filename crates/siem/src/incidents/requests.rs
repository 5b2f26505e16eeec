//! Requests for incidents, and actions on them.

use super::cache::{self, StoredAlert};
use super::commands::{self, parse_incident_id};
use super::escalation::policy::{active_mutes, load_policy};
use super::{Incidents, escalation, summaries, view};
use crate::list::{paginate, resource};
use crate::permission::{authorise_manage, authorise_read};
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
    pub async fn list_incidents(&self, requester: &Requester, filter: &IncidentFilter) -> ApiResult<IncidentList> {
        authorise_read(&self.node, requester, "incidents").await?;
        let context = self.view_context()?;
        let shared = match filter.tenant.as_deref() {
            Some(tenant) => cache::load_alerts(&self.node, |candidate| {
                *candidate.alert.tenant != *tenant && candidate.is_visible_to(tenant)
            })?,
            None => Vec::new(),
        };
        let matcher = view::IncidentMatcher::new(filter, shared.into_iter().map(|stored| stored.alert.id).collect())?;
        let matches = self.cache.read_all(matcher.needs_evicted(), |index| {
            let matching = index.iter().filter(|incident| incident.merged_into.is_none() && matcher.matches(incident));
            let summaries = matching.map(|incident| view::summary_view(incident, &context));
            let mut matches: Vec<_> = summaries.filter(|summary| matcher.matches_priority(summary)).collect();
            view::sort(&mut matches, filter.sort);
            let rows = if filter.alike { summaries::collapse_similar(index, matches) } else { matches };
            let total = rows.len() as u64;
            let (mut incidents, next) = paginate(rows, &filter.page)?;
            incidents.iter_mut().for_each(|row| summaries::add_entity_summary(index, row));
            ApiResult::Ok(IncidentList { incidents, total, next, note: None })
        });
        let mut list = matches.await??;
        if list.total == 0 {
            let assignee = filter.assignee.as_deref().filter(|login| !login.is_empty());
            list.note =
                crate::list::empty_list_note(&self.node, None, filter.tenant.as_deref(), filter.entity.as_ref())?
                    .or_else(|| {
                        api::list::unknown_name_note("login", assignee, |login| {
                            self.node.control().user(login).is_some()
                        })
                    });
        }
        Ok(list)
    }

    /// Returns a value that changes with the incidents. It shows no data, so it is not audited.
    pub async fn incidents_revision(&self, requester: &Requester) -> ApiResult<IncidentsRevision> {
        self.node.authorize(requester, Action::IncidentRead, TenantId::PLATFORM, "incidents").await?;
        let hash = self.cache.read(|engine| {
            let lengths = engine.iter().flat_map(|incident| incident.history.len().to_be_bytes());
            blake3::hash(&lengths.collect::<Vec<u8>>())
        });
        Ok(IncidentsRevision { revision: hash.await?.to_hex()[..16].to_owned() })
    }

    /// Returns one incident with its alerts, events, entities, reporting deadlines and history.
    pub async fn get_incident(&self, requester: &Requester, id: &str) -> ApiResult<IncidentView> {
        let id = self.visible_incident(requester, id).await?;
        self.incident_view(id).await
    }

    /// Returns the incident's events, alerts and actions in chronological order.
    pub async fn incident_timeline(&self, requester: &Requester, id: &str) -> ApiResult<Timeline> {
        let id = self.visible_incident(requester, id).await?;
        self.cache
            .read_incident(id, |index, incident| {
                let stored = self.incident_alerts(incident)?;
                let alerts = stored.iter().map(|stored| &stored.alert);
                let blocks = crate::blocks::records::load_for_incident(&self.node, incident)?;
                Ok(view::timeline_view(
                    timeline::build_timeline(index, incident, alerts),
                    incident,
                    blocks,
                    self.node.now_ms(),
                ))
            })
            .await
    }

    /// Checks access to an incident's alerts, and audits it for the platform and for each tenant that they concern.
    async fn visible_incident(&self, requester: &Requester, id: &str) -> ApiResult<IncidentId> {
        let resource_name = resource("incidents", id);
        authorise_read(&self.node, requester, &resource_name).await?;
        let id = parse_incident_id(id)?;
        self.audit_tenants(requester, id, &resource_name).await?;
        Ok(id)
    }

    /// Records in the log of each tenant that an incident names that the platform's staff see it.
    async fn audit_tenants(&self, requester: &Requester, id: IncidentId, resource_name: &str) -> ApiResult<()> {
        let tenants = self.cache.read_incident(id, |_, incident| {
            let tenant_entities = incident.entities.iter().filter(|entity| entity.kind == EntityKind::Tenant);
            Ok(BTreeSet::from_iter(
                tenant_entities.map(|entity| entity.name.to_string()).chain([incident.tenant.to_string()]),
            ))
        });
        let tenants = tenants.await?;
        self.node.audit_tenant_views(requester, resource_name, tenants).await
    }

    /// Performs an action on an incident. With [`Precondition::Matches`] it is performed only if the incident has one
    /// of these versions; other preconditions are ignored.
    pub async fn act_on_incident(
        &self,
        requester: &Requester,
        id: &str,
        action: IncidentAction,
        precondition: Precondition,
    ) -> ApiResult<IncidentView> {
        let resource_name = resource("incidents", id);
        authorise_manage(&self.node, requester, &resource_name).await?;
        let result = self.execute_action(requester, id, action, precondition).await;
        self.node.audit_if_rejected(requester, audit::Action::IncidentUpdate, resource_name, result).await
    }

    async fn incident_view(&self, id: IncidentId) -> ApiResult<IncidentView> {
        let context = self.view_context()?;
        let rules = Arc::clone(&self.rules.borrow().rules);
        self.cache
            .read_incident(id, |index, incident| {
                let alerts = self.incident_alerts(incident)?;
                let version = index.version(id).ok_or(Problem::not_found("incident"))?;
                let mut view = view::incident_view(index, incident, &alerts, &rules, version, &context)?;
                let blocks = crate::blocks::records::load_for_incident(&self.node, incident)?;
                view.blocks = blocks.into_iter().map(|(_, block)| block).collect();
                view.blocks.retain(|block| block.until_ms > context.now_ms);
                for (note, entry) in view.history.iter_mut().zip(&incident.history) {
                    if let ChangeKind::Notified { notification, .. } = &entry.change.kind {
                        note.outcome = Some(escalation::task::page_outcome(&self.node, *notification).to_owned());
                    }
                }
                Ok(view)
            })
            .await
    }

    /// Returns the stored alerts of an incident, oldest first.
    fn incident_alerts(&self, incident: &Incident) -> ApiResult<Vec<StoredAlert>> {
        let mut alerts = Vec::with_capacity(incident.alerts.len());
        for id in incident.alerts.keys() {
            alerts.extend(cache::load_alert(&self.node, *id)?);
        }
        alerts.sort_by_key(|stored| (stored.alert.last_ms, stored.alert.id));
        Ok(alerts)
    }

    fn view_context(&self) -> ApiResult<view::ViewContext> {
        let config = load_policy(&self.node)?.and_then(|document| document.parse().ok()).unwrap_or_default();
        let weights = escalation::task::risk_weights(&config);
        Ok(view::ViewContext { now_ms: self.node.world.clock.wall_ms(), mutes: active_mutes(&self.node)?, weights })
    }

    /// Updates the metrics for people's reaction times.
    fn record_reaction_time(&self, incident: &Incident, change: &HistoryEntry) {
        let now_ms = change.change.at_ms();
        let seconds = |since_ms: u64| now_ms.saturating_sub(since_ms) as f64 / 1_000.0;
        let severity = [incident.severity.name()];
        let is_acknowledged =
            incident.alarm.acknowledged.as_ref().is_some_and(|acknowledgement| acknowledgement.at_ms == now_ms);
        if is_acknowledged {
            let started_ms = incident.alarm.started_ms;
            self.node.metrics.acknowledge_seconds.with_label_values(&severity).observe(seconds(started_ms));
        }
        if matches!(change.change.kind, ChangeKind::Closed { .. }) {
            self.node.metrics.close_seconds.with_label_values(&severity).observe(seconds(incident.opened_ms));
        }
    }

    async fn execute_action(
        &self,
        requester: &Requester,
        id: &str,
        action: IncidentAction,
        precondition: Precondition,
    ) -> ApiResult<IncidentView> {
        let incident = parse_incident_id(id)?;
        let mut expected_versions = match precondition {
            Precondition::Matches(tags) => {
                Some(tags.iter().filter_map(|tag| tag.as_str().parse::<VersionId>().ok()).collect())
            }
            _ => None,
        };
        let time_limits = commands::time_field(&action);
        let (reason, commands) = commands::to_commands(action, self.node.now_ms())?;
        // The response shows the whole incident, so the view is audited. If it is missing, the command reports that.
        match self.audit_tenants(requester, incident, &resource("incidents", id)).await {
            Ok(()) | Err(Problem::NotFound { .. }) => {}
            Err(problem) => return Err(problem),
        }
        let by = requester.session.account().login.as_str();
        let draft = self.node.caller_draft(requester, audit::Action::IncidentUpdate);
        for command in commands {
            // The first of several commands changes the version, so that the precondition applies only to that one.
            let input = IncidentInput::Command {
                incident,
                by: by.to_owned(),
                reason: reason.clone(),
                expected_versions: expected_versions.take(),
                command,
            };
            let effects = self.cache.apply(&input, &draft).await?;
            for effect in effects {
                match effect {
                    IncidentEffect::Refused { reason, .. } => return Err(refusal_to_problem(reason, time_limits)),
                    IncidentEffect::Changed { incident, change } => self.record_reaction_time(&incident, &change),
                }
            }
        }
        self.incident_view(incident).await
    }
}

/// Converts a refused command to a problem. `time_limits` is the request's time field, and its permitted values.
fn refusal_to_problem(reason: IncidentRefusal, time_limits: (&str, &str)) -> Problem {
    match reason {
        IncidentRefusal::Unknown => Problem::not_found("incident"),
        IncidentRefusal::Changed => Problem::PreconditionFailed { operation: None },
        IncidentRefusal::TextRequired | IncidentRefusal::TextTooLong => Problem::invalid("text", reason.to_string()),
        IncidentRefusal::ReasonRequired => Problem::invalid("why", reason.to_string()),
        IncidentRefusal::TimeOutOfRange => Problem::invalid(time_limits.0, time_limits.1),
        IncidentRefusal::InvalidSplit => Problem::invalid("alerts", reason.to_string()),
        IncidentRefusal::OtherTenant | IncidentRefusal::TooLarge => Problem::invalid("incidents", reason.to_string()),
        _ => Problem::conflict(reason.to_string()),
    }
}
