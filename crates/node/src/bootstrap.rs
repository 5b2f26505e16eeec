//! Sets up a new cluster: reads its first administrator and session key from a file, and commits them.

use crate::settings::files::FileTexts;
use anyhow::Context;
use identity::password::{HashCost, PasswordHash};
use identity::strict::StrictChange;
use identity::token::KeyId;
use identity::totp::TotpSecret;
use identity::{Account, Grant, Login, Role, SessionKey};
use keyring::Secret;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::register::{EntryContent, RegisterChange, kind, safeguard};
use model::{TenantId, UserId};
use replica::Node;
use replica::world::SystemEntropy;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use transport::IssuedCertificate;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The first administrator and session key. They are needed only once, and must always stay secret.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapFile {
    pub login: String,
    pub password: String,
    /// The secret for one-time codes, in base32.
    pub totp: String,
    /// The same secret as the node stores it, in hexadecimal.
    pub totp_bytes: String,
    /// The first session key, in base64.
    pub session_key: String,
    /// Whether the cluster is in strict mode from its first request on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
    /// The first stored settings of a safe cluster, which also starts with probes and certificate renewal turned on.
    #[serde(default, skip_serializing_if = "FileTexts::is_empty")]
    pub settings: FileTexts,
    /// The first online authority of a safe cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<InitialAuthority>,
}

/// An online certificate authority that the offline authority has signed. All fields are PEM.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialAuthority {
    pub certificate: String,
    pub key: String,
    pub cross_certificate: String,
}

/// The state that a new cluster starts with.
pub struct InitialState {
    pub session_key: SessionKey,
    pub admin: Account,
    pub is_strict: bool,
    pub settings: FileTexts,
    pub authority: Option<InitialAuthority>,
}

/// Reads the first session key and administrator from the file that `holdfast init` wrote.
pub fn read(path: &Path) -> anyhow::Result<InitialState> {
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let bootstrap: BootstrapFile = toml::from_str(&text).with_context(|| path.display().to_string())?;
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
        grants: [Role::PlatformAdmin, Role::Soc, Role::Auditor].map(Grant::unrestricted).to_vec(),
        password: PasswordHash::new(&bootstrap.password, HashCost::Standard, &SystemEntropy),
        totp: Some(totp),
        totp_last: None,
        is_factor_required: false,
        must_change: false,
        disabled: false,
        epoch: 1,
    };
    Ok(InitialState {
        session_key: SessionKey { id: KeyId::FIRST, secret },
        admin: account,
        is_strict: bootstrap.strict,
        settings: bootstrap.settings,
        authority: bootstrap.authority,
    })
}

/// Creates the first session key and administrator of a new cluster, unless another node has done so.
pub(crate) async fn set_up(node: Arc<Node>, session_key: SessionKey, admin: Account) {
    let mut changes = node.control.machine.subscribe();
    // The cluster is set up once this node's copy of the control group's state has a session key.
    while node.control().session_keys.is_empty() {
        let draft = AuditDraft {
            user: Some(admin.login.as_str().to_owned()),
            node: node.local.id,
            ..AuditDraft::new(audit::Action::ClusterBootstrap)
        };
        let command = ControlCommand::Bootstrap { key: session_key.clone(), account: admin.clone(), draft };
        match node.propose_control(&command).await {
            Ok(ControlOutcome::User(_)) => tracing::info!("the cluster is set up"),
            Ok(_) => return,
            // There may be no leader yet. Try again after the next change.
            Err(_) => {
                let _ = tokio::time::timeout(RETRY_INTERVAL, changes.changed()).await;
            }
        }
    }
}

/// Turns strict mode on, and then sets the cluster up. No request is served before that, since there is no session key.
pub(crate) async fn set_up_strict(node: Arc<Node>, topology: Arc<topology::TopologyService>, initial: InitialState) {
    while !is_strict_or_set_up(&node) {
        // With an outdated state, this node could turn strict mode on in a cluster that was set up long ago.
        if node.confirmed_now_ms().await.is_some()
            && !is_strict_or_set_up(&node)
            && let Err(error) = node.propose_control(&enable_strict_command(&node)).await
        {
            tracing::debug!(%error, "strict mode could not be turned on; retrying");
        }
        if !is_strict_or_set_up(&node) {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    while !initial.settings.is_empty()
        && let Err(error) = add_safeguards(&node, &topology, &initial).await
    {
        tracing::warn!(error = format!("{error:#}"), "cannot turn the safeguards on; retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    set_up(node, initial.session_key, initial.admin).await;
}

/// Adopts the topology, and stores the first settings, the safeguards and the probes' tenant. Safe to repeat.
async fn add_safeguards(
    node: &Node,
    topology: &topology::TopologyService,
    initial: &InitialState,
) -> anyhow::Result<()> {
    node.confirmed_now_ms().await.context("the control group has no leader")?;
    if !node.control().session_keys.is_empty() {
        return Ok(());
    }
    let draft = |action| AuditDraft { tenant: Some("platform".into()), node: node.local.id, ..AuditDraft::new(action) };
    if let Some(InitialAuthority { certificate, key, .. }) = &initial.authority {
        topology
            .first_authority
            .get_or_init(|| IssuedCertificate { certificate_pem: certificate.clone(), key_pem: key.clone() });
    }
    topology.adopt_as(draft(audit::Action::TopologyAdopt)).await?;
    if let Some(InitialAuthority { certificate, cross_certificate, .. }) = &initial.authority
        && node.topology().trust.online.iter().any(|root| root.certificate == *certificate)
        && node.control().signatures.is_empty()
    {
        let signatures = std::slice::from_ref(cross_certificate);
        topology::trust::store_signatures(topology, signatures, draft(audit::Action::CertificateRenew)).await?;
    }
    if node.control().settings_version() == 0 {
        node.submit_control(&crate::settings::first_version_command(
            &initial.settings,
            draft(audit::Action::ConfigUpdate),
        )?)
        .await?;
    }
    let safeguard_entry = |id: &str| EntryContent {
        kind: kind::SAFEGUARD.into(),
        id: id.into(),
        title: id.into(),
        ..EntryContent::default()
    };
    let changes = safeguard::SAFE_DEFAULTS.map(|id| RegisterChange::Put(safeguard_entry(id))).to_vec();
    let fields = safeguard::SAFE_DEFAULTS.map(str::to_owned).to_vec();
    let put_draft =
        AuditDraft { resource: Some("registers/safeguard".into()), fields, ..draft(audit::Action::RegisterPut) };
    node.execute_control(
        &ControlCommand::Register { tenant: TenantId::PLATFORM, changes, draft: put_draft },
        "safeguard",
    )
    .await?;
    if node.control().probe_tenant.is_none() {
        node.submit_control(&ControlCommand::CreateProbeTenant { draft: draft(audit::Action::ControlSetup) }).await?;
    }
    Ok(())
}

fn is_strict_or_set_up(node: &Node) -> bool {
    let control = node.control();
    control.is_strict(TenantId::PLATFORM) || !control.session_keys.is_empty()
}

fn enable_strict_command(node: &Node) -> ControlCommand {
    let draft = AuditDraft {
        tenant: Some("platform".into()),
        resource: Some("tenants/platform/strict".into()),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::StrictEnable)
    };
    ControlCommand::Strict { tenant: TenantId::PLATFORM, change: StrictChange::Enable, draft }
}
