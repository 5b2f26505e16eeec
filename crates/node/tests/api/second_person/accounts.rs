//! The accounts whose credentials a search knows. It learns them from its own requests and their responses, and never
//! guesses one.

use crate::fixture::{Client, PASSWORD, TestResponse};
use crate::globex::{Globex, expect_ok, send, with_bearer};
use identity::password::{self, HashCost};
use identity::totp::{STEP_SECONDS, TotpSecret};
use replica::world::SystemEntropy;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

/// The prefix of the names under which the search can log in at the tenant's identity provider.
pub const OWN_NAME_PREFIX: &str = "searcher-";
const TOTP_STEP_MS: u64 = STEP_SECONDS * 1_000;

pub struct KnownAccounts {
    client: Client,
    by_login: BTreeMap<String, Credentials>,
}

#[derive(Default)]
struct Credentials {
    password: Option<String>,
    totp: Option<TotpSecret>,
    /// The time step of the last one-time code.
    used_step: u64,
    /// The secret of a service account.
    secret: Option<String>,
    token: Option<String>,
}

impl KnownAccounts {
    /// Starts with the credentials of one person, or of the directory.
    pub fn new(globex: &Globex, login: &str) -> Self {
        let totp = globex.client.node.control().user(login).unwrap().totp.clone();
        let credentials = match login {
            "directory" => Credentials { secret: Some(globex.directory_secret.clone()), ..Credentials::default() },
            _ => Credentials { password: Some(PASSWORD.to_owned()), totp, ..Credentials::default() },
        };
        Self { client: globex.client.anonymous(), by_login: BTreeMap::from([(login.to_owned(), credentials)]) }
    }

    pub fn logins(&self) -> Vec<String> {
        self.by_login.keys().cloned().collect()
    }

    /// Notes the credentials in a request that has succeeded, and in its response.
    pub fn learn(&mut self, body: &Value, response: &Value) {
        // Users have a `login`, service accounts a `name`, and users of SCIM an `id`.
        let Some(login) = ["login", "name", "id"].into_iter().find_map(|member| response[member].as_str()) else {
            return;
        };
        let password = body["password"].as_str().map(str::to_owned);
        let secret = response["secret"].as_str().map(str::to_owned);
        let mut parameters = response["totp_uri"].as_str().unwrap_or_default().split(['?', '&']);
        let totp = parameters.find_map(|part| part.strip_prefix("secret=")).and_then(TotpSecret::from_base32);
        let name = response["sso_name"].as_str().or(response["userName"].as_str());
        let is_linked = name.is_some_and(|name| name.starts_with(OWN_NAME_PREFIX));
        if password.is_some() || secret.is_some() || totp.is_some() || is_linked {
            let credentials = self.by_login.entry(login.to_owned()).or_default();
            credentials.password = password.or(credentials.password.take());
            credentials.secret = secret.or(credentials.secret.take());
            credentials.totp = totp.or(credentials.totp.take());
            credentials.token = None;
        }
    }

    /// Sends a request as a known account, which logs in again if its session has ended. Returns `None` if it cannot.
    pub async fn send(&mut self, login: &str, request: &str, body: &Value) -> Option<TestResponse> {
        let credentials = self.by_login.get_mut(login)?;
        for _ in 0..2 {
            if credentials.token.is_none() {
                credentials.token = Box::pin(credentials.obtain_token(&self.client, login)).await;
            }
            let client = with_bearer(&self.client, credentials.token.as_deref()?);
            let response = send(&client, request, body).await;
            if response.status != 401 && !response.text().contains("must-change-password") {
                return Some(response);
            }
            credentials.token = None;
        }
        None
    }
}

impl Credentials {
    /// Returns a token by the first means that works. Logins that must fail are left out: they would lock the address.
    async fn obtain_token(&mut self, client: &Client, login: &str) -> Option<String> {
        if self.secret.is_some() {
            return self.secret.clone();
        }
        let control = client.node.control();
        let account = control.user(login).filter(|account| !account.disabled)?;
        let is_valid = |candidate: &str| password::verify(candidate, Some(&account.password), HashCost::Cheap);
        if self.password.as_deref().is_some_and(is_valid) && (account.totp.is_none() || account.totp == self.totp) {
            return Some(self.log_in(client, login).await);
        }
        // The node has no identity provider. This stands for one that confirms the search's own name and a factor.
        let is_linked =
            control.profile(account.id).sso_name.as_ref().is_some_and(|name| name.starts_with(OWN_NAME_PREFIX));
        if is_linked { client.as_user(login).bearer } else { None }
    }

    /// Logs in with the password. Changes it and enrols a second factor first, if the node demands that.
    async fn log_in(&mut self, client: &Client, login: &str) -> String {
        for _ in 0..3 {
            let code = self.next_code(client).await;
            let body = json!({"login": login, "password": self.password, "totp": code});
            let session = expect_ok(&client.post("/v1/sessions", body).await);
            let token = session["token"].as_str().unwrap().to_owned();
            let session_client = with_bearer(client, &token);
            let me = expect_ok(&session_client.get("/v1/me").await);
            if me["must_change_password"] == true {
                let password = new_password();
                let code = self.next_code(client).await;
                let body = json!({"current": self.password, "new": password, "totp": code});
                expect_ok(&send(&session_client, "PUT /v1/me/password", &body).await);
                self.password = Some(password);
            } else if me["needs_second_factor"] == true {
                let secret = TotpSecret::generate(&SystemEntropy);
                let code = secret.code(client.node.world.clock.wall_ms());
                let body = json!({"current": self.password, "secret": secret.to_base32(), "code": code});
                expect_ok(&send(&session_client, "PUT /v1/me/second-factor", &body).await);
                self.totp = Some(secret);
            } else {
                return token;
            }
        }
        panic!("{login} has a new password and a second factor, and still may do nothing");
    }

    /// Returns an unused one-time code. The node accepts those of three steps; after these, virtual time has to pass.
    async fn next_code(&mut self, client: &Client) -> Option<String> {
        let secret = self.totp.clone()?;
        let now_ms = client.node.world.clock.wall_ms();
        // The margin keeps the code valid while its request is under way.
        self.used_step = (self.used_step + 1).max((now_ms + 5_000) / TOTP_STEP_MS - 1);
        let valid_from_ms = (self.used_step - 1) * TOTP_STEP_MS;
        if now_ms < valid_from_ms {
            tokio::time::sleep(Duration::from_millis(valid_from_ms - now_ms + 100)).await;
        }
        Some(secret.code(self.used_step * TOTP_STEP_MS))
    }
}

/// Returns a password that is similar to no other. It has no vowels, so that it contains no login.
fn new_password() -> String {
    const LETTERS: &[u8] = b"bcfgjkmnpqrvwxz";
    // Each test has its own thread, and so gets the same passwords in every run.
    thread_local!(static COUNT: Cell<u64> = const { Cell::new(0) });
    COUNT.set(COUNT.get() + 1);
    let hash = |index: u8| BuildHasherDefault::<DefaultHasher>::default().hash_one((COUNT.get(), index));
    let letters: String = (0..20).map(|index| char::from(LETTERS[hash(index) as usize % LETTERS.len()])).collect();
    format!("Q9-{letters}")
}
