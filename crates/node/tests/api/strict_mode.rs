//! Tests of strict mode and of proposals, one rule at a time. `second_person` searches their combinations.

use crate::fixture::PASSWORD;
use crate::globex::{GIVEN, Globex, STRICT, accepted, assert_refused, call, new_program, new_user, salary};
use serde_json::Value::Null;
use serde_json::{Value, json};

const RESET: &str = "PATCH /v1/users/mia";
const ROTATE: &str = "POST /v1/programs/billing/secret";
const POLICY: &str = "PUT /v1/access/concept";
/// A part of the refusal of a request that has opened a proposal.
const PROPOSED: &str = "approval-required";

/// An action of a single person: the login, the request, its body, its kinds in the audit log, and a part of strict
/// mode's refusal.
type Shortcut = (&'static str, &'static str, Value, &'static str, &'static str);

/// Returns the actions that strict mode limits, in an order in which all succeed without it.
async fn shortcuts(globex: &Globex) -> Vec<Shortcut> {
    let policy = globex.policy().await;
    let mut automatic = policy.clone();
    automatic["version"] = json!(2);
    automatic["groups"]["calls"]["automatic"] = json!(true);
    let reader = json!([{"role": "reader", "tables": {"payroll": null}}]);
    let direct = json!({"grants": reader});
    let wider = json!({"networks": ["192.0.0.0/16"]});
    let bound = new_program("export", reader.clone());
    let mut unbound = new_program("report", reader);
    unbound["networks"] = json!(["0.0.0.0/0"]);
    let administrator = new_user("nia", "globex", json!([{"role": "tenant-admin"}]));
    let shared = new_user("globex-admin", "globex", json!([]));
    let plain = new_user("noa", "globex", json!([]));
    let billing = "PATCH /v1/programs/billing";
    let link = json!({"sso_name": "ada@globex.example"});
    vec![
        ("ada", "PATCH /v1/users/pat", direct, "direct-role", "is not assigned directly"),
        ("ada", "POST /v1/users", administrator, "approver", PROPOSED),
        ("ada", "POST /v1/users", shared, "shared-login", "names a function"),
        ("ada", RESET, json!({"password": GIVEN}), "credentials", PROPOSED),
        ("ada", RESET, link, "credentials", PROPOSED),
        ("ada", "PATCH /v1/users/carl", json!({"new_second_factor": true}), "credentials", PROPOSED),
        ("ada", "PATCH /v1/users/sam", json!({"password": GIVEN}), "credentials", PROPOSED),
        ("ada", "POST /v1/programs", bound, "service-account", PROPOSED),
        ("ada", "POST /v1/programs", unbound, "service-account,unbound-secret", "needs the networks"),
        ("ada", billing, wider, "service-account", PROPOSED),
        ("ada", billing, json!({"owner": "otto"}), "service-account", PROPOSED),
        ("ada", ROTATE, Null, "secret", PROPOSED),
        ("carol", ROTATE, Null, "platform,secret", "only a tenant's first administrator"),
        ("carol", "POST /v1/users", plain, "platform", "only a tenant's first administrator"),
        ("ada", "PATCH /v1/access/people/otto", json!({"superior": "pat"}), "superior", PROPOSED),
        ("ada", POLICY, policy, "policy", PROPOSED),
        ("ada", POLICY, automatic, "automatic-group,policy", "cannot be automatic"),
        ("ada", "PATCH /v1/tenants/globex/tables/calls", json!({"swap_with": "payroll"}), "swap", PROPOSED),
    ]
}

async fn proposal(globex: &Globex, id: u64) -> Value {
    globex.ok("ivy", &format!("GET /v1/access/proposals/{id}"), Null).await
}

#[tokio::test(start_paused = true)]
async fn without_strict_mode_each_shortcut_works_and_is_logged_with_its_kinds() {
    let globex = Globex::start().await;
    let mut count = globex.entries("action=access.bypass").await.len();
    globex.ok("ada", "POST /v1/users", new_user("ned", "globex", json!([]))).await;
    globex.ok("ada", "PATCH /v1/users/ned", json!({"password": GIVEN})).await;
    for (login, request, body, kinds, _) in shortcuts(&globex).await {
        globex.ok(login, request, body).await;
        let entries = globex.entries("action=access.bypass").await;
        count += 1;
        assert_eq!(entries.len(), count, "{request}");
        let last = &entries[count - 1];
        let kinds = kinds.split(',').collect::<Vec<_>>();
        assert_eq!((&last["user"], &last["fields"]), (&json!(login), &json!(kinds)), "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn in_strict_mode_each_shortcut_is_refused_or_waits_for_a_second_person() {
    let globex = Globex::strict().await;
    for (login, request, body, _, refusal) in shortcuts(&globex).await {
        assert_refused(&globex.send(login, request, body).await, 403, refusal);
    }
    assert_eq!((globex.read("pat", "payroll").await, globex.read("otto", "calls").await), (None, Some(call())));
    assert_eq!(globex.policy().await["version"], 1);
}

#[tokio::test(start_paused = true)]
async fn acts_that_give_no_rights_need_no_second_person() {
    let globex = Globex::strict().await;
    globex.ok(&globex.billing, ROTATE, Null).await;
    for (request, body) in [
        ("POST /v1/users", new_user("nia", "globex", json!([]))),
        ("PATCH /v1/users/nia", json!({"password": GIVEN})),
        ("PATCH /v1/access/people/nia", json!({"superior": "sue", "attested": {"identity": {"how": "passport"}}})),
        ("PATCH /v1/programs/billing", json!({"grants": [{"role": "reader", "tables": {"calls": ["name"]}}]})),
        ("PATCH /v1/users/hal", json!({"grants": []})),
        ("PATCH /v1/users/mia", json!({"left": true})),
    ] {
        globex.ok("ada", request, body).await;
    }
    assert_eq!(globex.ok("ada", "GET /v1/access/proposals", Null).await["proposals"], json!([]));
}

// Invariant (access): An approval works once.
#[tokio::test(start_paused = true)]
async fn an_approved_request_succeeds_once() {
    let globex = Globex::strict().await;
    let reset = || json!({"password": GIVEN});
    let id = globex.propose("ada", RESET, reset()).await;
    assert_eq!(globex.propose("ada", RESET, reset()).await, id, "it still waits");
    let waiting = proposal(&globex, id).await;
    assert_eq!(waiting["effects"], json!(["replace the password of mia"]));
    assert_eq!([&waiting["author"], &waiting["stage"]], ["ada", "waiting"]);
    assert_eq!(globex.ok("olga", "GET /v1/me", Null).await["proposals_waiting"], 1);

    let approved = accepted(&globex.vote("olga", id, true).await);
    assert_eq!([&approved["decided_by"], &approved["stage"]], ["olga", "approved"]);
    globex.ok("ada", RESET, reset()).await;
    assert_eq!(proposal(&globex, id).await["stage"], "done");
    assert_eq!(globex.propose("ada", RESET, reset()).await, id + 1);

    let mut steps = Vec::new();
    for action in ["proposal.open", "proposal.approve", "proposal.done"] {
        let first = globex.entries(&format!("action={action}")).await.remove(0);
        assert_eq!(first["resource"], format!("proposals/{id}"));
        steps.push(first["user"].clone());
    }
    assert_eq!(steps, ["ada", "olga", "ada"]);
}

// Invariant (access): An approval covers one act of one author.
#[tokio::test(start_paused = true)]
async fn an_approval_covers_one_act_of_one_author() {
    let globex = Globex::strict().await;
    let mut narrow = globex.policy().await;
    let mut wide = globex.policy().await;
    narrow["groups"]["calls"]["days_max"] = json!(30);
    wide["groups"]["calls"]["roles"] = json!([{"role": "agent"}]);
    let reset = globex.propose("ada", RESET, json!({"password": GIVEN})).await;
    let edit = globex.propose("ada", POLICY, narrow.clone()).await;
    assert_eq!(proposal(&globex, edit).await["policy"], narrow);
    for id in [reset, edit] {
        accepted(&globex.vote("olga", id, true).await);
    }
    let others = [
        globex.propose("hal", RESET, json!({"password": GIVEN})).await,
        globex.propose("ada", RESET, json!({"password": GIVEN, "new_second_factor": true})).await,
        globex.propose("ada", "PATCH /v1/users/otto", json!({"password": GIVEN})).await,
        globex.propose("ada", POLICY, wide).await,
    ];
    assert_eq!((reset, edit, others), (1, 2, [3, 4, 5, 6]));
    assert_eq!(globex.ok("ada", POLICY, narrow).await["groups"]["calls"]["days_max"], 30);
}

#[tokio::test(start_paused = true)]
async fn only_another_approver_of_the_tenant_approves() {
    let globex = Globex::strict().await;
    let id = globex.propose("ada", ROTATE, Null).await;
    for by in ["ada", "ivy"] {
        assert_refused(&globex.vote(by, id, true).await, 403, "other than its author");
    }
    for by in ["sue", "sam", "alice", "carol"] {
        assert_eq!(globex.vote(by, id, true).await.status, 404, "{by}");
    }
    assert_eq!(globex.vote(&globex.directory, id, true).await.status, 403);
    assert_eq!(globex.propose("ada", ROTATE, Null).await, id);
}

#[tokio::test(start_paused = true)]
async fn a_proposal_that_is_withdrawn_or_refused_is_over() {
    let globex = Globex::strict().await;
    for (id, by) in [(1, "ada"), (2, "carl")] {
        assert_eq!(globex.propose("ada", ROTATE, Null).await, id);
        accepted(&globex.vote("olga", id, true).await);
        assert_eq!(accepted(&globex.vote(by, id, false).await)["stage"], "refused");
        assert_refused(&globex.vote("hal", id, true).await, 409, "decided already");
    }
    assert_eq!(globex.propose("ada", ROTATE, Null).await, 3);
}

#[tokio::test(start_paused = true)]
async fn an_administrator_cannot_approve_a_secret_for_an_account_that_they_created() {
    let globex = Globex::strict().await;
    globex.ok("ada", "POST /v1/users", new_user("nia", "globex", json!([]))).await;
    // As the owner, Nia could ask for a secret, and Ada would be the second person.
    let id = globex.propose("ada", "PATCH /v1/programs/billing", json!({"owner": "nia"})).await;
    assert_eq!(proposal(&globex, id).await["effects"], json!(["make nia the owner of billing"]));
    assert_eq!(globex.program("billing").await["owner"], "sam");
}

#[tokio::test(start_paused = true)]
async fn a_directory_cannot_move_a_member_to_another_identity_alone() {
    let globex = Globex::strict().await;
    let replace = |path: &str, value: Value| json!({"Operations": [{"op": "replace", "path": path, "value": value}]});
    let patch = "PATCH /scim/v2/Users/mia";
    let rename = replace("userName", json!("pat@globex.example"));
    assert_refused(&globex.send(&globex.directory, patch, rename.clone()).await, 403, "needs a second person");
    accepted(&globex.vote("olga", 1, true).await);
    assert_eq!(globex.ok(&globex.directory, patch, rename).await["userName"], "pat@globex.example");
    assert_eq!(globex.ok(&globex.directory, patch, replace("active", json!(false))).await["active"], false);
}

// Invariant (sessions): A directory whose owner has left can disable accounts, and do nothing else.
#[tokio::test(start_paused = true)]
async fn a_directory_whose_owner_has_left_only_disables() {
    let globex = Globex::strict().await;
    let scim = async |request: &str, body: Value| globex.send(&globex.directory, request, body).await;
    let replace = |path: &str, value: Value| json!({"Operations": [{"op": "replace", "path": path, "value": value}]});
    let is_disabled = |login: &str| globex.client.node.control().user(login).unwrap().disabled;
    for name in ["kim", "lee", "max"] {
        let user = json!({"userName": name, "externalId": format!("id-{name}"), "displayName": "A Name"});
        accepted(&scim("POST /scim/v2/Users", user).await);
    }
    globex.ok("hal", "PATCH /v1/users/ada", json!({"left": true})).await;

    // Entra ID searches and patches; Okta reads and puts.
    let found = accepted(&scim("GET /scim/v2/Users?filter=externalId+eq+%22id-kim%22", Null).await);
    assert_eq!(found["Resources"][0]["id"], "globex-kim");
    let mut lee = accepted(&scim("GET /scim/v2/Users/globex-lee", Null).await);
    assert!(!format!("{found}{lee}").contains("A Name"), "{found} {lee}");
    lee["active"] = json!(false);
    for _ in 0..2 {
        let kim = accepted(&scim("PATCH /scim/v2/Users/globex-kim", replace("active", json!("False"))).await);
        assert_eq!(kim["active"], false);
        accepted(&scim("PUT /scim/v2/Users/globex-lee", lee.clone()).await);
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
    globex.ok("hal", "PATCH /v1/users/sam", json!({"disabled": true})).await;
    for (secret, request) in [(&globex.directory, "GET /v1/me"), (&globex.billing, "GET /scim/v2/Users")] {
        assert_eq!(globex.send(secret, request, Null).await.status, 401, "{request}");
    }

    // A new owner alone leaves the old secret limited. The new secret undoes what that has done.
    globex.ok("hal", "PATCH /v1/programs/directory", json!({"owner": "hal"})).await;
    let enable = async |secret: &str| {
        globex.send(secret, "PATCH /scim/v2/Users/globex-lee", replace("active", json!(true))).await
    };
    assert_refused(&enable(&globex.directory).await, 403, "only disable");
    let rotate = "POST /v1/programs/directory/secret";
    let proposal = globex.send("hal", rotate, Null).await.json()["proposal"].as_u64().unwrap();
    accepted(&globex.vote("olga", proposal, true).await);
    let next = globex.ok("hal", rotate, Null).await["secret"].as_str().unwrap().to_owned();
    assert_eq!(accepted(&enable(&next).await)["displayName"], "A Name");
}

#[tokio::test(start_paused = true)]
async fn a_directory_whose_owner_lacks_an_attestation_still_disables() {
    let globex = Globex::strict().await;
    globex.ok("hal", "PATCH /v1/access/people/ada", json!({"withdrawn": ["identity"]})).await;
    assert_refused(
        &globex.send(&globex.directory, "POST /scim/v2/Users", json!({"userName": "new"})).await,
        403,
        "only",
    );
    let leave = json!({"Operations": [{"op": "replace", "value": {"active": false}}]});
    assert_eq!(globex.ok(&globex.directory, "PATCH /scim/v2/Users/mia", leave).await["active"], false);
}

#[tokio::test(start_paused = true)]
async fn in_strict_mode_nobody_gives_two_approvals_of_a_request() {
    let globex = Globex::start().await;
    let lax = accepted(&globex.request("pat", "calls").await);
    for act in ["approve", "approve", "grant"] {
        accepted(&globex.decide("hal", &lax, act).await);
    }
    globex.ok("ada", STRICT, json!({"enabled": true})).await;
    let access = accepted(&globex.request("pat", "payroll").await);
    accepted(&globex.decide("hal", &access, "approve").await);
    for (other, act) in [("carl", "approve"), ("olga", "grant")] {
        assert_refused(&globex.decide("hal", &access, act).await, 403, "nobody gives two approvals");
        accepted(&globex.decide(other, &access, act).await);
    }
    assert_eq!(globex.read("pat", "payroll").await, Some(salary()));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_stays_set_up_without_its_approvers_and_the_platform_stands_in() {
    let globex = Globex::strict().await;
    for login in ["hal", "olga", "carl"] {
        globex.ok("ada", &format!("PATCH /v1/users/{login}"), json!({"disabled": true})).await;
    }
    let view = globex.ok("ada", "GET /v1/tenants/globex/strict", Null).await;
    assert_eq!((&view["set_up"], &view["approvers"]), (&json!(true), &json!(["ada"])));
    globex.propose("ada", "PATCH /v1/users/hal", json!({"disabled": false})).await;
    let administrator = new_user("nia", "globex", json!([{"role": "tenant-admin"}]));
    let id = globex.propose("ada", "POST /v1/users", administrator.clone()).await;
    accepted(&globex.vote("carol", id, true).await);
    globex.ok("ada", "POST /v1/users", administrator).await;
}

#[tokio::test(start_paused = true)]
async fn the_platform_creates_a_strict_tenant_s_first_administrator_and_nothing_else() {
    let globex = Globex::start().await;
    globex.ok("carol", "POST /v1/tenants", json!({"name": "initech"})).await;
    globex.ok("carol", "PATCH /v1/tenants/initech/strict", json!({"enabled": true})).await;
    let administrator = |login: &str| new_user(login, "initech", json!([{"role": "tenant-admin"}]));
    let refusal = "only a tenant's first administrator";
    assert_refused(&globex.send("carol", "POST /v1/users", new_user("ned", "initech", json!([]))).await, 403, refusal);
    globex.ok("carol", "POST /v1/users", administrator("nia")).await;
    // Nobody has used the first password yet, so a new one gives the platform nothing.
    globex.ok("carol", "PATCH /v1/users/nia", json!({"password": GIVEN})).await;
    for (request, body) in [
        ("POST /v1/users", administrator("noa")),
        ("PATCH /v1/users/nia", json!({"disabled": true})),
        ("POST /v1/programs", json!({"name": "export", "tenant": "initech", "grants": [{"role": "auditor"}]})),
    ] {
        assert_refused(&globex.send("carol", request, body).await, 403, refusal);
    }
}

#[tokio::test(start_paused = true)]
async fn a_delegation_lets_the_platform_manage_accounts_under_the_tenant_s_rules() {
    let globex = Globex::strict().await;
    let delegate = |hours: u32| json!({"delegate_accounts_hours": hours});
    assert_refused(&globex.send("carol", STRICT, delegate(2)).await, 403, "only the tenant itself");
    let view = globex.with_approval("ada", STRICT, delegate(2)).await;
    let left_ms = view["accounts_delegated_until_ms"].as_u64().unwrap() - globex.client.node.world.clock.wall_ms();
    assert_eq!((left_ms.div_ceil(3_600_000), &view["values_delegated_until_ms"]), (2, &Null));

    globex.ok("carol", "POST /v1/users", new_user("nia", "globex", json!([]))).await;
    globex.ok("carol", "PATCH /v1/users/pat", json!({"disabled": true})).await;
    globex.propose("carol", RESET, json!({"password": GIVEN})).await;
    // Without its approvers, the tenant would depend on the platform's administrators for approvals.
    globex.propose("carol", "PATCH /v1/users/olga", json!({"disabled": true})).await;
    globex.propose("carol", "PATCH /v1/users/hal", json!({"grants": []})).await;

    assert_eq!(globex.ok("ada", STRICT, delegate(0)).await["accounts_delegated_until_ms"], Null);
    let late = globex.send("carol", "POST /v1/users", new_user("noa", "globex", json!([]))).await;
    assert_refused(&late, 403, "only a tenant's first administrator");
}

#[tokio::test(start_paused = true)]
async fn only_two_people_of_a_tenant_turn_its_strict_mode_off() {
    let globex = Globex::strict().await;
    let off = || json!({"enabled": false});
    assert_refused(&globex.send("carol", STRICT, off()).await, 403, "only the tenant itself");
    assert_eq!(globex.with_approval("ada", STRICT, off()).await["strict"], false);
    assert_eq!(globex.entries("action=strict.disable").await[0]["user"], "ada");
    globex.ok("ada", ROTATE, Null).await;
}

#[tokio::test(start_paused = true)]
async fn in_strict_mode_a_password_alone_opens_no_record() {
    let globex = Globex::start().await;
    let login = json!({"login": "otto", "password": PASSWORD});
    let session = accepted(&globex.client.anonymous().post("/v1/sessions", login).await);
    let token = session["token"].as_str().unwrap();
    assert_eq!(globex.read(token, "calls").await, Some(call()));
    globex.ok("ada", STRICT, json!({"enabled": true})).await;
    assert_refused(
        &globex.send(token, "GET /v1/tenants/globex/tables/calls/records/k", Null).await,
        401,
        "mfa-required",
    );
    assert_eq!(globex.ok(token, "GET /v1/me", Null).await["needs_second_factor"], true);
    assert_eq!(globex.read("otto", "calls").await, Some(call()), "this session has a second factor");
    assert_eq!(globex.read(&globex.billing, "calls").await, Some(call()));
}

#[tokio::test(start_paused = true)]
async fn a_strict_cluster_binds_every_tenant_and_its_first_account() {
    let globex = Globex::start().await;
    globex.ok("carol", "PATCH /v1/tenants/platform/strict", json!({"enabled": true})).await;
    let create = globex.send("carol", "POST /v1/tenants", json!({"name": "initech"})).await;
    assert_refused(&create, 403, "must-change-password");
    globex.propose("ada", ROTATE, Null).await;
    assert_refused(&globex.send("ada", STRICT, json!({"enabled": false})).await, 409, "on for the whole cluster");
}

#[tokio::test(start_paused = true)]
async fn strict_mode_withholds_the_roles_that_it_has_listed_before() {
    let globex = Globex::start().await;
    globex.ok("ada", "PATCH /v1/users/pat", json!({"grants": [{"role": "reader"}]})).await;
    globex.ok("ada", "PATCH /v1/programs/billing", json!({"networks": []})).await;
    globex.edit_policy(|policy| policy["groups"]["payroll"]["automatic"] = json!(true)).await;
    assert_eq!(accepted(&globex.request("otto", "payroll").await)["stage"], "active");
    let readers = ["pat", "otto", globex.billing.as_str()];
    for who in readers {
        assert_eq!(globex.read(who, "payroll").await, Some(salary()));
    }
    let view = globex.ok("ada", "GET /v1/tenants/globex/strict", Null).await;
    let refusals = view["refusals"].as_array().unwrap().iter();
    let lasting = refusals.filter(|refusal| !refusal["reason"].as_str().unwrap().contains("second factor"));
    let subjects: Vec<_> = lasting.map(|refusal| &refusal["subject"]).collect();
    assert_eq!(subjects, ["otto", "pat", "billing", "group payroll"]);

    globex.ok("ada", STRICT, json!({"enabled": true})).await;
    for who in readers {
        assert_eq!(globex.read(who, "payroll").await, None);
    }
    assert_eq!(globex.read("mia", "payroll").await, Some(salary()));
    assert_eq!(accepted(&globex.request("sam", "payroll").await)["stage"], "submitted");
}

#[tokio::test(start_paused = true)]
async fn in_strict_mode_a_secret_ends_when_its_owner_leaves() {
    let globex = Globex::strict().await;
    globex.ok("ada", "PATCH /v1/users/sam", json!({"left": true})).await;
    assert_eq!(globex.send(&globex.billing, "GET /v1/me", Null).await.status, 401);
    globex.ok("ada", "PATCH /v1/programs/billing", json!({"owner": "ada"})).await;
    assert_eq!(globex.send(&globex.billing, "GET /v1/me", Null).await.status, 401);
    let renewed = globex.with_approval("ada", ROTATE, Null).await;
    assert_eq!(globex.read(renewed["secret"].as_str().unwrap(), "payroll").await, Some(salary()));
    assert_eq!(globex.send(&globex.billing, "GET /v1/me", Null).await.status, 401);
}

#[tokio::test(start_paused = true)]
async fn enabling_the_owner_again_revives_no_secret() {
    let globex = Globex::strict().await;
    for disabled in [true, false] {
        globex.ok("ada", "PATCH /v1/users/sam", json!({"disabled": disabled})).await;
        assert_refused(&globex.send(&globex.billing, "GET /v1/me", Null).await, 401, "needs a new owner or secret");
    }
    assert_eq!(globex.program("billing").await["needs_new_secret"], true);
}
