//! Garage and MinIO for comparison, on loopback and with TLS. Neither contacts any other host.

use super::client::{AccessKey, S3Endpoint, retry_until_ready};
use crate::http_connection::{Protocol, tls_client_config};
use crate::process::{ServerProcess, free_ports};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

const NODES: usize = 3;
/// Credentials in the format that Garage requires. They can be fixed, because the servers exist only for one run.
const KEY_ID: &str = "GK000000000000000000000001";
const SECRET: &str = "0000000000000000000000000000000000000000000000000000000000000001";
const REGION: &str = "us-east-1";
/// The files by which MinIO recognises a container.
const CONTAINER_MARKER_FILES: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

/// A running product, which ends when this is dropped.
pub struct PeerStore {
    pub endpoint: S3Endpoint,
    servers: Vec<ServerProcess>,
}

impl PeerStore {
    fn new(name: &'static str, ports: &[u16], certificate: &str, servers: Vec<ServerProcess>) -> Result<Self> {
        let addresses = ports.iter().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, *port))).collect();
        let key = AccessKey { access_key_id: KEY_ID.into(), secret_access_key: SECRET.into(), region: REGION.into() };
        let tls = tls_client_config(certificate.as_bytes(), Protocol::Http1)?;
        let pids = servers.iter().map(ServerProcess::pid).collect();
        Ok(Self { endpoint: S3Endpoint { name, addresses, tls, key, pids }, servers })
    }

    /// Returns the product if its set-up has succeeded. The log of a server that has ended explains a failure best.
    fn finish_setup(mut self, setup_result: Result<()>) -> Result<Self> {
        self.servers.iter_mut().try_for_each(ServerProcess::check_running)?;
        setup_result.map(|()| self)
    }
}

/// Returns a self-signed certificate for loopback, and its key, as PEM.
fn self_signed_certificate() -> Result<(String, String)> {
    let generated = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()])?;
    Ok((generated.cert.pem(), generated.signing_key.serialize_pem()))
}

/// Starts three nodes of Garage, and HAProxy for their TLS.
pub async fn start_garage(binary: &Path, folder: &Path) -> Result<PeerStore> {
    fs::create_dir_all(folder)?;
    let ports = free_ports(3 * NODES)?;
    let root = folder.display();
    let (certificate, key) = self_signed_certificate()?;
    fs::write(folder.join("tls.pem"), format!("{certificate}{key}"))?;
    let mut haproxy_config = "global\n  nbthread 1\n  maxconn 256\n  tune.bufsize 262144\n\
        defaults\n  mode tcp\n  timeout connect 5s\n  timeout client 10m\n  timeout server 10m\n"
        .to_owned();
    let mut servers = Vec::new();
    for node in 0..NODES {
        let tls_port = ports[node];
        let plain_port = ports[NODES + node];
        let rpc_port = ports[2 * NODES + node];
        let config = format!(
            "metadata_dir = '{root}/{node}/meta'\ndata_dir = '{root}/{node}/data'\ndb_engine = 'lmdb'\n\
             replication_factor = {NODES}\ndata_fsync = true\nmetadata_fsync = true\ncompression_level = 'none'\n\
             rpc_bind_addr = '127.0.0.1:{rpc_port}'\nrpc_public_addr = '127.0.0.1:{rpc_port}'\nrpc_secret = '{SECRET}'\n\
             [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '127.0.0.1:{plain_port}'\n"
        );
        fs::write(folder.join(format!("{node}.toml")), config)?;
        haproxy_config += &format!(
            "listen node{node}\n  bind 127.0.0.1:{tls_port} ssl crt '{root}/tls.pem'\n  server garage 127.0.0.1:{plain_port}\n"
        );
        // By default it logs every request.
        let arguments = [
            "RUST_LOG=warn".into(),
            binary.display().to_string(),
            "-c".into(),
            format!("{root}/{node}.toml"),
            "server".into(),
        ];
        servers.push(ServerProcess::start(
            "Garage",
            Path::new("env"),
            &arguments,
            &folder.join(format!("{node}.log")),
        )?);
    }
    fs::write(folder.join("haproxy.cfg"), haproxy_config)?;
    let haproxy = Some(Path::new("/usr/sbin/haproxy")).filter(|path| path.is_file()).unwrap_or(Path::new("haproxy"));
    let arguments = ["-db".into(), "-f".into(), format!("{root}/haproxy.cfg")];
    servers.push(ServerProcess::start("HAProxy", haproxy, &arguments, &folder.join("haproxy.log"))?);
    let peer = PeerStore::new("Garage", &ports[..NODES], &certificate, servers)?;
    let setup_result = set_up_garage(binary, folder, &peer.endpoint).await;
    peer.finish_setup(setup_result)
}

async fn set_up_garage(binary: &Path, folder: &Path, endpoint: &S3Endpoint) -> Result<()> {
    for node in 0..NODES {
        let address = run_garage_command(binary, folder, node, "node id -q").await?;
        let (id, _) = address.split_once('@').context("Garage printed no id")?;
        if node > 0 {
            run_garage_command(binary, folder, 0, &format!("node connect {address}")).await?;
        }
        run_garage_command(binary, folder, 0, &format!("layout assign -z zone{node} -c 100G {id}")).await?;
    }
    let import = format!("key import --yes -n bench {KEY_ID} {SECRET}");
    for arguments in ["layout apply --version 1", import.as_str(), "key allow --create-bucket bench"] {
        run_garage_command(binary, folder, 0, arguments).await?;
    }
    endpoint.prepare().await
}

/// Runs a command of Garage for a node, once that is ready for it. Returns its output.
async fn run_garage_command(binary: &Path, folder: &Path, node: usize, arguments: &str) -> Result<String> {
    let attempt = async || -> Result<String> {
        let mut garage = tokio::process::Command::new(binary);
        let output =
            garage.arg("-c").arg(folder.join(format!("{node}.toml"))).args(arguments.split(' ')).output().await?;
        ensure!(output.status.success(), "garage {arguments}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    };
    retry_until_ready(attempt).await
}

/// Starts three nodes of MinIO with the highest parity. In a container it refuses nodes on loopback, so there one
/// process gets all drives, and the result has another name.
pub async fn start_minio(binary: &Path, folder: &Path, drives: u8) -> Result<PeerStore> {
    let root = folder.display();
    let (certificate, key) = self_signed_certificate()?;
    fs::create_dir_all(folder.join("certs/CAs"))?;
    for (name, text) in [("public.crt", &certificate), ("CAs/public.crt", &certificate), ("private.key", &key)] {
        fs::write(folder.join("certs").join(name), text)?;
    }
    let is_single_process = CONTAINER_MARKER_FILES.iter().any(|marker| Path::new(marker).exists());
    let ports = free_ports(if is_single_process { 1 } else { NODES })?;
    // One process takes the cores of all three.
    let mut common_arguments: Vec<String> =
        if is_single_process { vec!["--unset=GOMAXPROCS".into()] } else { Vec::new() };
    // MINIO_CI_CD allows drives that are folders on the system's disk.
    let settings = format!(
        "MINIO_UPDATE=off MINIO_CALLHOME_ENABLE=off MINIO_BROWSER=off MINIO_CI_CD=on MINIO_ROOT_USER={KEY_ID} \
         MINIO_ROOT_PASSWORD={SECRET} MINIO_STORAGE_CLASS_STANDARD=EC:{} MINIO_KMS_AUTO_ENCRYPTION=on \
         MINIO_KMS_SECRET_KEY=bench:{}=",
        NODES * usize::from(drives) / 2,
        "A".repeat(43)
    );
    common_arguments.extend(settings.split(' ').map(str::to_owned));
    common_arguments.extend([
        format!("HOME={root}"),
        binary.display().to_string(),
        "server".into(),
        format!("--certs-dir={root}/certs"),
    ]);
    let mut folders = Vec::new();
    for (node, port) in (0..NODES).zip(ports.iter().cycle()) {
        let host = if is_single_process { String::new() } else { format!("https://127.0.0.1:{port}") };
        folders.extend((0..drives).map(|drive| format!("{host}{root}/{node}/{drive}")));
    }
    let mut servers = Vec::new();
    for port in &ports {
        let arguments =
            [common_arguments.clone(), vec![format!("--address=127.0.0.1:{port}")], folders.clone()].concat();
        servers.push(ServerProcess::start("MinIO", Path::new("env"), &arguments, &folder.join(format!("{port}.log")))?);
    }
    let peer =
        PeerStore::new(if is_single_process { "MinIO, one process" } else { "MinIO" }, &ports, &certificate, servers)?;
    let setup_result = peer.endpoint.prepare().await;
    peer.finish_setup(setup_result)
}
