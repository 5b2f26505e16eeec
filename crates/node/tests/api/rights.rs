//! Tests of the rules about rights that hold in every tenant, with strict mode or without.

use crate::fixture::BEGIN_MS;
use crate::globex::{GIVEN, Globex, accepted, assert_refused, call, new_program, new_user, salary};
use identity::access::{AccessPolicy, REVIEW_INTERVAL_MS};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

const ROTATE: &str = "POST /v1/programs/billing/secret";

async fn set_roles(globex: &Globex, group: &str, role: Value) {
    globex.edit_policy(|policy| policy["groups"][group]["roles"] = json!([role])).await;
}

#[tokio::test(start_paused = true)]
async fn a_wider_group_adds_nothing_to_access_that_was_signed() {
    let globex = Globex::start().await;
    let session = globex.client.of("otto").bearer.unwrap();
    set_roles(&globex, "calls", json!({"role": "agent"})).await;
    assert_eq!(globex.read(&session, "calls").await, Some(call()));
    assert_eq!(globex.read(&session, "payroll").await, None);
    let put = globex.send(&session, "PUT /v1/tenants/globex/tables/calls/records/m", json!({"fields": call()})).await;
    assert_refused(&put, 403, "record.write");

    let access = globex.ok("otto", "GET /v1/access/requests/2", Null).await;
    assert_eq!(access["roles"], json!([{"role": "reader", "tables": ["calls"]}]));
    assert_eq!(access["hash"], access["steps"][3]["hash"], "the owner has signed what is shown");
    assert!(access["warnings"][0].as_str().unwrap().starts_with("the group has changed"), "{access}");
    globex.grant("otto", "calls").await;
    assert_eq!(globex.read("otto", "payroll").await, Some(salary()));
}

#[tokio::test(start_paused = true)]
async fn a_narrower_group_takes_rights_away_at_once() {
    let globex = Globex::start().await;
    let session = globex.client.of("mia").bearer.unwrap();
    set_roles(&globex, "payroll", json!({"role": "reader", "tables": ["payroll:name"]})).await;
    assert_eq!(globex.read(&session, "payroll").await, Some(json!({"name": "Kim"})));

    set_roles(&globex, "payroll", json!({"role": "agent", "tables": ["calls"]})).await;
    assert_eq!((globex.read(&session, "payroll").await, globex.read(&session, "calls").await), (None, None));
    let me = globex.ok(&session, "GET /v1/me", Null).await;
    assert_eq!(me["user"]["withheld"], json!(["agent: the group no longer has this role"]));

    set_roles(&globex, "payroll", json!({"role": "agent", "tables": ["payroll"]})).await;
    assert_eq!(globex.read(&session, "payroll").await, Some(salary()));
}

#[tokio::test(start_paused = true)]
async fn access_ends_with_its_group_and_does_not_return_with_it() {
    let globex = Globex::start().await;
    let group = globex.policy().await["groups"]["payroll"].clone();
    globex.edit_policy(|policy| drop(policy["groups"].as_object_mut().unwrap().remove("payroll"))).await;
    let access = globex.ok("mia", "GET /v1/access/requests/1", Null).await;
    assert_eq!(access["stage"], "revoked");
    assert_eq!(access["steps"][4]["why"], "the group was removed");
    assert_eq!(access["roles"], json!([{"role": "agent", "tables": ["payroll"]}]));
    assert_eq!(globex.entries("action=access.revoke").await[0]["resource"], "access/1");
    globex.edit_policy(|policy| policy["groups"]["payroll"] = group).await;
    assert_eq!(globex.read("mia", "payroll").await, None);
}

#[tokio::test(start_paused = true)]
async fn signed_roles_follow_the_names_of_swapped_tables() {
    let globex = Globex::start().await;
    set_roles(&globex, "calls", json!({"role": "agent"})).await;
    globex.ok("ada", "PATCH /v1/tenants/globex/tables/calls", json!({"swap_with": "payroll"})).await;
    assert_eq!((globex.read("otto", "calls").await, globex.read("otto", "payroll").await), (Some(salary()), None));
    assert_eq!((globex.read("mia", "payroll").await, globex.read("mia", "calls").await), (Some(call()), None));
    let access = globex.ok("otto", "GET /v1/access/requests/2", Null).await;
    assert_eq!(access["roles"], json!([{"role": "reader", "tables": ["calls"]}]));
}

// Invariant (access): Separation of duties holds for requests, custom roles, direct roles and service accounts.
#[tokio::test(start_paused = true)]
async fn separation_of_duties_holds_on_every_path() {
    let globex = Globex::start().await;
    let both = json!([{"role": "agent", "tables": {"calls": null}}, {"role": "auditor"}]);
    let mut policy = globex.policy().await;
    policy["groups"]["calls"]["roles"] = json!([{"role": "clerk"}, {"role": "auditor"}]);
    for (request, body) in [
        ("POST /v1/users", new_user("nia", "globex", both.clone())),
        ("PATCH /v1/users/pat", json!({"grants": both})),
        ("PATCH /v1/users/mia", json!({"grants": [{"role": "auditor"}]})),
        ("POST /v1/programs", new_program("export", both.clone())),
        ("PATCH /v1/programs/billing", json!({"grants": both})),
        ("PUT /v1/access/concept", policy),
    ] {
        assert_refused(&globex.send("ada", request, body).await, 422, "separation of duties");
    }
    assert_refused(&globex.request("mia", "auditors").await, 422, "nobody may be agent and auditor");
    assert_refused(&globex.request("ivy", "clerks").await, 422, "nobody may be auditor and clerk");
}

#[tokio::test(start_paused = true)]
async fn a_new_separation_withholds_the_later_of_two_roles() {
    let globex = Globex::start().await;
    globex.ok("ada", "PATCH /v1/users/pat", json!({"grants": [{"role": "reader"}, {"role": "auditor"}]})).await;
    globex.ok("pat", "GET /v1/audit/entries?limit=1", Null).await;
    globex.edit_policy(|policy| policy["apart"] = json!([["reader", "auditor"]])).await;
    assert_refused(&globex.send("pat", "GET /v1/audit/entries?limit=1", Null).await, 403, "audit.read");
    assert_eq!(globex.read("pat", "payroll").await, Some(salary()));
    let me = globex.ok("pat", "GET /v1/me", Null).await;
    assert_eq!(me["user"]["withheld"], json!(["auditor: separation of duties: nobody may be reader and auditor"]));
}

#[tokio::test(start_paused = true)]
async fn direct_roles_need_the_attestations_of_the_policy() {
    let globex = Globex::start().await;
    globex.ok("ada", "PATCH /v1/users/pat", json!({"grants": [{"role": "reader"}]})).await;
    assert_eq!(globex.read("pat", "payroll").await, Some(salary()));
    globex.edit_policy(|policy| policy["needs"] = json!(["identity", "nda"])).await;
    assert_eq!(globex.read("pat", "payroll").await, None);
    let me = globex.ok("pat", "GET /v1/me", Null).await;
    assert_eq!(me["user"]["withheld"], json!(["reader: the attestation 'nda' is not on record, or has expired"]));
    // Ada has signed no NDA either, and must be able to record those of others.
    globex.ok("ada", "PATCH /v1/access/people/pat", json!({"attested": {"nda": {"how": "on file"}}})).await;
    assert_eq!(globex.read("pat", "payroll").await, Some(salary()));
}

#[tokio::test(start_paused = true)]
async fn a_limit_on_tables_is_refused_for_roles_that_cannot_keep_it() {
    let globex = Globex::start().await;
    for role in ["tenant-admin", "soc", "provisioner"] {
        let grants = json!([{"role": role, "tables": {"calls": null}}]);
        let mut policy = globex.policy().await;
        policy["groups"]["calls"]["roles"] = json!([{"role": role, "tables": ["calls"]}]);
        for (request, body) in [
            ("POST /v1/users", new_user("nia", "globex", grants.clone())),
            ("PATCH /v1/users/pat", json!({"grants": grants})),
            ("POST /v1/programs", new_program("export", grants.clone())),
            ("PUT /v1/access/concept", policy),
        ] {
            let reason = format!("the role {role} cannot be limited to tables");
            assert_refused(&globex.send("ada", request, body).await, 422, &reason);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_is_applied_again_after_renames_grants_the_same_fields() {
    let globex = Globex::start().await;
    let rename = "PATCH /v1/tenants/globex/tables/payroll";
    let outdated = globex.policy().await;
    globex.ok("ada", rename, json!({"rename_fields": {"name": "fullname"}})).await;
    assert_refused(&globex.send("ada", "PUT /v1/access/concept", outdated).await, 422, "no such field: payroll:name");
    globex.ok("ada", rename, json!({"rename_fields": {"salary": "name"}})).await;
    let policy = globex.policy().await;
    assert_eq!(policy["groups"]["helpdesk"]["roles"][0]["tables"], json!(["calls", "payroll:fullname"]));
    globex.ok("ada", "PUT /v1/access/concept", policy).await;
    globex.grant("otto", "helpdesk").await;
    for member in ["hal", "otto"] {
        assert_eq!(globex.read(member, "payroll").await, Some(json!({"fullname": "Kim"})), "{member}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaver_s_secret_works_on_but_cannot_renew_itself() {
    let globex = Globex::start().await;
    assert_eq!(globex.program("billing").await["needs_new_secret"], false);
    globex.ok("ada", "PATCH /v1/users/sam", json!({"left": true})).await;
    let orphans = globex.entries("action=program.orphaned").await;
    assert_eq!(orphans.iter().map(|event| &event["resource"]).collect::<Vec<_>>(), ["programs/billing"]);
    assert_eq!(globex.read(&globex.billing, "payroll").await, Some(salary()));
    assert_refused(&globex.send(&globex.billing, ROTATE, Null).await, 403, "a former owner may know this secret");
    assert_refused(&globex.send("ada", ROTATE, Null).await, 409, "change the owner first");

    let changed = globex.ok("ada", "PATCH /v1/programs/billing", json!({"owner": "pat"})).await;
    assert_eq!([&changed["owner_disabled"], &changed["needs_new_secret"]], [false, true]);
    let renewed = globex.ok("pat", ROTATE, Null).await;
    assert_eq!(renewed["needs_new_secret"], false);
    assert_refused(&globex.send(&globex.billing, ROTATE, Null).await, 403, "a former owner may know this secret");
    globex.ok(renewed["secret"].as_str().unwrap(), ROTATE, Null).await;
}

#[tokio::test(start_paused = true)]
async fn auditors_see_service_accounts_and_each_is_reviewed_every_quarter() {
    let globex = Globex::start().await;
    let reviewed_ms = async || globex.program("billing").await["review_due_ms"].as_u64().unwrap() - REVIEW_INTERVAL_MS;
    let created_ms = reviewed_ms().await;
    assert!((BEGIN_MS..=globex.client.node.world.clock.wall_ms()).contains(&created_ms));
    tokio::time::sleep(Duration::from_secs(10)).await;
    globex.ok("ada", "PATCH /v1/programs/billing", json!({"reviewed": true})).await;
    let later_ms = reviewed_ms().await;
    assert!((created_ms + 10_000..=globex.client.node.world.clock.wall_ms()).contains(&later_ms));
    globex.ok("ada", "PATCH /v1/programs/billing", json!({"disabled": true})).await;
    assert_eq!(globex.program("billing").await["review_due_ms"], Null);
}

// Invariant (access): The platform's acts on a tenant are in that tenant's log.
#[tokio::test(start_paused = true)]
async fn the_platform_s_acts_on_a_tenant_are_in_that_tenant_s_log() {
    let globex = Globex::start().await;
    for (request, body) in [
        ("POST /v1/programs", new_program("export", json!([{"role": "reader", "tables": {"payroll": null}}]))),
        (ROTATE, Null),
        ("POST /v1/users", new_user("nia", "globex", json!([]))),
        ("PATCH /v1/users/pat", json!({"password": GIVEN})),
        ("PATCH /v1/tenants/globex", json!({"quota": {"requests_per_second": 100_000}})),
        ("PATCH /v1/retention", json!({"holds": [{"tenant": "globex", "reason": "case 7"}]})),
    ] {
        globex.ok("carol", request, body).await;
    }
    let entries = globex.entries("actor=carol").await;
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
async fn an_owner_lists_members_and_a_member_sees_the_name_of_a_custom_role() {
    let globex = Globex::start().await;
    globex.grant("otto", "clerks").await;
    let list = globex.ok("olga", "GET /v1/access/requests?of=all", Null).await;
    let members: Vec<_> = list["accesses"].as_array().unwrap().iter().map(|access| &access["login"]).collect();
    assert_eq!(members, ["otto", "ivy", "hal", "otto", "mia"]);
    assert_eq!(globex.send("pat", "GET /v1/access/requests?of=all", Null).await.status, 403);
    let me = globex.ok("otto", "GET /v1/me", Null).await;
    assert_eq!(me["roles"][1], json!({"role": "clerk", "tables": ["calls"], "access": 5, "withheld": null}));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_for_nobody_says_so() {
    let globex = Globex::start().await;
    assert_eq!(accepted(&globex.request("sam", "calls").await)["warnings"], json!([]));
    globex.ok("ada", "PATCH /v1/users/sue", json!({"disabled": true})).await;
    let access = accepted(&globex.request("sam", "calls").await);
    let warning = access["warnings"][0].as_str().unwrap();
    assert!(warning.starts_with("nobody can take the next step: it needs a superior"), "{warning}");
}

#[tokio::test(start_paused = true)]
async fn a_custom_role_keeps_a_name_that_became_built_in() {
    let globex = Globex::start().await;
    let mut policy = globex.policy().await;
    policy["roles"]["custodian"] = json!({"like": "reader"});
    assert_refused(&globex.send("ada", "PUT /v1/access/concept", policy.clone()).await, 422, "already exists");

    // The second release stored such a policy.
    let node = &globex.client.node;
    let tenant = node.control().tenant("globex").unwrap().id;
    let before = AccessPolicy::clone(&node.control().access.policy(tenant));
    let concept = AccessPolicy { version: before.version + 1, document: policy.to_string(), ..before };
    let draft = AuditDraft::new(audit::Action::AccessPolicy);
    node.propose_control(&ControlCommand::SetAccessPolicy { tenant, policy: concept, draft }).await.unwrap();
    set_roles(&globex, "calls", json!({"role": "custodian", "tables": ["calls"]})).await;
    assert_eq!(globex.read("otto", "calls").await, Some(call()));
}
