//! Requests for alerts. The platform's SOC sees all alerts, and a tenant's own SOC sees those of its tenant.
//!
//! An alert that the platform shares with a tenant is shown to it as its own, without the platform's incident.

use super::Incidents;
use super::about::concerned;
use super::cache::{self, Stored};
use super::kinds::severity;
use crate::list::{self, paged_by, resource};
use crate::permission::may_see_alerts;
use crate::types::{AlertDetail, AlertEvent, AlertFilter, AlertList, AlertView, AlertsOfRule, EventExplanation};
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
    pub async fn alerts(&self, who: &Requester, filter: &AlertFilter) -> ApiResult<AlertList> {
        let tenant = may_see_alerts(&self.node, who, "alerts").await?;
        let involved = filter.entity.as_ref().map(|(kind, name)| {
            entity::parse(kind, name).ok_or_else(|| Problem::invalid("entity", "kind and name, such as user:ann"))
        });
        let involved = involved.transpose()?;
        // The filter accepts the id or the name of a rule.
        let rules = Arc::clone(&self.rules.borrow().rules);
        let id_of = |name: &String| rules.header(name).map_or_else(|| name.clone(), |of| of.reference.id.to_string());
        let rule = filter.rule.as_ref().map(id_of);
        let mut found = cache::stored_alerts(&self.node, |stored| {
            let alert = &stored.alert;
            // With a tenant filter, the platform gets the alerts that this tenant's own SOC sees.
            let is_of = |wanted: &str| tenant.as_deref().is_none_or(|own| own == wanted) && stored.is_for(wanted);
            (filter.superseded || stored.superseded_by.is_none())
                && tenant.as_deref().is_none_or(|tenant| stored.is_for(tenant))
                && filter.tenant.as_deref().is_none_or(is_of)
                && rule.as_deref().is_none_or(|rule| rule == &*alert.rule.id)
                && filter.severity.is_none_or(|least| severity(alert.severity) >= least)
                && filter.from_ms.is_none_or(|from_ms| alert.last_ms >= from_ms)
                && filter.to_ms.is_none_or(|to_ms| alert.last_ms < to_ms)
                && involved.as_ref().is_none_or(|entity| stored.concerned().contains(entity))
        })?;
        found.sort_by_cached_key(|stored| std::cmp::Reverse(sort_key(stored)));
        let counts = if filter.counts { count_by_rule(&found) } else { Vec::new() };
        let (found, next) = paged_by(found, &filter.page, sort_key);
        let tenants: BTreeSet<String> = found.iter().flat_map(Stored::tenants).collect();
        self.node.audit_tenant_views(who, "alerts", tenants).await?;
        let alerts = self.views(&found, tenant.as_deref()).await?;
        let mut note = None;
        if alerts.is_empty() {
            note = list::note(&self.node, tenant.as_deref(), filter.tenant.as_deref(), filter.entity.as_ref())?
                .or_else(|| {
                    unknown_name_note("rule with the id or name", filter.rule.as_deref(), |name| {
                        rules.header(name).is_some()
                    })
                });
        }
        Ok(AlertList { alerts, next, counts, note })
    }

    pub async fn alert(&self, who: &Requester, id: &str) -> ApiResult<AlertDetail> {
        let (stored, tenant) = self.visible_alert(who, id).await?;
        self.node.audit_tenant_views(who, &resource("alerts", id), stored.tenants()).await?;
        let view =
            self.views(std::slice::from_ref(&stored), tenant.as_deref()).await?.pop().ok_or(Problem::Internal)?;
        let rules = Arc::clone(&self.rules.borrow().rules);
        Ok(detail(&stored, view, rules.header(&stored.alert.rule.id)))
    }

    /// Explains why an event is part of an alert. The session must be allowed to find the event by a search.
    pub async fn explain_event(&self, who: &Requester, id: &str, event: &str) -> ApiResult<EventExplanation> {
        let (stored, _) = self.visible_alert(who, id).await?;
        self.search.explain(who, &stored.alert, event).await
    }

    /// Checks and audits access to one alert. Returns it, and the session's tenant unless that is the platform.
    async fn visible_alert(&self, who: &Requester, id: &str) -> ApiResult<(Stored, Option<String>)> {
        let tenant = may_see_alerts(&self.node, who, &resource("alerts", id)).await?;
        let id: AlertId = id.parse().map_err(|_| Problem::not_found("alert"))?;
        let is_visible = |stored: &Stored| tenant.as_deref().is_none_or(|tenant| stored.is_for(tenant));
        let stored = cache::stored_alert(&self.node, id)?.filter(is_visible).ok_or(Problem::not_found("alert"))?;
        Ok((stored, tenant))
    }

    /// Converts alerts to views for a tenant or the platform, with the incident that each belongs to.
    async fn views(&self, found: &[Stored], tenant: Option<&str>) -> ApiResult<Vec<AlertView>> {
        let incidents = self.cache.look(|engine| {
            let home = |stored: &Stored| engine.incidents().incident_of_alert(stored.alert.id).map(|id| id.to_string());
            found.iter().map(home).collect::<Vec<Option<String>>>()
        });
        let rules = Arc::clone(&self.rules.borrow().rules);
        let incidents = incidents.await?;
        let view = |(stored, incident): (&Stored, Option<String>)| {
            let view = crate::incidents::view::alert(stored, incident, &rules);
            match tenant.filter(|tenant| **tenant != *stored.alert.tenant) {
                Some(tenant) => AlertView { tenant: Some(tenant.to_owned()), incident: None, ..view },
                None => view,
            }
        };
        Ok(found.iter().zip(incidents).map(view).collect())
    }
}

/// Returns the sort key of an alert. It does not depend on newer alerts, so that pages stay consistent.
fn sort_key(stored: &Stored) -> String {
    format!("{:020}-{}", stored.alert.last_ms, stored.alert.id)
}

fn count_by_rule(newest_first: &[Stored]) -> Vec<AlertsOfRule> {
    let mut counts = BTreeMap::new();
    for Stored { alert, .. } in newest_first {
        let rule = &alert.rule;
        let last_ms = alert.last_ms;
        let new = || AlertsOfRule { rule: rule.id.to_string(), title: rule.title.to_string(), alerts: 0, last_ms };
        counts.entry(&rule.id).or_insert_with(new).alerts += 1;
    }
    let mut counts: Vec<AlertsOfRule> = counts.into_values().collect();
    counts.sort_by_key(|count| std::cmp::Reverse(count.alerts));
    counts
}

fn detail(stored: &Stored, view: AlertView, rule: Option<&RuleHeader>) -> AlertDetail {
    let alert = &stored.alert;
    let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
    AlertDetail {
        alert: view,
        semantic_hash: alert.rule.semantic_hash.to_string(),
        tags: alert.rule.tags.iter().map(ToString::to_string).collect(),
        entities: texts(&stored.concerned()),
        concerned: concerned(&stored.whom),
        not_named: stored.whom.overflow(),
        description: rule.and_then(|rule| text(&rule.description)),
        runbook: rule.and_then(|rule| text(&rule.runbook)),
        first_ms: alert.first_ms,
        last_ms: stored.last_ms(),
        late: alert.late,
        clamped: alert.clamped,
        events: alert.events.iter().map(|summary| event(summary)).collect(),
    }
}

fn event(summary: &EventSummary) -> AlertEvent {
    AlertEvent {
        id: summary.id.to_string(),
        time_ms: summary.time_ms,
        class_uid: summary.class_uid,
        activity_id: summary.activity_id,
        text: summary.text.clone(),
        entities: texts(&summary.entities),
    }
}

fn texts(entities: &BTreeSet<detection::Entity>) -> Vec<String> {
    entities.iter().map(entity::qualified_name).collect()
}
