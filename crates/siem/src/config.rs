//! The sections `[detection]` and `[archive]` of a node's configuration.

use detection::rollout::RolloutLimits;
use model::Network;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The longest block in minutes: 30 days.
pub(crate) const BLOCK_MINUTES_MAX: u64 = 30 * 24 * 60;

/// Detection, its sources and its sinks.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [detection]")]
pub struct DetectionConfig {
    /// A folder of Sigma rules, or a `packs.toml`. With `rule_pack` it extends the pack, and a file replaces the pack's
    /// file of the same name. Without either, nothing is detected. The node reloads the rules when files change.
    pub rules: Option<PathBuf>,
    /// The rollout limits for changed rules, which first run in shadow mode and then raise alerts while watched.
    pub rollout: RolloutLimits,
    /// The alerts that block addresses.
    pub blocks: BlocksConfig,
    /// A list of networks (CSV or TOML: `network`, `country`) that locates the addresses of logins to the platform. The
    /// node reloads it when it changes.
    pub addresses: Option<PathBuf>,
    /// The file of sources, transforms and sinks, reloaded when it changes. It replaces `syslog_udp`, `syslog_tcp`,
    /// `file` and `webhook`.
    pub pipeline: Option<PathBuf>,
    /// The maximum size of the dead-letter queue, 256 MiB by default. Beyond it, the tenant with the most bytes
    /// loses its oldest letters.
    pub dead_letters_bytes_max: u64,
    /// The address that receives syslog over UDP.
    pub syslog_udp: Option<SocketAddr>,
    /// The address that receives syslog over TCP.
    pub syslog_tcp: Option<SocketAddr>,
    /// A log file to follow.
    pub file: Option<PathBuf>,
    /// A webhook that incidents are sent to.
    pub webhook: Option<DetectionWebhook>,
}

impl Default for DetectionConfig {
    fn default() -> Self {
        Self {
            rules: None,
            rollout: RolloutLimits::default(),
            blocks: BlocksConfig::default(),
            addresses: None,
            pipeline: None,
            dead_letters_bytes_max: pipeline::dead_letter::BYTES_MAX,
            syslog_udp: None,
            syslog_tcp: None,
            file: None,
            webhook: None,
        }
    }
}

/// The blocks that alerts set. All nodes need the same settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [detection.blocks]")]
pub struct BlocksConfig {
    /// The names or ids of the rules whose alerts block. Without any, no alert does.
    pub rules: Vec<String>,
    /// The duration of such a block; at most 30 days.
    #[serde(deserialize_with = "block_minutes")]
    pub minutes: u64,
    /// The networks that are never blocked, such as those of trunks and proxies.
    #[serde(deserialize_with = "networks")]
    pub spare: Vec<Network>,
}

impl Default for BlocksConfig {
    fn default() -> Self {
        Self { rules: Vec::new(), minutes: 60, spare: Vec::new() }
    }
}

fn block_minutes<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    match u64::deserialize(input)? {
        minutes @ 1..=BLOCK_MINUTES_MAX => Ok(minutes),
        minutes => Err(D::Error::custom(format!("minutes = {minutes}: between 1 and {BLOCK_MINUTES_MAX}"))),
    }
}

fn networks<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Network>, D::Error> {
    let parse = |text: &String| match text.trim().parse::<Network>() {
        // Addresses are compared as IPv4, so such a network would exempt nothing.
        Ok(network) if network.parts().0 != network.parts().0.to_canonical() => {
            Err(D::Error::custom(format!("'{text}' is IPv4 in the form of IPv6: leave out ::ffff:")))
        }
        Ok(network) => Ok(network),
        Err(error) => Err(D::Error::custom(format!("'{text}' {error}"))),
    };
    Vec::<String>::deserialize(input)?.iter().map(parse).collect()
}

/// A webhook. Each revision of an incident is sent after it is stored, at least once.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table: { url = \"https://…\", secret = \"FILE\" }")]
pub struct DetectionWebhook {
    /// The URL: `https://…`, or `http://` to `127.0.0.1`.
    pub url: String,
    /// A file with the secret that signs the body (HMAC-SHA256).
    pub secret: PathBuf,
    /// The entry of the register of recipients that gets the incidents.
    pub recipient: Option<String>,
}

impl DetectionWebhook {
    /// Returns whether requests are encrypted or stay on this machine.
    pub fn is_private(&self) -> bool {
        let url = reqwest::Url::parse(&self.url);
        url.is_ok_and(|url| url.scheme() == "https" || url.scheme() == "http" && url.host_str() == Some("127.0.0.1"))
    }
}

/// The region's archive of past events. If nodes differ, the setting that retains the most applies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [archive]")]
pub struct ArchiveConfig {
    /// Whether this node may write and search the archive. It keeps its share of the files in any case.
    pub enabled: bool,
    /// The retention in days, for tenants of the continuity classes 0 to 3.
    pub retention_days: [u32; 4],
    /// The size of the files on each node, 100 GiB by default. Beyond it the oldest are deleted, which is audited.
    pub max_bytes: u64,
    /// Whether events under legal hold may exceed `max_bytes`, while a fifth of the disk stays free.
    pub holds_may_exceed: bool,
    /// The legal holds: events that are kept regardless of their age.
    pub holds: Vec<LegalHold>,
}

impl Default for ArchiveConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            retention_days: [400, 400, 180, 90],
            max_bytes: 100 << 30,
            holds_may_exceed: true,
            holds: Vec::new(),
        }
    }
}

/// A legal hold on events of a tenant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table: [[archive.holds]]")]
pub struct LegalHold {
    /// The name of the tenant.
    pub tenant: String,
    /// The start of the held span, such as `2026-01-01T00:00:00Z`; without it, the hold has no start.
    pub from: Option<String>,
    /// The end of the held span; without it, the hold has no end.
    pub to: Option<String>,
    /// The reason, for people.
    pub reason: String,
}

impl LegalHold {
    /// Returns the held span of time, or an error if a time cannot be parsed.
    pub fn span(&self) -> Result<archive::Span, String> {
        let parse_ms = |text: &Option<String>, default_ms: u64| match text {
            None => Ok(default_ms),
            Some(text) => text
                .parse::<jiff::Timestamp>()
                .ok()
                .and_then(|time| u64::try_from(time.as_millisecond()).ok())
                .ok_or_else(|| format!("archive.holds of {}: '{text}' is not a valid time", self.tenant)),
        };
        let unbounded = archive::Span::ALL;
        Ok(archive::Span {
            from_ms: parse_ms(&self.from, unbounded.from_ms)?,
            to_ms: parse_ms(&self.to, unbounded.to_ms)?,
        })
    }
}
