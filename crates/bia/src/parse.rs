//! Reads an analysis, and checks the rules of its classes and assets.

use super::analysis::{Asset, Bia};
use super::entries::{AssetCoverage, BiaScope, DerivedMeasure, EntryStatus, Flow, SpannedName, Threat, Zone};
use super::error::{ASSETS_MAX, BiaError, BiaViolation, TEXT_SIZE_BYTES_MAX, Violations, to_line_errors};
use super::references;
use super::terms::{ContinuityClass, Disruption, Impact, Impacts, MinimumService, RecoveryTarget};
use model::duration;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use toml::Spanned;

/// The file as it is parsed, before the rules are checked. `Spanned` keeps the offsets for error messages.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawBia {
    #[serde(default)]
    scope: BiaScope,
    class: Spanned<Vec<RawClass>>,
    #[serde(default)]
    asset: Vec<RawAsset>,
    #[serde(default)]
    zone: Vec<Zone>,
    #[serde(default)]
    flow: Vec<Flow>,
    #[serde(default)]
    threat: Vec<Threat>,
    #[serde(default)]
    measure: Vec<DerivedMeasure>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawClass {
    number: Spanned<ContinuityClass>,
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
    name: SpannedName,
    description: String,
    owner: String,
    #[serde(default)]
    status: EntryStatus,
    #[serde(default)]
    covers: AssetCoverage,
    class: Spanned<ContinuityClass>,
    impacts: Impacts,
    mtpd: Spanned<String>,
    mbco: Spanned<MinimumService>,
    #[serde(default)]
    depends_on: Vec<SpannedName>,
    #[serde(default)]
    targets: BTreeMap<Disruption, Spanned<RawTarget>>,
}

type ClassTargets = BTreeMap<(ContinuityClass, Disruption), RecoveryTarget>;

impl Bia {
    /// Parses `bia.toml` and checks its rules. The error has the line and the reason of the first violation.
    pub fn parse(text: &str) -> Result<Self, BiaError> {
        let (bia, violations) = parse_with_violations(text);
        match to_line_errors(text, violations).into_iter().next() {
            Some(error) => Err(error),
            None => Ok(bia.expect("parsing without violations yields an analysis")),
        }
    }
}

/// Returns as much of an analysis as can be parsed, and all violations. An analysis with violations must not leave this
/// crate.
pub(super) fn parse_with_violations(text: &str) -> (Option<Bia>, Violations) {
    if text.len() > TEXT_SIZE_BYTES_MAX {
        return (None, vec![(0, BiaViolation::TooLarge)]);
    }
    let raw: RawBia = match toml::from_str(text) {
        Ok(raw) => raw,
        Err(error) => {
            return (
                None,
                vec![(error.span().map_or(0, |span| span.start), BiaViolation::Syntax(error.message().into()))],
            );
        }
    };
    if let Some(excess) = raw.asset.get(ASSETS_MAX) {
        return (None, vec![(excess.name.span().start, BiaViolation::TooManyAssets)]);
    }
    let mut violations = Violations::new();
    let (class_names, targets) = parse_classes(raw.class, &mut violations);
    let assets = parse_assets(&raw.asset, &targets, &mut violations);
    let bia = Bia {
        sha256: hex::encode(keyring::mac::sha256(text.as_bytes())),
        class_names,
        targets,
        scope: raw.scope,
        assets,
        zones: raw.zone,
        flows: raw.flow,
        threats: raw.threat,
        measures: raw.measure,
    };
    references::check_references(&bia, &mut violations);
    (Some(bia), violations)
}

fn parse_classes(
    raw: Spanned<Vec<RawClass>>,
    violations: &mut Violations,
) -> ([String; ContinuityClass::COUNT], ClassTargets) {
    let mut names: [String; ContinuityClass::COUNT] = Default::default();
    let mut targets = ClassTargets::new();
    let mut offsets = BTreeMap::new();
    for class in raw.get_ref() {
        let offset = class.number.span().start;
        let number = *class.number.get_ref();
        if offsets.insert(number, offset).is_some() {
            violations.push((offset, BiaViolation::InvalidClassSet));
            continue;
        }
        names[usize::from(number.number())].clone_from(&class.name);
        for disruption in Disruption::ALL {
            match class.targets.get(&disruption).map(|raw| parse_target(disruption, raw)) {
                Some(Ok(target)) => targets.extend([((number, disruption), target)]),
                Some(Err(violation)) => violations.push(violation),
                None => violations.push((offset, BiaViolation::MissingTarget(number, disruption))),
            }
        }
    }
    if offsets.len() != ContinuityClass::COUNT {
        violations.push((raw.span().start, BiaViolation::InvalidClassSet));
    }
    for (&(class, disruption), target) in &targets {
        let previous_class = class.number().checked_sub(1).and_then(ContinuityClass::new);
        if previous_class
            .and_then(|previous_class| targets.get(&(previous_class, disruption)))
            .is_some_and(|previous| !is_as_strict(previous, target))
        {
            violations.push((offsets[&class], BiaViolation::StricterThanPreviousClass(class, disruption)));
        }
    }
    (names, targets)
}

fn parse_target(disruption: Disruption, raw: &Spanned<RawTarget>) -> Result<RecoveryTarget, (usize, BiaViolation)> {
    let offset = raw.span().start;
    let raw = raw.get_ref();
    let parse_duration =
        |text: &str| duration::parse(text).map_err(|error| (offset, BiaViolation::InvalidDuration(error)));
    let rpo_ms = parse_duration(&raw.rpo)?;
    let rpo_remote_ms = raw.rpo_remote.as_deref().map_or(Ok(rpo_ms), parse_duration)?;
    if rpo_remote_ms > rpo_ms {
        return Err((offset, BiaViolation::RemoteRpoTooLarge(disruption)));
    }
    Ok(RecoveryTarget { rto_ms: parse_duration(&raw.rto)?, rpo_ms, rpo_remote_ms })
}

fn parse_assets(raw_assets: &[RawAsset], class_targets: &ClassTargets, violations: &mut Violations) -> Vec<Asset> {
    let mut assets = Vec::new();
    let mut names = BTreeSet::new();
    for raw in raw_assets {
        if !names.insert(raw.name.get_ref()) {
            violations.push((raw.name.span().start, BiaViolation::DuplicateAsset(raw.name.get_ref().as_str().into())));
        }
        assets.push(parse_asset(raw, class_targets, violations));
    }
    let classes: BTreeMap<&String, ContinuityClass> =
        raw_assets.iter().map(|raw| (raw.name.get_ref(), *raw.class.get_ref())).collect();
    for raw in raw_assets {
        for dependency in &raw.depends_on {
            let asset_name: Box<str> = raw.name.get_ref().as_str().into();
            let dependency_name: Box<str> = dependency.get_ref().as_str().into();
            let offset = dependency.span().start;
            match classes.get(dependency.get_ref()) {
                None => violations.push((offset, BiaViolation::UnknownDependency(asset_name, dependency_name))),
                Some(class) if class > raw.class.get_ref() => {
                    violations.push((offset, BiaViolation::LessUrgentDependency(asset_name, dependency_name)))
                }
                Some(_) => {}
            }
        }
    }
    assets
}

fn parse_asset(raw: &RawAsset, class_targets: &ClassTargets, violations: &mut Violations) -> Asset {
    let name = raw.name.get_ref();
    let offset = raw.name.span().start;
    let class = *raw.class.get_ref();
    let boxed_name = || Box::<str>::from(name.as_str());
    if !references::is_valid_name(name) {
        violations.push((offset, BiaViolation::InvalidAssetName));
    }
    if raw.impacts.availability == Impact::Critical && class.number() > 1 {
        violations.push((raw.class.span().start, BiaViolation::CriticalAssetInLowClass(boxed_name())));
    }
    if !(1..=100).contains(&raw.mbco.get_ref().percent) {
        violations.push((raw.mbco.span().start, BiaViolation::InvalidMbcoPercent(boxed_name())));
    }
    let mut targets = BTreeMap::<Disruption, RecoveryTarget>::new();
    for (&disruption, raw_target) in &raw.targets {
        match parse_target(disruption, raw_target) {
            Ok(asset_target)
                if class_targets
                    .get(&(class, disruption))
                    .is_some_and(|class_target| !is_as_strict(&asset_target, class_target)) =>
            {
                violations.push((raw_target.span().start, BiaViolation::WeakerTarget(boxed_name(), disruption)));
            }
            Ok(asset_target) => targets.extend([(disruption, asset_target)]),
            Err(violation) => violations.push(violation),
        }
    }
    let mtpd_offset = raw.mtpd.span().start;
    let mtpd_ms = duration::parse(raw.mtpd.get_ref()).unwrap_or_else(|error| {
        violations.push((mtpd_offset, BiaViolation::InvalidDuration(error)));
        u64::MAX
    });
    let is_too_slow = |disruption: &Disruption| {
        let target = targets.get(disruption).or(class_targets.get(&(class, *disruption)));
        target.is_some_and(|target| target.rto_ms > mtpd_ms)
    };
    violations.extend(
        Disruption::ALL
            .into_iter()
            .find(is_too_slow)
            .map(|slow| (mtpd_offset, BiaViolation::RtoExceedsMtpd(boxed_name(), slow))),
    );
    Asset {
        name: name.clone(),
        description: raw.description.clone(),
        owner: raw.owner.clone(),
        status: raw.status,
        covers: raw.covers.clone(),
        class,
        impacts: raw.impacts,
        mtpd_ms,
        mbco: raw.mbco.get_ref().clone(),
        depends_on: raw.depends_on.iter().map(|dependency| dependency.get_ref().clone()).collect(),
        targets,
        offset,
    }
}

fn is_as_strict(target: &RecoveryTarget, other: &RecoveryTarget) -> bool {
    target.rto_ms <= other.rto_ms && target.rpo_ms <= other.rpo_ms && target.rpo_remote_ms <= other.rpo_remote_ms
}
