//! TLS for QUIC: both sides present a certificate from the cluster's authority. Keys can be replaced at run time.
//!
//! Allows only TLS 1.3 and no resumption, because a resumed session would skip the certificate. Does not check DNS
//! names: a node's identity is the node name in its certificate, which the hello exchange checks.

use super::error::QuicError;
use crate::identity::NodeIdentity;
use arc_swap::ArcSwap;
use keyring::{MacKey, Secret};
use model::entropy::Entropy;
use model::time::Clock;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{DigitallySignedStruct, PeerMisbehaved, RootCertStore, SignatureScheme};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The protocol name of these links. The handshake rejects any other.
const ALPN: &[u8] = b"holdfast/1";

/// This node's certificate and key, which can be replaced.
#[derive(Debug)]
pub(super) struct TlsCredentials {
    key: ArcSwap<CertifiedKey>,
}

impl TlsCredentials {
    pub(super) fn new(key: CertifiedKey) -> Arc<Self> {
        Arc::new(Self { key: ArcSwap::from_pointee(key) })
    }
    pub(super) fn replace(&self, key: CertifiedKey) {
        self.key.store(Arc::new(key));
    }
}

impl ResolvesServerCert for TlsCredentials {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.key.load_full())
    }
}

impl ResolvesClientCert for TlsCredentials {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.key.load_full())
    }
    fn has_certs(&self) -> bool {
        true
    }
}

/// Parses a certificate with its key. Also returns the identity in it and the key for stateless resets.
pub(super) fn read_credentials(
    certificate_pem: &str,
    key_pem: &str,
) -> Result<(CertifiedKey, NodeIdentity, ResetKey), QuicError> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(certificate_pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| QuicError::Certificate)?;
    let identity = NodeIdentity::from_certificate(chain.first().ok_or(QuicError::Certificate)?)?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|_| QuicError::Key)?;
    let reset = ResetKey::derive(key.secret_der());
    let certified = CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()).map_err(|_| QuicError::Key)?;
    Ok((certified, identity, reset))
}

/// Parses the certificates of the trusted authorities.
pub(super) fn read_roots(roots_pem: &str) -> Result<RootCertStore, QuicError> {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(roots_pem.as_bytes()) {
        roots.add(root.map_err(|_| QuicError::Roots)?).map_err(|_| QuicError::Roots)?;
    }
    if roots.is_empty() { Err(QuicError::Roots) } else { Ok(roots) }
}

/// Creates the TLS configurations of the dialling and the accepting side.
pub(super) fn build_configs(
    credentials: &Arc<TlsCredentials>,
    roots_pem: &str,
    clock: Arc<dyn Clock>,
) -> Result<(QuicClientConfig, QuicServerConfig), QuicError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let roots = Arc::new(read_roots(roots_pem)?);
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build().map_err(|_| QuicError::Roots)?;
    let mut server = rustls::ServerConfig::builder_with_details(provider, Arc::new(TlsClock(clock.clone())))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(credentials.clone());
    server.alpn_protocols = vec![ALPN.to_vec()];
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Ok((
        build_client_config(Some(credentials), roots_pem, clock)?,
        server.try_into().map_err(|_| no_cipher_suite_error())?,
    ))
}

/// Creates the TLS configuration of the dialling side. Only the self-test passes no credentials.
pub(super) fn build_client_config(
    credentials: Option<&Arc<TlsCredentials>>,
    roots_pem: &str,
    clock: Arc<dyn Clock>,
) -> Result<QuicClientConfig, QuicError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let roots = Arc::new(read_roots(roots_pem)?);
    let builder = rustls::ClientConfig::builder_with_details(provider.clone(), Arc::new(TlsClock(clock)))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ChainVerifier { roots, provider }));
    let mut client = match credentials {
        Some(credentials) => builder.with_client_cert_resolver(credentials.clone()),
        None => builder.with_no_client_auth(),
    };
    client.alpn_protocols = vec![ALPN.to_vec()];
    client.resumption = Resumption::disabled();
    client.try_into().map_err(|_| no_cipher_suite_error())
}

fn no_cipher_suite_error() -> QuicError {
    QuicError::Tls(rustls::Error::General("no cipher suite for QUIC".into()))
}

/// Gives rustls the node's clock, against which it checks the validity of certificates.
struct TlsClock(Arc<dyn Clock>);

impl fmt::Debug for TlsClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Time")
    }
}

impl TimeProvider for TlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall_ms())))
    }
}

/// Verifies that the server's certificate chains to the cluster's authority and is currently valid. Its name is checked
/// later, in the hello exchange.
#[derive(Debug)]
struct ChainVerifier {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Signs stateless resets. The key is the same after a restart, so peers detect the restart at their next packet
/// instead of after the idle timeout.
pub(super) struct ResetKey(MacKey);

impl ResetKey {
    fn derive(private_key: &[u8]) -> Self {
        let extract = MacKey::new(&Secret::from_bytes(*b"holdfast quic reset key extract "));
        Self(MacKey::new(&Secret::from_bytes(*extract.sign(private_key).as_bytes())))
    }
}

/// Generates random connection ids. Packets with an id from before a restart are answered with a stateless reset.
pub(super) struct RandomConnectionIds(pub(super) Arc<dyn Entropy>);

impl quinn::ConnectionIdGenerator for RandomConnectionIds {
    fn generate_cid(&mut self) -> quinn::ConnectionId {
        quinn::ConnectionId::new(&self.0.random_u64().to_be_bytes())
    }
    fn cid_len(&self) -> usize {
        size_of::<u64>()
    }
    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

impl quinn::crypto::HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        signature_out.copy_from_slice(self.0.sign(data).as_bytes());
    }
    fn signature_len(&self) -> usize {
        keyring::mac::TAG_SIZE_BYTES
    }
    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), quinn::crypto::CryptoError> {
        let tag = keyring::Tag::from_slice(signature).map_err(|_| quinn::crypto::CryptoError)?;
        self.0.verify(data, &tag).map_err(|_| quinn::crypto::CryptoError)
    }
}
