//! Reads an analysis, and checks the rules of its classes and assets.

use super::analysis::{Asset, Bia};
use super::entries::{Covers, DerivedMeasure, Flow, Name, Scope, Status, Threat, Zone};
use super::error::{ASSETS_MAX, BiaError, Rule, TEXT_SIZE_BYTES_MAX, Violations, located};
use super::references;
use super::terms::{Class, Disruption, Impact, Impacts, Minimum, Target};
use model::duration;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use toml::Spanned;

/// The file as it is parsed, before the rules are checked. `Spanned` keeps the offsets for error messages.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawBia {
    #[serde(default)]
    scope: Scope,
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
    name: Name,
    description: String,
    owner: String,
    #[serde(default)]
    status: Status,
    #[serde(default)]
    covers: Covers,
    class: Spanned<Class>,
    impacts: Impacts,
    mtpd: Spanned<String>,
    mbco: Spanned<Minimum>,
    #[serde(default)]
    depends_on: Vec<Name>,
    #[serde(default)]
    targets: BTreeMap<Disruption, Spanned<RawTarget>>,
}

type Targets = BTreeMap<(Class, Disruption), Target>;

impl Bia {
    /// Parses `bia.toml` and checks its rules. The error has the line and the reason of the first violation.
    pub fn parse(text: &str) -> Result<Self, BiaError> {
        let (bia, found) = read(text);
        match located(text, found).into_iter().next() {
            Some(error) => Err(error),
            None => Ok(bia.expect("parsing without violations yields an analysis")),
        }
    }
}

/// Returns as much of an analysis as can be parsed, and all violations. An analysis with violations must not leave this
/// crate.
pub(super) fn read(text: &str) -> (Option<Bia>, Violations) {
    if text.len() > TEXT_SIZE_BYTES_MAX {
        return (None, vec![(0, Rule::Size)]);
    }
    let raw: RawBia = match toml::from_str(text) {
        Ok(raw) => raw,
        Err(error) => {
            return (None, vec![(error.span().map_or(0, |span| span.start), Rule::Syntax(error.message().into()))]);
        }
    };
    if let Some(excess) = raw.asset.get(ASSETS_MAX) {
        return (None, vec![(excess.name.span().start, Rule::AssetCount)]);
    }
    let mut found = Violations::new();
    let (class_names, targets) = classes(raw.class, &mut found);
    let assets = assets(&raw.asset, &targets, &mut found);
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
    references::check(&bia, &mut found);
    (Some(bia), found)
}

fn classes(raw: Spanned<Vec<RawClass>>, found: &mut Violations) -> ([String; Class::COUNT], Targets) {
    let mut names: [String; Class::COUNT] = Default::default();
    let mut targets = Targets::new();
    let mut offsets = BTreeMap::new();
    for class in raw.get_ref() {
        let at = class.number.span().start;
        let number = *class.number.get_ref();
        if offsets.insert(number, at).is_some() {
            found.push((at, Rule::Classes));
            continue;
        }
        names[usize::from(number.number())].clone_from(&class.name);
        for disruption in Disruption::ALL {
            match class.targets.get(&disruption).map(|raw| target(disruption, raw)) {
                Some(Ok(target)) => targets.extend([((number, disruption), target)]),
                Some(Err(violation)) => found.push(violation),
                None => found.push((at, Rule::TargetMissing(number, disruption))),
            }
        }
    }
    if offsets.len() != Class::COUNT {
        found.push((raw.span().start, Rule::Classes));
    }
    for (&(class, disruption), target) in &targets {
        let before = class.number().checked_sub(1).and_then(Class::new);
        if before.and_then(|before| targets.get(&(before, disruption))).is_some_and(|it| !is_as_strict(it, target)) {
            found.push((offsets[&class], Rule::ClassOrder(class, disruption)));
        }
    }
    (names, targets)
}

fn target(disruption: Disruption, raw: &Spanned<RawTarget>) -> Result<Target, (usize, Rule)> {
    let at = raw.span().start;
    let raw = raw.get_ref();
    let duration = |text: &str| duration::parse(text).map_err(|error| (at, Rule::Duration(error)));
    let rpo_ms = duration(&raw.rpo)?;
    let rpo_remote_ms = raw.rpo_remote.as_deref().map_or(Ok(rpo_ms), duration)?;
    if rpo_remote_ms > rpo_ms {
        return Err((at, Rule::Remote(disruption)));
    }
    Ok(Target { rto_ms: duration(&raw.rto)?, rpo_ms, rpo_remote_ms })
}

fn assets(all: &[RawAsset], of_classes: &Targets, found: &mut Violations) -> Vec<Asset> {
    let mut assets = Vec::new();
    let mut names = BTreeSet::new();
    for raw in all {
        if !names.insert(raw.name.get_ref()) {
            found.push((raw.name.span().start, Rule::AssetTwice(raw.name.get_ref().as_str().into())));
        }
        assets.push(asset(raw, of_classes, found));
    }
    let classes: BTreeMap<&String, Class> = all.iter().map(|raw| (raw.name.get_ref(), *raw.class.get_ref())).collect();
    for raw in all {
        for needed in &raw.depends_on {
            let own: Box<str> = raw.name.get_ref().as_str().into();
            let other: Box<str> = needed.get_ref().as_str().into();
            let at = needed.span().start;
            match classes.get(needed.get_ref()) {
                None => found.push((at, Rule::DependencyUnknown(own, other))),
                Some(class) if class > raw.class.get_ref() => found.push((at, Rule::DependencyClass(own, other))),
                Some(_) => {}
            }
        }
    }
    assets
}

fn asset(raw: &RawAsset, of_classes: &Targets, found: &mut Violations) -> Asset {
    let name = raw.name.get_ref();
    let offset = raw.name.span().start;
    let class = *raw.class.get_ref();
    let boxed = || Box::<str>::from(name.as_str());
    if !references::is_name(name) {
        found.push((offset, Rule::AssetName));
    }
    if raw.impacts.availability == Impact::Critical && class.number() > 1 {
        found.push((raw.class.span().start, Rule::CriticalClass(boxed())));
    }
    if !(1..=100).contains(&raw.mbco.get_ref().percent) {
        found.push((raw.mbco.span().start, Rule::Minimum(boxed())));
    }
    let mut targets = BTreeMap::<Disruption, Target>::new();
    for (&disruption, given) in &raw.targets {
        match target(disruption, given) {
            Ok(own) if of_classes.get(&(class, disruption)).is_some_and(|other| !is_as_strict(&own, other)) => {
                found.push((given.span().start, Rule::WeakerTarget(boxed(), disruption)));
            }
            Ok(own) => targets.extend([(disruption, own)]),
            Err(violation) => found.push(violation),
        }
    }
    let mtpd_at = raw.mtpd.span().start;
    let mtpd_ms = duration::parse(raw.mtpd.get_ref()).unwrap_or_else(|error| {
        found.push((mtpd_at, Rule::Duration(error)));
        u64::MAX
    });
    let is_too_slow = |disruption: &Disruption| {
        let target = targets.get(disruption).or(of_classes.get(&(class, *disruption)));
        target.is_some_and(|target| target.rto_ms > mtpd_ms)
    };
    found.extend(Disruption::ALL.into_iter().find(is_too_slow).map(|slow| (mtpd_at, Rule::Mtpd(boxed(), slow))));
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
        depends_on: raw.depends_on.iter().map(|needed| needed.get_ref().clone()).collect(),
        targets,
        offset,
    }
}

fn is_as_strict(target: &Target, other: &Target) -> bool {
    target.rto_ms <= other.rto_ms && target.rpo_ms <= other.rpo_ms && target.rpo_remote_ms <= other.rpo_remote_ms
}
