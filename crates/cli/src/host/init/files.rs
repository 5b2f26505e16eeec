//! Writes the files of a planned cluster: shared files, and a folder for each node.

use super::machines::NodeSpec;
use super::options::InitArgs;
use super::plan::ClusterPlan;
use super::safe::{ROOT_KEYS_FOLDER, SafeSetup, ZONE_FOLDER};
use anyhow::{Context, bail};
use detection::packs;
use keyring::{Secret, SigningKey};
use model::address::Host;
use model::cluster::{Cluster, Node};
use model::time::Clock;
use node::bootstrap::BootstrapFile;
use replica::world::{SystemClock, SystemEntropy};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use transport::{CertificateAuthority, NodeIdentity};

const ALERTS: &str = include_str!("../../../../../deploy/alerts.yml");
/// The file with the token that Prometheus sends to the nodes.
pub(super) const METRICS_TOKEN: &str = "metrics.token";
pub(super) const ROOT_KEY: &str = "root.key";

/// The inputs that the files of all nodes share.
struct ClusterWriter<'a> {
    init: &'a InitArgs,
    safe: Option<&'a SafeSetup>,
    cluster: &'a Cluster,
    authority: CertificateAuthority,
    /// The token for `/metrics`. A strict cluster needs one, unless all its nodes listen on this machine only.
    metrics_token: Option<Secret>,
    now_ms: u64,
}

/// Writes all files to the cluster's folder.
pub(super) fn write(
    init: &InitArgs,
    plan: &ClusterPlan,
    bootstrap: &BootstrapFile,
    authority: CertificateAuthority,
    safe: Option<&SafeSetup>,
) -> anyhow::Result<()> {
    let folder = &init.folder;
    let cluster = &plan.cluster;
    let now_ms = SystemClock::new().wall_ms();
    let metrics_token = (init.strict && init.machines.is_some()).then(|| Secret::generate(&SystemEntropy));
    let writer = ClusterWriter { init, safe, cluster, authority, metrics_token, now_ms };
    // Checked before anything is written, because the folder of rules may not be suitable for copying.
    let rules = writer.rules_section()?;
    if let Some(existing) = plan
        .members
        .iter()
        .filter_map(|member| writer.root_key_paths(member))
        .find(|(write_path, _)| write_path.exists())
    {
        bail!("{} exists, and may open another cluster: name another folder with --root-keys", existing.0.display());
    }
    std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    write_text(&folder.join("cluster.toml"), &cluster.to_toml())?;
    write_text(&folder.join("ca.pem"), writer.authority.certificate_pem())?;
    write_secret(&folder.join("ca.key"), &writer.authority.key_pem())?;
    write_text(&folder.join("prometheus.yml"), &prometheus_config(cluster, writer.metrics_token.is_some()))?;
    writer.write_metrics_token(folder)?;
    write_text(&folder.join("alerts.yml"), ALERTS)?;
    let secrets = toml::to_string(bootstrap)?;
    write_secret(&folder.join("bootstrap.toml"), &secrets)?;
    // The members are in the order of the description's nodes.
    let mut members = plan.members.iter();
    let mut signers = String::new();
    for region in &cluster.regions {
        let audit_key = SigningKey::generate(&SystemEntropy);
        let _ =
            writeln!(signers, "\"{}/{}\" = \"{}\"", cluster.name, region.name, audit_key.verifying_key().to_base64());
        for (node, member) in region.nodes.iter().zip(&mut members) {
            writer.write_node(node, member, &audit_key, &rules)?;
        }
    }
    if let Some(safe) = safe {
        bootstrap
            .settings
            .iter()
            .try_for_each(|(name, text)| write_secret(&folder.join("settings").join(name), text))?;
        write_text(&folder.join("settings").join(crate::host::settings::base_version::FILE), "1\n")?;
        write_secret(&folder.join(ZONE_FOLDER).join("backup.key"), &format!("{}\n", safe.private_key))?;
        write_text(&folder.join(ZONE_FOLDER).join("node.toml"), &safe.zone_config(&signers))?;
    }
    if let (Some(_), Some(first)) = (&init.machines, plan.members.first()) {
        // One node sets the cluster up. Its folder is copied to its machine, so the secrets must be in it.
        write_secret(&folder.join("nodes").join(&first.name).join("bootstrap.toml"), &secrets)?;
    }
    Ok(())
}

impl ClusterWriter<'_> {
    /// Returns the path to which a safe node's root key is written, and the one at which the node reads it.
    fn root_key_paths(&self, member: &NodeSpec) -> Option<(PathBuf, PathBuf)> {
        let name = format!("{}.key", member.name);
        let node_path = self.safe?.root_keys.join(&name);
        Some((
            if self.init.machines.is_some() {
                self.init.folder.join(ROOT_KEYS_FOLDER).join(name)
            } else {
                node_path.clone()
            },
            node_path,
        ))
    }

    /// Returns the `[detection]` section of node.toml; an empty text without `--rules`.
    fn rules_section(&self) -> anyhow::Result<String> {
        let Some(rules) = &self.init.rules else {
            return Ok(String::new());
        };
        let absolute = rules.canonicalize().with_context(|| rules.display().to_string())?;
        if self.init.machines.is_none() {
            return Ok(format!("\n[detection]\nrules = {:?}\n", absolute.display().to_string()));
        }
        if !absolute.is_dir() {
            bail!("{}: give the folder that holds it, which is copied to each node", rules.display());
        }
        for source in packs::source_paths(&absolute) {
            if source.canonicalize().is_ok_and(|source| !source.starts_with(&absolute)) {
                bail!("{}: {} is outside, and is not copied to the nodes", rules.display(), source.display());
            }
        }
        Ok("\n[detection]\nrules = \"rules\"\n".to_owned())
    }

    /// Writes the token for `/metrics` to a folder, if the cluster has one.
    fn write_metrics_token(&self, folder: &Path) -> anyhow::Result<()> {
        let Some(token) = &self.metrics_token else { return Ok(()) };
        write_secret(&folder.join(METRICS_TOKEN), &token.to_base64())
    }

    fn write_node(&self, node: &Node, member: &NodeSpec, audit_key: &SigningKey, rules: &str) -> anyhow::Result<()> {
        let folder = self.init.folder.join("nodes").join(&node.name);
        std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        let identity = NodeIdentity::from_cluster(self.cluster, node.id).context("the node is not in the cluster")?;
        let link = self.authority.issue_node(&identity, self.now_ms, &SystemEntropy)?;
        let mut names: Vec<&str> = Vec::new();
        let mut addresses: Vec<IpAddr> = Vec::new();
        for host in &member.names {
            match host {
                Host::Ip(ip) => addresses.push(*ip),
                Host::Name(name) => names.push(name),
            }
        }
        let api = self.authority.issue_api_server(&names, &addresses, self.now_ms, &SystemEntropy)?;
        write_text(&folder.join("node.pem"), &link.certificate_pem)?;
        write_secret(&folder.join("node.key"), &link.key_pem)?;
        write_text(&folder.join("api.pem"), &api.certificate_pem)?;
        write_secret(&folder.join("api.key"), &api.key_pem)?;
        write_secret(&folder.join("audit.key"), &audit_key.to_base64())?;
        // Each node has its own root key, so that a stolen key opens no other disk.
        let (write_path, node_path) =
            self.root_key_paths(member).unwrap_or_else(|| (folder.join(ROOT_KEY), ROOT_KEY.into()));
        write_secret(&write_path, &Secret::generate(&SystemEntropy).to_base64())?;
        // Nodes on this machine use the shared files. A folder that is copied to another machine needs its own copies.
        let shared = if self.init.machines.is_some() {
            write_text(&folder.join("cluster.toml"), &self.cluster.to_toml())?;
            write_text(&folder.join("ca.pem"), self.authority.certificate_pem())?;
            if let Some(rules) = &self.init.rules {
                copy_folder(rules, &folder.join("rules"))?;
            }
            ""
        } else {
            "../../"
        };
        let has_pack = self.init.rules.is_none() && !self.init.no_rules;
        self.write_metrics_token(&folder)?;
        let metrics = match self.metrics_token {
            Some(_) => format!("\n[metrics]\n# Scrapers send it over HTTPS.\ntoken = \"{METRICS_TOKEN}\"\n"),
            None => String::new(),
        };
        let archive = self.safe.map_or("", |_| "\n[archive]\nretention_days = [1096, 1096, 1096, 1096]\n");
        write_text(
            &folder.join("node.toml"),
            &node_config_text(
                "init",
                member,
                (shared, &node_path),
                has_pack && self.safe.is_none(),
                "",
                &(metrics + archive + rules),
            ),
        )
    }
}

/// Returns the text of node.toml. `shared` is the relative path to cluster.toml and ca.pem; `s3` has further keys of
/// that section, and `extra_sections` the last sections.
pub(super) fn node_config_text(
    command: &str,
    member: &NodeSpec,
    (shared, root_key): (&str, &Path),
    has_pack: bool,
    s3: &str,
    extra_sections: &str,
) -> String {
    let pack = if has_pack { "# Detect by the rules that come with the program.\nrule_pack = true\n" } else { "" };
    let own_hosts = [&member.endpoints.api.host, &member.endpoints.link.host];
    let other_hosts = member.names.iter().filter(|host| matches!(host, Host::Name(_)) && !own_hosts.contains(host));
    let domains: Vec<String> = other_hosts.map(ToString::to_string).collect();
    let s3 = if domains.is_empty() { s3.to_owned() } else { format!("{s3}domains = {domains:?}\n") };
    let mut listen = String::new();
    for (name, address) in ["link", "api", "metrics"].iter().zip(member.listen) {
        if let Some(address) = address {
            let _ = writeln!(listen, "{name} = \"{address}\"");
        }
    }
    if !listen.is_empty() {
        listen = format!("[listen]\n{listen}\n");
    }
    format!(
        "# Made by `holdfast {command}`. Check it with `holdfast check-config`.\n\
         node = \"{}\"\ncluster = \"{shared}cluster.toml\"\ndata = {:?}\n{pack}\n{listen}\
         [s3]\nlisten = \"{}\"\n{s3}\n\
         [tls]\nauthority = \"{shared}ca.pem\"\ncertificate = \"node.pem\"\nkey = \"node.key\"\n\
         api_certificate = \"api.pem\"\napi_key = \"api.key\"\n\n\
         [keys]\naudit = \"audit.key\"\n# Encrypts this node's data. Without it nobody can read the data.\nroot = {root_key:?}\n{extra_sections}",
        member.name,
        member.data.display().to_string(),
        member.s3_address()
    )
}

/// Returns a Prometheus configuration that scrapes every node.
fn prometheus_config(cluster: &Cluster, has_token: bool) -> String {
    let mut text = "# Scrapes every node of this cluster. Made by `holdfast init`.\n\
                    global:\n  scrape_interval: 15s\n  evaluation_interval: 15s\nrule_files:\n  - alerts.yml\n\
                    scrape_configs:\n  - job_name: holdfast\n"
        .to_owned();
    if has_token {
        text.push_str("    scheme: https\n    tls_config: {ca_file: ca.pem}\n");
        let _ = writeln!(text, "    authorization: {{credentials_file: {METRICS_TOKEN}}}");
    }
    text.push_str("    static_configs:\n");
    for region in &cluster.regions {
        let targets: Vec<String> = region.nodes.iter().map(|node| format!("\"{}\"", node.metrics)).collect();
        let _ =
            write!(text, "      - targets: [{}]\n        labels: {{region: {}}}\n", targets.join(", "), region.name);
    }
    text
}

/// Copies a folder with all its content.
pub(super) fn copy_folder(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to).with_context(|| to.display().to_string())?;
    for entry in std::fs::read_dir(from).with_context(|| from.display().to_string())? {
        let source: PathBuf = entry?.path();
        let target = to.join(source.file_name().context("a folder entry has no file name")?);
        if source.is_dir() {
            copy_folder(&source, &target)?;
        } else {
            std::fs::copy(&source, &target).with_context(|| source.display().to_string())?;
        }
    }
    Ok(())
}

pub(super) fn write_text(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| path.display().to_string())
}

/// Writes a new file that only its owner may read.
fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    use std::io::Write as _;
    path.parent().map_or(Ok(()), std::fs::create_dir_all).with_context(|| path.display().to_string())?;
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| path.display().to_string())
}
