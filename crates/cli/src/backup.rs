//! `holdfast backup`: shows the schedule of backups, has one made, and lists and checks them.

pub mod zone;

use crate::remote::Remote;
use crate::show;
use anyhow::{Context as _, Result, bail};
use backup::{Manifest, Store};
use clap::{Args, Subcommand};
use holdfast_client::Method;
use indicatif::{ProgressBar, ProgressStyle};
use keyring::age::Identity;
use keyring::{SigningKey, VerifyingKey};
use node::config::{self, Config};
use node::driver::backup::BucketConfig;
use node::restore::{Source, scratch};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::block_in_place;

/// The time for which `backup now` waits.
const MADE_WITHIN: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(500);

/// Commands for backups.
#[derive(Subcommand)]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum BackupCommand {
    /// Show how often the region is backed up, and the last backup.
    Plan {
        /// Show from which recovery points the interval follows.
        #[arg(long)]
        explain: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Back the region up now, and wait for it.
    Now {
        #[command(flatten)]
        remote: Remote,
    },
    /// List the backups of a region.
    List {
        #[command(flatten)]
        backups: Backups,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Check that a region can be restored. With --identity everything is decrypted and rebuilt in a temporary folder;
    /// without it, the files are compared with what was noted when they were written.
    Verify {
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
    },
    /// Do the work of the backup zone: check every file that is kept, restore the last backup for a test, and leave a
    /// signed report for the region, whose audit log and metrics then have it.
    Zone {
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
        /// Keep running, and do it again after this time, such as 1d.
        #[arg(long, value_name = "SPAN", value_parser = zone::interval, conflicts_with = "at")]
        every: Option<u64>,
    },
}

/// The backups of a region.
#[derive(Args)]
pub struct Backups {
    /// The configuration of a node (node.toml), which names the backups of its region. On another machine give --from,
    /// --region and --signer instead.
    #[arg(long, conflicts_with_all = ["region", "signer"])]
    config: Option<PathBuf>,
    /// The place of the backups: a folder, or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "PLACE", required_unless_present = "config")]
    from: Option<String>,
    /// The URL of the S3 server, for a bucket.
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL", requires = "credentials")]
    endpoint: Option<String>,
    /// The region of the bucket.
    #[arg(long, value_name = "NAME", env = "AWS_REGION", default_value = "us-east-1")]
    bucket_region: String,
    /// The file with the credentials for the bucket, as in ~/.aws/credentials.
    #[arg(long, value_name = "FILE", env = "AWS_SHARED_CREDENTIALS_FILE")]
    credentials: Option<PathBuf>,
    /// The cluster and the region, such as main/eu.
    #[arg(long, value_name = "CLUSTER/REGION", required_unless_present = "config")]
    region: Option<String>,
    /// The public key that the region signs with, as `holdfast backup plan` shows it.
    #[arg(long, value_name = "KEY", required_unless_present = "config")]
    signer: Option<String>,
    /// The moment to look at, such as 2026-03-02T09:00:00Z, instead of the last one.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<u64>,
}

/// The private key, and room to use it.
#[derive(Args)]
pub struct Opening {
    /// The file with the private key of a recipient, as `age-keygen` writes it.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_IDENTITY")]
    identity: Option<PathBuf>,
    /// The folder for temporary data, with room for the data of the region. It is encrypted.
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    scratch: PathBuf,
}

fn moment(text: &str) -> Result<u64, String> {
    show::parse_time(text).map_err(|error| error.to_string())
}

impl Opening {
    /// Returns the folder for temporary data.
    pub fn scratch(&self) -> &Path {
        &self.scratch
    }

    /// Reads the private key.
    ///
    /// # Errors
    /// None is given, or it cannot be read.
    pub fn identities(&self) -> Result<Vec<Identity>> {
        let path = self.identity.as_ref().context(
            "backups are opened with the private key of a recipient, which only the backup zone has: run this there, with \
             --identity FILE",
        )?;
        Identity::read_all(&config::read(path)?).with_context(|| path.display().to_string())
    }
}

impl Backups {
    /// Returns the configuration that was given, with the cluster's description.
    pub fn config(&self) -> Result<Option<(Config, model::cluster::Cluster)>> {
        Ok(self.config.as_deref().map(Config::load).transpose()?)
    }

    fn store(&self, from: &str) -> Result<Box<dyn Store>> {
        let bucket = self.endpoint.clone().zip(self.credentials.clone()).map(|(endpoint, credentials)| BucketConfig {
            endpoint,
            region: self.bucket_region.clone(),
            credentials,
            authority: None,
        });
        let access = bucket.as_ref().map(BucketConfig::access).transpose()?;
        Ok(backup::open(from, access.as_ref())?)
    }

    /// Opens the place of the backups.
    pub fn source(&self, identities: Vec<Identity>) -> Result<Source> {
        let (store, cluster, region, signer) = match self.config()? {
            Some((config, cluster)) => {
                let (region, _) = cluster.node_named(&config.node).context("the configuration was checked")?;
                let store = match (&self.from, &config.backup) {
                    (Some(from), _) => self.store(from)?,
                    (None, own) => own.as_ref().context("node.toml has no [backup]: give --from")?.store()?,
                };
                let key = SigningKey::from_base64(config::read(&config.keys.audit)?.trim())
                    .with_context(|| config.keys.audit.display().to_string())?;
                (store, cluster.name.clone(), region.name.clone(), key.verifying_key())
            }
            None => {
                let region = self.region.as_deref().and_then(|region| region.split_once('/'));
                let (cluster, region) = region.context("--region: like main/eu")?;
                let signer = VerifyingKey::from_base64(self.signer.as_deref().unwrap_or_default());
                let store = self.store(self.from.as_deref().context("--from")?)?;
                (store, cluster.to_owned(), region.to_owned(), signer.context("--signer")?)
            }
        };
        Ok(Source { store, cluster, region, signer, identities, at_ms: self.at })
    }
}

/// Returns a bar for this many bytes.
pub fn bar(doing: &'static str, size_bytes: u64) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{prefix} {bar:30} {bytes} of {total_bytes}, {eta} left")?;
    Ok(ProgressBar::new(size_bytes).with_style(style).with_prefix(doing))
}

/// Runs a command.
pub async fn run(command: &BackupCommand) -> Result<()> {
    match command {
        BackupCommand::Plan { explain, remote } => plan(remote, *explain).await,
        BackupCommand::Now { remote } => now(remote).await,
        BackupCommand::List { backups, json } => block_in_place(|| list(&backups.source(Vec::new())?, *json)),
        BackupCommand::Verify { backups, opening } => {
            let identities = if opening.identity.is_some() { opening.identities()? } else { Vec::new() };
            block_in_place(|| verify(&backups.source(identities)?, opening.scratch()))
        }
        BackupCommand::Zone { backups, opening, every } => zone::run(backups, opening, *every).await,
    }
}

async fn plan(remote: &Remote, explain: bool) -> Result<()> {
    let found = remote.connect().await?.get("/v1/backups").await?;
    if remote.json {
        println!("{}", serde_json::to_string_pretty(&found)?);
        return Ok(());
    }
    let Some(to) = found["to"].as_str() else {
        bail!(
            "region {} is not backed up: add a section [backup] to node.toml of its nodes",
            show::text(&found["region"])
        );
    };
    let every = show::span(found["every_seconds"].as_u64().unwrap_or(0) * 1_000);
    println!("region {} is backed up to {to} every {every} while there is something new", show::text(&found["region"]));
    println!("full backups every {} days, kept for {} days", found["full_every_days"], found["keep_days"]);
    println!("signed with {}", show::text(&found["signer"]));
    if explain {
        let classes = found["classes"].as_array().into_iter().flatten();
        let rows = classes.map(|class| {
            let point = show::span(class["recovery_point_seconds"].as_u64().unwrap_or(0) * 1_000);
            [format!("{} {}", class["class"], show::text(&class["name"])), point, show::text(&class["tenants"])]
        });
        println!("{}", show::table(["class", "may lose", "tenants"], rows));
        println!(
            "The interval is half of the shortest time that a tenant's class may lose, from 5 seconds to an hour."
        );
    }
    match &found["last"] {
        Value::Null => println!("there is no backup yet"),
        last => {
            println!("last backup: {} at {}, {} bytes", last["number"], show::time(&last["moment_ms"]), last["bytes"])
        }
    }
    match found["failed"].as_str() {
        Some(reason) => bail!("the latest attempt failed: {reason}"),
        None => Ok(()),
    }
}

async fn now(remote: &Remote) -> Result<()> {
    let client = remote.connect().await?;
    let before = client.ask(Method::POST, "/v1/backups", None).await?;
    let made = async {
        loop {
            tokio::time::sleep(POLL).await;
            let found = client.get("/v1/backups").await?;
            if let Some(reason) = found["failed"].as_str()
                && found["failed_ms"] != before["failed_ms"]
            {
                bail!("the backup failed, and is tried again: {reason}");
            }
            if found["last"]["number"].as_u64() > before["last"]["number"].as_u64() {
                return Ok(found["last"].clone());
            }
        }
    };
    let last = tokio::time::timeout(MADE_WITHIN, made).await.context("the backup takes long, and goes on")??;
    if remote.json {
        println!("{last}");
    } else {
        println!("backup {} of {}: {} bytes", last["number"], show::time(&last["moment_ms"]), last["bytes"]);
    }
    Ok(())
}

fn list(source: &Source, as_json: bool) -> Result<()> {
    let names = Manifest::names(&*source.store, &source.cluster, &source.region)?;
    let manifests = names.iter().map(|name| Manifest::read(&*source.store, name, &source.signer));
    let manifests: Vec<Manifest> = manifests.collect::<Result<_, _>>()?;
    if as_json {
        let view = |one: &Manifest| {
            json!({"number": one.number, "full": one.is_full(), "moment_ms": one.moment_ms, "bytes": one.size_bytes(),
                "node": one.node, "blake3": one.digest()})
        };
        println!("{}", serde_json::to_string_pretty(&manifests.iter().map(view).collect::<Vec<_>>())?);
        return Ok(());
    }
    let row = |one: &Manifest| {
        let kind = if one.is_full() { "full" } else { "increment" };
        [
            one.number.to_string(),
            show::time(&one.moment_ms.into()),
            kind.into(),
            one.size_bytes().to_string(),
            one.node.clone(),
        ]
    };
    println!("{}", show::table(["backup", "moment", "kind", "bytes", "by"], manifests.iter().map(row)));
    Ok(())
}

fn verify(source: &Source, scratch: &Path) -> Result<()> {
    let chain = source.chain()?;
    let last = chain.last().context("there is no backup")?;
    let names: Vec<String> = last.parts.keys().cloned().collect();
    let bar = bar("checking", Source::size_bytes(&chain, &names)?)?;
    source.check(&chain, &|size_bytes| bar.inc(size_bytes))?;
    bar.reset();
    let files = "all files are there and as they were written";
    if source.identities.is_empty() {
        bar.finish_and_clear();
        println!("backup {}: {files}; only a restore with --identity proves that they open", last.number);
        return Ok(());
    }
    scratch::rehearse(source, &chain, scratch, &|size_bytes| bar.inc(size_bytes))?;
    bar.finish_and_clear();
    println!("backup {}: {files}, and what comes out is what was backed up", last.number);
    Ok(())
}
