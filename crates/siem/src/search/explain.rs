//! Explanations why an event is part of an alert. The event comes from the archive, under the permissions of a search.

use super::Search;
use super::jobs::unreachable_file;
use super::scope::{ALL_TENANTS, SearchScope};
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
const FIND_TIMEOUT: Duration = Duration::from_secs(5);

impl Search {
    /// Explains an event of an alert that the session may see.
    pub(crate) async fn explain(
        &self,
        requester: &Requester,
        alert: &Alert,
        event: &str,
    ) -> ApiResult<EventExplanation> {
        let gate = ReleaseGate::open(&self.node, requester);
        let summary = alert.events.iter().find(|summary| summary.id.to_string() == event);
        let summary = Arc::clone(summary.ok_or(Problem::not_found("event"))?);
        // `NONEXISTENT_TENANT` is the id of no tenant, so only a permission for all tenants covers it. Others search their own.
        let may_search_all =
            self.node.capability(&requester.session).check_tenant(Action::EventSearch, NONEXISTENT_TENANT).is_ok();
        let scope = self.scope(requester, may_search_all.then_some(ALL_TENANTS)).await?;
        let span = Span { from_ms: summary.time_ms, to_ms: summary.time_ms + 1 };
        let worker = self.require_worker()?;
        let _permit =
            worker.start_permits.acquire().await.map_err(|error| internal_problem("semaphore closed", &error))?;
        self.read_latest(worker).await;
        let archive = worker.archive();
        let archived = tokio::task::spawn_blocking(move || find_event(&archive, &scope, span, &summary)).await;
        let archived = archived.map_err(|error| internal_problem("an event could not be read", &error))?;
        let (tenant, archived) = archived?.ok_or(Problem::not_found("event"))?;
        let request = serde_json::json!({"event": event});
        let searched = Tenants::one(&tenant);
        self.audit_search(requester, audit::Action::EventsSearch, (&*tenant, &searched), (&request, span)).await?;
        gate.confirm().await?;
        if !TenantConsent::for_session(&self.node, &requester.session).admits(&tenant) {
            return Err(rights_changed_problem());
        }
        let rules = Arc::clone(&self.rules.borrow().rules);
        // A correlation is explained by those of its rules on single events that match the event.
        let base_rules = rules.base_rules(&alert.rule.id);
        let explained =
            base_rules.iter().flat_map(|rule| explain_all(&rules, Some(&*rule.header.reference.id), &archived));
        let matches = explained.filter(|explanation| explanation.matches).map(rule_match).collect();
        Ok(EventExplanation { raw: String::from_utf8_lossy(&archived.raw).into_owned(), matches })
    }
}

/// Returns an event with its tenant, if the archive yields it within [`FIND_TIMEOUT`] and the session may see it.
fn find_event(
    archive: &Archive,
    scope: &SearchScope,
    span: Span,
    summary: &EventSummary,
) -> ApiResult<Option<(Arc<str>, Event)>> {
    let progress = SearchProgress::default();
    progress.set_timeout(FIND_TIMEOUT);
    let events = EventMerger::new(archive.snapshot(&scope.tenants, span), span, &scope.audit, &progress);
    let matched = events.take_while(|_| progress.check().is_ok()).find_map(|stored| {
        let event = normalise_for(&stored.raw, stored.owner()).ok().filter(|event| event.id == summary.id)?;
        // Audit log entries need more than the permission to search: `scope.audit` says which the session may read.
        let is_visible = stored.raw.source != SourceKind::Audit || scope.audit.allows(&stored.tenant, &event);
        is_visible.then_some((stored.tenant, event))
    });
    match progress.check() {
        Err(error @ ArchiveError::Unavailable(_)) if matched.is_none() => Err(unreachable_file(&error)),
        _ => Ok(matched),
    }
}

fn rule_match(explanation: RuleExplanation) -> RuleMatch {
    let condition = explanation.conditions.into_iter().find(|condition| condition.holds);
    let fields =
        explanation.selections.into_iter().flat_map(|selection| field_matches(&selection.name, selection.part));
    RuleMatch {
        title: explanation.title,
        condition: condition.map(|condition| condition.condition).unwrap_or_default(),
        fields: fields.collect(),
    }
}

fn field_matches(selection: &str, part: NodeExplanation) -> Vec<FieldMatch> {
    match part {
        NodeExplanation::All { parts, .. } | NodeExplanation::Any { parts, .. } => {
            parts.into_iter().flat_map(|part| field_matches(selection, part)).collect()
        }
        NodeExplanation::Not { part, .. } => field_matches(&format!("{selection} (negated)"), *part),
        NodeExplanation::Field(test) => vec![FieldMatch {
            selection: selection.to_owned(),
            field: test.field,
            holds: test.holds,
            tests: if test.holds { test.met } else { test.unmet },
            values: test.values,
        }],
    }
}
