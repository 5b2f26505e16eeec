//! Extractors for the parts of a request. Each part is checked, and each refusal is a [`Problem`].

use crate::compression::{decompress, is_compressed};
use crate::gateway::RequestContext;
use crate::limit::{ANONYMOUS_BODY_BYTES_MAX, BODY_BYTES_MAX, PAGE_ITEMS_DEFAULT};
use crate::peer::NoClientAddress;
use crate::problem::Problem;
use crate::types::{Caller, Precondition, RecordAt, Requester, Traffic};
use axum::body::HttpBody as _;
use axum::extract::{FromRequest, FromRequestParts, Path as AxumPath, Request};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, Method, Uri};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use model::limit::{KEY_BYTES_MAX, NAME_BYTES_MAX, PAGE_RECORDS_MAX};
use serde::de::DeserializeOwned;

/// The state of the topic that a route belongs to.
pub type State<T> = axum::extract::State<std::sync::Arc<T>>;

/// A caller whose bearer token is neither required nor verified, for logins.
pub struct UnverifiedCaller(pub Caller);

/// Takes the unverified caller (address, bearer token) that the middleware [`crate::guard`] stored in the request.
fn take_request_context(parts: &mut Parts) -> Result<RequestContext, Problem> {
    parts.extensions.remove::<RequestContext>().ok_or_else(|| match parts.extensions.get::<NoClientAddress>() {
        Some(NoClientAddress::NotReported(problem) | NoClientAddress::Rejected(problem)) => problem.clone(),
        None => Problem::Internal,
    })
}

impl<S: Send + Sync> FromRequestParts<S> for UnverifiedCaller {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        take_request_context(parts).map(|context| Self(context.caller))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Requester {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let RequestContext { caller, gateway } = take_request_context(parts)?;
        if caller.bearer.is_none() {
            return Err(Problem::unauthenticated());
        }
        gateway.authenticate(caller).await
    }
}

/// The caller of a SCIM route. It may use a secret that a leaver knows, which other routes reject; the handler must
/// restrict what such a secret can do.
pub struct ScimCaller(pub Requester);

impl<S: Send + Sync> FromRequestParts<S> for ScimCaller {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        if let Some(context) = parts.extensions.get_mut::<RequestContext>() {
            context.caller.is_scim = true;
        }
        Requester::from_request_parts(parts, state).await.map(Self)
    }
}

/// The caller of a route that verifies a signature itself, instead of a bearer token.
pub struct SignedCaller(RequestContext);

impl SignedCaller {
    /// Returns the session of an access key. The route must have verified that the key has signed the request.
    pub async fn authenticate(self, access_key: String) -> Result<Requester, Problem> {
        let RequestContext { caller, gateway } = self.0;
        gateway.authenticate(Caller { bearer: None, access_key: Some(access_key), ..caller }).await
    }
}

impl<S: Send + Sync> FromRequestParts<S> for SignedCaller {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        take_request_context(parts).map(Self)
    }
}

/// Refuses query parameters.
pub struct NoQuery;

impl<S: Send + Sync> FromRequestParts<S> for NoQuery {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        match parts.uri.query() {
            None | Some("") => Ok(Self),
            Some(_) => Err(Problem::invalid("query", "this route takes no query parameters")),
        }
    }
}

/// The routes of `POST` that read no body. No route of `GET` or `DELETE` reads one.
const POSTS_WITHOUT_BODY: [&str; 15] = [
    "/v1/backups",
    "/v1/bia/drills/access",
    "/v1/cluster/convergence",
    "/v1/controls/setup",
    "/v1/incidents/{id}/acknowledge",
    "/v1/incidents/{id}/unassign",
    "/v1/incidents/{id}/unsuppress",
    "/v1/me/passkeys/options",
    "/v1/programs/{program}/secret",
    "/v1/s3-credentials",
    "/v1/sessions/passkey/options",
    "/v1/tenants/{tenant}/buckets/{bucket}/recording/links",
    "/v1/tenants/{tenant}/restore",
    "/v1/tenants/{tenant}/tables/{table}/restore",
    "/v1/topology/adoption",
];

/// Refuses a body that its route would not read, such as the condition of a deletion. Some clients always send `{}` or
/// `null`, which are too short to have a member.
pub(crate) fn reject_unread_body(request: &Request, route: &str) -> Result<(), Problem> {
    let is_unread = || match *request.method() {
        Method::GET | Method::DELETE => route.starts_with("/v1/"),
        Method::POST => POSTS_WITHOUT_BODY.contains(&route),
        _ => false,
    };
    if is_unread() && request.body().size_hint().lower() >= r#"{"a":0}"#.len() as u64 {
        return Err(Problem::malformed("this route reads no body, so nothing was done: its options go into the query"));
    }
    Ok(())
}

/// Query parameters. `T` refuses unknown ones.
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parse_query(&parts.uri).map(Self).map_err(|error| Problem::invalid(error.name, error.message))
    }
}

/// An invalid query parameter.
pub struct QueryParameterError {
    /// The name of the parameter.
    pub name: String,
    /// Whether no parameter of this name exists.
    pub is_unknown: bool,
    /// The reason.
    pub message: String,
}

/// Reads the query parameters of a URI.
pub fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T, QueryParameterError> {
    let query = uri.query().unwrap_or_default();
    // Tracking the name of the failing parameter takes time, so only an invalid query is parsed again with it.
    if let Ok(parameters) = serde_urlencoded::from_str(query) {
        return Ok(parameters);
    }
    let pairs = form_urlencoded::parse(query.as_bytes());
    serde_path_to_error::deserialize(serde_urlencoded::Deserializer::new(pairs)).map_err(|error| {
        let name = match error.path().to_string() {
            // The path `.` means the query as a whole.
            root if root == "." => "query".to_owned(),
            name => name,
        };
        let message = error.into_inner().to_string();
        let expected = message.strip_prefix("unknown field ").and_then(|rest| rest.split_once("expected "));
        match expected {
            Some((_, expected)) => {
                let message = format!("there is no such parameter: expected {expected}");
                QueryParameterError { name, is_unknown: true, message }
            }
            None => QueryParameterError { name, is_unknown: false, message },
        }
    })
}

/// Parameters of the path.
pub struct Path<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let result = AxumPath::<T>::from_request_parts(parts, state).await;
        result.map(|AxumPath(value)| Self(value)).map_err(|error| Problem::malformed(error.body_text()))
    }
}

/// The tenant name in the path.
pub struct TenantPath(pub String);

impl<S: Send + Sync> FromRequestParts<S> for TenantPath {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path(tenant) = Path::<String>::from_request_parts(parts, state).await?;
        check_name("tenant", &tenant)?;
        Ok(Self(tenant))
    }
}

/// The login in the path.
pub struct UserPath(pub String);

impl<S: Send + Sync> FromRequestParts<S> for UserPath {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path(login) = Path::<String>::from_request_parts(parts, state).await?;
        check_name("user", &login)?;
        Ok(Self(login))
    }
}

/// The tenant and table names in the path.
pub struct TablePath {
    /// The name of the tenant.
    pub tenant: String,
    /// The name of the table.
    pub table: String,
}

impl<S: Send + Sync> FromRequestParts<S> for TablePath {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path((tenant, table)) = Path::<(String, String)>::from_request_parts(parts, state).await?;
        check_name("tenant", &tenant)?;
        // A dropped bucket is restored as a table is.
        if model::bucket::check_name(&table).is_err() {
            check_name("table", &table)?;
        }
        Ok(Self { tenant, table })
    }
}

/// The address of a record in the path.
pub struct RecordPath(pub RecordAt);

impl<S: Send + Sync> FromRequestParts<S> for RecordPath {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path((tenant, table, key)) = Path::<(String, String, String)>::from_request_parts(parts, state).await?;
        check_name("tenant", &tenant)?;
        check_name("table", &table)?;
        check_key("key", &key)?;
        Ok(Self(RecordAt { tenant, table, key }))
    }
}

/// Returns 404 for a name that no object can have.
fn check_name(object_kind: &'static str, name: &str) -> Result<(), Problem> {
    model::schema::check_name(name).map_err(|_| Problem::not_found(object_kind))
}

/// Checks the length of a record's key.
pub fn check_key(field: &str, key: &str) -> Result<(), Problem> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(Problem::invalid(field, format!("a key has 1 to {KEY_BYTES_MAX} bytes, not {}", key.len())));
    }
    Ok(())
}

/// Checks the number of items of a page.
pub fn page_limit(limit: Option<usize>) -> Result<usize, Problem> {
    match limit.unwrap_or(PAGE_ITEMS_DEFAULT) {
        limit @ 1..=PAGE_RECORDS_MAX => Ok(limit),
        other => Err(Problem::invalid("limit", format!("1 to {PAGE_RECORDS_MAX}, not {other}"))),
    }
}

/// Whether the headers declare this content type. Its parameters, such as `charset`, are ignored.
pub fn has_content_type(headers: &HeaderMap, expected: &str) -> bool {
    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = media_type.map(|value| value.split(';').next().unwrap_or_default().trim());
    media_type.is_some_and(|media_type| media_type.eq_ignore_ascii_case(expected))
}

/// Reads a body of one content type within the size limit.
pub async fn read_body(request: Request, expected: &'static str) -> Result<Bytes, Problem> {
    read_body_limited(BODY_BYTES_MAX, request, expected).await
}

async fn read_body_limited(bytes_max: usize, request: Request, expected: &'static str) -> Result<Bytes, Problem> {
    let headers = request.headers();
    if !has_content_type(headers, expected) {
        return Err(Problem::UnsupportedMediaType { expected });
    }
    let is_compressed = is_compressed(headers)?;
    let too_large = Problem::TooLarge { max_bytes: bytes_max as u64 };
    let declared_length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if declared_length.is_some_and(|length| length > bytes_max as u64) {
        return Err(too_large);
    }
    let traffic = request.extensions().get::<Traffic>().cloned().unwrap_or_default();
    match Limited::new(request.into_body(), bytes_max).collect().await {
        Ok(collected) => {
            let body = collected.to_bytes();
            traffic.add(body.len() as u64);
            if is_compressed { decompress(&body, bytes_max) } else { Ok(body) }
        }
        Err(error) if error.is::<LengthLimitError>() => Err(too_large),
        Err(_) => Err(Problem::malformed("the request body is incomplete")),
    }
}

/// A JSON body. `T` refuses unknown members.
pub struct Json<T> {
    /// The parsed body.
    pub value: T,
    /// The received bytes, for the fingerprint of an idempotent request.
    pub bytes: Bytes,
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let bytes = read_body(request, "application/json").await?;
        let value = parse_json(&bytes)?;
        Ok(Self { value, bytes })
    }
}

/// A JSON body with a size limit of its own.
pub struct LimitedJson<T, const BYTES_MAX: usize>(pub T);

/// A JSON body of an unauthenticated client.
pub type AnonymousJson<T> = LimitedJson<T, ANONYMOUS_BODY_BYTES_MAX>;

impl<T: DeserializeOwned, S: Send + Sync, const BYTES_MAX: usize> FromRequest<S> for LimitedJson<T, BYTES_MAX> {
    type Rejection = Problem;
    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let bytes = read_body_limited(BYTES_MAX, request, "application/json").await?;
        parse_json(&bytes).map(Self)
    }
}

/// Refuses `.` and `..` as the key of a record that may be new. Clients remove these path segments before they send a
/// request (RFC 3986, section 5.2.4), even if they are percent-encoded, so nobody could access the record.
pub fn check_new_key(field: &str, key: &str, precondition: &Precondition) -> Result<(), Problem> {
    let must_exist =
        matches!(precondition, Precondition::Exists | Precondition::Matches(_) | Precondition::ExistsOtherwise(_));
    match key {
        "." | ".." if !must_exist => {
            Err(Problem::invalid(field, "'.' and '..' are not valid keys for new records: URLs cannot address them"))
        }
        _ => Ok(()),
    }
}

/// Reads JSON. Returns 400 for invalid JSON, and 422 for JSON that does not fit the request type.
pub fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    // Serde would accept an array as the members of an object, in order.
    if bytes.trim_ascii_start().first() == Some(&b'[') {
        return Err(Problem::invalid("body", "expected an object, found an array"));
    }
    serde_json::from_slice(bytes).map_err(|error| match error.classify() {
        serde_json::error::Category::Data => Problem::invalid(error_path::<T>(bytes), error.to_string()),
        _ => Problem::malformed(format!("the body is not JSON: {error}")),
    })
}

/// Returns the JSON path of the first error. Parses the body a second time, which only refused requests need.
fn error_path<T: DeserializeOwned>(bytes: &[u8]) -> String {
    let result = serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(bytes));
    match result.err().map(|error| error.path().to_string()) {
        Some(path) if path != "." && path != "?" => path,
        _ => "body".to_owned(),
    }
}

/// The id of an incident, mute or ticket in the path. Only its length and characters are checked here.
pub struct IdPath(pub String);

impl<S: Send + Sync> FromRequestParts<S> for IdPath {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path(id) = Path::<String>::from_request_parts(parts, state).await?;
        let is_valid = id.len() <= NAME_BYTES_MAX
            && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_');
        if is_valid { Ok(Self(id)) } else { Err(Problem::not_found("object")) }
    }
}
