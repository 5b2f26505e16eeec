//! Judges this node's certificates: their expiry, their authority, and their names.

use super::files::{Files, name, signed_by};
use super::server::ApiCertificate;
use crate::config::Config;
use machine::draft::AuditDraft;
use model::Topology;
use model::address::Host;
use model::duration::DAY_MS;
use model::topology::{CertificateUse, SignedBy, Trust};
use replica::Node;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// The remaining validity below which a certificate is reported. People need time to renew it.
const WARN_BEFORE_MS: u64 = 30 * DAY_MS;
/// The same for a certificate that renews itself, which has then failed to for a day.
const OVERDUE_MS: u64 = 14 * DAY_MS;

/// The expiry of a certificate in use.
struct Expiry<'a> {
    purpose: &'static str,
    /// The file in the configuration.
    path: &'a Path,
    /// `None` if it cannot be read.
    expires_ms: Option<u64>,
    warn_before_ms: u64,
}

fn expiries<'a>(files: &'a Files, trust: &Trust) -> [Expiry<'a>; 3] {
    let (configured, roots) = (files.configured_roots(), files.trusted(trust).unwrap_or_default());
    let own = |of| {
        let pem = files.certificate(of).unwrap_or_default();
        let renews_itself = matches!(signed_by(&pem, of, &configured, trust), SignedBy::Online(_));
        let warn_before_ms = if renews_itself { OVERDUE_MS } else { WARN_BEFORE_MS };
        let expires_ms = transport::expires_ms(pem.as_bytes());
        Expiry { purpose: name(of), path: files.configured(of).0, expires_ms, warn_before_ms }
    };
    let expires_ms = transport::expires_ms(roots.as_bytes());
    let authority =
        Expiry { purpose: "authority", path: &files.tls.authority, expires_ms, warn_before_ms: WARN_BEFORE_MS };
    [own(CertificateUse::Link), own(CertificateUse::Api), authority]
}

impl Expiry<'_> {
    fn warning(&self, now_ms: u64) -> Option<String> {
        match self.expires_ms {
            None => Some("cannot be read".into()),
            Some(expires_ms) if expires_ms <= now_ms => Some("has expired".into()),
            Some(expires_ms) if expires_ms - now_ms < self.warn_before_ms => {
                Some(format!("expires in {} days", (expires_ms - now_ms) / DAY_MS))
            }
            Some(_) => None,
        }
    }
}

/// Returns the warnings about a node's certificates and keys before it starts, each with its file.
pub(crate) fn concerns(config: &Config, topology: &Topology, now_ms: u64) -> Vec<String> {
    let files = Files::of(config);
    let expiring = expiries(&files, &topology.trust)
        .into_iter()
        .filter_map(|expiry| Some(format!("{}: the certificate {}", expiry.path.display(), expiry.warning(now_ms)?)));
    let open = [&config.tls.key, &config.tls.api_key].into_iter().filter_map(|path| {
        let mode = std::fs::metadata(path).ok()?.mode();
        // Keys may be readable by their group, but not by everybody.
        (mode & 0o007 != 0).then(|| format!("{}: everybody may read this key: chmod 600", path.display()))
    });
    expiring.chain(open).collect()
}

/// Finds out whether clients and other nodes can verify this node.
pub(crate) fn finding(config: &Config, api: &ApiCertificate, node: &Node) -> Result<String, String> {
    let topology = node.topology();
    let own = topology.cluster.node(node.local.id).map_or(&node.local.api, |(_, own)| &own.api);
    judge(&Files::of(config), &topology.trust, api, &own.host, node.world.clock.wall_ms())
}

fn judge(files: &Files, trust: &Trust, api: &ApiCertificate, host: &Host, now_ms: u64) -> Result<String, String> {
    for Expiry { purpose, expires_ms, .. } in expiries(files, trust) {
        match expires_ms {
            None => return Err(format!("the {purpose} certificate cannot be read")),
            Some(expires_ms) if expires_ms <= now_ms => return Err(format!("the {purpose} certificate has expired")),
            Some(_) => {}
        }
    }
    let link = files.certificate(CertificateUse::Link).unwrap_or_default();
    if !is_signed(&link, &files.trusted(trust).unwrap_or_default(), now_ms) {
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

/// Updates the metrics and logs warnings about the certificates. Returns the audit drafts for those that expire soon.
pub(super) fn expiring(node: &Node, files: &Files) -> Vec<AuditDraft> {
    let now_ms = node.world.clock.wall_ms();
    let check = |expiry: Expiry<'_>| {
        let Expiry { purpose, path, expires_ms, .. } = expiry;
        let gauge = node.metrics.certificates.with_label_values(&[purpose]);
        gauge.set(expires_ms.map_or(0, |ms| i64::try_from(ms / 1_000).unwrap_or(i64::MAX)));
        let why = expiry.warning(now_ms)?;
        tracing::warn!(purpose, path = %path.display(), "the certificate {why}");
        Some(AuditDraft { refused: Some(why), ..draft(node, audit::Action::CertificateExpiring, purpose) })
    };
    expiries(files, &node.topology().trust).into_iter().filter_map(check).collect()
}

pub(super) fn draft(node: &Node, action: audit::Action, purpose: &str) -> AuditDraft {
    let resource = Some(format!("certificates/{}/{purpose}", node.local.name));
    AuditDraft { resource, node: node.local.id, ..AuditDraft::new(action) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use replica::world::SystemEntropy;
    use transport::Authority;

    #[test]
    fn a_certificate_is_told_of_in_its_last_month_and_when_it_cannot_be_read() {
        let day = |days: u64| days * DAY_MS;
        let expiry_warning = |expires_ms, now_ms| {
            Expiry { purpose: "link", path: Path::new(""), expires_ms, warn_before_ms: WARN_BEFORE_MS }.warning(now_ms)
        };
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
        let (folder, now_ms) = (tempfile::tempdir().unwrap(), 400 * DAY_MS);
        let [own, other] = [(); 2].map(|()| Authority::create("mesh", now_ms, &SystemEntropy).unwrap());
        let files = Files::written(folder.path(), &own, now_ms);
        let (api, trust) = (ApiCertificate::of(&files).unwrap(), Trust::default());
        let find =
            |host: &str, days: u64| judge(&files, &trust, &api, &Host::Name(host.into()), now_ms + days * DAY_MS);
        assert!(find("eu-1.example", 0).is_ok());
        assert!(find("us-1.example", 0).unwrap_err().contains("does not name"));
        assert_eq!(find("eu-1.example", 400).unwrap_err(), "the link certificate has expired");
        std::fs::write(&files.tls.authority, other.certificate_pem()).unwrap();
        assert!(find("eu-1.example", 0).unwrap_err().contains("did not sign"));
    }
}
