//! Compares an analysis with the nodes, tables and listeners of a cluster, in both directions.

use super::analysis::Bia;
use super::entries::{AssetCoverage, EntryStatus, Flow, Port, SpannedName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A port on which a node listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// `link`, `api`, `metrics`, `sources.NAME`, or `unknown` if the configuration does not have it.
    pub service: String,
    pub port: Port,
}

/// The nodes, tables and listeners that exist in a cluster.
#[derive(Debug, Clone, Default)]
pub struct ClusterInventory {
    pub nodes: BTreeSet<String>,
    /// Each as `TENANT/TABLE`.
    pub tables: BTreeSet<String>,
    /// Each with the name of its node.
    pub listeners: Vec<(String, Listener)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceSubject {
    Node,
    Table,
    Listener,
    Flow,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub subject: DifferenceSubject,
    pub name: String,
    pub detail: String,
}

/// Returns the things that exist and are not in the analysis, and those in the analysis that do not exist.
pub fn diff(bia: &Bia, actual: &ClusterInventory) -> Vec<Difference> {
    let services = actual.listeners.iter().map(|(_, listener)| listener.service.clone()).collect();
    let mut differences = diff_assets(bia, DifferenceSubject::Node, |covers| &covers.nodes, &actual.nodes);
    differences.extend(diff_assets(bia, DifferenceSubject::Table, |covers| &covers.tables, &actual.tables));
    differences.extend(diff_assets(bia, DifferenceSubject::Listener, |covers| &covers.listeners, &services));
    differences.extend(diff_flows(bia, &actual.listeners));
    differences
}

/// Compares the assets' patterns with the actual names. A pattern with `*` need not match anything.
fn diff_assets(
    bia: &Bia,
    subject: DifferenceSubject,
    select_patterns: fn(&AssetCoverage) -> &Vec<SpannedName>,
    actual: &BTreeSet<String>,
) -> Vec<Difference> {
    let mut differences = Vec::new();
    let mut patterns = Vec::new();
    for asset in &bia.assets {
        for pattern in select_patterns(&asset.covers).iter().map(|pattern| pattern.get_ref()) {
            patterns.push((pattern, asset));
            if asset.status == EntryStatus::Existing
                && !pattern.split('/').any(|part| part == "*")
                && !actual.contains(pattern)
            {
                let detail = format!("does not exist, and asset '{}' covers it", asset.name);
                differences.push(Difference { subject, name: pattern.clone(), detail });
            }
        }
    }
    patterns.sort_by_key(|(_, asset)| asset.status == EntryStatus::Planned);
    for name in actual {
        let detail = match patterns.iter().find(|(pattern, _)| is_match(pattern, name)) {
            Some((_, asset)) if asset.status == EntryStatus::Existing => continue,
            Some((_, asset)) => format!("exists, and its asset '{}' is only planned", asset.name),
            None => "exists, and no asset covers it".to_owned(),
        };
        differences.push(Difference { subject, name: name.clone(), detail });
    }
    differences
}

fn is_match(pattern: &str, name: &str) -> bool {
    pattern.split('/').zip(name.split('/')).all(|(pattern, part)| pattern == "*" || pattern == part)
}

/// Compares the flows to Holdfast's own services. Those to other programs, such as `ssh`, cannot be seen.
fn diff_flows(bia: &Bia, listeners: &[(String, Listener)]) -> Vec<Difference> {
    let targets_holdfast =
        |flow: &&Flow| flow.has_default_port() || flow.is_inbound() && flow.service.starts_with("sources.");
    let flows: Vec<&Flow> =
        bia.flows.iter().filter(targets_holdfast).filter(|flow| flow.status == EntryStatus::Existing).collect();
    let reaches = |flow: &Flow, listener: &Listener| {
        flow.service == listener.service && flow.port.is_none_or(|port| port == listener.port)
    };
    let mut differences = Vec::new();
    for (node, listener) in listeners {
        if !flows.iter().any(|flow| reaches(flow, listener)) {
            let detail = format!("node {node} listens on {}, and no existing flow leads there", listener.port);
            differences.push(Difference { subject: DifferenceSubject::Flow, name: listener.service.clone(), detail });
        }
    }
    for flow in flows {
        if !listeners.iter().any(|(_, listener)| reaches(flow, listener)) {
            let detail = format!("flow '{}' leads there, and no node listens", flow.name);
            differences.push(Difference { subject: DifferenceSubject::Flow, name: flow.service.clone(), detail });
        }
    }
    differences
}
