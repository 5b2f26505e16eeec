//! Fixed answers of the fake core that do not depend on its state.

use api::types::*;
use std::collections::BTreeMap;

/// The tag of a version.
pub fn etag(version: u64) -> Etag {
    Etag::new(format!("v{version}")).unwrap()
}

pub fn user(login: &str) -> UserView {
    UserView {
        login: login.into(),
        person: login.into(),
        tenant: None,
        grants: vec![],
        mfa: false,
        disabled: false,
        password_expires_ms: None,
        email: None,
        sso_name: None,
        left: false,
    }
}

pub fn alert() -> AlertView {
    AlertView {
        id: "a1".into(),
        rule: "r".into(),
        name: None,
        title: "t".into(),
        severity: Severity::High,
        time_ms: 1,
        tenant: None,
        group: serde_json::json!({"ip": "192.0.2.9"}),
        incident: None,
        count: None,
        last_event_ms: 1,
        about: vec![],
        superseded_by: None,
    }
}

pub fn alert_detail() -> AlertDetail {
    AlertDetail {
        alert: alert(),
        semantic_hash: "00".into(),
        tags: vec!["attack.t1110".into()],
        entities: vec!["user:ann".into()],
        concerned: vec![],
        not_named: 0,
        description: None,
        runbook: None,
        first_ms: 1,
        last_ms: 1,
        late: false,
        clamped: false,
        events: vec![AlertEvent {
            id: "e1".into(),
            time_ms: 1,
            class_uid: 3002,
            activity_id: 1,
            text: "a failed login".into(),
            entities: vec!["user:ann".into()],
        }],
    }
}

pub fn summary(id: &str) -> IncidentSummary {
    IncidentSummary {
        id: id.into(),
        title: "t".into(),
        severity: Severity::Low,
        priority: Priority::Low,
        risk: 10,
        status: IncidentStatus::New,
        tenant: None,
        assignee: None,
        acknowledged_by: None,
        first_ms: 1,
        last_ms: 2,
        opened_ms: 3,
        updated_ms: 3,
        closed_ms: None,
        alert_count: 1,
        about: vec![],
        alike: vec![],
        due_ms: None,
        quiet_until_ms: None,
        merged_into: None,
    }
}

pub fn incident(id: &str) -> IncidentView {
    IncidentView {
        summary: summary(id),
        severity_set: None,
        priority_set: None,
        risk_parts: RiskView {
            score: 10,
            level: "low".into(),
            rules: BTreeMap::new(),
            criticality: "normal".into(),
            tactics: vec![],
        },
        attack: AttackView { version: 19, tactics: vec![], techniques: vec![], renamed: vec![], others: vec![] },
        graph: EntityGraph { entities: vec![], edges: vec![], left_out: 0 },
        clocks: vec![],
        post_mortem: None,
        absorbed: vec![],
        alerts: vec![alert()],
        rules: vec![],
        related: vec![],
        concerned: vec![],
        events: vec![],
        history: vec![],
        etag: etag(1),
    }
}

pub fn note(act: &str, text: String) -> IncidentNote {
    let id = String::from("c1");
    IncidentNote {
        id,
        time_ms: 4,
        actor: "alice".into(),
        act: act.into(),
        text,
        why: None,
        void: None,
        reopened: false,
        outcome: None,
    }
}

pub fn policy(revision: u64, text: &str) -> PolicyView {
    let etag = etag(revision);
    PolicyView { revision, text: text.into(), by: "alice".into(), applied_ms: 1, why: None, warnings: vec![], etag }
}

pub fn ticket(id: &str) -> TicketView {
    TicketView {
        id: id.into(),
        incident: "i1".into(),
        queue: "jira".into(),
        title: "t".into(),
        description: String::new(),
        state: TicketState::Open,
        fields: BTreeMap::new(),
        comments: vec![],
        links: vec![],
        opened_ms: 1,
        updated_ms: 1,
        revision: 1,
        sync: TicketSync::Pending,
        sinks: vec![],
        expected: vec![],
        etag: etag(1),
    }
}

pub fn table(name: &str) -> TableView {
    TableView {
        pending_regions: Vec::new(),
        id: 1,
        name: name.into(),
        version: 1,
        fields: vec![],
        indexes: vec![],
        strong: false,
        history_days: 0,
        combine_reads: false,
        copied_from: None,
        restored_from: None,
    }
}

pub fn tenant(name: &str) -> TenantView {
    TenantView {
        id: 1,
        name: name.into(),
        allowed_regions: vec!["eu".into()],
        continuity_class: 1,
        quota: Quota::default(),
    }
}

pub fn health() -> Health {
    Health { status: "ok", clock: None, node: "eu-1".into(), region: "eu".into() }
}

pub fn job(state: JobState, question: String) -> JobView {
    JobView {
        id: format!("{:032x}", 1),
        kind: "search".into(),
        state,
        tenant: "acme".into(),
        question,
        began_ms: 0,
        files_done: 1,
        files_total: 1,
        rows_read: 1,
        rows_matched: 1,
        problem: None,
        broken: BTreeMap::new(),
        columns: vec!["user_name".into()],
        rows: vec![serde_json::json!({"user_name": "ann"})],
        next: None,
        truncated: false,
        notes: vec![],
    }
}

pub fn rule(number: usize) -> RuleView {
    RuleView {
        id: format!("r{number}"),
        name: None,
        title: "a rule".into(),
        level: Severity::High,
        kind: "rule".into(),
        tags: vec![],
        audience: "platform".into(),
        tenant: None,
        alerts: true,
        shadow: false,
        semantic_hash: "00".into(),
        status: "in charge".into(),
        trial: None,
    }
}

pub fn rule_detail(rule: RuleView) -> RuleDetail {
    RuleDetail { rule, description: None, runbook: None, runbook_text: None, made_of: vec![], would_raise: vec![] }
}

pub fn detection() -> DetectionStatus {
    let rules = KnownRules { set: "00".into(), rules: 2, correlations: 1, is_foretold: false };
    let streams = vec![StreamStatus { stream: "events/eu".into(), next: 3, head: 5, behind: 2, behind_ms: Some(7) }];
    let shard = ShardStatus { shard: 0, node: Some("eu-1".into()), epoch: Some(1), report: None, streams };
    DetectionStatus { region: "eu".into(), node: "eu-1".into(), rules, shards: vec![shard], tenants: vec![] }
}

pub fn cluster_status() -> ClusterStatus {
    ClusterStatus {
        cluster: "c".into(),
        region: "eu".into(),
        node: "eu-1".into(),
        version: "0".into(),
        nodes: vec![],
        groups: vec![],
        duties: vec![],
        links: vec![],
        region_links: vec![],
        stuck: vec![],
    }
}

pub fn erasure(tenant: &str, whole: bool) -> ErasureView {
    let region = ErasedRegion {
        region: "eu".into(),
        erased_ms: Some(3),
        audit_values: Some(2),
        keys_destroyed_ms: Some(4),
        backups_until_ms: Some(9),
    };
    ErasureView {
        pending_regions: Vec::new(),
        id: 1,
        tenant: tenant.into(),
        whole,
        records: u64::from(!whole),
        keys: [("contacts".to_owned(), vec!["c-9".to_owned()])].into_iter().filter(|_| !whole).collect(),
        tables: Vec::new(),
        requested_ms: 1,
        begins_ms: 2,
        deleted: true,
        ended_ms: Some(3),
        backups_until_ms: Some(9),
        regions: vec![region],
    }
}

pub fn rotation(destroy: bool) -> RotationView {
    let (key, destroyed) = (Some("0b".into()), vec!["0a".into()]);
    let node = RotatedNode { region: "eu".into(), node: "eu-1".into(), done_ms: Some(4), key, destroyed };
    RotationView { id: 1, requested_ms: 3, destroy, erasures: vec![1], nodes: vec![node] }
}
