//! The S3 requests that `object_store` lacks: the versions of files, and object locks.

use super::access::{INITIAL_BACKOFF, RETRIES_MAX};
use super::client::BucketClient;
use crate::store::{ListPage, ObjectLock};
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
struct VersionsPage {
    #[serde(default, rename = "Version")]
    versions: Vec<ObjectVersion>,
    #[serde(default)]
    is_truncated: bool,
    #[serde(default)]
    next_key_marker: String,
    #[serde(default)]
    next_version_id_marker: String,
}

impl VersionsPage {
    /// Returns the beginning of the query for the next page.
    fn next_page_query(&self) -> String {
        let [key, version] = [&self.next_key_marker, &self.next_version_id_marker].map(|text| percent_encode(text));
        format!("key-marker={key}&version-id-marker={version}&")
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectVersion {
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
    default_retention: LockRetention,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct LockRetention {
    mode: String,
    days: u32,
    years: u32,
}

impl BucketClient {
    /// Returns the earlier versions of a file, the oldest first.
    pub(super) fn versions(&self, name: &str) -> io::Result<Vec<String>> {
        let key = format!("{}{name}", self.prefix);
        let mut earlier = Vec::new();
        let mut page_query = String::new();
        while let Some(page) =
            self.get_xml::<VersionsPage>(&format!("{page_query}prefix={}&versions=", percent_encode(&key)))?
        {
            let next = page.next_page_query();
            let older_versions = page.versions.into_iter().filter(|version| version.key == key && !version.is_latest);
            earlier.extend(older_versions.map(|version| version.version_id));
            // The original version is listed last, however often the file was overwritten, so all pages are read.
            if !page.is_truncated || next == page_query {
                break;
            }
            page_query = next;
        }
        earlier.reverse();
        Ok(earlier)
    }

    /// Returns the first files of a folder after a name that have a version, current or not.
    pub(super) fn list_versioned(&self, folder: &str, after: &str) -> io::Result<ListPage> {
        let [prefix, marker] =
            [&format!("{folder}/"), after].map(|name| percent_encode(&format!("{}{name}", self.prefix)));
        let mut page_query = format!("key-marker={marker}&");
        while let Some(page) = self.get_xml::<VersionsPage>(&format!("{page_query}prefix={prefix}&versions="))? {
            let names = page.versions.iter().filter_map(|version| version.key.strip_prefix(&self.prefix));
            let names: BTreeSet<String> = names.filter(|name| *name > after).map(str::to_owned).collect();
            // A page may have nothing but delete markers.
            let has_more = page.is_truncated && page.next_page_query() != page_query;
            if !names.is_empty() || !has_more {
                return Ok(ListPage { names: names.into_iter().collect(), has_more });
            }
            page_query = page.next_page_query();
        }
        Ok(ListPage::default())
    }

    pub(super) fn default_lock(&self) -> io::Result<Option<ObjectLock>> {
        let rule = self.get_xml("object-lock=")?.and_then(|lock: LockConfiguration| lock.rule);
        Ok(rule.map(|LockRule { default_retention: LockRetention { mode, days, years } }| ObjectLock {
            days: days + years * 365,
            is_compliance: mode == "COMPLIANCE",
        }))
    }

    /// Extends the object lock of a file, unless it is already long and strict enough.
    pub(super) fn extend_lock(&self, name: &str, until_ms: u64, lock: ObjectLock) -> io::Result<()> {
        let path: String =
            format!("{}{name}", self.prefix).split('/').map(|part| format!("/{}", percent_encode(part))).collect();
        let head = self.send(name, (Method::HEAD, &path), "")?;
        match head.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => return Ok(()),
            status => return Err(self.classify_error(name, &format!("status code {status}"))),
        }
        let header = |name: &str| head.headers().get(name).and_then(|value| value.to_str().ok());
        let date = header("x-amz-object-lock-retain-until-date").and_then(|date| date.parse::<jiff::Timestamp>().ok());
        let locked_until_ms = date.and_then(|date| u64::try_from(date.as_millisecond()).ok()).unwrap_or(0);
        let is_compliance = header("x-amz-object-lock-mode") == Some("COMPLIANCE");
        if locked_until_ms >= until_ms && is_compliance >= lock.is_compliance {
            return Ok(());
        }
        let mode = if is_compliance || lock.is_compliance { "COMPLIANCE" } else { "GOVERNANCE" };
        // Servers store whole seconds, so round up.
        let until = crate::format_time(until_ms.max(locked_until_ms).next_multiple_of(1_000));
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{mode}</Mode>\
             <RetainUntilDate>{until}</RetainUntilDate></Retention>"
        );
        let response = self.send(name, (Method::PUT, &format!("{path}?retention=")), &body)?;
        match response.status() {
            StatusCode::OK => Ok(()),
            StatusCode::FORBIDDEN => Err(self.error(
                name,
                ErrorKind::PermissionDenied,
                "the credentials need s3:GetObjectRetention and s3:PutObjectRetention",
            )),
            status => Err(self
                .classify_error(name, &format!("status code {status}: {}", String::from_utf8_lossy(response.body())))),
        }
    }

    /// Requests an XML document about the bucket. Returns `None` if there is no such document.
    fn get_xml<T: serde::de::DeserializeOwned>(&self, query: &str) -> io::Result<Option<T>> {
        let response = self.send("", (Method::GET, &format!("?{query}")), "")?;
        let status = response.status();
        let text = String::from_utf8_lossy(response.body());
        match status.as_u16() {
            200 => quick_xml::de::from_str(&text).map(Some).map_err(|error| self.error("", ErrorKind::Other, error)),
            404 | 501 if !text.contains("NoSuchBucket") => Ok(None),
            _ => Err(self.classify_error("", &format!("status code {status}: {text}"))),
        }
    }

    /// Sends a request, with retries. `name` is the file that errors mention.
    fn send(&self, name: &str, request_line: (Method, &str), body: &str) -> io::Result<Response<Bytes>> {
        self.run(name, async {
            for retry in 0..RETRIES_MAX {
                match self.send_once(&request_line, body).await {
                    Ok(response) if !matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504) => {
                        return Ok(response);
                    }
                    _ => tokio::time::sleep(INITIAL_BACKOFF * (1 << retry)).await,
                }
            }
            self.send_once(&request_line, body).await
        })
    }

    async fn send_once(&self, (method, target): &(Method, &str), body: &str) -> object_store::Result<Response<Bytes>> {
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
fn percent_encode(text: &str) -> String {
    let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    text.bytes()
        .map(|byte| if is_unreserved(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
