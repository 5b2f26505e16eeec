//! The options and output that the backup commands share: [`LocationArgs`] locates the files, and [`DecryptionArgs`]
//! decrypts them.
//!
//! Invariant: a handover opens only the backups of the cluster and region that it was made for, at its own point in
//! time.

use crate::terminal::show::{self, parse_time};
use anyhow::{Context as _, Result, bail, ensure};
use backup::restore::RestoreSource;
use backup::schedule::destination::BucketConfig;
use backup::{BackupStore, Catalog, Identities};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use keyring::{SigningKey, VerifyingKey};
use node::config::{self, Config};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The error for using the private key on a node's machine in strict mode.
pub(super) const STRICT_MODE_ERROR: &str = "strict mode keeps the private key of the backups in the backup zone, and \
    --config says that this is a node: remove the key from this machine. Generate a key pair here with `age-keygen -o \
    once.key`, give its public key to `holdfast restore handover` in the zone, and run this again with --identity \
    once.key --handover FILE. In the zone, give --location, --region and --signer instead of --config";

/// The backups of a region.
#[derive(Args)]
pub struct LocationArgs {
    /// The configuration of a node (node.toml), which names the backups of its region. On another machine give --location,
    /// --region and --signer instead.
    #[arg(long, conflicts_with = "region")]
    config: Option<PathBuf>,
    /// The location of the backups: a folder, or s3://BUCKET/PREFIX.
    #[arg(long = "location", alias = "from", value_name = "LOCATION", required_unless_present = "config")]
    from: Option<String>,
    /// The URL of the S3 server, for a bucket.
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL")]
    endpoint: Option<String>,
    /// The region of the bucket.
    #[arg(long, value_name = "NAME", env = "AWS_REGION", default_value = "us-east-1")]
    bucket_region: String,
    /// The file with the credentials for the bucket, as in ~/.aws/credentials.
    #[arg(long, value_name = "FILE", env = "AWS_SHARED_CREDENTIALS_FILE")]
    credentials: Option<PathBuf>,
    /// The profile in that file; without one, `default` or the only one.
    #[arg(long, value_name = "NAME", env = "AWS_PROFILE")]
    profile: Option<String>,
    /// Use the role of this machine, container or pod for the bucket, instead of credentials.
    #[arg(long)]
    bucket_role: bool,
    /// Put the bucket's name in front of the server's, and not into the path.
    #[arg(long)]
    virtual_host: bool,
    /// The certificate of the CA that signed the S3 server's, if the system does not know it.
    #[arg(long = "bucket-ca", alias = "authority", value_name = "FILE")]
    authority: Option<PathBuf>,
    /// The cluster and the region, such as main/eu.
    #[arg(long, value_name = "CLUSTER/REGION", required_unless_present = "config")]
    region: Option<String>,
    /// The public key that the region signs with, as `holdfast backups status` shows it. It overrides --config.
    #[arg(long, value_name = "KEY", required_unless_present = "config")]
    signer: Option<String>,
    /// The point in time, such as 2026-03-02T09:00:00Z, instead of the last one.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) at: Option<u64>,
    /// If the backups have a gap at that time, take the last one before it, and lose the changes since.
    #[arg(long, requires = "at")]
    accept_gap: bool,
}

/// The private key, and room to use it.
#[derive(Args)]
pub struct DecryptionArgs {
    /// The file with the private key of a recipient, as `age-keygen` writes it.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_IDENTITY")]
    pub(super) identity: Option<PathBuf>,
    /// The file from `holdfast restore handover`, which names the moment. --identity is then the key that it was made for.
    #[arg(long, value_name = "FILE", conflicts_with = "at", requires = "identity")]
    handover: Option<PathBuf>,
    /// The folder for temporary data, with room for the data of the region. It is encrypted.
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    scratch: PathBuf,
}

/// Returns a progress bar for this many bytes.
pub fn progress_bar(label: &'static str, size_bytes: u64) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{prefix} {bar:30} {bytes} of {total_bytes}, {eta} left")?;
    Ok(ProgressBar::new(size_bytes).with_style(style).with_prefix(label))
}

/// Advances a bar. It grows with the bytes of recordings, which are not known beforehand.
pub fn advance_progress(bar: &ProgressBar, size_bytes: u64) {
    bar.inc(size_bytes);
    bar.set_length(bar.position().max(bar.length().unwrap_or(0)));
}

/// Formats the age of a backup. It is the only sign that later backups were removed from the location.
pub fn format_age(manifest: &backup::Manifest) -> String {
    format!(
        "it is of {}, {} ago",
        backup::format_time(manifest.timestamp_ms),
        show::span(show::now_ms().saturating_sub(manifest.timestamp_ms))
    )
}

impl DecryptionArgs {
    pub fn scratch_folder(&self) -> &Path {
        &self.scratch
    }

    /// Reads the private key. Fails if `--identity` is not given.
    pub fn load_identities(&self) -> Result<Arc<Identities>> {
        read_identities(self.identity.as_ref().context(
            "backups are opened with the private key of a recipient, which only the backup zone has: run this there, with \
             --identity FILE, or let it hand the keys over with `holdfast restore handover`",
        )?)
    }

    /// Returns whether the private key of the backups is used on a node, whose configuration was given.
    ///
    /// The key is used on a node, and the cluster in the backups is in strict mode.
    pub fn check_key_location(&self, backups: &LocationArgs) -> Result<bool> {
        let Some((_, cluster)) = backups.load_config()? else { return Ok(false) };
        // Without the keys of a handover, since that may have been made for the private key itself.
        let cipher = self.load_identities()?;
        let catalog = backups.open_catalog()?;
        let source = RestoreSource { catalog, cipher, at_ms: None, defect: model::PlantedDefect::NONE };
        match source.is_strict(&cluster) {
            Ok(true) => bail!("{STRICT_MODE_ERROR}"),
            Ok(false) => Ok(true),
            // The key does not open the backups, or they cannot be read. The restore reports that more precisely.
            Err(_) => Ok(self.handover.is_none()),
        }
    }

    /// Opens the backups with the private key, or with the keys of a handover. `PlantedDefect::NONE`: no test bug is planted.
    pub fn open_source(&self, backups: &LocationArgs) -> Result<RestoreSource> {
        let identities = self.load_identities()?;
        let catalog = backups.open_catalog()?;
        let mut at_ms = backups.at;
        if let Some(path) = &self.handover {
            let decrypted = std::fs::read(path).and_then(|handover| identities.import_handover(handover));
            let scope: HandoverScope = serde_json::from_str(&decrypted.with_context(|| path.display().to_string())?)?;
            let HandoverScope { cluster, region, .. } = &scope;
            ensure!(
                *cluster == catalog.cluster && *region == catalog.region,
                "{}: the handover is for {cluster}/{region}",
                path.display()
            );
            at_ms = scope.at_ms;
        }
        Ok(RestoreSource { catalog, cipher: identities, at_ms, defect: model::PlantedDefect::NONE })
    }
}

/// The restore that a handover is for.
#[derive(Serialize, Deserialize)]
pub(crate) struct HandoverScope {
    pub(crate) cluster: String,
    pub(crate) region: String,
    pub(crate) at_ms: Option<u64>,
}

/// Returns whether a configuration names a zone.
pub fn is_zone_config(path: &Path) -> bool {
    let table = config::read_file(path).ok().and_then(|text| toml::from_str::<toml::Table>(&text).ok());
    table.is_some_and(|table| table.contains_key("zone"))
}

pub(super) fn read_identities(path: &Path) -> Result<Arc<Identities>> {
    Ok(Arc::new(Identities::parse(&config::read_file(path)?).with_context(|| path.display().to_string())?))
}

impl LocationArgs {
    /// Rejects `--at` if a later backup is dated in the future, or if it lies in a gap without `--accept-gap`. The time
    /// of a handover was checked when the handover was made.
    pub(super) fn check_time(&self, source: &RestoreSource) -> Result<()> {
        if self.at.is_none() {
            return Ok(());
        }
        source.ensure_not_future_dated(show::now_ms())?;
        if self.accept_gap { Ok(()) } else { source.ensure_no_gap() }
    }

    /// Returns the configuration that was given, with the cluster's description.
    pub fn load_config(&self) -> Result<Option<(Config, model::cluster::Cluster)>> {
        ensure!(
            !self.config.as_deref().is_some_and(is_zone_config),
            "--config: this file configures the backup zone, which `holdfast start --config` runs. For this command, \
             give --location, --region and --signer instead: the file has them in `from` and [regions]"
        );
        Ok(self.config.as_deref().map(Config::load).transpose()?)
    }

    fn open_store(&self, location: &str) -> Result<Arc<dyn BackupStore>> {
        let bucket = self.endpoint.clone().filter(|_| location.starts_with("s3://")).map(|endpoint| BucketConfig {
            endpoint,
            region: self.bucket_region.clone(),
            virtual_host: self.virtual_host,
            credentials: self.credentials.clone().filter(|_| !self.bucket_role),
            profile: self.profile.clone(),
            role: self.bucket_role,
            authority: self.authority.clone(),
        });
        let access = bucket.as_ref().map(BucketConfig::load_access).transpose()?;
        Ok(backup::open(location, access.as_ref())?)
    }

    /// Opens the backups that `--config` names, or else `--region` and `--signer`. `--location` overrides node.toml.
    pub fn open_catalog(&self) -> Result<Catalog> {
        let (store, cluster, region, signer) = match self.load_config()? {
            Some((config, cluster)) => {
                let (region, _) = cluster.node_by_name(&config.node).context("the configuration was checked")?;
                let section = node::settings::with_stored_backup(config.clone())?.backup;
                let store = match (&self.from, &section) {
                    (Some(from), _) => self.open_store(from)?,
                    (None, configured) => configured
                        .as_ref()
                        .context("node.toml has no [backup], nor has the node's disk stored settings: give --location")?
                        .open_store()?,
                };
                let path = section.and_then(|section| section.signing_key).unwrap_or(config.keys.audit);
                let signer = match &self.signer {
                    Some(given) => VerifyingKey::from_base64(given).context("--signer")?,
                    None => SigningKey::from_base64(config::read_file(&path)?.trim())
                        .with_context(|| path.display().to_string())?
                        .verifying_key(),
                };
                (store, cluster.name.clone(), region.name.clone(), signer)
            }
            None => {
                let region = self.region.as_deref().and_then(|region| region.split_once('/'));
                let (cluster, region) = region.context("--region: expected CLUSTER/REGION, such as main/eu")?;
                let signer = VerifyingKey::from_base64(self.signer.as_deref().unwrap_or_default());
                let store = self.open_store(self.from.as_deref().context("--location is missing")?)?;
                (store, cluster.to_owned(), region.to_owned(), signer.context("--signer")?)
            }
        };
        let catalog = Catalog { store, cluster, region, signer };
        if let Some(next) = catalog.forwarding_address() {
            let moved = format!("the backups at {} end where the region went on at {next}", catalog.store.location());
            anyhow::ensure!(self.from.is_some(), "{moved}: choose with --location");
            eprintln!("holdfast: {moved}");
        }
        Ok(catalog)
    }
}

/// Warns if the store lacks files of recordings that a full backup and its increments name. Returns whether it does.
pub(super) fn warn_of_missing_blobs(catalog: &backup::Catalog, numbers: std::ops::RangeInclusive<u64>) -> Result<bool> {
    let count = backup::blob::inventory::count_missing(catalog, numbers.clone())?;
    if count > 0 {
        eprintln!(
            "warning: files of recordings that backups {} to {} name, and that are missing: {count}; they are not \
             copied yet, or were deleted before that: see `holdfast backups status`",
            numbers.start(),
            numbers.end()
        );
    }
    Ok(count > 0)
}
