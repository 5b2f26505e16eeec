//! The terms of an analysis: classes, disruptions, impacts and recovery targets.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The urgency of an asset: 0 real time, 1 mission critical, 2 business critical, 3 supporting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct ContinuityClass(u8);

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
pub struct RecoveryTarget {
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
pub struct MinimumService {
    /// Share of the normal load, 1 to 100.
    pub percent: u8,
    /// The service that must still work, in words.
    pub service: String,
}

/// A property whose loss has an impact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecurityProperty {
    Confidentiality,
    Integrity,
    Authenticity,
    Availability,
}

impl Impacts {
    /// Returns the properties whose loss is high or critical. Each needs a measure.
    pub fn high_impact_properties(self) -> impl Iterator<Item = SecurityProperty> {
        let impacts = [
            (SecurityProperty::Confidentiality, self.confidentiality),
            (SecurityProperty::Integrity, self.integrity),
            (SecurityProperty::Authenticity, self.authenticity),
            (SecurityProperty::Availability, self.availability),
        ];
        impacts.into_iter().filter(|(_, impact)| *impact >= Impact::High).map(|(property, _)| property)
    }
}

impl fmt::Display for SecurityProperty {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Confidentiality => "confidentiality",
            Self::Integrity => "integrity",
            Self::Authenticity => "authenticity",
            Self::Availability => "availability",
        })
    }
}

impl ContinuityClass {
    /// The number of classes.
    pub const COUNT: usize = 4;
    /// Every class, the most urgent first.
    pub const ALL: [Self; Self::COUNT] = [Self(0), Self(1), Self(2), Self(3)];

    /// Returns the class with a number from 0 to 3.
    pub fn new(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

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

impl TryFrom<u8> for ContinuityClass {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        Self::new(number).ok_or("a class is 0, 1, 2 or 3")
    }
}

impl From<ContinuityClass> for u8 {
    fn from(class: ContinuityClass) -> Self {
        class.0
    }
}

impl fmt::Display for ContinuityClass {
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
                let levels = [Impact::None, Impact::Low, Impact::Medium, Impact::High, Impact::Critical];
                let index = usize::try_from(number).ok().filter(|index| *index < levels.len());
                index
                    .map(|index| levels[index])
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
