//! The people of `holdfast dev`, and their first login.

use crate::accounts::grants::parse_grant;
use crate::connection::Client;
use crate::host::init;
use anyhow::Context as _;
use holdfast_client::{Method, Request};
use iam::types::{ChangePassword, CreatedUser, NewUser, PasswordChangeResponse};
use identity::totp::{STEP_SECONDS, TotpSecret};
use model::time::Clock as _;
use replica::world::{SystemClock, SystemEntropy};
use std::time::Duration;
use store::types::NewTenant;

pub(super) const OPERATOR: &str = "ada";
pub(super) const DEVELOPER: &str = "dev";
/// The analyst's login. The analyst sees the alerts and incidents of all tenants, and none of their records.
pub(super) const ANALYST: &str = "ines";
pub(super) const AGENT: &str = "amira";
pub(super) const AUDITOR: &str = "aurel";
/// The administrator of the second customer, who only writes its samples.
pub(super) const SECOND_ADMIN: &str = "birch-bea";
/// The initial password of new users. It is replaced before anybody else learns of the account.
pub(super) const INITIAL_PASSWORD: &str = "Quiet-Harbour-Lamp-71";

/// Replaces a new user's initial password, with two one-time codes if it has a second factor. Returns the new password
/// and a session.
pub(super) async fn replace_initial_password(
    client: &Client,
    login: &str,
    codes: Option<[String; 2]>,
) -> anyhow::Result<(String, Client)> {
    let (first, totp) = codes.map(|[first, second]| (first, second)).unzip();
    let session = client.login(login, INITIAL_PASSWORD, first.as_deref()).await?;
    change_password(&session, login, INITIAL_PASSWORD, totp).await
}

/// Replaces a password by a generated one, and returns that and a new session.
pub(super) async fn change_password(
    session: &Client,
    login: &str,
    current: &str,
    totp: Option<String>,
) -> anyhow::Result<(String, Client)> {
    let password = init::generate_password(login, &SystemEntropy);
    let change = ChangePassword { current: current.into(), new: password.clone(), totp };
    let prepare = |request: Request| request.json(&change).header("prefer", "return=representation");
    let changed: PasswordChangeResponse = session.send(Method::PUT, "/v1/me/password", prepare).await?.parse()?;
    let new = changed.session.with_context(|| format!("{login} has no session after the change of the password"))?;
    Ok((password, session.with_token(&new.token)))
}

pub(super) fn new_user(login: &str, person: &str, tenant: Option<&str>, roles: &str) -> NewUser {
    let grants = roles.split(' ').map(|role| parse_grant(role.into(), &[])).collect();
    let login = login.into();
    let person = person.into();
    let tenant = tenant.map(Into::into);
    NewUser { login, person, tenant, password: INITIAL_PASSWORD.into(), grants, change: None }
}

/// Creates a tenant with one person who has all roles. Returns her password, her TOTP secret and her session.
pub(super) async fn create_tenant_with_admin(
    operator: &Client,
    tenant: &str,
    login: &str,
    person: &str,
) -> anyhow::Result<(String, String, Client)> {
    let new = NewTenant { name: tenant.into(), allowed_regions: Vec::new(), continuity_class: 0 };
    operator.post("/v1/tenants", &new).await?;
    let user = new_user(login, person, Some(tenant), "tenant-admin agent auditor soc");
    let CreatedUser { totp_uri, .. } = operator.post("/v1/users", &user).await?.parse()?;
    let uri = totp_uri.context("the new administrator has no TOTP URI")?;
    let totp = uri.split_once("secret=").and_then(|(_, rest)| rest.split('&').next());
    let totp = totp.context("the TOTP URI has no secret")?;
    // The code of the next time step is left for the console.
    let [first, second, _] = totp_codes(totp).await?;
    let (password, session) = replace_initial_password(operator, login, Some([first, second])).await?;
    Ok((password, totp.to_owned(), session))
}

/// Returns the TOTP codes of the previous, current and next time step. The server accepts each once, in this order.
/// Just before the end of a step it waits for the next one, because the first code would expire before it is used.
pub(super) async fn totp_codes(secret: &str) -> anyhow::Result<[String; 3]> {
    const MARGIN_MS: u64 = 3_000;
    let secret = TotpSecret::from_base32(secret).context("not a base32 secret")?;
    let step_ms = STEP_SECONDS * 1_000;
    let clock = SystemClock::new();
    let remaining_ms = step_ms - clock.wall_ms() % step_ms;
    if remaining_ms < MARGIN_MS {
        tokio::time::sleep(Duration::from_millis(remaining_ms)).await;
    }
    let now_ms = clock.wall_ms();
    Ok([now_ms - step_ms, now_ms, now_ms + step_ms].map(|time_ms| secret.code(time_ms)))
}
