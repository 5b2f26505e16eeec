//! The report on a region's sources: collects its nodes' counts, and finds the loaded rules that their events cannot
//! match.

use super::Sources;
use super::counts::Reading;
use crate::permission::may_see_alerts;
use crate::types::{SourceReport, SourceView, UnfedRules};
use api::ApiResult;
use api::types::Requester;
use detection::LogSource;
use detection::report::{EventCatalog, find_inactive_rules};
use detection::rules::{RuleSet, TENANT_FIELD};
use detection::sigma::LogSourceFilter;
use futures::future::join_all;
use model::NodeId;
use replica::call::Call;
use replica::problems::internal_problem;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Asks for the counts of a tenant, or of all. The response is a [`Reading`] as JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct Tally(pub Option<String>);

impl Call for Tally {
    const NAME: &'static str = "sources.tally";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response = Vec<u8>;
}

impl Sources {
    pub async fn report(&self, who: &Requester) -> ApiResult<SourceReport> {
        let node = &*self.node;
        let tenant = may_see_alerts(node, who, "detection/sources").await?;
        let members = node.region_nodes();
        let readings = join_all(members.iter().map(|one| self.reading(one.id, tenant.as_deref()))).await;
        let mut all = Reading::default();
        let mut unreached = Vec::new();
        for (member, reading) in members.iter().zip(readings) {
            match reading {
                Some(Reading { sources, samples }) => {
                    all.sources.extend(sources);
                    all.samples.extend(samples);
                }
                None => unreached.push(member.name.clone()),
            }
        }
        let Reading { mut sources, samples } = all;
        sources.sort_by_cached_key(|one: &SourceView| (one.tenant.clone(), one.source.clone()));
        let rules = Arc::clone(&self.rules.borrow().rules);
        // Thousands of rules take too long for the threads of requests.
        let judged = node.world.background.spawn(async move {
            // The platform's own events always arrive.
            let known = with_samples(EventCatalog::platform().with_samples([]), samples);
            match tenant {
                Some(tenant) => grouped(&rules.for_tenant(&tenant), &known),
                None => grouped(&rules, &known),
            }
        });
        let unfed = judged.await.map_err(|error| internal_problem("the rules cannot be checked", &error))?;
        Ok(SourceReport { region: node.region.name.clone(), sources, unfed, unreached })
    }

    async fn reading(&self, of: NodeId, tenant: Option<&str>) -> Option<Reading> {
        serde_json::from_slice(&self.node.call(of, &Tally(tenant.map(str::to_owned))).await.ok()?).ok()
    }
}

/// Adds log sources with their fields.
pub(super) fn with_samples(mut known: EventCatalog, samples: Vec<(LogSource, BTreeSet<String>)>) -> EventCatalog {
    for (source, mut fields) in samples {
        // Detection sets this field, after the event was counted.
        fields.insert(TENANT_FIELD.to_owned());
        known.sources.push(source.clone());
        known.samples.push((source, fields));
    }
    known
}

/// Returns the rules that cannot match, by reason. Those that lack fields come first.
fn grouped(rules: &RuleSet, known: &EventCatalog) -> Vec<UnfedRules> {
    let mut groups: BTreeMap<(bool, String, Vec<String>), Vec<String>> = BTreeMap::new();
    for one in find_inactive_rules(rules, known) {
        let name = one.header.name.as_ref().unwrap_or(&one.header.reference.id).to_string();
        groups.entry((one.missing_fields.is_empty(), label(one.source), one.missing_fields)).or_default().push(name);
    }
    groups.into_iter().map(|((_, log_source, fields), rules)| UnfedRules { log_source, fields, rules }).collect()
}

/// Returns a log source as rules write it: `product: linux, service: sshd`.
fn label(source: &LogSourceFilter) -> String {
    let parts = [("product", &source.product), ("category", &source.category), ("service", &source.service)];
    let parts: Vec<String> =
        parts.iter().filter_map(|(name, value)| value.as_ref().map(|value| format!("{name}: {value}"))).collect();
    if parts.is_empty() { "any".to_owned() } else { parts.join(", ") }
}
