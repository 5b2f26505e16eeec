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
pub use built_in::{BUILT_IN_PREFIX, BuiltInOverride};
pub use events::event::TENANT_FIELD;
pub use files::{load_dir, load_tree};
pub use parts::PartChange;
pub use tenancy::{OTHER_TENANTS, RuleAssignments};

pub(crate) use build::{FileGroup, RuleSetBuilder};
pub(crate) use condition::{Condition, Term, WindowMeasure, from_fixed, is_within_bounds, to_fixed};
pub(crate) use files::{read_file, read_folder};
pub(crate) use fingerprint::semantic_key;
pub(crate) use tenancy::{Tenancy, TenantRuleView};

use crate::id::{IdHasher, SemanticHash};
use crate::matcher::RuleMatcher;
use crate::sigma::{Correlation, FieldNames, Rule, RuleError, RuleErrorKind, RuleHeader, SigmaFilter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The maximum number of rule files in a folder.
pub const FILES_MAX: usize = 10_000;
/// The maximum number of rules, correlations and filters in a set.
pub const RULES_MAX: usize = 50_000;
/// The maximum number of filters on one rule.
pub const FILTERS_PER_RULE_MAX: usize = 256;
/// The maximum memory for all rules of a set, in approximate bytes.
const COST_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// A rule or a correlation, by its index in the [`RuleSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RuleIndex {
    Rule(usize),
    Correlation(usize),
}

/// One of the rules that feed a correlation.
#[derive(Clone, Debug)]
pub(crate) struct Feed {
    pub(crate) input: RuleIndex,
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
    pub header: RuleHeader,
    pub(crate) condition: Condition,
    pub(crate) timespan_ms: u64,
    pub(crate) group_by: Vec<String>,
    /// The values of fields for events that lack them.
    pub(crate) defaults: BTreeMap<String, String>,
    pub(crate) feeds: Vec<Feed>,
    /// The slot of each rule in the correlation's list (see [`Feed::slot`]).
    pub(crate) slots: Vec<u32>,
    /// Whether it raises alerts itself or only feeds other correlations.
    pub(crate) raises_alerts: bool,
    pub(crate) feeds_others: bool,
    /// The maximum delay of its entries behind the watermark; not 0 if closed windows of other correlations feed it.
    pub(crate) delay_ms: u64,
    /// Warnings about its aliases.
    pub(crate) alias_warnings: Vec<String>,
}

impl CorrelationPlan {
    /// Returns whether it raises alerts itself or only feeds other correlations.
    pub fn raises_alerts(&self) -> bool {
        self.raises_alerts
    }
    /// Returns whether the correlation has no value fields, so that a distinct count counts rules instead of values.
    pub(crate) fn counts_rules(&self) -> bool {
        self.feeds.iter().all(|feed| feed.value_fields.is_empty())
    }
    /// Returns the default value of a field, given the names that events may use for it.
    pub(crate) fn default_value(&self, names: &[String]) -> Option<String> {
        names.iter().find_map(|name| self.defaults.get(name)).cloned()
    }
    /// Returns whether it reports only after the watermark has passed, because it or a feeding correlation is on-close.
    pub(crate) fn waits_for_watermark(&self) -> bool {
        self.condition.evaluates_on_close() || self.delay_ms > 0
    }
}

/// Rules and correlations, ready for a [`crate::engine::Detector`].
#[derive(Clone, Debug)]
pub struct RuleSet {
    pub(crate) field_names: FieldNames,
    pub(crate) rules: Vec<Rule>,
    /// Whether each rule raises alerts of its own.
    pub(crate) raises_alerts: Vec<bool>,
    /// The correlations. Each comes after those that feed it.
    pub(crate) correlations: Vec<Arc<CorrelationPlan>>,
    pub(crate) matcher: Arc<RuleMatcher>,
    /// The rules that apply to each tenant's events.
    pub(crate) tenancy: Tenancy,
    /// All filters, each with the number of rules that it narrows.
    pub(crate) filters: Vec<(SigmaFilter, usize)>,
    built_in_overrides: Vec<BuiltInOverride>,
}

impl Default for RuleSet {
    fn default() -> Self {
        let field_names = FieldNames::default();
        let matcher = Arc::new(RuleMatcher::compile(&[], &field_names, &BTreeSet::new()));
        let (rules, raises_alerts, correlations, tenancy, filters, built_in_overrides) = Default::default();
        Self { field_names, rules, raises_alerts, correlations, matcher, tenancy, filters, built_in_overrides }
    }
}

impl RuleSet {
    /// Compiles the rules into the matcher.
    fn compile(&mut self) {
        let feeds = self.correlations.iter().flat_map(|plan| &plan.feeds);
        let correlated_fields = feeds.flat_map(|feed| feed.group_fields.iter().chain(&feed.value_fields)).flatten();
        let mut read_names: BTreeSet<&str> = correlated_fields.map(String::as_str).collect();
        // These fields get slots only if matches are frequent. Without correlations each match is an alert, and so
        // rare.
        if !self.correlations.is_empty() {
            read_names
                .extend(crate::entity::entity_fields(None).map(|(name, _)| name).chain(crate::summary::SUMMARY_FIELDS));
        }
        self.matcher = Arc::new(RuleMatcher::compile(&self.rules, &self.field_names, &read_names));
    }

    /// Returns for each rule or correlation the correlations that it feeds, each with its position in their feeds.
    pub(crate) fn consumers(&self) -> BTreeMap<RuleIndex, Vec<(usize, usize)>> {
        let mut consumers: BTreeMap<RuleIndex, Vec<(usize, usize)>> = BTreeMap::new();
        for (correlation, plan) in self.correlations.iter().enumerate() {
            for (index, feed) in plan.feeds.iter().enumerate() {
                consumers.entry(feed.input).or_default().push((correlation, index));
            }
        }
        consumers
    }

    fn header_at(&self, rule_index: RuleIndex) -> &RuleHeader {
        match rule_index {
            RuleIndex::Rule(index) => &self.rules[index].header,
            RuleIndex::Correlation(index) => &self.correlations[index].header,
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
    pub fn filters(&self) -> &[(SigmaFilter, usize)] {
        &self.filters
    }
    /// Returns the compiled rules on single events.
    pub fn matcher(&self) -> &Arc<RuleMatcher> {
        &self.matcher
    }
    /// Returns whether a rule on single events raises alerts itself or only feeds correlations.
    pub fn raises_alerts(&self, rule: usize) -> bool {
        self.raises_alerts.get(rule).copied().unwrap_or(false)
    }
    /// Returns the properties of the first rule or correlation with this id or, if there is none, with this name.
    pub fn header(&self, name: &str) -> Option<&RuleHeader> {
        let by_name = || self.headers().find(|header| header.name.as_deref() == Some(name));
        self.headers().find(|header| &*header.reference.id == name).or_else(by_name)
    }
    /// Returns the rules on single events that make up the rule or correlation `id`, directly or through others.
    pub fn base_rules(&self, id: &str) -> Vec<&Rule> {
        let mut all_indexes: Vec<RuleIndex> = (0..self.rules.len()).map(RuleIndex::Rule).collect();
        all_indexes.extend((0..self.correlations.len()).map(RuleIndex::Correlation));
        let has_id = |rule_index: &RuleIndex| *self.header_at(*rule_index).reference.id == *id;
        let mut stack: Vec<RuleIndex> = all_indexes.into_iter().filter(has_id).collect();
        let mut indexes = BTreeSet::new();
        while let Some(rule_index) = stack.pop() {
            match rule_index {
                RuleIndex::Rule(index) => drop(indexes.insert(index)),
                RuleIndex::Correlation(index) => {
                    stack.extend(self.correlations[index].feeds.iter().map(|feed| feed.input))
                }
            }
        }
        indexes.into_iter().map(|index| &self.rules[index]).collect()
    }
    /// Returns the ids of all rules and correlations that raise alerts: not those in shadow or that only feed others.
    pub fn alerting_ids(&self) -> BTreeSet<Arc<str>> {
        let rules =
            self.rules.iter().zip(&self.raises_alerts).map(|(rule, raises_alerts)| (&rule.header, *raises_alerts));
        let headers = rules.chain(self.correlations.iter().map(|plan| (&plan.header, plan.raises_alerts)));
        let alerting = headers.filter(|(header, raises_alerts)| *raises_alerts && !header.is_shadow);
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
    fn with_shadow(&self, is_shadow: bool) -> Self {
        let mut set = self.clone();
        set.rules.iter_mut().for_each(|rule| rule.header.is_shadow = is_shadow);
        set.correlations.iter_mut().for_each(|plan| Arc::make_mut(plan).header.is_shadow = is_shadow);
        set
    }
    /// Returns the field names that rules use.
    pub fn field_names(&self) -> &FieldNames {
        &self.field_names
    }
}

fn id_and_name(header: &RuleHeader) -> Vec<Arc<str>> {
    let mut keys = vec![header.reference.id.clone()];
    keys.extend(header.name.clone().filter(|name| *name != header.reference.id));
    keys
}

fn error_at(header: &RuleHeader, reason: RuleErrorKind) -> RuleError {
    RuleError { file: header.file.clone(), line: header.line, reason }
}

/// Links correlations to their rules, each after those that feed it. `names` maps every id and name to its rule, or to
/// `None` for a correlation that is not linked yet.
fn link_correlations(
    set: &mut RuleSet,
    waiting: Vec<Correlation>,
    names: &mut BTreeMap<Arc<str>, Option<RuleIndex>>,
    errors: &mut Vec<RuleError>,
) {
    let mut waiting: Vec<Option<Correlation>> = waiting.into_iter().map(Some).collect();
    // For each missing name, the correlations that wait for it.
    let mut waiters: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    let mut ready: VecDeque<usize> = (0..waiting.len()).collect();
    while let Some(index) = ready.pop_front() {
        let Some(correlation) = waiting[index].take() else { continue };
        let lookup = |name: &String| names.get(name.as_str()).copied().flatten();
        // Park the correlation under the first name that is not linked yet; linking that name queues it again.
        if let Some(name) = correlation.rules.iter().find(|name| lookup(name).is_none()) {
            waiters.entry(name.clone()).or_default().push(index);
            waiting[index] = Some(correlation);
            continue;
        }
        let inputs: Vec<RuleIndex> = correlation.rules.iter().filter_map(lookup).collect();
        let keys = id_and_name(&correlation.header);
        match link_correlation(set, correlation, &inputs) {
            Ok(plan) => {
                let rule_index = RuleIndex::Correlation(set.correlations.len());
                set.correlations.push(Arc::new(plan));
                for key in keys {
                    ready.extend(waiters.remove(&*key).unwrap_or_default());
                    names.insert(key, Some(rule_index));
                }
            }
            Err(error) => errors.push(error),
        }
    }
    report_unlinked(&waiting, waiters, names, errors);
}

/// Reports why the remaining correlations cannot be linked: a rule that they need is missing or refused, or they refer
/// to each other in a cycle.
fn report_unlinked(
    unlinked: &[Option<Correlation>],
    mut waiters: BTreeMap<String, Vec<usize>>,
    names: &BTreeMap<Arc<str>, Option<RuleIndex>>,
    errors: &mut Vec<RuleError>,
) {
    let unlinked_names: BTreeSet<Arc<str>> =
        unlinked.iter().flatten().flat_map(|waiting| id_and_name(&waiting.header)).collect();
    // Start from the names that no remaining correlation has, and follow those that wait. The rest are in cycles.
    let mut missing: VecDeque<String> =
        waiters.keys().filter(|name| !unlinked_names.contains(name.as_str())).cloned().collect();
    let mut reported = BTreeSet::new();
    while let Some(name) = missing.pop_front() {
        let is_refused = names.contains_key(name.as_str());
        for index in waiters.remove(&name).unwrap_or_default() {
            let Some(correlation) = &unlinked[index] else { continue };
            let name = name.clone();
            let reason =
                if is_refused { RuleErrorKind::RefusedRule { name } } else { RuleErrorKind::UnknownRule { name } };
            errors.push(error_at(&correlation.header, reason));
            missing.extend(id_and_name(&correlation.header).iter().map(ToString::to_string));
            reported.insert(index);
        }
    }
    let in_cycles = unlinked.iter().enumerate().filter(|(index, _)| !reported.contains(index));
    errors.extend(
        in_cycles.filter_map(|(_, remaining)| Some(error_at(&remaining.as_ref()?.header, RuleErrorKind::Circular))),
    );
}

/// Returns a warning for each alias that is unused, has no field for one of the rules, or names an unlisted rule.
fn find_alias_warnings(set: &RuleSet, correlation: &Correlation, inputs: &[RuleIndex]) -> Vec<String> {
    let mut warnings = Vec::new();
    let used: Vec<String> = correlation.group_by.iter().cloned().chain(correlation.kind.value_fields()).collect();
    let keys: Vec<Vec<Arc<str>>> = inputs.iter().map(|input| id_and_name(set.header_at(*input))).collect();
    for (alias, fields) in &correlation.aliases {
        if !used.contains(alias) {
            warnings.push(format!("alias '{alias}' is unused"));
            continue;
        }
        let has_name = |keys: &[Arc<str>], name: &str| keys.iter().any(|key| &**key == name);
        for (rule, keys) in correlation.rules.iter().zip(&keys) {
            if !fields.keys().any(|name| name == rule || has_name(keys, name)) {
                warnings.push(format!("alias '{alias}' has no field for rule '{rule}'"));
            }
        }
        for name in fields.keys() {
            if !correlation.rules.contains(name) && !keys.iter().any(|keys| has_name(keys, name)) {
                warnings.push(format!("alias '{alias}' refers to rule '{name}', which the correlation does not list"));
            }
        }
    }
    warnings
}

/// Links one correlation. Its rules stop raising alerts of their own, unless it has `generate: true` or they have
/// `alerts: true`.
fn link_correlation(
    set: &mut RuleSet,
    correlation: Correlation,
    inputs: &[RuleIndex],
) -> Result<CorrelationPlan, RuleError> {
    let alias_warnings = find_alias_warnings(set, &correlation, inputs);
    let Correlation { mut header, kind, rules, group_by, aliases, defaults, timespan_ms, generate } = correlation;
    // Temporal types distinguish their rules, so the slot is the rule's first position in the list.
    let slot_of = |index: usize| {
        let first = inputs.iter().position(|input| *input == inputs[index]).unwrap_or(index);
        let first = u32::try_from(first).unwrap_or(u32::MAX);
        match inputs[index] {
            _ if kind.is_temporal() => first,
            // An event that several rules match counts once. Windows of several correlations count separately.
            RuleIndex::Rule(_) => 0,
            RuleIndex::Correlation(_) => first.saturating_add(1),
        }
    };
    let slots: Vec<u32> = (0..inputs.len()).map(slot_of).collect();
    let condition = Condition::compile(&kind, &slots).map_err(|reason| error_at(&header, reason))?;
    let values = kind.value_fields();
    // An on-close correlation reports at its window's end, so it delays those that it feeds by its timespan.
    let delay = |input: &RuleIndex| match input {
        RuleIndex::Rule(_) => 0,
        RuleIndex::Correlation(index) => {
            let other = &set.correlations[*index];
            other.delay_ms.saturating_add(if other.condition.evaluates_on_close() { other.timespan_ms } else { 0 })
        }
    };
    let delay_ms = inputs.iter().map(delay).max().unwrap_or(0);
    for input in inputs {
        match input {
            RuleIndex::Rule(index) => {
                set.raises_alerts[*index] &= generate || set.rules[*index].header.always_alerts;
            }
            RuleIndex::Correlation(index) => {
                let other = Arc::make_mut(&mut set.correlations[*index]);
                other.raises_alerts &= generate || other.header.always_alerts;
                other.feeds_others = true;
            }
        }
    }
    let mut feeds: Vec<Feed> = Vec::with_capacity(inputs.len());
    for (index, input) in inputs.iter().enumerate() {
        if feeds.iter().any(|feed| feed.input == *input) {
            continue;
        }
        let input_keys = id_and_name(set.header_at(*input));
        let field = |name: &String| {
            let fields = aliases.get(name);
            let aliased = fields.and_then(|fields| {
                fields.get(&rules[index]).or_else(|| input_keys.iter().find_map(|key| fields.get(key.as_ref())))
            });
            let name = aliased.unwrap_or(name);
            // The pipeline translates the field names of a rule's author. A correlation's group key keeps its names.
            match input {
                RuleIndex::Rule(rule) => set.rules[*rule].taxonomy.event_names(name),
                RuleIndex::Correlation(_) => vec![name.clone()],
            }
        };
        feeds.push(Feed {
            input: *input,
            slot: slots[index],
            group_fields: group_by.iter().map(field).collect(),
            value_fields: values.iter().map(field).collect(),
        });
    }
    let mut hash = IdHasher::new("holdfast sigma correlation resolved 2");
    hash.add_part(header.reference.semantic_hash.as_bytes());
    for input in inputs {
        hash.add_part(set.header_at(*input).reference.semantic_hash.as_bytes());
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
    let raises_alerts = true;
    let feeds_others = false;
    Ok(CorrelationPlan {
        header,
        condition,
        timespan_ms,
        group_by,
        defaults,
        feeds,
        slots,
        raises_alerts,
        feeds_others,
        delay_ms,
        alias_warnings,
    })
}

impl RuleSet {
    /// Returns how far before an event other events may lie that affect the results for it, in milliseconds.
    pub fn reach_ms(&self) -> u64 {
        correlation_reaches(self).into_iter().max().unwrap_or(0)
    }
}

/// Returns for each correlation the maximum time between entries that affect each other, in this correlation or in
/// those that it feeds.
pub(crate) fn correlation_reaches(rules: &RuleSet) -> Vec<u64> {
    let mut reaches_ms: Vec<u64> = Vec::with_capacity(rules.correlations.len());
    for (index, plan) in rules.correlations.iter().enumerate() {
        let input_reach_ms = input_correlations(rules, index).map(|other| reaches_ms[other]).max().unwrap_or(0);
        reaches_ms.push(plan.timespan_ms.saturating_add(input_reach_ms));
    }
    // The first pass adds up timespans along each chain; this one passes the totals back to the feeders.
    for index in (0..reaches_ms.len()).rev() {
        for other in input_correlations(rules, index) {
            reaches_ms[other] = reaches_ms[other].max(reaches_ms[index]);
        }
    }
    reaches_ms
}

/// Returns the correlations that feed another one. They precede it in the list.
pub(crate) fn input_correlations(rules: &RuleSet, index: usize) -> impl Iterator<Item = usize> {
    rules.correlations[index].feeds.iter().filter_map(|feed| match feed.input {
        RuleIndex::Rule(_) => None,
        RuleIndex::Correlation(other) => Some(other),
    })
}
