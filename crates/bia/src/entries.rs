//! The entries of an analysis beside its assets: scope, zones, flows, threats and derived measures.

use super::terms::SecurityProperty;
use model::cluster::{Node, PROTECTED_ZONE};
use model::network::{Network, ParseNetworkError};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The service that nodes call on each other.
pub(super) const LINK_SERVICE: &str = "link";

/// A name with its byte range in the file.
pub type SpannedName = toml::Spanned<String>;

/// The part of the business that is analysed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BiaScope {
    pub description: String,
    /// The things that are left out, in words.
    #[serde(default)]
    pub excluded: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryStatus {
    #[default]
    Existing,
    Planned,
}

/// The parts of a cluster that an asset consists of. `*` stands for any name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AssetCoverage {
    pub nodes: Vec<SpannedName>,
    /// Each as `TENANT/TABLE`.
    pub tables: Vec<SpannedName>,
    /// Each by its service: `link`, `api`, `metrics`, `s3` or `sources.NAME`.
    pub listeners: Vec<SpannedName>,
}

/// A security zone. The zone `protected` always exists, and has the cluster's nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Zone {
    pub name: SpannedName,
    #[serde(default)]
    pub description: String,
    #[serde(default)]
    pub networks: Vec<Cidr>,
}

/// A network that is written as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cidr(pub Network);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FlowKind {
    Data,
    Control,
}

/// Connections that one zone opens to a service in another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Flow {
    pub name: SpannedName,
    #[serde(default)]
    pub description: String,
    pub kind: FlowKind,
    #[serde(default)]
    pub status: EntryStatus,
    pub from: SpannedName,
    pub to: SpannedName,
    /// A listener of the nodes (see [`AssetCoverage::listeners`]), or any other name, such as `ssh`.
    pub service: String,
    /// The port. For `link`, `api` and `metrics` the default is that of the cluster's description.
    pub port: Option<Port>,
    /// The assets that it carries or controls.
    #[serde(default)]
    pub assets: Vec<SpannedName>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
    Udp,
}

/// A protocol and a port, written `tcp/443`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Port {
    pub protocol: Protocol,
    pub number: u16,
}

/// The kind of harm that a threat does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ThreatType {
    Disclosure,
    Tampering,
    Impersonation,
    Outage,
    Destruction,
}

/// The origin of a threat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ThreatSource {
    Outsider,
    Insider,
    Supplier,
    HumanError,
    Technical,
    Environment,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Threat {
    pub name: SpannedName,
    pub description: String,
    #[serde(rename = "type")]
    pub kind: ThreatType,
    pub source: ThreatSource,
    pub assets: Vec<SpannedName>,
}

/// The measures that follow from the loss of one property of some assets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DerivedMeasure {
    pub impact: SecurityProperty,
    pub assets: Vec<SpannedName>,
    /// Ids of the catalogue, such as `tom-2.5`.
    pub controls: Vec<SpannedName>,
    #[serde(default)]
    pub reason: String,
}

impl Flow {
    /// Returns whether the nodes accept these connections.
    pub(super) fn is_inbound(&self) -> bool {
        self.to.get_ref() == PROTECTED_ZONE
    }

    /// Returns whether the nodes open these connections.
    pub(super) fn is_outbound(&self) -> bool {
        self.from.get_ref() == PROTECTED_ZONE
    }

    /// Returns whether the flow's port follows from the cluster's description.
    pub(super) fn has_default_port(&self) -> bool {
        self.is_inbound() && [LINK_SERVICE, "api", "metrics", "s3"].contains(&self.service.as_str())
    }

    /// Returns the flow's port on a node: the explicit one, or else the default from the cluster's description.
    pub(super) fn port_at(&self, node: &Node) -> Option<Port> {
        self.port.or(match self.service.as_str() {
            LINK_SERVICE => Some(Port { protocol: Protocol::Udp, number: node.link.port }),
            "api" => Some(Port { protocol: Protocol::Tcp, number: node.api.port }),
            "metrics" => Some(Port { protocol: Protocol::Tcp, number: node.metrics.port }),
            // The S3 port is only in the node's own configuration. This is its default on a machine with one node.
            "s3" => node.metrics.port.checked_add(1).map(|number| Port { protocol: Protocol::Tcp, number }),
            _ => None,
        })
    }
}

impl TryFrom<String> for Cidr {
    type Error = ParseNetworkError;

    fn try_from(text: String) -> Result<Self, ParseNetworkError> {
        text.trim().parse().map(Self)
    }
}

impl From<Cidr> for String {
    fn from(cidr: Cidr) -> Self {
        cidr.0.to_string()
    }
}

impl TryFrom<String> for Port {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        const EXPECTED_FORMAT: &str = "a port is tcp or udp and a number from 1 to 65535, such as tcp/443";
        let text = text.trim().to_ascii_lowercase();
        let (protocol, number) = match text.split_once('/').ok_or(EXPECTED_FORMAT)? {
            ("tcp", number) | (number, "tcp") => (Protocol::Tcp, number),
            ("udp", number) | (number, "udp") => (Protocol::Udp, number),
            _ => return Err(EXPECTED_FORMAT),
        };
        let number = number.parse::<u16>().ok().filter(|number| *number > 0).ok_or(EXPECTED_FORMAT)?;
        Ok(Self { protocol, number })
    }
}

impl From<Port> for String {
    fn from(port: Port) -> Self {
        port.to_string()
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.protocol, self.number)
    }
}
