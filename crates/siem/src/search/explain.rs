//! Explanations why an event is part of an alert. The event comes from the archive, under the permissions of a search.

use super::Search;
use super::jobs::unreachable_file;
use super::scope::{ALL, Scope};
use crate::types::{EventExplanation, FieldMatch, RuleMatch};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use archive::merge::EventMerger;
use archive::query::SearchProgress;
use archive::{Archive, ArchiveError, Span, Tenants};
use detection::normalise::normalise_for;
use detection::report::{NodeExplanation, RuleExplanation, explain_all};
use detection::{Alert, Event, EventSummary, SourceKind};
use identity::Action;
use replica::auth::authorize::NONEXISTENT_TENANT;
use replica::problems::internal_problem;
use replica::release::{ReleaseGate, TenantConsent, rights_changed_problem};
use std::sync::Arc;
use std::time::Duration;

/// The time limit for finding the event among those of its millisecond. After it, the event counts as missing.
const FIND_WITHIN: Duration = Duration::from_secs(5);

impl Search {
    /// Explains an event of an alert that the session may see.
    pub(crate) async fn explain(&self, who: &Requester, alert: &Alert, event: &str) -> ApiResult<EventExplanation> {
        let gate = ReleaseGate::open(&self.node, who);
        let summary = alert.events.iter().find(|summary| summary.id.to_string() == event);
        let summary = Arc::clone(summary.ok_or(Problem::not_found("event"))?);
        // `NONEXISTENT_TENANT` is the id of no tenant, so only a permission for all tenants covers it. Others search their own.
        let sees_all = self.node.capability(&who.session).check_tenant(Action::EventSearch, NONEXISTENT_TENANT).is_ok();
        let scope = self.scope(who, sees_all.then_some(ALL)).await?;
        let span = Span { from_ms: summary.time_ms, to_ms: summary.time_ms + 1 };
        let worker = self.worker()?;
        let _permit = worker.starts.acquire().await.map_err(|error| internal_problem("semaphore closed", &error))?;
        self.read_latest(worker).await;
        let archive = worker.archive();
        let found = tokio::task::spawn_blocking(move || find(&archive, &scope, span, &summary)).await;
        let found = found.map_err(|error| internal_problem("an event could not be read", &error))?;
        let (tenant, found) = found?.ok_or(Problem::not_found("event"))?;
        let request = serde_json::json!({"event": event});
        let searched = Tenants::one(&tenant);
        self.audit_search(who, audit::Action::EventsSearch, (&*tenant, &searched), (&request, span)).await?;
        gate.confirm().await?;
        if !TenantConsent::for_session(&self.node, &who.session).admits(&tenant) {
            return Err(rights_changed_problem());
        }
        let rules = Arc::clone(&self.rules.borrow().rules);
        // A correlation is explained by those of its rules on single events that match the event.
        let parts = rules.base_rules(&alert.rule.id);
        let explained = parts.iter().flat_map(|rule| explain_all(&rules, Some(&*rule.header.reference.id), &found));
        let matches = explained.filter(|explanation| explanation.matches).map(rule_match).collect();
        Ok(EventExplanation { raw: String::from_utf8_lossy(&found.raw).into_owned(), matches })
    }
}

/// Returns an event with its tenant, if the archive yields it within [`FIND_WITHIN`] and the session may see it.
fn find(archive: &Archive, scope: &Scope, span: Span, wanted: &EventSummary) -> ApiResult<Option<(Arc<str>, Event)>> {
    let progress = SearchProgress::default();
    progress.set_timeout(FIND_WITHIN);
    let events = EventMerger::new(archive.snapshot(&scope.tenants, span), span, &scope.audit, &progress);
    let found = events.take_while(|_| progress.check().is_ok()).find_map(|arrived| {
        let event = normalise_for(&arrived.raw, arrived.owner()).ok().filter(|event| event.id == wanted.id)?;
        // Audit log entries need more than the permission to search: `scope.audit` says which the session may read.
        let is_visible = arrived.raw.source != SourceKind::Audit || scope.audit.allows(&arrived.tenant, &event);
        is_visible.then_some((arrived.tenant, event))
    });
    match progress.check() {
        Err(error @ ArchiveError::Unavailable(_)) if found.is_none() => Err(unreachable_file(&error)),
        _ => Ok(found),
    }
}

fn rule_match(explanation: RuleExplanation) -> RuleMatch {
    let condition = explanation.conditions.into_iter().find(|condition| condition.holds);
    let fields = explanation.selections.into_iter().flat_map(|selection| fields(&selection.name, selection.part));
    RuleMatch {
        title: explanation.title,
        condition: condition.map(|condition| condition.condition).unwrap_or_default(),
        fields: fields.collect(),
    }
}

fn fields(selection: &str, part: NodeExplanation) -> Vec<FieldMatch> {
    match part {
        NodeExplanation::All { parts, .. } | NodeExplanation::Any { parts, .. } => {
            parts.into_iter().flat_map(|part| fields(selection, part)).collect()
        }
        NodeExplanation::Not { part, .. } => fields(&format!("{selection} (negated)"), *part),
        NodeExplanation::Field(test) => vec![FieldMatch {
            selection: selection.to_owned(),
            field: test.field,
            holds: test.holds,
            tests: if test.holds { test.met } else { test.unmet },
            values: test.values,
        }],
    }
}
