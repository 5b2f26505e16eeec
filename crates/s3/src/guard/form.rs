//! An upload from a form (PostObject): verifies its signed policy, and passes it on as a PutObject.

use super::access::Authenticator;
use super::context::{FormUpload, S3RequestContext};
use super::form_data::FormData;
use super::hosts::AddressingStyle;
use super::members::OperationRules;
use super::signature;
use crate::error::{EndpointError, Result};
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

struct FormFields(BTreeMap<String, String>);

impl Authenticator {
    pub(super) async fn post_object(
        &self,
        operations: &dyn s3s::S3,
        mut head: Parts,
        context: &S3RequestContext,
    ) -> Result<HttpResponse> {
        let host = headers::text(&head.headers, "host").unwrap_or_default();
        let path = head.uri.path().trim_end_matches('/');
        let bucket = match (self.addressing_style(host), path.strip_prefix('/')) {
            (AddressingStyle::VirtualHosted(bucket), None) => bucket,
            (AddressingStyle::Path | AddressingStyle::Unknown(_), Some(bucket)) if !bucket.contains('/') => {
                bucket.into()
            }
            _ => return Err(EndpointError::new(Code::MethodNotAllowed, "a form must be posted to its bucket")),
        };
        let mut form_data =
            FormData::new(context.body.clone(), headers::text(&head.headers, "content-type").unwrap_or_default())?;
        let mut fields = FormFields(form_data.read_fields().await?);
        let access_key = self.verify_form_signature(&fields)?;
        context.operation.get_or_init(|| "PostObject");
        self.authenticate(access_key, true, (host, &head.uri), &mut head.extensions).await?;
        fields.0.insert("bucket".into(), bucket.clone());
        let (size_min, size_max) = self.check_policy(&fields)?;
        let headers = fields.to_headers()?;
        let post_operation = OperationRules::new("PostObject");
        let put_operation = OperationRules::new("PutObject");
        let extra_headers = head.headers.iter().filter(|(name, value)| headers.get(*name) != Some(*value));
        post_operation.check_headers(&extra_headers.map(|(name, value)| (name.clone(), value.clone())).collect())?;
        put_operation.check_query(&head.uri)?;
        put_operation.check_headers(&headers)?;
        if head.uri.query().is_some_and(|query| query.to_ascii_lowercase().contains("x-amz-")) {
            return Err(EndpointError::new(
                Code::InvalidArgument,
                "a form takes its settings in fields, not in its query",
            ));
        }
        let file = futures::stream::try_unfold((form_data, 0), move |(mut form_data, size)| async move {
            let bytes = form_data.read_file_chunk().await?;
            let size = size + bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
            if size > size_max || bytes.is_none() && size < size_min {
                let code = if size > size_max { Code::EntityTooLarge } else { Code::EntityTooSmall };
                return Err(EndpointError::new(code, format!("the policy allows {size_min} to {size_max} bytes")).0);
            }
            Ok(bytes.map(|bytes| (bytes, (form_data, size))))
        });
        let user_metadata =
            fields.0.iter().filter_map(|(name, value)| Some((name.strip_prefix("x-amz-meta-")?.into(), value.clone())));
        let key = fields.get("key").into();
        let metadata = Some(user_metadata.collect());
        let body = Some(dto::StreamingBlob::wrap(file));
        let location = format!("https://{host}{path}/{}", headers::escape(fields.get("key")));
        let input = dto::PutObjectInput { bucket, key, metadata, body, ..Default::default() };
        let Parts { method, uri, mut extensions, .. } = head;
        extensions.insert(FormUpload);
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
        Ok(fields.build_response(operations.put_object(request).await.map_err(EndpointError)?.output, location))
    }

    /// Returns the access key that has signed the policy.
    fn verify_form_signature(&self, fields: &FormFields) -> Result<String> {
        let credential =
            fields.get("x-amz-credential").split_once('/').filter(|(_, scope)| signature::is_for_s3(scope));
        let Some((access_key, scope)) = credential.filter(|_| fields.get("x-amz-algorithm") == "AWS4-HMAC-SHA256")
        else {
            return Err(if fields.0.contains_key("signature") {
                signature::sigv2_error()
            } else {
                access_denied("the fields before the file have no signature")
            });
        };
        if fields.get("x-amz-signature").is_empty() {
            return Err(signature::malformed_value("x-amz-signature"));
        }
        let secret = self.host.secret(access_key)?.ok_or_else(|| EndpointError(Code::InvalidAccessKeyId.into()))?;
        let derive = |key: MacKey, part: &str| MacKey::from_bytes(key.sign(part.as_bytes()).as_bytes());
        let signing_key = scope.split('/').fold(MacKey::from_bytes(format!("AWS4{secret}").as_bytes()), derive);
        let tag = Tag::from_slice(&hex::decode(fields.get("x-amz-signature")).unwrap_or_default());
        let is_signed = tag.is_ok_and(|tag| signing_key.verify(fields.get("policy").as_bytes(), &tag).is_ok());
        is_signed.then(|| access_key.into()).ok_or_else(|| EndpointError(Code::SignatureDoesNotMatch.into()))
    }

    /// Returns the bounds of the file's size.
    fn check_policy(&self, fields: &FormFields) -> Result<(u64, u64)> {
        let policy = PostPolicy::from_base64(fields.get("policy"))
            .map_err(|reason| EndpointError::new(Code::InvalidPolicyDocument, reason.to_string()))?;
        let signed_ms =
            signature::parse_date(fields.get("x-amz-date")).ok_or_else(|| access_denied("x-amz-date is malformed"))?;
        signature::check_age(signed_ms..time::unix_ms(&policy.expiration), self.host.wall_ms(), self.link_minutes())?;
        let mut covered = vec!["policy", "x-amz-signature"];
        let mut sizes = (0, u64::MAX);
        for condition in &policy.conditions {
            let (field, is_satisfied) = match condition {
                Condition::Eq { field, value } => (field, fields.get(field) == value),
                Condition::StartsWith { field, prefix } => (
                    field,
                    fields
                        .get(field)
                        .split(|character| character == ',' && field == "content-type")
                        .all(|item| item.starts_with(prefix)),
                ),
                Condition::ContentLengthRange { min, max } => {
                    sizes = (sizes.0.max(*min), sizes.1.min(*max));
                    continue;
                }
            };
            if !is_satisfied {
                return Err(access_denied(format!("Invalid according to Policy: the condition on {field} fails")));
            }
            covered.push(field);
        }
        match fields.0.keys().find(|name| !covered.contains(&name.as_str()) && !name.starts_with("x-ignore-")) {
            Some(name) => Err(access_denied(format!("Invalid according to Policy: no condition covers {name}"))),
            None => Ok(sizes),
        }
    }
}

impl FormFields {
    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Returns the headers that a PutObject would have.
    fn to_headers(&self) -> Result<HeaderMap> {
        let mut header_map = HeaderMap::new();
        for (name, value) in self
            .0
            .iter()
            .filter(|(name, _)| !matches!(name.as_str(), "key" | "policy") && !name.starts_with("x-ignore-"))
        {
            let malformed = || signature::malformed_value(name);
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
            header_map.insert(
                HeaderName::try_from(header).map_err(|_| malformed())?,
                HeaderValue::try_from(value).map_err(|_| malformed())?,
            );
        }
        Ok(header_map)
    }

    fn build_response(&self, output: dto::PutObjectOutput, mut location: String) -> HttpResponse {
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
                let elements = [("Location", location.as_str()), ("Bucket", bucket), ("Key", key), ("ETag", &etag)]
                    .map(element)
                    .concat();
                *response.body_mut() =
                    format!("{}<PostResponse>{elements}</PostResponse>", super::response::XML_DECLARATION).into();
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

fn access_denied(reason: impl Into<String>) -> EndpointError {
    EndpointError::new(Code::AccessDenied, reason.into())
}
