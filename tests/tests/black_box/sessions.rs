//! Logging in and out: passwords, one-time codes, lockout, addresses.

use crate::client::Client;
use crate::harness::{TestCluster, binary_path, output_text, wait_until};
use crate::people::{self, CHOSEN_PASSWORD, INITIAL_PASSWORD, TestTenant, TotpCodes, login};
use reqwest::Method;
use serde_json::{Value, json};

#[tokio::test]
async fn login_enforces_password_and_totp_rules() {
    let cluster = TestCluster::start("eu", "1").await;
    let anonymous = cluster.client("eu-1");
    let code = TotpCodes::new(&cluster.first_admin.totp).next().await;
    let credentials = |code: Option<&str>| json!({"login": cluster.first_admin.login, "password": cluster.first_admin.password, "totp": code});
    anonymous.post("/v1/sessions", credentials(None)).await.assert_problem(401, "mfa-required");
    anonymous.post("/v1/sessions", credentials(Some("000000"))).await.assert_problem(401, "mfa-required");
    let admin = login(&anonymous, &cluster.first_admin.login, &cluster.first_admin.password, Some(code.clone())).await;
    anonymous.post("/v1/sessions", credentials(Some(&code))).await.assert_problem(401, "mfa-required");

    let new_user = |name: &str, password: &str| json!({"login": name, "person": "P", "tenant": null, "password": password, "grants": [{"role": "auditor"}]});
    for weak in [
        "Short-1a",
        "alllowercase-123",
        "ALLUPPERCASE-123",
        "NoDigitsAtAll-x",
        "NoSpecialChars123",
        "Petra-petra-1",
        "Password-1234",
    ] {
        let refused = admin.post("/v1/users", new_user("petra", weak)).await.assert_problem(422, "invalid").json();
        assert_eq!(refused["violations"][0]["at"], "password", "{weak}");
    }
    for reserved in ["admin", "root", "agent", "Petra P"] {
        admin.post("/v1/users", new_user(reserved, INITIAL_PASSWORD)).await.assert_problem(422, "invalid");
    }
    admin.post("/v1/users", new_user("petra", INITIAL_PASSWORD)).await.assert_status(201);
    admin.post("/v1/users", new_user("petra", INITIAL_PASSWORD)).await.assert_problem(409, "conflict");

    let first_session = login(&anonymous, "petra", INITIAL_PASSWORD, None).await;
    assert_eq!(first_session.get("/v1/me").await.assert_status(200).json()["must_change_password"], true);
    first_session.get("/v1/audit/entries").await.assert_problem(403, "must-change-password");
    let change = |current: &str, new_user: &str| json!({"current": current, "new": new_user});
    first_session
        .put("/v1/me/password", change("Wrong-Horse-7-Battery", CHOSEN_PASSWORD))
        .await
        .assert_problem(401, "credentials-refused");
    first_session.put("/v1/me/password", change(INITIAL_PASSWORD, "short")).await.assert_problem(422, "invalid");
    first_session.put("/v1/me/password", change(INITIAL_PASSWORD, CHOSEN_PASSWORD)).await.assert_status(204);
    // Sessions that began with the old password are revoked.
    first_session.get("/v1/me").await.assert_problem(401, "session-revoked");
    let second_session = login(&anonymous, "petra", CHOSEN_PASSWORD, None).await;
    second_session.get("/v1/audit/entries").await.assert_status(200);
}

#[tokio::test]
async fn new_password_similar_to_current_is_accepted_with_warning() {
    const WARNING: &str = "too similar to the current one";
    let cluster = TestCluster::start("eu", "1").await;
    let anonymous = cluster.client("eu-1");
    let petra =
        json!({"login": "petra", "person": "Petra", "password": INITIAL_PASSWORD, "grants": [{"role": "auditor"}]});
    people::login_first_admin(&cluster, &anonymous).await.post("/v1/users", petra).await.assert_status(201);
    let change = async |current: &str, new: &str, prefer: &str| {
        let request = login(&anonymous, "petra", current, None).await.request(Method::PUT, "/v1/me/password");
        request.header("prefer", prefer).json(&json!({"current": current, "new": new})).send().await
    };
    let [second, third, fourth] = ["2", "3", "4"].map(|digit| INITIAL_PASSWORD.replace('7', digit));
    change(INITIAL_PASSWORD, INITIAL_PASSWORD, "return=minimal").await.assert_problem(422, "invalid");
    assert!(
        change(INITIAL_PASSWORD, &second, "return=minimal")
            .await
            .assert_status(204)
            .header("holdfast-warning")
            .contains(WARNING)
    );
    let warned = change(&second, &third, "return=representation").await.assert_status(200).json();
    assert!(warned["warnings"][0].as_str().unwrap().contains(WARNING), "{warned}");

    let api = anonymous.base_url();
    let ca_path = cluster.path("ca.pem");
    let line = format!("account password --api {api} --ca {ca_path} --login petra --password {third} --new {fourth}");
    let output = crate::harness::holdfast(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(WARNING), "{output:?}");
    let changed = change(&fourth, CHOSEN_PASSWORD, "return=representation").await.assert_status(200).json();
    assert_eq!(changed["warnings"], json!([]));
    anonymous
        .with_token(changed["session"]["token"].as_str().unwrap())
        .get("/v1/audit/entries")
        .await
        .assert_status(200);
}

#[tokio::test]
async fn recovered_admin_needs_only_one_totp_code_to_log_in() {
    let cluster = TestCluster::start("eu", "1").await;
    let home = tempfile::tempdir().unwrap();
    let run = |line: String, variables: &[(&str, &str)]| {
        let mut command = std::process::Command::new(binary_path());
        command.args(line.split(' ')).env_clear().env("HOME", home.path()).envs(variables.iter().copied());
        command.output().unwrap()
    };
    let run_ok = |line: String, variables: &[(&str, &str)]| {
        let output = run(line, variables);
        assert!(output.status.success(), "{}", output_text(&output));
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()
    };
    let user = &cluster.first_admin.login;
    let config = cluster.config_path("eu-1");
    let anonymous = cluster.client("eu-1");
    let connection = format!("--api {} --ca {}", anonymous.base_url(), cluster.path("ca.pem"));
    let recovered = run_ok(format!("users recover {user} --config {config} --json"), &[]);
    let passwords =
        [("HOLDFAST_PASSWORD", recovered["password"].as_str().unwrap()), ("HOLDFAST_NEW_PASSWORD", CHOSEN_PASSWORD)];
    let code = TotpCodes::from_enrolment(&recovered).next().await;
    let me = run_ok(format!("login {user} {connection} --totp {code} --json"), &passwords);
    assert_eq!(me["must_change_password"], false);

    // The stored session works. A second administrator needs one code with the released spelling too.
    let created = run_ok("users create petra --person Petra --role platform-admin --json".into(), &[]);
    let passwords =
        [("HOLDFAST_PASSWORD", created["password"].as_str().unwrap()), ("HOLDFAST_NEW_PASSWORD", CHOSEN_PASSWORD)];
    let code = TotpCodes::from_enrolment(&created).next().await;
    run_ok(format!("account password {connection} --login petra --totp {code}"), &passwords);
    let refused = run(format!("users recover {user} --config {config}"), &[]);
    assert!(
        !refused.status.success() && output_text(&refused).contains("another administrator"),
        "{}",
        output_text(&refused)
    );
}

#[tokio::test]
async fn repeated_failed_logins_lock_account() {
    let cluster = TestCluster::start("eu", "1").await;
    let anonymous = cluster.client("eu-1");
    let attempt = async |login: &str, password: &str| {
        anonymous.post("/v1/sessions", json!({"login": login, "password": password})).await
    };
    let known = attempt(&cluster.first_admin.login, "Wrong-Horse-7-Battery")
        .await
        .assert_problem(401, "credentials-refused")
        .json();
    let unknown = attempt("nobody", "Wrong-Horse-7-Battery").await.assert_problem(401, "credentials-refused").json();
    assert_eq!(known["detail"], unknown["detail"]);
    for _ in 0..9 {
        attempt(&cluster.first_admin.login, "Wrong-Horse-7-Battery").await.assert_problem(401, "credentials-refused");
    }
    // Now the right password is refused too.
    let code = TotpCodes::new(&cluster.first_admin.totp).next().await;
    let correct = json!({"login": cluster.first_admin.login, "password": cluster.first_admin.password, "totp": code});
    let locked = anonymous.post("/v1/sessions", correct).await.assert_problem(429, "too-many-requests");
    assert!(locked.header("retry-after").parse::<u64>().is_ok_and(|seconds| seconds > 60));
}

#[tokio::test]
async fn session_is_valid_only_from_its_ip_address_until_logout() {
    let cluster = TestCluster::start("eu", "3").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let token = admin.token.clone().unwrap();
    let other_address = cluster.client_from("eu-1", "127.0.0.2").with_token(&token);
    // A refusal waits for its audit entry, whose outcome is unknown if the new cluster's leaders spread just then.
    let refusal = async |client: &Client| {
        wait_until("a leader records it", async || {
            Some(client.get("/v1/me").await).filter(|response| response.status != 503)
        })
        .await
    };
    refusal(&other_address).await.assert_problem(401, "session-ip-mismatch");
    for node in ["eu-1", "eu-2", "eu-3"] {
        wait_until("the session is known", async || {
            (cluster.client(node).with_token(&token).get("/v1/me").await.status == 200).then_some(())
        })
        .await;
    }
    for bad_token in ["x", "AAAA", &token[..token.len() - 2], &format!("{token}A")] {
        refusal(&cluster.client("eu-1").with_token(bad_token)).await.assert_problem(401, "session-invalid");
    }
    refusal(&cluster.client("eu-1")).await.assert_problem(401, "session-missing");
    admin.request(Method::DELETE, "/v1/sessions/current").send().await.assert_status(204);
    refusal(&admin).await.assert_problem(401, "session-revoked");
    for node in ["eu-2", "eu-3"] {
        let client = cluster.client(node).with_token(&token);
        wait_until("the session is over", async || {
            (client.get("/v1/me").await.problem_type() == "session-revoked").then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn roles_allow_only_their_own_actions() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let reader = people::create_user(&acme.admin, "acme-rita", "acme", json!([{"role": "reader"}])).await;
    let path = people::record_path("acme", "k");
    acme.agent.put(&path, json!({"fields": {"name": "Grace"}})).await.assert_status(201);
    reader.get(&path).await.assert_status(200);
    reader.patch(&path, json!({"set": {"name": "x"}})).await.assert_problem(403, "forbidden");
    for (client, name) in [(&acme.agent, "agent"), (&reader, "reader")] {
        let soc = ["/v1/incidents", "/v1/mutes", "/v1/escalation/policy", "/v1/escalations", "/v1/tickets"];
        for refused in ["/v1/audit/entries", "/v1/cluster/status", "/v1/audit/logs"].into_iter().chain(soc) {
            assert_eq!(client.get(refused).await.status, 403, "{name} {refused}");
        }
        client.post("/v1/tenants", json!({"name": "mine"})).await.assert_problem(403, "forbidden");
        let user = json!({"login": "zed", "person": "Z", "tenant": "acme", "password": INITIAL_PASSWORD, "grants": [{"role": "tenant-admin"}]});
        client.post("/v1/users", user).await.assert_problem(403, "forbidden");
    }
    // Neither the tenant's nor the platform's administrator can read its data.
    assert!([403, 404].contains(&acme.admin.get(&path).await.status.as_u16()));
    admin.get(&path).await.assert_problem(404, "not-found");
    let escalation = json!({"login": "zed", "person": "Z", "tenant": "acme", "password": INITIAL_PASSWORD, "grants": [{"role": "platform-admin"}]});
    assert!(acme.admin.post("/v1/users", escalation).await.status.is_client_error());
}

#[tokio::test]
async fn account_can_be_changed_only_by_another_admin() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    let change = |client: &Client, login: &str, changes| {
        client.request(Method::PATCH, &format!("/v1/users/{login}")).json(&changes).send()
    };
    change(&agent, "acme-tina", json!({"disabled": true})).await.assert_problem(403, "forbidden");
    change(&tenant_admin, "acme-tina", json!({"disabled": true})).await.assert_problem(409, "conflict");
    change(&tenant_admin, "nobody", json!({"disabled": true})).await.assert_problem(403, "forbidden");
    change(&tenant_admin, "acme-ann", json!({})).await.assert_problem(422, "invalid");

    assert_eq!(
        change(&tenant_admin, "acme-ann", json!({"disabled": true})).await.assert_status(200).json()["disabled"],
        true
    );
    agent.get("/v1/me").await.assert_problem(401, "session-revoked");
    let credentials = json!({"login": "acme-ann", "password": people::CHOSEN_PASSWORD});
    agent.without_token().post("/v1/sessions", credentials.clone()).await.assert_problem(401, "credentials-refused");

    let enable = json!({"disabled": false, "password": people::INITIAL_PASSWORD, "grants": [{"role": "reader"}], "person": "Ann"});
    let changed = change(&tenant_admin, "acme-ann", enable).await.assert_status(200).json();
    assert_eq!((&changed["person"], &changed["totp_uri"]), (&json!("Ann"), &json!(null)));
    agent.without_token().post("/v1/sessions", credentials).await.assert_problem(401, "credentials-refused");
    let new_session = people::login(&agent.without_token(), "acme-ann", people::INITIAL_PASSWORD, None).await;
    assert_eq!(new_session.get("/v1/me").await.assert_status(200).json()["must_change_password"], true);
    let code = change(&tenant_admin, "acme-ann", json!({"new_second_factor": true})).await.assert_status(200).json();
    assert!(code["totp_uri"].as_str().is_some_and(|uri| uri.starts_with("otpauth://")), "{code}");
}
