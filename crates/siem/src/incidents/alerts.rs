//! Requests for alerts. The platform's SOC sees all alerts, and a tenant's own SOC sees those of its tenant.

use super::Incidents;
use super::about::concerned;
use super::cache::{self, Stored};
use super::kinds::severity;
use crate::list::{paged_by, resource};
use crate::permission::may_see_alerts;
use api::ApiResult;
use api::problem::Problem;
use api::types::{AlertDetail, AlertEvent, AlertFilter, AlertList, AlertView, Caller, EventExplanation};
use detection::sigma::Header;
use detection::{AlertId, EventSummary, entity};
use identity::Session;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Incidents {
    /// Lists alerts, newest first. `filter.page.after` is the `next` of the previous page.
    pub async fn alerts(&self, caller: &Caller, session: &Session, filter: &AlertFilter) -> ApiResult<AlertList> {
        let own = may_see_alerts(&self.node, caller, session, "alerts").await?;
        let of = filter.entity.as_ref().map(|(kind, name)| {
            entity::parse(kind, name).ok_or_else(|| Problem::invalid("entity", "kind and name, such as user:ann"))
        });
        let of = of.transpose()?;
        // The filter accepts the id or the name of a rule.
        let rules = Arc::clone(&self.rules.borrow().rules);
        let id_of = |name: &String| rules.header(name).map_or_else(|| name.clone(), |of| of.reference.id.to_string());
        let rule = filter.rule.as_ref().map(id_of);
        let mut found = cache::stored_alerts(&self.node, |stored| {
            let alert = &stored.alert;
            let is_of = |wanted: &Option<String>, is: &str| wanted.as_ref().is_none_or(|wanted| wanted == is);
            (filter.superseded || stored.superseded_by.is_none())
                && is_of(&own, &alert.tenant)
                && is_of(&filter.tenant, &alert.tenant)
                && is_of(&rule, &alert.rule.id)
                && filter.severity.is_none_or(|least| severity(alert.severity) >= least)
                && filter.from_ms.is_none_or(|from_ms| alert.last_ms >= from_ms)
                && filter.to_ms.is_none_or(|to_ms| alert.last_ms < to_ms)
                && of.as_ref().is_none_or(|entity| stored.concerned().contains(entity))
        })?;
        found.sort_by_cached_key(|stored| std::cmp::Reverse(place(stored)));
        let (found, next) = paged_by(found, &filter.page, place);
        let alerts = self.homes(&found).await?;
        Ok(AlertList { alerts, next })
    }

    /// Returns one alert with its events.
    pub async fn alert(&self, caller: &Caller, session: &Session, id: &str) -> ApiResult<AlertDetail> {
        let stored = self.visible_alert(caller, session, id).await?;
        let view = self.homes(std::slice::from_ref(&stored)).await?.pop().ok_or(Problem::Internal)?;
        let rules = Arc::clone(&self.rules.borrow().rules);
        Ok(detail(&stored, view, rules.header(&stored.alert.rule.id)))
    }

    /// Explains why an event is part of an alert. The session must be allowed to find the event by a search.
    pub async fn explain_event(
        &self,
        caller: &Caller,
        session: &Session,
        id: &str,
        event: &str,
    ) -> ApiResult<EventExplanation> {
        let stored = self.visible_alert(caller, session, id).await?;
        self.search.explain(caller, session, &stored.alert, event).await
    }

    /// Checks and audits access to one alert, and returns it.
    async fn visible_alert(&self, caller: &Caller, session: &Session, id: &str) -> ApiResult<Stored> {
        let own = may_see_alerts(&self.node, caller, session, &resource("alerts", id)).await?;
        let id: AlertId = id.parse().map_err(|_| Problem::not_found("alert"))?;
        let is_own = |stored: &Stored| own.as_ref().is_none_or(|own| **own == *stored.alert.tenant);
        cache::stored_alert(&self.node, id)?.filter(is_own).ok_or(Problem::not_found("alert"))
    }

    /// Converts alerts to views, with the incident that each belongs to.
    async fn homes(&self, found: &[Stored]) -> ApiResult<Vec<AlertView>> {
        let homes = self.cache.look(|engine| {
            let home = |stored: &Stored| engine.incidents().home(stored.alert.id).map(|id| id.to_string());
            found.iter().map(home).collect::<Vec<Option<String>>>()
        });
        let rules = Arc::clone(&self.rules.borrow().rules);
        let view = |(stored, incident)| crate::incidents::view::alert(stored, incident, &rules);
        Ok(found.iter().zip(homes.await?).map(view).collect())
    }
}

/// Returns the sort key of an alert. It does not depend on newer alerts, so that pages stay consistent.
fn place(stored: &Stored) -> String {
    format!("{:020}-{}", stored.alert.last_ms, stored.alert.id)
}

fn detail(stored: &Stored, view: AlertView, rule: Option<&Header>) -> AlertDetail {
    let (alert, text) = (&stored.alert, |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned));
    AlertDetail {
        alert: view,
        semantic_hash: alert.rule.semantic_hash.to_string(),
        tags: alert.rule.tags.iter().map(ToString::to_string).collect(),
        entities: texts(&stored.concerned()),
        concerned: concerned(&stored.whom),
        not_named: stored.whom.beyond(),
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
    entities.iter().map(entity::text).collect()
}
