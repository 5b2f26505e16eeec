//! Connects to a Holdfast cluster over S3.

use super::client::{AccessKey, S3Endpoint, retry_until_ready};
use crate::cluster::LocalCluster;
use crate::holdfast::{Holdfast, NAME};
use crate::http_connection::{Protocol, tls_client_config};
use anyhow::{Context as _, Result};
use std::net::SocketAddr;

/// Gets S3 credentials for the first tenant, creates the bucket, and returns the cluster's endpoint.
pub async fn open(holdfast: &Holdfast) -> Result<S3Endpoint> {
    let key: AccessKey = serde_json::from_value(retry_until_ready(async || holdfast.s3_credentials().await).await?)?;
    let cluster = holdfast.cluster();
    let addresses = cluster.nodes().iter().map(|node| s3_address(cluster, &node.name)).collect::<Result<_>>()?;
    let tls = tls_client_config(&cluster.read_ca_certificate()?, Protocol::Http1)?;
    let endpoint = S3Endpoint { name: NAME, addresses, tls, key, pids: cluster.pids() };
    endpoint.prepare().await?;
    Ok(endpoint)
}

fn s3_address(cluster: &LocalCluster, node: &str) -> Result<SocketAddr> {
    let config: toml::Table = std::fs::read_to_string(cluster.node_folder(node).join("node.toml"))?.parse()?;
    let listen = config.get("s3").and_then(|s3| s3.get("listen")?.as_str());
    Ok(listen.context("node.toml has no [s3]")?.parse()?)
}
