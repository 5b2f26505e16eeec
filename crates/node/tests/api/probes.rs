//! Tests for the probes: they pass on a correct node, fail without their guard, and affect no other tenant.

use crate::fixture::{Client, wait_until};
use crate::globex::{INITIAL_PASSWORD, assert_refused, expect_ok};
use controls::probes::{Prober, all_probes, find_probe};
use controls::types::{CheckState, ProbeResult, ProbeRun};
use identity::strict::StrictChange;
use identity::{Grant, Role};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::register::{RegisterChange, kind, safeguard};
use model::{PlantedDefect, TenantId};
use serde_json::{Value, json};
use siem::rules::snapshot::RuleSnapshot;
use std::sync::Arc;
use transport::MemoryNetwork;

const SETUP: &str = "/v1/controls/setup";
const PROBES: &str = "/v1/controls/probes";

async fn set_up(client: &Client) -> Value {
    expect_ok(&client.as_user("carol").send("POST", SETUP, &[], "").await)
}

async fn start(defect: PlantedDefect) -> Client {
    let [client] = Client::start_with_defect(&MemoryNetwork::new(7), ["eu"], defect).await;
    set_up(&client).await;
    client
}

async fn run_probes(client: &Client, names: &[&str]) -> Vec<ProbeResult> {
    let carol = client.as_user("carol");
    let mut names = json!(names);
    let mut results = Vec::new();
    loop {
        let response = carol.post(PROBES, json!({"names": names})).await;
        let run: ProbeRun = serde_json::from_value(expect_ok(&response)).unwrap();
        results.extend(run.results);
        if run.remaining.is_empty() {
            return results;
        }
        names = json!(run.remaining);
    }
}

async fn assert_pass(client: &Client, names: &[&str]) {
    let results = run_probes(client, names).await;
    let failures = results.iter().filter(|result| result.state != CheckState::Passed);
    let failures: Vec<_> =
        failures.map(|result| format!("{} is {:?}: {}", result.name, result.state, result.detail)).collect();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    assert_eq!(results.len(), if names.is_empty() { all_probes().len() } else { names.len() });
}

fn probe_tenant(client: &Client) -> TenantId {
    client.node.control().probe_tenant.unwrap()
}

/// Returns the numbers of the things that probes must not pile up.
fn object_counts(client: &Client) -> [usize; 4] {
    let control = client.node.control();
    let entries = control.register(probe_tenant(client)).count();
    [control.users.len(), control.access.grants.len(), control.proposals.len(), entries]
}

fn stored_result(client: &Client, probe: &str) -> Option<bool> {
    let observations = client.node.observations().unwrap();
    let local = observations.iter().filter(|observation| observation.subject == client.node.region.name);
    local
        .filter(|observation| observation.name.strip_prefix("probe.") == Some(probe))
        .map(|observation| observation.is_passed)
        .next()
}

#[tokio::test(start_paused = true)]
async fn compliance_probes_are_repeatable_and_raise_no_alerts() {
    let (rules, errors) = detection::rules::load_dir("../../cluster/rules".as_ref());
    assert!(errors.is_empty(), "{errors:?}");
    let [client] =
        Client::start_with_rules(&MemoryNetwork::new(7), ["eu"], PlantedDefect::NONE, RuleSnapshot::new(rules)).await;
    assert_eq!(set_up(&client).await, json!({"tenant": "holdfast-probes", "created": true}));
    assert_pass(&client, &[]).await;
    let before = object_counts(&client);
    assert_pass(&client, &[]).await;
    assert_eq!(object_counts(&client), before);
    assert!(all_probes().iter().all(|probe| stored_result(&client, &probe.name) == Some(true)));

    for _ in 0..5 {
        let login = json!({"login": "probe-candidate", "password": INITIAL_PASSWORD});
        assert_eq!(client.anonymous().post("/v1/sessions", login).await.status, 401);
    }
    let carol = client.as_user("carol");
    let alerts = wait_until(async || {
        let list = carol.get("/v1/alerts?limit=500").await.json();
        list.to_string().contains("api_brute_force").then(|| list["alerts"].as_array().unwrap().clone())
    })
    .await;
    for alert in alerts.iter().map(Value::to_string).filter(|alert| !alert.contains("api_brute_force")) {
        assert!(!["100::", "holdfast-probes"].iter().any(|mark| alert.contains(mark)), "{alert}");
    }
}

#[tokio::test(start_paused = true)]
async fn probe_setup_leaves_customer_account_with_same_login_untouched() {
    let [eu, us] = Client::start_regions(&MemoryNetwork::new(7), ["eu", "us"]).await;
    let customer = eu.add_user("probe-agent", "acme", Grant::unrestricted(Role::Reader)).await;
    let (first, second) = tokio::join!(set_up(&eu), set_up(&us));
    assert_ne!(first["created"], second["created"]);
    for region in [&eu, &us] {
        wait_until(async || stored_result(region, "uninstructed-purpose").filter(|is_passed| *is_passed)).await;
    }
    let me = expect_ok(&customer.get("/v1/me").await);
    assert_eq!(me["user"]["tenant"], "acme", "the customer's account and its session are untouched");
}

#[tokio::test(start_paused = true)]
async fn compliance_probe_fails_while_its_protection_is_disabled() {
    let client = start(PlantedDefect::NONE).await;
    let tenant = probe_tenant(&client);
    let draft = || AuditDraft::new(audit::Action::ConfigUpdate);
    let register = |change| ControlCommand::Register { tenant, changes: vec![change], draft: draft() };
    let close = |kind: &str, id: &str| register(RegisterChange::Close((kind.into(), id.into())));
    let agreement = |field: &str, value: &str| {
        let mut content = client.node.control().agreement(tenant).unwrap().content.clone();
        content.fields.insert(field.into(), value.into());
        register(RegisterChange::Put(content))
    };
    for (command, probe) in [
        (ControlCommand::Strict { tenant, change: StrictChange::Disable, draft: draft() }, "password-alone"),
        (agreement("purposes", "support,billing,marketing"), "uninstructed-purpose"),
        (agreement("limits", ""), "uninstructed-category"),
        (close(kind::POLICY, "conduct"), "read-before-acknowledging"),
        (close(kind::SAFEGUARD, safeguard::DEVICES), "read-on-unencrypted-device"),
    ] {
        client.node.propose_control(&command).await.unwrap();
        let finding = client.topics.prober.attempt(find_probe(probe).unwrap()).await.unwrap();
        assert_eq!(finding.state, CheckState::Failed, "{probe}: {}", finding.detail);
        assert_pass(&client, &[probe]).await;
    }
}

// Invariant (access): A probe fails without its guard.
#[tokio::test(start_paused = true)]
async fn probe_detects_broken_access_check_and_stores_failure() {
    for (defect, probe) in [
        (replica::defects::ADDRESS_IGNORED, "other-address"),
        (replica::defects::TENANT_IGNORED, "other-tenant"),
        (replica::defects::FACTOR_IGNORED, "password-alone"),
    ] {
        let client = start(PlantedDefect::from(defect)).await;
        let result = run_probes(&client, &[probe]).await.remove(0);
        assert!(result.detail.ends_with("it got through with 200"), "{defect:?}: {}", result.detail);
        assert_eq!((result.state, stored_result(&client, probe)), (CheckState::Failed, Some(false)));
    }
}

#[tokio::test(start_paused = true)]
async fn recording_compliance_probe_fails_if_playback_is_not_audited() {
    let client = start(PlantedDefect::from(recordings::defects::LISTEN_UNRECORDED)).await;
    let result = run_probes(&client, &["tom-2.5"]).await.remove(0);
    assert_eq!(result.state, CheckState::Failed, "{}", result.detail);
    assert!(result.detail.contains("action=recording.listen&actor={login:service}"), "{}", result.detail);

    let keyless_recordings = ::recordings::Recordings::new(Arc::clone(&client.node), None, false);
    let keyless = Prober::new(Arc::clone(&client.node), Arc::new(keyless_recordings));
    keyless.set_router_factory(|| Some(api::Router::new()));
    let finding = keyless.attempt(find_probe(&result.name).unwrap()).await.unwrap();
    assert_eq!(finding.state, CheckState::Failed);
    assert!(finding.detail.contains("has no root key"), "{}", finding.detail);
}

#[tokio::test(start_paused = true)]
async fn wrong_password_probe_does_not_lock_out_its_own_account() {
    let client = start(PlantedDefect::NONE).await;
    let attempt = async || client.topics.prober.attempt(find_probe("wrong-password").unwrap()).await.unwrap().state;
    for _ in 0..11 {
        assert_eq!(attempt().await, CheckState::Passed);
    }
    for _ in 0..10 {
        client.anonymous().post("/v1/sessions", json!({"login": "probe-newcomer", "password": INITIAL_PASSWORD})).await;
    }
    let result = run_probes(&client, &["wrong-password"]).await.remove(0);
    assert!(result.detail.contains("429"), "{}", result.detail);
    assert_eq!((result.state, stored_result(&client, "wrong-password")), (CheckState::Missing, None));
}

#[tokio::test(start_paused = true)]
async fn probe_tenant_is_isolated_from_customers_and_platform() {
    let client = start(PlantedDefect::NONE).await;
    for login in ["probe-admin", "probe-agent"] {
        assert_refused(&client.as_user(login).get("/v1/tenants/acme/tables").await, 404, "no such tenant");
        assert_eq!(client.as_user(login).post(PROBES, json!({})).await.status, 403);
    }
    let carol = client.as_user("carol");
    let before = client.node.control();
    let user = json!({"login": "mole", "person": "Mo", "tenant": "holdfast-probes", "password": INITIAL_PASSWORD, "grants": []});
    assert_eq!(carol.post("/v1/users", user).await.status, 403);
    assert_eq!(
        carol.send_json("PATCH", "/v1/users/probe-admin", &[], json!({"password": INITIAL_PASSWORD})).await.status,
        403
    );
    assert_eq!(set_up(&client).await["created"], false);
    assert_eq!(client.node.control().users, before.users);
}

#[tokio::test(start_paused = true)]
async fn unexpected_account_in_probe_tenant_is_disabled() {
    let client = start(PlantedDefect::NONE).await;
    client.add_user("probe-stray", "holdfast-probes", Grant::unrestricted(Role::Reader)).await;
    assert_pass(&client, &["other-tenant"]).await;
    assert!(client.node.control().user("probe-stray").unwrap().disabled);
}

#[tokio::test(start_paused = true)]
async fn month_old_probe_credentials_are_rotated() {
    let client = start(PlantedDefect::NONE).await;
    let control = client.node.control();
    let account = identity::Account::clone(control.user("probe-service").unwrap());
    let mut profile = identity::Profile::clone(&control.profile(account.id));
    profile.version += 1;
    profile.reviewed_ms = Some(client.node.now_ms() - 31 * DAY_MS);
    let id = account.id;
    let old = profile.service_account.clone();
    let draft = AuditDraft::new(audit::Action::UserUpdate);
    client.node.propose_control(&ControlCommand::UpsertUser { account, profile, draft }).await.unwrap();
    assert_pass(&client, &["uninstructed-category"]).await;
    let secret = |service: Option<identity::service_account::ServiceAccount>| service.unwrap().secrets[0].session_id();
    assert_ne!(secret(client.node.control().profile(id).service_account.clone()), secret(old));
}

#[tokio::test(start_paused = true)]
async fn compliance_probe_setup_requires_approval() {
    let carol = Client::start("carol").await;
    assert_refused(&carol.post(PROBES, json!({})).await, 409, "holdfast controls setup");
    assert_refused(&carol.post(PROBES, json!({"names": ["nothing"]})).await, 422, "no probe or measure");
    assert_eq!(carol.as_user("alice").send("POST", SETUP, &[], "").await.status, 403);
    let dave = carol.add_user("dave", "platform", Grant::unrestricted(Role::PlatformAdmin)).await;
    let proposed = carol.send("POST", SETUP, &[], "").await;
    assert_eq!((proposed.problem_type().as_str(), carol.node.has_probes()), ("approval-required", false));
    let proposal = format!("/v1/access/proposals/{}", proposed.json()["proposal"]);
    expect_ok(&dave.post(&proposal, json!({"approve": true})).await);
    assert_eq!(set_up(&carol).await["created"], true);
    let names: Vec<String> = run_probes(&carol, &["5.3"]).await.into_iter().map(|result| result.name).collect();
    assert_eq!(names, ["read-before-acknowledging"]);
}

#[tokio::test(start_paused = true)]
async fn injected_defects_fail_the_expected_compliance_measures() {
    let table: toml::Table = include_str!("../../../../cluster/controls/sample/breaks.toml").parse().unwrap();
    for row in table["planted"].as_array().unwrap() {
        let [defect, check, measures] = ["by", "check", "measures"].map(|key| row[key].as_str().unwrap());
        let carol = start(model::Defect::named(defect.to_owned().leak()).into()).await.as_user("carol");
        let measure =
            async |id: &str| expect_ok(&carol.get(&format!("/v1/controls/tom-{id}")).await)["measure"].clone();
        if defect == "review-missed" {
            let kind = identity::access::LogKind::FailedLogins;
            let region = carol.node.region.id;
            let until_ms = carol.node.now_ms() - 11 * DAY_MS;
            let tenant = TenantId::PLATFORM;
            let draft = AuditDraft::new(audit::Action::LogsReview);
            carol
                .node
                .propose_control(&ControlCommand::SignLog { tenant, kind, region, until_ms, draft })
                .await
                .unwrap();
        } else {
            let result = run_probes(&carol, &[check]).await.remove(0);
            assert_eq!(result.state, CheckState::Failed, "{row}: {}", result.detail);
        }
        for id in measures.split(' ') {
            assert_eq!(measure(id).await["state"], "failed", "{row}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn probes_pass_despite_duplicate_access_renewal_requests() {
    use identity::access::WorkflowAction;
    use machine::control::access::AccessCommand;
    let client = start(PlantedDefect::NONE).await;
    for grant in client.node.control().access.grants.values() {
        let tenant = grant.tenant;
        let request = Some(grant.request.clone());
        let actor = grant.user;
        let access_command = AccessCommand {
            tenant,
            id: None,
            request,
            act: WorkflowAction::Request,
            actor,
            is_manager: false,
            reviewed_hash: None,
            reason: None,
        };
        client
            .node
            .propose_control(&ControlCommand::Access {
                access_command,
                draft: AuditDraft::new(audit::Action::AccessRequest),
            })
            .await
            .unwrap();
    }
    assert_pass(&client, &[]).await;
}
