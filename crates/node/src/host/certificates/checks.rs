//! Verifies this node's certificates: their validity, their authority, and their host names.

use super::expiry::{Renewer, expiries, unnamed};
use super::files::Files;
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
pub(crate) fn concerns(config: &Config, topology: &Topology, now_ms: u64) -> Vec<String> {
    let files = Files::of(config);
    // The signatures are not known yet. The running node warns if one is missing.
    let expiring = expiries(&files, &topology.trust, true)
        .into_iter()
        .filter(|expiry| expiry.renewer != Renewer::Node)
        .filter_map(|expiry| Some(format!("{}: the certificate {}", expiry.path.display(), expiry.warning(now_ms)?)));
    let open = [&config.tls.key, &config.tls.api_key].into_iter().filter_map(|path| {
        let mode = std::fs::metadata(path).ok()?.mode();
        // Keys may be readable by their group, but not by everybody.
        (mode & 0o007 != 0).then(|| format!("{}: everybody may read this key: chmod 600", path.display()))
    });
    expiring.chain(open).collect()
}

/// Returns the warning about a certificate of the API that does not name the node's address.
pub(crate) fn name_concern(config: &Config, topology: &Topology, api: &ApiCertificate, host: &Host) -> Option<String> {
    let (_, text, next) = unnamed(&Files::of(config), &topology.trust, host).filter(|_| !api.names(host))?;
    Some(format!("{}: {text}: {next}", config.tls.api_certificate.display()))
}

/// Checks whether clients and other nodes can verify this node.
pub(crate) fn finding(config: &Config, api: &ApiCertificate, node: &Node) -> Result<String, String> {
    let topology = node.topology();
    let own = topology.cluster.node(node.local.id).map_or(&node.local.api, |(_, own)| &own.api);
    judge(&Files::of(config), &topology.trust, api, &own.host, node.world.clock.wall_ms())
}

fn judge(files: &Files, trust: &Trust, api: &ApiCertificate, host: &Host, now_ms: u64) -> Result<String, String> {
    for expiry in expiries(files, trust, false) {
        let purpose = expiry.purpose;
        match expiry.expires_ms {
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

#[cfg(test)]
mod tests {
    use super::*;
    use model::duration::DAY_MS;
    use replica::world::SystemEntropy;
    use transport::CertificateAuthority;

    #[test]
    fn a_certificate_is_signed_by_its_own_authority_only() {
        let entropy = SystemEntropy;
        let now_ms = 400 * DAY_MS;
        let [own, same_name, other] = ["mesh", "mesh", "other"]
            .map(|cluster| CertificateAuthority::create_offline(cluster, now_ms, &entropy).unwrap());
        let name = "spiffe://mesh/env/qa/region/1-eu/node/1-eu-1/zone/protected".parse().unwrap();
        let node = own.issue_node(&name, now_ms, &entropy).unwrap().certificate_pem;
        let is_signed = |by: &str, days: u64| is_signed(&node, by, now_ms + days * DAY_MS);
        assert!(is_signed(own.certificate_pem(), 0) && is_signed(own.certificate_pem(), 1_000), "expired or not");
        assert!(!is_signed(same_name.certificate_pem(), 0) && !is_signed(other.certificate_pem(), 0));
        assert!(is_signed(&[other.certificate_pem(), own.certificate_pem()].concat(), 0), "both are trusted");
    }

    #[test]
    fn a_node_can_be_verified_only_under_its_name_and_until_a_certificate_expires() {
        let folder = tempfile::tempdir().unwrap();
        let now_ms = 400 * DAY_MS;
        let [own, other] =
            [(); 2].map(|()| CertificateAuthority::create_offline("mesh", now_ms, &SystemEntropy).unwrap());
        let files = Files::written(folder.path(), &own, now_ms);
        let api = ApiCertificate::of(&files).unwrap();
        let trust = Trust::default();
        let find =
            |host: &str, days: u64| judge(&files, &trust, &api, &Host::Name(host.into()), now_ms + days * DAY_MS);
        assert!(find("eu-1.example", 0).is_ok());
        assert!(find("us-1.example", 0).unwrap_err().contains("does not name"));
        assert_eq!(find("eu-1.example", 400).unwrap_err(), "the link certificate has expired");
        std::fs::write(&files.tls.authority, other.certificate_pem()).unwrap();
        assert!(find("eu-1.example", 0).unwrap_err().contains("did not sign"));
    }
}
