//! Decides which scrapers may read `/metrics`. Health checks are open to all, so that probes need no secret.

use crate::config::MetricsConfig;
use anyhow::{Context as _, ensure};
use pipeline::gate::{ExposureGateState, Gate};
use pipeline::source::http::TOKEN_SIZE_BYTES_MIN;

pub(crate) const UNAUTHORIZED: &str = "401 Unauthorized";
pub(crate) const UNAVAILABLE: &str = "503 Service Unavailable";
const FORBIDDEN: &str = "403 Forbidden";

/// The scrapers that may read the metrics.
pub(crate) enum ScrapeAccess {
    /// All, since only this machine reaches the port.
    Local,
    /// Those that use TLS and send the token with this hash.
    BearerToken(blake3::Hash),
    /// All, while the gate is open.
    Exposed(Gate),
}

/// Reads the token, if one is configured, and returns its hash.
pub(crate) fn read_token(config: &MetricsConfig) -> anyhow::Result<Option<blake3::Hash>> {
    let Some(path) = &config.token else { return Ok(None) };
    let token = pipeline::resource::read_secret(path).context("metrics.token")?;
    ensure!(
        token.len() >= TOKEN_SIZE_BYTES_MIN,
        "metrics.token: {} holds {} bytes: write at least {TOKEN_SIZE_BYTES_MIN}",
        path.display(),
        token.len()
    );
    Ok(Some(blake3::hash(token.as_bytes())))
}

impl ScrapeAccess {
    /// Returns the status and the reason if a request is refused. `head` is its line and its headers.
    pub(crate) fn refusal(&self, head: &[u8], has_tls: bool) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Local => None,
            Self::BearerToken(_) if !has_tls => Some((FORBIDDEN, "use https for /metrics")),
            // Hashes are compared in constant time.
            Self::BearerToken(token) if bearer_token_hash(head) == Some(*token) => None,
            Self::BearerToken(_) => {
                Some((UNAUTHORIZED, "send the token of metrics.token as `Authorization: Bearer …`"))
            }
            Self::Exposed(gate) => match gate.state() {
                ExposureGateState::Open => None,
                ExposureGateState::Undecided => {
                    Some((UNAVAILABLE, "this node does not know yet whether its cluster is strict"))
                }
                ExposureGateState::Closed => {
                    Some((FORBIDDEN, "strict mode refuses /metrics without a token: set metrics.token"))
                }
            },
        }
    }
}

/// Returns the hash of a request's bearer token.
fn bearer_token_hash(head: &[u8]) -> Option<blake3::Hash> {
    let head = String::from_utf8_lossy(head);
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = headers.find(|(name, _)| name.eq_ignore_ascii_case("authorization"))?;
    let (scheme, token) = value.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| blake3::hash(token.trim().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal_status(access: &ScrapeAccess, header: &str, has_tls: bool) -> Option<&'static str> {
        let head = format!("GET /metrics HTTP/1.1\r\nHost: eu-1:7402\r\n{header}\r\n\r\n");
        access.refusal(head.as_bytes(), has_tls).map(|(status, _)| status)
    }

    #[test]
    fn metrics_token_is_accepted_only_over_tls() {
        let access = ScrapeAccess::BearerToken(blake3::hash(b"sixteen+bytes/or=more"));
        assert_eq!(refusal_status(&access, "Authorization: Bearer sixteen+bytes/or=more", true), None);
        assert_eq!(refusal_status(&access, "authorization:bearer  sixteen+bytes/or=more ", true), None);
        assert_eq!(refusal_status(&access, "Authorization: Bearer sixteen+bytes/or=more", false), Some(FORBIDDEN));
        for header in ["Accept: */*", "Authorization: Bearer other", "Authorization: Basic sixteen+bytes/or=more"] {
            assert_eq!(refusal_status(&access, header, true), Some(UNAUTHORIZED), "{header}");
        }
    }

    #[test]
    fn unauthenticated_metrics_are_served_only_if_exposure_is_allowed() {
        let status_with =
            |gate_state| refusal_status(&ScrapeAccess::Exposed(Gate::new(gate_state)), "Accept: */*", true);
        let gate_states = [ExposureGateState::Open, ExposureGateState::Undecided, ExposureGateState::Closed];
        assert_eq!(gate_states.map(status_with), [None, Some(UNAVAILABLE), Some(FORBIDDEN)]);
    }
}
