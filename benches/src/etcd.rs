//! etcd for comparison: three members on loopback, with clients over gRPC.
//!
//! The messages are written by hand after etcd's `rpc.proto` and `kv.proto` (3.4), with only the fields used here.

use crate::http_connection::{HttpConnection, Protocol, tls_client_config, write_self_signed_certificate};
use crate::load::{KeyValueClient, Product};
use crate::process::{ServerProcess, free_ports, sum_samples};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use http::Request;
use http_body_util::Full;
use prost::Message;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const MEMBERS: usize = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The compression flag and the length before every gRPC message.
const GRPC_PREFIX_BYTES: usize = 5;

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    /// The end of a range, exclusive; a zero byte for all further keys.
    #[prost(bytes = "vec", tag = "2")]
    range_end: Vec<u8>,
    #[prost(int64, tag = "3")]
    limit: i64,
    /// Whether a member may answer from its own state, which may be old.
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

/// The encryption between members and with clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdSecurity {
    /// TLS for clients and mutual TLS between members, as etcd's guide recommends for production, and as Holdfast
    /// always uses.
    Tls,
    /// No encryption and no authentication.
    Plain,
}

/// Three members.
pub struct Etcd {
    security: EtcdSecurity,
    members: Vec<ServerProcess>,
    addresses: Vec<SocketAddr>,
    tls: Option<Arc<rustls::ClientConfig>>,
}

impl Etcd {
    /// Starts three members in `directory` and waits until they accept writes.
    pub async fn start(binary: &Path, directory: &Path, security: EtcdSecurity) -> Result<Self> {
        ensure!(binary.is_file(), "{}: not found; install Debian's etcd-server", binary.display());
        std::fs::create_dir_all(directory)?;
        let ports = free_ports(2 * MEMBERS)?;
        let (client_ports, peer_ports) = ports.split_at(MEMBERS);
        let scheme = if security == EtcdSecurity::Tls { "https" } else { "http" };
        let initial_cluster: Vec<String> =
            (0..MEMBERS).map(|i| format!("m{i}={scheme}://127.0.0.1:{}", peer_ports[i])).collect();
        let mut tls_arguments = Vec::new();
        let mut tls_config = None;
        if security == EtcdSecurity::Tls {
            let (certificate_path, key_path, pem) = write_self_signed_certificate(directory)?;
            let certificate_path = certificate_path.display();
            let key_path = key_path.display();
            tls_arguments = vec![
                format!("--cert-file={certificate_path}"),
                format!("--key-file={key_path}"),
                format!("--peer-cert-file={certificate_path}"),
                format!("--peer-key-file={key_path}"),
                format!("--peer-trusted-ca-file={certificate_path}"),
                "--peer-client-cert-auth".to_owned(),
            ];
            tls_config = Some(tls_client_config(pem.as_bytes(), Protocol::Http2)?);
        }
        let mut members = Vec::new();
        for i in 0..MEMBERS {
            let address = |ports: &[u16]| format!("{scheme}://127.0.0.1:{}", ports[i]);
            let client_url = address(client_ports);
            let peer_url = address(peer_ports);
            let mut arguments = vec![
                format!("--name=m{i}"),
                format!("--data-dir={}", directory.join(format!("m{i}")).display()),
                format!("--listen-client-urls={client_url}"),
                format!("--advertise-client-urls={client_url}"),
                format!("--listen-peer-urls={peer_url}"),
                format!("--initial-advertise-peer-urls={peer_url}"),
                format!("--initial-cluster={}", initial_cluster.join(",")),
                "--initial-cluster-state=new".to_owned(),
                "--logger=zap".to_owned(),
            ];
            arguments.extend_from_slice(&tls_arguments);
            members.push(ServerProcess::start(
                &format!("etcd m{i}"),
                binary,
                &arguments,
                &directory.join(format!("m{i}.log")),
            )?);
        }
        let addresses = client_ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))).collect();
        let mut etcd = Self { security, members, addresses, tls: tls_config };
        etcd.wait_until_ready().await?;
        Ok(etcd)
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        for address in self.addresses.clone() {
            loop {
                self.members.iter_mut().try_for_each(ServerProcess::check_running)?;
                let last_error = match EtcdClient::open(address, self.tls.clone()).await {
                    Ok(mut client) => match client.write("ready", "yes").await {
                        Ok(()) => break,
                        Err(error) => error,
                    },
                    Err(error) => error,
                };
                if Instant::now() > deadline {
                    bail!("etcd is not ready within {READY_TIMEOUT:?}: {last_error:#}");
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

impl Product for Etcd {
    type Client = EtcdClient;

    fn name(&self) -> &'static str {
        match self.security {
            EtcdSecurity::Tls => "etcd",
            EtcdSecurity::Plain => "etcd, no TLS",
        }
    }

    async fn open_clients(&self, count: usize, sharing: usize) -> Result<Vec<EtcdClient>> {
        let mut clients: Vec<EtcdClient> = Vec::with_capacity(count);
        for i in 0..count {
            let shared = if i % sharing == 0 { None } else { clients[i - 1].share() };
            clients.push(match shared {
                Some(client) => client,
                None => EtcdClient::open(self.addresses[i / sharing % MEMBERS], self.tls.clone()).await?,
            });
        }
        Ok(clients)
    }

    fn pids(&self) -> Vec<u32> {
        self.members.iter().map(ServerProcess::pid).collect()
    }

    async fn sync_count(&self) -> Result<f64> {
        let mut syncs = 0.0;
        for address in &self.addresses {
            let text = self.fetch_metrics(*address).await?;
            syncs += sum_samples(&text, "etcd_disk_wal_fsync_duration_seconds_count", "");
        }
        Ok(syncs)
    }
}

impl Etcd {
    async fn fetch_metrics(&self, address: SocketAddr) -> Result<String> {
        // Without TLS, etcd serves only gRPC over HTTP/2.
        let (protocol, base) = match self.security {
            EtcdSecurity::Tls => (Protocol::Http2, format!("https://{address}")),
            EtcdSecurity::Plain => (Protocol::Http1, String::new()),
        };
        let mut connection = HttpConnection::open(address, self.tls.clone(), protocol).await?;
        let request = Request::get(format!("{base}/metrics")).header("host", address.to_string());
        let request = request.body(Full::default())?;
        Ok(String::from_utf8_lossy(&connection.send(request).await?.body).into_owned())
    }
}

pub struct EtcdClient {
    connection: HttpConnection,
    address: SocketAddr,
}

impl EtcdClient {
    async fn open(address: SocketAddr, tls: Option<Arc<rustls::ClientConfig>>) -> Result<Self> {
        Ok(Self { connection: HttpConnection::open(address, tls, Protocol::Http2).await?, address })
    }

    fn share(&self) -> Option<Self> {
        Some(Self { connection: self.connection.share()?, address: self.address })
    }

    async fn range(&mut self, from: &str, count: usize) -> Result<Vec<KeyValue>> {
        let request =
            RangeRequest { key: from.into(), range_end: vec![0], limit: i64::try_from(count)?, serializable: false };
        let response: RangeResponse = self.call("Range", &request).await?;
        ensure!(!response.kvs.is_empty(), "no keys at or after {from}");
        Ok(response.kvs)
    }

    async fn call<A: Message + Default>(&mut self, method: &str, message: &impl Message) -> Result<A> {
        let length = message.encoded_len();
        let mut body = BytesMut::with_capacity(GRPC_PREFIX_BYTES + length);
        body.put_u8(0);
        body.put_u32(u32::try_from(length)?);
        message.encode(&mut body)?;
        let request = Request::post(format!("http://{}/etcdserverpb.KV/{method}", self.address))
            .header("content-type", "application/grpc+proto")
            .header("te", "trailers")
            .body(Full::new(body.freeze()))?;
        let response = self.connection.send(request).await?;
        let status = response.headers.get("grpc-status").and_then(|status| status.to_str().ok());
        if status != Some("0") {
            let message = response.headers.get("grpc-message").and_then(|text| text.to_str().ok()).unwrap_or_default();
            bail!("{method}: HTTP {}, gRPC status {status:?} {message}", response.status);
        }
        let bytes: Bytes = response.body.slice(GRPC_PREFIX_BYTES.min(response.body.len())..);
        A::decode(bytes).with_context(|| format!("{method}: the response is not protobuf"))
    }
}

impl KeyValueClient for EtcdClient {
    async fn write(&mut self, key: &str, value: &str) -> Result<()> {
        let request = PutRequest { key: key.into(), value: value.into() };
        self.call::<PutResponse>("Put", &request).await.map(drop)
    }

    async fn read(&mut self, key: &str, allow_stale: bool) -> Result<()> {
        let request = RangeRequest { key: key.into(), serializable: allow_stale, ..RangeRequest::default() };
        let response: RangeResponse = self.call("Range", &request).await?;
        ensure!(response.kvs.len() == 1, "{key}: {} values", response.kvs.len());
        Ok(())
    }

    async fn update(&mut self, key: &str, value: &str) -> Result<()> {
        self.write(key, value).await
    }

    async fn scan(&mut self, from: &str, count: usize) -> Result<()> {
        self.range(from, count).await.map(drop)
    }

    async fn list(&mut self, from: &str, count: usize) -> Result<Vec<(String, String)>> {
        let pairs = self.range(from, count).await?;
        pairs.into_iter().map(|pair| Ok((String::from_utf8(pair.key)?, String::from_utf8(pair.value)?))).collect()
    }
}
