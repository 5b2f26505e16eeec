//! Verifies this node's certificates: their validity, their authority, and their host names.

use super::expiry::{Renewer, hostname_finding, node_expiries};
use super::files::CertificateFiles;
use super::server::ApiCertificate;
use crate::config::Config;
use model::Topology;
use model::address::Host;
use model::topology::{CertificateUse, Trust};
use replica::Node;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// Returns the warnings about a node's certificates and keys before it starts, each with its file.
pub(crate) fn startup_warnings(config: &Config, topology: &Topology, now_ms: u64) -> Vec<String> {
    let files = CertificateFiles::new(config);
    // The signatures are not known yet. The running node warns if one is missing.
    let expiring = node_expiries(&files, &topology.trust, true)
        .into_iter()
        .filter(|expiry| expiry.renewer != Renewer::Node)
        .filter_map(|expiry| Some(format!("{}: the certificate {}", expiry.path.display(), expiry.warning(now_ms)?)));
    let world_readable = [&config.tls.key, &config.tls.api_key].into_iter().filter_map(|path| {
        let mode = std::fs::metadata(path).ok()?.mode();
        // Keys may be readable by their group, but not by everybody.
        (mode & 0o007 != 0).then(|| format!("{}: everybody may read this key: chmod 600", path.display()))
    });
    expiring.chain(world_readable).collect()
}

/// Returns the warning about a certificate of the API that does not name the node's address.
pub(crate) fn hostname_warning(
    config: &Config,
    topology: &Topology,
    api: &ApiCertificate,
    host: &Host,
) -> Option<String> {
    let (_, text, next_step) =
        hostname_finding(&CertificateFiles::new(config), &topology.trust, host).filter(|_| !api.matches_host(host))?;
    Some(format!("{}: {text}: {next_step}", config.tls.api_certificate.display()))
}

/// Checks whether clients and other nodes can verify this node.
pub(crate) fn check_certificates(config: &Config, api: &ApiCertificate, node: &Node) -> Result<String, String> {
    let topology = node.topology();
    let address = topology.cluster.node(node.local.id).map_or(&node.local.api, |(_, address)| &address.api);
    verify(&CertificateFiles::new(config), &topology.trust, api, &address.host, node.world.clock.wall_ms())
}

fn verify(
    files: &CertificateFiles,
    trust: &Trust,
    api: &ApiCertificate,
    host: &Host,
    now_ms: u64,
) -> Result<String, String> {
    for expiry in node_expiries(files, trust, false) {
        let purpose = expiry.purpose;
        match expiry.expires_ms {
            None => return Err(format!("the {purpose} certificate cannot be read")),
            Some(expires_ms) if expires_ms <= now_ms => return Err(format!("the {purpose} certificate has expired")),
            Some(_) => {}
        }
    }
    let link = files.read_certificate(CertificateUse::Link).unwrap_or_default();
    if !is_signed_by(&link, &files.trusted_roots_pem(trust).unwrap_or_default(), now_ms) {
        return Err("the cluster's authority did not sign the link certificate".into());
    }
    if !api.matches_host(host) {
        return Err("the api certificate does not name the node's address in cluster.toml".into());
    }
    Ok("no certificate has expired, the authority signed that of the link, and that of the API names the node".into())
}

/// Returns whether one of the authorities signed a certificate, whether or not it has expired. All are PEM.
pub(crate) fn is_signed_by(certificate: &str, authorities: &str, now_ms: u64) -> bool {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(certificate.as_bytes()).flatten().collect();
    let Some((leaf, intermediates)) = chain.split_first() else { return false };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(authorities.as_bytes()).flatten());
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    let verified = ParsedCertificate::try_from(leaf)
        .and_then(|leaf| verify_server_cert_signed_by_trust_anchor(&leaf, &roots, intermediates, now, algorithms));
    !matches!(
        verified,
        Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::duration::DAY_MS;
    use replica::world::SystemEntropy;
    use transport::CertificateAuthority;

    #[test]
    fn certificate_signature_matches_only_its_issuing_authority() {
        let entropy = SystemEntropy;
        let now_ms = 400 * DAY_MS;
        let [authority, same_name, other] = ["mesh", "mesh", "other"]
            .map(|cluster| CertificateAuthority::create_offline(cluster, now_ms, &entropy).unwrap());
        let name = "spiffe://mesh/env/qa/region/1-eu/node/1-eu-1/zone/protected".parse().unwrap();
        let node = authority.issue_node(&name, now_ms, &entropy).unwrap().certificate_pem;
        let is_signed_at = |authorities: &str, days: u64| is_signed_by(&node, authorities, now_ms + days * DAY_MS);
        assert!(
            is_signed_at(authority.certificate_pem(), 0) && is_signed_at(authority.certificate_pem(), 1_000),
            "expired or not"
        );
        assert!(!is_signed_at(same_name.certificate_pem(), 0) && !is_signed_at(other.certificate_pem(), 0));
        assert!(is_signed_at(&[other.certificate_pem(), authority.certificate_pem()].concat(), 0), "both are trusted");
    }

    #[test]
    fn certificate_verification_covers_hostname_expiry_and_issuer() {
        let folder = tempfile::tempdir().unwrap();
        let now_ms = 400 * DAY_MS;
        let [authority, other] =
            [(); 2].map(|()| CertificateAuthority::create_offline("mesh", now_ms, &SystemEntropy).unwrap());
        let files = CertificateFiles::write_for_test(folder.path(), &authority, now_ms);
        let api = ApiCertificate::from_files(&files).unwrap();
        let trust = Trust::default();
        let verify_at =
            |host: &str, days: u64| verify(&files, &trust, &api, &Host::Name(host.into()), now_ms + days * DAY_MS);
        assert!(verify_at("eu-1.example", 0).is_ok());
        assert!(verify_at("us-1.example", 0).unwrap_err().contains("does not name"));
        assert_eq!(verify_at("eu-1.example", 400).unwrap_err(), "the link certificate has expired");
        std::fs::write(&files.tls.authority, other.certificate_pem()).unwrap();
        assert!(verify_at("eu-1.example", 0).unwrap_err().contains("did not sign"));
    }
}
