//! The S3 listener of a node, and its store of blobs.

use crate::config::{Config, S3Config};
use crate::topics::Topics;
use anyhow::Context as _;
use blobs::files::{DiskFiles, Files};
use futures::future::BoxFuture;
use model::address::Address;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

pub(super) fn open_blobs(config: &Config) -> anyhow::Result<Arc<dyn Files>> {
    let folder = config.data.join(super::folders::RECORDINGS);
    let reserve_bytes = config.recordings.reserve_mib.map(|mib| u64::from(mib) << 20);
    let disk = DiskFiles::open(&folder, reserve_bytes).with_context(|| folder.display().to_string())?;
    Ok(Arc::new(disk))
}

/// Fails if the cluster has recordings, which an empty node without a root key must not receive.
pub(super) async fn ensure_no_buckets(
    link: &dyn transport::Link,
    topology: &model::Topology,
    local_id: model::NodeId,
) -> anyhow::Result<()> {
    let peers = topology.members.keys().filter(|peer| **peer != local_id);
    let requests = peers.map(|peer| replica::call::send(link, *peer, &recordings::root_key::HasBuckets));
    let has_buckets = futures::future::join_all(requests).await.into_iter().flatten().any(|has_bucket| has_bucket);
    anyhow::ensure!(
        !has_buckets,
        "the cluster has recordings, whose names and keys this node would keep unencrypted: set keys.root"
    );
    Ok(())
}

/// Publishes the endpoint's URL, and returns the future that serves it until `stop`.
pub(super) fn serve(
    listener: TcpListener,
    config: &S3Config,
    tls: Arc<rustls::ServerConfig>,
    api: &crate::config::ApiConfig,
    gateway: Arc<dyn api::Gateway>,
    topics: &Topics,
    stop: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<BoxFuture<'static, ()>> {
    let address = Address { host: topics.node.local.api.host.clone(), port: listener.local_addr()?.port() };
    let url = topics.accounts.s3_url.get_or_init(|| config.url.clone().unwrap_or_else(|| format!("https://{address}")));
    tracing::info!(%url, listen = %config.listen, "serving S3");
    let stall = Duration::from_secs(config.stall_seconds.into());
    let url_host = url.trim_start_matches("https://").split(':').next().unwrap_or_default();
    let hosts = [
        url_host.into(),
        address.host.to_string(),
        topics.node.local.link.host.to_string(),
        "localhost".into(),
        "s3.localhost".into(),
    ];
    let options = s3::S3Options {
        link_minutes: config.link_minutes,
        stall_timeout: stall,
        drain_timeout: Duration::from_secs(config.drain_seconds.into()),
        domains: hosts.iter().chain(config.domains.iter().flatten()).map(|name| name.to_ascii_lowercase()).collect(),
        has_all_domains: config.domains.is_some(),
        origins: api::AllowedOrigins::parse(&api.origins).map_err(anyhow::Error::msg)?,
        region: topics.node.region.name.replace(['-', '_'], ""),
    };
    Ok(s3::serve(listener, tls, api.proxies.clone(), gateway, Arc::clone(&topics.recordings), options, stop))
}
