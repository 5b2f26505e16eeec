//! The time for which each storage location retains a tenant's data, and the time that the tenant's agreement allows.

use machine::command::IDEMPOTENCY_TTL_MS;
use machine::control::ControlState;
use machine::control::retention::{RetentionKind, parse_agreed_period};
use machine::inventory::Place;
use model::Tenant;
use model::duration::DAY_MS;
use replica::Node;

/// The actual and the allowed retention of one location, in milliseconds.
#[derive(Default)]
pub(crate) struct RetentionPeriod {
    /// `None` if each table or node has its own, or there is none.
    pub retained_ms: Option<u64>,
    pub allowed_ms: Option<u64>,
}

impl RetentionPeriod {
    pub(crate) fn new(node: &Node, control: &ControlState, tenant: &Tenant, location: Place) -> Self {
        let agreed = |field: &str| parse_agreed_period(control.agreement(tenant.id)?.field(field));
        let configured_ms = |kind| control.retention.period_ms(kind);
        let with_record_limit = |retained_ms| Self { retained_ms: Some(retained_ms), allowed_ms: agreed("retention") };
        match location {
            Place::Versions => {
                let bounded = tenant.tables.iter().filter(|table| {
                    agreed("retention").is_none() || control.agreed_retention_ms(tenant.id, table.id).is_some()
                });
                let days = bounded.filter_map(|table| Some(control.details(tenant.id, table.id)?.history_days)).max();
                with_record_limit(u64::from(days.unwrap_or(0)) * DAY_MS)
            }
            Place::Conflicts => with_record_limit(configured_ms(RetentionKind::Conflicts)),
            Place::Changes => with_record_limit(
                configured_ms(RetentionKind::Changes).max(configured_ms(RetentionKind::MissingChanges)),
            ),
            Place::Responses => with_record_limit(IDEMPOTENCY_TTL_MS),
            Place::Copies => with_record_limit(configured_ms(RetentionKind::DroppedTables)),
            Place::AuditValues => Self {
                retained_ms: Some(control.audit_values_ms(tenant.id)),
                // The specification demands three years of logs, so only the agreement's own field goes below that.
                allowed_ms: agreed("audit_values")
                    .or(agreed("retention").map(|ms| ms.max(RetentionKind::AuditLog.min_ms()))),
            },
            Place::AuditEntries => Self { retained_ms: Some(configured_ms(RetentionKind::AuditLog)), allowed_ms: None },
            Place::Events | Place::DeadLetters => {
                Self { retained_ms: control.event_retention_ms(tenant.id), allowed_ms: agreed("event_retention") }
            }
            Place::Backups => {
                let regions = tenant.allowed_regions.iter().map(|id| node.region_name(*id));
                let retained_ms = regions.filter_map(|name| backup::schedule::recipient::period_ms(node, &name)).max();
                Self { retained_ms, allowed_ms: agreed("backup_retention").or(agreed("retention")) }
            }
            Place::Records
            | Place::Recordings
            | Place::Objects
            | Place::Indexes
            | Place::Counters
            | Place::Buffers
            | Place::Alerts
            | Place::SavedSearches
            | Place::Accounts => Self::default(),
        }
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.retained_ms.zip(self.allowed_ms).is_some_and(|(retained_ms, allowed_ms)| retained_ms > allowed_ms)
    }
}
