//! Derives an archive's retention policy from the nodes' settings and the control plane, and audits its removals.

use crate::config::{ArchiveConfig, LegalHold};
use archive::Span;
use archive::retention::{Hold, Removal, RemovalReason, RetentionPolicy};
use archive::row::PLATFORM;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::topology::{NodeState, REPLICATION_FACTOR};
use model::{Tenant, TenantId};
use replica::Node;
use store::retention::erasure::task::is_erased;

/// Returns the settings of a region: for each, the value of the node that retains the most. Each file is on three
/// nodes, so further nodes add capacity.
pub(super) fn of_region(
    node: &Node,
    own: &ArchiveConfig,
    others: impl Iterator<Item = ArchiveConfig>,
) -> ArchiveConfig {
    let mut all = own.clone();
    for other in others {
        all.retention_days = std::array::from_fn(|class| all.retention_days[class].max(other.retention_days[class]));
        all.max_bytes = all.max_bytes.max(other.max_bytes);
        all.holds_may_exceed |= other.holds_may_exceed;
        let further = Vec::from_iter(other.holds.into_iter().filter(|hold| !all.holds.contains(hold)));
        all.holds.extend(further);
    }
    let topology = node.topology();
    let members = topology.nodes_in(node.region.id).into_iter();
    let count =
        members.filter(|id| topology.node_state(*id) != Some(NodeState::Joining)).count().max(REPLICATION_FACTOR);
    all.max_bytes =
        u64::try_from(u128::from(all.max_bytes) * count as u128 / REPLICATION_FACTOR as u128).unwrap_or(u64::MAX);
    all
}

/// Returns the policy of these settings. Unknown tenants count as continuity class 0.
pub(super) fn of(node: &Node, config: &ArchiveConfig) -> RetentionPolicy {
    let days = |class: u8| config.retention_days[usize::from(class.min(3))];
    let control = node.control();
    let agreed = |tenant: &Tenant| u32::try_from(control.event_retention_ms(tenant.id)? / DAY_MS).ok();
    let kept = |tenant: &Tenant| agreed(tenant).unwrap_or(days(tenant.continuity_class));
    let erased = control.tenants.values().filter(|tenant| control.is_deleted(tenant.id) && is_erased(node, tenant.id));
    let hold = |hold: &LegalHold| Hold { tenant: hold.tenant.as_str().into(), span: hold.span().unwrap_or(Span::ALL) };
    let held = control.retention.holds.keys().filter_map(|tenant| node.tenant_name(*tenant));
    let held = held.map(|tenant| Hold { tenant: tenant.into(), span: Span::ALL });
    RetentionPolicy {
        default_days: days(0),
        days_by_tenant: control.tenants.values().map(|tenant| (tenant.name.as_str().into(), kept(tenant))).collect(),
        erased: erased.map(|tenant| tenant.name.as_str().into()).collect(),
        holds: config.holds.iter().map(hold).chain(held).collect(),
        size_bytes_max: config.max_bytes,
        offloaded_before_ms: 0,
    }
}

pub(super) fn draft(node: &Node, action: audit::Action, resource: String) -> AuditDraft {
    let tenant = Some(PLATFORM.to_owned());
    AuditDraft { tenant, resource: Some(resource), node: node.local.id, ..AuditDraft::new(action) }
}

/// Logs and records that an archive is full. Returns `false` if the audit log entry cannot be written.
pub(super) async fn record_stuck(node: &Node, size_bytes: u64, policy: &RetentionPolicy) -> bool {
    tracing::error!(
        "the archive is full of events under legal hold: it takes nothing more until its size limit is raised"
    );
    let why = format!("{size_bytes} bytes, {} are allowed", policy.size_bytes_max);
    let draft = AuditDraft { refused: Some(why), ..draft(node, audit::Action::ArchiveFull, "archive".into()) };
    node.write_audit(TenantId::PLATFORM, draft).await.is_ok()
}

/// Writes the audit log entry of a removal. Returns `false` if it cannot be written: the events must stay then.
pub(super) async fn record_removal(node: &Node, removed: &Removal) -> bool {
    let action = if removed.reason == RemovalReason::DiskLimit {
        audit::Action::ArchiveEvict
    } else {
        audit::Action::ArchiveExpire
    };
    let old = serde_json::json!({"rows": removed.rows, "bytes": removed.size_bytes, "node": node.local.name});
    let resource = format!("archive/{}/days/{}", removed.tenant, removed.day);
    let values = Some((Some(old.to_string()), None));
    let tenant = Some(removed.tenant.to_string());
    let draft = AuditDraft { tenant, values, ..draft(node, action, resource) };
    if let Err(problem) = node.write_audit(TenantId::PLATFORM, draft).await {
        tracing::warn!(%problem, "expired events stay in the archive: their removal cannot be recorded");
        return false;
    }
    if removed.reason == RemovalReason::DiskLimit {
        tracing::warn!(tenant = %removed.tenant, day = removed.day, "the archive is full: events are removed before they expire");
    }
    true
}
