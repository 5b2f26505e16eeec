//! A tenant's own directory: SCIM creates and ends accounts, and people log in at an OpenID provider.

use crate::bed::{Bed, WITHIN, program};
use crate::client::{Answer, Client};
use crate::people::{self, Codes, Tenant};
use reqwest::{Method, Url};
use serde_json::{Value, json};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::Command;

const USERS: &str = "/scim/v2/Users";
const ENTERPRISE: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User";

async fn directory(admin: &Client, tenant: &str) -> Client {
    let new = json!({"name": format!("{tenant}-directory"), "tenant": tenant, "grants": [{"role": "provisioner"}]});
    admin.with(admin.post("/v1/programs", new).await.is(201).json()["secret"].as_str().unwrap())
}

fn deactivation() -> Value {
    json!({"Operations": [{"op": "replace", "value": {"active": false}}]})
}

#[tokio::test]
async fn a_directory_reports_joiners_and_leavers_of_its_own_tenant_only() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let tenant = Tenant::create(&admin, "acme").await;
    admin.post("/v1/tenants", json!({"name": "bolt"})).await.is(201);
    let acme = directory(&tenant.admin, "acme").await;
    let bolt = directory(&admin, "bolt").await;
    let sue =
        acme.ask(Method::POST, USERS).body("application/scim+json", r#"{"userName": "sue"}"#).send().await.is(201);
    assert_eq!(sue.header("location"), format!("{}{USERS}/acme-sue", acme.base()));
    let carol = json!({"userName": "carol@acme.example", "displayName": "Carol Ng", "password": people::GIVEN,
        "roles": [{"value": "agent"}], ENTERPRISE: {"manager": {"value": "acme-sue"}}});
    acme.post(USERS, carol.clone()).await.is(201);
    assert_eq!(acme.post(USERS, json!({"userName": "SUE"})).await.is(409).json()["scimType"], "uniqueness");
    assert_eq!(acme.post(USERS, json!({"userName": "admin"})).await.is(400).json()["scimType"], "invalidValue");
    let person = tenant.admin.get("/v1/access/people").await.is(200).json()["people"][1].take();
    assert_eq!(
        json!([person["person"], person["superior"], person["direct_roles"]]),
        json!(["Carol Ng", "acme-sue", []])
    );
    acme.post("/v1/sessions", json!({"login": "acme-carol", "password": people::GIVEN})).await.is(401);
    for query in ["filter=userName eq \"Carol@acme.example\"", "startIndex=2&count=1"] {
        assert_eq!(acme.get(&format!("{USERS}?{query}")).await.is(200).json()["Resources"][0]["id"], "acme-carol");
    }

    assert_eq!(bolt.get(USERS).await.is(200).json()["totalResults"], 0);
    for (who, login, status) in
        [(&bolt, "carol", 404), (&acme, "tina", 404), (&tenant.agent, "carol", 403), (&acme.without(), "carol", 401)]
    {
        let path = format!("{USERS}/acme-{login}");
        who.get(&path).await.is(status);
        who.put(&path, carol.clone()).await.is(status);
        who.patch(&path, deactivation()).await.is(status);
        who.ask(Method::DELETE, &path).send().await.is(status);
    }
    acme.patch("/v1/users/acme-carol", json!({"grants": [{"role": "agent"}]})).await.is(403);

    let path = format!("{USERS}/acme-carol");
    assert_eq!(acme.patch(&path, deactivation()).await.is(200).json()["active"], false);
    acme.ask(Method::DELETE, &path).send().await.is(204);
    acme.get(&path).await.is(404);
    assert_eq!(acme.post(USERS, carol).await.is(201).json()["id"], "acme-carol-2");
    let log = admin.get("/v1/audit/entries?actor=acme-directory").await.is(200).text;
    assert!(
        ["user.create", "user.disable", "user.delete", "denied"].iter().all(|action| log.contains(action)),
        "{log}"
    );
}

#[tokio::test]
async fn a_directory_enables_only_the_accounts_that_it_alone_has_disabled() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "acme"})).await.is(201);
    let acme = directory(&admin, "acme").await;
    let path = format!("{USERS}/acme-sue");
    acme.post(USERS, json!({"userName": "sue"})).await.is(201);
    let activate = async |is_on: bool| acme.put(&path, json!({"userName": "sue", "active": is_on})).await;
    for is_active in [true, false] {
        activate(is_active).await.is(200);
        admin.patch("/v1/users/acme-sue", json!({"disabled": true})).await.is(200);
        activate(true).await.is(403);
        activate(false).await.is(200);
        activate(true).await.is(403);
        admin.patch("/v1/users/acme-sue", json!({"disabled": false})).await.is(200);
    }
    activate(false).await.is(200);
    acme.put(&path, json!({"userName": "sue"})).await.is(200);
    assert_eq!(activate(true).await.is(200).json()["active"], true);
}

/// Returns the first URL that a process prints.
async fn printed_url(output: impl AsyncRead + Unpin) -> String {
    let mut lines = BufReader::new(output).lines();
    loop {
        let line = tokio::time::timeout(WITHIN, lines.next_line()).await.unwrap().unwrap().expect("it prints a URL");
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
async fn browse(page: &str, who: &str) -> Url {
    let mut url = Url::parse(page).unwrap();
    let mut cookies = Vec::<String>::new();
    for _ in ["authorization", "login", "return"] {
        if url.path().starts_with("/interaction/") {
            url.set_query(Some(who));
        }
        let answer = browser().get(url.clone()).header("cookie", cookies.join("; ")).send().await.unwrap();
        let set = answer.headers().get_all("set-cookie").iter();
        cookies.extend(set.map(|cookie| cookie.to_str().unwrap().split(';').next().unwrap().to_owned()));
        url = url.join(answer.headers()["location"].to_str().unwrap()).unwrap();
    }
    url
}

/// Returns the request that finishes a login at a provider.
async fn finish_rejoin(anyone: &Client, provider: &str, who: &str) -> Value {
    let start = json!({"provider": provider, "redirect_uri": "http://127.0.0.1:7/callback"});
    let options = anyone.post("/v1/sessions/oidc/options", start).await.is(200).json();
    let back = browse(options["url"].as_str().unwrap(), who).await;
    let (_, code) = back.query_pairs().find(|(name, _)| name == "code").unwrap_or_else(|| panic!("{back}"));
    json!({"ticket": options["ticket"], "code": code})
}

#[track_caller]
fn refused(answer: Answer, why: &str) {
    let text = answer.problem(401, "credentials-refused").text;
    assert!(text.contains(why), "{text}");
}

#[tokio::test]
async fn people_log_in_at_the_provider_of_their_tenant() {
    let script =
        std::env::var_os("HOLDFAST_PROVIDER").expect("HOLDFAST_PROVIDER names an OpenID provider, as by ./dev test");
    let mut provider = Command::new("node").arg(script).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let issuer = printed_url(provider.stdout.as_mut().unwrap()).await;
    let configure = |bed: &Bed| {
        let [acme, bolt] = ["acme", "bolt"].map(|name| {
            format!("[sessions.oidc.{name}]\ntenant = '{name}'\nclient_id = '{name}'\nissuer = '{issuer}'")
        });
        let before = std::fs::read_to_string(bed.config("eu-1")).unwrap();
        std::fs::write(bed.config("eu-1"), format!("{before}\n{acme}\nclient_secret = 'secret'\n{bolt}\n")).unwrap();
        std::fs::write(bed.path("nodes/eu-1/secret"), "a secret: 100%+\n").unwrap();
    };
    let bed = Bed::start_changed(&["--regions", "eu", "--nodes", "1"], configure).await;
    let anyone = bed.client("eu-1");
    let admin = people::first(&bed, &anyone).await;
    for name in ["acme", "bolt"] {
        admin.post("/v1/tenants", json!({"name": name})).await.is(201);
    }
    let acme = directory(&admin, "acme").await;
    acme.post(USERS, json!({"userName": "carol"})).await.is(201);

    let mut command = Command::new(program());
    command.args(["account", "login", "--sso", "acme", "--api", anyone.base(), "--ca", &bed.path("ca.pem")]);
    let mut login = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let back = browse(&printed_url(login.stderr.as_mut().unwrap()).await, "name=carol").await;
    assert_eq!(browser().get(back.join("?code=x&state=y").unwrap()).send().await.unwrap().status(), 404);
    assert_eq!(browser().get(back).send().await.unwrap().status(), 200);
    let carol = anyone.with(String::from_utf8(login.wait_with_output().await.unwrap().stdout).unwrap().trim());
    assert_eq!(carol.get("/v1/me").await.is(200).json()["user"]["login"], "acme-carol");

    let finish = async |request: &Value| anyone.post("/v1/sessions/oidc", request.clone()).await;
    let one = finish_rejoin(&anyone, "acme", "name=carol").await;
    let other = finish_rejoin(&anyone, "acme", "name=carol").await;
    refused(finish(&json!({"ticket": one["ticket"], "code": other["code"]})).await, "refuses the code");
    finish(&one).await.is(201);
    refused(finish(&one).await, "refuses the code");
    refused(finish(&finish_rejoin(&anyone, "bolt", "name=carol").await).await, "no account");
    let elsewhere = json!({"provider": "acme", "redirect_uri": "http://127.0.0.1:7/other"});
    anyone.post("/v1/sessions/oidc/options", elsewhere).await.problem(422, "invalid");

    // An administrator needs a second factor, at the provider or here.
    let new = json!({"login": "bolt-tina", "person": "Tina", "tenant": "bolt", "password": people::GIVEN,
        "grants": [{"role": "tenant-admin"}]});
    let mut codes = Codes::enrolled(&admin.post("/v1/users", new).await.is(201).json());
    admin.patch("/v1/users/bolt-tina", json!({"sso_name": "tina"})).await.is(200);
    refused(
        anyone.post("/v1/sessions", json!({"login": "bolt-tina", "password": people::GIVEN})).await,
        "login or password is incorrect",
    );
    finish(&finish_rejoin(&anyone, "bolt", "name=tina&amr=pwd").await).await.problem(401, "mfa-required");
    let mut with_code = finish_rejoin(&anyone, "bolt", "name=tina").await;
    with_code["totp"] = codes.next().await.into();
    for request in [with_code, finish_rejoin(&anyone, "bolt", "name=tina&amr=mfa").await] {
        let tina = anyone.with(finish(&request).await.is(201).json()["token"].as_str().unwrap());
        tina.get("/v1/access/people").await.is(200);
    }

    acme.patch(&format!("{USERS}/acme-carol"), deactivation()).await.is(200);
    carol.get("/v1/me").await.problem(401, "session-revoked");
    refused(finish(&finish_rejoin(&anyone, "acme", "name=carol").await).await, "disabled");
    provider.kill().await.unwrap();
    finish(&one).await.problem(503, "provider");
}
