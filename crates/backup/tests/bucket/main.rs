//! Both S3 clients against a real server on loopback, behind a proxy that is as strict as Amazon and injects faults.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod faults;
mod files;
mod parquet;
mod proxy;
mod server;
mod versions;
mod wire;

use backup::{BackupStore, BucketAccess, BucketStore, Credentials};
use object_store::aws::AwsCredential;
use proxy::Proxy;
use server::{REGION, SERVER};
use std::io::{self, Read as _, Write as _};

/// A lock that nobody can lift.
const COMPLIANCE: Option<&str> = Some("<Mode>COMPLIANCE</Mode><Days>30</Days>");
/// The size of a file that is sent in two parts, in bytes.
const LARGE_BYTES: usize = (8 << 20) + 1_000;

/// Creates a bucket, and returns a store below the prefix `of/main` with its proxy.
fn create_bucket(name: &str, retention: Option<&str>) -> (BucketStore, Proxy) {
    SERVER.create_bucket(name, retention);
    let proxy = Proxy::start();
    (open_store(&proxy, name, &credentials_text(&SERVER.key), None).unwrap(), proxy)
}

fn open_store(proxy: &Proxy, bucket: &str, credentials: &str, profile: Option<&str>) -> io::Result<BucketStore> {
    let access = BucketAccess {
        endpoint: format!("http://{}", proxy.address),
        is_virtual_host: false,
        region: REGION.into(),
        credentials: Credentials::File { text: credentials.into(), profile: profile.map(str::to_owned) },
        authority_pem: None,
    };
    BucketStore::open(&format!("s3://{bucket}/of/main"), &access)
}

/// Formats a key as in `~/.aws/credentials`.
fn credentials_text(key: &AwsCredential) -> String {
    let token = key.token.as_ref().map(|token| format!("aws_session_token = {token}\n")).unwrap_or_default();
    format!("aws_access_key_id = {}\naws_secret_access_key = {}\n{token}", key.key_id, key.secret_key)
}

/// Returns bytes that neither repeat nor can be compressed.
fn random_bytes(size_bytes: usize) -> Vec<u8> {
    let mut bytes = vec![0; size_bytes];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

fn write(store: &dyn BackupStore, name: &str, content: &[u8]) -> io::Result<()> {
    let mut upload = store.create(name)?;
    upload.write_all(content)?;
    upload.commit()
}

fn read(store: &dyn BackupStore, name: &str) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    store.open(name, None)?.read_to_end(&mut content)?;
    Ok(content)
}

/// Returns whether a file has this content. A failed comparison would print megabytes.
fn has_content(store: &dyn BackupStore, name: &str, content: &[u8]) -> bool {
    read(store, name).unwrap() == content
}

/// Returns the number of uploads in parts that were neither completed nor aborted.
fn pending_uploads(bucket: &str) -> usize {
    SERVER.s3_request(&format!("GET /{bucket}?uploads"), b"").xml_values("UploadId").len()
}
