//! Compares the applied analysis with this cluster: its nodes, tables and listeners, and the recovery points in use.

use super::stored::{self, Applied, NodeReport};
use crate::types::BiaInUse;
use api::ApiResult;
use bia::{Bia, ClusterInventory, Difference, DifferenceSubject};
use machine::control::platform::CONTINUITY;
use replica::Node;
use std::collections::BTreeSet;
use store::records::recovery_point::ANALYSIS_KEY;

const SILENT: &str = "has not reported its listeners; a node that runs does so within a minute";

/// Returns all differences. A missing report of a node counts as one, so that it cannot hide others.
pub(super) fn differences(node: &Node, bia: &Bia, now_ms: u64) -> ApiResult<Vec<Difference>> {
    let control = node.control();
    let mut real = ClusterInventory::default();
    let mut silent = Vec::new();
    for tenant in control.tenants.values() {
        if !control.is_deleted(tenant.id) && ![control.probe_tenant, control.drill_tenant].contains(&Some(tenant.id)) {
            real.tables.extend(tenant.tables.iter().map(|table| format!("{}/{}", tenant.name, table.name)));
        }
    }
    for (name, report) in stored::reports(node, now_ms)? {
        real.nodes.insert(name.clone());
        match report {
            Some(report) => real.listeners.extend(report.listeners.into_iter().map(|one| (name.clone(), one))),
            None => silent.push(Difference { subject: DifferenceSubject::Node, name, detail: SILENT.to_owned() }),
        }
    }
    let mut found = bia::diff(bia, &real);
    // Without any report, every listener would seem to be missing.
    found.retain(|one| {
        !real.listeners.is_empty() || matches!(one.subject, DifferenceSubject::Node | DifferenceSubject::Table)
    });
    // A copy or a restore of a table belongs to the asset of its source.
    let differing: BTreeSet<String> = found.iter().map(|one| one.name.clone()).collect();
    let has_covered_relative = |name: &str| {
        let (tenant, table) = name.split_once('/')?;
        let tenant = control.tenant(tenant)?;
        let relatives = control.related_tables(tenant.id, tenant.table_or_bucket(table)?.id);
        let mut tables = tenant.tables.iter().filter(|table| relatives.contains(&table.id));
        Some(tables.any(|table| !differing.contains(&format!("{}/{}", tenant.name, table.name))))
    };
    found.retain(|one| one.subject != DifferenceSubject::Table || has_covered_relative(&one.name) != Some(true));
    silent.extend(found);
    Ok(silent)
}

/// Returns whether a difference only says that a node has not reported.
pub(super) fn is_silence(difference: &Difference) -> bool {
    difference.detail == SILENT
}

/// Returns for each node the analysis that its backups and its replication target follow.
pub(super) fn in_use(node: &Node, bia: &Bia, now_ms: u64) -> ApiResult<Vec<BiaInUse>> {
    let is_binding =
        node.json_record::<Applied>(CONTINUITY, ANALYSIS_KEY)?.is_some_and(|(_, applied)| applied.is_binding);
    let points = bia.recovery_points();
    let follows = |report: &NodeReport| {
        let mut pairs = report.recovery_points.as_flattened().iter().zip(points.as_flattened());
        let is_stricter = pairs.any(|(own_ms, applied_ms)| own_ms < applied_ms);
        is_binding && report.is_named.is_some_and(|is_named| !(is_named && is_stricter))
    };
    let view = |(node, report): (String, Option<NodeReport>)| match report {
        Some(report) if follows(&report) => BiaInUse { node, agrees: true, sha256: Some(bia.sha256().to_owned()) },
        Some(report) => BiaInUse { node, agrees: report.recovery_points == points, sha256: Some(report.sha256) },
        None => BiaInUse { node, agrees: false, sha256: None },
    };
    Ok(stored::reports(node, now_ms)?.into_iter().map(view).collect())
}

/// Returns the tenants whose tables differ.
pub(super) fn tenants_of(differences: &[Difference]) -> BTreeSet<String> {
    let tables = differences.iter().filter(|one| one.subject == DifferenceSubject::Table);
    tables.filter_map(|one| Some(one.name.split_once('/')?.0.to_owned())).collect()
}
