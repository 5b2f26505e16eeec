//! Requests for hunts, which run detection rules over stored events: selects rules and events, and starts the job.

use super::Search;
use super::jobs::empty_result_note;
use super::scope::{ALL_TENANTS, SearchScope};
use crate::types::{EventHunt, JobView};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use archive::hunt::{self, Hunt, HuntResult};
use archive::job::JobOutcome;
use archive::query::{SearchLimits, SearchProgress};
use archive::{Span, Tenants};
use detection::engine::DetectorOptions;
use detection::rules::{RuleSet, load_texts_with};
use detection::sigma::{Pipeline, RuleError};
use model::TenantId;
use replica::problems::internal_problem;
use replica::release::ReleaseGate;
use serde_json::{Value, json};
use std::sync::Arc;

/// The highest number of rules named in the audit log. A hash covers all of them.
const AUDITED_IDS_MAX: usize = 64;

impl Search {
    pub async fn hunt_events(&self, requester: &Requester, request: EventHunt) -> ApiResult<JobView> {
        let gate = ReleaseGate::open(&self.node, requester);
        let scope = self.scope(requester, request.tenant.as_deref()).await?;
        let span = self.span(request.from_ms, request.to_ms)?;
        let is_platform = requester.session.tenant() == TenantId::PLATFORM;
        let hunt = self.plan_hunt(is_platform, &scope, span, &request).await?;
        let summary = if request.only.is_empty() {
            format!("{} rules", hunt.rules.rules().len() + hunt.rules.correlations().len())
        } else {
            request.only.join(", ")
        };
        let submitted_rules = describe_for_audit(&request, &hunt.rules);
        let gaps = self.catch_up_and_list_gaps(span).await?;
        let details = json!({"rules": summary, "sent": submitted_rules, "from_ms": span.from_ms, "to_ms": span.to_ms});
        self.audit_search(
            requester,
            audit::Action::EventsHunt,
            (scope.name.as_str(), &scope.tenants),
            (&details, span),
        )
        .await?;
        let archive = self.require_worker()?.archive();
        let notes = scope.notes(&hunt.audit).into_iter().chain(gaps);
        let name = scope.name.clone();
        let work =
            move |progress: &Arc<SearchProgress>| match hunt::run(&archive, hunt, SearchLimits::default(), progress) {
                Ok(result) => {
                    let notes = notes.chain(empty_result_note(&name, span, !result.alerts.is_empty())).collect();
                    JobOutcome::Alerts(Arc::new(HuntResult { notes, ..result }))
                }
                Err(error) => JobOutcome::Failed(Arc::new(error)),
            };
        let id = self.start_job(&requester.session, "hunt", scope, (summary, None), work)?;
        self.wait_for_first_page(&gate, requester, id, request.wait_ms).await
    }

    /// Selects the rules, from the request or else the node's own, and the audit logs that they may read (`audit`).
    async fn plan_hunt(
        &self,
        is_platform: bool,
        scope: &SearchScope,
        span: Span,
        request: &EventHunt,
    ) -> ApiResult<Hunt> {
        let (rules, options, audit) = match &request.rules {
            // Rules in the request count as rules of the searched tenant. They see only what the session may see.
            Some(text) => {
                let rules = parse_rules(text.clone(), request.pipelines.clone()).await?;
                let tenant = if scope.name == ALL_TENANTS {
                    DetectorOptions::default().tenant
                } else {
                    scope.name.as_str().into()
                };
                (rules.out_of_shadow(), DetectorOptions { tenant, ..DetectorOptions::default() }, scope.audit.clone())
            }
            // The platform's rules evaluate every audit log, as in live detection.
            None if is_platform => (load_node_rules(self).await?, DetectorOptions::default(), Tenants::All.into()),
            None => {
                (load_node_rules(self).await?.for_tenant(&scope.name), DetectorOptions::default(), scope.audit.clone())
            }
        };
        if rules.rules().is_empty() {
            let reason = match request.rules {
                Some(_) => "contains no rule on single events",
                None => {
                    "the tenant has no rules of its own, and the built-in ones are the platform's: send some (--rules)"
                }
            };
            return Err(Problem::invalid("rules", reason));
        }
        // If the request names rules, it wants their alerts even if they are in shadow mode.
        let rules = if request.only.is_empty() { rules } else { rules.out_of_shadow() };
        let id = |name: &String| {
            let header = rules.header(name);
            header
                .map(|header| header.reference.id.to_string())
                .ok_or_else(|| Problem::invalid("only", format!("no rule has the id or name {name}")))
        };
        let rule_ids = request.only.iter().map(id).collect::<ApiResult<_>>()?;
        let complete_until_ms = self.node.world.clock.wall_ms();
        Ok(Hunt { tenants: scope.tenants.clone(), audit, span, rules, rule_ids, options, complete_until_ms })
    }
}

/// Describes the rules in a request for the audit log: their ids, and a hash that later proves which rules were run.
fn describe_for_audit(request: &EventHunt, rules: &RuleSet) -> Option<Value> {
    let text = request.rules.as_ref()?;
    let mut hash = blake3::Hasher::new();
    for text in std::iter::once(text).chain(&request.pipelines) {
        hash.update(&(text.len() as u64).to_be_bytes()).update(text.as_bytes());
    }
    let single_event_ids = rules.rules().iter().map(|rule| &rule.header.reference.id);
    let ids = single_event_ids.chain(rules.correlations().iter().map(|plan| &plan.header.reference.id));
    let audited_ids: Vec<&str> = ids.take(AUDITED_IDS_MAX).map(AsRef::as_ref).collect();
    Some(json!({"ids": audited_ids, "blake3": hash.finalize().to_hex().as_str()}))
}

/// Loads the node's own rules. Faulty rules were already reported when the node loaded them.
async fn load_node_rules(search: &Search) -> ApiResult<RuleSet> {
    let Some(source) = search.rules.borrow().source.clone() else {
        return Err(Problem::invalid("rules", "this node has no rules of its own: send some"));
    };
    let loaded = tokio::task::spawn_blocking(move || source.load()).await;
    let loaded = loaded.map_err(|error| internal_problem("rules could not be read", &error))?;
    loaded.map(|(rules, _)| rules).map_err(|error| Problem::invalid("rules", error.to_string()))
}

/// Parses rules in a request with the pipelines in the request. One error refuses all of them.
async fn parse_rules(text: String, pipelines: Vec<String>) -> ApiResult<RuleSet> {
    let parsed = move || -> Result<RuleSet, RuleError> {
        let mut pipeline = Pipeline::default();
        for (number, text) in pipelines.iter().enumerate() {
            let name = format!("pipeline {}", number + 1).into();
            pipeline = pipeline.then(if text == "ocsf" { Pipeline::ocsf() } else { Pipeline::parse(&name, text)? });
        }
        let (rules, errors) = load_texts_with(vec![("rules".into(), text)], &pipeline);
        errors.into_iter().next().map_or(Ok(rules), Err)
    };
    let parsed = tokio::task::spawn_blocking(parsed)
        .await
        .map_err(|error| internal_problem("rules could not be read", &error))?;
    parsed.map_err(|error| Problem::invalid("rules", error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_rules(text: &str) -> RuleSet {
        let (rules, errors) = detection::rules::load_texts(vec![("a.yml".into(), text.to_owned())]);
        assert!(errors.is_empty(), "{errors:?}");
        rules
    }

    #[test]
    fn audit_entry_of_threat_hunt_identifies_submitted_rules() {
        let rule = |value: u8| {
            format!("title: A\nid: one\nlogsource: {{product: p}}\ndetection: {{s: {{x: {value}}}, condition: s}}\n")
        };
        let describe = |text: String, pipelines: &[&str]| {
            let pipelines = pipelines.iter().map(|text| (*text).to_owned()).collect();
            let rules = load_rules(&text);
            describe_for_audit(&EventHunt { rules: Some(text), pipelines, ..EventHunt::default() }, &rules).unwrap()
        };
        let first = describe(rule(1), &[]);
        assert_eq!(first["ids"], json!(["one"]));
        assert_eq!(first, describe(rule(1), &[]));
        assert!(
            first["blake3"] != describe(rule(2), &[])["blake3"]
                && first["blake3"] != describe(rule(1), &["ocsf"])["blake3"]
        );
        assert_eq!(
            describe_for_audit(&EventHunt::default(), &load_rules(&rule(1))),
            None,
            "the node's own are in its configuration"
        );
    }
}
