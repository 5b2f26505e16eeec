//! A link's self-test: handshakes that TLS must refuse. They go only to the link's own address.

use super::{QuicLink, tls};
use crate::authority::CertificateAuthority;
use model::time::Clock;
use quinn::ConnectionError;
use quinn::crypto::rustls::QuicClientConfig;
use std::sync::Arc;
use std::time::Duration;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The error codes of QUIC that carry a TLS alert (RFC 9001, 4.8).
const TLS_ALERTS: std::ops::Range<u64> = 0x100..0x200;

/// The end of a connection that has to refuse it.
#[derive(Clone, Copy)]
enum RefusingSide {
    Accepting,
    Dialling,
}

impl QuicLink {
    /// Tries handshakes without a certificate, and with certificates of a throwaway authority. `roots_pem` has the
    /// cluster's authority. Returns the kinds of peers that TLS let through, so an empty list if the link is sound.
    ///
    /// The error is the reason why an attempt was inconclusive.
    pub async fn test_untrusted_peers(
        &self,
        roots_pem: &str,
        clock: Arc<dyn Clock>,
    ) -> Result<Vec<&'static str>, String> {
        let attempts = self.untrusted_configs(roots_pem, &clock).map_err(|error| error.to_string())?;
        let mut accepted = Vec::new();
        for (peer, client, side) in attempts {
            let outcome = tokio::time::timeout(ATTEMPT_TIMEOUT, self.is_refused(client, side)).await;
            if !outcome.map_err(|_| format!("{peer} got no response"))?? {
                accepted.push(peer);
            }
        }
        Ok(accepted)
    }

    fn untrusted_configs(
        &self,
        roots_pem: &str,
        clock: &Arc<dyn Clock>,
    ) -> Result<[(&'static str, QuicClientConfig, RefusingSide); 3], Box<dyn std::error::Error + Send + Sync>> {
        let identity = &self.shared.identity;
        let entropy = &*self.shared.entropy;
        let now_ms = clock.wall_ms();
        let authority = CertificateAuthority::create_offline(&identity.cluster, now_ms, entropy)?;
        let issued = authority.issue_node(identity, now_ms, entropy)?;
        let foreign = tls::TlsCredentials::new(tls::read_credentials(&issued.certificate_pem, &issued.key_pem)?.0);
        let anonymous = tls::build_client_config(None, roots_pem, Arc::clone(clock))?;
        let forged = tls::build_client_config(Some(&foreign), roots_pem, Arc::clone(clock))?;
        // To a node that trusts only the other authority, this one is an impostor.
        let distrusting =
            tls::build_client_config(Some(&self.credentials), authority.certificate_pem(), Arc::clone(clock))?;
        Ok([
            ("a client without a certificate", anonymous, RefusingSide::Accepting),
            ("a client of another authority", forged, RefusingSide::Accepting),
            ("a server of another authority", distrusting, RefusingSide::Dialling),
        ])
    }

    async fn is_refused(&self, client: QuicClientConfig, side: RefusingSide) -> Result<bool, String> {
        let address = self.shared.loopback_address().map_err(|error| error.to_string())?;
        let client = quinn::ClientConfig::new(Arc::new(client));
        let connecting = self.shared.endpoint.connect_with(client, address, "node.holdfast");
        let close_error = match (connecting.map_err(|error| error.to_string())?.await, side) {
            (Ok(_), RefusingSide::Dialling) => return Ok(false),
            // With TLS 1.3 a client is connected before the server has checked its certificate.
            (Ok(connection), RefusingSide::Accepting) => connection.closed().await,
            (Err(error), _) => error,
        };
        match (&close_error, side) {
            (ConnectionError::ConnectionClosed(close), RefusingSide::Accepting) if is_alert(close.error_code) => {
                Ok(true)
            }
            (ConnectionError::TransportError(error), RefusingSide::Dialling) if is_alert(error.code) => Ok(true),
            // Only a finished handshake reaches the check of the node's name, which then refuses this node's own.
            (ConnectionError::ApplicationClosed(_), RefusingSide::Accepting) => Ok(false),
            _ => Err(close_error.to_string()),
        }
    }
}

fn is_alert(code: quinn::TransportErrorCode) -> bool {
    TLS_ALERTS.contains(&u64::from(code))
}
