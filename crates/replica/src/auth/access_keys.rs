//! The secrets of [access keys](identity::access_key), with which requests of S3 and tickets are signed.
//!
//! A secret says nothing about whether its key is still valid: `Node::authenticate` checks and audits that.

use crate::node::Node;
use api::ApiResult;
use api::problem::{AuthFailure, Problem};
use identity::Session;
use identity::access_key::{AccessKeyId, SecretPurpose};
use machine::compat::since;

impl Node {
    /// Returns the id and the secret with which a session signs requests of S3. A person needs a second factor.
    pub fn s3_credentials(&self, session: &Session) -> ApiResult<(String, String)> {
        if !session.has_second_factor() && self.control().profile(session.user()).service_account.is_none() {
            return Err(Problem::Unauthenticated(AuthFailure::MfaRequired));
        }
        self.derive_credentials(SecretPurpose::S3, session)
    }

    /// Returns the secret with which the signature of a request of S3 is verified.
    pub fn s3_secret(&self, access_key_id: &str) -> Option<String> {
        self.derive_secret(SecretPurpose::S3, &AccessKeyId::parse(access_key_id)?)
    }

    /// Returns the id and the secret with which the server signs a session's tickets. The secret must never be sent.
    pub fn ticket_credentials(&self, session: &Session) -> ApiResult<(String, String)> {
        self.derive_credentials(SecretPurpose::Ticket, session)
    }

    /// Returns the secret with which the signature of a ticket is verified.
    pub fn ticket_secret(&self, access_key_id: &str) -> Option<String> {
        self.derive_secret(SecretPurpose::Ticket, &AccessKeyId::parse(access_key_id)?)
    }

    fn derive_credentials(&self, purpose: SecretPurpose, session: &Session) -> ApiResult<(String, String)> {
        let id = match self.control().feature_version >= since::HIDDEN_ADDRESSES {
            true => self.session_keys().and_then(|keys| AccessKeyId::from_session(session, &keys)),
            false => Some(AccessKeyId::from_session_unencrypted(session)),
        };
        // The session key or the service account's secret may have ended since the session was verified.
        let credentials = id.and_then(|id| Some((id.to_string(), self.derive_secret(purpose, &id)?)));
        credentials.ok_or(Problem::Unauthenticated(AuthFailure::SessionRevoked))
    }

    fn derive_secret(&self, purpose: SecretPurpose, id: &AccessKeyId) -> Option<String> {
        let keys = self.session_keys()?;
        id.derive_secret(purpose, &keys, |user| self.control().profile(user))
    }
}
