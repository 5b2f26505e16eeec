//! The destination of a region's backups, and the keys that they are encrypted for.
//!
//! Invariant: in strict mode, [`Destination::with_catalog`] sends nothing to another machine without TLS.

use crate::store::ObjectLock;
use crate::{BackupStore, BucketAccess, Catalog, Credentials, Encrypt, Recipients};
use anyhow::{Context as _, bail};
use bia::Bia;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join;
use futures::stream::BoxStream;
use keyring::{SigningKey, VerifyingKey};
use model::TenantId;
use model::address::Host;
use model::cluster::Environment;
use model::duration::DAY_MS;
use parking_lot::Mutex;
use replica::Node;
use serde::Deserialize;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Notify, mpsc};
use zeroize::Zeroizing;

/// The business impact analysis that comes with Holdfast.
pub const BUILT_IN_BIA: &str = include_str!("../../../../cluster/bia.toml");
/// The number of frames that wait for a thread that writes them. Their source waits while there are more.
const QUEUED_FRAMES_MAX: usize = 2;

/// Backups of the region. The settings must be the same on all nodes of a region, since any of them may write.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [backup] with to and recipients")]
pub struct BackupConfig {
    /// The destination, in another site: a folder, or `s3://BUCKET/PREFIX`.
    pub to: String,
    /// The access to the bucket.
    pub bucket: Option<BucketConfig>,
    /// The site of the destination, which must not be the region's.
    pub site: Option<String>,
    /// The entry of the register of recipients that runs the destination. The keys are in `recipients`.
    pub recipient: Option<String>,
    /// The environment of the destination, which must be the cluster's.
    pub environment: Option<Environment>,
    /// The public keys (`age1…`) that backups are encrypted for. Any one private key reads them; this node has none.
    pub recipients: Vec<String>,
    /// The public key that the backup zone signs its reports with, as `holdfast backups test` prints it.
    pub zone: Option<String>,
    /// The file with the key that signs the backups in place of `keys.audit`: 32 random bytes in base64.
    pub signing_key: Option<PathBuf>,
    /// A business impact analysis whose classes the schedule follows where they are stricter than the applied ones.
    pub continuity: Option<PathBuf>,
    /// The number of days between two full backups.
    #[serde(default = "default_full_every_days")]
    pub full_every_days: u32,
    /// The number of days that can be restored.
    #[serde(default = "default_keep_days")]
    pub keep_days: u32,
    /// The number of the last backup that may expire although it has an audit log that the region has lost; none by
    /// default.
    #[serde(default)]
    pub release_through: u64,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table: { endpoint = \"https://…\", credentials = \"FILE\" }")]
pub struct BucketConfig {
    /// The URL of the S3 server.
    pub endpoint: String,
    /// The region that requests are signed for.
    #[serde(default = "default_region")]
    pub region: String,
    /// Whether the bucket's name is part of the host name. By default it is part of the path.
    #[serde(default)]
    pub virtual_host: bool,
    /// The file with the credentials, in the form of `~/.aws/credentials`.
    pub credentials: Option<PathBuf>,
    /// The profile in that file; without one, `default` or the only one.
    pub profile: Option<String>,
    /// Whether the role of the machine, container or pod is used. By default `credentials` is.
    #[serde(default)]
    pub role: bool,
    /// The CA certificate that verifies the server, if the system does not know it.
    pub authority: Option<PathBuf>,
}

fn default_region() -> String {
    "us-east-1".into()
}

impl BucketConfig {
    /// Returns whether requests go to another machine without TLS.
    pub(crate) fn is_remote_without_tls(&self) -> bool {
        // An endpoint that is no URL cannot be used at all.
        let Ok(url) = self.endpoint.parse::<http::Uri>() else { return false };
        url.scheme_str() == Some("http") && !is_loopback(&url)
    }

    /// Reads the credentials and the CA certificate from their files.
    pub fn load_access(&self) -> io::Result<BucketAccess> {
        let read = |path: &PathBuf| {
            let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
            std::fs::read_to_string(path).map_err(with_path)
        };
        let credentials = match (&self.credentials, self.role) {
            (Some(path), false) => Credentials::File { text: read(path)?, profile: self.profile.clone() },
            (None, true) => Credentials::Role,
            _ => return Err(io::Error::new(io::ErrorKind::InvalidInput, "bucket: give either credentials or role")),
        };
        Ok(BucketAccess {
            endpoint: self.endpoint.clone(),
            is_virtual_host: self.virtual_host,
            region: self.region.clone(),
            credentials,
            authority_pem: self.authority.as_ref().map(read).transpose()?,
        })
    }

    /// Makes relative paths absolute, based on the folder of the configuration.
    pub fn resolve_paths(&mut self, folder: &Path) {
        self.credentials.iter_mut().chain(&mut self.authority).for_each(|path| *path = folder.join(&*path));
    }
}

impl BackupConfig {
    /// Makes relative paths absolute, based on the folder of the configuration.
    pub fn resolve_paths(&mut self, folder: &Path) {
        if !self.to.starts_with("s3://") {
            self.to = folder.join(&self.to).display().to_string();
        }
        self.bucket.iter_mut().for_each(|bucket| bucket.resolve_paths(folder));
        self.continuity.iter_mut().chain(&mut self.signing_key).for_each(|path| *path = folder.join(&*path));
    }

    fn load_access(&self) -> io::Result<Option<BucketAccess>> {
        self.bucket.as_ref().map(BucketConfig::load_access).transpose()
    }

    pub fn open_store(&self) -> io::Result<Arc<dyn BackupStore>> {
        crate::open(&self.to, self.load_access()?.as_ref())
    }

    /// Returns whether backups go to another machine without TLS. Requests to a bucket are always signed.
    pub fn is_remote_without_tls(&self) -> bool {
        self.to.starts_with("s3://") && self.bucket.as_ref().is_some_and(BucketConfig::is_remote_without_tls)
    }

    /// Returns warnings about a destination that could be lost together with the region's data, or has no TLS.
    fn concerns(&self, region: &str, data_folder: &Path) -> Vec<String> {
        let device =
            |path: &Path| path.ancestors().find_map(|path| std::fs::metadata(path).ok()).map(|metadata| metadata.dev());
        let endpoint = self.bucket.as_ref().map_or("", |bucket| &bucket.endpoint);
        let is_local = endpoint.parse().is_ok_and(|url| is_loopback(&url));
        let is_same_disk = Path::new(&self.to).is_dir() && device(Path::new(&self.to)) == device(data_folder);
        let concerns = [
            (is_same_disk, "backup.to is on the disk of the data, and would be lost with it"),
            (is_local, "backup.bucket.endpoint is on the machine of the data, and would be lost with it"),
            (self.site.as_deref() == Some(region), "backup.site is the region itself: choose another site"),
            (endpoint.starts_with("http:") && !is_local, "backup.bucket.endpoint has no TLS"),
        ];
        concerns.into_iter().filter(|(applies, _)| *applies).map(|(_, concern)| concern.to_owned()).collect()
    }

    /// Returns the number of days for which a backup is needed: the oldest point in time needs the full one before it.
    pub(super) const fn needed_days(&self) -> u32 {
        self.keep_days.saturating_add(self.full_every_days)
    }

    /// Returns why an intruder with the nodes' credentials could destroy backups that are still needed, if so.
    pub(super) fn lock_concern(&self, lock: Option<ObjectLock>) -> Option<String> {
        let needed_days = self.needed_days();
        match lock {
            None => Some(format!("backups can be deleted: use a bucket with an object lock of {needed_days} days")),
            Some(ObjectLock { days, .. }) if days < needed_days => {
                Some(format!("the object lock ends after {days} days, and a backup is needed for {needed_days}"))
            }
            Some(ObjectLock { is_compliance: false, .. }) => {
                Some("the bucket's administrators can lift the object lock: use the mode COMPLIANCE".into())
            }
            Some(_) => None,
        }
    }
}

const fn default_full_every_days() -> u32 {
    7
}

const fn default_keep_days() -> u32 {
    35
}

fn read_signing_key(path: &Path) -> anyhow::Result<SigningKey> {
    let read = || anyhow::Ok(SigningKey::from_base64(Zeroizing::new(std::fs::read_to_string(path)?).trim())?);
    read().with_context(|| format!("backup.signing_key: {}", path.display()))
}

/// A validated backup configuration, with its keys and connections.
pub struct Destination {
    /// The version of the stored settings that it comes from; 0 for the node's own file.
    pub revision: u64,
    pub config: BackupConfig,
    /// The encryption for the recipients.
    pub cipher: Arc<dyn Encrypt>,
    /// The key of the backup zone, if one reports its test restores.
    pub zone_key: Option<VerifyingKey>,
    /// The key in `signing_key`.
    pub(super) configured_key: Option<Arc<SigningKey>>,
    pub bia: Bia,
    /// The warnings that follow from the configuration.
    pub concerns: Vec<String>,
    data_folder: PathBuf,
    /// Wakes this node's task, if it has the lease, for a backup that was requested here.
    pub(crate) backup_requested: Notify,
    /// The bucket with its connections, and the access that it was opened with.
    cached_bucket: Mutex<Option<(BucketAccess, Arc<dyn BackupStore>)>>,
    /// The store of a simulation, which has only one thread.
    simulated_store: Option<Arc<dyn BackupStore>>,
}

impl Destination {
    /// Returns the key that signs the backups.
    pub fn signing_key(&self, node: &Node) -> Arc<SigningKey> {
        Arc::clone(self.configured_key.as_ref().unwrap_or(&node.audit_key))
    }

    /// Returns the warnings about the folder to which the region writes now. Mounts and links change while a node runs.
    pub fn current_concerns(&self, node: &Node) -> Vec<String> {
        let to = format!("{}/{}/{}", self.config.to, node.cluster().name, node.region.name);
        if self.simulated_store.is_some() || !Path::new(&to).is_dir() {
            return self.concerns.clone();
        }
        BackupConfig { to, ..self.config.clone() }.concerns(&node.region.name, &self.data_folder)
    }

    /// Returns whether both have the same settings, wherever the file of their analysis is.
    pub fn has_same_settings(&self, other: &Self) -> bool {
        let signer = |destination: &Self| destination.configured_key.as_ref().map(|key| key.verifying_key());
        self.bia == other.bia
            && signer(self) == signer(other)
            && self.config == BackupConfig { continuity: self.config.continuity.clone(), ..other.config.clone() }
    }

    /// Returns the time for which the backups keep today's data. A full backup and its increments are kept as long as
    /// one of them is needed, and removed when the next full one is made.
    pub fn retention_ms(&self) -> u64 {
        (u64::from(self.config.keep_days) + 2 * u64::from(self.config.full_every_days)) * DAY_MS
    }

    /// Checks the configuration of a node with its region, environment and data folder.
    ///
    /// # Errors
    /// A key or number is invalid, or the analysis cannot be read. The destination itself need not be reachable.
    pub fn new(
        config: &BackupConfig,
        region: &str,
        environment: Environment,
        data_folder: &Path,
    ) -> anyhow::Result<Self> {
        if config.recipients.is_empty() {
            bail!(
                "backup.recipients: a public key is required; generate a pair with \
                 `age-keygen`"
            );
        }
        let cipher = Arc::new(Recipients::parse(&config.recipients).context("backup.recipients")?);
        if config.full_every_days == 0 || config.keep_days == 0 {
            bail!("backup.full_every_days and backup.keep_days: must be at least 1");
        }
        if config.bucket.as_ref().is_some_and(|bucket| bucket.credentials.is_some() == bucket.role) {
            bail!("backup.bucket: give either credentials = \"FILE\" or role = true");
        }
        if let Some(other) = config.environment.filter(|other| *other != environment) {
            bail!(
                "backup.environment: the destination is of {other:?} and the cluster of {environment:?}; separate them"
            );
        }
        let text = match &config.continuity {
            Some(path) => std::fs::read_to_string(path).with_context(|| path.display().to_string())?,
            None => BUILT_IN_BIA.to_owned(),
        };
        let zone_key = config.zone.as_deref().map(VerifyingKey::from_base64).transpose();
        let zone_key = zone_key.context("backup.zone: the key that `holdfast backups test` prints")?;
        let bia = Bia::parse(&text).context("backup.continuity")?;
        let concerns = config.concerns(region, data_folder);
        Ok(Self {
            revision: 0,
            config: config.clone(),
            cipher,
            zone_key,
            configured_key: config.signing_key.as_deref().map(read_signing_key).transpose()?.map(Arc::new),
            bia,
            concerns,
            data_folder: data_folder.to_owned(),
            backup_requested: Notify::new(),
            cached_bucket: Mutex::default(),
            simulated_store: None,
        })
    }

    /// Returns the destination of a simulated node.
    pub fn simulated(store: Arc<dyn BackupStore>, cipher: Arc<dyn Encrypt>) -> Self {
        let config = toml::from_str("to = 'memory'\nrecipients = []").expect("the other keys have defaults");
        let bia = Bia::parse(BUILT_IN_BIA).expect("the built-in analysis is valid");
        Self {
            revision: 0,
            config,
            cipher,
            zone_key: None,
            configured_key: None,
            bia,
            concerns: Vec::new(),
            data_folder: PathBuf::new(),
            backup_requested: Notify::new(),
            cached_bucket: Mutex::default(),
            simulated_store: Some(store),
        }
    }

    /// Opens the store. The credentials are read each time, so that they can be replaced.
    pub fn open_store(&self) -> io::Result<Arc<dyn BackupStore>> {
        let Some(access) = self.config.load_access()? else {
            return self.simulated_store.clone().map_or_else(|| self.config.open_store(), Ok);
        };
        let mut bucket = self.cached_bucket.lock();
        let cached = bucket.take().filter(|(cached, _)| *cached == access).map(|(_, store)| store);
        let store = cached.map_or_else(|| crate::open(&self.config.to, Some(&access)), Ok)?;
        *bucket = Some((access, Arc::clone(&store)));
        Ok(store)
    }

    /// Runs `work` on the catalog of a node's region, on a thread for blocking work. Fails if strict mode refuses the
    /// destination.
    pub async fn with_catalog<T: Send + 'static>(
        self: &Arc<Self>,
        node: &Node,
        work: impl FnOnce(Catalog) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if self.config.is_remote_without_tls() && node.control().is_strict(TenantId::PLATFORM) {
            return Err(io::Error::other("strict mode refuses backup.bucket.endpoint without TLS: write https://…"));
        }
        let cluster = node.cluster().name.clone();
        let region = node.region.name.clone();
        let destination = Arc::clone(self);
        let signer = self.signing_key(node).verifying_key();
        let work = move || work(Catalog { store: destination.open_store()?, cluster, region, signer });
        match self.simulated_store {
            Some(_) => work(),
            None => tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?,
        }
    }

    /// Like [`Self::with_catalog`], for work that consumes a stream. The frames end early if this future is dropped.
    pub(super) async fn with_catalog_and_frames(
        self: &Arc<Self>,
        node: &Node,
        mut frames: BoxStream<'static, io::Result<Bytes>>,
        work: impl FnOnce(Catalog, &mut dyn Iterator<Item = io::Result<Bytes>>) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        if self.simulated_store.is_some() {
            let frames: Vec<io::Result<Bytes>> = frames.collect().await;
            return self.with_catalog(node, move |catalog| work(catalog, &mut frames.into_iter())).await;
        }
        let (sender, mut receiver) = mpsc::channel(QUEUED_FRAMES_MAX);
        let send = async move {
            while let Some(frame) = frames.next().await {
                if sender.send(frame).await.is_err() {
                    break;
                }
            }
        };
        let write =
            self.with_catalog(node, move |catalog| work(catalog, &mut std::iter::from_fn(|| receiver.blocking_recv())));
        join(send, write).await.1
    }
}

fn is_loopback(url: &http::Uri) -> bool {
    match url.host().unwrap_or_default().parse::<Host>() {
        Ok(Host::Ip(address)) => address.to_canonical().is_loopback(),
        Ok(Host::Name(name)) => name == "localhost",
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_destination(extra_config: &str) -> anyhow::Result<Destination> {
        let recipients = "recipients = ['age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj']";
        let config = toml::from_str(&format!("to = 's3://backups'\n{recipients}\n{extra_config}"))?;
        Destination::new(&config, "eu", Environment::Production, Path::new("/"))
    }

    #[test]
    fn unsafe_backup_destination_settings_are_reported() {
        let bucket = |endpoint: &str| format!("bucket = {{ endpoint = '{endpoint}', credentials = 'file' }}\n");
        let good =
            parse_destination(&(bucket("https://s3.example") + "site = 'bern'\nenvironment = 'production'")).unwrap();
        assert_eq!(good.concerns, [""; 0]);
        for (extra_config, expected) in [
            (bucket("http://s3.example"), "no TLS"),
            (bucket("http://localhost.example"), "no TLS"),
            (bucket("http://127.0.0.1:9"), "machine"),
            ("site = 'eu'".into(), "site"),
        ] {
            let concerns = parse_destination(&extra_config).unwrap().concerns;
            assert!(concerns.len() == 1 && concerns[0].contains(expected), "{concerns:?}");
        }
        assert!(parse_destination("environment = 'staging'").err().unwrap().to_string().contains("separate them"));
        let concern = |days, is_compliance| good.config.lock_concern(Some(ObjectLock { days, is_compliance }));
        assert_eq!(concern(42, true), None);
        assert!(concern(35, true).unwrap().contains("needed for 42") && concern(42, false).is_some());
    }
}
