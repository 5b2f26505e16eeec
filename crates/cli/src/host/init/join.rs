//! `holdfast join`: redeems a token, and writes the folder of a node that is added to a running cluster.
//!
//! Invariant: the node's keys are on disk before the token is redeemed, and node.toml is written last, so an
//! interrupted join can be repeated with the same token.

use super::files::{self, write_text};
use super::inherit::InheritedSettings;
use super::machines::{DEFAULT_DATA_PARENT, Endpoints, NodeSpec, PORTS_PER_NODE};
use super::plan;
use crate::connection::error_kind;
use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use encryption::key_file::write_secret_file;
use holdfast_client::{Error, Kind, Method, Request};
use keyring::{Secret, SigningKey};
use model::address::{Address, Host};
use model::cluster::Cluster;
use node::config::Config;
use node::host::data_folder::{self, StartFlags};
use node::host::prepared::PreparedStart;
use node::settings::files::SECRETS_FOLDER;
use replica::world::SystemEntropy;
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use topology::types::{JoinRequest, JoinResponse};
use transport::join::{JoinCredentials, generate_key, signing_request};

/// The file with the hash of the token. It shows that this command has written the folder's keys.
const TOKEN_HASH_FILE: &str = "token.sha256";
/// The files that are written before the token is redeemed.
const FIRST_FILES: [&str; 3] = ["node.key", "api.key", TOKEN_HASH_FILE];
const CONFIG_FILE: &str = "node.toml";
const BASE_PORT: u16 = 7400;
const TOKEN_BYTES_MAX: u64 = 4096;
/// The time limit of a request, within which it is repeated while the cluster is busy.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The number of requests whose response may get lost.
const ATTEMPTS_MAX: usize = 3;

/// The arguments of `holdfast join`.
#[derive(Args)]
#[command(after_help = "`holdfast cluster add-node` prints the token.\n\nExamples:\n  \
    holdfast join TOKEN --folder try/nodes/eu-2\n  \
    holdfast join --token-file token --folder /etc/holdfast/nodes/eu-4 --host 10.1.0.14 --like eu-1/node.toml")]
pub struct JoinArgs {
    /// The token; - reads it from standard input.
    #[arg(required_unless_present = "token_file", conflicts_with = "token_file")]
    token: Option<String>,
    /// A file with the token. Other users can see the command line.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The folder for the node's configuration, keys and certificates.
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// The address at which nodes and clients reach this machine. Default: 127.0.0.1, if the cluster is there too.
    #[arg(long)]
    host: Option<Host>,
    /// The first of the ports for nodes (UDP), clients, metrics and S3; 0 picks free ones. Default: 7400; 0 on
    /// 127.0.0.1.
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
    /// The address for other nodes, instead of --host and --base-port.
    #[arg(long, value_name = "HOST:PORT")]
    link: Option<Address>,
    /// The address for clients, instead of --host and --base-port.
    #[arg(long, value_name = "HOST:PORT")]
    api: Option<Address>,
    /// The address for metrics, instead of --host and --base-port.
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<Address>,
    /// The data folder. Default: data in the node's folder, or /var/lib/holdfast/NAME if that is in /etc.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The node.toml of another node of the region, whose settings are copied: backups, rules, the pipeline.
    #[arg(long, value_name = "FILE")]
    like: Option<PathBuf>,
    /// The file for the new root key, best on another disk than the data. Default: root.key in the folder.
    #[arg(long, value_name = "FILE")]
    root_key: Option<PathBuf>,
    /// The address at which to reach the node that issued the token, instead of the one in the token.
    #[arg(long, value_name = "HOST:PORT")]
    via: Option<Address>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl JoinArgs {
    pub async fn run(&self) -> Result<()> {
        let token = self.read_token()?;
        let folder = &self.folder;
        let hash = hex::encode(audit::sha256_stream(token.to_string().as_bytes())?);
        let stored_hash = std::fs::read_to_string(folder.join(TOKEN_HASH_FILE)).ok();
        // The configuration is written last.
        let is_complete = folder.join(CONFIG_FILE).exists();
        if is_complete && stored_hash.as_ref() == Some(&hash) {
            return self.report();
        }
        let is_taken = is_complete || (stored_hash.is_none() && folder.join("node.key").exists());
        ensure!(!is_taken, "{}: this is the folder of another node: name a new one", folder.display());
        let inherited = self.like.as_deref().map(InheritedSettings::read).transpose()?;
        let (endpoints, s3_port) = self.endpoints(&token)?;
        let is_first = FIRST_FILES.iter().all(|name| !folder.join(name).exists());
        std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        write_text(&folder.join(TOKEN_HASH_FILE), &hash)?;
        // Only the same key may repeat a request, so the keys are stored first.
        let request = JoinRequest {
            token: token.to_string(),
            link_request: signing_request(&self.load_or_create_secret("node.key", || Ok(generate_key()?))?)?,
            api_request: signing_request(&self.load_or_create_secret("api.key", || Ok(generate_key()?))?)?,
            link: endpoints.link.to_string(),
            api: endpoints.api.to_string(),
            metrics: endpoints.metrics.to_string(),
            names: self.host.iter().chain([&endpoints.link.host]).map(ToString::to_string).collect(),
            feature_version: Some(JoinRequest::FEATURE_VERSION),
        };
        let response = redeem_token(&token, self.via.as_ref().unwrap_or(&token.address), &request).await;
        // After any other failure, or an earlier attempt, the cluster may have admitted these keys.
        if is_first && response.as_ref().is_err_and(|error| error_kind(error) == Some(Kind::Forbidden)) {
            for name in FIRST_FILES {
                std::fs::remove_file(folder.join(name)).with_context(|| folder.join(name).display().to_string())?;
            }
        }
        let response = response?;
        let written = self.write_files(response, endpoints, s3_port, inherited);
        written.context("the token is redeemed: repeat this command within its hour")?;
        self.report()
    }

    fn read_token(&self) -> Result<JoinCredentials> {
        let mut text = String::new();
        match (&self.token_file, self.token.as_deref()) {
            (Some(path), _) => text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?,
            (None, Some("-") | None) => {
                std::io::stdin().take(TOKEN_BYTES_MAX).read_to_string(&mut text).context("standard input")?;
            }
            (None, Some(given)) => text.push_str(given),
        }
        Ok(text.parse()?)
    }

    /// Returns the node's addresses, and the port of its S3 endpoint.
    fn endpoints(&self, token: &JoinCredentials) -> Result<(Endpoints, u16)> {
        let loopback = is_loopback(&token.address.host).then_some(Host::Ip(Ipv4Addr::LOCALHOST.into()));
        let host = self.host.clone().or(loopback);
        let base = self.base_port.unwrap_or(if host.as_ref().is_some_and(is_loopback) { 0 } else { BASE_PORT });
        let ports = plan::allocate_ports(base, usize::from(PORTS_PER_NODE + 1))?;
        let address = |given: &Option<Address>, index: usize| -> Result<Address> {
            let derived = host.clone().map(|host| Address { host, port: ports[index] });
            let address = given.clone().or(derived).context("name the address of this machine with --host")?;
            if address.port == 0 || matches!(address.host, Host::Ip(ip) if ip.is_unspecified()) {
                bail!("nobody can connect to {address}: give the address at which others reach this node");
            }
            Ok(address)
        };
        let link = address(&self.link, 0)?;
        let api = address(&self.api, 1)?;
        let metrics = address(&self.metrics, 2)?;
        let s3_port = match base {
            0 => ports[usize::from(PORTS_PER_NODE)],
            _ => link.port.max(api.port).max(metrics.port).checked_add(1).context("no port is left for S3")?,
        };
        Ok((Endpoints { link, api, metrics }, s3_port))
    }

    /// Returns the secret in a file of the folder, after storing a new one if there is none.
    fn load_or_create_secret(&self, name: &str, generate: impl FnOnce() -> Result<String>) -> Result<String> {
        let path = self.folder.join(name);
        if !path.exists() {
            write_secret_file(&path, generate()?).with_context(|| path.display().to_string())?;
        }
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    fn write_files(
        &self,
        response: JoinResponse,
        endpoints: Endpoints,
        s3_port: u16,
        inherited: Option<InheritedSettings>,
    ) -> Result<()> {
        let folder = &self.folder;
        let cluster = Cluster::parse(&response.cluster)?;
        write_text(&folder.join("cluster.toml"), &response.cluster)?;
        write_text(&folder.join("ca.pem"), &response.authorities.concat())?;
        write_text(&folder.join("node.pem"), &response.link_certificate)?;
        write_text(&folder.join("api.pem"), &response.api_certificate)?;
        // The founder of a region generates the region's key.
        let new_audit_key = || SigningKey::generate(&SystemEntropy).to_base64().to_string();
        self.load_or_create_secret("audit.key", || Ok(response.audit_key.clone().unwrap_or_else(new_audit_key)))?;
        let root_key = self.root_key.as_ref().map(std::path::absolute).transpose()?.unwrap_or(files::ROOT_KEY.into());
        self.load_or_create_secret(&root_key.to_string_lossy(), || {
            Ok(Secret::generate(&SystemEntropy).to_base64().to_string())
        })?;
        let data = match &self.data {
            Some(data) => std::path::absolute(data)?,
            None if std::path::absolute(folder)?.starts_with("/etc") => {
                Path::new(DEFAULT_DATA_PARENT).join(&response.name)
            }
            None => "data".into(),
        };
        let topology = model::codec::decode(&hex::decode(&response.topology)?);
        let topology = topology.context("the topology cannot be read: use `holdfast` of the cluster's version")?;
        data_folder::format_joined(&folder.join(&data), topology, &cluster)?;
        let listen = [None; PORTS_PER_NODE as usize];
        let member = NodeSpec { name: response.name, zone: None, endpoints, names: Vec::new(), listen, s3_port, data };
        let has_pack = inherited.as_ref().is_none_or(InheritedSettings::has_rule_pack);
        let s3 = inherited.as_ref().map(InheritedSettings::s3_limits).unwrap_or_default();
        let token = format!("{SECRETS_FOLDER}/{}", files::METRICS_TOKEN);
        let metrics = folder.join(&token).exists().then(|| format!("\n[metrics]\ntoken = \"{token}\"\n"));
        let sections = inherited.map_or_else(
            || Ok(metrics.unwrap_or_default() + &response.archive),
            |inherited| inherited.copy_to(folder),
        )?;
        let path = folder.join(CONFIG_FILE);
        let text = files::node_config_text("join", &member, ("", &root_key), has_pack, &s3, &sections);
        write_secret_file(&path, text).with_context(|| path.display().to_string())
    }

    /// Prints the node's name and addresses, and anything that would prevent its start.
    fn report(&self) -> Result<()> {
        let path = self.folder.join(CONFIG_FILE);
        let (config, cluster) = Config::load(&path)?;
        let (region, node) = cluster.node_by_name(&config.node).context("the configuration was checked")?;
        let name = &node.name;
        let config_path = path.display();
        if self.json {
            let joined = serde_json::json!({
                "config": path, "node": name, "region": region.name, "link": node.link, "api": node.api,
                "metrics": node.metrics, "s3": config.s3.as_ref().map(|s3| s3.listen),
            });
            println!("{joined:#}");
        } else {
            println!("Node {name} has joined region {} of cluster '{}'.", region.name, cluster.name);
            println!("Its addresses: link {}, api {}, metrics {}.", node.link, node.api, node.metrics);
            println!(
                "Keep a copy of its root key in a safe place. Start it with:\n  holdfast start --config {config_path}"
            );
        }
        if self.root_key.is_none() {
            eprintln!("holdfast: the root key is in the node's folder; keep it on another disk than the data");
        }
        if region.nodes.len() == 1 {
            eprintln!(
                "holdfast: {0} is a new region, and inherits the destination of backups. If its data must not go there, \
                 first push [regions.{0}.backup] to the stored settings, or without those edit [backup] in {config_path}",
                region.name
            );
        }
        if self.like.is_none() {
            eprintln!(
                "holdfast: stored settings come by themselves, and their secrets belong into {SECRETS_FOLDER}/ beside {config_path}; \
                 without stored settings, copy [backup] and [detection] from another node. `holdfast status` says what the node lacks"
            );
        }
        let prepared = PreparedStart::read(config, cluster, StartFlags::default());
        if let Err(error) = prepared.and_then(|mut prepared| prepared.dry_run()) {
            eprintln!("holdfast: before the start, fix this: {error:#}");
        }
        Ok(())
    }
}

fn is_loopback(host: &Host) -> bool {
    match host {
        Host::Ip(ip) => ip.is_loopback(),
        Host::Name(name) => name == "localhost",
    }
}

/// Sends the request to the node whose key is in the token.
async fn redeem_token(token: &JoinCredentials, address: &Address, request: &JoinRequest) -> Result<JoinResponse> {
    let http = reqwest::Client::builder().tls_backend_preconfigured(token.client_config()?);
    let http = http.redirect(reqwest::redirect::Policy::none()).build()?;
    let cluster = holdfast_client::Cluster::over(http, &format!("https://{address}"))?.within(TIMEOUT);
    let mut attempts = 1;
    loop {
        match cluster.send(Request::new(Method::POST, "/v1/join").json(request)).await {
            Ok(response) => return Ok(response.json()?),
            Err(Error::OutcomeUnknown(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
            // Earlier releases do not know that field.
            Err(error @ Error::Refused(_)) if error.to_string().contains("feature_version") => {
                return Err(error)
                    .context("the node that issued the token has an older release: get a token from an upgraded node");
            }
            Err(error @ Error::Refused(_)) => return Err(error).context("the cluster refuses this node"),
            Err(error) => {
                return Err(error).context("the node that issued the token must respond; --via names its address");
            }
        }
    }
}
