//! The S3 listener of a node, and its store of blobs.

use crate::config::{Config, S3};
use crate::topics::Topics;
use anyhow::Context as _;
use blobs::files::{Disk, Files};
use futures::future::BoxFuture;
use model::address::Address;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

/// Opens the store of blobs. A node that does not encrypt its state has none, because that state has their keys.
pub(super) fn open_blobs(config: &Config, files: &encryption::Files) -> anyhow::Result<Option<Arc<dyn Files>>> {
    if files.key().is_none() {
        return Ok(None);
    }
    let folder = config.data.join(super::folders::RECORDINGS);
    let reserve_bytes = config.recordings.reserve_mib.map(|mib| u64::from(mib) << 20);
    let disk = Disk::open(&folder, reserve_bytes).with_context(|| folder.display().to_string())?;
    Ok(Some(Arc::new(disk)))
}

/// Makes the endpoint known, and returns the future that serves it until `stop`.
pub(super) fn serve(
    listener: TcpListener,
    settings: &S3,
    tls: Arc<rustls::ServerConfig>,
    proxies: api::Proxies,
    gateway: Arc<dyn api::Gateway>,
    topics: &Topics,
    stop: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<BoxFuture<'static, ()>> {
    let own = Address { host: topics.node.local.api.host.clone(), port: listener.local_addr()?.port() };
    let url = topics.accounts.s3_url.get_or_init(|| settings.url.clone().unwrap_or_else(|| format!("https://{own}")));
    tracing::info!(%url, listen = %settings.listen, "serving S3");
    let stall = Duration::from_secs(settings.stall_seconds.into());
    let options = s3::Options { link_minutes: settings.link_minutes, stall };
    Ok(s3::serve(listener, tls, proxies, gateway, Arc::clone(&topics.recordings), options, stop))
}
