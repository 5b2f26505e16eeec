//! Compares an analysis with the nodes, tables and listeners of a cluster, in both directions.

use super::analysis::Bia;
use super::entries::{Covers, Flow, Name, Port, Status};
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
pub struct Inventory {
    pub nodes: BTreeSet<String>,
    /// Each as `TENANT/TABLE`.
    pub tables: BTreeSet<String>,
    /// Each with the name of its node.
    pub listeners: Vec<(String, Listener)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Node,
    Table,
    Listener,
    Flow,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub subject: Subject,
    pub name: String,
    pub detail: String,
}

/// Returns the things that exist and are not in the analysis, and those in the analysis that do not exist.
pub fn diff(bia: &Bia, real: &Inventory) -> Vec<Difference> {
    let services = real.listeners.iter().map(|(_, listener)| listener.service.clone()).collect();
    let mut found = assets(bia, Subject::Node, |covers| &covers.nodes, &real.nodes);
    found.extend(assets(bia, Subject::Table, |covers| &covers.tables, &real.tables));
    found.extend(assets(bia, Subject::Listener, |covers| &covers.listeners, &services));
    found.extend(flows(bia, &real.listeners));
    found
}

/// Compares the assets' patterns with the actual names. A pattern with `*` need not match anything.
fn assets(bia: &Bia, subject: Subject, of: fn(&Covers) -> &Vec<Name>, real: &BTreeSet<String>) -> Vec<Difference> {
    let mut found = Vec::new();
    let mut patterns = Vec::new();
    for asset in &bia.assets {
        for pattern in of(&asset.covers).iter().map(|pattern| pattern.get_ref()) {
            patterns.push((pattern, asset));
            if asset.status == Status::Existing
                && !pattern.split('/').any(|part| part == "*")
                && !real.contains(pattern)
            {
                let detail = format!("does not exist, and asset '{}' covers it", asset.name);
                found.push(Difference { subject, name: pattern.clone(), detail });
            }
        }
    }
    patterns.sort_by_key(|(_, asset)| asset.status == Status::Planned);
    for name in real {
        let detail = match patterns.iter().find(|(pattern, _)| is_match(pattern, name)) {
            Some((_, asset)) if asset.status == Status::Existing => continue,
            Some((_, asset)) => format!("exists, and its asset '{}' is only planned", asset.name),
            None => "exists, and no asset covers it".to_owned(),
        };
        found.push(Difference { subject, name: name.clone(), detail });
    }
    found
}

fn is_match(pattern: &str, name: &str) -> bool {
    pattern.split('/').zip(name.split('/')).all(|(pattern, part)| pattern == "*" || pattern == part)
}

/// Compares the flows to Holdfast's own services. Those to other programs, such as `ssh`, cannot be seen.
fn flows(bia: &Bia, listeners: &[(String, Listener)]) -> Vec<Difference> {
    let is_own = |flow: &&Flow| flow.is_described() || flow.is_inbound() && flow.service.starts_with("sources.");
    let flows: Vec<&Flow> = bia.flows.iter().filter(is_own).filter(|flow| flow.status == Status::Existing).collect();
    let reaches = |flow: &Flow, listener: &Listener| {
        flow.service == listener.service && flow.port.is_none_or(|port| port == listener.port)
    };
    let mut found = Vec::new();
    for (node, listener) in listeners {
        if !flows.iter().any(|flow| reaches(flow, listener)) {
            let detail = format!("node {node} listens on {}, and no existing flow leads there", listener.port);
            found.push(Difference { subject: Subject::Flow, name: listener.service.clone(), detail });
        }
    }
    for flow in flows {
        if !listeners.iter().any(|(_, listener)| reaches(flow, listener)) {
            let detail = format!("flow '{}' leads there, and no node listens", flow.name);
            found.push(Difference { subject: Subject::Flow, name: flow.service.clone(), detail });
        }
    }
    found
}
