//! The bucket of `holdfast dev`, and the service account whose credentials may do everything in S3.

use crate::accounts::grants::parse_grant;
use crate::accounts::{s3_credentials, service_accounts};
use crate::connection::{Client, error_kind};
use crate::terminal::show::now_ms;
use anyhow::Result;
use holdfast_client::Kind;
use iam::types::{NewSecret, NewServiceAccount, S3Credentials, ServiceAccountChanges};
use model::duration::DAY_MS;
use node::config::{Config, S3Config};
use serde_json::json;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;
use tokio::time::Instant;

pub(super) const BUCKET: &str = "recordings";
pub(super) const NAME: &str = "dev-recorder";
/// At startup, a secret that expires sooner than this is replaced.
const SECRET_REMAINING_MS_MIN: u64 = 30 * DAY_MS;
/// The time for which a ready node with the folder of an earlier release may still be raising its feature version.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Gives a listener to the folder of an earlier release: on the port after `last_port`, or else on any free one.
pub(super) fn configure_listener(config: &mut Config, last_port: u16) {
    config.s3.get_or_insert_with(|| {
        let next = last_port.checked_add(1).filter(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
        S3Config::new((Ipv4Addr::LOCALHOST, next.unwrap_or(0)).into())
    });
}

/// Creates the service account and the bucket unless they exist. `secret` holds the secret from the last start, and is
/// updated.
pub(super) async fn set_up(admin: &Client, tenant: &str, secret: &mut Option<String>) -> Result<S3Credentials> {
    let deadline = Instant::now() + UPGRADE_TIMEOUT;
    let is_upgrading = |error: &anyhow::Error| {
        error_kind(error) == Some(Kind::Conflict)
            && format!("{error:#}").contains("upgrade")
            && Instant::now() < deadline
    };
    loop {
        match try_set_up(admin, tenant, secret).await {
            Err(error) if is_upgrading(&error) => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

async fn try_set_up(admin: &Client, tenant: &str, secret: &mut Option<String>) -> Result<S3Credentials> {
    let recorder = match secret.as_deref().map(|secret| admin.with_token(secret)) {
        Some(existing) if existing.me().await.is_ok_and(|me| me.expires_ms > now_ms() + SECRET_REMAINING_MS_MIN) => {
            existing
        }
        _ => {
            let next = issue_secret(admin, tenant).await?;
            admin.with_token(secret.insert(next))
        }
    };
    let buckets = format!("/v1/tenants/{tenant}/buckets");
    if recorder.get(&format!("{buckets}/{BUCKET}")).await.is_err() {
        recorder.post(&buckets, &json!({"name": BUCKET})).await?;
    }
    recorder.post_empty(s3_credentials::PATH).await?.parse()
}

async fn issue_secret(admin: &Client, tenant: &str) -> Result<String> {
    let new = NewServiceAccount {
        name: NAME.into(),
        tenant: Some(tenant.into()),
        owner: None,
        grants: ["agent", "bucket-admin", "custodian"].map(|role| parse_grant(role.into(), &[])).into(),
        expires_ms: None,
        networks: Vec::new(),
    };
    let listed = admin.get(service_accounts::PATH).await?;
    let exists =
        listed.0["programs"].as_array().is_some_and(|accounts| accounts.iter().any(|account| account["name"] == NAME));
    let response = if exists {
        let path = format!("{}/{NAME}", service_accounts::PATH);
        admin
            .patch(&path, &ServiceAccountChanges { expires_ms: Some(now_ms() + 365 * DAY_MS), ..Default::default() })
            .await?;
        admin.post_empty(&format!("{path}/secret")).await?
    } else {
        admin.post(service_accounts::PATH, &new).await?
    };
    Ok(response.parse::<NewSecret>()?.secret)
}
