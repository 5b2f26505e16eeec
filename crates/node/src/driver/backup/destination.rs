//! The place of a region's backups, and the keys that they are encrypted for.

use super::CONTINUITY;
use ::backup::{Access, Store};
use anyhow::{Context as _, bail};
use audit::bia::Bia;
use keyring::VerifyingKey;
use keyring::age::Recipient;
use serde::Deserialize;
use std::io;
use std::path::{Path, PathBuf};

/// Backups of the region. The settings must be the same on all nodes of a region, since any of them may write.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [backup] with to and recipients")]
pub struct BackupConfig {
    /// The place of the backups, in another site: a folder, or `s3://BUCKET/PREFIX`.
    pub to: String,
    /// The access to the bucket.
    pub bucket: Option<BucketConfig>,
    /// The public keys (`age1…`) that backups are encrypted for. Whoever has the private key of one can read them; this
    /// node cannot.
    pub recipients: Vec<String>,
    /// The public key that the backup zone signs its reports with, as `holdfast backup zone` prints it.
    pub zone: Option<String>,
    /// The business impact analysis from which the schedule follows; without one, the analysis that comes with the program.
    pub continuity: Option<PathBuf>,
    /// The number of days between two full backups.
    #[serde(default = "full_every_days")]
    pub full_every_days: u32,
    /// The number of days that can be restored.
    #[serde(default = "keep_days")]
    pub keep_days: u32,
}

/// The access to a bucket.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table: { endpoint = \"https://…\", credentials = \"FILE\" }")]
pub struct BucketConfig {
    /// The URL of the S3 server.
    pub endpoint: String,
    /// The region of the bucket.
    #[serde(default = "region")]
    pub region: String,
    /// The file with the credentials, in the form of `~/.aws/credentials`.
    pub credentials: PathBuf,
    /// The certificate of the authority that signed the server's, if the system does not know it.
    pub authority: Option<PathBuf>,
}

fn region() -> String {
    "us-east-1".into()
}

impl BucketConfig {
    /// Reads the files.
    pub fn access(&self) -> io::Result<Access> {
        let read = |path: &PathBuf| {
            let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
            std::fs::read_to_string(path).map_err(named)
        };
        Ok(Access {
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            credentials: read(&self.credentials)?,
            authority_pem: self.authority.as_ref().map(read).transpose()?,
        })
    }
}

impl BackupConfig {
    /// Makes relative paths absolute, based on the folder of the configuration.
    pub(crate) fn resolve(&mut self, folder: &Path) {
        if !self.to.starts_with("s3://") {
            self.to = folder.join(&self.to).display().to_string();
        }
        let bucket =
            self.bucket.iter_mut().flat_map(|bucket| [Some(&mut bucket.credentials), bucket.authority.as_mut()]);
        for path in bucket.flatten().chain(&mut self.continuity) {
            *path = folder.join(&*path);
        }
    }

    /// Opens the place. The credentials are read each time, so that they can be replaced.
    pub fn store(&self) -> io::Result<Box<dyn Store>> {
        let access = self.bucket.as_ref().map(BucketConfig::access).transpose()?;
        ::backup::open(&self.to, access.as_ref())
    }
}

const fn full_every_days() -> u32 {
    7
}
const fn keep_days() -> u32 {
    35
}

/// A checked configuration.
pub struct Destination {
    /// The configuration.
    pub config: BackupConfig,
    /// The public keys.
    pub recipients: Vec<Recipient>,
    /// The key of the backup zone, if one reports its test restores.
    pub zone: Option<VerifyingKey>,
    /// The business impact analysis.
    pub bia: Bia,
}

impl Destination {
    /// Checks a configuration.
    ///
    /// # Errors
    /// A key or number is invalid, or the analysis cannot be read. The destination itself may be away for a while.
    pub fn new(config: &BackupConfig) -> anyhow::Result<Self> {
        let read = |text: &String| text.parse::<Recipient>().with_context(|| format!("backup.recipients: {text:?}"));
        let recipients = config.recipients.iter().map(read).collect::<anyhow::Result<Vec<_>>>()?;
        if recipients.is_empty() {
            bail!("backup.recipients: without a public key nobody could read the backups; `age-keygen` draws a pair");
        }
        if config.full_every_days == 0 || config.keep_days == 0 {
            bail!("backup.full_every_days and backup.keep_days: at least 1");
        }
        let text = match &config.continuity {
            Some(path) => std::fs::read_to_string(path).with_context(|| path.display().to_string())?,
            None => CONTINUITY.to_owned(),
        };
        let zone = config.zone.as_deref().map(VerifyingKey::from_base64).transpose();
        let zone = zone.context("backup.zone: the key that `holdfast backup zone` prints")?;
        Ok(Self { config: config.clone(), recipients, zone, bia: Bia::parse(&text).context("backup.continuity")? })
    }

    /// Opens the destination.
    pub fn store(&self) -> io::Result<Box<dyn Store>> {
        self.config.store()
    }
}
