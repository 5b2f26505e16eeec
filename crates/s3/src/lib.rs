//! The S3 endpoint for recordings. It translates S3 into the handlers of [`Recordings`], and decides nothing itself.
//!
//! The crate `s3s` routes requests, checks signatures and writes XML. Read first:
//!
//! - `guard`: everything around `s3s`, from the checks that it lacks to the limits on time and memory;
//! - `operations`: the list of what is implemented, and the handlers.

mod checksum;
mod error;
mod guard;
mod headers;
mod host;
mod operations;
mod options;
mod time;

pub use options::S3Options;

use axum::Router;
use axum::extract::Request;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use guard::RequestGuard;
use recordings::Recordings;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Serves S3 until `stop` completes, with the limits on connections and the trusted proxies of [`api::serve`].
pub fn serve(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    proxies: api::TrustedProxies,
    gateway: Arc<dyn api::Gateway>,
    recordings: Arc<Recordings>,
    options: S3Options,
    stop: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, ()> {
    let host = Arc::new(host::NodeHost { node: Arc::clone(&recordings.node), gateway: Arc::clone(&gateway) });
    let guard = Arc::new(RequestGuard::new(
        host,
        operations::Endpoint::new(recordings, options.clone()),
        operations::names(),
        options.clone(),
    ));
    let router = Router::new().fallback(move |request: Request| Arc::clone(&guard).handle(request));
    // The transfers of one HTTP/2 connection would share its window and one core. S3 clients open several instead.
    let listener_config = api::ListenerConfig {
        has_http2: false,
        stall_timeout: options.stall_timeout,
        drain_timeout: options.drain_timeout,
    };
    api::serve_with(listener_config, listener, tls, proxies, gateway, router, stop).boxed()
}
