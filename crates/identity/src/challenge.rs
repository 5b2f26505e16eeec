//! Challenges: signed proof that a login or an enrolment recently started in this cluster. No node stores them, so
//! unauthenticated clients cannot use up memory by requesting many.

use crate::SessionKeys;
use crate::token::TokenKind;
use model::entropy::Entropy;
use model::{RegionId, SessionId};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The time for which a challenge can be answered.
pub const LIFETIME_MS: u64 = 5 * 60 * 1000;

/// The one purpose for which a challenge is valid. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengePurpose {
    /// A login with a passkey.
    Login,
    /// The enrolment of a passkey in this session.
    Enrolment(SessionId),
    /// A login at an identity provider.
    Oidc {
        provider: String,
        /// The page to which the browser comes back.
        redirect_uri: String,
    },
}

/// The region, client address and time of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeContext {
    /// A challenge is valid only in its region, because other regions learn of its use with a delay.
    pub region: RegionId,
    pub address: IpAddr,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    pub purpose: ChallengePurpose,
    /// The request that asked for it.
    pub issued: ChallengeContext,
    nonce: [u8; 16],
}

impl SessionKeys {
    /// Returns a new challenge in base64url.
    pub fn issue_challenge(
        &self,
        purpose: ChallengePurpose,
        issued: ChallengeContext,
        entropy: &dyn Entropy,
    ) -> String {
        let mut nonce = [0; 16];
        entropy.fill(&mut nonce);
        self.seal(TokenKind::Challenge, &Challenge { purpose, issued, nonce })
    }

    /// Verifies a challenge that has come back.
    ///
    /// # Errors
    /// The reason why it is refused.
    pub fn verify_challenge(&self, text: &str, current: ChallengeContext) -> Result<Challenge, &'static str> {
        let challenge: Challenge =
            self.open(TokenKind::Challenge, text).map_err(|_| "the challenge was not issued by this cluster")?;
        if current.at_ms >= challenge.issued.at_ms.saturating_add(LIFETIME_MS) {
            return Err("the challenge has expired: begin again");
        }
        if (current.region, current.address) != (challenge.issued.region, challenge.issued.address) {
            return Err("the challenge was issued in another region or to another address: begin again");
        }
        Ok(challenge)
    }
}
