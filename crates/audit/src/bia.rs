//! The business impact analysis: the assets, the cost of their loss, and the time in which they must be back.
//!
//! `holdfast check-config`, the demonstration and the chaos drills read it from `cluster/bia.toml`, and compare the
//! measured recovery with [`Bia::target`]. A [`Bia`] can only be created by [`Bia::parse`], so it always satisfies all
//! rules. The terms are those of ISO 22301 and ISO/TS 22317.

use model::duration;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use toml::Spanned;

use serde::{Deserialize, Serialize};

/// Maximum number of assets in an analysis.
pub const ASSETS_MAX: usize = 1_000;
/// Maximum size of an analysis, in bytes.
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
    pub description: String,
    /// The role that is responsible for the asset.
    pub owner: String,
    pub class: Class,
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
        parse(text)
    }

    pub fn target(&self, class: Class, disruption: Disruption) -> Target {
        self.targets[&(class, disruption)]
    }

    /// Returns the target of an asset for a disruption: its own, or else that of its class.
    pub fn asset_target(&self, asset: &Asset, disruption: Disruption) -> Target {
        asset.targets.get(&disruption).copied().unwrap_or_else(|| self.target(asset.class, disruption))
    }

    pub fn class_name(&self, class: Class) -> &str {
        &self.class_names[usize::from(class.0)]
    }

    /// Returns all assets, in the order of the file.
    pub fn assets(&self) -> &[Asset] {
        &self.assets
    }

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

/// The error for an invalid analysis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BiaError {
    /// The line, from 1.
    pub line: usize,
    pub rule: Rule,
}

/// The rules of an analysis.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rule {
    /// The file is not too large.
    #[error("more than {TEXT_SIZE_BYTES_MAX} bytes")]
    Size,
    /// The file is TOML in which no member is missing, unknown or of another type.
    #[error("{0}")]
    Syntax(Box<str>),
    /// Durations have a known form.
    #[error("{0}")]
    Duration(#[from] duration::NotADuration),
    /// Each of the classes 0 to 3 is described once.
    #[error("the classes 0, 1, 2 and 3 must each be described once")]
    Classes,
    /// A class has a target for each disruption.
    #[error("class {0} has no target for {1}")]
    TargetMissing(Class, Disruption),
    /// A less urgent class promises no more than a more urgent one.
    #[error("class {0} promises more for {1} than the class before it")]
    ClassOrder(Class, Disruption),
    /// Writes with remote durability have no larger RPO than others.
    #[error("rpo_remote for {0} is larger than rpo")]
    Remote(Disruption),
    /// There are not too many assets.
    #[error("more than {ASSETS_MAX} assets")]
    AssetCount,
    /// The name of an asset consists of lower-case letters, digits, '-' and '_'.
    #[error("an asset's name is 1 to 64 lower-case letters, digits, '-' or '_'")]
    AssetName,
    /// The names of assets are unique.
    #[error("asset '{0}' is described twice")]
    AssetTwice(Box<str>),
    /// An asset recovers within its maximum tolerable period of disruption.
    #[error("asset '{0}': its RTO for {1} is longer than its MTPD")]
    Mtpd(Box<str>, Disruption),
    /// The minimum service is 1 to 100 percent.
    #[error("asset '{0}': mbco.percent is 1 to 100")]
    Minimum(Box<str>),
    /// An asset's own target is at least as strict as that of its class.
    #[error("asset '{0}': its own target for {1} is weaker than that of its class")]
    WeakerTarget(Box<str>, Disruption),
    /// An asset whose loss is critical is of class 0 or 1.
    #[error("asset '{0}': availability is critical, so its class is 0 or 1")]
    CriticalClass(Box<str>),
    /// The assets that an asset depends on are described.
    #[error("asset '{0}' depends on '{1}', which is not described")]
    DependencyUnknown(Box<str>, Box<str>),
    /// The assets that an asset depends on are at least as urgent.
    #[error("asset '{0}' depends on '{1}', which is of a less urgent class")]
    DependencyClass(Box<str>, Box<str>),
}

/// The file as it is parsed, before the rules are checked. `Spanned` keeps the offsets for error messages.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawBia {
    #[serde(rename = "class")]
    classes: Spanned<Vec<RawClass>>,
    #[serde(rename = "asset", default)]
    assets: Vec<RawAsset>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawClass {
    number: Spanned<Class>,
    name: String,
    targets: BTreeMap<Disruption, Spanned<RawTarget>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawTarget {
    rto: String,
    rpo: String,
    rpo_remote: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawAsset {
    name: Spanned<String>,
    description: String,
    owner: String,
    class: Spanned<Class>,
    impacts: Impacts,
    mtpd: Spanned<String>,
    mbco: Spanned<Minimum>,
    #[serde(default)]
    depends_on: Vec<Spanned<String>>,
    #[serde(default)]
    targets: BTreeMap<Disruption, Spanned<RawTarget>>,
}

/// A broken rule with the byte offset at which it is broken.
type Violation = (usize, Rule);

fn parse(text: &str) -> Result<Bia, BiaError> {
    if text.len() > TEXT_SIZE_BYTES_MAX {
        return Err(BiaError { line: 1, rule: Rule::Size });
    }
    let at = |(offset, rule): Violation| {
        let before = &text.as_bytes()[..offset.min(text.len())];
        BiaError { line: 1 + before.iter().filter(|byte| **byte == b'\n').count(), rule }
    };
    let raw: RawBia = toml::from_str(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        at((offset, Rule::Syntax(error.message().into())))
    })?;
    check(raw).map_err(at)
}

fn check(raw: RawBia) -> Result<Bia, Violation> {
    let offset = raw.classes.span().start;
    let (class_names, targets) = classes(offset, raw.classes.into_inner())?;
    let mut bia = Bia { class_names, targets, assets: Vec::new() };
    if let Some(excess) = raw.assets.get(ASSETS_MAX) {
        return Err((excess.name.span().start, Rule::AssetCount));
    }
    let mut dependencies = Vec::new();
    let mut names = BTreeSet::new();
    for raw in raw.assets {
        let offset = raw.name.span().start;
        if !names.insert(raw.name.get_ref().clone()) {
            return Err((offset, Rule::AssetTwice(raw.name.into_inner().into())));
        }
        dependencies.push(raw.depends_on.clone());
        let asset = asset(&bia, raw)?;
        bia.assets.push(asset);
    }
    for (asset, dependencies) in bia.assets.iter().zip(dependencies) {
        for name in dependencies {
            let pair = || (asset.name.as_str().into(), name.get_ref().as_str().into());
            let Some(needed) = bia.asset(name.get_ref()) else {
                let (asset, needed) = pair();
                return Err((name.span().start, Rule::DependencyUnknown(asset, needed)));
            };
            if needed.class > asset.class {
                let (asset, needed) = pair();
                return Err((name.span().start, Rule::DependencyClass(asset, needed)));
            }
        }
    }
    Ok(bia)
}

type Classes = ([String; Class::COUNT], BTreeMap<(Class, Disruption), Target>);

fn classes(offset: usize, raw: Vec<RawClass>) -> Result<Classes, Violation> {
    let mut names: [String; Class::COUNT] = Default::default();
    let mut targets = BTreeMap::new();
    let mut spans = BTreeMap::new();
    for class in raw {
        let (at, number) = (class.number.span().start, class.number.into_inner());
        if spans.insert(number, at).is_some() {
            return Err((at, Rule::Classes));
        }
        names[usize::from(number.number())] = class.name;
        for (disruption, raw) in class.targets {
            targets.insert((number, disruption), target(disruption, raw)?);
        }
    }
    if spans.len() != Class::COUNT {
        return Err((offset, Rule::Classes));
    }
    for disruption in Disruption::ALL {
        let mut before: Option<Target> = None;
        for class in Class::ALL {
            let at = spans[&class];
            let target = targets.get(&(class, disruption)).ok_or((at, Rule::TargetMissing(class, disruption)))?;
            if before.is_some_and(|before| !is_as_strict(&before, target)) {
                return Err((at, Rule::ClassOrder(class, disruption)));
            }
            before = Some(*target);
        }
    }
    Ok((names, targets))
}

fn target(disruption: Disruption, raw: Spanned<RawTarget>) -> Result<Target, Violation> {
    let at = raw.span().start;
    let raw = raw.into_inner();
    let duration = |text: &str| duration::parse(text).map_err(|error| (at, Rule::Duration(error)));
    let rpo_ms = duration(&raw.rpo)?;
    let rpo_remote_ms = raw.rpo_remote.as_deref().map_or(Ok(rpo_ms), duration)?;
    if rpo_remote_ms > rpo_ms {
        return Err((at, Rule::Remote(disruption)));
    }
    Ok(Target { rto_ms: duration(&raw.rto)?, rpo_ms, rpo_remote_ms })
}

fn asset(bia: &Bia, raw: RawAsset) -> Result<Asset, Violation> {
    let name = raw.name.get_ref().clone();
    let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if !(1..=64).contains(&name.len()) || !name.bytes().all(is_letter) {
        return Err((raw.name.span().start, Rule::AssetName));
    }
    let boxed = || Box::<str>::from(name.as_str());
    let (class_at, class) = (raw.class.span().start, raw.class.into_inner());
    if raw.impacts.availability == Impact::Critical && class.number() > 1 {
        return Err((class_at, Rule::CriticalClass(boxed())));
    }
    let (mbco_at, mbco) = (raw.mbco.span().start, raw.mbco.into_inner());
    if !(1..=100).contains(&mbco.percent) {
        return Err((mbco_at, Rule::Minimum(boxed())));
    }
    let mut targets = BTreeMap::new();
    for (disruption, raw) in raw.targets {
        let at = raw.span().start;
        let own = target(disruption, raw)?;
        if !is_as_strict(&own, &bia.target(class, disruption)) {
            return Err((at, Rule::WeakerTarget(boxed(), disruption)));
        }
        targets.insert(disruption, own);
    }
    let mtpd_at = raw.mtpd.span().start;
    let mtpd_ms = duration::parse(raw.mtpd.get_ref()).map_err(|error| (mtpd_at, Rule::Duration(error)))?;
    let depends_on = raw.depends_on.into_iter().map(Spanned::into_inner).collect();
    let (description, owner, impacts) = (raw.description, raw.owner, raw.impacts);
    let asset = Asset { name: name.clone(), description, owner, class, impacts, mtpd_ms, mbco, depends_on, targets };
    for disruption in Disruption::ALL {
        if bia.asset_target(&asset, disruption).rto_ms > mtpd_ms {
            return Err((mtpd_at, Rule::Mtpd(boxed(), disruption)));
        }
    }
    Ok(asset)
}

fn is_as_strict(target: &Target, other: &Target) -> bool {
    target.rto_ms <= other.rto_ms && target.rpo_ms <= other.rpo_ms && target.rpo_remote_ms <= other.rpo_remote_ms
}

impl fmt::Display for BiaError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {}: {}", self.line, self.rule)
    }
}

impl std::error::Error for BiaError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.rule)
    }
}
