//! A node's configuration: one TOML file. Unknown keys are refused. Secrets are given as paths of files.
//!
//! `docs/generate.py` copies the comments of the keys into the manual.

use backup::TierConfig;
use backup::schedule::destination::BackupConfig;
use detection::sigma::RuleError;
use encryption::RootKeySource;
use iam::accounts::login_methods::SessionsConfig;
use model::address::Address;
use model::cluster::{Cluster, Node};
use pipeline::exposure::{is_local, is_local_url};
use pipeline::tls::ClientTls;
use serde::Deserialize;
use siem::config::{ArchiveConfig, DetectionConfig};
use siem::rules::snapshot::RuleSnapshot;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// The upper bound of `stop.notice_ms`. A service manager would not wait longer either.
const NOTICE_MS_MAX: u64 = 10 * 60 * 1_000;
/// The upper bound of `s3.link_minutes`: a week, as in S3.
const LINK_MINUTES_MAX: u32 = 7 * 24 * 60;
/// The range of `storage.cache_bytes`. Below it, the filters and indexes of the files would displace all rows.
const CACHE_BYTES_RANGE: RangeInclusive<usize> = 16 << 20..=1 << 40;
const STALL_SECONDS_MAX: u32 = 3_600;

/// The configuration file. Paths are relative to its folder.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The absolute path of the file.
    #[serde(skip)]
    pub(crate) path: PathBuf,
    /// Whether the node was started only to read data that has diverged from the cluster's.
    #[serde(skip)]
    pub(crate) is_rescue: bool,
    /// This node's name in `cluster.toml`.
    pub node: String,
    /// The path of `cluster.toml`.
    pub cluster: PathBuf,
    /// The folder for all data of this node.
    pub data: PathBuf,
    // A top-level key, because scripts append a `[detection]` section to the file that `holdfast init` wrote.
    /// Whether to detect with the built-in rules. The default is `false`; `holdfast init` writes `true`.
    #[serde(default)]
    pub rule_pack: bool,
    /// The folders and files that stored settings may read, besides `secrets` and `/var/log`.
    #[serde(default)]
    pub readable: Vec<PathBuf>,
    /// The addresses that this node listens on, if they differ from those in the cluster's description.
    #[serde(default)]
    pub listen: ListenConfig,
    pub tls: TlsConfig,
    pub keys: KeysConfig,
    /// Raft timing inside a region.
    #[serde(default)]
    pub raft: RaftTiming,
    #[serde(default)]
    pub detection: DetectionConfig,
    /// The archive of past events.
    #[serde(default)]
    pub archive: ArchiveConfig,
    /// Backups of the region. Without this section there are none.
    pub backup: Option<BackupConfig>,
    /// The object store to which old recordings move. Without this section they stay on the disks.
    pub object_storage: Option<TierConfig>,
    #[serde(default)]
    pub telemetry: TelemetryConfig,
    #[serde(default)]
    pub metrics: MetricsConfig,
    /// Sessions and logins.
    #[serde(default)]
    pub sessions: SessionsConfig,
    /// Access to the API from web pages and through proxies.
    #[serde(default)]
    pub api: ApiConfig,
    /// The S3 endpoint. Without this section the node has none, and still keeps its copies of recordings.
    pub s3: Option<S3Config>,
    /// The port for clients of PostgreSQL. Without this section it is closed.
    pub postgres: Option<PostgresConfig>,
    #[serde(default)]
    pub recordings: RecordingsConfig,
    #[serde(default)]
    pub storage: StorageConfig,
    #[serde(default)]
    pub stop: StopConfig,
}

/// The addresses that a node listens on. The default is its address in the cluster's description. If the description
/// has a host name instead of an IP address, the default is the described port on all addresses of this machine.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [listen]")]
pub struct ListenConfig {
    /// The address for other nodes (QUIC over UDP).
    pub link: Option<SocketAddr>,
    /// The address for clients (HTTPS).
    pub api: Option<SocketAddr>,
    /// The address for metrics and health checks (HTTP and HTTPS).
    pub metrics: Option<SocketAddr>,
}

/// The addresses that a node listens on, with defaults applied.
#[derive(Clone, Copy, Debug)]
pub struct ListenAddresses {
    /// The address for other nodes (UDP).
    pub link: SocketAddr,
    /// The address for clients (TCP).
    pub api: SocketAddr,
    /// The address for metrics and health checks (TCP).
    pub metrics: SocketAddr,
    /// The address for clients of S3 (TCP), if there is one.
    pub s3: Option<SocketAddr>,
    /// The address for clients of PostgreSQL (TCP), if there is one.
    pub postgres: Option<SocketAddr>,
}

/// Paths of certificates and keys (PEM).
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [tls]")]
pub struct TlsConfig {
    /// The certificate of the cluster's CA, or several while the CA is replaced.
    pub authority: PathBuf,
    /// This node's certificate for connections between nodes.
    pub certificate: PathBuf,
    /// The key of `certificate`.
    pub key: PathBuf,
    /// The certificate for clients, from any CA that they trust.
    pub api_certificate: PathBuf,
    /// The key of `api_certificate`.
    pub api_key: PathBuf,
}

/// Keys other than those of TLS.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [keys]")]
pub struct KeysConfig {
    /// The file with the key that signs this region's audit checkpoints; the same on all its nodes.
    pub audit: PathBuf,
    /// The root key that encrypts this node's data: a file, or a command that prints the key, such as
    /// `["ask-the-vault", "eu-1"]`. Without it the data is not encrypted.
    pub root: Option<RootKeyLocation>,
}

/// Raft timing inside a region. The control group, which spans regions, uses four times these values.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(from = "PartialRaftTiming")]
pub struct RaftTiming {
    /// The time between two heartbeats of a leader: at least 10, and less than 0.6 of `election_min_ms`.
    pub heartbeat_ms: u64,
    /// The shortest time that a follower waits before it starts an election.
    pub election_min_ms: u64,
    /// The longest such time. The wait begins after the leader's lease, which is as long.
    pub election_max_ms: u64,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self { heartbeat_ms: 200, election_min_ms: 350, election_max_ms: 450 }
    }
}

/// The keys of `[raft]` that a file has.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [raft]")]
struct PartialRaftTiming {
    heartbeat_ms: Option<u64>,
    election_min_ms: Option<u64>,
    election_max_ms: Option<u64>,
}

impl From<PartialRaftTiming> for RaftTiming {
    fn from(partial: PartialRaftTiming) -> Self {
        let defaults = match partial.election_min_ms {
            // A file that sets only this value chose it to fit the other two defaults of the first release.
            Some(election_min_ms) => Self { heartbeat_ms: 150, election_min_ms, election_max_ms: 550 },
            None => Self::default(),
        };
        Self {
            heartbeat_ms: partial.heartbeat_ms.unwrap_or(defaults.heartbeat_ms),
            election_max_ms: partial.election_max_ms.unwrap_or(defaults.election_max_ms),
            ..defaults
        }
    }
}

/// Logs and traces.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [telemetry]")]
pub struct TelemetryConfig {
    /// The log level `error`, `warn`, `info` or `debug`, or a filter such as `info,consensus=debug`. Messages of the
    /// Raft library are left out unless the filter names `openraft`.
    pub log: String,
    /// The URL of an OTLP collector (gRPC), such as `http://127.0.0.1:4317`. Without it, no traces are sent.
    pub otlp: Option<String>,
    /// The file with the collector's `Authorization` header, such as `Bearer …`. A remote collector needs `https`.
    pub otlp_authorization: Option<PathBuf>,
    /// The files `ca`, `certificate` and `key` for an `https` collector. The default is the system's CAs.
    pub otlp_tls: ClientTls,
    /// The share of requests that are traced if the client does not decide, from 0 to 1.
    pub trace_ratio: f64,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        let otlp_tls = ClientTls::default();
        Self { log: "info".into(), otlp: None, otlp_authorization: None, otlp_tls, trace_ratio: 1.0 }
    }
}

impl TelemetryConfig {
    pub(crate) fn has_tls(&self) -> bool {
        self.otlp.as_deref().is_some_and(|url| url.to_ascii_lowercase().starts_with("https://"))
    }

    fn is_remote(&self) -> bool {
        self.otlp.as_deref().is_some_and(|url| !is_local_url(url) && !url.starts_with("unix:"))
    }

    /// Returns whether traces go to another machine without TLS or without credentials.
    pub(crate) fn is_exposed(&self) -> bool {
        let has_credentials = self.otlp_authorization.is_some() || self.otlp_tls.certificate.is_some();
        self.is_remote() && !(self.has_tls() && has_credentials)
    }

    fn validate(&self) -> Result<(), String> {
        if let Some(error) = self.otlp_tls.validate() {
            return Err(format!("telemetry.otlp_tls: {}", error.advice));
        }
        if self.otlp_authorization.is_some() && self.is_remote() && !self.has_tls() {
            return Err("telemetry.otlp_authorization must not be sent in the clear: write https://… in otlp".into());
        }
        Ok(())
    }
}

/// Access to `/metrics`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [metrics]")]
pub struct MetricsConfig {
    /// The file with a token of at least 16 bytes, which scrapers send over HTTPS as `Authorization: Bearer …`. Without
    /// it, everybody who reaches the port can read the metrics.
    pub token: Option<PathBuf>,
}

impl MetricsConfig {
    /// Returns whether other machines can read the metrics at this address without authentication.
    pub(crate) fn is_exposed(&self, address: SocketAddr) -> bool {
        self.token.is_none() && !is_local(address)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ApiConfig {
    /// The origins of web pages that may call the API, such as `https://app.example.com`. Without any, browsers block
    /// all pages.
    pub origins: Vec<String>,
    /// The proxies that may report a client's address; none by default.
    pub proxies: api::TrustedProxies,
    /// The dialect of SQL for requests that name none: `postgresql` or `legacy`. The default is `legacy` in a cluster
    /// that came directly from the third or an earlier release, and `postgresql` in any other.
    pub sql_dialect: Option<model::sql::Dialect>,
}

/// The port for clients of PostgreSQL. It has the certificate and the proxies of the API.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [postgres]")]
pub struct PostgresConfig {
    /// The address, such as `0.0.0.0:5432`.
    pub listen: SocketAddr,
}

/// The S3 endpoint. It has the certificate and the proxies of the API.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [s3]")]
pub struct S3Config {
    /// The address for clients of S3 (HTTPS), such as `0.0.0.0:7403`.
    pub listen: SocketAddr,
    /// The URL that clients are told. The default is the API's host with the port of `listen`.
    pub url: Option<String>,
    /// The longest time for which a presigned link works, whatever it declares; at most a week. The default is 720, and
    /// 15 in a cluster that came directly from the third or an earlier release.
    pub link_minutes: Option<u32>,
    /// The time after which a transfer that makes no progress is ended; at most an hour.
    #[serde(default = "S3Config::default_stall_seconds")]
    pub stall_seconds: u32,
    /// The time that transfers get to finish when the node stops.
    #[serde(default = "S3Config::default_drain_seconds")]
    pub drain_seconds: u32,
    /// All further names under which clients reach the endpoint, and `BUCKET.NAME` a bucket.
    pub domains: Option<Vec<String>>,
}

impl S3Config {
    /// Returns the default settings for an address.
    pub const fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            url: None,
            link_minutes: None,
            stall_seconds: Self::default_stall_seconds(),
            drain_seconds: Self::default_drain_seconds(),
            domains: None,
        }
    }

    const fn default_drain_seconds() -> u32 {
        60
    }

    const fn default_stall_seconds() -> u32 {
        30
    }

    fn validate(&self) -> Result<(), String> {
        // Clients sign the path, so the endpoint cannot be below one.
        let is_origin = |url: &str| {
            let host = url.strip_prefix("https://").unwrap_or_default();
            !host.is_empty() && !host.contains(['/', '?', '#', '@', ' '])
        };
        if let Some(url) = self.url.as_deref().filter(|url| !is_origin(url)) {
            return Err(format!("s3.url = '{url}': write https://HOST or https://HOST:PORT"));
        }
        let is_name = |name: &str| {
            name.split('.').all(|label| {
                !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            })
        };
        if let Some(name) = self.domains.iter().flatten().find(|name| !is_name(name)) {
            return Err(format!("s3.domains: write '{name}' as a name alone, such as s3.example.com"));
        }
        if let Some(minutes) = self.link_minutes.filter(|minutes| !(1..=LINK_MINUTES_MAX).contains(minutes)) {
            return Err(format!("s3.link_minutes = {minutes}: between 1 and {LINK_MINUTES_MAX}"));
        }
        if !(1..=STALL_SECONDS_MAX).contains(&self.stall_seconds) {
            return Err(format!("s3.stall_seconds = {}: between 1 and {STALL_SECONDS_MAX}", self.stall_seconds));
        }
        Ok(())
    }
}

/// This node's copies of recordings.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [recordings]")]
pub struct RecordingsConfig {
    /// The room that recordings leave free. The default is a tenth of their disk, at least 2 GiB and at most half.
    pub reserve_mib: Option<u32>,
    /// The Unix socket of a ClamAV daemon, which every upload has to pass.
    pub scanner: Option<PathBuf>,
}

/// The memory of the storage engine.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [storage]")]
pub struct StorageConfig {
    /// The size of the cache of decrypted and unpacked blocks: at least 16 MiB, and 64 MiB by default.
    pub cache_bytes: usize,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self { cache_bytes: storage::rocks::RocksOptions::default().cache_bytes }
    }
}

/// The behaviour when the node stops.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [stop]")]
pub struct StopConfig {
    /// The time for which a stopping node still accepts requests while `/readyz` says `503`; at most 10 minutes. Make
    /// it a little longer than the load balancer's check interval.
    pub notice_ms: u64,
}

impl Default for StopConfig {
    fn default() -> Self {
        Self { notice_ms: 2_000 }
    }
}

/// The reason why a configuration is refused. Each message names the file and says what to do.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file that the configuration names cannot be read.
    #[error("{path}: {error}", path = .path.display())]
    Unreadable {
        path: PathBuf,
        /// The error of the operating system.
        error: std::io::Error,
    },
    /// The content of a file is invalid.
    #[error("{path}: {reason}", path = .path.display())]
    Invalid {
        path: PathBuf,
        /// The line and the reason.
        reason: String,
    },
}

impl Config {
    /// Returns the file that permanently marks the data as a trial restore.
    pub(crate) fn trial_marker(&self) -> PathBuf {
        self.data.join("trial")
    }

    pub(crate) fn is_trial(&self) -> bool {
        self.trial_marker().exists()
    }

    /// Returns the addresses to listen on. `member` is the node's entry in the cluster's description.
    pub fn listen_addresses(&self, member: &Node) -> ListenAddresses {
        use std::net::{IpAddr, Ipv6Addr, UdpSocket};
        let any_v4 = IpAddr::from(Ipv4Addr::UNSPECIFIED);
        let any_v6 = IpAddr::from(Ipv6Addr::UNSPECIFIED);
        let can_bind = |ip: Ipv6Addr| UdpSocket::bind((ip, 0)).is_ok();
        // `holdfast init` writes `[::]` without knowing whether the machine has IPv6.
        let with_v4_fallback = |socket: SocketAddr| {
            let lacks_v6 = socket.ip() == any_v6 && !can_bind(Ipv6Addr::LOCALHOST);
            if lacks_v6 { SocketAddr::new(any_v4, socket.port()) } else { socket }
        };
        // A name may be of either family. `[::]` takes both, unless `bindv6only` is set, which refuses this address.
        let any_address = || if can_bind(Ipv4Addr::LOCALHOST.to_ipv6_mapped()) { any_v6 } else { any_v4 };
        let or_described = |configured: Option<SocketAddr>, described: &Address| {
            with_v4_fallback(
                configured
                    .or_else(|| described.socket_address())
                    .unwrap_or_else(|| SocketAddr::new(any_address(), described.port)),
            )
        };
        ListenAddresses {
            link: or_described(self.listen.link, &member.link),
            api: or_described(self.listen.api, &member.api),
            metrics: or_described(self.listen.metrics, &member.metrics),
            s3: self.s3.as_ref().map(|s3| with_v4_fallback(s3.listen)),
            postgres: self.postgres.map(|postgres| with_v4_fallback(postgres.listen)),
        }
    }

    /// Returns whether this node must not write backups, read sources or notify anybody.
    pub(crate) fn is_inert(&self) -> bool {
        self.is_rescue || self.is_trial()
    }

    /// Removes sources, sinks and backups, through which a trial restore could act as the cluster whose keys it has.
    pub(crate) fn make_inert(&mut self) {
        let DetectionConfig { rules, addresses, .. } = std::mem::take(&mut self.detection);
        self.detection = DetectionConfig { rules, addresses, ..DetectionConfig::default() };
        self.backup = None;
    }

    /// Loads the detection rules that this file names. Also returns the errors of those left out.
    pub(crate) fn load_rules(&self) -> Result<(RuleSnapshot, Vec<RuleError>), RuleError> {
        RuleSnapshot::load(self.rule_pack, &self.detection, Vec::new())
    }

    /// Reads and checks the configuration file and the cluster's description that it names.
    pub fn load(path: &Path) -> Result<(Self, Cluster), ConfigError> {
        let text = read_file(path)?;
        let mut config: Self = toml::from_str(&text).map_err(|error| invalid_file(path, &error))?;
        config.path = std::path::absolute(path).map_err(|error| invalid_file(path, &error))?;
        config.resolve_paths(path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")));
        config.validate().map_err(|reason| invalid_file(path, &reason))?;
        let cluster_text = read_file(&config.cluster)?;
        let cluster = Cluster::parse(&cluster_text).map_err(|error| invalid_file(&config.cluster, &error))?;
        if cluster.node_by_name(&config.node).is_none() {
            let names: Vec<&str> = cluster.nodes().map(|(_, node)| node.name.as_str()).collect();
            let reason = format!("node '{}' is not in the cluster; it has {}", config.node, names.join(", "));
            return Err(invalid_file(path, &reason));
        }
        Ok((config, cluster))
    }

    fn resolve_paths(&mut self, folder: &Path) {
        let paths = [
            &mut self.cluster,
            &mut self.data,
            &mut self.tls.authority,
            &mut self.tls.certificate,
            &mut self.tls.key,
            &mut self.tls.api_certificate,
            &mut self.tls.api_key,
            &mut self.keys.audit,
        ];
        if let Some(root) = &mut self.keys.root {
            root.resolve(folder);
        }
        if let Some(backup) = &mut self.backup {
            backup.resolve_paths(folder);
        }
        if let Some(storage) = &mut self.object_storage {
            storage.bucket.resolve_paths(folder);
        }
        self.telemetry.otlp_tls.resolve_paths(folder);
        for path in self.metrics.token.iter_mut().chain(&mut self.telemetry.otlp_authorization) {
            *path = folder.join(&*path);
        }
        self.sessions.oidc.values_mut().for_each(|provider| provider.resolve_paths(folder));
        let detection = &mut self.detection;
        let DetectionConfig { rules, addresses, file, pipeline, .. } = detection;
        let leaked = self.sessions.leaked_passwords.as_mut();
        let optional = [rules.as_mut(), addresses.as_mut(), file.as_mut(), pipeline.as_mut(), leaked];
        let secret = detection.webhook.as_mut().map(|webhook| &mut webhook.secret);
        for path in paths.into_iter().chain(optional.into_iter().flatten()).chain(secret) {
            *path = folder.join(&*path);
        }
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        let RaftTiming { heartbeat_ms, election_min_ms, election_max_ms } = self.raft;
        if heartbeat_ms < 10 || heartbeat_ms * 5 >= election_min_ms * 3 {
            return Err(format!(
                "raft.heartbeat_ms = {heartbeat_ms}: at least 10, and less than 0.6 of election_min_ms = {election_min_ms}"
            ));
        }
        if election_max_ms <= election_min_ms {
            return Err(format!(
                "raft.election_max_ms = {election_max_ms}: must be more than election_min_ms = {election_min_ms}"
            ));
        }
        if !(0.0..=1.0).contains(&self.telemetry.trace_ratio) {
            return Err(format!("telemetry.trace_ratio = {}: between 0 and 1", self.telemetry.trace_ratio));
        }
        self.telemetry.validate()?;
        self.s3.as_ref().map_or(Ok(()), S3Config::validate)?;
        if !(1..=24 * 60).contains(&self.sessions.lifetime_minutes) {
            return Err(format!("sessions.lifetime_minutes = {}: between 1 and 1440", self.sessions.lifetime_minutes));
        }
        if self.stop.notice_ms > NOTICE_MS_MAX {
            return Err(format!("stop.notice_ms = {}: at most {NOTICE_MS_MAX}", self.stop.notice_ms));
        }
        if !CACHE_BYTES_RANGE.contains(&self.storage.cache_bytes) {
            let cache_bytes = self.storage.cache_bytes;
            let min = CACHE_BYTES_RANGE.start();
            let max = CACHE_BYTES_RANGE.end();
            return Err(format!("storage.cache_bytes = {cache_bytes}: between {min} and {max}"));
        }
        let detection = &self.detection;
        let has_inline_pipeline = detection.syslog_udp.is_some()
            || detection.syslog_tcp.is_some()
            || detection.file.is_some()
            || detection.webhook.is_some();
        if detection.pipeline.is_some() && has_inline_pipeline {
            return Err("detection.pipeline: describe syslog_udp, syslog_tcp, file and webhook in that file".into());
        }
        api::AllowedOrigins::parse(&self.api.origins).map_err(|reason| format!("api.origins: {reason}"))?;
        if self.archive.retention_days.contains(&0) {
            return Err("archive.retention_days: at least 1".into());
        }
        for hold in &self.archive.holds {
            hold.span()?;
        }
        if let Some(webhook) = &self.detection.webhook
            && !webhook.is_private()
        {
            return Err(format!("detection.webhook.url = '{}': https only, or http to 127.0.0.1", webhook.url));
        }
        Ok(())
    }
}

/// Reads a text file. Errors name the file.
pub fn read_file(path: &Path) -> Result<String, ConfigError> {
    std::fs::read_to_string(path).map_err(|error| ConfigError::Unreadable { path: path.to_owned(), error })
}

pub fn invalid_file(path: &Path, reason: &impl ToString) -> ConfigError {
    ConfigError::Invalid { path: path.to_owned(), reason: reason.to_string() }
}

/// The source of the root key, as configured.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "the path of a file, or a command that prints the key, as a list")]
pub enum RootKeyLocation {
    File(PathBuf),
    /// A program with its arguments.
    Command(Vec<String>),
}

impl RootKeyLocation {
    /// Makes a relative path absolute, based on the folder of the configuration.
    pub(crate) fn resolve(&mut self, folder: &Path) {
        if let Self::File(path) = self {
            *path = folder.join(&*path);
        }
    }

    pub fn source(&self) -> RootKeySource {
        match self {
            Self::File(path) => RootKeySource::File(path.clone()),
            Self::Command(command) => RootKeySource::Command(command.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use siem::config::DetectionWebhook;

    #[test]
    fn s3_config_error_mentions_the_invalid_setting() {
        let check =
            |extra: &str| toml::from_str::<S3Config>(&format!("listen = '[::]:7403'\n{extra}")).unwrap().validate();
        assert_eq!(check("url = 'https://s3.example.com'"), Ok(()));
        for setting in ["url = 'http://a'", "url = 'https://a/s3'", "link_minutes = 0", "stall_seconds = 3601"] {
            assert!(check(setting).unwrap_err().starts_with(&format!("s3.{setting}: ")), "{setting}");
        }
    }

    #[test]
    fn webhook_url_without_tls_must_be_loopback() {
        let is_private =
            |url: &str| DetectionWebhook { url: url.into(), secret: PathBuf::new(), recipient: None }.is_private();
        assert!(["https://example.org/a", "http://127.0.0.1", "http://127.0.0.1:80/a"].into_iter().all(is_private));
        let others = ["http://example.org", "http://127.0.0.1.example.org", "http://127.0.0.1:80@example.org/", "a"];
        assert!(!others.into_iter().any(is_private));
    }
}
