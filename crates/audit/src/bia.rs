//! The business impact analysis: the assets, the cost of their loss, and the time in which they must be back.
//!
//! `holdfast check-config`, the demonstration and the chaos drills read it from `cluster/bia.toml`, and compare the
//! measured recovery with [`Bia::target`]. A [`Bia`] can only be created by [`Bia::parse`], so it always satisfies all
//! rules. The terms are those of ISO 22301 and ISO/TS 22317.

mod rules;

pub use rules::{BiaError, Rule};

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The number of assets in an analysis.
pub const ASSETS_MAX: usize = 1_000;
/// The size of an analysis, in bytes.
pub const TEXT_SIZE_BYTES_MAX: usize = 1024 * 1024;

/// The urgency of an asset: 0 real time, 1 mission critical, 2 business critical, 3 supporting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct Class(u8);

/// A kind of disruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Disruption {
    /// One process is killed; its disk stays.
    ProcessKill,
    /// A node and its disk are lost.
    NodeAndDisk,
    /// A node is slow, paused, or reachable in one direction only.
    Gray,
    /// A region runs, but the others cannot reach it.
    RegionIsolated,
    /// A region and all its disks are lost.
    RegionDestroyed,
    /// Wrong data was written and replicated.
    LogicalCorruption,
}

/// The severity of a loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Impact {
    /// 0: nobody is affected.
    None,
    /// 1: an inconvenience.
    Low,
    /// 2: a process is disturbed; money or trust is lost.
    Medium,
    /// 3: contracts or laws are broken, or persons are harmed.
    High,
    /// 4: lives or the existence of the business are in danger.
    Critical,
}

/// The severity of each kind of loss for an asset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Impacts {
    /// The data is read without permission.
    pub confidentiality: Impact,
    /// The data is changed unnoticed.
    pub integrity: Impact,
    /// The data does not come from its stated source.
    pub authenticity: Impact,
    /// The asset cannot be used.
    pub availability: Impact,
}

/// The recovery objectives for a disruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Target {
    /// Recovery time objective, in milliseconds.
    pub rto_ms: u64,
    /// Recovery point objective, in milliseconds of acknowledged writes. With 0 none may be lost.
    pub rpo_ms: u64,
    /// Recovery point objective for writes acknowledged with durability `remote:1` or more. Never above `rpo_ms`.
    pub rpo_remote_ms: u64,
}

/// The minimum business continuity objective (MBCO): the least service during a disruption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Minimum {
    /// Share of the normal load, 1 to 100.
    pub percent: u8,
    /// The service that must still work, in words.
    pub service: String,
}

/// An asset that the business needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Asset {
    /// The unique name, in lower case.
    pub name: String,
    /// The description.
    pub description: String,
    /// The role that is responsible for the asset.
    pub owner: String,
    /// The urgency.
    pub class: Class,
    /// The cost of a loss.
    pub impacts: Impacts,
    /// Maximum tolerable period of disruption, in milliseconds.
    pub mtpd_ms: u64,
    /// The least service during a disruption.
    pub mbco: Minimum,
    /// The assets that this one needs, each at least as urgent.
    pub depends_on: Vec<String>,
    /// The asset's own targets, which are stricter than those of its class.
    targets: BTreeMap<Disruption, Target>,
}

/// A complete analysis that satisfies all rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Bia {
    class_names: [String; Class::COUNT],
    targets: BTreeMap<(Class, Disruption), Target>,
    assets: Vec<Asset>,
}

impl Class {
    /// The number of classes.
    pub const COUNT: usize = 4;
    /// Every class, the most urgent first.
    pub const ALL: [Self; Self::COUNT] = [Self(0), Self(1), Self(2), Self(3)];

    /// Returns the class with a number from 0 to 3.
    pub fn new(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    /// Returns the number.
    pub fn number(self) -> u8 {
        self.0
    }
}

impl Disruption {
    /// Every disruption, in the order of the tables.
    pub const ALL: [Self; 6] = [
        Self::ProcessKill,
        Self::NodeAndDisk,
        Self::Gray,
        Self::RegionIsolated,
        Self::RegionDestroyed,
        Self::LogicalCorruption,
    ];

    /// Returns the name in `bia.toml` and in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ProcessKill => "process_kill",
            Self::NodeAndDisk => "node_and_disk",
            Self::Gray => "gray",
            Self::RegionIsolated => "region_isolated",
            Self::RegionDestroyed => "region_destroyed",
            Self::LogicalCorruption => "logical_corruption",
        }
    }
}

impl Bia {
    /// Parses `bia.toml` and checks its rules. The error has the line and the reason.
    pub fn parse(text: &str) -> Result<Self, BiaError> {
        rules::parse(text)
    }

    /// Returns the target of a class for a disruption.
    pub fn target(&self, class: Class, disruption: Disruption) -> Target {
        self.targets[&(class, disruption)]
    }

    /// Returns the target of an asset for a disruption: its own, or else that of its class.
    pub fn asset_target(&self, asset: &Asset, disruption: Disruption) -> Target {
        asset.targets.get(&disruption).copied().unwrap_or_else(|| self.target(asset.class, disruption))
    }

    /// Returns the name of a class.
    pub fn class_name(&self, class: Class) -> &str {
        &self.class_names[usize::from(class.0)]
    }

    /// Returns all assets, in the order of the file.
    pub fn assets(&self) -> &[Asset] {
        &self.assets
    }

    /// Finds an asset by its name.
    pub fn asset(&self, name: &str) -> Option<&Asset> {
        self.assets.iter().find(|asset| asset.name == name)
    }
}

impl TryFrom<u8> for Class {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        Self::new(number).ok_or("a class is 0, 1, 2 or 3")
    }
}

impl From<Class> for u8 {
    fn from(class: Class) -> Self {
        class.0
    }
}

impl fmt::Display for Class {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl fmt::Display for Disruption {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Impact {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct NumberOrName;

        impl serde::de::Visitor<'_> for NumberOrName {
            type Value = Impact;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("an impact: 0 to 4, or none, low, medium, high, critical")
            }

            fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<Impact, E> {
                let all = [Impact::None, Impact::Low, Impact::Medium, Impact::High, Impact::Critical];
                let index = usize::try_from(number).ok().filter(|index| *index < all.len());
                index
                    .map(|index| all[index])
                    .ok_or_else(|| E::invalid_value(serde::de::Unexpected::Signed(number), &self))
            }

            fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<Impact, E> {
                match name {
                    "none" => Ok(Impact::None),
                    "low" => Ok(Impact::Low),
                    "medium" => Ok(Impact::Medium),
                    "high" => Ok(Impact::High),
                    "critical" => Ok(Impact::Critical),
                    other => Err(E::invalid_value(serde::de::Unexpected::Str(other), &self)),
                }
            }
        }

        deserializer.deserialize_any(NumberOrName)
    }
}

#[cfg(test)]
mod tests;
