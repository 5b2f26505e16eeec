//! Logging in and out: passwords, one-time codes, lockout, addresses.

use crate::bed::{Bed, program, said, until};
use crate::client::Client;
use crate::people::{self, CHOSEN, Codes, GIVEN, Tenant, login};
use reqwest::Method;
use serde_json::{Value, json};

#[tokio::test]
async fn passwords_codes_and_first_logins_follow_the_rules() {
    let bed = Bed::start("eu", "1").await;
    let anyone = bed.client("eu-1");
    let code = Codes::new(&bed.first.totp).next().await;
    let with = |code: Option<&str>| json!({"login": bed.first.login, "password": bed.first.password, "totp": code});
    anyone.post("/v1/sessions", with(None)).await.problem(401, "mfa-required");
    anyone.post("/v1/sessions", with(Some("000000"))).await.problem(401, "mfa-required");
    let admin = login(&anyone, &bed.first.login, &bed.first.password, Some(code.clone())).await;
    anyone.post("/v1/sessions", with(Some(&code))).await.problem(401, "mfa-required");

    let new = |name: &str, password: &str| json!({"login": name, "person": "P", "tenant": null, "password": password, "grants": [{"role": "auditor"}]});
    for weak in [
        "Short-1a",
        "alllowercase-123",
        "ALLUPPERCASE-123",
        "NoDigitsAtAll-x",
        "NoSpecialChars123",
        "Petra-petra-1",
        "Password-1234",
    ] {
        let refused = admin.post("/v1/users", new("petra", weak)).await.problem(422, "invalid").json();
        assert_eq!(refused["violations"][0]["at"], "password", "{weak}");
    }
    for reserved in ["admin", "root", "agent", "Petra P"] {
        admin.post("/v1/users", new(reserved, GIVEN)).await.problem(422, "invalid");
    }
    admin.post("/v1/users", new("petra", GIVEN)).await.is(201);
    admin.post("/v1/users", new("petra", GIVEN)).await.problem(409, "conflict");

    let given = login(&anyone, "petra", GIVEN, None).await;
    assert_eq!(given.get("/v1/me").await.is(200).json()["must_change_password"], true);
    given.get("/v1/audit/entries").await.problem(403, "must-change-password");
    let change = |current: &str, new: &str| json!({"current": current, "new": new});
    given.put("/v1/me/password", change("Wrong-Horse-7-Battery", CHOSEN)).await.problem(401, "credentials-refused");
    given.put("/v1/me/password", change(GIVEN, "short")).await.problem(422, "invalid");
    given.put("/v1/me/password", change(GIVEN, CHOSEN)).await.is(204);
    // Sessions that began with the old password are revoked.
    given.get("/v1/me").await.problem(401, "session-revoked");
    let chosen = login(&anyone, "petra", CHOSEN, None).await;
    chosen.get("/v1/audit/entries").await.is(200);
}

#[tokio::test]
async fn a_password_like_the_one_before_is_accepted_with_a_warning() {
    const WARNING: &str = "too similar to the current one";
    let bed = Bed::start("eu", "1").await;
    let anyone = bed.client("eu-1");
    let petra = json!({"login": "petra", "person": "Petra", "password": GIVEN, "grants": [{"role": "auditor"}]});
    people::first(&bed, &anyone).await.post("/v1/users", petra).await.is(201);
    let change = async |current: &str, new: &str, prefer: &str| {
        let ask = login(&anyone, "petra", current, None).await.ask(Method::PUT, "/v1/me/password");
        ask.header("prefer", prefer).json(&json!({"current": current, "new": new})).send().await
    };
    let [second, third, fourth] = ["2", "3", "4"].map(|digit| GIVEN.replace('7', digit));
    change(GIVEN, GIVEN, "return=minimal").await.problem(422, "invalid");
    assert!(change(GIVEN, &second, "return=minimal").await.is(204).header("holdfast-warning").contains(WARNING));
    let warned = change(&second, &third, "return=representation").await.is(200).json();
    assert!(warned["warnings"][0].as_str().unwrap().contains(WARNING), "{warned}");

    let api = anyone.base();
    let authority = bed.path("ca.pem");
    let line = format!("account password --api {api} --ca {authority} --login petra --password {third} --new {fourth}");
    let output = crate::bed::holdfast(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(WARNING), "{output:?}");
    let changed = change(&fourth, CHOSEN, "return=representation").await.is(200).json();
    assert_eq!(changed["warnings"], json!([]));
    anyone.with(changed["session"]["token"].as_str().unwrap()).get("/v1/audit/entries").await.is(200);
}

#[tokio::test]
async fn a_recovered_administrator_is_back_with_one_code() {
    let bed = Bed::start("eu", "1").await;
    let home = tempfile::tempdir().unwrap();
    let run = |line: String, variables: &[(&str, &str)]| {
        let mut command = std::process::Command::new(program());
        command.args(line.split(' ')).env_clear().env("HOME", home.path()).envs(variables.iter().copied());
        command.output().unwrap()
    };
    let done = |line: String, variables: &[(&str, &str)]| {
        let output = run(line, variables);
        assert!(output.status.success(), "{}", said(&output));
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()
    };
    let user = &bed.first.login;
    let config = bed.config("eu-1");
    let anyone = bed.client("eu-1");
    let cluster = format!("--api {} --ca {}", anyone.base(), bed.path("ca.pem"));
    let recovered = done(format!("users recover {user} --config {config} --json"), &[]);
    let passwords = [("HOLDFAST_PASSWORD", recovered["password"].as_str().unwrap()), ("HOLDFAST_NEW_PASSWORD", CHOSEN)];
    let code = Codes::enrolled(&recovered).next().await;
    let me = done(format!("login {user} {cluster} --totp {code} --json"), &passwords);
    assert_eq!(me["must_change_password"], false);

    // The stored session works. A second administrator needs one code with the released spelling too.
    let created = done("users create petra --person Petra --role platform-admin --json".into(), &[]);
    let passwords = [("HOLDFAST_PASSWORD", created["password"].as_str().unwrap()), ("HOLDFAST_NEW_PASSWORD", CHOSEN)];
    let code = Codes::enrolled(&created).next().await;
    done(format!("account password {cluster} --login petra --totp {code}"), &passwords);
    let refused = run(format!("users recover {user} --config {config}"), &[]);
    assert!(!refused.status.success() && said(&refused).contains("another administrator"), "{}", said(&refused));
}

#[tokio::test]
async fn a_failed_login_tells_nothing_and_ten_lock_the_account() {
    let bed = Bed::start("eu", "1").await;
    let anyone = bed.client("eu-1");
    let attempt = async |login: &str, password: &str| {
        anyone.post("/v1/sessions", json!({"login": login, "password": password})).await
    };
    let known = attempt(&bed.first.login, "Wrong-Horse-7-Battery").await.problem(401, "credentials-refused").json();
    let unknown = attempt("nobody", "Wrong-Horse-7-Battery").await.problem(401, "credentials-refused").json();
    assert_eq!(known["detail"], unknown["detail"]);
    for _ in 0..9 {
        attempt(&bed.first.login, "Wrong-Horse-7-Battery").await.problem(401, "credentials-refused");
    }
    // Now the right password is refused too.
    let code = Codes::new(&bed.first.totp).next().await;
    let right = json!({"login": bed.first.login, "password": bed.first.password, "totp": code});
    let locked = anyone.post("/v1/sessions", right).await.problem(429, "too-many-requests");
    assert!(locked.header("retry-after").parse::<u64>().is_ok_and(|seconds| seconds > 60));
}

#[tokio::test]
async fn a_session_is_of_its_address_and_ends_everywhere() {
    let bed = Bed::start("eu", "3").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let token = admin.token.clone().unwrap();
    let elsewhere = bed.client_from("eu-1", "127.0.0.2").with(&token);
    // A refusal waits for its audit entry, whose outcome is unknown if the new cluster's leaders spread just then.
    let refusal = async |client: &Client| {
        until("a leader records it", async || Some(client.get("/v1/me").await).filter(|one| one.status != 503)).await
    };
    refusal(&elsewhere).await.problem(401, "session-ip-mismatch");
    for node in ["eu-1", "eu-2", "eu-3"] {
        until("the session is known", async || {
            (bed.client(node).with(&token).get("/v1/me").await.status == 200).then_some(())
        })
        .await;
    }
    for nonsense in ["x", "AAAA", &token[..token.len() - 2], &format!("{token}A")] {
        refusal(&bed.client("eu-1").with(nonsense)).await.problem(401, "session-invalid");
    }
    refusal(&bed.client("eu-1")).await.problem(401, "session-missing");
    admin.ask(Method::DELETE, "/v1/sessions/current").send().await.is(204);
    refusal(&admin).await.problem(401, "session-revoked");
    for node in ["eu-2", "eu-3"] {
        let client = bed.client(node).with(&token);
        until("the session is over", async || (client.get("/v1/me").await.kind() == "session-revoked").then_some(()))
            .await;
    }
}

#[tokio::test]
async fn roles_open_what_they_are_for() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let reader = people::person(&acme.admin, "acme-rita", "acme", json!([{"role": "reader"}])).await;
    let path = people::record("acme", "k");
    acme.agent.put(&path, json!({"fields": {"name": "Grace"}})).await.is(201);
    reader.get(&path).await.is(200);
    reader.patch(&path, json!({"set": {"name": "x"}})).await.problem(403, "forbidden");
    for (who, name) in [(&acme.agent, "agent"), (&reader, "reader")] {
        let soc = ["/v1/incidents", "/v1/mutes", "/v1/escalation/policy", "/v1/escalations", "/v1/tickets"];
        for refused in ["/v1/audit/entries", "/v1/cluster/status", "/v1/audit/logs"].into_iter().chain(soc) {
            assert_eq!(who.get(refused).await.status, 403, "{name} {refused}");
        }
        who.post("/v1/tenants", json!({"name": "mine"})).await.problem(403, "forbidden");
        let user = json!({"login": "zed", "person": "Z", "tenant": "acme", "password": GIVEN, "grants": [{"role": "tenant-admin"}]});
        who.post("/v1/users", user).await.problem(403, "forbidden");
    }
    // Neither the tenant's nor the platform's administrator can read its data.
    assert!([403, 404].contains(&acme.admin.get(&path).await.status.as_u16()));
    admin.get(&path).await.problem(404, "not-found");
    let escalation = json!({"login": "zed", "person": "Z", "tenant": "acme", "password": GIVEN, "grants": [{"role": "platform-admin"}]});
    assert!(acme.admin.post("/v1/users", escalation).await.status.is_client_error());
}

#[tokio::test]
async fn an_account_is_changed_disabled_and_enabled_again_by_others_only() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    let change = |who: &Client, login: &str, changes| {
        who.ask(Method::PATCH, &format!("/v1/users/{login}")).json(&changes).send()
    };
    change(&agent, "acme-tina", json!({"disabled": true})).await.problem(403, "forbidden");
    change(&runs, "acme-tina", json!({"disabled": true})).await.problem(409, "conflict");
    change(&runs, "nobody", json!({"disabled": true})).await.problem(403, "forbidden");
    change(&runs, "acme-ann", json!({})).await.problem(422, "invalid");

    assert_eq!(change(&runs, "acme-ann", json!({"disabled": true})).await.is(200).json()["disabled"], true);
    agent.get("/v1/me").await.problem(401, "session-revoked");
    let credentials = json!({"login": "acme-ann", "password": people::CHOSEN});
    agent.without().post("/v1/sessions", credentials.clone()).await.problem(401, "credentials-refused");

    let back = json!({"disabled": false, "password": people::GIVEN, "grants": [{"role": "reader"}], "person": "Ann"});
    let changed = change(&runs, "acme-ann", back).await.is(200).json();
    assert_eq!((&changed["person"], &changed["totp_uri"]), (&json!("Ann"), &json!(null)));
    agent.without().post("/v1/sessions", credentials).await.problem(401, "credentials-refused");
    let again = people::login(&agent.without(), "acme-ann", people::GIVEN, None).await;
    assert_eq!(again.get("/v1/me").await.is(200).json()["must_change_password"], true);
    let code = change(&runs, "acme-ann", json!({"new_second_factor": true})).await.is(200).json();
    assert!(code["totp_uri"].as_str().is_some_and(|uri| uri.starts_with("otpauth://")), "{code}");
}
