//! A tenant's own directory: SCIM creates and ends accounts, and people log in at an OpenID provider.

use crate::client::{Client, TestResponse};
use crate::harness::{TIMEOUT, TestCluster, binary_path};
use crate::people::{self, TestTenant, TotpCodes};
use reqwest::{Method, Url};
use serde_json::{Value, json};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::Command;

const USERS: &str = "/scim/v2/Users";
const ENTERPRISE: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User";

async fn create_scim_client(admin: &Client, tenant: &str) -> Client {
    let account = json!({"name": format!("{tenant}-directory"), "tenant": tenant, "grants": [{"role": "provisioner"}]});
    admin.with_token(admin.post("/v1/programs", account).await.assert_status(201).json()["secret"].as_str().unwrap())
}

fn deactivation_patch() -> Value {
    json!({"Operations": [{"op": "replace", "value": {"active": false}}]})
}

#[tokio::test]
async fn scim_manages_only_its_own_tenants_users() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let tenant = TestTenant::create(&admin, "acme").await;
    admin.post("/v1/tenants", json!({"name": "bolt"})).await.assert_status(201);
    let acme = create_scim_client(&tenant.admin, "acme").await;
    let bolt = create_scim_client(&admin, "bolt").await;
    let sue = acme
        .request(Method::POST, USERS)
        .body("application/scim+json", r#"{"userName": "sue"}"#)
        .send()
        .await
        .assert_status(201);
    assert_eq!(sue.header("location"), format!("{}{USERS}/acme-sue", acme.base_url()));
    let carol = json!({"userName": "carol@acme.example", "displayName": "Carol Ng", "password": people::INITIAL_PASSWORD,
        "roles": [{"value": "agent"}], ENTERPRISE: {"manager": {"value": "acme-sue"}}});
    acme.post(USERS, carol.clone()).await.assert_status(201);
    assert_eq!(acme.post(USERS, json!({"userName": "SUE"})).await.assert_status(409).json()["scimType"], "uniqueness");
    assert_eq!(
        acme.post(USERS, json!({"userName": "admin"})).await.assert_status(400).json()["scimType"],
        "invalidValue"
    );
    let person = tenant.admin.get("/v1/access/people").await.assert_status(200).json()["people"][1].take();
    assert_eq!(
        json!([person["person"], person["superior"], person["direct_roles"]]),
        json!(["Carol Ng", "acme-sue", []])
    );
    acme.post("/v1/sessions", json!({"login": "acme-carol", "password": people::INITIAL_PASSWORD}))
        .await
        .assert_status(401);
    for query in ["filter=userName eq \"Carol@acme.example\"", "startIndex=2&count=1"] {
        assert_eq!(
            acme.get(&format!("{USERS}?{query}")).await.assert_status(200).json()["Resources"][0]["id"],
            "acme-carol"
        );
    }

    assert_eq!(bolt.get(USERS).await.assert_status(200).json()["totalResults"], 0);
    for (client, login, status) in [
        (&bolt, "carol", 404),
        (&acme, "tina", 404),
        (&tenant.agent, "carol", 403),
        (&acme.without_token(), "carol", 401),
    ] {
        let path = format!("{USERS}/acme-{login}");
        client.get(&path).await.assert_status(status);
        client.put(&path, carol.clone()).await.assert_status(status);
        client.patch(&path, deactivation_patch()).await.assert_status(status);
        client.request(Method::DELETE, &path).send().await.assert_status(status);
    }
    acme.patch("/v1/users/acme-carol", json!({"grants": [{"role": "agent"}]})).await.assert_status(403);

    let path = format!("{USERS}/acme-carol");
    assert_eq!(acme.patch(&path, deactivation_patch()).await.assert_status(200).json()["active"], false);
    acme.request(Method::DELETE, &path).send().await.assert_status(204);
    acme.get(&path).await.assert_status(404);
    assert_eq!(acme.post(USERS, carol).await.assert_status(201).json()["id"], "acme-carol-2");
    let log = admin.get("/v1/audit/entries?actor=acme-directory").await.assert_status(200).text;
    assert!(
        ["user.create", "user.disable", "user.delete", "denied"].iter().all(|action| log.contains(action)),
        "{log}"
    );
}

#[tokio::test]
async fn scim_cannot_enable_account_disabled_by_admin() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "acme"})).await.assert_status(201);
    let acme = create_scim_client(&admin, "acme").await;
    let path = format!("{USERS}/acme-sue");
    acme.post(USERS, json!({"userName": "sue"})).await.assert_status(201);
    let activate = async |is_on: bool| acme.put(&path, json!({"userName": "sue", "active": is_on})).await;
    for is_active in [true, false] {
        activate(is_active).await.assert_status(200);
        admin.patch("/v1/users/acme-sue", json!({"disabled": true})).await.assert_status(200);
        activate(true).await.assert_status(403);
        activate(false).await.assert_status(200);
        activate(true).await.assert_status(403);
        admin.patch("/v1/users/acme-sue", json!({"disabled": false})).await.assert_status(200);
    }
    activate(false).await.assert_status(200);
    acme.put(&path, json!({"userName": "sue"})).await.assert_status(200);
    assert_eq!(activate(true).await.assert_status(200).json()["active"], true);
}

/// Returns the first URL that a process prints.
async fn read_printed_url(output: impl AsyncRead + Unpin) -> String {
    let mut lines = BufReader::new(output).lines();
    loop {
        let line = tokio::time::timeout(TIMEOUT, lines.next_line()).await.unwrap().unwrap().expect("it prints a URL");
        if line.trim().starts_with("http://") {
            return line.trim().to_owned();
        }
    }
}

fn browser() -> reqwest::Client {
    reqwest::Client::builder()
        .tls_certs_only([])
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .unwrap()
}

/// Logs in at the provider, and returns the address to which it sends the browser back.
async fn login_at_provider(page: &str, login_query: &str) -> Url {
    let mut url = Url::parse(page).unwrap();
    let mut cookies = Vec::<String>::new();
    for _ in ["authorization", "login", "return"] {
        if url.path().starts_with("/interaction/") {
            url.set_query(Some(login_query));
        }
        let response = browser().get(url.clone()).header("cookie", cookies.join("; ")).send().await.unwrap();
        let set_cookies = response.headers().get_all("set-cookie").iter();
        cookies.extend(set_cookies.map(|cookie| cookie.to_str().unwrap().split(';').next().unwrap().to_owned()));
        url = url.join(response.headers()["location"].to_str().unwrap()).unwrap();
    }
    url
}

/// Returns the request that finishes a login at a provider.
async fn oidc_login_request(anonymous: &Client, provider: &str, login_query: &str) -> Value {
    let start = json!({"provider": provider, "redirect_uri": "http://127.0.0.1:7/callback"});
    let options = anonymous.post("/v1/sessions/oidc/options", start).await.assert_status(200).json();
    let callback = login_at_provider(options["url"].as_str().unwrap(), login_query).await;
    let (_, code) = callback.query_pairs().find(|(name, _)| name == "code").unwrap_or_else(|| panic!("{callback}"));
    json!({"ticket": options["ticket"], "code": code})
}

#[track_caller]
fn assert_login_refused(response: TestResponse, message: &str) {
    let text = response.assert_problem(401, "credentials-refused").text;
    assert!(text.contains(message), "{text}");
}

#[tokio::test]
async fn users_log_in_through_tenants_oidc_provider() {
    let script =
        std::env::var_os("HOLDFAST_PROVIDER").expect("HOLDFAST_PROVIDER names an OpenID provider, as by ./dev test");
    let mut provider = Command::new("node").arg(script).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let issuer = read_printed_url(provider.stdout.as_mut().unwrap()).await;
    let configure = |cluster: &TestCluster| {
        let [acme, bolt] = ["acme", "bolt"].map(|name| {
            format!("[sessions.oidc.{name}]\ntenant = '{name}'\nclient_id = '{name}'\nissuer = '{issuer}'")
        });
        let before = std::fs::read_to_string(cluster.config_path("eu-1")).unwrap();
        std::fs::write(cluster.config_path("eu-1"), format!("{before}\n{acme}\nclient_secret = 'secret'\n{bolt}\n"))
            .unwrap();
        std::fs::write(cluster.path("nodes/eu-1/secret"), "a secret: 100%+\n").unwrap();
    };
    let cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], configure).await;
    let anonymous = cluster.client("eu-1");
    let admin = people::login_first_admin(&cluster, &anonymous).await;
    for name in ["acme", "bolt"] {
        admin.post("/v1/tenants", json!({"name": name})).await.assert_status(201);
    }
    let acme = create_scim_client(&admin, "acme").await;
    acme.post(USERS, json!({"userName": "carol"})).await.assert_status(201);

    let mut command = Command::new(binary_path());
    command.args(["account", "login", "--sso", "acme", "--api", anonymous.base_url(), "--ca", &cluster.path("ca.pem")]);
    let mut login = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let callback = login_at_provider(&read_printed_url(login.stderr.as_mut().unwrap()).await, "name=carol").await;
    assert_eq!(browser().get(callback.join("?code=x&state=y").unwrap()).send().await.unwrap().status(), 404);
    assert_eq!(browser().get(callback).send().await.unwrap().status(), 200);
    let carol = anonymous.with_token(String::from_utf8(login.wait_with_output().await.unwrap().stdout).unwrap().trim());
    assert_eq!(carol.get("/v1/me").await.assert_status(200).json()["user"]["login"], "acme-carol");

    let finish = async |request: &Value| anonymous.post("/v1/sessions/oidc", request.clone()).await;
    let first = oidc_login_request(&anonymous, "acme", "name=carol").await;
    let second = oidc_login_request(&anonymous, "acme", "name=carol").await;
    assert_login_refused(finish(&json!({"ticket": first["ticket"], "code": second["code"]})).await, "refuses the code");
    finish(&first).await.assert_status(201);
    assert_login_refused(finish(&first).await, "refuses the code");
    assert_login_refused(finish(&oidc_login_request(&anonymous, "bolt", "name=carol").await).await, "no account");
    let wrong_redirect = json!({"provider": "acme", "redirect_uri": "http://127.0.0.1:7/other"});
    anonymous.post("/v1/sessions/oidc/options", wrong_redirect).await.assert_problem(422, "invalid");

    // An administrator needs a second factor, at the provider or here.
    let account = json!({"login": "bolt-tina", "person": "Tina", "tenant": "bolt", "password": people::INITIAL_PASSWORD,
        "grants": [{"role": "tenant-admin"}]});
    let mut codes = TotpCodes::from_enrolment(&admin.post("/v1/users", account).await.assert_status(201).json());
    admin.patch("/v1/users/bolt-tina", json!({"sso_name": "tina"})).await.assert_status(200);
    assert_login_refused(
        anonymous.post("/v1/sessions", json!({"login": "bolt-tina", "password": people::INITIAL_PASSWORD})).await,
        "login or password is incorrect",
    );
    finish(&oidc_login_request(&anonymous, "bolt", "name=tina&amr=pwd").await)
        .await
        .assert_problem(401, "mfa-required");
    let mut with_code = oidc_login_request(&anonymous, "bolt", "name=tina").await;
    with_code["totp"] = codes.next().await.into();
    for request in [with_code, oidc_login_request(&anonymous, "bolt", "name=tina&amr=mfa").await] {
        let tina = anonymous.with_token(finish(&request).await.assert_status(201).json()["token"].as_str().unwrap());
        tina.get("/v1/access/people").await.assert_status(200);
    }

    acme.patch(&format!("{USERS}/acme-carol"), deactivation_patch()).await.assert_status(200);
    carol.get("/v1/me").await.assert_problem(401, "session-revoked");
    assert_login_refused(finish(&oidc_login_request(&anonymous, "acme", "name=carol").await).await, "disabled");
    provider.kill().await.unwrap();
    finish(&first).await.assert_problem(503, "provider");
}
