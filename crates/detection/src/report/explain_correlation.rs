//! Explains why a correlation fired for some events, or what was missing: the matches of its rules, and the closest
//! that each group came. A real detector decides whether it fired; the results of groups are for display only.
//!
//! A feed is a rule or correlation whose matches are counted, and a group has the matches with equal group-by values.

use crate::alert::Alert;
use crate::engine::{Detector, DetectorOptions, Effect, Input};
use crate::matched::grouping_text;
use crate::rules::{Condition, CorrelationPlan, Feed, RuleIndex, RuleSet, WindowMeasure, from_fixed, to_fixed};
use events::Event;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of groups that are listed for a correlation.
const GROUPS_MAX: usize = 16;
/// The maximum number of a group's events that are examined for its result.
const ENTRIES_MAX: usize = 1_000;
/// A time after all events.
const NOW_MS: u64 = u64::MAX / 4;

/// The explanation of a correlation for some events.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CorrelationExplanation {
    /// Its id.
    pub rule: String,
    pub title: String,
    /// Its condition in words.
    pub waits_for: String,
    pub timespan_ms: u64,
    /// The fields by which it groups.
    pub group_by: Vec<String>,
    /// The number of times that it fired.
    pub fired: usize,
    /// The rules that feed it.
    pub feeds: Vec<FeedExplanation>,
    /// The groups that fired or came closest, up to a limit.
    pub groups: Vec<GroupExplanation>,
    /// The total number of groups.
    pub groups_total: usize,
}

/// One of the rules that feed a correlation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FeedExplanation {
    /// Its id.
    pub rule: String,
    /// The number of events that it matched, or of times that it fired if it is a correlation.
    pub matched: usize,
    /// The number of these that were ignored, because a field that the correlation needs is missing.
    pub left_out: usize,
    /// The missing fields.
    #[serde(rename = "lacking")]
    pub missing_fields: BTreeSet<String>,
}

/// One group of a correlation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupExplanation {
    /// The values that its events have in common.
    pub group: BTreeMap<String, String>,
    /// The number of times that it fired.
    pub fired: usize,
    /// The number of its events.
    pub events: usize,
    /// Its best result within the timespan, and what was missing.
    pub best: String,
}

/// A match in a group. `slot` identifies the rule within the correlation.
#[derive(Clone)]
struct GroupEntry {
    time_ms: u64,
    slot: u32,
    value: String,
}

/// Explains the correlation with the given id or name. Without one, explains all correlations that any event feeds.
/// Returns nothing if no correlation has that id or name.
pub fn explain_correlations(rules: &RuleSet, key: Option<&str>, events: &[Event]) -> Vec<CorrelationExplanation> {
    let is_selected = |plan: &CorrelationPlan| {
        let header = &plan.header;
        key.is_none_or(|key| &*header.reference.id == key || header.name.as_deref() == Some(key))
    };
    if !rules.correlations.iter().any(|plan| is_selected(plan)) {
        return Vec::new();
    }
    let alerts_by_id = alerts_by_correlation(rules, events);
    let hits = hits_by_rule(rules, events);
    let selected_plans = rules.correlations.iter().filter(|plan| is_selected(plan));
    let explanations = selected_plans.map(|plan| explain_correlation(rules, plan, events, &hits, &alerts_by_id));
    explanations.filter(|explanation| key.is_some() || explanation.feeds.iter().any(|feed| feed.matched > 0)).collect()
}

/// Returns the alerts of each correlation by its id, including correlations that only feed others.
fn alerts_by_correlation(rules: &RuleSet, events: &[Event]) -> BTreeMap<Arc<str>, Vec<Arc<Alert>>> {
    let mut set = rules.clone();
    for plan in &mut set.correlations {
        let plan = Arc::make_mut(plan);
        plan.raises_alerts = true;
        plan.header.is_shadow = false;
    }
    let options = DetectorOptions { allowed_lateness_ms: u64::MAX / 8, ..DetectorOptions::default() };
    let mut detector = Detector::new(set, options);
    let mut effects = Vec::new();
    for event in events {
        detector.step(NOW_MS, Input::Event(event.clone()), &mut effects);
    }
    detector.finish(NOW_MS, &mut effects);
    let mut current = BTreeMap::new();
    for effect in effects {
        match effect {
            Effect::Alert(alert) => drop(current.insert(alert.id, alert)),
            Effect::Superseded { old, .. } => drop(current.remove(&old)),
            Effect::Extended { .. } => {}
        }
    }
    let mut by_rule: BTreeMap<Arc<str>, Vec<Arc<Alert>>> = BTreeMap::new();
    for alert in current.into_values() {
        by_rule.entry(alert.rule.id.clone()).or_default().push(alert);
    }
    by_rule
}

/// Returns for each rule the positions of the events that it matches.
fn hits_by_rule(rules: &RuleSet, events: &[Event]) -> BTreeMap<usize, Vec<usize>> {
    let mut hits: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    let mut worker = rules.matcher.new_worker();
    for (index, event) in events.iter().enumerate() {
        rules.matcher.run(&mut worker, event);
        for rule in worker.hits() {
            hits.entry(rule).or_default().push(index);
        }
    }
    hits
}

fn explain_correlation(
    rules: &RuleSet,
    plan: &CorrelationPlan,
    events: &[Event],
    hits: &BTreeMap<usize, Vec<usize>>,
    fired: &BTreeMap<Arc<str>, Vec<Arc<Alert>>>,
) -> CorrelationExplanation {
    let mut groups: BTreeMap<Vec<String>, Vec<GroupEntry>> = BTreeMap::new();
    let mut feeds = Vec::new();
    for feed in &plan.feeds {
        let mut grouper = Grouper { plan, feed, groups: &mut groups, left_out: 0, missing_fields: BTreeSet::new() };
        let (header, matched) = match feed.input {
            RuleIndex::Rule(rule) => {
                let indexes = hits.get(&rule).map_or(&[][..], Vec::as_slice);
                for event in indexes.iter().map(|index| &events[*index]) {
                    grouper.add(event.time_ms, &|field| grouping_text(event, field));
                }
                (&rules.rules[rule].header, indexes.len())
            }
            RuleIndex::Correlation(other) => {
                let header = &rules.correlations[other].header;
                let alerts = fired.get(&header.reference.id).map_or(&[][..], Vec::as_slice);
                for alert in alerts {
                    grouper.add(alert.last_ms, &|field| alert.group_key.get(field).cloned());
                }
                (header, alerts.len())
            }
        };
        let Grouper { left_out, missing_fields, .. } = grouper;
        feeds.push(FeedExplanation { rule: header.reference.id.to_string(), matched, left_out, missing_fields });
    }
    let alerts = fired.get(&plan.header.reference.id).map_or(&[][..], Vec::as_slice);
    let describer = CorrelationDescriber { rules, plan };
    let groups_total = groups.len();
    let mut groups: Vec<GroupExplanation> = groups
        .into_iter()
        .map(|(group, mut entries)| {
            entries.sort_by_key(|entry| entry.time_ms);
            let group: BTreeMap<String, String> = plan.group_by.iter().cloned().zip(group).collect();
            let fired = alerts.iter().filter(|alert| alert.group_key == group).count();
            GroupExplanation { fired, events: entries.len(), best: describer.describe_best(&entries), group }
        })
        .collect();
    groups.sort_by(|a, b| (b.fired, b.events).cmp(&(a.fired, a.events)).then_with(|| a.group.cmp(&b.group)));
    groups.truncate(GROUPS_MAX);
    CorrelationExplanation {
        rule: plan.header.reference.id.to_string(),
        title: plan.header.reference.title.to_string(),
        waits_for: describer.describe_condition(),
        timespan_ms: plan.timespan_ms,
        group_by: plan.group_by.clone(),
        fired: alerts.len(),
        feeds,
        groups,
        groups_total,
    }
}

/// Adds the matches of a rule to groups, as the detector does.
struct Grouper<'a> {
    plan: &'a CorrelationPlan,
    feed: &'a Feed,
    groups: &'a mut BTreeMap<Vec<String>, Vec<GroupEntry>>,
    left_out: usize,
    missing_fields: BTreeSet<String>,
}

impl Grouper<'_> {
    fn add(&mut self, time_ms: u64, text: &dyn Fn(&str) -> Option<String>) {
        let first_value = |names: &Vec<String>| {
            let value = names.iter().find_map(|name| text(name)).or_else(|| self.plan.default_value(names));
            value.ok_or_else(|| names.join(" or "))
        };
        let field_values = |fields: &[Vec<String>]| fields.iter().map(first_value).collect::<Result<Vec<_>, _>>();
        match (field_values(&self.feed.group_fields), field_values(&self.feed.value_fields)) {
            (Ok(group), Ok(values)) => {
                let entry = GroupEntry { time_ms, slot: self.feed.slot, value: values.join(", ") };
                self.groups.entry(group).or_default().push(entry);
            }
            (group, values) => {
                self.left_out += 1;
                self.missing_fields.extend([group.err(), values.err()].into_iter().flatten());
            }
        }
    }
}

/// Describes the results of a correlation's groups.
struct CorrelationDescriber<'a> {
    rules: &'a RuleSet,
    plan: &'a CorrelationPlan,
}

impl CorrelationDescriber<'_> {
    fn rule_name(&self, slot: u32) -> &str {
        let feed = self.plan.feeds.iter().find(|feed| feed.slot == slot);
        feed.map_or("", |feed| match feed.input {
            RuleIndex::Rule(rule) => &*self.rules.rules[rule].header.reference.id,
            RuleIndex::Correlation(other) => &*self.rules.correlations[other].header.reference.id,
        })
    }

    fn rule_names(&self, slots: impl IntoIterator<Item = u32>) -> String {
        slots.into_iter().map(|slot| self.rule_name(slot)).collect::<Vec<_>>().join(", ")
    }

    fn describe_condition(&self) -> String {
        let terms = |terms: &[Vec<u32>]| {
            let descriptions: Vec<String> =
                terms.iter().take(GROUPS_MAX).map(|slots| self.rule_names(slots.iter().copied())).collect();
            descriptions.join("; or ")
        };
        match &self.plan.condition {
            Condition::Count { at_least } => format!("at least {at_least} events"),
            Condition::FirstSeen => "an event without another in the timespan before it".to_owned(),
            Condition::Overlap { at_least } => format!("at least {at_least} overlapping intervals"),
            Condition::Distinct { at_least } if self.plan.counts_rules() => format!("at least {at_least} of the rules"),
            Condition::Distinct { at_least } => format!("at least {at_least} different values"),
            Condition::Sum { at_least } => format!("values that sum up to {}", from_fixed(*at_least)),
            Condition::Ordered { terms: all_terms } => format!("in this order: {}", terms(all_terms)),
            Condition::Unordered { terms: all_terms } => format!("all of: {}", terms(all_terms)),
            Condition::Window { measure, bounds } => {
                let bounds: Vec<String> =
                    bounds.iter().map(|bound| format!("{} {}", bound.comparison.symbol(), bound.value)).collect();
                format!("a window whose {} is {}", measure_name(*measure), bounds.join(" and "))
            }
            Condition::Negation { terms, ordered } => {
                let descriptions = terms.iter().take(GROUPS_MAX).map(|term| {
                    let matching = self.rule_names(term.positive.iter().copied());
                    format!("{matching} without {}", self.rule_names(term.negative.iter().copied()))
                });
                let order = if *ordered { "in order: " } else { "" };
                format!("{order}{}", descriptions.collect::<Vec<_>>().join("; or "))
            }
        }
    }

    /// Describes the best result of a group. The entries must be in the order of their times.
    fn describe_best(&self, entries: &[GroupEntry]) -> String {
        let entries = &entries[..entries.len().min(ENTRIES_MAX)];
        let timespan_ms = self.plan.timespan_ms;
        let windows = move || {
            (0..entries.len()).map(move |from| {
                let end_ms = entries[from].time_ms.saturating_add(timespan_ms);
                let to = entries.partition_point(|entry| entry.time_ms <= end_ms);
                &entries[from..to]
            })
        };
        let distinct = |window: &[GroupEntry]| {
            let value = |entry: &GroupEntry| {
                if self.plan.counts_rules() { entry.slot.to_string() } else { entry.value.clone() }
            };
            window.iter().map(value).collect::<BTreeSet<_>>().len()
        };
        match &self.plan.condition {
            Condition::Count { at_least } => {
                let highest = windows().map(<[GroupEntry]>::len).max().unwrap_or(0);
                format!("at most {highest} of {at_least} events within the timespan")
            }
            Condition::Distinct { at_least } => {
                let highest = windows().map(distinct).max().unwrap_or(0);
                let noun = if self.plan.counts_rules() { "rules" } else { "values" };
                format!("at most {highest} of {at_least} different {noun} within the timespan")
            }
            Condition::Sum { at_least } => {
                let positive =
                    |entry: &GroupEntry| entry.value.trim().parse().map_or(0, |number: f64| to_fixed(number)).max(0);
                let highest = windows().map(|window| window.iter().map(positive).sum::<i128>()).max().unwrap_or(0);
                format!("at most {} of {} within the timespan", from_fixed(highest), from_fixed(*at_least))
            }
            Condition::FirstSeen => format!("{} events", entries.len()),
            Condition::Overlap { at_least } => {
                let has_started = |entry: &GroupEntry, time_ms: u64| {
                    entry.value.trim().parse::<f64>().is_ok_and(|start_ms| start_ms < time_ms as f64)
                };
                let at_first_end =
                    |window: &[GroupEntry]| window.iter().filter(|entry| has_started(entry, window[0].time_ms)).count();
                format!("at most {} of {at_least} overlapping intervals", max_count(windows(), at_first_end))
            }
            Condition::Ordered { terms } => self.describe_closest_term(windows(), terms, true),
            Condition::Unordered { terms } => self.describe_closest_term(windows(), terms, false),
            Condition::Window { measure: WindowMeasure::EventCount, .. } => {
                format!(
                    "from {} to {} events in a window",
                    min_count(tumbling_windows(entries, self.plan), <[GroupEntry]>::len),
                    max_count(tumbling_windows(entries, self.plan), <[GroupEntry]>::len)
                )
            }
            Condition::Window { measure: WindowMeasure::DistinctCount, .. } => {
                format!(
                    "from {} to {} distinct values or rules in a window",
                    min_count(tumbling_windows(entries, self.plan), distinct),
                    max_count(tumbling_windows(entries, self.plan), distinct)
                )
            }
            Condition::Window { .. } => {
                format!("{} windows were evaluated", tumbling_windows(entries, self.plan).count())
            }
            Condition::Negation { .. } => {
                let seen: BTreeSet<u32> = entries.iter().map(|entry| entry.slot).collect();
                format!("matched: {}", self.rule_names(seen))
            }
        }
    }

    /// Describes the term (a set of rules that satisfies the condition) that came closest, and what was missing.
    fn describe_closest_term<'e>(
        &self,
        windows: impl Iterator<Item = &'e [GroupEntry]>,
        terms: &[Vec<u32>],
        ordered: bool,
    ) -> String {
        let mut best: Option<(usize, Vec<u32>)> = None;
        for window in windows {
            for term in terms {
                let missing: Vec<u32> = if ordered {
                    let mut rest = window.iter();
                    let matched = term.iter().take_while(|slot| rest.any(|entry| entry.slot == **slot)).count();
                    term[matched..].to_vec()
                } else {
                    term.iter().copied().filter(|slot| !window.iter().any(|entry| entry.slot == *slot)).collect()
                };
                if best.as_ref().is_none_or(|(_, best_missing)| missing.len() < best_missing.len()) {
                    best = Some((term.len() - missing.len(), missing));
                }
            }
        }
        let (matched, missing) = best.unwrap_or_default();
        if missing.is_empty() {
            return format!("all {matched} rules matched within the timespan");
        }
        let label = if ordered { "next in order" } else { "missing" };
        let missing = if ordered { self.rule_name(missing[0]).to_owned() } else { self.rule_names(missing) };
        format!("at most {matched} rules matched within the timespan; {label}: {missing}")
    }
}

/// Returns windows that do not overlap. Each begins with the first event after the previous one.
fn tumbling_windows<'e>(entries: &'e [GroupEntry], plan: &CorrelationPlan) -> impl Iterator<Item = &'e [GroupEntry]> {
    let timespan_ms = plan.timespan_ms;
    let mut rest = entries;
    std::iter::from_fn(move || {
        let end_ms = rest.first()?.time_ms.saturating_add(timespan_ms);
        let (window, after) = rest.split_at(rest.partition_point(|entry| entry.time_ms <= end_ms));
        rest = after;
        Some(window)
    })
}

fn min_count<'e>(windows: impl Iterator<Item = &'e [GroupEntry]>, count: impl Fn(&[GroupEntry]) -> usize) -> usize {
    windows.map(count).min().unwrap_or(0)
}

fn max_count<'e>(windows: impl Iterator<Item = &'e [GroupEntry]>, count: impl Fn(&[GroupEntry]) -> usize) -> usize {
    windows.map(count).max().unwrap_or(0)
}

fn measure_name(measure: WindowMeasure) -> &'static str {
    match measure {
        WindowMeasure::EventCount => "number of events",
        WindowMeasure::DistinctCount => "number of different values or rules",
        WindowMeasure::SequenceLength => "number of rules in order",
        WindowMeasure::Sum => "sum",
        WindowMeasure::Average => "average",
        WindowMeasure::Percentile(_) => "percentile",
        WindowMeasure::Share => "share of one value, in percent,",
    }
}
