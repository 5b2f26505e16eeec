//! Tests of strict mode and of proposals, one rule at a time. `second_person` searches their combinations.

use crate::fixture::PASSWORD;
use crate::globex::{
    Globex, INITIAL_PASSWORD, PATCH_STRICT, assert_refused, call_fields, expect_ok, new_service_account, new_user,
    payroll_fields,
};
use serde_json::Value::Null;
use serde_json::{Value, json};

const PATCH_MIA: &str = "PATCH /v1/users/mia";
const ROTATE_SECRET: &str = "POST /v1/programs/billing/secret";
const PUT_POLICY: &str = "PUT /v1/access/concept";
/// A part of the refusal of a request that has opened a proposal.
const APPROVAL_REQUIRED: &str = "approval-required";

/// An action of a single person: the login, the request, its body, its kinds in the audit log, and a part of strict
/// mode's refusal.
type Bypass = (&'static str, &'static str, Value, &'static str, &'static str);

/// Returns the actions that strict mode limits, in an order in which all succeed without it.
async fn bypasses(globex: &Globex) -> Vec<Bypass> {
    let policy = globex.policy().await;
    let mut automatic = policy.clone();
    automatic["version"] = json!(2);
    automatic["groups"]["calls"]["automatic"] = json!(true);
    let reader = json!([{"role": "reader", "tables": {"payroll": null}}]);
    let direct = json!({"grants": reader});
    let wider = json!({"networks": ["192.0.0.0/16"]});
    let bound = new_service_account("export", reader.clone());
    let mut unbound = new_service_account("report", reader);
    unbound["networks"] = json!(["0.0.0.0/0"]);
    let administrator = new_user("nia", "globex", json!([{"role": "tenant-admin"}]));
    let shared = new_user("globex-admin", "globex", json!([]));
    let plain = new_user("noa", "globex", json!([]));
    let billing = "PATCH /v1/programs/billing";
    let link = json!({"sso_name": "ada@globex.example"});
    vec![
        ("ada", "PATCH /v1/users/pat", direct, "direct-role", "is not assigned directly"),
        ("ada", "POST /v1/users", administrator, "approver", APPROVAL_REQUIRED),
        ("ada", "POST /v1/users", shared, "shared-login", "names a function"),
        ("ada", PATCH_MIA, json!({"password": INITIAL_PASSWORD}), "credentials", APPROVAL_REQUIRED),
        ("ada", PATCH_MIA, link, "credentials", APPROVAL_REQUIRED),
        ("ada", "PATCH /v1/users/carl", json!({"new_second_factor": true}), "credentials", APPROVAL_REQUIRED),
        ("ada", "PATCH /v1/users/sam", json!({"password": INITIAL_PASSWORD}), "credentials", APPROVAL_REQUIRED),
        ("ada", "POST /v1/programs", bound, "service-account", APPROVAL_REQUIRED),
        ("ada", "POST /v1/programs", unbound, "service-account,unbound-secret", "needs the networks"),
        ("ada", billing, wider, "service-account", APPROVAL_REQUIRED),
        ("ada", billing, json!({"owner": "otto"}), "service-account", APPROVAL_REQUIRED),
        ("ada", ROTATE_SECRET, Null, "secret", APPROVAL_REQUIRED),
        ("carol", ROTATE_SECRET, Null, "platform,secret", "only a tenant's first administrator"),
        ("carol", "POST /v1/users", plain, "platform", "only a tenant's first administrator"),
        ("ada", "PATCH /v1/access/people/otto", json!({"superior": "pat"}), "superior", APPROVAL_REQUIRED),
        ("ada", PUT_POLICY, policy, "policy", APPROVAL_REQUIRED),
        ("ada", PUT_POLICY, automatic, "automatic-group,policy", "cannot be automatic"),
        ("ada", "PATCH /v1/tenants/globex/tables/calls", json!({"swap_with": "payroll"}), "swap", APPROVAL_REQUIRED),
    ]
}

async fn get_proposal(globex: &Globex, id: u64) -> Value {
    globex.send_ok("ivy", &format!("GET /v1/access/proposals/{id}"), Null).await
}

#[tokio::test(start_paused = true)]
async fn access_approval_bypass_is_audited_when_strict_mode_is_off() {
    let globex = Globex::start().await;
    let mut count = globex.audit_events("action=access.bypass").await.len();
    globex.send_ok("ada", "POST /v1/users", new_user("ned", "globex", json!([]))).await;
    globex.send_ok("ada", "PATCH /v1/users/ned", json!({"password": INITIAL_PASSWORD})).await;
    for (login, request, body, kinds, _) in bypasses(&globex).await {
        globex.send_ok(login, request, body).await;
        let entries = globex.audit_events("action=access.bypass").await;
        count += 1;
        assert_eq!(entries.len(), count, "{request}");
        let last = &entries[count - 1];
        let kinds = kinds.split(',').collect::<Vec<_>>();
        assert_eq!((&last["user"], &last["fields"]), (&json!(login), &json!(kinds)), "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn strict_mode_prevents_bypassing_access_approval() {
    let globex = Globex::start_strict().await;
    for (login, request, body, _, refusal) in bypasses(&globex).await {
        assert_refused(&globex.send(login, request, body).await, 403, refusal);
    }
    assert_eq!(
        (globex.read_record("pat", "payroll").await, globex.read_record("otto", "calls").await),
        (None, Some(call_fields()))
    );
    assert_eq!(globex.policy().await["version"], 1);
}

#[tokio::test(start_paused = true)]
async fn actions_that_grant_no_rights_need_no_approval() {
    let globex = Globex::start_strict().await;
    globex.send_ok(&globex.billing_secret, ROTATE_SECRET, Null).await;
    for (request, body) in [
        ("POST /v1/users", new_user("nia", "globex", json!([]))),
        ("PATCH /v1/users/nia", json!({"password": INITIAL_PASSWORD})),
        ("PATCH /v1/access/people/nia", json!({"superior": "sue", "attested": {"identity": {"how": "passport"}}})),
        ("PATCH /v1/programs/billing", json!({"grants": [{"role": "reader", "tables": {"calls": ["name"]}}]})),
        ("PATCH /v1/users/hal", json!({"grants": []})),
        ("PATCH /v1/users/mia", json!({"left": true})),
    ] {
        globex.send_ok("ada", request, body).await;
    }
    assert_eq!(globex.send_ok("ada", "GET /v1/access/proposals", Null).await["proposals"], json!([]));
}

// Invariant (access): An approval works once.
#[tokio::test(start_paused = true)]
async fn approved_proposal_authorises_its_request_only_once() {
    let globex = Globex::start_strict().await;
    let reset = || json!({"password": INITIAL_PASSWORD});
    let id = globex.propose("ada", PATCH_MIA, reset()).await;
    assert_eq!(globex.propose("ada", PATCH_MIA, reset()).await, id, "it still waits");
    let waiting = get_proposal(&globex, id).await;
    assert_eq!(waiting["effects"], json!(["replace the password of mia"]));
    assert_eq!([&waiting["author"], &waiting["stage"]], ["ada", "waiting"]);
    assert_eq!(globex.send_ok("olga", "GET /v1/me", Null).await["proposals_waiting"], 1);

    let approved = expect_ok(&globex.vote("olga", id, true).await);
    assert_eq!([&approved["decided_by"], &approved["stage"]], ["olga", "approved"]);
    globex.send_ok("ada", PATCH_MIA, reset()).await;
    assert_eq!(get_proposal(&globex, id).await["stage"], "done");
    assert_eq!(globex.propose("ada", PATCH_MIA, reset()).await, id + 1);

    let mut steps = Vec::new();
    for action in ["proposal.open", "proposal.approve", "proposal.done"] {
        let first = globex.audit_events(&format!("action={action}")).await.remove(0);
        assert_eq!(first["resource"], format!("proposals/{id}"));
        steps.push(first["user"].clone());
    }
    assert_eq!(steps, ["ada", "olga", "ada"]);
}

// Invariant (access): An approval covers one act of one author.
#[tokio::test(start_paused = true)]
async fn approval_covers_one_action_of_one_author() {
    let globex = Globex::start_strict().await;
    let mut narrow = globex.policy().await;
    let mut wide = globex.policy().await;
    narrow["groups"]["calls"]["days_max"] = json!(30);
    wide["groups"]["calls"]["roles"] = json!([{"role": "agent"}]);
    let reset = globex.propose("ada", PATCH_MIA, json!({"password": INITIAL_PASSWORD})).await;
    let edit = globex.propose("ada", PUT_POLICY, narrow.clone()).await;
    assert_eq!(get_proposal(&globex, edit).await["policy"], narrow);
    for id in [reset, edit] {
        expect_ok(&globex.vote("olga", id, true).await);
    }
    let others = [
        globex.propose("hal", PATCH_MIA, json!({"password": INITIAL_PASSWORD})).await,
        globex.propose("ada", PATCH_MIA, json!({"password": INITIAL_PASSWORD, "new_second_factor": true})).await,
        globex.propose("ada", "PATCH /v1/users/otto", json!({"password": INITIAL_PASSWORD})).await,
        globex.propose("ada", PUT_POLICY, wide).await,
    ];
    assert_eq!((reset, edit, others), (1, 2, [3, 4, 5, 6]));
    assert_eq!(globex.send_ok("ada", PUT_POLICY, narrow).await["groups"]["calls"]["days_max"], 30);
}

#[tokio::test(start_paused = true)]
async fn proposal_needs_approver_of_same_tenant_other_than_author() {
    let globex = Globex::start_strict().await;
    let id = globex.propose("ada", ROTATE_SECRET, Null).await;
    for actor in ["ada", "ivy"] {
        assert_refused(&globex.vote(actor, id, true).await, 403, "other than its author");
    }
    for actor in ["sue", "sam", "alice", "carol"] {
        assert_eq!(globex.vote(actor, id, true).await.status, 404, "{actor}");
    }
    assert_eq!(globex.vote(&globex.directory_secret, id, true).await.status, 403);
    assert_eq!(globex.propose("ada", ROTATE_SECRET, Null).await, id);
}

#[tokio::test(start_paused = true)]
async fn withdrawn_or_refused_proposal_cannot_be_approved() {
    let globex = Globex::start_strict().await;
    for (id, actor) in [(1, "ada"), (2, "carl")] {
        assert_eq!(globex.propose("ada", ROTATE_SECRET, Null).await, id);
        expect_ok(&globex.vote("olga", id, true).await);
        assert_eq!(expect_ok(&globex.vote(actor, id, false).await)["stage"], "refused");
        assert_refused(&globex.vote("hal", id, true).await, 409, "decided already");
    }
    assert_eq!(globex.propose("ada", ROTATE_SECRET, Null).await, 3);
}

#[tokio::test(start_paused = true)]
async fn service_account_owner_change_needs_approval() {
    let globex = Globex::start_strict().await;
    globex.send_ok("ada", "POST /v1/users", new_user("nia", "globex", json!([]))).await;
    // As the owner, Nia could ask for a secret, and Ada would be the second person.
    let id = globex.propose("ada", "PATCH /v1/programs/billing", json!({"owner": "nia"})).await;
    assert_eq!(get_proposal(&globex, id).await["effects"], json!(["make nia the owner of billing"]));
    assert_eq!(globex.service_account("billing").await["owner"], "sam");
}

#[tokio::test(start_paused = true)]
async fn scim_rename_of_group_member_needs_approval_in_strict_mode() {
    let globex = Globex::start_strict().await;
    let replace = |path: &str, value: Value| json!({"Operations": [{"op": "replace", "path": path, "value": value}]});
    let patch = "PATCH /scim/v2/Users/mia";
    let rename = replace("userName", json!("pat@globex.example"));
    assert_refused(&globex.send(&globex.directory_secret, patch, rename.clone()).await, 403, "needs a second person");
    expect_ok(&globex.vote("olga", 1, true).await);
    assert_eq!(globex.send_ok(&globex.directory_secret, patch, rename).await["userName"], "pat@globex.example");
    assert_eq!(globex.send_ok(&globex.directory_secret, patch, replace("active", json!(false))).await["active"], false);
}

// Invariant (sessions): A directory whose owner has left can disable accounts, and do nothing else.
#[tokio::test(start_paused = true)]
async fn scim_client_whose_owner_left_can_only_disable_accounts() {
    let globex = Globex::start_strict().await;
    let scim = async |request: &str, body: Value| globex.send(&globex.directory_secret, request, body).await;
    let replace = |path: &str, value: Value| json!({"Operations": [{"op": "replace", "path": path, "value": value}]});
    let is_disabled = |login: &str| globex.client.node.control().user(login).unwrap().disabled;
    for name in ["kim", "lee", "max"] {
        let user = json!({"userName": name, "externalId": format!("id-{name}"), "displayName": "A Name"});
        expect_ok(&scim("POST /scim/v2/Users", user).await);
    }
    globex.send_ok("hal", "PATCH /v1/users/ada", json!({"left": true})).await;

    // Entra ID searches and patches; Okta reads and puts.
    let search = expect_ok(&scim("GET /scim/v2/Users?filter=externalId+eq+%22id-kim%22", Null).await);
    assert_eq!(search["Resources"][0]["id"], "globex-kim");
    let mut lee = expect_ok(&scim("GET /scim/v2/Users/globex-lee", Null).await);
    assert!(!format!("{search}{lee}").contains("A Name"), "{search} {lee}");
    lee["active"] = json!(false);
    for _ in 0..2 {
        let kim = expect_ok(&scim("PATCH /scim/v2/Users/globex-kim", replace("active", json!("False"))).await);
        assert_eq!(kim["active"], false);
        expect_ok(&scim("PUT /scim/v2/Users/globex-lee", lee.clone()).await);
    }
    for (request, body) in [
        ("POST /scim/v2/Users", json!({"userName": "new"})),
        ("PATCH /scim/v2/Users/globex-kim", replace("active", json!(true))),
        ("PATCH /scim/v2/Users/globex-kim", replace("userName", json!("other"))),
        ("PATCH /scim/v2/Users/mia", replace("emails", json!([{"value": "ada@elsewhere.example"}]))),
        ("DELETE /scim/v2/Users/globex-max", Null),
    ] {
        assert_refused(&scim(request, body).await, 403, "only disable");
    }
    assert_eq!(["globex-kim", "globex-lee", "globex-max", "mia"].map(is_disabled), [true, true, true, false]);
    globex.send_ok("hal", "PATCH /v1/users/sam", json!({"disabled": true})).await;
    for (secret, request) in [(&globex.directory_secret, "GET /v1/me"), (&globex.billing_secret, "GET /scim/v2/Users")]
    {
        assert_eq!(globex.send(secret, request, Null).await.status, 401, "{request}");
    }

    // After a change of owner the old secret is still limited. A new secret can enable the accounts that the old one
    // has disabled.
    globex.send_ok("hal", "PATCH /v1/programs/directory", json!({"owner": "hal"})).await;
    let enable = async |secret: &str| {
        globex.send(secret, "PATCH /scim/v2/Users/globex-lee", replace("active", json!(true))).await
    };
    assert_refused(&enable(&globex.directory_secret).await, 403, "only disable");
    let rotate = "POST /v1/programs/directory/secret";
    let proposal = globex.send("hal", rotate, Null).await.json()["proposal"].as_u64().unwrap();
    expect_ok(&globex.vote("olga", proposal, true).await);
    let new_secret = globex.send_ok("hal", rotate, Null).await["secret"].as_str().unwrap().to_owned();
    assert_eq!(expect_ok(&enable(&new_secret).await)["displayName"], "A Name");
}

#[tokio::test(start_paused = true)]
async fn scim_client_can_disable_accounts_even_if_its_owner_is_unverified() {
    let globex = Globex::start_strict().await;
    globex.send_ok("hal", "PATCH /v1/access/people/ada", json!({"withdrawn": ["identity"]})).await;
    assert_refused(
        &globex.send(&globex.directory_secret, "POST /scim/v2/Users", json!({"userName": "new"})).await,
        403,
        "only",
    );
    let deactivate = json!({"Operations": [{"op": "replace", "value": {"active": false}}]});
    assert_eq!(globex.send_ok(&globex.directory_secret, "PATCH /scim/v2/Users/mia", deactivate).await["active"], false);
}

#[tokio::test(start_paused = true)]
async fn nobody_approves_one_access_request_twice() {
    let globex = Globex::start().await;
    let before_strict = expect_ok(&globex.request_access("pat", "calls").await);
    for act in ["approve", "approve", "grant"] {
        expect_ok(&globex.decide("hal", &before_strict, act).await);
    }
    globex.send_ok("ada", PATCH_STRICT, json!({"enabled": true})).await;
    let grant = expect_ok(&globex.request_access("pat", "payroll").await);
    expect_ok(&globex.decide("hal", &grant, "approve").await);
    for (other, act) in [("carl", "approve"), ("olga", "grant")] {
        assert_refused(&globex.decide("hal", &grant, act).await, 403, "nobody gives two approvals");
        expect_ok(&globex.decide(other, &grant, act).await);
    }
    assert_eq!(globex.read_record("pat", "payroll").await, Some(payroll_fields()));
}

#[tokio::test(start_paused = true)]
async fn platform_admin_can_approve_proposal_if_tenant_has_no_other_approver() {
    let globex = Globex::start_strict().await;
    for login in ["hal", "olga", "carl"] {
        globex.send_ok("ada", &format!("PATCH /v1/users/{login}"), json!({"disabled": true})).await;
    }
    let view = globex.send_ok("ada", "GET /v1/tenants/globex/strict", Null).await;
    assert_eq!((&view["set_up"], &view["approvers"]), (&json!(true), &json!(["ada"])));
    globex.propose("ada", "PATCH /v1/users/hal", json!({"disabled": false})).await;
    let administrator = new_user("nia", "globex", json!([{"role": "tenant-admin"}]));
    let id = globex.propose("ada", "POST /v1/users", administrator.clone()).await;
    expect_ok(&globex.vote("carol", id, true).await);
    globex.send_ok("ada", "POST /v1/users", administrator).await;
}

#[tokio::test(start_paused = true)]
async fn platform_admin_may_create_only_first_admin_of_strict_mode_tenant() {
    let globex = Globex::start().await;
    globex.send_ok("carol", "POST /v1/tenants", json!({"name": "initech"})).await;
    globex.send_ok("carol", "PATCH /v1/tenants/initech/strict", json!({"enabled": true})).await;
    let administrator = |login: &str| new_user(login, "initech", json!([{"role": "tenant-admin"}]));
    let refusal = "only a tenant's first administrator";
    assert_refused(&globex.send("carol", "POST /v1/users", new_user("ned", "initech", json!([]))).await, 403, refusal);
    globex.send_ok("carol", "POST /v1/users", administrator("nia")).await;
    // Nobody has used the first password yet, so a new one gives the platform nothing.
    globex.send_ok("carol", "PATCH /v1/users/nia", json!({"password": INITIAL_PASSWORD})).await;
    for (request, body) in [
        ("POST /v1/users", administrator("noa")),
        ("PATCH /v1/users/nia", json!({"disabled": true})),
        ("POST /v1/programs", json!({"name": "export", "tenant": "initech", "grants": [{"role": "auditor"}]})),
    ] {
        assert_refused(&globex.send("carol", request, body).await, 403, refusal);
    }
}

#[tokio::test(start_paused = true)]
async fn platform_manages_strict_tenant_accounts_only_when_delegated() {
    let globex = Globex::start_strict().await;
    let delegate = |hours: u32| json!({"delegate_accounts_hours": hours});
    assert_refused(&globex.send("carol", PATCH_STRICT, delegate(2)).await, 403, "only the tenant itself");
    let view = globex.send_with_approval("ada", PATCH_STRICT, delegate(2)).await;
    let remaining_ms = view["accounts_delegated_until_ms"].as_u64().unwrap() - globex.client.node.world.clock.wall_ms();
    assert_eq!((remaining_ms.div_ceil(3_600_000), &view["values_delegated_until_ms"]), (2, &Null));

    globex.send_ok("carol", "POST /v1/users", new_user("nia", "globex", json!([]))).await;
    globex.send_ok("carol", "PATCH /v1/users/pat", json!({"disabled": true})).await;
    globex.propose("carol", PATCH_MIA, json!({"password": INITIAL_PASSWORD})).await;
    // Without its approvers, the tenant would depend on the platform's administrators for approvals.
    globex.propose("carol", "PATCH /v1/users/olga", json!({"disabled": true})).await;
    globex.propose("carol", "PATCH /v1/users/hal", json!({"grants": []})).await;

    assert_eq!(globex.send_ok("ada", PATCH_STRICT, delegate(0)).await["accounts_delegated_until_ms"], Null);
    let after_delegation = globex.send("carol", "POST /v1/users", new_user("noa", "globex", json!([]))).await;
    assert_refused(&after_delegation, 403, "only a tenant's first administrator");
}

#[tokio::test(start_paused = true)]
async fn disabling_strict_mode_needs_two_tenant_members() {
    let globex = Globex::start_strict().await;
    let off = || json!({"enabled": false});
    assert_refused(&globex.send("carol", PATCH_STRICT, off()).await, 403, "only the tenant itself");
    assert_eq!(globex.send_with_approval("ada", PATCH_STRICT, off()).await["strict"], false);
    assert_eq!(globex.audit_events("action=strict.disable").await[0]["user"], "ada");
    globex.send_ok("ada", ROTATE_SECRET, Null).await;
}

#[tokio::test(start_paused = true)]
async fn strict_mode_requires_second_factor_to_read_records() {
    let globex = Globex::start().await;
    let login = json!({"login": "otto", "password": PASSWORD});
    let session = expect_ok(&globex.client.anonymous().post("/v1/sessions", login).await);
    let token = session["token"].as_str().unwrap();
    assert_eq!(globex.read_record(token, "calls").await, Some(call_fields()));
    globex.send_ok("ada", PATCH_STRICT, json!({"enabled": true})).await;
    assert_refused(
        &globex.send(token, "GET /v1/tenants/globex/tables/calls/records/k", Null).await,
        401,
        "mfa-required",
    );
    assert_eq!(globex.send_ok(token, "GET /v1/me", Null).await["needs_second_factor"], true);
    assert_eq!(globex.read_record("otto", "calls").await, Some(call_fields()), "this session has a second factor");
    assert_eq!(globex.read_record(&globex.billing_secret, "calls").await, Some(call_fields()));
}

#[tokio::test(start_paused = true)]
async fn tenants_cannot_opt_out_of_cluster_wide_strict_mode() {
    let globex = Globex::start().await;
    globex.send_ok("carol", "PATCH /v1/tenants/platform/strict", json!({"enabled": true})).await;
    let create = globex.send("carol", "POST /v1/tenants", json!({"name": "initech"})).await;
    assert_refused(&create, 403, "must-change-password");
    globex.propose("ada", ROTATE_SECRET, Null).await;
    assert_refused(&globex.send("ada", PATCH_STRICT, json!({"enabled": false})).await, 409, "on for the whole cluster");
}

#[tokio::test(start_paused = true)]
async fn strict_mode_preview_lists_roles_that_will_be_suspended() {
    let globex = Globex::start().await;
    globex.send_ok("ada", "PATCH /v1/users/pat", json!({"grants": [{"role": "reader"}]})).await;
    globex.send_ok("ada", "PATCH /v1/programs/billing", json!({"networks": []})).await;
    globex.edit_policy(|policy| policy["groups"]["payroll"]["automatic"] = json!(true)).await;
    assert_eq!(expect_ok(&globex.request_access("otto", "payroll").await)["stage"], "active");
    let readers = ["pat", "otto", globex.billing_secret.as_str()];
    for login in readers {
        assert_eq!(globex.read_record(login, "payroll").await, Some(payroll_fields()));
    }
    let view = globex.send_ok("ada", "GET /v1/tenants/globex/strict", Null).await;
    let refusals = view["refusals"].as_array().unwrap().iter();
    let role_refusals = refusals.filter(|refusal| !refusal["reason"].as_str().unwrap().contains("second factor"));
    let subjects: Vec<_> = role_refusals.map(|refusal| &refusal["subject"]).collect();
    assert_eq!(subjects, ["otto", "pat", "billing", "group payroll"]);

    globex.send_ok("ada", PATCH_STRICT, json!({"enabled": true})).await;
    for login in readers {
        assert_eq!(globex.read_record(login, "payroll").await, None);
    }
    assert_eq!(globex.read_record("mia", "payroll").await, Some(payroll_fields()));
    assert_eq!(expect_ok(&globex.request_access("sam", "payroll").await)["stage"], "submitted");
}

#[tokio::test(start_paused = true)]
async fn strict_mode_disables_service_account_secret_when_owner_leaves() {
    let globex = Globex::start_strict().await;
    globex.send_ok("ada", "PATCH /v1/users/sam", json!({"left": true})).await;
    assert_eq!(globex.send(&globex.billing_secret, "GET /v1/me", Null).await.status, 401);
    globex.send_ok("ada", "PATCH /v1/programs/billing", json!({"owner": "ada"})).await;
    assert_eq!(globex.send(&globex.billing_secret, "GET /v1/me", Null).await.status, 401);
    let renewed = globex.send_with_approval("ada", ROTATE_SECRET, Null).await;
    assert_eq!(globex.read_record(renewed["secret"].as_str().unwrap(), "payroll").await, Some(payroll_fields()));
    assert_eq!(globex.send(&globex.billing_secret, "GET /v1/me", Null).await.status, 401);
}

#[tokio::test(start_paused = true)]
async fn reenabling_owner_does_not_restore_service_account_secret() {
    let globex = Globex::start_strict().await;
    for disabled in [true, false] {
        globex.send_ok("ada", "PATCH /v1/users/sam", json!({"disabled": disabled})).await;
        assert_refused(
            &globex.send(&globex.billing_secret, "GET /v1/me", Null).await,
            401,
            "needs a new owner or secret",
        );
    }
    assert_eq!(globex.service_account("billing").await["needs_new_secret"], true);
}
