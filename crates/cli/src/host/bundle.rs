//! `holdfast support-bundle`: the state of a node and its cluster, as files that may be passed on.
//!
//! Nothing is copied as it is: each part goes through an allow-list. Errors go to the operator, never into the bundle,
//! because they may quote their input.

mod documents;
mod logs;
mod metrics;
mod sizes;

use crate::connection::{Client, Remote};
use crate::terminal::show::now_ms;
use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use node::config::Config;
use serde_json::{Value, json};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time limit of each request. A part that takes longer is missing.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The arguments of `holdfast support-bundle`.
#[derive(Args)]
pub struct BundleArgs {
    /// The folder to create.
    folder: PathBuf,
    /// The configuration of a node on this machine (node.toml).
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// A file with the node's log, one JSON object in each line.
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    #[command(flatten)]
    remote: Remote,
}

impl BundleArgs {
    pub async fn run(&self) -> Result<()> {
        let folder = self.folder.display();
        std::fs::metadata(&self.config).with_context(|| self.config.display().to_string())?;
        let created = std::fs::DirBuilder::new().mode(0o700).create(&self.folder);
        created.with_context(|| format!("{folder}: name a new folder inside one that exists"))?;
        let mut missing = Vec::new();
        for (name, part) in self.local_parts().await.into_iter().chain(self.cluster_parts().await) {
            match part {
                Ok(text) => self.write(name, &text)?,
                Err(error) => {
                    eprintln!("holdfast: {name} is missing: {error:#}");
                    missing.push(name);
                }
            }
        }
        let summary = json!({
            "version": env!("CARGO_PKG_VERSION"), "architecture": std::env::consts::ARCH, "created_ms": now_ms(),
            "missing": missing,
        });
        self.write("bundle.json", &to_pretty_json(&summary))?;
        match (self.remote.json, missing.is_empty()) {
            (true, _) => println!("{summary:#}"),
            (false, true) => println!("The bundle is in {folder}."),
            (false, false) => println!("The bundle is in {folder}. It is INCOMPLETE: it lacks {}.", missing.join(", ")),
        }
        Ok(())
    }

    /// Returns the parts that need no session.
    async fn local_parts(&self) -> Vec<(&'static str, Result<String>)> {
        let mut parts = vec![("node.json", filtered_config(&self.config, documents::NODE))];
        match Config::load(&self.config) {
            Ok((config, cluster)) => parts.extend([
                ("cluster.json", filtered_config(&config.cluster, documents::CLUSTER)),
                ("sizes.json", sizes::measure(&config.data).map(|sizes| to_pretty_json(&sizes))),
                ("metrics.txt", metrics::scrape(&config, &cluster, TIMEOUT).await),
            ]),
            Err(error) => {
                parts.extend(["cluster.json", "sizes.json", "metrics.txt"].map(|name| (name, Err(anyhow!("{error}")))));
            }
        }
        parts.extend(self.log.as_deref().map(|path| ("log.ndjson", logs::read(path))));
        parts
    }

    async fn cluster_parts(&self) -> Vec<(&'static str, Result<String>)> {
        let session = self.remote.session().await;
        let mut parts = Vec::new();
        for (name, path, allowed) in documents::RESPONSES {
            let part = match &session {
                Ok(client) => fetch_filtered(client, path, allowed).await,
                Err(error) => Err(anyhow!("{error:#}")),
            };
            parts.push((name, part));
        }
        parts
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.folder.join(name);
        std::fs::write(&path, text).with_context(|| path.display().to_string())
    }
}

fn filtered_config(path: &Path, allowed: &str) -> Result<String> {
    let table: toml::Table = toml::from_str(&node::config::read_file(path)?)?;
    Ok(to_pretty_json(&documents::filter(&serde_json::to_value(table)?, allowed)))
}

async fn fetch_filtered(client: &Client, path: &str, allowed: &str) -> Result<String> {
    Ok(to_pretty_json(&documents::filter(&client.with_timeout(TIMEOUT).get(path).await?.0, allowed)))
}

fn to_pretty_json(document: &Value) -> String {
    format!("{document:#}\n")
}
