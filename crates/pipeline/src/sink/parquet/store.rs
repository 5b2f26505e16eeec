//! Storage for files: a local folder or a bucket.
//!
//! A file is complete and durable when a put returns. In a folder, it is written under a temporary name, synced and
//! renamed. A bucket takes an object in a single request.

use super::super::{SinkError, http};
use crate::resource::{self, OpenError, SettingError, read_secret};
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
pub const TIMEOUT_SECONDS_DEFAULT: u64 = 60;

/// The settings of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketConfig {
    /// The bucket's address, including its name: `https`, or `http` to this machine. Object names are appended to its
    /// path.
    pub url: String,
    /// The store's region, which is part of signatures.
    #[serde(default = "default_region")]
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
    #[serde(default = "default_timeout_seconds")]
    pub timeout_seconds: u64,
}

fn default_region() -> String {
    "us-east-1".to_owned()
}

fn default_timeout_seconds() -> u64 {
    TIMEOUT_SECONDS_DEFAULT
}

impl BucketConfig {
    pub(super) fn resolve_paths(&mut self, folder: &Path) {
        let files = [&mut self.key_id, &mut self.key_secret, &mut self.session_token];
        files.into_iter().flatten().for_each(|path| resource::resolve_path(path, folder));
        self.tls.resolve_paths(folder);
    }

    pub(super) fn validate(&self) -> Vec<SettingError> {
        let errors = http::validate_endpoint(&self.url, self.timeout_seconds).into_iter().chain(self.tls.validate());
        // These settings belong to the table `bucket`.
        let in_bucket_table =
            |error: SettingError| SettingError::new("bucket", format!("{}: {}", error.field, error.advice));
        let mut errors: Vec<SettingError> = errors.map(in_bucket_table).collect();
        if self.url.contains(['?', '#']) {
            errors.push(SettingError::new("bucket", "url: write the address of the bucket, without `?` and `#`"));
        }
        // Both files are required without `role`, and neither is allowed with it.
        if [&self.key_id, &self.key_secret].iter().any(|file| file.is_some() == self.role) {
            errors.push(SettingError::new("bucket", "name either `key_id` and `key_secret`, or `role = true`"));
        }
        if self.role && self.session_token.is_some() {
            errors.push(SettingError::new("bucket", "session_token: leave it out, a role brings its own"));
        }
        errors
    }

    /// Reads the secrets and certificates.
    pub(super) fn open(&self) -> Result<ParquetStore, OpenError> {
        let credentials: AwsCredentialProvider = match self.key_id.as_ref().zip(self.key_secret.as_ref()) {
            Some((id, key)) => {
                let token = self.session_token.as_deref().map(read_secret).transpose()?;
                let key = AwsCredential { key_id: read_secret(id)?, secret_key: read_secret(key)?, token };
                Arc::new(StaticCredentialProvider::new(key))
            }
            None if self.role => self.role_credentials()?,
            None => return Err(SettingError::new("bucket", "name `key_id` and `key_secret`").into()),
        };
        // Requests go through the sinks' own client, which has their TLS settings and leaves retries to the pipeline.
        let client = http::build_client(&self.tls, self.timeout_seconds)?;
        let url = self.url.trim_end_matches('/').to_owned();
        let region = self.region.clone();
        Ok(ParquetStore::Bucket(Box::new(BucketClient {
            url,
            region,
            credentials,
            client,
            omits_checksum: AtomicBool::new(false),
        })))
    }

    /// Returns the provider of the role's credentials. It fetches them when the first file is written.
    fn role_credentials(&self) -> Result<AwsCredentialProvider, SettingError> {
        // `object_store` exposes the provider only through a client, so this builds one for a dummy bucket.
        let builder = AmazonS3Builder::from_env().with_bucket_name("-").with_region(&self.region);
        let s3 = builder.with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() }).build();
        Ok(Arc::clone(s3.map_err(|error| SettingError::new("bucket", format!("role: {error}")))?.credentials()))
    }
}

pub(super) enum ParquetStore {
    Folder(PathBuf),
    Bucket(Box<BucketClient>),
}

/// A bucket of an S3-compatible store.
pub(super) struct BucketClient {
    url: String,
    region: String,
    credentials: AwsCredentialProvider,
    client: reqwest::Client,
    /// Whether to omit the checksum header. Buckets with object lock require it, but some stores reject it. The
    /// responses determine the choice.
    omits_checksum: AtomicBool,
}

/// Opens a local folder, created if missing.
pub(super) fn open_folder(path: &Path) -> Result<ParquetStore, OpenError> {
    std::fs::create_dir_all(path).map_err(|error| OpenError::File { path: path.to_owned(), error })?;
    Ok(ParquetStore::Folder(path.to_owned()))
}

impl ParquetStore {
    /// Writes a file, which is durable when this returns. Errors of a store are temporary, because operators can
    /// correct them.
    pub(super) async fn put(&self, object: ExportFile) -> Result<(), SinkError> {
        match self {
            Self::Bucket(bucket) => bucket.put(object).await,
            Self::Folder(root) => {
                let root = root.clone();
                let written = tokio::task::spawn_blocking(move || write_file(&root, &object));
                let written = written.await.unwrap_or_else(|error| Err(io::Error::other(error)));
                written.map_err(|error| SinkError::Temporary(error.to_string()))
            }
        }
    }
}

impl BucketClient {
    async fn put(&self, ExportFile { path, bytes }: ExportFile) -> Result<(), SinkError> {
        let payload = Bytes::clone(&bytes);
        let digest = tokio::task::spawn_blocking(move || keyring::mac::sha256(&payload));
        let digest = digest.await.map_err(|error| SinkError::Temporary(error.to_string()))?;
        let omits_checksum = self.omits_checksum.load(Ordering::Relaxed);
        let result = self.send(&path, &bytes, &digest, !omits_checksum).await;
        match result {
            Err(sink_error) if sink_error.retry_hint().is_some_and(|(_, reason)| is_checksum_error(reason)) => {
                // The store rejects the header or requires it, so this tries the opposite.
                self.send(&path, &bytes, &digest, omits_checksum).await?;
                self.omits_checksum.store(!omits_checksum, Ordering::Relaxed);
                Ok(())
            }
            result => result,
        }
    }

    async fn send(&self, path: &str, bytes: &Bytes, digest: &[u8], with_checksum: bool) -> Result<(), SinkError> {
        let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
        let percent_encode =
            |byte: u8| if is_unreserved(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
        let address = format!("{}/{}", self.url, path.bytes().map(percent_encode).collect::<String>());
        let mut signed = ::http::Request::put(&address);
        if with_checksum {
            signed = signed.header(CHECKSUM_HEADER, BASE64.encode(digest)).header(ALGORITHM_HEADER, "SHA256");
        }
        let mut signed =
            signed.body(HttpRequestBody::empty()).map_err(|error| SinkError::Permanent(error.to_string()))?;
        let temporary_error = |error: object_store::Error| SinkError::Temporary(error.to_string());
        let credential = self.credentials.get_credential().await.map_err(temporary_error)?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .try_authorize(&mut signed, Some(digest))
            .map_err(temporary_error)?;
        let request = self.client.put(address).headers(signed.into_parts().0.headers).body(bytes.clone());
        let response = request.send().await.map_err(|error| http::transport_error(&error))?;
        match http::check_response(response).await {
            // Operators can correct faults of a store, so the file is tried again.
            Err(SinkError::Permanent(reason)) => Err(SinkError::Temporary(reason)),
            result => result.map(drop),
        }
    }
}

fn is_checksum_error(reason: &str) -> bool {
    let reason = reason.to_lowercase();
    reason.contains("x-amz-checksum") || reason.contains(ALGORITHM_HEADER)
}

/// Writes a file and creates missing folders. After a crash the file is complete, or exists only under its temporary
/// name.
fn write_file(root: &Path, object: &ExportFile) -> io::Result<()> {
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
