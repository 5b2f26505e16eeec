//! Request headers: preconditions, durability, consistency tokens, idempotency keys.
//!
//! The `…Doc` structs only describe them in the OpenAPI document. Handlers use the extractors at the end of the file.

use crate::limit::{ETAGS_MAX, REMOTES_MAX, TOKEN_BYTES_MAX};
use crate::problem::Problem;
use crate::types::{Durability, Etag, Precondition, WriteOptions};
use axum::extract::FromRequestParts;
use http::Method;
use http::header::{HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use http::request::Parts;
use model::limit::IDEMPOTENCY_KEY_BYTES_MAX;
use utoipa::{IntoParams, ToSchema};

/// The consistency token: in a request, the changes that the client has seen; in a response, those that it includes.
pub const SESSION: HeaderName = HeaderName::from_static("holdfast-session");
/// The id of the last event that a client of server-sent events has read: a consistency token.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// The durability that a write waits for.
pub const DURABILITY: HeaderName = HeaderName::from_static("holdfast-durability");
/// The idempotency key: a repeated request gets the stored response of the first one.
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The preferences of a client (RFC 7240). Unknown ones are ignored.
pub const PREFER: HeaderName = HeaderName::from_static("prefer");
/// The preference that a response fulfils.
pub const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");
/// The registered recipient for whom a read exports records.
pub const RECIPIENT: HeaderName = HeaderName::from_static("holdfast-recipient");
/// Marks a request that a node has made itself. The server removes it from those of clients.
pub const INTERNAL: HeaderName = HeaderName::from_static("holdfast-internal");
/// The value of [`RECIPIENT`] in an export that names none.
pub const NO_RECIPIENT: &str = "-";
pub(crate) const RECIPIENT_BYTES_MAX: usize = 128;
/// Marks a stored response to a repeated request.
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");

/// The headers of a write, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct WriteHeaderDoc {
    /// The durability to wait for: `region` (default), or `remote:K` for K other regions in addition.
    #[param(
        rename = "Holdfast-Durability",
        required = false,
        pattern = "^(region|remote:([1-9]|1[0-6]))$",
        example = "region"
    )]
    durability: String,
    /// The consistency token of an earlier response. The write is ordered after everything that the token covers, in
    /// every region.
    #[param(rename = "Holdfast-Session", required = false, min_length = 1, max_length = 8192)]
    session: String,
    /// A key that identifies the request. A request that is repeated with the same key is executed once.
    #[param(
        rename = "Idempotency-Key",
        required = false,
        max_length = 128,
        pattern = "^[!-~]+$",
        example = "order-4711"
    )]
    idempotency_key: String,
    /// `return=representation` asks for the record as the write leaves it, so that an increment tells its number.
    #[param(rename = "Prefer", required = false, example = "return=representation")]
    prefer: String,
}

/// The preference for a response with a body, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct PreferDoc {
    /// `return=representation` asks for `200` with a body instead of `204`.
    #[param(rename = "Prefer", required = false, example = "return=representation")]
    prefer: String,
}

/// The idempotency key of a request that does not write records, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct IdempotencyDoc {
    /// A key that identifies the request. A request that is repeated with the same key is executed once.
    #[param(
        rename = "Idempotency-Key",
        required = false,
        max_length = 128,
        pattern = "^[!-~]+$",
        example = "upload-4711"
    )]
    idempotency_key: String,
}

// `*`, or entity tags in quotes. This is no doc comment, because it would replace the parameters' descriptions.
#[derive(ToSchema)]
#[schema(value_type = String, pattern = r#"^(\*|(W/)?"[!#-~]*"(, *(W/)?"[!#-~]*"){0,15})$"#)]
#[allow(dead_code, reason = "only its description is used")]
struct TagsDoc(String);

/// The preconditions of a write, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct PreconditionDoc {
    /// `*`, or quoted entity tags of which the object must have one. Required for changing or deleting an existing
    /// object.
    #[param(rename = "If-Match", required = false, inline, example = "*")]
    if_match: TagsDoc,
    /// `*` if the object must not exist, or quoted entity tags that it must not have.
    #[param(rename = "If-None-Match", required = false, inline)]
    if_none_match: TagsDoc,
}

/// The precondition of a change of an object other than a record, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct IfMatchHeaderDoc {
    /// The last known `ETag` of the object. If the object has changed since, the response is 412.
    #[param(rename = "If-Match", required = false, inline, example = "*")]
    if_match: TagsDoc,
}

/// The header of a conditional read, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct IfNoneMatchHeaderDoc {
    /// The `ETag` of an earlier response. If the response would be the same, it is 304 without a body.
    #[param(rename = "If-None-Match", required = false, inline)]
    if_none_match: TagsDoc,
}

/// The session header of a read of records, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct ReadHeaderDoc {
    /// The consistency token of an earlier response, for `level=session`.
    #[param(rename = "Holdfast-Session", required = false, min_length = 1, max_length = 8192)]
    session: String,
    /// The registered recipient for whom the records are exported; `-` for an export that names none.
    #[param(rename = "Holdfast-Recipient", required = false, min_length = 1, max_length = 128)]
    recipient: String,
}

/// The token of a consumer, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct FeedHeaderDoc {
    /// The consistency token of the previous response, or of the read or write after which to begin.
    #[param(rename = "Holdfast-Session", required = false, min_length = 1, max_length = 8192)]
    session: String,
    /// The same, as clients of server-sent events send it.
    #[param(rename = "Last-Event-ID", required = false, min_length = 1, max_length = 8192)]
    last_event: String,
    /// The registered recipient for whom the records are exported; `-` for an export that names none.
    #[param(rename = "Holdfast-Recipient", required = false, min_length = 1, max_length = 128)]
    recipient: String,
}

/// The token of a write, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
pub struct TokenHeaderDoc {
    /// The consistency token from the response to the write.
    #[param(rename = "Holdfast-Session", min_length = 1, max_length = 8192)]
    session: String,
}

/// Returns the value of a header as text. Refuses headers that are given twice.
fn single_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::invalid(name.as_str(), "given twice"));
    }
    value.to_str().map(Some).map_err(|_| Problem::invalid(name.as_str(), "not visible ASCII"))
}

/// Returns the consistency token of the request.
pub fn session_token(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    parse_token(headers, &SESSION)
}

/// Returns the consistency token of a consumer of changes.
pub fn consumer_token(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    // A reconnecting client of server-sent events repeats its original headers, so `Last-Event-ID` is the newer token.
    match parse_token(headers, &LAST_EVENT_ID)? {
        Some(token) => Ok(Some(token)),
        None => session_token(headers),
    }
}

fn parse_token(headers: &HeaderMap, name: &HeaderName) -> Result<Option<String>, Problem> {
    let Some(token) = single_value(headers, name)? else { return Ok(None) };
    if token.is_empty() || token.len() > TOKEN_BYTES_MAX {
        return Err(Problem::invalid(name.as_str(), format!("a token must have 1 to {TOKEN_BYTES_MAX} bytes")));
    }
    Ok(Some(token.to_owned()))
}

/// The value of `If-Match` or `If-None-Match`: `*` or entity tags.
#[derive(Clone, Debug, PartialEq, Eq)]
enum TagCondition {
    Any,
    List(Vec<Etag>),
}

/// The conditions in `If-Match` and `If-None-Match` (RFC 9110, section 13).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConditionalHeaders {
    if_match: Option<TagCondition>,
    if_none_match: Option<TagCondition>,
}

impl ConditionalHeaders {
    /// Parses the headers.
    pub fn parse(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self { if_match: parse_tags(headers, &IF_MATCH)?, if_none_match: parse_tags(headers, &IF_NONE_MATCH)? })
    }

    /// For reads: returns whether `If-None-Match` covers this tag, so that the response is 304. `If-Match` is evaluated
    /// first (section 13.2.2), and its failure is the error.
    pub fn is_not_modified(&self, etag: &Etag) -> Result<bool, Problem> {
        if matches!(&self.if_match, Some(TagCondition::List(tags)) if !tags.contains(etag)) {
            return Err(Problem::PreconditionFailed { operation: None });
        }
        Ok(match &self.if_none_match {
            None => false,
            Some(TagCondition::Any) => true,
            Some(TagCondition::List(tags)) => tags.contains(etag),
        })
    }

    /// Returns whether the request has a condition.
    pub const fn has_condition(&self) -> bool {
        self.if_match.is_some() || self.if_none_match.is_some()
    }

    /// For writes: fails unless the conditions hold for the object's current tag, which is `None` if it does not exist.
    pub fn require(&self, etag: Option<&str>) -> Result<(), Problem> {
        let covers = |tags: &TagCondition| match tags {
            TagCondition::Any => etag.is_some(),
            TagCondition::List(tags) => tags.iter().any(|tag| Some(tag.as_str()) == etag),
        };
        if self.if_match.as_ref().is_none_or(covers) && !self.if_none_match.as_ref().is_some_and(covers) {
            return Ok(());
        }
        Err(Problem::PreconditionFailed { operation: None })
    }

    /// For writes: combines both conditions into one precondition.
    pub fn into_precondition(self) -> Precondition {
        match (self.if_match, self.if_none_match) {
            (None, None) => Precondition::Unstated,
            (Some(TagCondition::Any), None) => Precondition::Exists,
            (Some(TagCondition::List(tags)), None) => Precondition::Matches(tags),
            (None, Some(TagCondition::Any)) => Precondition::Absent,
            (None, Some(TagCondition::List(tags))) => Precondition::Differs(tags),
            // The conditions contradict each other: an empty list matches no record.
            (Some(_), Some(TagCondition::Any)) => Precondition::Matches(Vec::new()),
            (Some(TagCondition::Any), Some(TagCondition::List(tags))) => Precondition::ExistsOtherwise(tags),
            (Some(TagCondition::List(mut tags)), Some(TagCondition::List(excluded))) => {
                tags.retain(|tag| !excluded.contains(tag));
                Precondition::Matches(tags)
            }
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ConditionalHeaders {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Self::parse(&parts.headers)
    }
}

/// Rejects a write with a condition that its route would silently ignore. Conditions that hold anyway are accepted:
/// `If-Match: *`, because a missing object gives 404, and `If-None-Match: *` on a `POST`, which never replaces an
/// object.
pub(crate) fn reject_ignored_conditions(method: &Method, route: &str, headers: &HeaderMap) -> Result<(), Problem> {
    let is_any = |value: &HeaderValue| value == "*";
    let has_condition = || {
        !headers.get_all(IF_MATCH).iter().all(is_any)
            || !headers.get_all(IF_NONE_MATCH).iter().all(|value| is_any(value) && method == Method::POST)
    };
    if method.is_safe() || !route.starts_with("/v1/") {
        return Ok(());
    }
    // RFC 9110 says to ignore If-Unmodified-Since if the request has If-Match.
    if headers.contains_key(IF_UNMODIFIED_SINCE) && !headers.contains_key(IF_MATCH) {
        return Err(Problem::malformed("If-Unmodified-Since is not checked, so nothing was changed: use If-Match"));
    }
    if !has_condition() || route_evaluates_conditions(method, route) {
        return Ok(());
    }
    Err(Problem::malformed("this route cannot check If-Match or If-None-Match, so nothing was changed: leave it out"))
}

/// Returns whether the handler of a change evaluates conditions, or refuses them with advice of its own.
fn route_evaluates_conditions(method: &Method, route: &str) -> bool {
    match route {
        "/v1/tenants/{tenant}/tables/{table}/records/{key}"
        | "/v1/tenants/{tenant}/transactions"
        | "/v1/tenants/{tenant}/buckets/{bucket}/recording"
        | "/v1/escalation/policy" => true,
        "/v1/tenants/{tenant}"
        | "/v1/tenants/{tenant}/tables/{table}"
        | "/v1/users/{login}"
        | "/v1/programs/{program}"
        | "/v1/tickets/{id}" => method == Method::PATCH,
        "/v1/registers/{kind}/{id}" => method == Method::PUT,
        _ => route.starts_with("/v1/incidents/{id}/"),
    }
}

/// Reads `*` or a list of entity tags, which may be split over several header lines and have empty elements.
fn parse_tags(headers: &HeaderMap, name: &HeaderName) -> Result<Option<TagCondition>, Problem> {
    let header_name = if *name == IF_MATCH { "If-Match" } else { "If-None-Match" };
    let invalid = || Problem::invalid(header_name, "must be '*', or entity tags in quotes, separated by commas");
    // `count` includes `*` and the tags that can never match, which `tags` leaves out. `*` must stand alone.
    let mut count = 0;
    let mut is_any = false;
    let mut tags = Vec::new();
    for value in headers.get_all(name) {
        let mut rest = value.as_bytes();
        loop {
            rest = rest.trim_ascii_start();
            rest = match rest {
                [] => break,
                [b',', rest @ ..] => rest,
                _ => {
                    count += 1;
                    let (tag, rest) = split_first_element(rest).ok_or_else(invalid)?;
                    match tag {
                        TagElement::Any => is_any = true,
                        // A weak tag never matches in `If-Match`, but it does in `If-None-Match` (section 8.8.3.2).
                        TagElement::Tag { is_weak, etag } if !is_weak || *name == IF_NONE_MATCH => tags.extend(etag),
                        TagElement::Tag { .. } => {}
                    }
                    rest
                }
            };
        }
    }
    match (headers.contains_key(name), count) {
        (false, _) => Ok(None),
        (true, 1) if is_any => Ok(Some(TagCondition::Any)),
        (true, 1..=ETAGS_MAX) if !is_any => Ok(Some(TagCondition::List(tags))),
        (true, count) if count > ETAGS_MAX => {
            Err(Problem::invalid(header_name, format!("at most {ETAGS_MAX} entity tags")))
        }
        _ => Err(invalid()),
    }
}

/// An element of the list in `If-Match` or `If-None-Match`.
enum TagElement {
    /// `*`.
    Any,
    /// An entity tag. `etag` is `None` if this server could not have issued it.
    Tag { is_weak: bool, etag: Option<Etag> },
}

/// Returns the first element of a list and the rest, which is empty or starts with a comma.
fn split_first_element(text: &[u8]) -> Option<(TagElement, &[u8])> {
    let (element, rest) = match text {
        [b'*', rest @ ..] => (TagElement::Any, rest),
        _ => {
            let weak = text.strip_prefix(b"W/");
            let quoted = weak.unwrap_or(text).strip_prefix(b"\"")?;
            let end = quoted.iter().position(|byte| *byte == b'"')?;
            let etag = std::str::from_utf8(&quoted[..end]).ok().and_then(Etag::new);
            (TagElement::Tag { is_weak: weak.is_some(), etag }, &quoted[end + 1..])
        }
    };
    let rest = rest.trim_ascii_start();
    matches!(rest, [] | [b',', ..]).then_some((element, rest))
}

/// Reads `region` or `remote:K`.
fn parse_durability(text: &str) -> Result<Durability, Problem> {
    let invalid =
        || Problem::invalid("Holdfast-Durability", format!("must be 'region' or 'remote:1' to 'remote:{REMOTES_MAX}'"));
    if text == "region" {
        return Ok(Durability::Region);
    }
    let count = text.strip_prefix("remote:").ok_or_else(invalid)?;
    // `parse` would accept a sign and leading zeros.
    if count.is_empty() || count.starts_with('0') || !count.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(invalid());
    }
    let count = count.parse::<u8>().ok().filter(|count| *count <= REMOTES_MAX).ok_or_else(invalid)?;
    Ok(Durability::Remote(count))
}

/// Returns the value of `Idempotency-Key`.
fn parse_idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let Some(key) = single_value(headers, &IDEMPOTENCY_KEY)? else { return Ok(None) };
    let has_valid_length = !key.is_empty() && key.len() <= IDEMPOTENCY_KEY_BYTES_MAX;
    if !has_valid_length || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        let message = format!("must be 1 to {IDEMPOTENCY_KEY_BYTES_MAX} visible ASCII characters");
        return Err(Problem::invalid("Idempotency-Key", message));
    }
    Ok(Some(key.to_owned()))
}

/// Returns whether the client prefers a response with a body, such as the record that it wrote.
pub fn wants_representation(headers: &HeaderMap) -> bool {
    let values = headers.get_all(PREFER).iter().filter_map(|value| value.to_str().ok());
    let mut preferences =
        values.flat_map(|value| value.split(',')).filter_map(|preference| preference.split(';').next());
    preferences.any(|preference| preference.replace(['"', ' '], "").eq_ignore_ascii_case("return=representation"))
}

/// The idempotency key of a request that does not write records.
pub struct IdempotencyKey(pub Option<String>);

impl<S: Send + Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parse_idempotency_key(&parts.headers).map(Self)
    }
}

/// The options of a write. [`WriteHeaders::options`] adds the fingerprint.
pub struct WriteHeaders {
    options: WriteOptions,
}

impl WriteHeaders {
    /// Parses the headers.
    pub fn parse(headers: &HeaderMap) -> Result<Self, Problem> {
        let durability = single_value(headers, &DURABILITY)?.map(parse_durability).transpose()?.unwrap_or_default();
        let idempotency_key = parse_idempotency_key(headers)?;
        let token = session_token(headers)?;
        let returns_record = wants_representation(headers);
        let options = WriteOptions { durability, idempotency_key, fingerprint: None, token, returns_record };
        Ok(Self { options })
    }

    /// Returns the options. With an idempotency key, adds a hash of the request, to detect reuse of the key.
    pub fn into_options(
        mut self,
        method: &str,
        path: &[&str],
        precondition: &Precondition,
        body: &[u8],
    ) -> WriteOptions {
        if self.options.idempotency_key.is_some() {
            let mut hasher = blake3::Hasher::new();
            let precondition = format!("{precondition:?}");
            for part in std::iter::once(&method).chain(path).chain(std::iter::once(&precondition.as_str())) {
                hasher.update(&(part.len() as u64).to_be_bytes()).update(part.as_bytes());
            }
            hasher.update(body);
            self.options.fingerprint = Some(*hasher.finalize().as_bytes());
        }
        self.options
    }
}

/// The headers of a write of one record.
pub struct RecordWriteHeaders {
    /// The precondition of the write.
    pub precondition: Precondition,
    /// The other headers.
    pub headers: WriteHeaders,
}

impl<S: Send + Sync> FromRequestParts<S> for RecordWriteHeaders {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let headers = WriteHeaders::parse(&parts.headers)?;
        Ok(Self { precondition: ConditionalHeaders::parse(&parts.headers)?.into_precondition(), headers })
    }
}

/// Reads the headers of a transaction, whose preconditions are in its operations.
impl<S: Send + Sync> FromRequestParts<S> for WriteHeaders {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Self::parse(&parts.headers)
    }
}

/// The headers of a read.
pub struct ReadHeaders {
    /// The conditional headers.
    pub conditions: ConditionalHeaders,
    /// The consistency token.
    pub token: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for ReadHeaders {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Ok(Self { conditions: ConditionalHeaders::parse(&parts.headers)?, token: session_token(&parts.headers)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;
    use proptest::prelude::*;

    fn etag(text: &str) -> Etag {
        Etag::new(text).expect("a tag")
    }

    fn parse_conditions(lines: &[(HeaderName, &[u8])]) -> Result<ConditionalHeaders, Problem> {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(name, HeaderValue::from_bytes(value).expect("a header's value"));
        }
        ConditionalHeaders::parse(&headers)
    }

    #[test]
    fn conditional_headers_are_parsed_per_rfc_9110() {
        let parse = |name, value: &str| {
            parse_conditions(&[(name, value.as_bytes())]).map(ConditionalHeaders::into_precondition)
        };
        assert_eq!(parse(IF_MATCH, "*"), Ok(Precondition::Exists));
        assert_eq!(parse(IF_NONE_MATCH, "*"), Ok(Precondition::Absent));
        for list in ["\"a\" , \"b,c\"", "\"a\",\"b,c\",", ", ,\"a\",, \"b,c\" ,"] {
            assert_eq!(parse(IF_MATCH, list), Ok(Precondition::Matches(vec![etag("a"), etag("b,c")])), "{list}");
        }
        for unmatchable in ["W/\"a\"", "\"\"", "W/\"\""] {
            assert_eq!(parse(IF_MATCH, unmatchable), Ok(Precondition::Matches(vec![])), "{unmatchable}");
        }
        assert_eq!(parse(IF_NONE_MATCH, "W/\"a\""), Ok(Precondition::Differs(vec![etag("a")])));
        assert_eq!(parse(IF_NONE_MATCH, "\"\""), Ok(Precondition::Differs(vec![])));
        for invalid in ["", ",", "a", "\"a", "\"a\"\"b\"", "\"a\" \"b\"", "*,\"a\"", "*,*", "**"] {
            assert!(parse(IF_MATCH, invalid).is_err(), "{invalid}");
        }
        let too_many = vec!["\"a\""; ETAGS_MAX + 1].join(",");
        assert!(parse(IF_MATCH, &too_many).is_err() && parse(IF_MATCH, &too_many[4..]).is_ok());
        let non_ascii = parse_conditions(&[(IF_MATCH, b"\"\xfc\""), (IF_MATCH, b"\"a\"")]);
        assert_eq!(
            non_ascii.map(ConditionalHeaders::into_precondition),
            Ok(Precondition::Matches(vec![etag("a")])),
            "in two lines"
        );
    }

    #[test]
    fn if_match_and_if_none_match_combine_into_one_precondition() {
        let both = |if_match: &str, if_none_match: &str| {
            parse_conditions(&[(IF_MATCH, if_match.as_bytes()), (IF_NONE_MATCH, if_none_match.as_bytes())])
                .expect("they are well formed")
        };
        let precondition = |if_match, if_none_match| both(if_match, if_none_match).into_precondition();
        assert_eq!(precondition("\"a\", \"b\"", "\"b\""), Precondition::Matches(vec![etag("a")]));
        assert_eq!(precondition("*", "\"b\""), Precondition::ExistsOtherwise(vec![etag("b")]));
        assert_eq!(precondition("*", "*"), Precondition::Matches(vec![]));
        let failed = Err(Problem::PreconditionFailed { operation: None });
        for (if_match, if_none_match, expected) in [
            ("\"a\"", "\"a\"", Ok(true)),
            ("\"a\"", "\"b\"", Ok(false)),
            ("\"b\"", "\"a\"", failed),
            ("*", "*", Ok(true)),
        ] {
            assert_eq!(
                both(if_match, if_none_match).is_not_modified(&etag("a")),
                expected,
                "{if_match} {if_none_match}"
            );
        }
    }

    #[test]
    fn durability_header_accepts_only_canonical_spelling() {
        assert_eq!(parse_durability("region"), Ok(Durability::Region));
        assert_eq!(parse_durability("remote:2"), Ok(Durability::Remote(2)));
        for invalid in ["", "remote", "remote:", "remote:0", "remote:+1", "remote:01", "remote:17", "remote:300", "all"]
        {
            assert!(parse_durability(invalid).is_err(), "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn header_parsers_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            // The server refuses other bytes before they become a header.
            let Ok(value) = HeaderValue::from_bytes(&bytes) else { return Ok(()) };
            for name in [IF_MATCH, IF_NONE_MATCH, DURABILITY, IDEMPOTENCY_KEY, SESSION] {
                let mut headers = HeaderMap::new();
                headers.insert(name, value.clone());
                let _ = ConditionalHeaders::parse(&headers).map(ConditionalHeaders::into_precondition);
                let _ = WriteHeaders::parse(&headers);
            }
        }
    }

    #[test]
    fn routes_accepting_if_match_agree_with_openapi_document() {
        let document: serde_json::Value = serde_json::from_str(include_str!("../openapi.json")).unwrap();
        let headers = HeaderMap::from_iter([(IF_MATCH, HeaderValue::from_static("\"7\""))]);
        for (route, operations) in document["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                let method: Method = method.to_uppercase().parse().unwrap();
                let mut parameters = operation["parameters"].as_array().into_iter().flatten();
                let is_described = parameters.any(|parameter| parameter["name"] == "If-Match");
                let has_own_refusal = route.ends_with("/transactions") || route.ends_with("/recording");
                let is_accepted = reject_ignored_conditions(&method, route, &headers).is_ok();
                assert_eq!(is_accepted, method.is_safe() || is_described || has_own_refusal, "{method} {route}");
            }
        }
    }
}
