//! Explains why a correlation fired for some events, or what was missing: the matches of its rules, and the closest
//! that each group came. A real detector decides whether it fired; the results of groups are for display only.
//!
//! A feed is a rule or correlation whose matches are counted, and a group has the matches with equal group-by values.

use crate::alert::Alert;
use crate::engine::{Detector, Effect, Input, Options};
use crate::matched::text_of;
use crate::rules::{CorrelationPlan, Feed, Measure, Origin, RuleSet, Shape, from_fixed, to_fixed};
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
pub struct CorrelationExplained {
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
    pub feeds: Vec<FeedExplained>,
    /// The groups that fired or came closest, up to a limit.
    pub groups: Vec<GroupExplained>,
    /// The total number of groups.
    pub groups_total: usize,
}

/// One of the rules that feed a correlation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FeedExplained {
    /// Its id.
    pub rule: String,
    /// The number of events that it matched, or of times that it fired if it is a correlation.
    pub matched: usize,
    /// The number of these that were ignored, because a field that the correlation needs is missing.
    pub left_out: usize,
    /// The missing fields.
    pub lacking: BTreeSet<String>,
}

/// One group of a correlation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupExplained {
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
struct Entry {
    time_ms: u64,
    slot: u32,
    value: String,
}

/// Explains the correlation with the given id or name. Without one, explains all correlations that any event feeds.
/// Returns nothing if no correlation has that id or name.
pub fn explain_correlations(rules: &RuleSet, key: Option<&str>, events: &[Event]) -> Vec<CorrelationExplained> {
    let is_wanted = |plan: &CorrelationPlan| {
        let header = &plan.header;
        key.is_none_or(|key| &*header.reference.id == key || header.name.as_deref() == Some(key))
    };
    if !rules.correlations.iter().any(|plan| is_wanted(plan)) {
        return Vec::new();
    }
    let fired = fired(rules, events);
    let hits = hits(rules, events);
    let wanted = rules.correlations.iter().filter(|plan| is_wanted(plan));
    let explained = wanted.map(|plan| explain_one(rules, plan, events, &hits, &fired));
    explained.filter(|one| key.is_some() || one.feeds.iter().any(|feed| feed.matched > 0)).collect()
}

/// Returns the alerts of each correlation by its id, including correlations that only feed others.
fn fired(rules: &RuleSet, events: &[Event]) -> BTreeMap<Arc<str>, Vec<Arc<Alert>>> {
    let mut set = rules.clone();
    for plan in &mut set.correlations {
        let plan = Arc::make_mut(plan);
        plan.alerts = true;
        plan.header.shadow = false;
    }
    let options = Options { allowed_lateness_ms: u64::MAX / 8, ..Options::default() };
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
fn hits(rules: &RuleSet, events: &[Event]) -> BTreeMap<usize, Vec<usize>> {
    let mut hits: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    let mut worker = rules.program.worker();
    for (index, event) in events.iter().enumerate() {
        rules.program.run(&mut worker, event);
        for rule in worker.hits() {
            hits.entry(rule).or_default().push(index);
        }
    }
    hits
}

fn explain_one(
    rules: &RuleSet,
    plan: &CorrelationPlan,
    events: &[Event],
    hits: &BTreeMap<usize, Vec<usize>>,
    fired: &BTreeMap<Arc<str>, Vec<Arc<Alert>>>,
) -> CorrelationExplained {
    let mut groups: BTreeMap<Vec<String>, Vec<Entry>> = BTreeMap::new();
    let mut feeds = Vec::new();
    for feed in &plan.feeds {
        let mut grouper = Grouper { plan, feed, groups: &mut groups, left_out: 0, lacking: BTreeSet::new() };
        let (header, matched) = match feed.origin {
            Origin::Rule(rule) => {
                let indexes = hits.get(&rule).map_or(&[][..], Vec::as_slice);
                for event in indexes.iter().map(|index| &events[*index]) {
                    grouper.entry(event.time_ms, &|field| text_of(event, field));
                }
                (&rules.rules[rule].header, indexes.len())
            }
            Origin::Correlation(other) => {
                let header = &rules.correlations[other].header;
                let alerts = fired.get(&header.reference.id).map_or(&[][..], Vec::as_slice);
                for alert in alerts {
                    grouper.entry(alert.last_ms, &|field| alert.group_key.get(field).cloned());
                }
                (header, alerts.len())
            }
        };
        let Grouper { left_out, lacking, .. } = grouper;
        feeds.push(FeedExplained { rule: header.reference.id.to_string(), matched, left_out, lacking });
    }
    let alerts = fired.get(&plan.header.reference.id).map_or(&[][..], Vec::as_slice);
    let describer = Describer { rules, plan };
    let groups_total = groups.len();
    let mut groups: Vec<GroupExplained> = groups
        .into_iter()
        .map(|(group, mut entries)| {
            entries.sort_by_key(|entry| entry.time_ms);
            let group: BTreeMap<String, String> = plan.group_by.iter().cloned().zip(group).collect();
            let fired = alerts.iter().filter(|alert| alert.group_key == group).count();
            GroupExplained { fired, events: entries.len(), best: describer.best(&entries), group }
        })
        .collect();
    groups.sort_by(|a, b| (b.fired, b.events).cmp(&(a.fired, a.events)).then_with(|| a.group.cmp(&b.group)));
    groups.truncate(GROUPS_MAX);
    CorrelationExplained {
        rule: plan.header.reference.id.to_string(),
        title: plan.header.reference.title.to_string(),
        waits_for: describer.waits_for(),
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
    groups: &'a mut BTreeMap<Vec<String>, Vec<Entry>>,
    left_out: usize,
    lacking: BTreeSet<String>,
}

impl Grouper<'_> {
    fn entry(&mut self, time_ms: u64, text: &dyn Fn(&str) -> Option<String>) {
        let first = |names: &Vec<String>| {
            let value = names.iter().find_map(|name| text(name)).or_else(|| self.plan.default_of(names));
            value.ok_or_else(|| names.join(" or "))
        };
        let all = |fields: &[Vec<String>]| fields.iter().map(first).collect::<Result<Vec<_>, _>>();
        match (all(&self.feed.group_fields), all(&self.feed.value_fields)) {
            (Ok(group), Ok(values)) => {
                let entry = Entry { time_ms, slot: self.feed.slot, value: values.join(", ") };
                self.groups.entry(group).or_default().push(entry);
            }
            (group, values) => {
                self.left_out += 1;
                self.lacking.extend([group.err(), values.err()].into_iter().flatten());
            }
        }
    }
}

/// Describes the results of a correlation's groups.
struct Describer<'a> {
    rules: &'a RuleSet,
    plan: &'a CorrelationPlan,
}

impl Describer<'_> {
    fn name(&self, slot: u32) -> &str {
        let feed = self.plan.feeds.iter().find(|feed| feed.slot == slot);
        feed.map_or("", |feed| match feed.origin {
            Origin::Rule(rule) => &*self.rules.rules[rule].header.reference.id,
            Origin::Correlation(other) => &*self.rules.correlations[other].header.reference.id,
        })
    }

    fn names(&self, slots: impl IntoIterator<Item = u32>) -> String {
        slots.into_iter().map(|slot| self.name(slot)).collect::<Vec<_>>().join(", ")
    }

    fn waits_for(&self) -> String {
        let terms = |terms: &[Vec<u32>]| {
            let each: Vec<String> = terms.iter().take(GROUPS_MAX).map(|one| self.names(one.iter().copied())).collect();
            each.join("; or ")
        };
        match &self.plan.shape {
            Shape::Count { at_least } => format!("at least {at_least} events"),
            Shape::First => "an event without another in the timespan before it".to_owned(),
            Shape::Overlap { at_least } => format!("at least {at_least} overlapping intervals"),
            Shape::Distinct { at_least } if self.plan.counts_rules() => format!("at least {at_least} of the rules"),
            Shape::Distinct { at_least } => format!("at least {at_least} different values"),
            Shape::Sum { at_least } => format!("values that sum up to {}", from_fixed(*at_least)),
            Shape::Ordered { terms: all } => format!("in this order: {}", terms(all)),
            Shape::Either { terms: all } => format!("all of: {}", terms(all)),
            Shape::Window { measure, bounds } => {
                let bounds: Vec<String> =
                    bounds.iter().map(|bound| format!("{} {}", bound.comparison.sign(), bound.value)).collect();
                format!("a window whose {} is {}", measure_name(*measure), bounds.join(" and "))
            }
            Shape::Absent { terms, ordered } => {
                let each = terms.iter().take(GROUPS_MAX).map(|term| {
                    let matching = self.names(term.positive.iter().copied());
                    format!("{matching} without {}", self.names(term.negative.iter().copied()))
                });
                let order = if *ordered { "in order: " } else { "" };
                format!("{order}{}", each.collect::<Vec<_>>().join("; or "))
            }
        }
    }

    /// Describes the best result of a group. The entries must be in the order of their times.
    fn best(&self, entries: &[Entry]) -> String {
        let entries = &entries[..entries.len().min(ENTRIES_MAX)];
        let timespan_ms = self.plan.timespan_ms;
        let windows = move || {
            (0..entries.len()).map(move |from| {
                let end_ms = entries[from].time_ms.saturating_add(timespan_ms);
                let to = entries.partition_point(|entry| entry.time_ms <= end_ms);
                &entries[from..to]
            })
        };
        let distinct = |window: &[Entry]| {
            let value =
                |entry: &Entry| if self.plan.counts_rules() { entry.slot.to_string() } else { entry.value.clone() };
            window.iter().map(value).collect::<BTreeSet<_>>().len()
        };
        match &self.plan.shape {
            Shape::Count { at_least } => {
                let most = windows().map(<[Entry]>::len).max().unwrap_or(0);
                format!("at most {most} of {at_least} events within the timespan")
            }
            Shape::Distinct { at_least } => {
                let most = windows().map(distinct).max().unwrap_or(0);
                let what = if self.plan.counts_rules() { "rules" } else { "values" };
                format!("at most {most} of {at_least} different {what} within the timespan")
            }
            Shape::Sum { at_least } => {
                let positive = |entry: &Entry| entry.value.trim().parse().map_or(0, |real: f64| to_fixed(real)).max(0);
                let most = windows().map(|window| window.iter().map(positive).sum::<i128>()).max().unwrap_or(0);
                format!("at most {} of {} within the timespan", from_fixed(most), from_fixed(*at_least))
            }
            Shape::First => format!("{} events", entries.len()),
            Shape::Overlap { at_least } => {
                let has_begun = |entry: &Entry, at_ms: u64| {
                    entry.value.trim().parse::<f64>().is_ok_and(|start_ms| start_ms < at_ms as f64)
                };
                let at_first_end =
                    |window: &[Entry]| window.iter().filter(|entry| has_begun(entry, window[0].time_ms)).count();
                format!("at most {} of {at_least} overlapping intervals", most(windows(), at_first_end))
            }
            Shape::Ordered { terms } => self.furthest(windows(), terms, true),
            Shape::Either { terms } => self.furthest(windows(), terms, false),
            Shape::Window { measure: Measure::Events, .. } => {
                format!(
                    "from {} to {} events in a window",
                    least(tumbling(entries, self.plan), <[Entry]>::len),
                    most(tumbling(entries, self.plan), <[Entry]>::len)
                )
            }
            Shape::Window { measure: Measure::Distinct, .. } => {
                format!(
                    "from {} to {} distinct values or rules in a window",
                    least(tumbling(entries, self.plan), distinct),
                    most(tumbling(entries, self.plan), distinct)
                )
            }
            Shape::Window { .. } => format!("{} windows were evaluated", tumbling(entries, self.plan).count()),
            Shape::Absent { .. } => {
                let seen: BTreeSet<u32> = entries.iter().map(|entry| entry.slot).collect();
                format!("matched: {}", self.names(seen))
            }
        }
    }

    /// Describes the term (a set of rules that satisfies the condition) that came closest, and what was missing.
    fn furthest<'e>(&self, windows: impl Iterator<Item = &'e [Entry]>, terms: &[Vec<u32>], ordered: bool) -> String {
        let mut best: Option<(usize, Vec<u32>)> = None;
        for window in windows {
            for term in terms {
                let missing: Vec<u32> = if ordered {
                    let mut rest = window.iter();
                    let followed = term.iter().take_while(|slot| rest.any(|entry| entry.slot == **slot)).count();
                    term[followed..].to_vec()
                } else {
                    term.iter().copied().filter(|slot| !window.iter().any(|entry| entry.slot == *slot)).collect()
                };
                if best.as_ref().is_none_or(|(_, known)| missing.len() < known.len()) {
                    best = Some((term.len() - missing.len(), missing));
                }
            }
        }
        let (followed, missing) = best.unwrap_or_default();
        if missing.is_empty() {
            return format!("all {followed} rules matched within the timespan");
        }
        let what = if ordered { "next in order" } else { "missing" };
        let missing = if ordered { self.name(missing[0]).to_owned() } else { self.names(missing) };
        format!("at most {followed} rules matched within the timespan; {what}: {missing}")
    }
}

/// Returns windows that do not overlap. Each begins with the first event after the previous one.
fn tumbling<'e>(entries: &'e [Entry], plan: &CorrelationPlan) -> impl Iterator<Item = &'e [Entry]> {
    let timespan_ms = plan.timespan_ms;
    let mut rest = entries;
    std::iter::from_fn(move || {
        let end_ms = rest.first()?.time_ms.saturating_add(timespan_ms);
        let (window, after) = rest.split_at(rest.partition_point(|entry| entry.time_ms <= end_ms));
        rest = after;
        Some(window)
    })
}

fn least<'e>(windows: impl Iterator<Item = &'e [Entry]>, count: impl Fn(&[Entry]) -> usize) -> usize {
    windows.map(count).min().unwrap_or(0)
}

fn most<'e>(windows: impl Iterator<Item = &'e [Entry]>, count: impl Fn(&[Entry]) -> usize) -> usize {
    windows.map(count).max().unwrap_or(0)
}

fn measure_name(measure: Measure) -> &'static str {
    match measure {
        Measure::Events => "number of events",
        Measure::Distinct => "number of different values or rules",
        Measure::InOrder => "number of rules in order",
        Measure::Sum => "sum",
        Measure::Average => "average",
        Measure::Percentile(_) => "percentile",
        Measure::Share => "share of one value, in percent,",
    }
}
