//! An upload from a form (PostObject): verifies its signed policy, and passes it on as a PutObject.

use super::access::Access;
use super::exchange::{Exchange, Form};
use super::form_data::FormData;
use super::hosts::Style;
use super::members::Operation;
use super::signature;
use crate::error::{Failure, Result};
use crate::{headers, time};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use keyring::mac::{MacKey, Tag};
use s3s::post_policy::{PostPolicy, PostPolicyCondition as Condition};
use s3s::xml::Deserialize as _;
use s3s::{HttpResponse, S3ErrorCode as Code, S3Request, dto};
use std::collections::BTreeMap;

struct Fields(BTreeMap<String, String>);

impl Access {
    pub(super) async fn post(
        &self,
        operations: &dyn s3s::S3,
        mut head: Parts,
        exchange: &Exchange,
    ) -> Result<HttpResponse> {
        let host = headers::text(&head.headers, "host").unwrap_or_default();
        let path = head.uri.path().trim_end_matches('/');
        let bucket = match (self.style(host), path.strip_prefix('/')) {
            (Style::Bucket(bucket), None) => bucket,
            (Style::Path | Style::Unknown(_), Some(bucket)) if !bucket.contains('/') => bucket.into(),
            _ => return Err(Failure::new(Code::MethodNotAllowed, "a form must be posted to its bucket")),
        };
        let mut data =
            FormData::new(exchange.intake.clone(), headers::text(&head.headers, "content-type").unwrap_or_default())?;
        let mut fields = Fields(data.fields().await?);
        let access_key = self.verify(&fields)?;
        exchange.operation.get_or_init(|| "PostObject");
        self.authenticate(access_key, true, (host, &head.uri), &mut head.extensions).await?;
        fields.0.insert("bucket".into(), bucket.clone());
        let (least, most) = self.check_policy(&fields)?;
        let headers = fields.headers()?;
        let carrier = Operation::new("PostObject");
        let upload = Operation::new("PutObject");
        let others = head.headers.iter().filter(|(name, value)| headers.get(*name) != Some(*value));
        carrier.check_headers(&others.map(|(name, value)| (name.clone(), value.clone())).collect())?;
        upload.check_query(&head.uri)?;
        upload.check_headers(&headers)?;
        if head.uri.query().is_some_and(|query| query.to_ascii_lowercase().contains("x-amz-")) {
            return Err(Failure::new(Code::InvalidArgument, "a form takes its settings in fields, not in its query"));
        }
        let file = futures::stream::try_unfold((data, 0), move |(mut data, size)| async move {
            let bytes = data.file().await?;
            let size = size + bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
            if size > most || bytes.is_none() && size < least {
                let code = if size > most { Code::EntityTooLarge } else { Code::EntityTooSmall };
                return Err(Failure::new(code, format!("the policy allows {least} to {most} bytes")).0);
            }
            Ok(bytes.map(|bytes| (bytes, (data, size))))
        });
        let user =
            fields.0.iter().filter_map(|(name, value)| Some((name.strip_prefix("x-amz-meta-")?.into(), value.clone())));
        let key = fields.get("key").into();
        let metadata = Some(user.collect());
        let body = Some(dto::StreamingBlob::wrap(file));
        let location = format!("https://{host}{path}/{}", headers::escape(fields.get("key")));
        let input = dto::PutObjectInput { bucket, key, metadata, body, ..Default::default() };
        let Parts { method, uri, mut extensions, .. } = head;
        extensions.insert(Form);
        let request = S3Request {
            input,
            method,
            uri,
            headers,
            extensions,
            credentials: None,
            region: None,
            service: None,
            trailing_headers: None,
        };
        Ok(fields.respond(operations.put_object(request).await.map_err(Failure)?.output, location))
    }

    /// Returns the access key that has signed the policy.
    fn verify(&self, fields: &Fields) -> Result<String> {
        let credential =
            fields.get("x-amz-credential").split_once('/').filter(|(_, scope)| signature::is_for_s3(scope));
        let Some((access_key, scope)) = credential.filter(|_| fields.get("x-amz-algorithm") == "AWS4-HMAC-SHA256")
        else {
            return Err(if fields.0.contains_key("signature") {
                signature::too_old()
            } else {
                denied("the fields before the file have no signature")
            });
        };
        if fields.get("x-amz-signature").is_empty() {
            return Err(signature::malformed("x-amz-signature"));
        }
        let secret = self.host.secret(access_key)?.ok_or_else(|| Failure(Code::InvalidAccessKeyId.into()))?;
        let derive = |last: MacKey, part: &str| MacKey::from_bytes(last.sign(part.as_bytes()).as_bytes());
        let signing = scope.split('/').fold(MacKey::from_bytes(format!("AWS4{secret}").as_bytes()), derive);
        let tag = Tag::from_slice(&hex::decode(fields.get("x-amz-signature")).unwrap_or_default());
        let is_signed = tag.is_ok_and(|tag| signing.verify(fields.get("policy").as_bytes(), &tag).is_ok());
        is_signed.then(|| access_key.into()).ok_or_else(|| Failure(Code::SignatureDoesNotMatch.into()))
    }

    /// Returns the bounds of the file's size.
    fn check_policy(&self, fields: &Fields) -> Result<(u64, u64)> {
        let policy = PostPolicy::from_base64(fields.get("policy"))
            .map_err(|why| Failure::new(Code::InvalidPolicyDocument, why.to_string()))?;
        let signed_ms =
            signature::parse_date(fields.get("x-amz-date")).ok_or_else(|| denied("x-amz-date is malformed"))?;
        signature::check_age(signed_ms..time::unix_ms(&policy.expiration), self.host.wall_ms(), self.link_minutes())?;
        let mut covered = vec!["policy", "x-amz-signature"];
        let mut sizes = (0, u64::MAX);
        for condition in &policy.conditions {
            let (field, holds) = match condition {
                Condition::Eq { field, value } => (field, fields.get(field) == value),
                Condition::StartsWith { field, prefix } => (
                    field,
                    fields
                        .get(field)
                        .split(|letter| letter == ',' && field == "content-type")
                        .all(|one| one.starts_with(prefix)),
                ),
                Condition::ContentLengthRange { min, max } => {
                    sizes = (sizes.0.max(*min), sizes.1.min(*max));
                    continue;
                }
            };
            if !holds {
                return Err(denied(format!("Invalid according to Policy: the condition on {field} fails")));
            }
            covered.push(field);
        }
        match fields.0.keys().find(|name| !covered.contains(&name.as_str()) && !name.starts_with("x-ignore-")) {
            Some(name) => Err(denied(format!("Invalid according to Policy: no condition covers {name}"))),
            None => Ok(sizes),
        }
    }
}

impl Fields {
    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Returns the headers that a PutObject would have.
    fn headers(&self) -> Result<HeaderMap> {
        let mut all = HeaderMap::new();
        for (name, value) in self
            .0
            .iter()
            .filter(|(name, _)| !matches!(name.as_str(), "key" | "policy") && !name.starts_with("x-ignore-"))
        {
            let malformed = || signature::malformed(name);
            let (header, value) = match name.as_str() {
                "acl" => ("x-amz-acl", value.clone()),
                "x-amz-content-sha256" if let Ok(hash) = hex::decode(value) => {
                    ("x-amz-checksum-sha256", BASE64_STANDARD.encode(hash))
                }
                "tagging" => {
                    let tags = dto::Tagging::deserialize(&mut s3s::xml::Deserializer::new(value.as_bytes()))
                        .map_err(|_| malformed())?;
                    let pairs = tags
                        .tag_set
                        .into_iter()
                        .map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()));
                    ("x-amz-tagging", form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
                }
                other => (other, value.clone()),
            };
            all.insert(
                HeaderName::try_from(header).map_err(|_| malformed())?,
                HeaderValue::try_from(value).map_err(|_| malformed())?,
            );
        }
        Ok(all)
    }

    fn respond(&self, output: dto::PutObjectOutput, mut location: String) -> HttpResponse {
        let etag = format!("\"{}\"", output.e_tag.map(dto::ETag::into_value).unwrap_or_default());
        let [bucket, key] = ["bucket", "key"].map(|name| self.get(name));
        let mut response = HttpResponse::default();
        let target = self.0.get("success_action_redirect").map_or(self.get("redirect"), String::as_str);
        *response.status_mut() = match self.get("success_action_status") {
            _ if target.starts_with("https://") || target.starts_with("http://") => {
                let query = form_urlencoded::Serializer::new(String::new())
                    .extend_pairs([("bucket", bucket), ("key", key), ("etag", &etag)])
                    .finish();
                let (page, fragment) = target.split_at(target.find('#').unwrap_or(target.len()));
                location = format!("{page}{}{query}{fragment}", if page.contains('?') { '&' } else { '?' });
                StatusCode::SEE_OTHER
            }
            "201" => {
                let element = |(name, text): (&str, &str)| {
                    format!("<{name}>{}</{name}>", text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
                };
                let all = [("Location", location.as_str()), ("Bucket", bucket), ("Key", key), ("ETag", &etag)]
                    .map(element)
                    .concat();
                *response.body_mut() =
                    format!("{}<PostResponse>{all}</PostResponse>", super::response::DECLARATION).into();
                headers::set(response.headers_mut(), "content-type", "application/xml");
                StatusCode::CREATED
            }
            "200" => StatusCode::OK,
            _ => StatusCode::NO_CONTENT,
        };
        for (name, value) in [("etag", etag), ("location", location)]
            .into_iter()
            .chain(output.version_id.map(|id| ("x-amz-version-id", id)))
        {
            headers::set(response.headers_mut(), name, &value);
        }
        response
    }
}

fn denied(why: impl Into<String>) -> Failure {
    Failure::new(Code::AccessDenied, why.into())
}
