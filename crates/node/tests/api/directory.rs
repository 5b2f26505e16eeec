//! Tests of single sign-on and SCIM with the claims and requests that Entra ID and Okta document.

use crate::fixture::{CLIENT_ADDRESS, Client, TestResponse};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use iam::accounts::login_methods::{LoginMethods, SessionsConfig};
use identity::totp::TotpSecret;
use identity::{Account, Profile};
use keyring::SigningKey;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use replica::world::SystemEntropy;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::net::TcpListener;

const USERS: &str = "/scim/v2/Users";
const DANA: &str = "/scim/v2/Users/acme-dana";
const OBJECT_ID: &str = "0a21f0f2-8d2a-4f8e-bf98-7363c4aed4ef";
const ENTRA_SETTINGS: &str = "claim = 'oid'\nmatch_by = 'external_id'\nlocalhost = true";

/// A node whose tenant `acme` has a directory, which has created dana.
struct Acme {
    alice: Client,
    directory: Client,
}

impl Acme {
    async fn start() -> Self {
        let alice = Client::start("alice").await;
        let grants = json!([{"role": "provisioner"}]);
        let account =
            json!({"name": "acme-directory", "tenant": "acme", "grants": grants, "networks": [CLIENT_ADDRESS]});
        let mut directory = alice.clone();
        directory.bearer =
            expect_status(201, &alice.post("/v1/programs", account).await)["secret"].as_str().map(str::to_owned);
        let dana = json!({"userName": "dana@acme.example", "externalId": OBJECT_ID, "active": true, "roles": [],
            "emails": [{"primary": true, "type": "work", "value": "dana.ott@acme.example"}]});
        expect_status(201, &directory.post(USERS, dana).await);
        Self { alice, directory }
    }

    /// Starts a provider, and configures it with further settings. Time is real from here on, because of its socket.
    async fn with_provider(self, settings: &str) -> Self {
        tokio::time::resume();
        let issuer = MockProvider::start().await;
        let text = format!("[oidc.acme]\ntenant = 'acme'\nclient_id = 'us'\nissuer = '{issuer}'\n{settings}");
        let logins = LoginMethods::open(&toml::from_str::<SessionsConfig>(&text).unwrap(), 1).unwrap();
        assert!(self.alice.topics.accounts.login_methods.set(logins).is_ok());
        self
    }

    async fn make_strict(&self) {
        // The directory's owner has no attestations, which would cost the directory its role.
        expect_status(200, &self.alice.send_json("PUT", "/v1/access/concept", &[], json!({"needs": []})).await);
        expect_status(
            200,
            &self
                .alice
                .as_user("alice")
                .send_json("PATCH", "/v1/tenants/acme/strict", &[], json!({"enabled": true}))
                .await,
        );
    }

    async fn patch(&self, path: &str, operations: Value) -> TestResponse {
        self.directory.send_json("PATCH", path, &[], json!({"Operations": operations})).await
    }

    /// Starts a login as the command line does.
    async fn login_options(&self) -> Value {
        let start = json!({"provider": "acme", "redirect_uri": "http://127.0.0.1:7/callback"});
        expect_status(200, &self.alice.anonymous().post("/v1/sessions/oidc/options", start).await)
    }

    /// Logs in through the provider, which returns `claims` in the ID token and `user_info` at its UserInfo endpoint.
    async fn log_in(&self, mut claims: Value, user_info: Value, totp: Option<String>) -> TestResponse {
        let options = self.login_options().await;
        let nonce = options["url"].as_str().unwrap().split('&').find_map(|part| part.strip_prefix("nonce="));
        claims["nonce"] = json!(nonce);
        claims["exp"] = json!(self.alice.node.now_ms() / 1000 + 3600);
        let code = BASE64.encode(json!({"claims": claims, "user_info": user_info}).to_string());
        let login = json!({"ticket": options["ticket"], "code": code, "totp": totp});
        self.alice.anonymous().post("/v1/sessions/oidc", login).await
    }

    fn session(&self, login: &TestResponse) -> Client {
        let mut client = self.alice.clone();
        client.bearer = expect_status(201, login)["token"].as_str().map(str::to_owned);
        client
    }
}

/// An OpenID provider without a login page. A code is also the access token, and contains the claims to return.
struct MockProvider {
    issuer: String,
    key: SigningKey,
}

impl MockProvider {
    /// Returns the issuer. The provider ends with the test's runtime.
    async fn start() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let provider = Self { issuer: issuer.clone(), key: SigningKey::generate(&SystemEntropy) };
        let router = Router::new()
            .route("/.well-known/openid-configuration", get(Self::discovery))
            .route("/keys", get(Self::keys))
            .route("/token", post(Self::token))
            .route("/userinfo", get(Self::user_info))
            .with_state(Arc::new(provider));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        issuer
    }

    async fn discovery(State(provider): State<Arc<Self>>) -> Json<Value> {
        let url = |path: &str| format!("{}/{path}", provider.issuer);
        Json(json!({"issuer": provider.issuer, "authorization_endpoint": url("authorize"), "jwks_uri": url("keys"),
            "token_endpoint": url("token"), "userinfo_endpoint": url("userinfo")}))
    }

    async fn keys(State(provider): State<Arc<Self>>) -> Json<Value> {
        let public_key = BASE64.encode(provider.key.verifying_key().as_bytes());
        Json(json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public_key}]}))
    }

    async fn token(State(provider): State<Arc<Self>>, form: String) -> Json<Value> {
        let code = form.split('&').find_map(|part| part.strip_prefix("code=")).unwrap();
        let mut claims = decode_code(code)["claims"].take();
        claims["iss"] = json!(provider.issuer);
        claims["aud"] = json!("us");
        let signed = [json!({"alg": "EdDSA"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = BASE64.encode(provider.key.sign(signed.as_bytes()).as_bytes());
        Json(json!({"token_type": "Bearer", "access_token": code, "id_token": format!("{signed}.{signature}")}))
    }

    async fn user_info(headers: HeaderMap) -> (StatusCode, Json<Value>) {
        let token = headers["authorization"].to_str().unwrap().strip_prefix("Bearer ").unwrap();
        match decode_code(token)["user_info"].take() {
            Value::Null => (StatusCode::UNAUTHORIZED, Json(json!({"error": "invalid_token"}))),
            claims => (StatusCode::OK, Json(claims)),
        }
    }
}

fn decode_code(code: &str) -> Value {
    serde_json::from_slice(&BASE64.decode(code).unwrap()).unwrap()
}

#[track_caller]
fn expect_status(status: u16, response: &TestResponse) -> Value {
    assert_eq!(response.status, status, "{}", response.text());
    response.json()
}

#[track_caller]
fn expect_refusal(response: &TestResponse, reason: &str) {
    assert!(expect_status(401, response)["detail"].as_str().unwrap().contains(reason), "{}", response.text());
}

/// Returns claims of Entra ID, whose subject differs for each application.
fn entra_claims(object_id: &str, methods: &[&str]) -> Value {
    json!({"sub": "AAAAAAAAAAAAAAAAAAAAAIkzqFVrSaSaFHy782bbtaQ", "oid": object_id, "amr": methods})
}

#[tokio::test(start_paused = true)]
async fn entra_id_login_matches_object_id() {
    let acme = Acme::start().await.with_provider(ENTRA_SETTINGS).await;
    let url = acme.login_options().await["url"].to_string();
    assert!(url.contains("redirect_uri=http%3A%2F%2Flocalhost%3A7%2Fcallback&scope=openid+profile&"), "{url}");
    let login = acme.log_in(entra_claims(OBJECT_ID, &["pwd"]), Value::Null, None).await;
    assert_eq!(expect_status(201, &login)["user"]["login"], "acme-dana");
    expect_refusal(&acme.log_in(entra_claims("dana@acme.example", &["pwd"]), Value::Null, None).await, "no account");
    let duplicate = acme.directory.post(USERS, json!({"userName": "eve", "externalId": OBJECT_ID})).await;
    assert_eq!(expect_status(409, &duplicate)["scimType"], "uniqueness");

    expect_status(200, &acme.patch(DANA, json!([{"op": "Replace", "path": "externalId", "value": "other"}])).await);
    assert_eq!(acme.session(&login).get("/v1/me").await.problem_type(), "session-revoked");
}

#[tokio::test(start_paused = true)]
async fn sso_login_is_refused_when_external_id_is_ambiguous() {
    let acme = Acme::start().await;
    expect_status(201, &acme.directory.post(USERS, json!({"userName": "eve", "externalId": OBJECT_ID})).await);
    let acme = acme.with_provider(ENTRA_SETTINGS).await;
    expect_refusal(&acme.log_in(entra_claims(OBJECT_ID, &["pwd"]), Value::Null, None).await, "several accounts");
}

#[tokio::test(start_paused = true)]
async fn scim_rejects_duplicate_external_id_when_sso_uses_it() {
    let acme = Acme::start().await.with_provider(ENTRA_SETTINGS).await;
    expect_status(409, &acme.directory.post(USERS, json!({"userName": "eve", "externalId": OBJECT_ID})).await);
    expect_status(201, &acme.directory.post(USERS, json!({"userName": "eve"})).await);
    let set_external_id = json!([{"op": "add", "path": "externalId", "value": OBJECT_ID}]);
    expect_status(409, &acme.patch("/scim/v2/Users/acme-eve", set_external_id.clone()).await);
    assert_eq!(acme.directory.send("DELETE", DANA, &[], "").await.status, 204);
    expect_status(200, &acme.patch("/scim/v2/Users/acme-eve", set_external_id).await);
}

#[tokio::test(start_paused = true)]
async fn okta_email_is_verified_via_user_info() {
    let acme = Acme::start().await.with_provider("claim = 'email'").await;
    let claims = json!({"sub": "00uid4BxXw6I6TV4m0g3", "email": "Dana@acme.example", "amr": ["pwd"]});
    let info = |sub: &Value, verified: bool| json!({"sub": sub, "email": claims["email"], "email_verified": verified});
    let login = acme.log_in(claims.clone(), info(&claims["sub"], true), None).await;
    assert_eq!(expect_status(201, &login)["user"]["login"], "acme-dana");
    expect_refusal(&acme.log_in(claims.clone(), info(&claims["sub"], false), None).await, "not verified");
    expect_refusal(&acme.log_in(claims.clone(), info(&json!("00uother"), true), None).await, "another person");
    assert_eq!(acme.log_in(claims.clone(), Value::Null, None).await.problem_type(), "provider");
}

#[tokio::test(start_paused = true)]
async fn sso_login_in_strict_mode_requires_mfa() {
    let acme = Acme::start().await.with_provider(ENTRA_SETTINGS).await;
    acme.make_strict().await;
    let mfa_session =
        acme.session(&acme.log_in(entra_claims(OBJECT_ID, &["pwd", "totp", "mfa"]), Value::Null, None).await);
    expect_status(200, &mfa_session.get("/v1/access/requests").await);

    let claims = entra_claims(OBJECT_ID, &["pwd"]);
    let first = acme.session(&acme.log_in(claims.clone(), Value::Null, None).await);
    assert_eq!(expect_status(200, &first.get("/v1/me").await)["needs_second_factor"], true);
    assert_eq!(first.get("/v1/access/requests").await.problem_type(), "mfa-required");
    let secret = TotpSecret::generate(&SystemEntropy);
    let now_ms = first.node.now_ms();
    let enrolment = json!({"current": "", "secret": secret.to_base32(), "code": secret.code(now_ms)});
    expect_status(200, &first.send_json("PUT", "/v1/me/second-factor", &[], enrolment).await);

    assert_eq!(acme.log_in(claims.clone(), Value::Null, None).await.problem_type(), "mfa-required");
    let second = acme.session(&acme.log_in(claims, Value::Null, Some(secret.code(now_ms + 30_000))).await);
    expect_status(200, &second.get("/v1/access/requests").await);
}

#[tokio::test(start_paused = true)]
async fn sso_provider_list_includes_only_providers_with_console_redirect() {
    let settings = "[oidc.bolt]\ntenant = 'bolt'\nclient_id = 'us'\nissuer = 'https://id.bolt.example'\n\
                    redirect_uris = ['https://eu-1.example:7401/console']";
    let acme = Acme::start().await.with_provider(settings).await;
    let listed = acme.alice.anonymous().get("/v1/sessions/oidc/providers").await;
    assert_eq!(expect_status(200, &listed), json!({"providers": ["bolt"]}));
}

#[tokio::test(start_paused = true)]
async fn scim_supports_entra_manager_and_filters() {
    let acme = Acme::start().await;
    expect_status(201, &acme.directory.post(USERS, json!({"userName": "sue@acme.example"})).await);
    let sue = json!([{"$ref": "https://node/scim/v2/Users/acme-sue", "value": "acme-sue"}]);
    expect_status(200, &acme.patch(DANA, json!([{"op": "Add", "path": "manager", "value": sue}])).await);
    let control = acme.alice.node.control();
    let id = |login: &str| control.user(login).unwrap().id;
    assert_eq!(control.profile(id("acme-dana")).superior, Some(id("acme-sue")));
    let by_id = format!(r#"externalId eq "{OBJECT_ID}""#);
    for (filter, expected) in [
        (r#"emails[type eq "work"].value eq "dana.ott@acme.example""#, Some("acme-dana")),
        (r#"id eq "acme-dana" and manager eq "acme-sue""#, Some("acme-dana")),
        (r#"id eq "acme-sue" and manager eq "acme-sue""#, None),
        (by_id.as_str(), Some("acme-dana")),
    ] {
        let query = filter.replace(' ', "+").replace('"', "%22").replace('[', "%5B").replace(']', "%5D");
        let page = expect_status(200, &acme.directory.get(&format!("{USERS}?filter={query}&attributes=id")).await);
        assert_eq!(page["totalResults"], usize::from(expected.is_some()), "{filter}");
        assert_eq!(page["Resources"][0]["id"].as_str(), expected, "{filter}");
    }
}

fn rename_and_deactivate(name: &str) -> Value {
    json!([{"op": "Replace", "path": "userName", "value": name}, {"op": "Replace", "path": "active", "value": "False"}])
}

#[tokio::test(start_paused = true)]
async fn scim_deactivation_applies_while_accompanying_rename_awaits_approval() {
    let acme = Acme::start().await;
    let grants = json!({"grants": [{"role": "tenant-admin"}]});
    expect_status(201, &acme.directory.post(USERS, json!({"userName": "sue"})).await);
    for path in ["/v1/users/acme-dana", "/v1/users/acme-sue"] {
        expect_status(200, &acme.alice.send_json("PATCH", path, &[], grants.clone()).await);
    }
    acme.make_strict().await;

    let response = acme.patch(DANA, rename_and_deactivate("gone@acme.example")).await;
    let error = expect_status(403, &response);
    assert_eq!(response.header("content-type"), "application/scim+json");
    assert_eq!(error["schemas"], json!(["urn:ietf:params:scim:api:messages:2.0:Error"]));
    assert_eq!(error["status"], "403");
    assert!(error["detail"].as_str().unwrap().contains("holdfast proposals approve 1"), "{error}");
    let dana = expect_status(200, &acme.directory.get(DANA).await);
    assert_eq!(json!([dana["userName"], dana["active"]]), json!(["dana@acme.example", false]));

    // The directory's owner may know its secret, and so is no second person.
    for (approver, status) in [("alice", 403), ("acme-sue", 200)] {
        expect_status(
            status,
            &acme.alice.as_user(approver).post("/v1/access/proposals/1", json!({"approve": true})).await,
        );
    }
    let dana = expect_status(200, &acme.patch(DANA, rename_and_deactivate("gone@acme.example")).await);
    assert_eq!(json!([dana["userName"], dana["active"]]), json!(["gone@acme.example", false]));
}

#[tokio::test(start_paused = true)]
async fn scim_deactivation_applies_despite_conflicting_rename() {
    let acme = Acme::start().await;
    expect_status(201, &acme.directory.post(USERS, json!({"userName": "sue"})).await);
    expect_status(409, &acme.patch(DANA, rename_and_deactivate("sue")).await);
    assert_eq!(expect_status(200, &acme.directory.get(DANA).await)["active"], false);
}

#[tokio::test(start_paused = true)]
async fn scim_reenables_legacy_account_only_if_scim_disabled_it() {
    let acme = Acme::start().await;
    let activate =
        async |is_active: bool| acme.patch(DANA, json!([{"op": "replace", "value": {"active": is_active}}])).await;
    let change = async |changes: Value| acme.alice.send_json("PATCH", "/v1/users/acme-dana", &[], changes).await;
    let disable_as_old_release = async |scim: Option<String>, action, resource: &str| {
        expect_status(200, &activate(false).await);
        let control = acme.alice.node.control();
        let mut account = Account::clone(control.user("acme-dana").unwrap());
        let mut profile = Profile::clone(&control.profile(account.id));
        account.epoch += 1;
        profile.version += 1;
        profile.scim_attributes = scim.or(profile.scim_attributes);
        let draft = AuditDraft { resource: Some(resource.into()), ..AuditDraft::new(action) };
        let change = ControlCommand::UpsertUser { account, profile, draft };
        assert!(matches!(acme.alice.node.propose_control(&change).await.unwrap(), ControlOutcome::User(_)));
    };
    let without_note = Some(json!({"userName": "dana@acme.example", "active": false}).to_string());
    disable_as_old_release(without_note.clone(), audit::Action::UserUpdate, "users/acme-dana").await;
    expect_status(200, &activate(false).await);
    expect_status(200, &activate(true).await);
    // An administrator has disabled it too.
    for (scim, resource) in [(without_note, "users/acme-dana"), (None, "changes/c1/users/acme-dana")] {
        disable_as_old_release(scim, audit::Action::UserDisable, resource).await;
        expect_status(403, &activate(true).await);
        expect_status(200, &activate(false).await);
        expect_status(403, &activate(true).await);
        expect_status(200, &change(json!({"disabled": false})).await);
    }
    expect_status(200, &activate(false).await);
    expect_status(200, &change(json!({"person": "Dana Ott"})).await);
    expect_status(200, &activate(true).await);
}
