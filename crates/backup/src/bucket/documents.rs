//! The S3 requests that `object_store` lacks: the versions of a file, and the bucket's object lock.

use super::access::{FIRST_PAUSE, RETRIES};
use super::client::Shared;
use crate::store::Lock;
use bytes::Bytes;
use http::StatusCode;
use object_store::aws::AwsAuthorizer;
use object_store::client::HttpRequestBody;
use serde::Deserialize;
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
        let (mut earlier, mut from) = (Vec::new(), String::new());
        while let Some(page) = self.document::<Versions>(&format!("{from}prefix={}&versions=", encoded(&key)))? {
            let own = page.versions.into_iter().filter(|version| version.key == key && !version.is_latest);
            earlier.extend(own.map(|version| version.version_id));
            // The original version is listed last, however often the file was overwritten, so all pages are read.
            let [key_marker, version_marker] =
                [&page.next_key_marker, &page.next_version_id_marker].map(|text| encoded(text));
            let next = format!("key-marker={key_marker}&version-id-marker={version_marker}&");
            if !page.is_truncated || next == from {
                break;
            }
            from = next;
        }
        earlier.reverse();
        Ok(earlier)
    }

    pub(super) fn lock(&self) -> io::Result<Option<Lock>> {
        let rule = self.document("object-lock=")?.and_then(|lock: LockConfiguration| lock.rule);
        Ok(rule.map(|LockRule { default_retention: Retention { mode, days, years } }| Lock {
            days: days + years * 365,
            is_compliance: mode == "COMPLIANCE",
        }))
    }

    /// Requests an XML document about the bucket, with retries. Returns `None` if there is no such document.
    fn document<T: serde::de::DeserializeOwned>(&self, query: &str) -> io::Result<Option<T>> {
        let (status, body) = self.run("", async {
            for retry in 0..RETRIES {
                match self.attempt(query).await {
                    Ok((status, body)) if !matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) => {
                        return Ok((status, body));
                    }
                    _ => tokio::time::sleep(FIRST_PAUSE * (1 << retry)).await,
                }
            }
            self.attempt(query).await
        })?;
        let text = String::from_utf8_lossy(&body);
        match status.as_u16() {
            200 => quick_xml::de::from_str(&text).map(Some).map_err(|error| self.error("", ErrorKind::Other, error)),
            404 | 501 if !text.contains("NoSuchBucket") => Ok(None),
            _ => Err(self.explain("", &format!("status code {status}: {text}"))),
        }
    }

    async fn attempt(&self, query: &str) -> object_store::Result<(StatusCode, Bytes)> {
        let generic = |source| object_store::Error::Generic { store: "S3", source };
        let request = http::Request::get(format!("{}?{query}", self.url)).body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| generic(error.into()))?;
        let credential = self.s3.credentials().get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut request, None)?;
        let response = self.http.execute(request).await.map_err(|error| generic(error.into()))?;
        Ok((response.status(), response.into_body().bytes().await.map_err(|error| generic(error.into()))?))
    }
}

/// Percent-encodes a value for a query string.
fn encoded(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
