//! The joining node's side of a join: its token, its keys, and the verification of the server that it contacts.

use crate::authority::AuthorityError;
use crate::certificate::CertificateInfo;
use model::address::Address;
use model::topology::Fingerprint;
use rcgen::{CertificateParams, KeyPair};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

const TOKEN_PREFIX: &str = "hf1-";

/// A join token as the operator passes it to a new node: the secret, and the server that accepts it. It has no `Debug`,
/// so that the secret is never logged.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinCredentials {
    pub secret: [u8; 32],
    /// The public key of the server's API.
    pub server_key: Fingerprint,
    pub address: Address,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a whole token of `holdfast cluster add-node`: expected hf1-…@HOST:PORT")]
pub struct ParseTokenError;

impl fmt::Display for JoinCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TOKEN_PREFIX}{}-{}@{}", hex::encode(self.secret), hex::encode(self.server_key), self.address)
    }
}

impl FromStr for JoinCredentials {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        let (keys, address) =
            text.trim().strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split_once('@')).ok_or(ParseTokenError)?;
        let (secret, server_key) = keys.split_once('-').ok_or(ParseTokenError)?;
        let decode_hex = |text: &str| <[u8; 32] as hex::FromHex>::from_hex(text).map_err(|_| ParseTokenError);
        Ok(Self {
            secret: decode_hex(secret)?,
            server_key: decode_hex(server_key)?,
            address: address.parse().map_err(|_| ParseTokenError)?,
        })
    }
}

impl JoinCredentials {
    /// Returns a configuration that accepts only the server with the token's key, whatever its names and authority.
    pub fn client_config(&self) -> Result<ClientConfig, rustls::Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier =
            PinnedKeyVerifier { key: self.server_key, algorithms: provider.signature_verification_algorithms };
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
    }
}

/// Returns a new private key, as PEM.
pub fn generate_key() -> Result<String, AuthorityError> {
    Ok(KeyPair::generate()?.serialize_pem())
}

/// Returns a signing request for a key, as PEM. The cluster chooses the names.
pub fn signing_request(key_pem: &str) -> Result<String, AuthorityError> {
    Ok(CertificateParams::default().serialize_request(&KeyPair::from_pem(key_pem)?)?.pem()?)
}

#[derive(Debug)]
struct PinnedKeyVerifier {
    key: Fingerprint,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedKeyVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if CertificateInfo::from_der(end_entity).is_some_and(|info| info.key == self.key) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(rustls::Error::General("the server does not have the key that the token names".into()))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
