//! Rule sets: rules read from files, with correlations linked to the rules that they name.
//!
//! An invalid rule is left out and reported with file, line and reason. The others are loaded.
//!
//! Start at [`RuleSet`]. `build` creates one from files, and `link_correlations` here turns each correlation into a
//! [`CorrelationPlan`] with a compiled `condition`. A rule "feeds" a correlation that counts its matches. `shard`,
//! `parts`, `regions` and `tenancy` derive sets from sets.

mod bitmap;
mod build;
mod built_in;
mod condition;
mod files;
mod fingerprint;
mod parts;
mod regions;
mod shard;
mod tenancy;

pub use build::{load_texts, load_texts_with};
pub use built_in::{BUILT_IN_PREFIX, Shadowed};
pub use events::event::TENANT_FIELD;
pub use files::{load_dir, load_tree};
pub use parts::Difference;
pub use tenancy::{Assignments, OTHER_TENANTS};

pub(crate) use build::{Builder, Group};
pub(crate) use condition::{Measure, Shape, Term, from_fixed, to_fixed, within};
pub(crate) use files::{read_file, read_folder};
pub(crate) use fingerprint::key_of;
pub(crate) use tenancy::{Tenancy, View};

use crate::id::{IdHasher, SemanticHash};
use crate::program::Program;
use crate::sigma::{Correlation, FieldNames, Filter, Header, Reason, Rule, RuleError};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The maximum number of rule files in a folder.
pub const FILES_MAX: usize = 10_000;
/// The maximum number of rules, correlations and filters in a set.
pub const RULES_MAX: usize = 50_000;
/// The maximum number of filters on one rule.
pub const FILTERS_OF_RULE_MAX: usize = 256;
/// The maximum memory for all rules of a set, in approximate bytes.
const COST_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// A rule or a correlation, by its index in the [`RuleSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Rule(usize),
    Correlation(usize),
}

/// One of the rules that feed a correlation.
#[derive(Clone, Debug)]
pub(crate) struct Feed {
    pub(crate) origin: Origin,
    /// The rule's number within the correlation. Rules that are counted together share one; correlations never do.
    pub(crate) slot: u32,
    /// For each field of the group key, the fields of this rule's events that may hold it. The first present is used.
    pub(crate) group_fields: Vec<Vec<String>>,
    /// The fields whose values are counted, compared or summed, in the same form.
    pub(crate) value_fields: Vec<Vec<String>>,
}

/// A correlation that is linked to its rules.
#[derive(Clone, Debug)]
pub struct CorrelationPlan {
    /// The properties of the correlation. Its semantic hash covers the rules that feed it.
    pub header: Header,
    pub(crate) shape: Shape,
    pub(crate) timespan_ms: u64,
    pub(crate) group_by: Vec<String>,
    /// The values of fields for events that lack them.
    pub(crate) defaults: BTreeMap<String, String>,
    pub(crate) feeds: Vec<Feed>,
    /// The slot of each rule in the correlation's list (see [`Feed::slot`]).
    pub(crate) slots: Vec<u32>,
    /// Whether it raises alerts itself or only feeds other correlations.
    pub(crate) alerts: bool,
    pub(crate) feeds_others: bool,
    /// The maximum delay of its entries behind the watermark; not 0 if closed windows of other correlations feed it.
    pub(crate) delay_ms: u64,
    /// Warnings about its aliases.
    pub(crate) odd_aliases: Vec<String>,
}

impl CorrelationPlan {
    /// Returns whether it raises alerts itself or only feeds other correlations.
    pub fn raises_alerts(&self) -> bool {
        self.alerts
    }
    /// Returns whether it has no value fields, so that a distinct count is one of rules.
    pub(crate) fn counts_rules(&self) -> bool {
        self.feeds.iter().all(|feed| feed.value_fields.is_empty())
    }
    /// Returns the default value of a field, given the names that events may use for it.
    pub(crate) fn default_of(&self, names: &[String]) -> Option<String> {
        names.iter().find_map(|name| self.defaults.get(name)).cloned()
    }
    /// Returns whether it reports only after the watermark has passed, because it or a feeding correlation is on-close.
    pub(crate) fn closes(&self) -> bool {
        self.shape.is_closed() || self.delay_ms > 0
    }
}

/// Rules and correlations, ready for a [`crate::engine::Detector`].
#[derive(Clone, Debug)]
pub struct RuleSet {
    pub(crate) names: FieldNames,
    pub(crate) rules: Vec<Rule>,
    /// Whether each rule raises alerts of its own.
    pub(crate) rule_alerts: Vec<bool>,
    /// The correlations. Each comes after those that feed it.
    pub(crate) correlations: Vec<Arc<CorrelationPlan>>,
    pub(crate) program: Arc<Program>,
    /// The rules that apply to each tenant's events.
    pub(crate) tenancy: Tenancy,
    /// All filters, each with the number of rules that it narrows.
    pub(crate) filters: Vec<(Filter, usize)>,
    shadowed: Vec<Shadowed>,
}

impl Default for RuleSet {
    fn default() -> Self {
        let names = FieldNames::default();
        let program = Arc::new(Program::compile(&[], &names, &BTreeSet::new()));
        let (rules, rule_alerts, correlations, tenancy, filters, shadowed) = Default::default();
        Self { names, rules, rule_alerts, correlations, program, tenancy, filters, shadowed }
    }
}

impl RuleSet {
    /// Compiles the rules into the matcher.
    fn compile(&mut self) {
        let feeds = self.correlations.iter().flat_map(|plan| &plan.feeds);
        let counted = feeds.flat_map(|feed| feed.group_fields.iter().chain(&feed.value_fields)).flatten();
        let mut read: BTreeSet<&str> = counted.map(String::as_str).collect();
        // These fields get slots only if matches are frequent. Without correlations each match is an alert, and so
        // rare.
        if !self.correlations.is_empty() {
            read.extend(crate::entity::entity_fields(None).map(|(name, _)| name).chain(crate::summary::FIELDS));
        }
        self.program = Arc::new(Program::compile(&self.rules, &self.names, &read));
    }

    /// Returns for each rule or correlation the correlations that it feeds, each with its position in their feeds.
    pub(crate) fn feeds(&self) -> BTreeMap<Origin, Vec<(usize, usize)>> {
        let mut feeds: BTreeMap<Origin, Vec<(usize, usize)>> = BTreeMap::new();
        for (correlation, plan) in self.correlations.iter().enumerate() {
            for (index, feed) in plan.feeds.iter().enumerate() {
                feeds.entry(feed.origin).or_default().push((correlation, index));
            }
        }
        feeds
    }

    fn header_at(&self, origin: Origin) -> &Header {
        match origin {
            Origin::Rule(index) => &self.rules[index].header,
            Origin::Correlation(index) => &self.correlations[index].header,
        }
    }

    /// Returns the rules on single events.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }
    pub fn correlations(&self) -> &[Arc<CorrelationPlan>] {
        &self.correlations
    }
    /// Returns the filters in the order in which they were read, each with the number of rules that it narrows.
    pub fn filters(&self) -> &[(Filter, usize)] {
        &self.filters
    }
    /// Returns the compiled rules on single events.
    pub fn program(&self) -> &Arc<Program> {
        &self.program
    }
    /// Returns whether a rule on single events raises alerts itself or only feeds correlations.
    pub fn raises_alerts(&self, rule: usize) -> bool {
        self.rule_alerts.get(rule).copied().unwrap_or(false)
    }
    /// Returns the properties of the first rule or correlation with this id or, if there is none, with this name.
    pub fn header(&self, name: &str) -> Option<&Header> {
        let by_name = || self.headers().find(|header| header.name.as_deref() == Some(name));
        self.headers().find(|header| &*header.reference.id == name).or_else(by_name)
    }
    /// Returns the rules on single events that make up the rule or correlation `id`, directly or through others.
    pub fn made_of(&self, id: &str) -> Vec<&Rule> {
        let mut origins: Vec<Origin> = (0..self.rules.len()).map(Origin::Rule).collect();
        origins.extend((0..self.correlations.len()).map(Origin::Correlation));
        let has_id = |origin: &Origin| *self.header_at(*origin).reference.id == *id;
        let mut stack: Vec<Origin> = origins.into_iter().filter(has_id).collect();
        let mut found = BTreeSet::new();
        while let Some(origin) = stack.pop() {
            match origin {
                Origin::Rule(index) => drop(found.insert(index)),
                Origin::Correlation(index) => {
                    stack.extend(self.correlations[index].feeds.iter().map(|feed| feed.origin))
                }
            }
        }
        found.into_iter().map(|index| &self.rules[index]).collect()
    }
    /// Returns the ids of all rules and correlations that raise alerts: not those in shadow or that only feed others.
    pub fn detecting(&self) -> BTreeSet<Arc<str>> {
        let rules = self.rules.iter().zip(&self.rule_alerts).map(|(rule, alerts)| (&rule.header, *alerts));
        let all = rules.chain(self.correlations.iter().map(|plan| (&plan.header, plan.alerts)));
        let alerting = all.filter(|(header, alerts)| *alerts && !header.shadow);
        alerting.map(|(header, _)| Arc::clone(&header.reference.id)).collect()
    }
    /// Returns the same rules, all in shadow.
    #[must_use]
    pub fn in_shadow(&self) -> Self {
        self.with_shadow(true)
    }
    /// Returns the same rules, none in shadow.
    #[must_use]
    pub fn out_of_shadow(&self) -> Self {
        self.with_shadow(false)
    }
    fn with_shadow(&self, shadow: bool) -> Self {
        let mut set = self.clone();
        set.rules.iter_mut().for_each(|rule| rule.header.shadow = shadow);
        set.correlations.iter_mut().for_each(|plan| Arc::make_mut(plan).header.shadow = shadow);
        set
    }
    /// Returns the field names that rules use.
    pub fn names(&self) -> &FieldNames {
        &self.names
    }
}

fn keys_of(header: &Header) -> Vec<Arc<str>> {
    let mut keys = vec![header.reference.id.clone()];
    keys.extend(header.name.clone().filter(|name| *name != header.reference.id));
    keys
}

fn error_at(header: &Header, reason: Reason) -> RuleError {
    RuleError { file: header.file.clone(), line: header.line, reason }
}

/// Links correlations to their rules, each after those that feed it. `names` maps every id and name to its rule, or to
/// `None` for a correlation that is not linked yet.
fn resolve(
    set: &mut RuleSet,
    waiting: Vec<Correlation>,
    taken: &mut BTreeMap<Arc<str>, Option<Origin>>,
    errors: &mut Vec<RuleError>,
) {
    let mut waiting: Vec<Option<Correlation>> = waiting.into_iter().map(Some).collect();
    // For each missing name, the correlations that wait for it.
    let mut wanted: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    let mut ready: VecDeque<usize> = (0..waiting.len()).collect();
    while let Some(index) = ready.pop_front() {
        let Some(correlation) = waiting[index].take() else { continue };
        let origin_of = |name: &String| taken.get(name.as_str()).copied().flatten();
        // Park the correlation under the first name that is not linked yet; linking that name queues it again.
        if let Some(name) = correlation.rules.iter().find(|name| origin_of(name).is_none()) {
            wanted.entry(name.clone()).or_default().push(index);
            waiting[index] = Some(correlation);
            continue;
        }
        let origins: Vec<Origin> = correlation.rules.iter().filter_map(origin_of).collect();
        let keys = keys_of(&correlation.header);
        match plan(set, correlation, &origins) {
            Ok(plan) => {
                let origin = Origin::Correlation(set.correlations.len());
                set.correlations.push(Arc::new(plan));
                for key in keys {
                    ready.extend(wanted.remove(&*key).unwrap_or_default());
                    taken.insert(key, Some(origin));
                }
            }
            Err(error) => errors.push(error),
        }
    }
    refuse(&waiting, wanted, taken, errors);
}

/// Reports why the remaining correlations cannot be linked: a rule that they need is missing or refused, or they refer
/// to each other in a cycle.
fn refuse(
    left: &[Option<Correlation>],
    mut wanted: BTreeMap<String, Vec<usize>>,
    taken: &BTreeMap<Arc<str>, Option<Origin>>,
    errors: &mut Vec<RuleError>,
) {
    let waits: BTreeSet<Arc<str>> = left.iter().flatten().flat_map(|waiting| keys_of(&waiting.header)).collect();
    // Start from the names that no remaining correlation has, and follow those that wait. The rest are in cycles.
    let mut missing: VecDeque<String> = wanted.keys().filter(|name| !waits.contains(name.as_str())).cloned().collect();
    let mut reported = BTreeSet::new();
    while let Some(name) = missing.pop_front() {
        let is_refused = taken.contains_key(name.as_str());
        for index in wanted.remove(&name).unwrap_or_default() {
            let Some(correlation) = &left[index] else { continue };
            let name = name.clone();
            let reason = if is_refused { Reason::RefusedRule { name } } else { Reason::UnknownRule { name } };
            errors.push(error_at(&correlation.header, reason));
            missing.extend(keys_of(&correlation.header).iter().map(ToString::to_string));
            reported.insert(index);
        }
    }
    let in_cycles = left.iter().enumerate().filter(|(index, _)| !reported.contains(index));
    errors.extend(in_cycles.filter_map(|(_, one)| Some(error_at(&one.as_ref()?.header, Reason::Circular))));
}

/// Returns a warning for each alias that is unused, has no field for one of the rules, or names an unlisted rule.
fn odd_aliases(set: &RuleSet, correlation: &Correlation, origins: &[Origin]) -> Vec<String> {
    let mut odd = Vec::new();
    let used: Vec<String> = correlation.group_by.iter().cloned().chain(correlation.kind.fields()).collect();
    let keys: Vec<Vec<Arc<str>>> = origins.iter().map(|origin| keys_of(set.header_at(*origin))).collect();
    for (alias, fields) in &correlation.aliases {
        if !used.contains(alias) {
            odd.push(format!("alias '{alias}' is unused"));
            continue;
        }
        let is_of = |keys: &[Arc<str>], name: &str| keys.iter().any(|key| &**key == name);
        for (rule, keys) in correlation.rules.iter().zip(&keys) {
            if !fields.keys().any(|name| name == rule || is_of(keys, name)) {
                odd.push(format!("alias '{alias}' has no field for rule '{rule}'"));
            }
        }
        for name in fields.keys() {
            if !correlation.rules.contains(name) && !keys.iter().any(|keys| is_of(keys, name)) {
                odd.push(format!("alias '{alias}' refers to rule '{name}', which the correlation does not list"));
            }
        }
    }
    odd
}

/// Links one correlation. Its rules stop raising alerts of their own, unless `generate` or their `alerts` is set.
fn plan(set: &mut RuleSet, correlation: Correlation, origins: &[Origin]) -> Result<CorrelationPlan, RuleError> {
    let odd_aliases = odd_aliases(set, &correlation, origins);
    let Correlation { mut header, kind, rules, group_by, aliases, defaults, timespan_ms, generate } = correlation;
    // Temporal types distinguish their rules, so the slot is the rule's first position in the list.
    let slot_of = |index: usize| {
        let first = origins.iter().position(|origin| *origin == origins[index]).unwrap_or(index);
        let first = u32::try_from(first).unwrap_or(u32::MAX);
        match origins[index] {
            _ if kind.is_about_rules() => first,
            // An event that several rules match counts once. Windows of several correlations count separately.
            Origin::Rule(_) => 0,
            Origin::Correlation(_) => first.saturating_add(1),
        }
    };
    let slots: Vec<u32> = (0..origins.len()).map(slot_of).collect();
    let shape = Shape::of(&kind, &slots).map_err(|reason| error_at(&header, reason))?;
    let values = kind.fields();
    // An on-close correlation reports at its window's end, so it delays those that it feeds by its timespan.
    let delay = |origin: &Origin| match origin {
        Origin::Rule(_) => 0,
        Origin::Correlation(index) => {
            let other = &set.correlations[*index];
            other.delay_ms.saturating_add(if other.shape.is_closed() { other.timespan_ms } else { 0 })
        }
    };
    let delay_ms = origins.iter().map(delay).max().unwrap_or(0);
    for origin in origins {
        match origin {
            Origin::Rule(index) => {
                set.rule_alerts[*index] &= generate || set.rules[*index].header.always_alerts;
            }
            Origin::Correlation(index) => {
                let other = Arc::make_mut(&mut set.correlations[*index]);
                other.alerts &= generate || other.header.always_alerts;
                other.feeds_others = true;
            }
        }
    }
    let mut feeds: Vec<Feed> = Vec::with_capacity(origins.len());
    for (index, origin) in origins.iter().enumerate() {
        if feeds.iter().any(|feed| feed.origin == *origin) {
            continue;
        }
        let own_keys = keys_of(set.header_at(*origin));
        let field = |name: &String| {
            let fields = aliases.get(name);
            let named = fields.and_then(|fields| {
                fields.get(&rules[index]).or_else(|| own_keys.iter().find_map(|key| fields.get(key.as_ref())))
            });
            let name = named.unwrap_or(name);
            // The pipeline translates the field names of a rule's author. A correlation's group key keeps its names.
            match origin {
                Origin::Rule(rule) => set.rules[*rule].taxonomy.event_names(name),
                Origin::Correlation(_) => vec![name.clone()],
            }
        };
        feeds.push(Feed {
            origin: *origin,
            slot: slots[index],
            group_fields: group_by.iter().map(field).collect(),
            value_fields: values.iter().map(field).collect(),
        });
    }
    let mut hash = IdHasher::new("holdfast sigma correlation resolved 2");
    hash.add_part(header.reference.semantic_hash.as_bytes());
    for origin in origins {
        hash.add_part(set.header_at(*origin).reference.semantic_hash.as_bytes());
    }
    // A pipeline may rename fields, which is not visible in the document.
    for feed in &feeds {
        for names in feed.group_fields.iter().chain(&feed.value_fields) {
            hash.add_part(&(names.len() as u64).to_be_bytes());
            for name in names {
                hash.add_part(name.as_bytes());
            }
        }
    }
    header.reference.semantic_hash = SemanticHash::from_hasher(hash);
    let alerts = true;
    let feeds_others = false;
    Ok(CorrelationPlan {
        header,
        shape,
        timespan_ms,
        group_by,
        defaults,
        feeds,
        slots,
        alerts,
        feeds_others,
        delay_ms,
        odd_aliases,
    })
}

impl RuleSet {
    /// Returns how far before an event other events may lie that affect the results for it, in milliseconds.
    pub fn reach_ms(&self) -> u64 {
        reaches(self).into_iter().max().unwrap_or(0)
    }
}

/// Returns for each correlation the maximum time between entries that affect each other, in this correlation or in
/// those that it feeds.
pub(crate) fn reaches(rules: &RuleSet) -> Vec<u64> {
    let mut reaches: Vec<u64> = Vec::with_capacity(rules.correlations.len());
    for (index, plan) in rules.correlations.iter().enumerate() {
        let below = feeders(rules, index).map(|other| reaches[other]).max().unwrap_or(0);
        reaches.push(plan.timespan_ms.saturating_add(below));
    }
    // The first pass adds up timespans along each chain; this one passes the totals back to the feeders.
    for index in (0..reaches.len()).rev() {
        for other in feeders(rules, index) {
            reaches[other] = reaches[other].max(reaches[index]);
        }
    }
    reaches
}

/// Returns the correlations that feed another one. They precede it in the list.
pub(crate) fn feeders(rules: &RuleSet, index: usize) -> impl Iterator<Item = usize> {
    rules.correlations[index].feeds.iter().filter_map(|feed| match feed.origin {
        Origin::Rule(_) => None,
        Origin::Correlation(other) => Some(other),
    })
}
