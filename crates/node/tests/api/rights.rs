//! Tests of the rules about rights that hold in every tenant, with strict mode or without.

use crate::fixture::START_MS;
use crate::globex::{
    Globex, INITIAL_PASSWORD, assert_refused, call_fields, expect_ok, new_service_account, new_user, payroll_fields,
};
use identity::access::{AccessPolicy, REVIEW_INTERVAL_MS};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

const ROTATE_SECRET: &str = "POST /v1/programs/billing/secret";

async fn set_roles(globex: &Globex, group: &str, role: Value) {
    globex.edit_policy(|policy| policy["groups"][group]["roles"] = json!([role])).await;
}

#[tokio::test(start_paused = true)]
async fn widening_access_group_does_not_widen_existing_grants() {
    let globex = Globex::start().await;
    let session = globex.client.as_user("otto").bearer.unwrap();
    set_roles(&globex, "calls", json!({"role": "agent"})).await;
    assert_eq!(globex.read_record(&session, "calls").await, Some(call_fields()));
    assert_eq!(globex.read_record(&session, "payroll").await, None);
    let put =
        globex.send(&session, "PUT /v1/tenants/globex/tables/calls/records/m", json!({"fields": call_fields()})).await;
    assert_refused(&put, 403, "record.write");

    let grant = globex.send_ok("otto", "GET /v1/access/requests/2", Null).await;
    assert_eq!(grant["roles"], json!([{"role": "reader", "tables": ["calls"]}]));
    assert_eq!(grant["hash"], grant["steps"][3]["hash"], "the owner has signed what is shown");
    assert!(grant["warnings"][0].as_str().unwrap().starts_with("the group has changed"), "{grant}");
    globex.grant("otto", "calls").await;
    assert_eq!(globex.read_record("otto", "payroll").await, Some(payroll_fields()));
}

#[tokio::test(start_paused = true)]
async fn narrowing_access_group_removes_rights_immediately() {
    let globex = Globex::start().await;
    let session = globex.client.as_user("mia").bearer.unwrap();
    set_roles(&globex, "payroll", json!({"role": "reader", "tables": ["payroll:name"]})).await;
    assert_eq!(globex.read_record(&session, "payroll").await, Some(json!({"name": "Kim"})));

    set_roles(&globex, "payroll", json!({"role": "agent", "tables": ["calls"]})).await;
    assert_eq!(
        (globex.read_record(&session, "payroll").await, globex.read_record(&session, "calls").await),
        (None, None)
    );
    let me = globex.send_ok(&session, "GET /v1/me", Null).await;
    assert_eq!(me["user"]["withheld"], json!(["agent: the group no longer has this role"]));

    set_roles(&globex, "payroll", json!({"role": "agent", "tables": ["payroll"]})).await;
    assert_eq!(globex.read_record(&session, "payroll").await, Some(payroll_fields()));
}

#[tokio::test(start_paused = true)]
async fn removing_access_group_revokes_its_grants_permanently() {
    let globex = Globex::start().await;
    let group = globex.policy().await["groups"]["payroll"].clone();
    globex.edit_policy(|policy| drop(policy["groups"].as_object_mut().unwrap().remove("payroll"))).await;
    let grant = globex.send_ok("mia", "GET /v1/access/requests/1", Null).await;
    assert_eq!(grant["stage"], "revoked");
    assert_eq!(grant["steps"][4]["why"], "the group was removed");
    assert_eq!(grant["roles"], json!([{"role": "agent", "tables": ["payroll"]}]));
    assert_eq!(globex.audit_events("action=access.revoke").await[0]["resource"], "access/1");
    globex.edit_policy(|policy| policy["groups"]["payroll"] = group).await;
    assert_eq!(globex.read_record("mia", "payroll").await, None);
}

#[tokio::test(start_paused = true)]
async fn grants_follow_table_name_after_swap() {
    let globex = Globex::start().await;
    set_roles(&globex, "calls", json!({"role": "agent"})).await;
    globex.send_ok("ada", "PATCH /v1/tenants/globex/tables/calls", json!({"swap_with": "payroll"})).await;
    assert_eq!(
        (globex.read_record("otto", "calls").await, globex.read_record("otto", "payroll").await),
        (Some(payroll_fields()), None)
    );
    assert_eq!(
        (globex.read_record("mia", "payroll").await, globex.read_record("mia", "calls").await),
        (Some(call_fields()), None)
    );
    let grant = globex.send_ok("otto", "GET /v1/access/requests/2", Null).await;
    assert_eq!(grant["roles"], json!([{"role": "reader", "tables": ["calls"]}]));
}

// Invariant (access): Separation of duties holds for requests, custom roles, direct roles and service accounts.
#[tokio::test(start_paused = true)]
async fn separation_of_duties_is_enforced_however_roles_are_assigned() {
    let globex = Globex::start().await;
    let conflicting_grants = json!([{"role": "agent", "tables": {"calls": null}}, {"role": "auditor"}]);
    let mut policy = globex.policy().await;
    policy["groups"]["calls"]["roles"] = json!([{"role": "clerk"}, {"role": "auditor"}]);
    for (request, body) in [
        ("POST /v1/users", new_user("nia", "globex", conflicting_grants.clone())),
        ("PATCH /v1/users/pat", json!({"grants": conflicting_grants})),
        ("PATCH /v1/users/mia", json!({"grants": [{"role": "auditor"}]})),
        ("POST /v1/programs", new_service_account("export", conflicting_grants.clone())),
        ("PATCH /v1/programs/billing", json!({"grants": conflicting_grants})),
        ("PUT /v1/access/concept", policy),
    ] {
        assert_refused(&globex.send("ada", request, body).await, 422, "separation of duties");
    }
    assert_refused(&globex.request_access("mia", "auditors").await, 422, "nobody may be agent and auditor");
    assert_refused(&globex.request_access("ivy", "clerks").await, 422, "nobody may be auditor and clerk");
}

#[tokio::test(start_paused = true)]
async fn new_separation_of_duties_rule_suspends_conflicting_role() {
    let globex = Globex::start().await;
    globex.send_ok("ada", "PATCH /v1/users/pat", json!({"grants": [{"role": "reader"}, {"role": "auditor"}]})).await;
    globex.send_ok("pat", "GET /v1/audit/entries?limit=1", Null).await;
    globex.edit_policy(|policy| policy["apart"] = json!([["reader", "auditor"]])).await;
    assert_refused(&globex.send("pat", "GET /v1/audit/entries?limit=1", Null).await, 403, "audit.read");
    assert_eq!(globex.read_record("pat", "payroll").await, Some(payroll_fields()));
    let me = globex.send_ok("pat", "GET /v1/me", Null).await;
    assert_eq!(me["user"]["withheld"], json!(["auditor: separation of duties: nobody may be reader and auditor"]));
}

#[tokio::test(start_paused = true)]
async fn directly_assigned_role_is_withheld_until_nda_is_on_record() {
    let globex = Globex::start().await;
    globex.send_ok("ada", "PATCH /v1/users/pat", json!({"grants": [{"role": "reader"}]})).await;
    assert_eq!(globex.read_record("pat", "payroll").await, Some(payroll_fields()));
    globex.edit_policy(|policy| policy["needs"] = json!(["identity", "nda"])).await;
    assert_eq!(globex.read_record("pat", "payroll").await, None);
    let me = globex.send_ok("pat", "GET /v1/me", Null).await;
    assert_eq!(me["user"]["withheld"], json!(["reader: the attestation 'nda' is not on record, or has expired"]));
    // Ada has signed no NDA either, and must be able to record those of others.
    globex.send_ok("ada", "PATCH /v1/access/people/pat", json!({"attested": {"nda": {"how": "on file"}}})).await;
    assert_eq!(globex.read_record("pat", "payroll").await, Some(payroll_fields()));
}

#[tokio::test(start_paused = true)]
async fn tenant_wide_roles_cannot_be_limited_to_tables() {
    let globex = Globex::start().await;
    for role in ["tenant-admin", "soc", "provisioner"] {
        let grants = json!([{"role": role, "tables": {"calls": null}}]);
        let mut policy = globex.policy().await;
        policy["groups"]["calls"]["roles"] = json!([{"role": role, "tables": ["calls"]}]);
        for (request, body) in [
            ("POST /v1/users", new_user("nia", "globex", grants.clone())),
            ("PATCH /v1/users/pat", json!({"grants": grants})),
            ("POST /v1/programs", new_service_account("export", grants.clone())),
            ("PUT /v1/access/concept", policy),
        ] {
            let reason = format!("the role {role} cannot be limited to tables");
            assert_refused(&globex.send("ada", request, body).await, 422, &reason);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn access_policy_follows_renamed_fields() {
    let globex = Globex::start().await;
    let rename = "PATCH /v1/tenants/globex/tables/payroll";
    let outdated = globex.policy().await;
    globex.send_ok("ada", rename, json!({"rename_fields": {"name": "fullname"}})).await;
    assert_refused(&globex.send("ada", "PUT /v1/access/concept", outdated).await, 422, "no such field: payroll:name");
    globex.send_ok("ada", rename, json!({"rename_fields": {"salary": "name"}})).await;
    let policy = globex.policy().await;
    assert_eq!(policy["groups"]["helpdesk"]["roles"][0]["tables"], json!(["calls", "payroll:fullname"]));
    globex.send_ok("ada", "PUT /v1/access/concept", policy).await;
    globex.grant("otto", "helpdesk").await;
    for member in ["hal", "otto"] {
        assert_eq!(globex.read_record(member, "payroll").await, Some(json!({"fullname": "Kim"})), "{member}");
    }
}

#[tokio::test(start_paused = true)]
async fn orphaned_service_account_needs_new_owner_to_rotate_secret() {
    let globex = Globex::start().await;
    assert_eq!(globex.service_account("billing").await["needs_new_secret"], false);
    globex.send_ok("ada", "PATCH /v1/users/sam", json!({"left": true})).await;
    let orphans = globex.audit_events("action=program.orphaned").await;
    assert_eq!(orphans.iter().map(|event| &event["resource"]).collect::<Vec<_>>(), ["programs/billing"]);
    assert_eq!(globex.read_record(&globex.billing_secret, "payroll").await, Some(payroll_fields()));
    assert_refused(
        &globex.send(&globex.billing_secret, ROTATE_SECRET, Null).await,
        403,
        "a former owner may know this secret",
    );
    assert_refused(&globex.send("ada", ROTATE_SECRET, Null).await, 409, "change the owner first");

    let changed = globex.send_ok("ada", "PATCH /v1/programs/billing", json!({"owner": "pat"})).await;
    assert_eq!([&changed["owner_disabled"], &changed["needs_new_secret"]], [false, true]);
    let renewed = globex.send_ok("pat", ROTATE_SECRET, Null).await;
    assert_eq!(renewed["needs_new_secret"], false);
    assert_refused(
        &globex.send(&globex.billing_secret, ROTATE_SECRET, Null).await,
        403,
        "a former owner may know this secret",
    );
    globex.send_ok(renewed["secret"].as_str().unwrap(), ROTATE_SECRET, Null).await;
}

#[tokio::test(start_paused = true)]
async fn auditor_sees_review_deadline_of_service_account() {
    let globex = Globex::start().await;
    let reviewed_ms =
        async || globex.service_account("billing").await["review_due_ms"].as_u64().unwrap() - REVIEW_INTERVAL_MS;
    let created_ms = reviewed_ms().await;
    assert!((START_MS..=globex.client.node.world.clock.wall_ms()).contains(&created_ms));
    tokio::time::sleep(Duration::from_secs(10)).await;
    globex.send_ok("ada", "PATCH /v1/programs/billing", json!({"reviewed": true})).await;
    let later_ms = reviewed_ms().await;
    assert!((created_ms + 10_000..=globex.client.node.world.clock.wall_ms()).contains(&later_ms));
    globex.send_ok("ada", "PATCH /v1/programs/billing", json!({"disabled": true})).await;
    assert_eq!(globex.service_account("billing").await["review_due_ms"], Null);
}

// Invariant (access): The platform's acts on a tenant are in that tenant's log.
#[tokio::test(start_paused = true)]
async fn platform_actions_appear_in_tenant_audit_log() {
    let globex = Globex::start().await;
    for (request, body) in [
        ("POST /v1/programs", new_service_account("export", json!([{"role": "reader", "tables": {"payroll": null}}]))),
        (ROTATE_SECRET, Null),
        ("POST /v1/users", new_user("nia", "globex", json!([]))),
        ("PATCH /v1/users/pat", json!({"password": INITIAL_PASSWORD})),
        ("PATCH /v1/tenants/globex", json!({"quota": {"requests_per_second": 100_000}})),
        ("PATCH /v1/retention", json!({"holds": [{"tenant": "globex", "reason": "case 7"}]})),
    ] {
        globex.send_ok("carol", request, body).await;
    }
    let entries = globex.audit_events("actor=carol").await;
    let actions = entries.iter().map(|event| event["action"].as_str().unwrap());
    let expected = [
        "tenant.create",
        "program.create",
        "role.grant",
        "program.secret",
        "user.create",
        "user.update",
        "tenant.update",
        "retention.update",
    ];
    assert_eq!(actions.filter(|action| *action != "access.bypass").collect::<Vec<_>>(), expected);
}

#[tokio::test(start_paused = true)]
async fn access_group_owner_can_list_its_members() {
    let globex = Globex::start().await;
    globex.grant("otto", "clerks").await;
    let list = globex.send_ok("olga", "GET /v1/access/requests?of=all", Null).await;
    let members: Vec<_> = list["accesses"].as_array().unwrap().iter().map(|grant| &grant["login"]).collect();
    assert_eq!(members, ["otto", "ivy", "hal", "otto", "mia"]);
    assert_eq!(globex.send("pat", "GET /v1/access/requests?of=all", Null).await.status, 403);
    let me = globex.send_ok("otto", "GET /v1/me", Null).await;
    assert_eq!(me["roles"][1], json!({"role": "clerk", "tables": ["calls"], "access": 5, "withheld": null}));
}

#[tokio::test(start_paused = true)]
async fn access_request_warns_when_no_approver_is_available() {
    let globex = Globex::start().await;
    assert_eq!(expect_ok(&globex.request_access("sam", "calls").await)["warnings"], json!([]));
    globex.send_ok("ada", "PATCH /v1/users/sue", json!({"disabled": true})).await;
    let grant = expect_ok(&globex.request_access("sam", "calls").await);
    let warning = grant["warnings"][0].as_str().unwrap();
    assert!(warning.starts_with("nobody can take the next step: it needs a superior"), "{warning}");
}

#[tokio::test(start_paused = true)]
async fn existing_custom_role_overrides_new_builtin_role_of_same_name() {
    let globex = Globex::start().await;
    let mut policy = globex.policy().await;
    policy["roles"]["custodian"] = json!({"like": "reader"});
    assert_refused(&globex.send("ada", "PUT /v1/access/concept", policy.clone()).await, 422, "already exists");

    // The second release stored such a policy.
    let node = &globex.client.node;
    let tenant = node.control().tenant("globex").unwrap().id;
    let before = AccessPolicy::clone(&node.control().access.policy(tenant));
    let access_policy = AccessPolicy { version: before.version + 1, document: policy.to_string(), ..before };
    let draft = AuditDraft::new(audit::Action::AccessPolicy);
    node.propose_control(&ControlCommand::SetAccessPolicy { tenant, policy: access_policy, draft }).await.unwrap();
    set_roles(&globex, "calls", json!({"role": "custodian", "tables": ["calls"]})).await;
    assert_eq!(globex.read_record("otto", "calls").await, Some(call_fields()));
}
