//! Risk, the likelihood that an incident or entity is compromised, and priority, the order of handling.
//!
//! Each alert adds points by severity and length of its burst. Points decay with time and saturate per rule, so that
//! one noisy rule does not outweigh several quiet ones. Critical assets and attacks that progress from tactic to tactic
//! raise the score. A mute does not lower it.

use crate::alert_summary::AlertSummary;
use crate::breach::ReportingDeadline;
use crate::link::decay;
use crate::state::Incident;
use crate::status::Priority;
use detection::alert::{Entity, Severity};
use detection::attack::{AttackMapping, Tactic};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Criticality {
    /// An entity that nobody would miss.
    Low,
    /// The default.
    #[default]
    Normal,
    /// An entity that many people need for their work.
    High,
    /// An entity that the whole business depends on.
    Vital,
}

impl Criticality {
    /// Returns the criticality with a lower-case name.
    pub fn from_name(name: &str) -> Option<Self> {
        let by_name = [("low", Self::Low), ("normal", Self::Normal), ("high", Self::High), ("vital", Self::Vital)];
        by_name.into_iter().find(|(candidate, _)| *candidate == name).map(|(_, criticality)| criticality)
    }
    const fn percent(self) -> u64 {
        match self {
            Self::Low => 50,
            Self::Normal => 100,
            Self::High => 150,
            Self::Vital => 200,
        }
    }
}

/// The parameters of the risk score.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RiskWeights {
    /// The time after which an alert counts half.
    pub half_life_ms: u64,
    /// The increase of the score for each further tactic, in percent.
    pub tactic_percent: u64,
    /// The entities that are not [`Criticality::Normal`].
    pub assets: BTreeMap<Entity, Criticality>,
}

impl Default for RiskWeights {
    fn default() -> Self {
        Self { half_life_ms: 24 * 3_600_000, tactic_percent: 25, assets: BTreeMap::new() }
    }
}

/// OCSF's risk levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RiskLevel {
    /// Below 10 points.
    Info,
    /// From 10 points.
    Low,
    /// From 30 points.
    Medium,
    /// From 70 points.
    High,
    /// From 150 points.
    Critical,
}

/// A risk score and its components.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Risk {
    /// The score in points.
    pub score: u64,
    pub level: RiskLevel,
    /// The saturated points of each rule before the factors, in thousandths.
    pub rules: BTreeMap<Arc<str>, u64>,
    /// The highest criticality among the concerned entities that are listed as assets; normal if none is.
    pub criticality: Criticality,
    /// The longest chain of tactics that the attack followed in order.
    pub tactics: Vec<Tactic>,
}

pub fn incident_risk(incident: &Incident, weights: &RiskWeights, now_ms: u64) -> Risk {
    compute_risk(incident.alerts.values(), weights, now_ms)
}

/// Returns the risk of an entity at `now_ms` over all given incidents that concern it, including closed and muted
/// ones.
pub fn entity_risk<'a>(
    incidents: impl IntoIterator<Item = &'a Incident>,
    entity: &Entity,
    weights: &RiskWeights,
    now_ms: u64,
) -> Risk {
    let summaries = incidents.into_iter().flat_map(|incident| incident.alerts.values());
    compute_risk(summaries.filter(|summary| summary.entities.contains(entity)), weights, now_ms)
}

/// Returns the priority of an incident: set by a person, else derived from risk and at least high while a reporting
/// obligation is open.
pub fn priority(incident: &Incident, risk: &Risk) -> Priority {
    let derived = match risk.level {
        RiskLevel::Info | RiskLevel::Low => Priority::Low,
        RiskLevel::Medium => Priority::Medium,
        RiskLevel::High => Priority::High,
        RiskLevel::Critical => Priority::Critical,
    };
    let must_report = incident.deadlines.iter().any(ReportingDeadline::is_open);
    incident.priority_set.unwrap_or(if must_report { derived.max(Priority::High) } else { derived })
}

fn compute_risk<'a>(summaries: impl IntoIterator<Item = &'a AlertSummary>, weights: &RiskWeights, now_ms: u64) -> Risk {
    let mut by_rule: BTreeMap<Arc<str>, Vec<u64>> = BTreeMap::new();
    let mut criticality: Option<Criticality> = None;
    let mut summaries: Vec<&AlertSummary> = summaries.into_iter().collect();
    summaries.sort_by_key(|summary| (summary.first_ms, summary.last_ms, summary.rule.clone()));
    for summary in &summaries {
        let points = decay(millipoints(summary), now_ms.saturating_sub(summary.last_ms), weights.half_life_ms);
        by_rule.entry(summary.rule.clone()).or_default().push(points);
        for entity in &summary.entities {
            criticality = criticality.max(weights.assets.get(entity).copied());
        }
    }
    let rules: BTreeMap<Arc<str>, u64> =
        by_rule.into_iter().map(|(rule, points)| (rule, diminishing_sum(points))).collect();
    let criticality = criticality.unwrap_or_default();
    let tactics = longest_tactic_chain(&summaries);
    let extra_tactics = (tactics.len() as u64).saturating_sub(1);
    let sum: u64 = rules.values().sum();
    // The divisors remove the two percentages, then the thousandths.
    let score = sum * criticality.percent() * (100 + weights.tactic_percent * extra_tactics) / 10_000 / 1_000;
    Risk { score, level: risk_level(score), rules, criticality, tactics }
}

/// Returns an alert's points before decay, in thousandths: by severity, up to twice as many for long bursts.
fn millipoints(summary: &AlertSummary) -> u64 {
    let points = match summary.severity {
        Severity::Informational => 1,
        Severity::Low => 10,
        Severity::Medium => 30,
        Severity::High => 70,
        Severity::Critical => 100,
    };
    points * 10 * (100 + 5 * u64::from(summary.count.max(1).ilog2()).min(20))
}

/// Sums the points of a rule's alerts, each weighted half of the one before, so that the sum stays below twice the
/// highest.
fn diminishing_sum(mut points: Vec<u64>) -> u64 {
    points.sort_unstable_by(|left, right| right.cmp(left));
    points.iter().zip(0..u64::BITS).map(|(points, rank)| points >> rank).sum()
}

const fn risk_level(score: u64) -> RiskLevel {
    match score {
        0..10 => RiskLevel::Info,
        10..30 => RiskLevel::Low,
        30..70 => RiskLevel::Medium,
        70..150 => RiskLevel::High,
        _ => RiskLevel::Critical,
    }
}

/// Returns the longest chain of ATT&CK tactics that advances both through the attack stages and through the alerts,
/// which must be sorted by time. Each alert adds at most one tactic.
fn longest_tactic_chain(summaries: &[&AlertSummary]) -> Vec<Tactic> {
    // The longest chain so far that ends in each tactic.
    let mut best: BTreeMap<Tactic, Vec<Tactic>> = BTreeMap::new();
    for summary in summaries {
        let before = best.clone();
        for tactic in AttackMapping::from_tags(summary.tags.iter().map(AsRef::as_ref)).tactics {
            let mut sequence = before
                .range(..tactic)
                .map(|(_, chain)| chain)
                .max_by_key(|chain| chain.len())
                .cloned()
                .unwrap_or_default();
            sequence.push(tactic);
            if best.get(&tactic).is_none_or(|current| current.len() < sequence.len()) {
                best.insert(tactic, sequence);
            }
        }
    }
    best.into_values().max_by_key(Vec::len).unwrap_or_default()
}
