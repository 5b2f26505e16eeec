//! This node's certificates: loads renewed ones without a restart, and warns of those that expire soon.

use crate::config::Tls;
use anyhow::Context;
use arc_swap::ArcSwap;
use machine::command::Command;
use machine::draft::AuditDraft;
use model::address::Host;
use model::duration::DAY_MS;
use replica::Node;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore, ServerConfig};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;
use transport::QuicLink;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between warnings about a certificate that expires soon.
const WARN_INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);
/// The remaining validity below which a certificate is reported. People need time to renew it.
const WARN_BEFORE_MS: u64 = 30 * DAY_MS;

/// The API's certificate and key. A replacement is used from the next connection on.
#[derive(Debug)]
pub(crate) struct ApiCertificate(ArcSwap<CertifiedKey>);

impl ResolvesServerCert for ApiCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl ApiCertificate {
    pub(crate) fn read(tls: &Tls) -> anyhow::Result<Arc<Self>> {
        Ok(Arc::new(Self(ArcSwap::from_pointee(load_api_key(tls)?))))
    }

    /// Returns whether a client that connects to this host finds its name in the certificate.
    fn names(&self, host: &Host) -> bool {
        let key = self.0.load_full();
        let (Some(own), Ok(name)) = (key.cert.first(), ServerName::try_from(host.to_string())) else { return false };
        ParsedCertificate::try_from(own).and_then(|own| verify_server_name(&own, &name)).is_ok()
    }

    /// Returns the kind of its key, such as `ECDSA`.
    pub(crate) fn algorithm(&self) -> String {
        format!("{:?}", self.0.load().key.algorithm())
    }

    /// Returns the TLS configuration of the API.
    pub(crate) fn config(self: &Arc<Self>) -> anyhow::Result<Arc<ServerConfig>> {
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?;
        Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>)))
    }
}

fn load_api_key(tls: &Tls) -> anyhow::Result<CertifiedKey> {
    let path = &tls.api_certificate;
    let chain = CertificateDer::pem_file_iter(path).with_context(|| path.display().to_string())?;
    let chain: Vec<_> = chain.collect::<Result<_, _>>().with_context(|| path.display().to_string())?;
    anyhow::ensure!(!chain.is_empty(), "{}: there is no certificate in it", path.display());
    let key = PrivateKeyDer::from_pem_file(&tls.api_key).with_context(|| tls.api_key.display().to_string())?;
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())
        .with_context(|| format!("{} and {}", path.display(), tls.api_key.display()))
}

/// Returns the warnings about a node's certificates and keys before it starts, each with its file.
pub(crate) fn concerns(tls: &Tls, now_ms: u64) -> Vec<String> {
    let expiring = certificate_files(tls).into_iter().filter_map(|(_, path)| {
        let why = expiry_warning(std::fs::read(path).ok().and_then(|pem| transport::expires_ms(&pem)), now_ms)?;
        Some(format!("{}: the certificate {why}", path.display()))
    });
    let open = [&tls.key, &tls.api_key].into_iter().filter_map(|path| {
        let mode = std::fs::metadata(path).ok()?.mode();
        // Keys may be readable by their group, but not by everybody.
        (mode & 0o007 != 0).then(|| format!("{}: everybody may read this key: chmod 600", path.display()))
    });
    expiring.chain(open).collect()
}

/// Finds out whether clients and other nodes can verify this node, whose API is described with this host.
pub(crate) fn finding(tls: &Tls, api: &ApiCertificate, host: &Host, now_ms: u64) -> Result<String, String> {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    for (purpose, path) in certificate_files(tls) {
        match transport::expires_ms(read(path).as_bytes()) {
            None => return Err(format!("the {purpose} certificate cannot be read")),
            Some(expires_ms) if expires_ms <= now_ms => return Err(format!("the {purpose} certificate has expired")),
            Some(_) => {}
        }
    }
    if !is_signed(&read(&tls.certificate), &read(&tls.authority), now_ms) {
        return Err("the cluster's authority did not sign the link certificate".into());
    }
    if !api.names(host) {
        return Err("the api certificate does not name the node's address in cluster.toml".into());
    }
    Ok("no certificate has expired, the authority signed that of the link, and that of the API names the node".into())
}

/// Returns whether one of the authorities signed a certificate, whether or not it has expired. All are PEM.
pub(crate) fn is_signed(certificate: &str, authorities: &str, now_ms: u64) -> bool {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(certificate.as_bytes()).flatten().collect();
    let Some((own, others)) = chain.split_first() else { return false };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(authorities.as_bytes()).flatten());
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    let verified = ParsedCertificate::try_from(own)
        .and_then(|own| verify_server_cert_signed_by_trust_anchor(&own, &roots, others, now, algorithms));
    !matches!(
        verified,
        Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
    )
}

/// Returns a node's certificate files, each with its purpose.
fn certificate_files(tls: &Tls) -> [(&'static str, &Path); 3] {
    [("link", &tls.certificate), ("api", &tls.api_certificate), ("authority", &tls.authority)]
}

/// A certificate and its key. The operator replaces the two files one after the other.
struct Pair {
    files: [PathBuf; 2],
    seen: [Option<(u64, SystemTime, u64)>; 2],
    /// Whether the files changed and are not in use yet.
    is_pending: bool,
}

impl Pair {
    fn of(certificate: &Path, key: &Path) -> Self {
        let files = [certificate.to_owned(), key.to_owned()];
        Self { seen: stamps(&files), files, is_pending: false }
    }

    /// Calls `replace` if the files have changed. Returns whether the attempt is over: it succeeded, or it failed
    /// although the files have stopped changing.
    fn reload_if_changed(&mut self, replace: impl FnOnce() -> anyhow::Result<()>) -> bool {
        let now = stamps(&self.files);
        let has_settled = now == self.seen;
        self.is_pending |= !has_settled;
        self.seen = now;
        if !self.is_pending {
            return false;
        }
        let path = self.files[0].display();
        match replace() {
            Ok(()) => tracing::info!(%path, "a renewed certificate is used from the next connection on"),
            // The other file may not have been replaced yet.
            Err(_) if !has_settled => return false,
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(%path, error, "a changed certificate cannot be used: the old one stays in use");
            }
        }
        self.is_pending = false;
        true
    }
}

/// Returns the inode, modification time and length of each file.
fn stamps(files: &[PathBuf; 2]) -> [Option<(u64, SystemTime, u64)>; 2] {
    files.each_ref().map(|path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.ino(), metadata.modified().ok()?, metadata.len()))
    })
}

/// Watches the files until the node stops: reloads renewed certificates and records those that expire soon.
pub(crate) async fn watch(node: Arc<Node>, link: Arc<QuicLink>, api: Arc<ApiCertificate>, tls: Tls) {
    let mut api_pair = Pair::of(&tls.api_certificate, &tls.api_key);
    let mut link_pair = Pair::of(&tls.certificate, &tls.key);
    let (mut warned_at, mut drafts) = (None::<Instant>, Vec::new());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_replaced = api_pair.reload_if_changed(|| {
            api.0.store(Arc::new(load_api_key(&tls)?));
            Ok(())
        }) | link_pair.reload_if_changed(|| {
            let (certificate, key) = (std::fs::read_to_string(&tls.certificate)?, std::fs::read_to_string(&tls.key)?);
            Ok(link.reload(&certificate, &key)?)
        });
        if is_replaced || warned_at.is_none_or(|warned_at| warned_at.elapsed() >= WARN_INTERVAL) {
            warned_at = Some(Instant::now());
            drafts = expiring(&node, &tls);
        }
        // Without a leader nothing can be recorded. The next round tries again.
        while let Some(draft) = drafts.last() {
            if node.propose(node.home_id(), &Command::Audit(AuditDraft::clone(draft))).await.is_err() {
                break;
            }
            drafts.pop();
        }
    }
}

/// Updates the metrics and logs warnings about the certificates. Returns the audit drafts for those that expire soon.
fn expiring(node: &Node, tls: &Tls) -> Vec<AuditDraft> {
    let now_ms = node.world.clock.wall_ms();
    let check = |(purpose, path): (&'static str, &Path)| {
        let expires_ms = std::fs::read(path).ok().and_then(|pem| transport::expires_ms(&pem));
        let gauge = node.metrics.certificates.with_label_values(&[purpose]);
        gauge.set(expires_ms.map_or(0, |ms| i64::try_from(ms / 1_000).unwrap_or(i64::MAX)));
        let why = expiry_warning(expires_ms, now_ms)?;
        tracing::warn!(purpose, path = %path.display(), "the certificate {why}");
        Some(AuditDraft {
            refused: Some(why),
            resource: Some(format!("certificates/{}/{purpose}", node.local.name)),
            node: node.local.id,
            ..AuditDraft::new(audit::Action::CertificateExpiring)
        })
    };
    certificate_files(tls).into_iter().filter_map(check).collect()
}

/// Returns the warning about a certificate, if there is one.
fn expiry_warning(expires_ms: Option<u64>, now_ms: u64) -> Option<String> {
    match expires_ms {
        None => Some("cannot be read".into()),
        Some(expires_ms) if expires_ms <= now_ms => Some("has expired".into()),
        Some(expires_ms) if expires_ms - now_ms < WARN_BEFORE_MS => {
            Some(format!("expires in {} days", (expires_ms - now_ms) / DAY_MS))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use replica::world::SystemEntropy;
    use transport::Authority;

    #[test]
    fn a_certificate_is_told_of_in_its_last_month_and_when_it_cannot_be_read() {
        let day = |days: u64| days * DAY_MS;
        assert_eq!(expiry_warning(Some(day(400)), day(300)), None);
        assert_eq!(expiry_warning(Some(day(330)), day(300)), None);
        assert_eq!(expiry_warning(Some(day(330) - 1), day(300)).as_deref(), Some("expires in 29 days"));
        assert_eq!(expiry_warning(Some(day(300)), day(300)).as_deref(), Some("has expired"));
        assert_eq!(expiry_warning(None, 0).as_deref(), Some("cannot be read"));
    }

    #[test]
    fn a_certificate_is_signed_by_its_own_authority_only() {
        let (entropy, now_ms) = (SystemEntropy, 400 * DAY_MS);
        let [own, same_name, other] =
            ["mesh", "mesh", "other"].map(|cluster| Authority::create(cluster, now_ms, &entropy).unwrap());
        let name = "spiffe://mesh/env/qa/region/1-eu/node/1-eu-1/zone/protected".parse().unwrap();
        let node = own.issue_node(&name, now_ms, &entropy).unwrap().certificate_pem;
        let is_signed = |by: &str, days: u64| is_signed(&node, by, now_ms + days * DAY_MS);
        assert!(is_signed(own.certificate_pem(), 0) && is_signed(own.certificate_pem(), 1_000), "expired or not");
        assert!(!is_signed(same_name.certificate_pem(), 0) && !is_signed(other.certificate_pem(), 0));
        assert!(is_signed(&[other.certificate_pem(), own.certificate_pem()].concat(), 0), "both are trusted");
    }

    #[test]
    fn a_node_can_be_verified_only_under_its_name_and_until_a_certificate_expires() {
        let (folder, entropy, now_ms) = (tempfile::tempdir().unwrap(), SystemEntropy, 400 * DAY_MS);
        let [own, other] = [(); 2].map(|()| Authority::create("mesh", now_ms, &entropy).unwrap());
        let name = "spiffe://mesh/env/qa/region/1-eu/node/1-eu-1/zone/protected".parse().unwrap();
        let link = own.issue_node(&name, now_ms, &entropy).unwrap();
        let api = own.issue_api_server(&["eu-1.example"], &[], now_ms, &entropy).unwrap();
        let file = |name: &str, text: &str| {
            std::fs::write(folder.path().join(name), text).unwrap();
            folder.path().join(name)
        };
        let tls = Tls {
            authority: file("ca.pem", own.certificate_pem()),
            certificate: file("node.pem", &link.certificate_pem),
            key: file("node.key", &link.key_pem),
            api_certificate: file("api.pem", &api.certificate_pem),
            api_key: file("api.key", &api.key_pem),
        };
        let api = ApiCertificate::read(&tls).unwrap();
        let find = |host: &str, days: u64| finding(&tls, &api, &Host::Name(host.into()), now_ms + days * DAY_MS);
        assert!(find("eu-1.example", 0).is_ok());
        assert!(find("us-1.example", 0).unwrap_err().contains("does not name"));
        assert_eq!(find("eu-1.example", 400).unwrap_err(), "the link certificate has expired");
        file("ca.pem", other.certificate_pem());
        assert!(find("eu-1.example", 0).unwrap_err().contains("did not sign"));
    }

    #[test]
    fn a_pair_is_used_once_both_files_fit_and_a_bad_one_is_tried_once() {
        let folder = tempfile::tempdir().unwrap();
        let (certificate, key) = (folder.path().join("api.pem"), folder.path().join("api.key"));
        let write = |path: &Path, text: &str| std::fs::write(path, text).unwrap();
        write(&certificate, "1");
        write(&key, "1");
        let mut pair = Pair::of(&certificate, &key);
        let fits = || {
            let same = std::fs::read(&certificate)? == std::fs::read(&key)?;
            anyhow::ensure!(same, "they do not belong together");
            Ok(())
        };
        assert!(!pair.reload_if_changed(fits), "nothing has changed");
        write(&certificate, "22");
        assert!(!pair.reload_if_changed(fits), "the key is on its way");
        write(&key, "22");
        assert!(pair.reload_if_changed(fits) && !pair.reload_if_changed(fits));
        write(&key, "333");
        assert!(!pair.reload_if_changed(fits) && pair.reload_if_changed(fits), "it is told that it does not fit");
        assert!(!pair.reload_if_changed(fits), "once");
        write(&certificate, "333");
        assert!(pair.reload_if_changed(fits));
    }
}
