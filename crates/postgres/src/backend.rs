//! Sends the queries of a connection to the API, as requests from the client's address with the client's password.

use crate::error::{INTERNAL, INVALID_VALUE, PgError, Result, SERIALIZATION_FAILURE};
use crate::settings::{RECIPIENT_SETTING, SESSION_SETTING, Settings};
use api::types::Caller;
use api::{ClientAddress, Gateway, Router, headers};
use axum::body::{Body, to_bytes};
use http::HeaderValue;
use http::header::{AUTHORIZATION, CONTENT_TYPE, ETAG};
use model::sql::port::{Statement, TextResult};
use std::net::IpAddr;
use std::sync::Arc;
use tower::Service as _;

/// The start of the API's error for a query that has timed out waiting for other queries. Such a query is retried.
const BUSY_MESSAGE_PREFIX: &str = "other queries are running";

/// A tag that identifies the rights, erasures and restrictions under which a result was read. It changes when they do.
pub(crate) type AccessTag = Option<HeaderValue>;

pub(crate) struct ApiBackend {
    pub(crate) gateway: Arc<dyn Gateway>,
    pub(crate) router: Router,
    pub(crate) address: IpAddr,
    pub(crate) password: String,
    pub(crate) tenant: String,
}

impl ApiBackend {
    /// Checks that the password is still valid, for statements that send no request.
    pub(crate) async fn verify_password(&self) -> Result<()> {
        let caller =
            Caller { request_id: self.gateway.request_id(), ..Caller::new(self.address, Some(self.password.clone())) };
        Ok(self.gateway.verify(&caller).await?)
    }

    /// Checks that the client would still get the rest of a result.
    pub(crate) async fn check_access_unchanged(&self, tag: &AccessTag) -> Result<()> {
        let (_, current_tag) = self.run(&Statement::default(), &Settings::default()).await?;
        let message = "rights have changed, or records were erased or restricted, since this query ran: repeat it";
        if current_tag == *tag { Ok(()) } else { Err(PgError::new(SERIALIZATION_FAILURE, message)) }
    }

    /// Runs a query, and retries while its node is busy. The caller limits the time.
    pub(crate) async fn run(&self, statement: &Statement, settings: &Settings) -> Result<(TextResult, AccessTag)> {
        loop {
            match self.request(statement, settings).await {
                Err(error) if error.message.starts_with(BUSY_MESSAGE_PREFIX) => {}
                result => return result,
            }
        }
    }

    async fn request(&self, statement: &Statement, settings: &Settings) -> Result<(TextResult, AccessTag)> {
        let tenant: String = self.tenant.bytes().map(percent_encode).collect();
        let mut request = http::Request::post(format!("/v1/tenants/{tenant}/sql/port"))
            .extension(ClientAddress(self.address))
            .header(headers::INTERNAL, "1")
            .header(CONTENT_TYPE, "application/json")
            .header(
                AUTHORIZATION,
                format!("Bearer {}", self.password.replace(|character: char| !character.is_ascii_graphic(), "?")),
            );
        for (header, setting) in [(headers::RECIPIENT, RECIPIENT_SETTING), (headers::SESSION, SESSION_SETTING)] {
            if let Some(value) = settings.get(setting).filter(|value| !value.is_empty()) {
                request = request.header(header, value);
            }
        }
        let body = Body::from(serde_json::to_vec(statement).expect("a statement has only strings and numbers"));
        let invalid =
            |_| PgError::new(INVALID_VALUE, format!("control character in {RECIPIENT_SETTING} or {SESSION_SETTING}"));
        let Ok(response) = self.router.clone().call(request.body(body).map_err(invalid)?).await;
        let is_success = response.status().is_success();
        let tag = response.headers().get(ETAG).cloned();
        let malformed = || PgError::new(INTERNAL, "malformed response from the node");
        let body = to_bytes(response.into_body(), usize::MAX).await.map_err(|_| malformed())?;
        if !is_success {
            return Err(PgError::from_problem(&serde_json::from_slice(&body).map_err(|_| malformed())?));
        }
        Ok((TextResult::from_body(body.into()).ok_or_else(malformed)?, tag))
    }
}

/// Keeps the name of a database within one segment of the path.
fn percent_encode(byte: u8) -> String {
    if byte.is_ascii_alphanumeric() || b"-_".contains(&byte) { char::from(byte).into() } else { format!("%{byte:02X}") }
}
