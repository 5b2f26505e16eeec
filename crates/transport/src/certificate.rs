//! Reads certificates: their key, their validity, and the authority that has signed them.

use model::topology::{Fingerprint, RootCertificate};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use std::time::Duration;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const PEM_END: &str = "-----END CERTIFICATE-----";

/// The key of a certificate, and its validity in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    pub key: Fingerprint,
    pub not_before_ms: u64,
    pub not_after_ms: u64,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM text.
    pub fn from_pem(pem: &str) -> Option<Self> {
        Self::from_der(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?)
    }

    pub(crate) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let validity = certificate.validity();
        let key = fingerprint(&certificate.public_key().subject_public_key.data);
        let to_ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
        Some(Self {
            key,
            not_before_ms: to_ms(validity.not_before.timestamp()),
            not_after_ms: to_ms(validity.not_after.timestamp()),
        })
    }
}

pub(crate) fn fingerprint(public_key: &[u8]) -> Fingerprint {
    blake3::derive_key("holdfast public key 1", public_key)
}

/// Returns the valid certificates in a PEM text. Everything else in it, such as private keys, is dropped.
pub fn parse_roots(pem: &str) -> Vec<RootCertificate> {
    let root = |part: &str| {
        let certificate = format!("{}\n", &part[part.find(PEM_BEGIN)?..]);
        Some(RootCertificate { key: CertificateInfo::from_pem(&certificate)?.key, certificate })
    };
    pem.split_inclusive(PEM_END).filter_map(root).collect()
}

/// Returns whether one of the authorities has signed a certificate, even an expired one. All are PEM.
/// Cross-certificates are ignored, so a certificate from an online authority does not count as one from the offline
/// authority.
pub fn is_issued_by(pem: &str, authorities: &str) -> bool {
    let mut chain: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
    chain.retain(|der| !is_cross_certificate_der(der));
    chains_to(&chain, &root_store(authorities))
}

/// Like [`is_issued_by`], for a client, which follows cross-certificates too.
pub fn is_trusted_by(pem: &str, authorities: &str) -> bool {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
    chains_to(&chain, &root_store(authorities))
}

/// Returns whether an authority's certificate allows another authority below it. OpenSSL and Go insist on that.
pub fn may_cross_sign(pem: &str) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) else { return false };
    let Ok((_, certificate)) = X509Certificate::from_der(&der) else { return false };
    let constraints = certificate.basic_constraints().ok().flatten();
    constraints.is_some_and(|extension| extension.value.ca && extension.value.path_len_constraint != Some(0))
}

/// Returns whether this is a result of [`crate::CertificateAuthority::cross_sign`].
pub fn is_cross_certificate(pem: &str) -> bool {
    CertificateDer::from_pem_slice(pem.as_bytes()).is_ok_and(|der| is_cross_certificate_der(&der))
}

pub(crate) fn is_cross_certificate_der(der: &[u8]) -> bool {
    X509Certificate::from_der(der).is_ok_and(|(_, certificate)| {
        cluster_name(&certificate).is_some() && matches!(certificate.extended_key_usage(), Ok(Some(_)))
    })
}

pub(crate) fn root_store(authorities: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(authorities.as_bytes()).flatten());
    roots
}

pub(crate) fn chains_to(chain: &[CertificateDer<'_>], roots: &RootCertStore) -> bool {
    let Some((leaf, intermediates)) = chain.split_first() else { return false };
    let (Some(info), Ok(leaf)) = (CertificateInfo::from_der(leaf), ParsedCertificate::try_from(leaf)) else {
        return false;
    };
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    // Tries both ends of the validity period, because an intermediate may start later than the leaf, or end earlier.
    [info.not_after_ms, info.not_before_ms].into_iter().any(|at_ms| {
        let time = UnixTime::since_unix_epoch(Duration::from_millis(at_ms));
        verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, time, algorithms).is_ok()
    })
}

/// Returns the name of the cluster, if this is the certificate of an [`crate::CertificateAuthority`].
pub fn authority_cluster(pem: &str) -> Option<String> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    cluster_name(&X509Certificate::from_der(&der).ok()?.1)
}

fn cluster_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let names = certificate.subject_alternative_name().ok()??;
    let &[GeneralName::URI(uri)] = names.value.general_names.as_slice() else {
        return None;
    };
    let cluster = uri.strip_prefix("spiffe://")?;
    (certificate.is_ca() && model::schema::check_name(cluster).is_ok()).then(|| cluster.to_owned())
}
