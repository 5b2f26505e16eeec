//! The S3 requests that `object_store` lacks: the versions of files, and object locks.

use super::access::{FIRST_PAUSE, RETRIES};
use super::client::Shared;
use crate::store::{Lock, Page};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use md5::{Digest as _, Md5};
use object_store::aws::AwsAuthorizer;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

/// A response of `ListObjectVersions`, the newest first.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Versions {
    #[serde(default, rename = "Version")]
    versions: Vec<Version>,
    #[serde(default)]
    is_truncated: bool,
    #[serde(default)]
    next_key_marker: String,
    #[serde(default)]
    next_version_id_marker: String,
}

impl Versions {
    /// Returns the beginning of the query for the next page.
    fn next(&self) -> String {
        let [key, version] = [&self.next_key_marker, &self.next_version_id_marker].map(|text| encoded(text));
        format!("key-marker={key}&version-id-marker={version}&")
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    key: String,
    version_id: String,
    is_latest: bool,
}

/// The response of `GetObjectLockConfiguration`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LockConfiguration {
    rule: Option<LockRule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LockRule {
    default_retention: Retention,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Retention {
    mode: String,
    days: u32,
    years: u32,
}

impl Shared {
    /// Returns the earlier versions of a file, the oldest first.
    pub(super) fn versions(&self, name: &str) -> io::Result<Vec<String>> {
        let key = format!("{}{name}", self.prefix);
        let mut earlier = Vec::new();
        let mut from = String::new();
        while let Some(page) = self.document::<Versions>(&format!("{from}prefix={}&versions=", encoded(&key)))? {
            let next = page.next();
            let own = page.versions.into_iter().filter(|version| version.key == key && !version.is_latest);
            earlier.extend(own.map(|version| version.version_id));
            // The original version is listed last, however often the file was overwritten, so all pages are read.
            if !page.is_truncated || next == from {
                break;
            }
            from = next;
        }
        earlier.reverse();
        Ok(earlier)
    }

    /// Returns the first files of a folder after a name that have a version, current or not.
    pub(super) fn list_versioned(&self, folder: &str, after: &str) -> io::Result<Page> {
        let [prefix, marker] = [&format!("{folder}/"), after].map(|name| encoded(&format!("{}{name}", self.prefix)));
        let mut from = format!("key-marker={marker}&");
        while let Some(page) = self.document::<Versions>(&format!("{from}prefix={prefix}&versions="))? {
            let names = page.versions.iter().filter_map(|version| version.key.strip_prefix(&self.prefix));
            let names: BTreeSet<String> = names.filter(|name| *name > after).map(str::to_owned).collect();
            // A page may have nothing but delete markers.
            let has_more = page.is_truncated && page.next() != from;
            if !names.is_empty() || !has_more {
                return Ok(Page { names: names.into_iter().collect(), has_more });
            }
            from = page.next();
        }
        Ok(Page::default())
    }

    pub(super) fn lock(&self) -> io::Result<Option<Lock>> {
        let rule = self.document("object-lock=")?.and_then(|lock: LockConfiguration| lock.rule);
        Ok(rule.map(|LockRule { default_retention: Retention { mode, days, years } }| Lock {
            days: days + years * 365,
            is_compliance: mode == "COMPLIANCE",
        }))
    }

    /// Extends the object lock of a file, unless it is already long and strict enough.
    pub(super) fn retain(&self, name: &str, until_ms: u64, lock: Lock) -> io::Result<()> {
        let path: String =
            format!("{}{name}", self.prefix).split('/').map(|part| format!("/{}", encoded(part))).collect();
        let found = self.send(name, (Method::HEAD, &path), "")?;
        match found.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => return Ok(()),
            status => return Err(self.explain(name, &format!("status code {status}"))),
        }
        let header = |name: &str| found.headers().get(name).and_then(|value| value.to_str().ok());
        let date = header("x-amz-object-lock-retain-until-date").and_then(|date| date.parse::<jiff::Timestamp>().ok());
        let locked_ms = date.and_then(|date| u64::try_from(date.as_millisecond()).ok()).unwrap_or(0);
        let is_compliance = header("x-amz-object-lock-mode") == Some("COMPLIANCE");
        if locked_ms >= until_ms && is_compliance >= lock.is_compliance {
            return Ok(());
        }
        let mode = if is_compliance || lock.is_compliance { "COMPLIANCE" } else { "GOVERNANCE" };
        // Servers store whole seconds, so round up.
        let until = crate::time(until_ms.max(locked_ms).next_multiple_of(1_000));
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{mode}</Mode>\
             <RetainUntilDate>{until}</RetainUntilDate></Retention>"
        );
        let set = self.send(name, (Method::PUT, &format!("{path}?retention=")), &body)?;
        match set.status() {
            StatusCode::OK => Ok(()),
            StatusCode::FORBIDDEN => Err(self.error(
                name,
                ErrorKind::PermissionDenied,
                "the credentials need s3:GetObjectRetention and s3:PutObjectRetention",
            )),
            status => {
                Err(self.explain(name, &format!("status code {status}: {}", String::from_utf8_lossy(set.body()))))
            }
        }
    }

    /// Requests an XML document about the bucket. Returns `None` if there is no such document.
    fn document<T: serde::de::DeserializeOwned>(&self, query: &str) -> io::Result<Option<T>> {
        let response = self.send("", (Method::GET, &format!("?{query}")), "")?;
        let status = response.status();
        let text = String::from_utf8_lossy(response.body());
        match status.as_u16() {
            200 => quick_xml::de::from_str(&text).map(Some).map_err(|error| self.error("", ErrorKind::Other, error)),
            404 | 501 if !text.contains("NoSuchBucket") => Ok(None),
            _ => Err(self.explain("", &format!("status code {status}: {text}"))),
        }
    }

    /// Sends a request, with retries. `name` is the file that errors mention.
    fn send(&self, name: &str, line: (Method, &str), body: &str) -> io::Result<Response<Bytes>> {
        self.run(name, async {
            for retry in 0..RETRIES {
                match self.attempt(&line, body).await {
                    Ok(response) if !matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504) => {
                        return Ok(response);
                    }
                    _ => tokio::time::sleep(FIRST_PAUSE * (1 << retry)).await,
                }
            }
            self.attempt(&line, body).await
        })
    }

    async fn attempt(&self, (method, target): &(Method, &str), body: &str) -> object_store::Result<Response<Bytes>> {
        let generic = |source| object_store::Error::Generic { store: "S3", source };
        let mut request = http::Request::builder().method(method).uri(format!("{}{target}", self.url));
        if !body.is_empty() {
            request =
                request.header("content-length", body.len()).header("content-md5", BASE64.encode(Md5::digest(body)));
        }
        let mut request = request.body(body.to_owned().into()).map_err(|error| generic(error.into()))?;
        let credential = self.s3.credentials().get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut request, None)?;
        let (head, body) = self.http.execute(request).await.map_err(|error| generic(error.into()))?.into_parts();
        Ok(Response::from_parts(head, body.bytes().await.map_err(|error| generic(error.into()))?))
    }
}

/// Percent-encodes a value for a query string.
fn encoded(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
