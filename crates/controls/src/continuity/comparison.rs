//! Compares the applied analysis with this cluster: its nodes, tables and listeners, and the recovery points in use.

use super::records::{self, AppliedBia, NodeReport};
use crate::types::BiaInUse;
use api::ApiResult;
use bia::{Bia, ClusterInventory, Difference, DifferenceSubject};
use machine::control::platform::CONTINUITY;
use replica::Node;
use std::collections::BTreeSet;
use store::records::recovery_point::ANALYSIS_KEY;

const NO_REPORT_DETAIL: &str = "has not reported its listeners; a node that runs does so within a minute";

/// Returns all differences. A missing report of a node counts as one, so that it cannot hide others.
pub(super) fn find_differences(node: &Node, bia: &Bia, now_ms: u64) -> ApiResult<Vec<Difference>> {
    let control = node.control();
    let mut inventory = ClusterInventory::default();
    let mut differences = Vec::new();
    for tenant in control.tenants.values() {
        if !control.is_deleted(tenant.id) && ![control.probe_tenant, control.drill_tenant].contains(&Some(tenant.id)) {
            inventory.tables.extend(tenant.tables.iter().map(|table| format!("{}/{}", tenant.name, table.name)));
        }
    }
    for (name, report) in records::load_node_reports(node, now_ms)? {
        inventory.nodes.insert(name.clone());
        match report {
            Some(report) => inventory.listeners.extend(report.listeners.into_iter().map(|item| (name.clone(), item))),
            None => differences.push(Difference {
                subject: DifferenceSubject::Node,
                name,
                detail: NO_REPORT_DETAIL.to_owned(),
            }),
        }
    }
    let mut mismatches = bia::diff(bia, &inventory);
    // Without any report, every listener would seem to be missing.
    mismatches.retain(|item| {
        !inventory.listeners.is_empty() || matches!(item.subject, DifferenceSubject::Node | DifferenceSubject::Table)
    });
    // A copy or a restore of a table belongs to the asset of its source.
    let differing: BTreeSet<String> = mismatches.iter().map(|item| item.name.clone()).collect();
    let has_covered_relative = |name: &str| {
        let (tenant, table) = name.split_once('/')?;
        let tenant = control.tenant(tenant)?;
        let relatives = control.related_tables(tenant.id, tenant.table_or_bucket(table)?.id);
        let mut tables = tenant.tables.iter().filter(|table| relatives.contains(&table.id));
        Some(tables.any(|table| !differing.contains(&format!("{}/{}", tenant.name, table.name))))
    };
    mismatches
        .retain(|item| item.subject != DifferenceSubject::Table || has_covered_relative(&item.name) != Some(true));
    differences.extend(mismatches);
    Ok(differences)
}

/// Returns whether a difference only says that a node has not reported.
pub(super) fn is_missing_report(difference: &Difference) -> bool {
    difference.detail == NO_REPORT_DETAIL
}

/// Returns for each node the analysis that its backups and its replication target follow.
pub(super) fn analysis_by_node(node: &Node, bia: &Bia, now_ms: u64) -> ApiResult<Vec<BiaInUse>> {
    let is_binding =
        node.json_record::<AppliedBia>(CONTINUITY, ANALYSIS_KEY)?.is_some_and(|(_, applied)| applied.is_binding);
    let points = bia.recovery_points();
    let follows_applied = |report: &NodeReport| {
        let mut pairs = report.recovery_points.as_flattened().iter().zip(points.as_flattened());
        let is_stricter = pairs.any(|(configured_ms, applied_ms)| configured_ms < applied_ms);
        is_binding && report.is_named.is_some_and(|is_named| !(is_named && is_stricter))
    };
    let to_view = |(node, report): (String, Option<NodeReport>)| match report {
        Some(report) if follows_applied(&report) => {
            BiaInUse { node, agrees: true, sha256: Some(bia.sha256().to_owned()) }
        }
        Some(report) => BiaInUse { node, agrees: report.recovery_points == points, sha256: Some(report.sha256) },
        None => BiaInUse { node, agrees: false, sha256: None },
    };
    Ok(records::load_node_reports(node, now_ms)?.into_iter().map(to_view).collect())
}

/// Returns the tenants whose tables differ.
pub(super) fn affected_tenants(differences: &[Difference]) -> BTreeSet<String> {
    let tables = differences.iter().filter(|difference| difference.subject == DifferenceSubject::Table);
    tables.filter_map(|difference| Some(difference.name.split_once('/')?.0.to_owned())).collect()
}
