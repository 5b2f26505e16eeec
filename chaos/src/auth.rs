//! Logs in as a user would: with a password, a one-time code, and a new password at the first login.

use crate::client::{ApiClient, ApiResponse, Endpoint, api_request};
use anyhow::{Context as _, Result, bail};
use holdfast_client::Method;
use serde_json::json;
use std::time::{Duration, Instant, SystemTime};
use totp_rs::{Algorithm, Builder, Secret, Totp};

const STEP_SECONDS: u64 = 30;
/// The time within which a new account or password must reach the node that handles the login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two attempts. Refused logins count against the account, so there are few.
const RETRY_INTERVAL: Duration = Duration::from_millis(700);

/// A device that generates one-time codes. Each code is used once.
pub struct Authenticator {
    totp: Totp,
    last_used_step: u64,
}

impl Authenticator {
    /// Creates an authenticator from a secret in base32.
    pub fn new(secret: &str) -> Result<Self> {
        let secret = Secret::try_from_base32(secret.trim())
            .map_err(|error| anyhow::anyhow!("TOTP secret is not base32: {error}"))?;
        let builder = Builder::new().with_algorithm(Algorithm::SHA1).with_digits(6).with_skew(1);
        let builder = builder.with_step_duration(STEP_SECONDS).with_secret(secret).with_account_name("drill");
        let totp = builder.build().map_err(|error| anyhow::anyhow!("invalid TOTP parameters: {error}"))?;
        Ok(Self { totp, last_used_step: 0 })
    }

    /// Creates an authenticator from the `otpauth://` URI of an enrolment.
    pub fn from_uri(uri: &str) -> Result<Self> {
        let secret = uri.split(['?', '&']).find_map(|part| part.strip_prefix("secret="));
        Self::new(secret.context("enrolment URI has no secret")?)
    }

    /// Returns the code for a timestamp, whether or not it was used.
    pub fn code_at(&self, unix_seconds: u64) -> String {
        self.totp.generate(unix_seconds).to_string()
    }

    /// Returns an unused code. Waits for the next one if necessary.
    ///
    /// The server accepts the codes of the previous, the current and the next 30-second step, each only after those
    /// before it.
    pub async fn next_code(&mut self) -> String {
        loop {
            let seconds = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
            let step = next_step(seconds / STEP_SECONDS, self.last_used_step);
            if let Some(step) = step {
                self.last_used_step = step;
                return self.totp.generate(step * STEP_SECONDS).to_string();
            }
            let remaining_s = STEP_SECONDS - seconds % STEP_SECONDS;
            tokio::time::sleep(Duration::from_secs(remaining_s)).await;
        }
    }
}

/// Returns the earliest step that is later than the last used one and still accepted.
fn next_step(current_step: u64, last_used_step: u64) -> Option<u64> {
    // The server still accepts the code of the previous step.
    let step = (last_used_step + 1).max(current_step.saturating_sub(1));
    (step <= current_step + 1).then_some(step)
}

/// A logged-in user's session.
#[derive(Clone, Debug)]
pub struct Session {
    /// The bearer token.
    pub token: String,
    /// The server's id of the login request.
    pub request_id: String,
    /// Whether the user must change the password before anything else.
    pub must_change_password: bool,
}

/// Tries to log in once.
pub async fn try_login(
    client: &ApiClient,
    endpoint: &Endpoint,
    login: &str,
    password: &str,
    code: Option<&str>,
) -> Result<ApiResponse> {
    let body = json!({"login": login, "password": password, "totp": code});
    let request = api_request(Method::POST, "/v1/sessions", "").json(&body);
    client
        .send(endpoint, &request)
        .await
        .map_err(|error| anyhow::anyhow!("login of {login} at {}: {error}", endpoint.node))
}

/// Logs in. Retries for a while, because the account may not have reached this node yet.
pub async fn log_in(
    client: &ApiClient,
    endpoint: &Endpoint,
    login: &str,
    password: &str,
    mut authenticator: Option<&mut Authenticator>,
) -> Result<Session> {
    let deadline = Instant::now() + LOGIN_TIMEOUT;
    loop {
        let code = match authenticator.as_mut() {
            Some(authenticator) => Some(authenticator.next_code().await),
            None => None,
        };
        let response = match try_login(client, endpoint, login, password, code.as_deref()).await {
            // The node may be overloaded.
            Err(_) if Instant::now() < deadline => {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            response => response?,
        };
        if response.is_success() {
            let token = response.body["token"].as_str().context("login response has no token")?.to_owned();
            let must_change_password = response.body["must_change_password"].as_bool().unwrap_or(false);
            return Ok(Session { token, request_id: response.request_id, must_change_password });
        }
        if Instant::now() >= deadline || !matches!(response.status, 401 | 503) {
            bail!("login of {login} at {}: {}", endpoint.node, response.describe_problem());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Changes the password that an administrator chose. This ends the session.
pub async fn change_password(
    client: &ApiClient,
    endpoint: &Endpoint,
    session: &Session,
    passwords: (&str, &str),
    authenticator: Option<&mut Authenticator>,
) -> Result<ApiResponse> {
    let code = match authenticator {
        Some(authenticator) => Some(authenticator.next_code().await),
        None => None,
    };
    let body = json!({"current": passwords.0, "new": passwords.1, "totp": code});
    client.send_ok(endpoint, &api_request(Method::PUT, "/v1/me/password", &session.token).json(&body)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totp_client_picks_unused_time_step_within_accepted_window() {
        assert_eq!(next_step(100, 0), Some(99));
        assert_eq!(next_step(100, 99), Some(100));
        assert_eq!(next_step(100, 100), Some(101));
        assert_eq!(next_step(100, 101), None);
    }

    #[test]
    fn totp_authenticator_parses_enrolment_uri() {
        let uri = "otpauth://totp/Holdfast%20demo:carol?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ&issuer=Holdfast";
        let authenticator = Authenticator::from_uri(uri).unwrap();
        // RFC 6238, appendix B.
        assert_eq!(authenticator.totp.generate(59).to_string(), "287082");
        assert!(Authenticator::from_uri("otpauth://totp/x").is_err());
    }
}
