//! Requests for alerts. The platform's SOC sees all alerts, and a tenant's own SOC sees those of its tenant.
//!
//! An alert that the platform shares with a tenant is shown to it as its own, without the platform's incident.

use super::Incidents;
use super::api_enums::to_api_severity;
use super::cache::{self, StoredAlert};
use super::summaries::entity_count_views;
use crate::list::{self, paginate_by_key, resource};
use crate::permission::authorise_alert_read;
use crate::types::{AlertDetail, AlertEvent, AlertFilter, AlertList, AlertView, EventExplanation, RuleAlertCount};
use api::ApiResult;
use api::list::unknown_name_note;
use api::problem::Problem;
use api::types::Requester;
use detection::sigma::RuleHeader;
use detection::{AlertId, EventSummary, entity};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Incidents {
    /// Lists alerts, newest first. `filter.page.after` is the `next` of the previous page.
    pub async fn list_alerts(&self, requester: &Requester, filter: &AlertFilter) -> ApiResult<AlertList> {
        let tenant = authorise_alert_read(&self.node, requester, "alerts").await?;
        let entity_filter = filter.entity.as_ref().map(|(kind, name)| {
            entity::parse(kind, name).ok_or_else(|| Problem::invalid("entity", "kind and name, such as user:ann"))
        });
        let entity_filter = entity_filter.transpose()?;
        // The filter accepts the id or the name of a rule.
        let rules = Arc::clone(&self.rules.borrow().rules);
        let rule_id =
            |name: &String| rules.header(name).map_or_else(|| name.clone(), |header| header.reference.id.to_string());
        let rule = filter.rule.as_ref().map(rule_id);
        let mut matches = cache::load_alerts(&self.node, |stored| {
            let alert = &stored.alert;
            // With a tenant filter, the platform gets the alerts that this tenant's own SOC sees.
            let is_for_tenant = |requested_tenant: &str| {
                tenant.as_deref().is_none_or(|session_tenant| session_tenant == requested_tenant)
                    && stored.is_visible_to(requested_tenant)
            };
            (filter.superseded || stored.superseded_by.is_none())
                && tenant.as_deref().is_none_or(|tenant| stored.is_visible_to(tenant))
                && filter.tenant.as_deref().is_none_or(is_for_tenant)
                && rule.as_deref().is_none_or(|rule| rule == &*alert.rule.id)
                && filter.severity.is_none_or(|min| to_api_severity(alert.severity) >= min)
                && filter.from_ms.is_none_or(|from_ms| alert.last_ms >= from_ms)
                && filter.to_ms.is_none_or(|to_ms| alert.last_ms < to_ms)
                && entity_filter.as_ref().is_none_or(|entity| stored.entities().contains(entity))
        })?;
        matches.sort_by_cached_key(|stored| std::cmp::Reverse(sort_key(stored)));
        let counts = if filter.counts { count_by_rule(&matches) } else { Vec::new() };
        let (matches, next) = paginate_by_key(matches, &filter.page, sort_key);
        let tenants: BTreeSet<String> = matches.iter().flat_map(StoredAlert::tenants).collect();
        self.node.audit_tenant_views(requester, "alerts", tenants).await?;
        let alerts = self.alert_views(&matches, tenant.as_deref()).await?;
        let mut note = None;
        if alerts.is_empty() {
            note =
                list::empty_list_note(&self.node, tenant.as_deref(), filter.tenant.as_deref(), filter.entity.as_ref())?
                    .or_else(|| {
                        unknown_name_note("rule with the id or name", filter.rule.as_deref(), |name| {
                            rules.header(name).is_some()
                        })
                    });
        }
        Ok(AlertList { alerts, next, counts, note })
    }

    pub async fn get_alert(&self, requester: &Requester, id: &str) -> ApiResult<AlertDetail> {
        let (stored, tenant) = self.visible_alert(requester, id).await?;
        self.node.audit_tenant_views(requester, &resource("alerts", id), stored.tenants()).await?;
        let view =
            self.alert_views(std::slice::from_ref(&stored), tenant.as_deref()).await?.pop().ok_or(Problem::Internal)?;
        let rules = Arc::clone(&self.rules.borrow().rules);
        Ok(alert_detail(&stored, view, rules.header(&stored.alert.rule.id)))
    }

    /// Explains why an event is part of an alert. The session must be allowed to find the event by a search.
    pub async fn explain_event(&self, requester: &Requester, id: &str, event: &str) -> ApiResult<EventExplanation> {
        let (stored, _) = self.visible_alert(requester, id).await?;
        self.search.explain(requester, &stored.alert, event).await
    }

    /// Checks and audits access to one alert. Returns it, and the session's tenant unless that is the platform.
    async fn visible_alert(&self, requester: &Requester, id: &str) -> ApiResult<(StoredAlert, Option<String>)> {
        let tenant = authorise_alert_read(&self.node, requester, &resource("alerts", id)).await?;
        let id: AlertId = id.parse().map_err(|_| Problem::not_found("alert"))?;
        let is_visible = |stored: &StoredAlert| tenant.as_deref().is_none_or(|tenant| stored.is_visible_to(tenant));
        let stored = cache::load_alert(&self.node, id)?.filter(is_visible).ok_or(Problem::not_found("alert"))?;
        Ok((stored, tenant))
    }

    /// Converts alerts to views for a tenant or the platform, with the incident that each belongs to.
    async fn alert_views(&self, matches: &[StoredAlert], tenant: Option<&str>) -> ApiResult<Vec<AlertView>> {
        let incidents = self.cache.read(|engine| {
            let incident_id =
                |stored: &StoredAlert| engine.incidents().incident_of_alert(stored.alert.id).map(|id| id.to_string());
            matches.iter().map(incident_id).collect::<Vec<Option<String>>>()
        });
        let rules = Arc::clone(&self.rules.borrow().rules);
        let incidents = incidents.await?;
        let view = |(stored, incident): (&StoredAlert, Option<String>)| {
            let view = crate::incidents::view::alert_view(stored, incident, &rules);
            match tenant.filter(|tenant| **tenant != *stored.alert.tenant) {
                Some(tenant) => AlertView { tenant: Some(tenant.to_owned()), incident: None, ..view },
                None => view,
            }
        };
        Ok(matches.iter().zip(incidents).map(view).collect())
    }
}

/// Returns the sort key of an alert. It does not depend on newer alerts, so that pages stay consistent.
fn sort_key(stored: &StoredAlert) -> String {
    format!("{:020}-{}", stored.alert.last_ms, stored.alert.id)
}

fn count_by_rule(newest_first: &[StoredAlert]) -> Vec<RuleAlertCount> {
    let mut counts = BTreeMap::new();
    for StoredAlert { alert, .. } in newest_first {
        let rule = &alert.rule;
        let last_ms = alert.last_ms;
        let new = || RuleAlertCount { rule: rule.id.to_string(), title: rule.title.to_string(), alerts: 0, last_ms };
        counts.entry(&rule.id).or_insert_with(new).alerts += 1;
    }
    let mut counts: Vec<RuleAlertCount> = counts.into_values().collect();
    counts.sort_by_key(|count| std::cmp::Reverse(count.alerts));
    counts
}

fn alert_detail(stored: &StoredAlert, view: AlertView, rule: Option<&RuleHeader>) -> AlertDetail {
    let alert = &stored.alert;
    let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
    AlertDetail {
        alert: view,
        semantic_hash: alert.rule.semantic_hash.to_string(),
        tags: alert.rule.tags.iter().map(ToString::to_string).collect(),
        entities: entity_texts(&stored.entities()),
        concerned: entity_count_views(&stored.entity_counts),
        not_named: stored.entity_counts.overflow(),
        description: rule.and_then(|rule| text(&rule.description)),
        runbook: rule.and_then(|rule| text(&rule.runbook)),
        first_ms: alert.first_ms,
        last_ms: stored.last_ms(),
        late: alert.late,
        clamped: alert.clamped,
        events: alert.events.iter().map(|summary| event_view(summary)).collect(),
    }
}

fn event_view(summary: &EventSummary) -> AlertEvent {
    AlertEvent {
        id: summary.id.to_string(),
        time_ms: summary.time_ms,
        class_uid: summary.class_uid,
        activity_id: summary.activity_id,
        text: summary.text.clone(),
        entities: entity_texts(&summary.entities),
    }
}

fn entity_texts(entities: &BTreeSet<detection::Entity>) -> Vec<String> {
    entities.iter().map(entity::qualified_name).collect()
}
