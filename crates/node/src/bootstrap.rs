//! Sets up a new cluster: reads its first administrator and session key from a file, and commits them.

use anyhow::Context;
use identity::password::{Cost, PasswordHash};
use identity::token::KeyId;
use identity::totp::TotpSecret;
use identity::{Account, Grant, Login, Role, SessionKey};
use keyring::Secret;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::{TenantId, UserId};
use replica::Node;
use replica::world::SystemEntropy;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The first administrator and session key. They are needed only once, and must always stay secret.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bootstrap {
    pub login: String,
    pub password: String,
    /// The secret for one-time codes, in base32.
    pub totp: String,
    /// The same secret as the node stores it, in hexadecimal.
    pub totp_bytes: String,
    /// The first session key, in base64.
    pub session_key: String,
}

/// Reads the first session key and administrator from the file that `holdfast init` wrote.
pub fn read(path: &Path) -> anyhow::Result<(SessionKey, Account)> {
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let bootstrap: Bootstrap = toml::from_str(&text).with_context(|| path.display().to_string())?;
    let secret =
        Secret::from_base64(&bootstrap.session_key).with_context(|| format!("{}: session_key", path.display()))?;
    let totp: TotpSecret = hex::decode(&bootstrap.totp_bytes)
        .ok()
        .and_then(|bytes| model::codec::decode(&bytes).ok())
        .with_context(|| format!("{}: totp_bytes", path.display()))?;
    let account = Account {
        id: UserId::new(0),
        login: Login::parse(&bootstrap.login)?,
        person: bootstrap.login.clone(),
        tenant: TenantId::PLATFORM,
        grants: [Role::PlatformAdmin, Role::Soc, Role::Auditor].map(Grant::whole).to_vec(),
        password: PasswordHash::new(&bootstrap.password, Cost::Standard, &SystemEntropy),
        totp: Some(totp),
        totp_last: None,
        is_factor_required: false,
        must_change: false,
        disabled: false,
        epoch: 1,
    };
    Ok((SessionKey { id: KeyId::FIRST, secret }, account))
}

/// Creates the first session key and administrator of a new cluster, unless another node has done so.
pub(crate) async fn set_up(node: Arc<Node>, key: SessionKey, account: Account) {
    let mut changes = node.control.machine.changes();
    // The cluster is set up once this node's copy of the control group's state has a session key.
    while node.control().keys.is_empty() {
        let draft = AuditDraft {
            user: Some(account.login.as_str().to_owned()),
            node: node.local.id,
            ..AuditDraft::new(audit::Action::ClusterBootstrap)
        };
        let command = ControlCommand::Bootstrap { key: key.clone(), account: account.clone(), draft };
        match node.propose_control(&command).await {
            Ok(ControlOutcome::User(_)) => tracing::info!("the cluster is set up"),
            Ok(_) => return,
            // There may be no leader yet. Try again after the next change.
            Err(_) => {
                let _ = tokio::time::timeout(Duration::from_secs(1), changes.changed()).await;
            }
        }
    }
}
