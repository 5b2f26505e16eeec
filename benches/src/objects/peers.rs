//! Garage and MinIO for comparison, on loopback and with TLS. Neither contacts any other host.

use super::client::{Endpoint, Key, eventually};
use crate::process::{Server, free_ports};
use crate::wire::{Protocol, trust};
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
const CONTAINER_MARKS: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

/// A running product, which ends when this is dropped.
pub struct Peer {
    pub endpoint: Endpoint,
    servers: Vec<Server>,
}

impl Peer {
    fn new(name: &'static str, ports: &[u16], certificate: &str, servers: Vec<Server>) -> Result<Self> {
        let addresses = ports.iter().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, *port))).collect();
        let key = Key { access_key_id: KEY_ID.into(), secret_access_key: SECRET.into(), region: REGION.into() };
        let tls = trust(certificate.as_bytes(), Protocol::Http1)?;
        let processes = servers.iter().map(Server::id).collect();
        Ok(Self { endpoint: Endpoint { name, addresses, tls, key, processes }, servers })
    }

    /// Returns the product if its set-up has succeeded. The log of a server that has ended explains a failure best.
    fn checked(mut self, set_up: Result<()>) -> Result<Self> {
        self.servers.iter_mut().try_for_each(Server::check)?;
        set_up.map(|()| self)
    }
}

/// Returns a self-signed certificate for loopback, and its key, as PEM.
fn self_signed() -> Result<(String, String)> {
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()])?;
    Ok((made.cert.pem(), made.signing_key.serialize_pem()))
}

/// Starts three nodes of Garage, and HAProxy for their TLS.
pub async fn garage(program: &Path, folder: &Path) -> Result<Peer> {
    fs::create_dir_all(folder)?;
    let ports = free_ports(3 * NODES)?;
    let home = folder.display();
    let (certificate, key) = self_signed()?;
    fs::write(folder.join("tls.pem"), format!("{certificate}{key}"))?;
    let mut proxy = "global\n  nbthread 1\n  maxconn 256\n  tune.bufsize 262144\n\
        defaults\n  mode tcp\n  timeout connect 5s\n  timeout client 10m\n  timeout server 10m\n"
        .to_owned();
    let mut servers = Vec::new();
    for node in 0..NODES {
        let secured = ports[node];
        let plain = ports[NODES + node];
        let rpc = ports[2 * NODES + node];
        let config = format!(
            "metadata_dir = '{home}/{node}/meta'\ndata_dir = '{home}/{node}/data'\ndb_engine = 'lmdb'\n\
             replication_factor = {NODES}\ndata_fsync = true\nmetadata_fsync = true\ncompression_level = 'none'\n\
             rpc_bind_addr = '127.0.0.1:{rpc}'\nrpc_public_addr = '127.0.0.1:{rpc}'\nrpc_secret = '{SECRET}'\n\
             [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '127.0.0.1:{plain}'\n"
        );
        fs::write(folder.join(format!("{node}.toml")), config)?;
        proxy += &format!(
            "listen node{node}\n  bind 127.0.0.1:{secured} ssl crt '{home}/tls.pem'\n  server garage 127.0.0.1:{plain}\n"
        );
        // By default it logs every request.
        let arguments = [
            "RUST_LOG=warn".into(),
            program.display().to_string(),
            "-c".into(),
            format!("{home}/{node}.toml"),
            "server".into(),
        ];
        servers.push(Server::start("Garage", Path::new("env"), &arguments, &folder.join(format!("{node}.log")))?);
    }
    fs::write(folder.join("haproxy.cfg"), proxy)?;
    let haproxy = Some(Path::new("/usr/sbin/haproxy")).filter(|path| path.is_file()).unwrap_or(Path::new("haproxy"));
    let arguments = ["-db".into(), "-f".into(), format!("{home}/haproxy.cfg")];
    servers.push(Server::start("HAProxy", haproxy, &arguments, &folder.join("haproxy.log"))?);
    let peer = Peer::new("Garage", &ports[..NODES], &certificate, servers)?;
    let set_up = set_up_garage(program, folder, &peer.endpoint).await;
    peer.checked(set_up)
}

async fn set_up_garage(program: &Path, folder: &Path, endpoint: &Endpoint) -> Result<()> {
    for node in 0..NODES {
        let address = command(program, folder, node, "node id -q").await?;
        let (id, _) = address.split_once('@').context("Garage printed no id")?;
        if node > 0 {
            command(program, folder, 0, &format!("node connect {address}")).await?;
        }
        command(program, folder, 0, &format!("layout assign -z zone{node} -c 100G {id}")).await?;
    }
    let import = format!("key import --yes -n bench {KEY_ID} {SECRET}");
    for words in ["layout apply --version 1", import.as_str(), "key allow --create-bucket bench"] {
        command(program, folder, 0, words).await?;
    }
    endpoint.prepare().await
}

/// Runs a command of Garage for a node, once that is ready for it. Returns its output.
async fn command(program: &Path, folder: &Path, node: usize, words: &str) -> Result<String> {
    let attempt = async || -> Result<String> {
        let mut garage = tokio::process::Command::new(program);
        let output = garage.arg("-c").arg(folder.join(format!("{node}.toml"))).args(words.split(' ')).output().await?;
        ensure!(output.status.success(), "garage {words}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    };
    eventually(attempt).await
}

/// Starts three nodes of MinIO with the highest parity. In a container it refuses nodes on loopback, so there one
/// process gets all drives, and the result has another name.
pub async fn minio(program: &Path, folder: &Path, drives: u8) -> Result<Peer> {
    let home = folder.display();
    let (certificate, key) = self_signed()?;
    fs::create_dir_all(folder.join("certs/CAs"))?;
    for (name, text) in [("public.crt", &certificate), ("CAs/public.crt", &certificate), ("private.key", &key)] {
        fs::write(folder.join("certs").join(name), text)?;
    }
    let is_single = CONTAINER_MARKS.iter().any(|mark| Path::new(mark).exists());
    let ports = free_ports(if is_single { 1 } else { NODES })?;
    // One process takes the cores of all three.
    let mut shared: Vec<String> = if is_single { vec!["--unset=GOMAXPROCS".into()] } else { Vec::new() };
    // MINIO_CI_CD allows drives that are folders on the system's disk.
    let settings = format!(
        "MINIO_UPDATE=off MINIO_CALLHOME_ENABLE=off MINIO_BROWSER=off MINIO_CI_CD=on MINIO_ROOT_USER={KEY_ID} \
         MINIO_ROOT_PASSWORD={SECRET} MINIO_STORAGE_CLASS_STANDARD=EC:{} MINIO_KMS_AUTO_ENCRYPTION=on \
         MINIO_KMS_SECRET_KEY=bench:{}=",
        NODES * usize::from(drives) / 2,
        "A".repeat(43)
    );
    shared.extend(settings.split(' ').map(str::to_owned));
    shared.extend([
        format!("HOME={home}"),
        program.display().to_string(),
        "server".into(),
        format!("--certs-dir={home}/certs"),
    ]);
    let mut folders = Vec::new();
    for (node, port) in (0..NODES).zip(ports.iter().cycle()) {
        let host = if is_single { String::new() } else { format!("https://127.0.0.1:{port}") };
        folders.extend((0..drives).map(|drive| format!("{host}{home}/{node}/{drive}")));
    }
    let mut servers = Vec::new();
    for port in &ports {
        let arguments = [shared.clone(), vec![format!("--address=127.0.0.1:{port}")], folders.clone()].concat();
        servers.push(Server::start("MinIO", Path::new("env"), &arguments, &folder.join(format!("{port}.log")))?);
    }
    let peer = Peer::new(if is_single { "MinIO, one process" } else { "MinIO" }, &ports, &certificate, servers)?;
    let set_up = peer.endpoint.prepare().await;
    peer.checked(set_up)
}
