//! `holdfast init --safe`: the options that it prompts for, its first settings, and the folder of its backup zone.

use super::options::InitArgs;
use crate::terminal::prompt;
use anyhow::{Context as _, Result, ensure};
use backup::cipher::Identities;
use model::cluster::{Cluster, Environment};
use model::topology::REPLICATION_FACTOR;
use node::settings::files::{FileTexts, ROOT_FILE};
use std::io::IsTerminal as _;
use std::path::{PathBuf, absolute};
use toml::Value;

pub(super) const ZONE_FOLDER: &str = "backup-zone";
pub(super) const ROOT_KEYS_FOLDER: &str = "root-keys";
pub(super) const CREDENTIALS_FILE: &str = "secrets/backup.credentials";

pub(super) struct SafeSetup {
    /// The folder of the root keys, on the nodes' machines.
    pub root_keys: PathBuf,
    destination: String,
    /// The line `bucket = …`, if the destination is one.
    pub bucket_line: String,
    pub private_key: String,
    public_key: String,
}

impl SafeSetup {
    pub fn from_options(init: &InitArgs) -> Result<Self> {
        let root_keys = absolute(option_or_prompt(
            init.root_keys.as_deref(),
            "--root-keys",
            "the folder of the root keys, on another disk than the data",
        )?)?;
        let mut destination = option_or_prompt(
            init.backup_to.as_deref(),
            "--backup-to",
            "the destination of backups at another site, as a folder or s3://BUCKET/PREFIX",
        )?;
        let mut bucket_line = String::new();
        if destination.starts_with("s3://") {
            let endpoint =
                option_or_prompt(init.backup_endpoint.as_deref(), "--backup-endpoint", "the URL of the S3 server")?;
            ensure!(endpoint.starts_with("https://"), "--backup-endpoint: write https://…");
            let region = option_or_prompt(
                init.backup_region.as_deref(),
                "--backup-region",
                "the region of the bucket, such as us-east-1",
            )?;
            bucket_line = format!(
                "bucket = {{ endpoint = {}, region = {}, credentials = \"{CREDENTIALS_FILE}\" }}\n",
                Value::from(endpoint),
                Value::from(region)
            );
        } else {
            ensure!(!destination.contains("://"), "--backup-to: a folder, or s3://BUCKET/PREFIX");
            destination = absolute(&destination)?.display().to_string();
            if init.machines.is_none() {
                std::fs::create_dir_all(&destination).with_context(|| destination.clone())?;
            }
        }
        let (private_key, public_key) = Identities::generate();
        Ok(Self { root_keys, destination, bucket_line, private_key, public_key })
    }

    /// Refuses a cluster for production that could never meet the baseline.
    pub fn check_production_requirements(&self, cluster: &Cluster) -> Result<()> {
        if cluster.environment == Environment::Production {
            ensure!(
                cluster.regions.iter().all(|region| region.nodes.len() >= REPLICATION_FACTOR),
                "--safe: production needs three nodes in each region"
            );
            ensure!(
                !self.bucket_line.is_empty(),
                "--backup-to: production needs s3://BUCKET/PREFIX, with an object lock"
            );
        }
        Ok(())
    }

    pub fn settings(&self) -> Result<FileTexts> {
        let Self { bucket_line: bucket, public_key, .. } = self;
        let to = Value::from(self.destination.as_str());
        let zone = Identities::parse(&self.private_key)?.signing_key().verifying_key().to_base64();
        let text = format!(
            "log = \"info\"\n\n[backup]\nto = {to}\n{bucket}recipients = [\"{public_key}\"]\nzone = \"{zone}\"\n\
             # The entry of the register of recipients that runs the destination.\nrecipient = \"vault\"\n"
        );
        Ok([(ROOT_FILE.to_owned(), text)].into())
    }

    /// Returns the configuration of the backup zone. `signers` has a line for each region.
    pub fn zone_config(&self, signers: &str) -> String {
        let from = Value::from(self.destination.as_str());
        let bucket = &self.bucket_line;
        format!(
            "zone = \"backup\"\nsite = \"vault\"\nidentity = \"backup.key\"\ndata = \"data\"\n\
             from = {from}\n{bucket}\n[regions]\n{signers}"
        )
    }
}

fn option_or_prompt(given: Option<&str>, option: &str, description: &str) -> Result<String> {
    let text = match given {
        None if std::io::stdin().is_terminal() => prompt::read_line(&format!("Enter {description}:"))?,
        given => given.unwrap_or_default().to_owned(),
    };
    ensure!(!text.is_empty(), "--safe needs {option}: {description}");
    Ok(text)
}
