//! A link's self-test: handshakes that TLS must refuse. They go only to the link's own address.

use super::{QuicLink, tls};
use crate::authority::Authority;
use model::time::Clock;
use quinn::ConnectionError;
use quinn::crypto::rustls::QuicClientConfig;
use std::sync::Arc;
use std::time::Duration;

const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The error codes of QUIC that carry a TLS alert (RFC 9001, 4.8).
const TLS_ALERTS: std::ops::Range<u64> = 0x100..0x200;

/// The end of a connection that has to refuse it.
#[derive(Clone, Copy)]
enum Side {
    Accepting,
    Dialling,
}

impl QuicLink {
    /// Tries handshakes without a certificate, and with certificates of a throwaway authority. `roots_pem` has the
    /// cluster's authority. Returns the kinds of peers that TLS let through, so an empty list if the link is sound.
    ///
    /// The reason why an attempt was inconclusive.
    pub async fn try_strangers(&self, roots_pem: &str, clock: Arc<dyn Clock>) -> Result<Vec<&'static str>, String> {
        let trials = self.trials(roots_pem, &clock).map_err(|error| error.to_string())?;
        let mut accepted = Vec::new();
        for (peer, client, side) in trials {
            let trial = tokio::time::timeout(TRIAL_TIMEOUT, self.is_refused(client, side)).await;
            if !trial.map_err(|_| format!("{peer} got no response"))?? {
                accepted.push(peer);
            }
        }
        Ok(accepted)
    }

    fn trials(
        &self,
        roots_pem: &str,
        clock: &Arc<dyn Clock>,
    ) -> Result<[(&'static str, QuicClientConfig, Side); 3], Box<dyn std::error::Error + Send + Sync>> {
        let identity = &self.shared.identity;
        let entropy = &*self.shared.entropy;
        let now_ms = clock.wall_ms();
        let authority = Authority::create(&identity.cluster, now_ms, entropy)?;
        let issued = authority.issue_node(identity, now_ms, entropy)?;
        let foreign = tls::Credentials::new(tls::read_credentials(&issued.certificate_pem, &issued.key_pem)?.0);
        let anonymous = tls::dialling(None, roots_pem, Arc::clone(clock))?;
        let forged = tls::dialling(Some(&foreign), roots_pem, Arc::clone(clock))?;
        // To a node that trusts only the other authority, this one is an impostor.
        let wary = tls::dialling(Some(&self.credentials), authority.certificate_pem(), Arc::clone(clock))?;
        Ok([
            ("a client without a certificate", anonymous, Side::Accepting),
            ("a client of another authority", forged, Side::Accepting),
            ("a server of another authority", wary, Side::Dialling),
        ])
    }

    async fn is_refused(&self, client: QuicClientConfig, side: Side) -> Result<bool, String> {
        let address = self.shared.own_address().map_err(|error| error.to_string())?;
        let client = quinn::ClientConfig::new(Arc::new(client));
        let connecting = self.shared.endpoint.connect_with(client, address, "node.holdfast");
        let end = match (connecting.map_err(|error| error.to_string())?.await, side) {
            (Ok(_), Side::Dialling) => return Ok(false),
            // With TLS 1.3 a client is connected before the server has checked its certificate.
            (Ok(connection), Side::Accepting) => connection.closed().await,
            (Err(error), _) => error,
        };
        match (&end, side) {
            (ConnectionError::ConnectionClosed(close), Side::Accepting) if is_alert(close.error_code) => Ok(true),
            (ConnectionError::TransportError(error), Side::Dialling) if is_alert(error.code) => Ok(true),
            // Only a finished handshake reaches the check of the node's name, which then refuses this node's own.
            (ConnectionError::ApplicationClosed(_), Side::Accepting) => Ok(false),
            _ => Err(end.to_string()),
        }
    }
}

fn is_alert(code: quinn::TransportErrorCode) -> bool {
    TLS_ALERTS.contains(&u64::from(code))
}
