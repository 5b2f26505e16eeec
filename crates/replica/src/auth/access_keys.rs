//! The secrets of [access keys](identity::access_key), with which requests of S3 and tickets are signed.
//!
//! A secret says nothing about whether its key is still valid: `Node::authenticate` checks and audits that.

use crate::node::Node;
use api::ApiResult;
use api::problem::{Problem, Unauthenticated};
use identity::Session;
use identity::access_key::{AccessKeyId, Purpose};
use machine::compat::since;

impl Node {
    /// Returns the id and the secret with which a session signs requests of S3. A person needs a second factor.
    pub fn access_key(&self, session: &Session) -> ApiResult<(String, String)> {
        if !session.second_factor() && self.control().profile(session.user()).program.is_none() {
            return Err(Problem::Unauthenticated(Unauthenticated::MfaRequired));
        }
        self.key_for(Purpose::S3, session)
    }

    /// Returns the secret with which the signature of a request of S3 is verified.
    pub fn access_secret(&self, access_key_id: &str) -> Option<String> {
        self.secret_for(Purpose::S3, &AccessKeyId::parse(access_key_id)?)
    }

    /// Returns the id and the secret with which the server signs a session's tickets. The secret must never be sent.
    pub fn ticket_key(&self, session: &Session) -> ApiResult<(String, String)> {
        self.key_for(Purpose::Ticket, session)
    }

    /// Returns the secret with which the signature of a ticket is verified.
    pub fn ticket_secret(&self, access_key_id: &str) -> Option<String> {
        self.secret_for(Purpose::Ticket, &AccessKeyId::parse(access_key_id)?)
    }

    fn key_for(&self, purpose: Purpose, session: &Session) -> ApiResult<(String, String)> {
        let id = match self.control().edition >= since::HIDDEN_ADDRESSES {
            true => self.session_keys().and_then(|keys| AccessKeyId::of(session, &keys)),
            false => Some(AccessKeyId::plain(session)),
        };
        // The session key or the service account's secret may have ended since the session was verified.
        let key = id.and_then(|id| Some((id.to_string(), self.secret_for(purpose, &id)?)));
        key.ok_or(Problem::Unauthenticated(Unauthenticated::SessionRevoked))
    }

    fn secret_for(&self, purpose: Purpose, id: &AccessKeyId) -> Option<String> {
        let keys = self.session_keys()?;
        id.secret(purpose, &keys, |user| self.control().profile(user))
    }
}
