//! Requests for hunts, which run detection rules over stored events: selects rules and events, and starts the job.

use super::Search;
use super::jobs::empty_result_note;
use super::scope::{ALL, Scope};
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
const NAMED_MAX: usize = 64;

impl Search {
    pub async fn hunt_events(&self, who: &Requester, request: EventHunt) -> ApiResult<JobView> {
        let gate = ReleaseGate::open(&self.node, who);
        let scope = self.scope(who, request.tenant.as_deref()).await?;
        let span = self.span(request.from_ms, request.to_ms)?;
        let is_platform = who.session.tenant() == TenantId::PLATFORM;
        let hunt = self.plan_hunt(is_platform, &scope, span, &request).await?;
        let summary = if request.only.is_empty() {
            format!("{} rules", hunt.rules.rules().len() + hunt.rules.correlations().len())
        } else {
            request.only.join(", ")
        };
        let sent = digest(&request, &hunt.rules);
        let gaps = self.gaps_in(span).await?;
        let details = json!({"rules": summary, "sent": sent, "from_ms": span.from_ms, "to_ms": span.to_ms});
        self.audit_search(who, audit::Action::EventsHunt, (scope.name.as_str(), &scope.tenants), (&details, span))
            .await?;
        let archive = self.worker()?.archive();
        let notes = scope.notes(&hunt.audit).into_iter().chain(gaps);
        let name = scope.name.clone();
        let work =
            move |progress: &Arc<SearchProgress>| match hunt::run(&archive, hunt, SearchLimits::default(), progress) {
                Ok(found) => {
                    let notes = notes.chain(empty_result_note(&name, span, !found.alerts.is_empty())).collect();
                    JobOutcome::Alerts(Arc::new(HuntResult { notes, ..found }))
                }
                Err(error) => JobOutcome::Failed(Arc::new(error)),
            };
        let id = self.begin_job(&who.session, "hunt", scope, (summary, None), work)?;
        self.first_rows(&gate, who, id, request.wait_ms).await
    }

    /// Selects the rules, from the request or else the node's own, and the audit logs that they may read (`audit`).
    async fn plan_hunt(&self, is_platform: bool, scope: &Scope, span: Span, request: &EventHunt) -> ApiResult<Hunt> {
        let (rules, options, audit) = match &request.rules {
            // Rules in the request count as rules of the searched tenant. They see only what the session may see.
            Some(text) => {
                let rules = parse_rules(text.clone(), request.pipelines.clone()).await?;
                let tenant =
                    if scope.name == ALL { DetectorOptions::default().tenant } else { scope.name.as_str().into() };
                (rules.out_of_shadow(), DetectorOptions { tenant, ..DetectorOptions::default() }, scope.audit.clone())
            }
            // The platform's rules evaluate every audit log, as in live detection.
            None if is_platform => (own_rules(self).await?, DetectorOptions::default(), Tenants::All.into()),
            None => (own_rules(self).await?.for_tenant(&scope.name), DetectorOptions::default(), scope.audit.clone()),
        };
        if rules.rules().is_empty() {
            let why = match request.rules {
                Some(_) => "contains no rule on single events",
                None => {
                    "the tenant has no rules of its own, and the built-in ones are the platform's: send some (--rules)"
                }
            };
            return Err(Problem::invalid("rules", why));
        }
        // If the request names rules, it wants their alerts even if they are in shadow mode.
        let rules = if request.only.is_empty() { rules } else { rules.out_of_shadow() };
        let id = |name: &String| {
            let header = rules.header(name);
            header
                .map(|header| header.reference.id.to_string())
                .ok_or_else(|| Problem::invalid("only", format!("no rule has the id or name {name}")))
        };
        let only = request.only.iter().map(id).collect::<ApiResult<_>>()?;
        let known_ms = self.node.world.clock.wall_ms();
        Ok(Hunt {
            tenants: scope.tenants.clone(),
            audit,
            span,
            rules,
            rule_ids: only,
            options,
            complete_until_ms: known_ms,
        })
    }
}

/// Describes the rules in a request for the audit log: their ids, and a hash that later proves which rules were run.
fn digest(request: &EventHunt, rules: &RuleSet) -> Option<Value> {
    let text = request.rules.as_ref()?;
    let mut hash = blake3::Hasher::new();
    for text in std::iter::once(text).chain(&request.pipelines) {
        hash.update(&(text.len() as u64).to_be_bytes()).update(text.as_bytes());
    }
    let of_rules = rules.rules().iter().map(|rule| &rule.header.reference.id);
    let ids = of_rules.chain(rules.correlations().iter().map(|plan| &plan.header.reference.id));
    let named: Vec<&str> = ids.take(NAMED_MAX).map(AsRef::as_ref).collect();
    Some(json!({"ids": named, "blake3": hash.finalize().to_hex().as_str()}))
}

/// Loads the node's own rules. Faulty rules were already reported when the node loaded them.
async fn own_rules(search: &Search) -> ApiResult<RuleSet> {
    let Some(source) = search.rules.borrow().source.clone() else {
        return Err(Problem::invalid("rules", "this node has no rules of its own: send some"));
    };
    let loaded = tokio::task::spawn_blocking(move || source.load()).await;
    let loaded = loaded.map_err(|error| internal_problem("rules could not be read", &error))?;
    loaded.map(|(rules, _)| rules).map_err(|error| Problem::invalid("rules", error.to_string()))
}

/// Parses rules in a request with the pipelines in the request. One error refuses all of them.
async fn parse_rules(text: String, pipelines: Vec<String>) -> ApiResult<RuleSet> {
    let read = move || -> Result<RuleSet, RuleError> {
        let mut pipeline = Pipeline::default();
        for (number, text) in pipelines.iter().enumerate() {
            let name = format!("pipeline {}", number + 1).into();
            pipeline = pipeline.then(if text == "ocsf" { Pipeline::ocsf() } else { Pipeline::parse(&name, text)? });
        }
        let (rules, errors) = load_texts_with(vec![("rules".into(), text)], &pipeline);
        errors.into_iter().next().map_or(Ok(rules), Err)
    };
    let read =
        tokio::task::spawn_blocking(read).await.map_err(|error| internal_problem("rules could not be read", &error))?;
    read.map_err(|error| Problem::invalid("rules", error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules_of(text: &str) -> RuleSet {
        let (rules, errors) = detection::rules::load_texts(vec![("a.yml".into(), text.to_owned())]);
        assert!(errors.is_empty(), "{errors:?}");
        rules
    }

    #[test]
    fn which_rules_were_sent_is_on_record() {
        let rule = |value: u8| {
            format!("title: A\nid: one\nlogsource: {{product: p}}\ndetection: {{s: {{x: {value}}}, condition: s}}\n")
        };
        let of = |text: String, pipelines: &[&str]| {
            let pipelines = pipelines.iter().map(|text| (*text).to_owned()).collect();
            let rules = rules_of(&text);
            digest(&EventHunt { rules: Some(text), pipelines, ..EventHunt::default() }, &rules).unwrap()
        };
        let one = of(rule(1), &[]);
        assert_eq!(one["ids"], json!(["one"]));
        assert_eq!(one, of(rule(1), &[]));
        assert!(one["blake3"] != of(rule(2), &[])["blake3"] && one["blake3"] != of(rule(1), &["ocsf"])["blake3"]);
        assert_eq!(digest(&EventHunt::default(), &rules_of(&rule(1))), None, "the node's own are in its configuration");
    }
}
