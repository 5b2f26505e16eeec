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
pub(super) fn region_config(
    node: &Node,
    local: &ArchiveConfig,
    others: impl Iterator<Item = ArchiveConfig>,
) -> ArchiveConfig {
    let mut merged = local.clone();
    for other in others {
        merged.retention_days =
            std::array::from_fn(|class| merged.retention_days[class].max(other.retention_days[class]));
        merged.max_bytes = merged.max_bytes.max(other.max_bytes);
        merged.holds_may_exceed |= other.holds_may_exceed;
        let new_holds = Vec::from_iter(other.holds.into_iter().filter(|hold| !merged.holds.contains(hold)));
        merged.holds.extend(new_holds);
    }
    let topology = node.topology();
    let members = topology.nodes_in(node.region.id).into_iter();
    let count =
        members.filter(|id| topology.node_state(*id) != Some(NodeState::Joining)).count().max(REPLICATION_FACTOR);
    merged.max_bytes =
        u64::try_from(u128::from(merged.max_bytes) * count as u128 / REPLICATION_FACTOR as u128).unwrap_or(u64::MAX);
    merged
}

/// Returns the policy of these settings. Unknown tenants count as continuity class 0.
pub(super) fn retention_policy(node: &Node, config: &ArchiveConfig) -> RetentionPolicy {
    let days = |class: u8| config.retention_days[usize::from(class.min(3))];
    let control = node.control();
    let agreed_days = |tenant: &Tenant| u32::try_from(control.event_retention_ms(tenant.id)? / DAY_MS).ok();
    let tenant_days = |tenant: &Tenant| agreed_days(tenant).unwrap_or(days(tenant.continuity_class));
    let erased = control.tenants.values().filter(|tenant| control.is_deleted(tenant.id) && is_erased(node, tenant.id));
    let hold = |hold: &LegalHold| Hold { tenant: hold.tenant.as_str().into(), span: hold.span().unwrap_or(Span::ALL) };
    let tenant_holds = control.retention.holds.keys().filter_map(|tenant| node.tenant_name(*tenant));
    let tenant_holds = tenant_holds.map(|tenant| Hold { tenant: tenant.into(), span: Span::ALL });
    RetentionPolicy {
        default_days: days(0),
        days_by_tenant: control
            .tenants
            .values()
            .map(|tenant| (tenant.name.as_str().into(), tenant_days(tenant)))
            .collect(),
        erased: erased.map(|tenant| tenant.name.as_str().into()).collect(),
        holds: config.holds.iter().map(hold).chain(tenant_holds).collect(),
        size_bytes_max: config.max_bytes,
        offloaded_before_ms: 0,
    }
}

pub(super) fn draft(node: &Node, action: audit::Action, resource: String) -> AuditDraft {
    let tenant = Some(PLATFORM.to_owned());
    AuditDraft { tenant, resource: Some(resource), node: node.local.id, ..AuditDraft::new(action) }
}

/// Logs and records that an archive is full. Returns `false` if the audit log entry cannot be written.
pub(super) async fn audit_archive_full(node: &Node, size_bytes: u64, policy: &RetentionPolicy) -> bool {
    tracing::error!(
        "the archive is full of events under legal hold: it takes nothing more until its size limit is raised"
    );
    let reason = format!("{size_bytes} bytes, {} are allowed", policy.size_bytes_max);
    let draft = AuditDraft { refused: Some(reason), ..draft(node, audit::Action::ArchiveFull, "archive".into()) };
    node.write_audit(TenantId::PLATFORM, draft).await.is_ok()
}

/// Writes the audit log entry of a removal. Returns `false` if it cannot be written: the events must stay then.
pub(super) async fn audit_removal(node: &Node, removal: &Removal) -> bool {
    let action = if removal.reason == RemovalReason::DiskLimit {
        audit::Action::ArchiveEvict
    } else {
        audit::Action::ArchiveExpire
    };
    let old = serde_json::json!({"rows": removal.rows, "bytes": removal.size_bytes, "node": node.local.name});
    let resource = format!("archive/{}/days/{}", removal.tenant, removal.day);
    let values = Some((Some(old.to_string()), None));
    let tenant = Some(removal.tenant.to_string());
    let draft = AuditDraft { tenant, values, ..draft(node, action, resource) };
    if let Err(error) = node.write_audit(TenantId::PLATFORM, draft).await {
        tracing::warn!(%error, "expired events stay in the archive: their removal cannot be recorded");
        return false;
    }
    if removal.reason == RemovalReason::DiskLimit {
        tracing::warn!(tenant = %removal.tenant, day = removal.day, "the archive is full: events are removed before they expire");
    }
    true
}
