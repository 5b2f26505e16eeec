//! The expiry of certificates.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Returns the earliest expiry of the certificates in a PEM text, in milliseconds since 1970. Returns `None` if there
/// is no certificate or one cannot be read.
pub fn earliest_expiry_ms(pem: &[u8]) -> Option<u64> {
    let expiries = CertificateDer::pem_slice_iter(pem).map(|der| {
        let der = der.ok()?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        u64::try_from(certificate.validity().not_after.timestamp()).ok()?.checked_mul(1_000)
    });
    // An unreadable certificate gives `None`, because the others must not hide the problem.
    expiries.collect::<Option<Vec<u64>>>()?.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn expiry_parser_returns_none_for_malformed_pem(text in "(-----BEGIN CERTIFICATE-----\n)?[A-Za-z0-9+/=\n]{0,80}(\n-----END CERTIFICATE-----)?") {
            prop_assert_eq!(earliest_expiry_ms(text.as_bytes()), None);
        }
    }
}
