//! The accounts whose credentials a search knows. It learns them from its own requests and their responses, and never
//! guesses one.

use crate::fixture::{Answer, Client, PASSWORD};
use crate::globex::{Globex, accepted, send, with_bearer};
use identity::password::{self, HashCost};
use identity::totp::{STEP_SECONDS, TotpSecret};
use replica::world::SystemEntropy;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

/// The prefix of the names under which the search can log in at the tenant's identity provider.
pub const OWN_NAME: &str = "searcher-";
const STEP_MS: u64 = STEP_SECONDS * 1_000;

pub struct Accounts {
    client: Client,
    known: BTreeMap<String, Credentials>,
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

impl Accounts {
    /// Starts with the credentials of one person, or of the directory.
    pub fn new(globex: &Globex, login: &str) -> Self {
        let totp = globex.client.node.control().user(login).unwrap().totp.clone();
        let credentials = match login {
            "directory" => Credentials { secret: Some(globex.directory.clone()), ..Credentials::default() },
            _ => Credentials { password: Some(PASSWORD.to_owned()), totp, ..Credentials::default() },
        };
        Self { client: globex.client.anonymous(), known: BTreeMap::from([(login.to_owned(), credentials)]) }
    }

    pub fn logins(&self) -> Vec<String> {
        self.known.keys().cloned().collect()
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
        let is_linked = name.is_some_and(|name| name.starts_with(OWN_NAME));
        if password.is_some() || secret.is_some() || totp.is_some() || is_linked {
            let known = self.known.entry(login.to_owned()).or_default();
            known.password = password.or(known.password.take());
            known.secret = secret.or(known.secret.take());
            known.totp = totp.or(known.totp.take());
            known.token = None;
        }
    }

    /// Sends a request as a known account, which logs in again if its session has ended. Returns `None` if it cannot.
    pub async fn send(&mut self, login: &str, request: &str, body: &Value) -> Option<Answer> {
        let known = self.known.get_mut(login)?;
        for _ in 0..2 {
            if known.token.is_none() {
                known.token = Box::pin(known.token_for(&self.client, login)).await;
            }
            let client = with_bearer(&self.client, known.token.as_deref()?);
            let answer = send(&client, request, body).await;
            if answer.status != 401 && !answer.text().contains("must-change-password") {
                return Some(answer);
            }
            known.token = None;
        }
        None
    }
}

impl Credentials {
    /// Returns a token by the first means that works. Logins that must fail are left out: they would lock the address.
    async fn token_for(&mut self, client: &Client, login: &str) -> Option<String> {
        if self.secret.is_some() {
            return self.secret.clone();
        }
        let control = client.node.control();
        let account = control.user(login).filter(|account| !account.disabled)?;
        let is_right = |known: &str| password::verify(known, Some(&account.password), HashCost::Cheap);
        if self.password.as_deref().is_some_and(is_right) && (account.totp.is_none() || account.totp == self.totp) {
            return Some(self.log_in(client, login).await);
        }
        // The node has no identity provider. This stands for one that confirms the search's own name and a factor.
        let is_linked = control.profile(account.id).sso_name.as_ref().is_some_and(|name| name.starts_with(OWN_NAME));
        if is_linked { client.of(login).bearer } else { None }
    }

    /// Logs in with the password. Changes it and enrols a second factor first, if the node demands that.
    async fn log_in(&mut self, client: &Client, login: &str) -> String {
        for _ in 0..3 {
            let code = self.code(client).await;
            let body = json!({"login": login, "password": self.password, "totp": code});
            let session = accepted(&client.post("/v1/sessions", body).await);
            let token = session["token"].as_str().unwrap().to_owned();
            let own = with_bearer(client, &token);
            let me = accepted(&own.get("/v1/me").await);
            if me["must_change_password"] == true {
                let new = new_password();
                let code = self.code(client).await;
                let body = json!({"current": self.password, "new": new, "totp": code});
                accepted(&send(&own, "PUT /v1/me/password", &body).await);
                self.password = Some(new);
            } else if me["needs_second_factor"] == true {
                let secret = TotpSecret::generate(&SystemEntropy);
                let code = secret.code(client.node.world.clock.wall_ms());
                let body = json!({"current": self.password, "secret": secret.to_base32(), "code": code});
                accepted(&send(&own, "PUT /v1/me/second-factor", &body).await);
                self.totp = Some(secret);
            } else {
                return token;
            }
        }
        panic!("{login} has a new password and a second factor, and still may do nothing");
    }

    /// Returns an unused one-time code. The node accepts those of three steps; after these, virtual time has to pass.
    async fn code(&mut self, client: &Client) -> Option<String> {
        let secret = self.totp.clone()?;
        let now_ms = client.node.world.clock.wall_ms();
        // The margin keeps the code valid while its request is under way.
        self.used_step = (self.used_step + 1).max((now_ms + 5_000) / STEP_MS - 1);
        let valid_ms = (self.used_step - 1) * STEP_MS;
        if now_ms < valid_ms {
            tokio::time::sleep(Duration::from_millis(valid_ms - now_ms + 100)).await;
        }
        Some(secret.code(self.used_step * STEP_MS))
    }
}

/// Returns a password that is similar to no other. It has no vowels, so that it contains no login.
fn new_password() -> String {
    const LETTERS: &[u8] = b"bcfgjkmnpqrvwxz";
    // Each test has its own thread, and so gets the same passwords in every run.
    thread_local!(static COUNT: Cell<u64> = const { Cell::new(0) });
    COUNT.set(COUNT.get() + 1);
    let hash = |place: u8| BuildHasherDefault::<DefaultHasher>::default().hash_one((COUNT.get(), place));
    let letters: String = (0..20).map(|place| char::from(LETTERS[hash(place) as usize % LETTERS.len()])).collect();
    format!("Q9-{letters}")
}
