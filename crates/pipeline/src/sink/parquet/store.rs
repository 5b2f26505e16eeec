//! Storage for files: a local folder or a bucket.
//!
//! A file is complete and durable when a put returns. In a folder, it is written under a temporary name, synced and
//! renamed. A bucket takes an object in a single request.

use super::super::{Refused, http};
use crate::resource::{self, Invalid, OpenError, secret};
use crate::tls::ClientTls;
use archive::export::ExportFile;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use object_store::{RetryConfig, StaticCredentialProvider};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The header with the checksum that the store verifies.
const CHECKSUM_HEADER: &str = "x-amz-checksum-sha256";
/// The header that names that checksum. Some stores look only for it before they lock an object.
const ALGORITHM_HEADER: &str = "x-amz-sdk-checksum-algorithm";
/// The default time limit for one attempt, in seconds.
pub const ATTEMPT_SECONDS: u64 = 60;

/// The settings of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketConfig {
    /// The bucket's address, including its name: `https`, or `http` to this machine. Object names are appended to its
    /// path.
    pub url: String,
    /// The store's region, which is part of signatures.
    #[serde(default = "region")]
    pub region: String,
    /// The file with the id of the access key.
    pub key_id: Option<PathBuf>,
    /// The file with the secret of the access key.
    pub key_secret: Option<PathBuf>,
    /// The file with the session token of a temporary key.
    pub session_token: Option<PathBuf>,
    /// Whether the role of the machine, container or pod is used instead of a key.
    #[serde(default)]
    pub role: bool,
    #[serde(default)]
    pub tls: ClientTls,
    /// The time limit for one attempt, in seconds.
    #[serde(default = "attempt_seconds")]
    pub timeout_seconds: u64,
}

fn region() -> String {
    "us-east-1".to_owned()
}

fn attempt_seconds() -> u64 {
    ATTEMPT_SECONDS
}

impl BucketConfig {
    pub(super) fn resolve(&mut self, folder: &Path) {
        let files = [&mut self.key_id, &mut self.key_secret, &mut self.session_token];
        files.into_iter().flatten().for_each(|path| resource::resolve(path, folder));
        self.tls.resolve(folder);
    }

    pub(super) fn problems(&self) -> Vec<Invalid> {
        let problems = http::problems(&self.url, self.timeout_seconds).into_iter().chain(self.tls.problems());
        // These settings belong to the table `bucket`.
        let inside = |found: Invalid| Invalid::new("bucket", format!("{}: {}", found.field, found.advice));
        let mut problems: Vec<Invalid> = problems.map(inside).collect();
        if self.url.contains(['?', '#']) {
            problems.push(Invalid::new("bucket", "url: write the address of the bucket, without `?` and `#`"));
        }
        // Both files are required without `role`, and neither is allowed with it.
        if [&self.key_id, &self.key_secret].iter().any(|file| file.is_some() == self.role) {
            problems.push(Invalid::new("bucket", "name either `key_id` and `key_secret`, or `role = true`"));
        }
        if self.role && self.session_token.is_some() {
            problems.push(Invalid::new("bucket", "session_token: leave it out, a role brings its own"));
        }
        problems
    }

    /// Reads the secrets and certificates.
    pub(super) fn open(&self) -> Result<Store, OpenError> {
        let credentials: AwsCredentialProvider = match self.key_id.as_ref().zip(self.key_secret.as_ref()) {
            Some((id, key)) => {
                let token = self.session_token.as_deref().map(secret).transpose()?;
                let key = AwsCredential { key_id: secret(id)?, secret_key: secret(key)?, token };
                Arc::new(StaticCredentialProvider::new(key))
            }
            None if self.role => self.role()?,
            None => return Err(Invalid::new("bucket", "name `key_id` and `key_secret`").into()),
        };
        // Requests go through the sinks' own client, which has their TLS settings and leaves retries to the pipeline.
        let client = http::client(&self.tls, self.timeout_seconds)?;
        let url = self.url.trim_end_matches('/').to_owned();
        let region = self.region.clone();
        Ok(Store::Bucket(Box::new(Bucket { url, region, credentials, client, no_checksum: AtomicBool::new(false) })))
    }

    /// Returns the provider of the role's credentials. It fetches them when the first file is written.
    fn role(&self) -> Result<AwsCredentialProvider, Invalid> {
        // `object_store` exposes the provider only through a client, so this builds one for a dummy bucket.
        let builder = AmazonS3Builder::from_env().with_bucket_name("-").with_region(&self.region);
        let s3 = builder.with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() }).build();
        Ok(Arc::clone(s3.map_err(|error| Invalid::new("bucket", format!("role: {error}")))?.credentials()))
    }
}

pub(super) enum Store {
    Folder(PathBuf),
    Bucket(Box<Bucket>),
}

/// A bucket of an S3-compatible store.
pub(super) struct Bucket {
    url: String,
    region: String,
    credentials: AwsCredentialProvider,
    client: reqwest::Client,
    /// Whether to omit the checksum header. Buckets with object lock require it, but some stores reject it. The
    /// responses determine the choice.
    no_checksum: AtomicBool,
}

/// Opens a local folder, created if missing.
pub(super) fn folder(path: &Path) -> Result<Store, OpenError> {
    std::fs::create_dir_all(path).map_err(|error| OpenError::File { path: path.to_owned(), error })?;
    Ok(Store::Folder(path.to_owned()))
}

impl Store {
    /// Writes a file, which is durable when this returns. Errors of a store are temporary, because operators can
    /// correct them.
    pub(super) async fn put(&self, object: ExportFile) -> Result<(), Refused> {
        match self {
            Self::Bucket(bucket) => bucket.put(object).await,
            Self::Folder(root) => {
                let root = root.clone();
                let written = tokio::task::spawn_blocking(move || write(&root, &object));
                let written = written.await.unwrap_or_else(|error| Err(io::Error::other(error)));
                written.map_err(|error| Refused::Later(error.to_string()))
            }
        }
    }
}

impl Bucket {
    async fn put(&self, ExportFile { path, bytes }: ExportFile) -> Result<(), Refused> {
        let signed = Bytes::clone(&bytes);
        let digest = tokio::task::spawn_blocking(move || keyring::mac::sha256(&signed));
        let digest = digest.await.map_err(|error| Refused::Later(error.to_string()))?;
        let no_checksum = self.no_checksum.load(Ordering::Relaxed);
        let result = self.send(&path, &bytes, &digest, !no_checksum).await;
        match result {
            Err(refused) if refused.wait().is_some_and(|(_, why)| is_about_checksums(why)) => {
                // The store rejects the header or requires it, so this tries the opposite.
                self.send(&path, &bytes, &digest, no_checksum).await?;
                self.no_checksum.store(!no_checksum, Ordering::Relaxed);
                Ok(())
            }
            result => result,
        }
    }

    async fn send(&self, path: &str, bytes: &Bytes, digest: &[u8], with_checksum: bool) -> Result<(), Refused> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
        let encoded = |byte: u8| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
        let address = format!("{}/{}", self.url, path.bytes().map(encoded).collect::<String>());
        let mut signed = ::http::Request::put(&address);
        if with_checksum {
            signed = signed.header(CHECKSUM_HEADER, BASE64.encode(digest)).header(ALGORITHM_HEADER, "SHA256");
        }
        let mut signed = signed.body(HttpRequestBody::empty()).map_err(|error| Refused::Never(error.to_string()))?;
        let later = |error: object_store::Error| Refused::Later(error.to_string());
        let credential = self.credentials.get_credential().await.map_err(later)?;
        AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut signed, Some(digest)).map_err(later)?;
        let request = self.client.put(address).headers(signed.into_parts().0.headers).body(bytes.clone());
        let response = request.send().await.map_err(|error| http::transport_error(&error))?;
        match http::check_response(response).await {
            // Operators can correct faults of a store, so the file is tried again.
            Err(Refused::Never(why)) => Err(Refused::Later(why)),
            result => result.map(drop),
        }
    }
}

fn is_about_checksums(why: &str) -> bool {
    let why = why.to_lowercase();
    why.contains("x-amz-checksum") || why.contains(ALGORITHM_HEADER)
}

/// Writes a file and creates missing folders. After a crash the file is complete, or exists only under its temporary
/// name.
fn write(root: &Path, object: &ExportFile) -> io::Result<()> {
    let path = root.join(&object.path);
    let folder = path.parent().unwrap_or(root);
    std::fs::create_dir_all(folder)?;
    let temporary = path.with_extension("parquet.new");
    let mut file = File::create(&temporary)?;
    file.write_all(&object.bytes)?;
    file.sync_all()?;
    std::fs::rename(&temporary, &path)?;
    // Syncs the directory entries of the file and of new folders.
    folder
        .ancestors()
        .take_while(|folder| folder.starts_with(root))
        .try_for_each(|folder| File::open(folder)?.sync_all())
}
