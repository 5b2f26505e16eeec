//! Connects to a Holdfast cluster over S3.

use super::client::{Endpoint, Key, eventually};
use crate::cluster::Lab;
use crate::holdfast::{Holdfast, NAME};
use crate::wire::{Protocol, trust};
use anyhow::{Context as _, Result};
use std::net::SocketAddr;

/// Gets S3 credentials for the first tenant, creates the bucket, and returns the cluster's endpoint.
pub async fn open(store: &Holdfast) -> Result<Endpoint> {
    let key: Key = serde_json::from_value(eventually(async || store.s3_credentials().await).await?)?;
    let lab = store.lab();
    let addresses = lab.nodes().iter().map(|node| address(lab, &node.name)).collect::<Result<_>>()?;
    let tls = trust(&lab.authority()?, Protocol::Http1)?;
    let endpoint = Endpoint { name: NAME, addresses, tls, key, processes: lab.processes() };
    endpoint.prepare().await?;
    Ok(endpoint)
}

fn address(lab: &Lab, node: &str) -> Result<SocketAddr> {
    let config: toml::Table = std::fs::read_to_string(lab.folder_of(node).join("node.toml"))?.parse()?;
    let listen = config.get("s3").and_then(|s3| s3.get("listen")?.as_str());
    Ok(listen.context("node.toml has no [s3]")?.parse()?)
}
