//! The cluster's certificate authority: creates itself and issues certificates for nodes and API servers.
//!
//! All keys are ECDSA P-256, because browsers and old TLS stacks reject Ed25519. This module takes and returns PEM
//! text; callers handle the files. It must never issue a name of another cluster, or one that `NodeIdentity` would reject.

use crate::certificate::{authority_cluster, fingerprint, may_cross_sign};
use crate::identity::NodeIdentity;
use model::address::Host;
use model::entropy::Entropy;
use model::topology::Fingerprint;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
    SubjectPublicKeyInfo, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::net::IpAddr;
use std::time::Duration;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
pub const AUTHORITY_VALIDITY: Duration = Duration::from_secs(3650 * DAY.as_secs());
/// Validity of an issued certificate. Browsers accept at most 398 days.
pub const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(365 * DAY.as_secs());
/// Validity of a certificate that its node renews by itself.
pub const SHORT_VALIDITY: Duration = Duration::from_secs(30 * DAY.as_secs());
/// Validity of an API server's certificate in place of a cross-certificate. Apple's systems accept at most 825 days.
pub const LONG_VALIDITY: Duration = Duration::from_secs(820 * DAY.as_secs());
/// The size of an uncompressed point of P-256.
const PUBLIC_KEY_BYTES: usize = 65;
/// Certificates are backdated by this much, for clocks that are behind.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60 * 60);

/// A certificate and its private key, as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    pub certificate_pem: String,
    /// The private key (PKCS#8).
    pub key_pem: String,
}

/// An error in loading an authority or issuing a certificate.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The certificate is not that of a cluster's authority.
    #[error("not the certificate of a cluster's CA")]
    Certificate,
    /// The private key is invalid or does not belong to the certificate.
    #[error("not the private key of this CA")]
    Key,
    /// The signing request is malformed, has another kind of key, or is not signed with its key.
    #[error("not a signing request for a key of ECDSA P-256, signed with that key")]
    Request,
    /// The authority's certificate forbids authorities below it, as those of the first four releases do.
    #[error("this CA may not sign another one")]
    PathLength,
    /// The requested name belongs to another cluster or is malformed.
    #[error("the CA of '{cluster}' does not issue '{name}'")]
    Name { cluster: String, name: String },
    /// The certificate library returned an error.
    #[error(transparent)]
    Library(#[from] rcgen::Error),
}

/// A public key to be certified.
pub struct SubjectKey(SubjectPublicKeyInfo);

impl SubjectKey {
    /// Extracts the key of a signing request, whose signature proves possession. The rest of the request is ignored.
    pub fn from_request(request_pem: &str) -> Result<Self, AuthorityError> {
        let key =
            CertificateSigningRequestParams::from_pem(request_pem).map_err(|_| AuthorityError::Request)?.public_key;
        if *key.algorithm() != PKCS_ECDSA_P256_SHA256 || key.der_bytes().len() != PUBLIC_KEY_BYTES {
            return Err(AuthorityError::Request);
        }
        Ok(Self(SubjectPublicKeyInfo::from_der(&key.subject_public_key_info())?))
    }

    fn from_certificate(pem: &str) -> Result<Self, AuthorityError> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| AuthorityError::Certificate)?;
        let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| AuthorityError::Certificate)?;
        Ok(Self(SubjectPublicKeyInfo::from_der(certificate.public_key().raw)?))
    }

    pub fn fingerprint(&self) -> Fingerprint {
        fingerprint(self.0.der_bytes())
    }
}

/// The certificate authority of one cluster.
pub struct CertificateAuthority {
    cluster: String,
    certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Creates an offline authority, which may sign online ones.
    pub fn create_offline(cluster: &str, now_ms: u64, entropy: &dyn Entropy) -> Result<Self, AuthorityError> {
        Self::create_self_signed(cluster, "authority", 1, now_ms, entropy)
    }

    /// Creates an authority whose key the nodes keep. Its name is unique, because some clients choose a root by name.
    pub fn create_online(cluster: &str, now_ms: u64, entropy: &dyn Entropy) -> Result<Self, AuthorityError> {
        Self::create_self_signed(cluster, &format!("CA {:08x}", entropy.random_u64() >> 32), 0, now_ms, entropy)
    }

    fn create_self_signed(
        cluster: &str,
        title: &str,
        path_length: u8,
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<Self, AuthorityError> {
        let params =
            authority_params(cluster, &format!("Holdfast {title} of {cluster}"), path_length, now_ms, entropy)?;
        let key = KeyPair::generate()?;
        let certificate_pem = params.self_signed(&key)?.pem();
        Ok(Self { cluster: cluster.to_owned(), certificate_pem, issuer: Issuer::new(params, key) })
    }

    pub fn load(certificate_pem: &str, key_pem: &str) -> Result<Self, AuthorityError> {
        let der =
            CertificateDer::from_pem_slice(certificate_pem.as_bytes()).map_err(|_| AuthorityError::Certificate)?;
        let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| AuthorityError::Certificate)?;
        let cluster = authority_cluster(certificate_pem).ok_or(AuthorityError::Certificate)?;
        let key = KeyPair::from_pem(key_pem).map_err(|_| AuthorityError::Key)?;
        if certificate.public_key().subject_public_key.data.as_ref() != key.public_key_raw() {
            return Err(AuthorityError::Key);
        }
        let issuer = Issuer::from_ca_cert_der(&der, key)?;
        Ok(Self { cluster, certificate_pem: certificate_pem.to_owned(), issuer })
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns the authority's certificate, which every node and client must trust.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Returns the authority's private key, which must stay secret.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Creates a key and a certificate for a node's links.
    pub fn issue_node(
        &self,
        node: &NodeIdentity,
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<IssuedCertificate, AuthorityError> {
        self.issue(self.node_params(base_params(now_ms, CERTIFICATE_VALIDITY, entropy), node)?)
    }

    /// Creates a key and a certificate for an API server with these names and addresses. `localhost` is always
    /// included. The certificate contains no node name, so links reject it.
    pub fn issue_api_server(
        &self,
        names: &[&str],
        addresses: &[IpAddr],
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<IssuedCertificate, AuthorityError> {
        let names = names.iter().map(|name| Host::Name((*name).to_owned()));
        let hosts: Vec<Host> = names.chain(addresses.iter().copied().map(Host::Ip)).collect();
        self.issue(self.api_params(base_params(now_ms, CERTIFICATE_VALIDITY, entropy), &hosts)?)
    }

    /// Creates a new key and certificate to replace one from this authority, with the same names.
    pub fn renew(
        &self,
        certificate_pem: &str,
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<IssuedCertificate, AuthorityError> {
        self.issue(self.copy_names(base_params(now_ms, CERTIFICATE_VALIDITY, entropy), certificate_pem, None)?)
    }

    /// Returns a short-lived certificate for the key of a node's links.
    pub fn certify_node(
        &self,
        node: &NodeIdentity,
        key: &SubjectKey,
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<String, AuthorityError> {
        self.sign(self.node_params(base_params(now_ms, SHORT_VALIDITY, entropy), node)?, &key.0)
    }

    /// Returns a short-lived certificate for the key of an API server.
    pub fn certify_api_server(
        &self,
        hosts: &[Host],
        key: &SubjectKey,
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<String, AuthorityError> {
        self.sign(self.api_params(base_params(now_ms, SHORT_VALIDITY, entropy), hosts)?, &key.0)
    }

    /// Returns a short-lived certificate with the key and names of another one, which is not verified. An API server's
    /// certificate also gets the name `api`.
    pub fn reissue_short_lived(
        &self,
        certificate_pem: &str,
        api: &Host,
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<String, AuthorityError> {
        let params = self.copy_names(base_params(now_ms, SHORT_VALIDITY, entropy), certificate_pem, Some(api))?;
        self.sign(params, &SubjectKey::from_certificate(certificate_pem)?.0)
    }

    /// Like [`Self::reissue_short_lived`], for [`LONG_VALIDITY`], and only for an API server.
    pub fn reissue_long_lived(
        &self,
        certificate_pem: &str,
        api: &Host,
        now_ms: u64,
        entropy: &dyn Entropy,
    ) -> Result<String, AuthorityError> {
        let params = self.copy_names(base_params(now_ms, LONG_VALIDITY, entropy), certificate_pem, Some(api))?;
        if let Some(SanType::URI(name)) = params.subject_alt_names.first() {
            return Err(AuthorityError::Name { cluster: self.cluster.clone(), name: name.to_string() });
        }
        self.sign(params, &SubjectKey::from_certificate(certificate_pem)?.0)
    }

    /// Returns a cross-certificate for an online authority of this cluster. An API server sends it after its own
    /// certificate, so that clients need to trust only this authority.
    pub fn cross_sign(&self, online_pem: &str, now_ms: u64, entropy: &dyn Entropy) -> Result<String, AuthorityError> {
        if !may_cross_sign(&self.certificate_pem) {
            return Err(AuthorityError::PathLength);
        }
        let der = CertificateDer::from_pem_slice(online_pem.as_bytes()).map_err(|_| AuthorityError::Certificate)?;
        let (_, online) = X509Certificate::from_der(&der).map_err(|_| AuthorityError::Certificate)?;
        let name = online.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let name = name.filter(|_| authority_cluster(online_pem).as_ref() == Some(&self.cluster));
        let mut params = authority_params(&self.cluster, name.ok_or(AuthorityError::Certificate)?, 0, now_ms, entropy)?;
        // A server that trusts this authority for client certificates must not accept client certificates from the
        // online authority.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&SubjectKey::from_certificate(online_pem)?.0, &self.issuer)?.pem())
    }

    fn node_params(
        &self,
        mut params: CertificateParams,
        node: &NodeIdentity,
    ) -> Result<CertificateParams, AuthorityError> {
        let name = node.to_string();
        if node.cluster != self.cluster || name.parse().as_ref() != Ok(node) {
            return Err(AuthorityError::Name { cluster: self.cluster.clone(), name });
        }
        params.distinguished_name.push(DnType::CommonName, node.node_name.clone());
        params.subject_alt_names.push(SanType::URI(name.try_into()?));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params)
    }

    fn api_params(&self, mut params: CertificateParams, hosts: &[Host]) -> Result<CertificateParams, AuthorityError> {
        params.distinguished_name.push(DnType::CommonName, format!("Holdfast API of {}", self.cluster));
        let hosts = [&[Host::Name("localhost".into())], hosts, &[Host::Name("s3.localhost".into())]].concat();
        // S3 clients prefix the host name with the bucket. They accept no wildcard before a single label.
        let wildcards = hosts.iter().filter_map(|host| match host {
            Host::Name(name) if name.contains('.') && !name.starts_with('*') => Some(Host::Name(format!("*.{name}"))),
            _ => None,
        });
        for host in hosts.iter().cloned().chain(wildcards) {
            let name = match host {
                Host::Name(name) => SanType::DnsName(name.as_str().try_into()?),
                Host::Ip(ip) => SanType::IpAddress(ip),
            };
            if !params.subject_alt_names.contains(&name) {
                params.subject_alt_names.push(name);
            }
        }
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        Ok(params)
    }

    /// Adds the names of another certificate to `params`, plus `api` if that is an API server's certificate.
    fn copy_names(
        &self,
        params: CertificateParams,
        certificate_pem: &str,
        api: Option<&Host>,
    ) -> Result<CertificateParams, AuthorityError> {
        let der =
            CertificateDer::from_pem_slice(certificate_pem.as_bytes()).map_err(|_| AuthorityError::Certificate)?;
        if let Ok(node) = NodeIdentity::from_certificate(&der) {
            return self.node_params(params, &node);
        }
        let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| AuthorityError::Certificate)?;
        let names = certificate.subject_alternative_name().map_err(|_| AuthorityError::Certificate)?;
        let names = names.map(|names| names.value.general_names.as_slice()).unwrap_or_default();
        let hosts = names.iter().filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(Host::Name((*name).to_owned())),
            GeneralName::IPAddress(bytes) => decode_ip(bytes).map(Host::Ip),
            _ => None,
        });
        let hosts: Vec<Host> = hosts.chain(api.cloned()).collect();
        self.api_params(params, &hosts)
    }

    fn issue(&self, params: CertificateParams) -> Result<IssuedCertificate, AuthorityError> {
        let key = KeyPair::generate()?;
        Ok(IssuedCertificate { certificate_pem: self.sign(params, &key)?, key_pem: key.serialize_pem() })
    }

    fn sign(&self, mut params: CertificateParams, key: &impl PublicKeyData) -> Result<String, AuthorityError> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

/// Decodes an address in the form used in certificates.
fn decode_ip(bytes: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Returns the parameters of an authority's certificate, below which there may be `path_length` further authorities.
fn authority_params(
    cluster: &str,
    name: &str,
    path_length: u8,
    now_ms: u64,
    entropy: &dyn Entropy,
) -> Result<CertificateParams, AuthorityError> {
    let uri = format!("spiffe://{cluster}");
    if model::schema::check_name(cluster).is_err() {
        return Err(AuthorityError::Name { cluster: cluster.to_owned(), name: uri });
    }
    let mut params = base_params(now_ms, AUTHORITY_VALIDITY, entropy);
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names.push(SanType::URI(uri.try_into()?));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(path_length));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// Returns the parameters that all certificates share: validity from `now_ms`, a random serial number, an empty name.
fn base_params(now_ms: u64, validity: Duration, entropy: &dyn Entropy) -> CertificateParams {
    // Certificates store seconds, and their years end at 9999, so later times are capped.
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs((now_ms / 1_000).min(1 << 37));
    let mut serial = [0; 16];
    entropy.fill(&mut serial);
    // The number must be positive and must not lose leading zeros (RFC 5280, 4.1.2.2).
    serial[0] = serial[0] & 0x7f | 0x40;
    let mut params = CertificateParams::default();
    params.not_before = now - CLOCK_SKEW_MAX;
    params.not_after = now + validity;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    struct CountingEntropy;
    impl Entropy for CountingEntropy {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.iter_mut().zip(0..).for_each(|(byte, number)| *byte = number);
        }
    }

    const NOW_MS: u64 = 1_800_000_000_000;

    fn eu_1() -> NodeIdentity {
        "spiffe://mesh/env/qa/region/1-eu/node/1-eu-1/zone/protected".parse().expect("well formed")
    }

    #[test]
    fn certificate_renewal_preserves_names_and_extends_validity() {
        let authority = CertificateAuthority::create_offline("mesh", NOW_MS, &CountingEntropy).expect("creates");
        let later_ms = NOW_MS + 300 * 24 * 60 * 60 * 1_000;
        let old = authority.issue_node(&eu_1(), NOW_MS, &CountingEntropy).expect("issues");
        let new = authority.renew(&old.certificate_pem, later_ms, &CountingEntropy).expect("renews");
        let der = CertificateDer::from_pem_slice(new.certificate_pem.as_bytes()).expect("a certificate");
        assert_eq!(NodeIdentity::from_certificate(&der), Ok(eu_1()));
        assert!(
            crate::earliest_expiry_ms(new.certificate_pem.as_bytes())
                > crate::earliest_expiry_ms(old.certificate_pem.as_bytes())
        );

        let addresses = ["10.1.0.11".parse().expect("IPv4"), "2001:db8::1".parse().expect("IPv6")];
        let old =
            authority.issue_api_server(&["eu-1.example.com"], &addresses, NOW_MS, &CountingEntropy).expect("issues");
        let new = authority.renew(&old.certificate_pem, later_ms, &CountingEntropy).expect("renews");
        let names = |pem: &str| {
            let der = CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate");
            let (_, certificate) = X509Certificate::from_der(&der).expect("a certificate");
            certificate.subject_alternative_name().expect("names").map(|names| format!("{:?}", names.value))
        };
        assert_eq!(names(&old.certificate_pem), names(&new.certificate_pem));
        assert_ne!(old.key_pem, new.key_pem);
    }

    #[test]
    fn created_and_loaded_authorities_issue_node_certificates() {
        let created = CertificateAuthority::create_offline("mesh", NOW_MS, &CountingEntropy).expect("creates");
        let loaded = CertificateAuthority::load(created.certificate_pem(), &created.key_pem()).expect("loads");
        assert_eq!(loaded.cluster(), "mesh");
        for authority in [created, loaded] {
            let issued = authority.issue_node(&eu_1(), NOW_MS, &CountingEntropy).expect("issues");
            let der = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("PEM");
            assert_eq!(NodeIdentity::from_certificate(&der), Ok(eu_1()));
            let (_, certificate) = X509Certificate::from_der(&der).expect("DER");
            let now = (NOW_MS / 1_000) as i64;
            assert_eq!(certificate.validity().not_before.timestamp(), now - 3_600);
            assert_eq!(certificate.validity().not_after.timestamp(), now + 365 * 86_400);
            let bundle = format!("{}{}", authority.certificate_pem(), issued.certificate_pem);
            assert_eq!(
                crate::earliest_expiry_ms(bundle.as_bytes()),
                Some(NOW_MS + 365 * 86_400_000),
                "the first to expire"
            );
        }
    }

    #[test]
    fn cross_signed_chain_verifies_against_both_authorities() {
        use crate::certificate::{is_issued_by, is_trusted_by};
        let offline = CertificateAuthority::create_offline("mesh", NOW_MS, &CountingEntropy).expect("creates");
        let online = CertificateAuthority::create_online("mesh", NOW_MS, &CountingEntropy).expect("creates");
        let cross = offline.cross_sign(online.certificate_pem(), NOW_MS, &CountingEntropy).expect("signs");
        let leaf = online.issue_api_server(&[], &[], NOW_MS, &CountingEntropy).expect("issues").certificate_pem;
        let root = offline.certificate_pem();
        let chain = format!("{leaf}{cross}");
        assert!(is_trusted_by(&chain, root) && is_trusted_by(&chain, online.certificate_pem()));
        assert!(!is_trusted_by(&leaf, root) && !is_issued_by(&chain, root));
        assert!(matches!(online.cross_sign(root, NOW_MS, &CountingEntropy), Err(AuthorityError::PathLength)));
        assert!(matches!(offline.cross_sign(&leaf, NOW_MS, &CountingEntropy), Err(AuthorityError::Certificate)));
    }

    #[test]
    fn node_certificate_cannot_be_reissued_with_long_validity() {
        let authority = CertificateAuthority::create_offline("mesh", NOW_MS, &CountingEntropy).expect("creates");
        let api = Host::Name("a".into());
        let link = authority.issue_node(&eu_1(), NOW_MS, &CountingEntropy).expect("issues").certificate_pem;
        assert!(matches!(
            authority.reissue_long_lived(&link, &api, NOW_MS, &CountingEntropy),
            Err(AuthorityError::Name { .. })
        ));
    }

    #[test]
    fn certificate_authority_rejects_foreign_or_invalid_cluster_name() {
        let authority = CertificateAuthority::create_offline("other", NOW_MS, &CountingEntropy).expect("creates");
        assert!(matches!(authority.issue_node(&eu_1(), NOW_MS, &CountingEntropy), Err(AuthorityError::Name { .. })));
        assert!(matches!(
            CertificateAuthority::create_offline("Not a name", NOW_MS, &CountingEntropy),
            Err(AuthorityError::Name { .. })
        ));
    }

    #[test]
    fn loading_authority_rejects_wrong_key_or_leaf_certificate() {
        let authority = CertificateAuthority::create_offline("mesh", NOW_MS, &CountingEntropy).expect("creates");
        let other = CertificateAuthority::create_offline("mesh", NOW_MS, &CountingEntropy).expect("creates");
        assert!(matches!(
            CertificateAuthority::load(authority.certificate_pem(), &other.key_pem()),
            Err(AuthorityError::Key)
        ));
        assert!(matches!(
            CertificateAuthority::load(authority.certificate_pem(), "nonsense"),
            Err(AuthorityError::Key)
        ));
        let node = authority.issue_node(&eu_1(), NOW_MS, &CountingEntropy).expect("issues");
        let loaded = CertificateAuthority::load(&node.certificate_pem, &node.key_pem);
        assert!(matches!(loaded, Err(AuthorityError::Certificate)));
    }

    #[test]
    fn api_certificate_has_no_node_identity() {
        let authority = CertificateAuthority::create_offline("mesh", NOW_MS, &CountingEntropy).expect("creates");
        let addresses = ["127.0.0.1".parse().expect("an address"), "::1".parse().expect("an address")];
        let issued =
            authority.issue_api_server(&["api.example"], &addresses, NOW_MS, &CountingEntropy).expect("issues");
        let der = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("PEM");
        assert!(NodeIdentity::from_certificate(&der).is_err());
        let (_, certificate) = X509Certificate::from_der(&der).expect("DER");
        let names = certificate.subject_alternative_name().expect("parses").expect("is there");
        assert_eq!(names.value.general_names.len(), 7, "with localhost, s3.localhost and two wildcards");
    }

    proptest! {
        #[test]
        fn certificate_authority_never_panics_on_arbitrary_input(certificate in "\\PC{0,200}", key in "\\PC{0,200}", now_ms: u64) {
            let _ = CertificateAuthority::load(&certificate, &key);
            let _ = may_cross_sign(&certificate);
            let _ = CertificateAuthority::create_offline("mesh", now_ms, &CountingEntropy);
        }
    }
}
