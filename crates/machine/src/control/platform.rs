//! The platform's own tenant and its tables.

use model::cluster::Cluster;
use model::{Field, FieldId, FieldKind, MergeRule, Table, TableId, Tenant, TenantId};

/// The field that holds the JSON of a record, in all tables whose records are JSON.
pub const JSON_FIELD: FieldId = FieldId::new(1);
/// Revoked sessions, by session.
pub const REVOCATIONS: TableId = TableId::new(1);
/// Counts of failed logins, by account or address and region.
pub const LOGIN_FAILURES: TableId = TableId::new(2);
/// The time step of the last one-time code of each user.
pub const TOTP_STEPS: TableId = TableId::new(3);
/// Alerts, by id.
pub const ALERTS: TableId = TableId::new(4);
/// Changes of incidents, by their ids.
pub const INCIDENTS: TableId = TableId::new(5);
/// Notifications to send to sinks, by key.
pub const NOTIFICATIONS: TableId = TableId::new(6);
/// Mutes of notifications, by mute id.
pub const MUTES: TableId = TableId::new(16);
/// Revisions of the escalation policy, and requests to activate rules.
pub const POLICIES: TableId = TableId::new(17);
/// States of escalations, by incident.
pub const ESCALATIONS: TableId = TableId::new(18);
/// Changes of tickets, by ticket and change.
pub const TICKETS: TableId = TableId::new(19);
/// Outcomes of pages to people, by the key of their notification.
pub const PAGES: TableId = TableId::new(20);
/// Notifications that a sink permanently rejected, by sink and key.
pub const REJECTED_NOTIFICATIONS: TableId = TableId::new(21);
/// The latest change of each ticket, by ticket. It makes one of two concurrent changes fail.
pub const TICKET_HEADS: TableId = TableId::new(22);
/// Match records of events for correlations across regions, by rule and event.
pub const MATCH_RECORDS: TableId = TableId::new(23);
/// The last request for a backup of each region, by its name.
pub const BACKUPS: TableId = TableId::new(24);
/// The last challenge and the counter of each passkey, by user and passkey.
pub const PASSKEYS: TableId = TableId::new(25);
/// The time of the last use of each grant, by its id.
pub const GRANT_USES: TableId = TableId::new(26);
/// The listeners and sinks of each node that strict mode refuses, by node id.
pub const EXPOSURES: TableId = TableId::new(31);
/// The open sessions of people, by region and session.
pub const SESSIONS: TableId = TableId::new(27);
/// The latest finding of each check, by check and subject.
pub const OBSERVATIONS: TableId = TableId::new(33);
/// The changes of the measures' states, by tenant and time.
pub const ASSESSMENTS: TableId = TableId::new(34);
/// The amounts of data that went to recipients, by tenant, day and recipient.
pub const DELIVERIES: TableId = TableId::new(35);
/// The purposes for which tables were used, by tenant, table and purpose.
pub const PROCESSING: TableId = TableId::new(36);
/// The badge events at sites, reconciled with the grants, and the latest events of readers and sensors.
pub const VISITS: TableId = TableId::new(37);
/// The business impact analysis, and the results of drills.
pub const CONTINUITY: TableId = TableId::new(38);
/// The checkpoints of audit logs that other regions have countersigned, by log and region.
pub const COUNTERSIGNATURES: TableId = TableId::new(39);
/// Blocks of addresses, by tenant id, address, and alert or request.
pub const BLOCKS: TableId = TableId::new(40);
/// Saved searches, by tenant id and search id.
pub const SEARCHES: TableId = TableId::new(32);

/// Returns the platform's own tenant, which is built in and the same in every region.
pub(super) fn platform_tenant(cluster: &Cluster) -> Tenant {
    let text_field = |id: u16, name: &str| Field {
        id: FieldId::new(id),
        name: name.into(),
        kind: FieldKind::Text,
        merge: MergeRule::Lww,
    };
    let int_field =
        |id: u16, name: &str, merge| Field { id: FieldId::new(id), name: name.into(), kind: FieldKind::Int, merge };
    let table = |id: TableId, name: &str, fields| Table { id, name: name.into(), fields, version: 1 };
    Tenant {
        id: TenantId::PLATFORM,
        name: "platform".into(),
        allowed_regions: cluster.regions.iter().map(|region| region.id).collect(),
        continuity_class: 0,
        tables: vec![
            table(REVOCATIONS, "revocations", vec![int_field(1, "until_ms", MergeRule::Max)]),
            table(
                LOGIN_FAILURES,
                "failures",
                vec![
                    int_field(1, "failed", MergeRule::Counter),
                    int_field(2, "cleared", MergeRule::Max),
                    int_field(3, "last_ms", MergeRule::Max),
                    int_field(4, "since_ms", MergeRule::Lww),
                    int_field(5, "owner", MergeRule::Lww),
                ],
            ),
            table(TOTP_STEPS, "factors", vec![int_field(1, "step", MergeRule::Max)]),
            table(ALERTS, "alerts", vec![text_field(1, "alert")]),
            table(INCIDENTS, "incidents", vec![text_field(1, "incident")]),
            table(MUTES, "mutes", vec![text_field(1, "mute")]),
            table(POLICIES, "policies", vec![text_field(1, "policy")]),
            table(ESCALATIONS, "escalations", vec![text_field(1, "escalation")]),
            table(TICKETS, "tickets", vec![text_field(1, "ticket")]),
        ],
    }
}
