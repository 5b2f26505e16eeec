//! The people of `holdfast dev`, and their first login.

use crate::connection::Client;
use crate::host::init;
use anyhow::Context as _;
use holdfast_client::{Method, Request};
use iam::types::{ChangePassword, PasswordChanged};
use replica::world::SystemEntropy;

pub(super) const USER: &str = "dev";
/// The analyst's login. The analyst sees the alerts and incidents of all tenants, and none of their records.
pub(super) const ANALYST: &str = "ines";
pub(super) const AGENT: &str = "amira";
pub(super) const AUDITOR: &str = "aurel";
/// The initial password of new users. It is replaced before anybody else learns of the account.
pub(super) const FIRST_PASSWORD: &str = "Quiet-Harbour-Lamp-71";

/// Replaces a new user's initial password, with two one-time codes if it has a second factor. Returns the new password
/// and a session.
pub(super) async fn own_password(
    client: &Client,
    login: &str,
    codes: Option<[String; 2]>,
) -> anyhow::Result<(String, Client)> {
    let (first, totp) = codes.map(|[first, second]| (first, second)).unzip();
    let session = client.login(login, FIRST_PASSWORD, first.as_deref()).await?;
    let password = init::generate_password(login, &SystemEntropy);
    let change = ChangePassword { current: FIRST_PASSWORD.into(), new: password.clone(), totp };
    let prepare = |request: Request| request.json(&change).header("prefer", "return=representation");
    let changed: PasswordChanged = session.send(Method::PUT, "/v1/me/password", prepare).await?.read()?;
    let session =
        changed.session.with_context(|| format!("{login} has no session after the change of the password"))?;
    Ok((password, client.with(&session.token)))
}
