//! The report on a region's sources: collects its nodes' counts, and finds the loaded rules that their events cannot
//! match.

use super::Sources;
use super::counts::CountsSnapshot;
use crate::permission::authorise_alert_read;
use crate::types::{InactiveRules, SourceReport, SourceView};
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

/// Asks for the counts of a tenant, or of all. The response is a [`CountsSnapshot`] as JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct GetCountsCall(pub Option<String>);

impl Call for GetCountsCall {
    const NAME: &'static str = "sources.tally";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response = Vec<u8>;
}

impl Sources {
    pub async fn report(&self, requester: &Requester) -> ApiResult<SourceReport> {
        let node = &*self.node;
        let tenant = authorise_alert_read(node, requester, "detection/sources").await?;
        let members = node.region_nodes();
        let snapshots = join_all(members.iter().map(|item| self.fetch_counts(item.id, tenant.as_deref()))).await;
        let mut combined = CountsSnapshot::default();
        let mut unreached = Vec::new();
        for (member, snapshot) in members.iter().zip(snapshots) {
            match snapshot {
                Some(CountsSnapshot { sources, samples }) => {
                    combined.sources.extend(sources);
                    combined.samples.extend(samples);
                }
                None => unreached.push(member.name.clone()),
            }
        }
        let CountsSnapshot { mut sources, samples } = combined;
        sources.sort_by_cached_key(|item: &SourceView| (item.tenant.clone(), item.source.clone()));
        let rules = Arc::clone(&self.rules.borrow().rules);
        // Thousands of rules take too long for the threads of requests.
        let analysis = node.world.background.spawn(async move {
            // The platform's own events always arrive.
            let catalog = with_samples(EventCatalog::platform().with_samples([]), samples);
            match tenant {
                Some(tenant) => group_unmatchable_rules(&rules.for_tenant(&tenant), &catalog),
                None => group_unmatchable_rules(&rules, &catalog),
            }
        });
        let unfed = analysis.await.map_err(|error| internal_problem("the rules cannot be checked", &error))?;
        Ok(SourceReport { region: node.region.name.clone(), sources, unfed, unreached })
    }

    async fn fetch_counts(&self, node_id: NodeId, tenant: Option<&str>) -> Option<CountsSnapshot> {
        serde_json::from_slice(&self.node.call(node_id, &GetCountsCall(tenant.map(str::to_owned))).await.ok()?).ok()
    }
}

/// Adds log sources with their fields.
pub(super) fn with_samples(mut catalog: EventCatalog, samples: Vec<(LogSource, BTreeSet<String>)>) -> EventCatalog {
    for (source, mut fields) in samples {
        // Detection sets this field, after the event was counted.
        fields.insert(TENANT_FIELD.to_owned());
        catalog.sources.push(source.clone());
        catalog.samples.push((source, fields));
    }
    catalog
}

/// Returns the rules that cannot match, by reason. Those that lack fields come first.
fn group_unmatchable_rules(rules: &RuleSet, catalog: &EventCatalog) -> Vec<InactiveRules> {
    let mut groups: BTreeMap<(bool, String, Vec<String>), Vec<String>> = BTreeMap::new();
    for rule in find_inactive_rules(rules, catalog) {
        let name = rule.header.name.as_ref().unwrap_or(&rule.header.reference.id).to_string();
        groups
            .entry((rule.missing_fields.is_empty(), log_source_label(rule.source), rule.missing_fields))
            .or_default()
            .push(name);
    }
    groups.into_iter().map(|((_, log_source, fields), rules)| InactiveRules { log_source, fields, rules }).collect()
}

/// Returns a log source as rules write it: `product: linux, service: sshd`.
fn log_source_label(source: &LogSourceFilter) -> String {
    let parts = [("product", &source.product), ("category", &source.category), ("service", &source.service)];
    let parts: Vec<String> =
        parts.iter().filter_map(|(name, value)| value.as_ref().map(|value| format!("{name}: {value}"))).collect();
    if parts.is_empty() { "any".to_owned() } else { parts.join(", ") }
}
