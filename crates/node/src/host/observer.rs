//! Observations of this node's real machine, for the measures on encryption and authentication.
//!
//! Tenants read the findings, so they name no path, address or sink.
//! A check without a result stores nothing: its last finding ages, and the measure then lacks evidence.

use super::certificates::{self, ApiCertificate};
use super::hardening::{self, CheckOutcome};
use super::{encryption_scan, exposure, handshakes, listeners};
use crate::config::{Config, ListenAddresses};
use crate::keys::data_keys::on_blocking_thread;
use ::machine::control::retention::RetentionKind;
use pipeline::resource::Resource;
use pipeline::topology::Topology;
use replica::Node;
use replica::observation::REFRESH_INTERVAL_MS;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use transport::QuicLink;

const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a scan that has found plaintext files. A scan opens every file of the data folder.
const RESCAN_INTERVAL: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Copy)]
enum HostCheck {
    Encryption,
    Exposure,
    ApiTls,
    LinkTls,
    Certificates,
    Algorithms,
    BackupKey,
    RootKey,
    Kernel,
    Sensors,
    Ports,
    Firewall,
    Scanner,
    EventRetention,
    Proxies,
    SinkFolders,
    StrayFiles,
}

impl HostCheck {
    const ALL: [Self; 17] = [
        Self::Encryption,
        Self::Exposure,
        Self::ApiTls,
        Self::LinkTls,
        Self::Certificates,
        Self::Algorithms,
        Self::BackupKey,
        Self::RootKey,
        Self::Kernel,
        Self::Sensors,
        Self::Ports,
        Self::Firewall,
        Self::Scanner,
        Self::EventRetention,
        Self::Proxies,
        Self::SinkFolders,
        Self::StrayFiles,
    ];

    /// Returns the name of the observation in the catalogue.
    const fn name(self) -> &'static str {
        match self {
            Self::Encryption => "encryption-at-rest",
            Self::Exposure => "no-exposure",
            Self::ApiTls => "api-tls",
            Self::LinkTls => "link-tls",
            Self::Certificates => "certificates",
            Self::Algorithms => "algorithms",
            Self::BackupKey => "no-backup-key",
            Self::RootKey => "root-key",
            Self::Kernel => "kernel",
            Self::Sensors => "machine-sensors",
            Self::Ports => "machine-ports",
            Self::Firewall => "firewall",
            Self::Scanner => "scanner",
            Self::EventRetention => "event-retention",
            Self::Proxies => "proxies",
            Self::SinkFolders => "sink-folders",
            Self::StrayFiles => "stray-files",
        }
    }

    /// Returns the pause after the check has passed. Most checks have none, because their results can change at any
    /// time.
    const fn interval_after_pass(self) -> Duration {
        match self {
            Self::Encryption | Self::ApiTls | Self::LinkTls | Self::Algorithms => {
                Duration::from_millis(REFRESH_INTERVAL_MS)
            }
            _ => Duration::ZERO,
        }
    }
}

/// The parts of a running node that are observed.
pub(super) struct HostObserver {
    pub node: Arc<Node>,
    pub config: Config,
    /// The configuration with the stored settings.
    pub effective_config: watch::Receiver<Config>,
    pub link: Arc<QuicLink>,
    /// The address to which the API is bound.
    pub api_address: SocketAddr,
    pub certificate: Arc<ApiCertificate>,
    /// Whether the node has a store key.
    pub has_key: bool,
    pub recordings: Arc<recordings::Recordings>,
    pub addresses: ListenAddresses,
    /// The pipeline's topology in use.
    pub topologies: watch::Receiver<Topology>,
}

impl HostObserver {
    /// Waits until the probes are set up, and then observes until the node stops.
    pub(super) async fn run(self) {
        let mut changes = self.node.control.machine.subscribe();
        let mut schedule = HostCheck::ALL.map(|check| (check, Instant::now()));
        loop {
            while !self.node.has_probes() {
                if changes.changed().await.is_err() {
                    return;
                }
            }

            for (check, due_at) in &mut schedule {
                if *due_at > Instant::now() {
                    continue;
                }
                match self.observe(*check).await {
                    Ok(true) => *due_at = Instant::now() + check.interval_after_pass(),
                    Ok(false) if matches!(check, HostCheck::Encryption) => *due_at = Instant::now() + RESCAN_INTERVAL,
                    Ok(false) => {}
                    Err(error) => tracing::warn!(check = check.name(), %error, "an observation has no result"),
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs a check and stores its finding. Returns whether it has passed.
    async fn observe(&self, check: HostCheck) -> anyhow::Result<bool> {
        self.certificate.renew_if_stale();
        let finding = match check {
            HostCheck::Encryption => self.check_encryption().await?,
            HostCheck::Exposure => self.check_exposure(),
            HostCheck::ApiTls => {
                let api = model::address::loopback_if_unspecified(self.api_address);
                let accepted = handshakes::accepted_weak_offers(api, &self.config.api.proxies).await?;
                pass_if_all_refused(
                    &accepted,
                    "the API refused plain text, TLS 1.1, and ciphers without forward secrecy or AEAD",
                )
            }
            HostCheck::LinkTls => {
                let (_, _, roots) = certificates::read_link_pems(&self.config, &self.node.topology())?;
                let clock = Arc::clone(&self.node.world.clock);
                let accepted = self.link.test_untrusted_peers(&roots, clock).await.map_err(anyhow::Error::msg)?;
                let pass_text = "the link refused a client without a certificate, and both ends of another authority";
                pass_if_all_refused(&accepted, pass_text)
            }
            HostCheck::Certificates => certificates::check_certificates(&self.config, &self.certificate, &self.node),
            HostCheck::Algorithms => self.check_algorithms()?,
            HostCheck::BackupKey => self.check_backup_key().await?,
            HostCheck::RootKey => {
                let config = self.config.clone();
                let backup_folders = self.backup_folders();
                on_blocking_thread(move || hardening::check_root_key(&config, &backup_folders)).await??
            }
            HostCheck::Kernel => hardening::check_kernel("/proc/sys".as_ref()),
            HostCheck::Sensors => on_blocking_thread(|| hardening::check_sensors("/sys/class/hwmon".as_ref())).await?,
            HostCheck::Ports => {
                let Some(bia) = controls::continuity::applied_analysis(&self.node) else { return Ok(false) };
                let allowed = bia::open_ports(&bia, &self.node.local);
                on_blocking_thread(move || listeners::check_machine_ports(&allowed)).await??
            }
            HostCheck::Firewall => return self.check_next_firewall().await.map(|()| true),
            HostCheck::Scanner => self.recordings.test_scanner().await,
            HostCheck::EventRetention => self.check_event_retention(),
            HostCheck::Proxies if self.config.api.proxies.has_wide_network() => {
                Err("too wide a network may name clients".into())
            }
            HostCheck::Proxies => Ok("only narrow networks of proxies may name clients".into()),
            HostCheck::SinkFolders => self.check_sink_folders(),
            HostCheck::StrayFiles => hardening::check_stray_files(&self.config.data)?,
        };
        let has_passed = finding.is_ok();
        self.node.store_observation(check.name(), &self.node.local.name, finding).await?;
        Ok(has_passed)
    }

    /// Checks the firewall of the node with the next id, so that exactly one peer checks each.
    async fn check_next_firewall(&self) -> anyhow::Result<()> {
        let cluster = self.node.cluster();
        let local_id = self.node.local.id;
        let peers = cluster
            .nodes()
            .map(|(_, node)| node)
            .filter(|node| node.id != local_id && self.node.control().has_baseline());
        let Some(peer) = peers.min_by_key(|node| (node.id < local_id, node.id)) else { return Ok(()) };
        let Some(address) = tokio::net::lookup_host(peer.link.to_string()).await?.min() else { return Ok(()) };
        let finding = hardening::check_firewall(address.ip()).await?;
        // A machine that is down is silent too.
        if finding.is_err() || self.node.call(peer.id, &crate::settings::calls::ReadAppliedSettings).await.is_ok() {
            self.node.store_observation(HostCheck::Firewall.name(), &peer.name, finding).await?;
        }
        Ok(())
    }

    fn check_sink_folders(&self) -> CheckOutcome {
        let resources = Vec::from_iter(
            self.topologies.borrow().sinks.iter().flat_map(|sink| &sink.config).flat_map(|config| config.resources()),
        );
        match resources
            .iter()
            .any(|resource| matches!(resource, Resource::Folder(folder) if hardening::is_world_accessible(folder)))
        {
            true => Err("a sink writes to a folder that every user of the machine can enter".into()),
            false => Ok("no sink writes to a folder that is open to all".into()),
        }
    }

    fn check_event_retention(&self) -> CheckOutcome {
        let archive = &self.config.archive;
        let days = archive.retention_days.into_iter().min().filter(|_| archive.enabled).unwrap_or(0);
        let detail = format!("events are archived for {days} days, unless an agreement says otherwise");
        if u64::from(days) * model::duration::DAY_MS >= RetentionKind::AuditLog.min_ms() {
            Ok(detail)
        } else {
            Err(detail)
        }
    }

    async fn check_encryption(&self) -> anyhow::Result<CheckOutcome> {
        if !self.has_key {
            return Ok(Err("the node has no root key, so its data is not encrypted".into()));
        }
        let data_dir = self.config.data.clone();
        Ok(on_blocking_thread(move || encryption_scan::scan(&data_dir)).await??)
    }

    /// Returns the folder of the backups, unless they are in a bucket.
    fn backup_folders(&self) -> Vec<PathBuf> {
        let config = self.effective_config.borrow();
        let folders = config.backup.iter().filter(|backup| !backup.to.starts_with("s3://"));
        folders.map(|backup| config.path.with_file_name(".").join(&backup.to)).collect()
    }

    async fn check_backup_key(&self) -> anyhow::Result<CheckOutcome> {
        let recipients =
            self.effective_config.borrow().backup.as_ref().map(|backup| backup.recipients.clone()).unwrap_or_default();
        let config = self.config.clone();
        let backup_folders = self.backup_folders();
        let search = move || {
            hardening::any_file_matches(&config, &backup_folders, &config.data, &|text| {
                backup::cipher::has_private_key(text, &recipients)
            })
        };
        Ok(match on_blocking_thread(search).await? {
            true => Err("the node has a private key of the backups".into()),
            false => Ok("no private key of the backups is beside the data, the configuration or the backups".into()),
        })
    }

    fn check_exposure(&self) -> CheckOutcome {
        let exposures =
            exposure::find_exposures(&self.effective_config.borrow(), self.addresses, &self.topologies.borrow());
        match exposures.len() {
            0 => Ok("each listener and sink has TLS and authentication, or stays on the machine".into()),
            count => Err(format!("listeners or sinks beyond the machine without TLS or authentication: {count}")),
        }
    }

    /// Lists the algorithms in use. Those of TLS are read from the configuration that the API serves with.
    fn check_algorithms(&self) -> anyhow::Result<CheckOutcome> {
        let config = self.certificate.server_config()?;
        let provider = config.crypto_provider();
        let suites: Vec<_> = provider.cipher_suites.iter().map(|suite| format!("{:?}", suite.suite())).collect();
        let groups: Vec<_> = provider.kx_groups.iter().map(|group| format!("{:?}", group.name())).collect();
        let at_rest = if self.has_key { "AES-256-GCM, database files AES-256-CTR" } else { "none" };
        let inventory = format!(
            "at rest: {at_rest}; passwords: Argon2id; second factors: TOTP, WebAuthn; sessions: HMAC-SHA256; \
             audit log: SHA-256, Ed25519; key of the API: {}; TLS key exchange: {}; TLS ciphers: {}",
            self.certificate.algorithm(),
            groups.join(", "),
            suites.join(", ")
        );
        let is_sound = self.has_key && suites.iter().all(|suite| is_modern_suite(suite));
        Ok(if is_sound { Ok(inventory) } else { Err(inventory) })
    }
}

fn pass_if_all_refused(accepted: &[&str], pass_text: &str) -> CheckOutcome {
    if accepted.is_empty() { Ok(pass_text.into()) } else { Err(format!("the node accepted {}", accepted.join(", "))) }
}

/// Returns whether a cipher suite has forward secrecy and authenticated encryption.
fn is_modern_suite(suite: &str) -> bool {
    let has_forward_secrecy = suite.starts_with("TLS13_") || suite.starts_with("TLS_ECDHE_");
    has_forward_secrecy && (suite.contains("_GCM_") || suite.contains("_CHACHA20_POLY1305_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modern_cipher_suites_require_aead_and_forward_secrecy() {
        let suites = rustls::crypto::aws_lc_rs::default_provider().cipher_suites;
        assert!(suites.iter().all(|suite| is_modern_suite(&format!("{:?}", suite.suite()))));
        assert!(
            !is_modern_suite("TLS_RSA_WITH_AES_128_GCM_SHA256")
                && !is_modern_suite("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA")
        );
    }
}
