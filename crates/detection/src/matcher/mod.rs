//! The rule matcher: all rules on single events, compiled to be evaluated together. It serves live events, backtests
//! and hunts.
//!
//! Rules are split by log source. They share identical tests on fields, so each test runs once for each event. Probes
//! (combined prefilters) find the few rules that may match, and only these are evaluated. A [`RuleMatcher`] is
//! immutable and shared; a [`MatchWorker`] holds the state that changes while it runs. The matcher must agree with
//! [`Rule::matches`] on every event.
//!
//! A raw event takes one of two paths. On the fast path its bytes are scanned for the fields that rules test, and no
//! [`Event`] is built. An event that the scanner cannot read exactly is normalised first, which is the slow path.
//!
//! Start at [`RuleMatcher::run_raw_for`]. `scan`, `intake` and `audit` put an event's values into `slots`; `probe`
//! finds candidate rules by their `prefilter`; `steps` and `predicate` evaluate them.

mod audit;
mod escape;
mod intake;
mod item;
mod literal;
pub(crate) mod predicate;
mod prefilter;
mod probe;
mod scan;
mod scanned;
mod slots;
mod source;
pub(crate) mod steps;

use crate::matched::EventHeader;
use crate::sigma::tree::ConditionNode;
use crate::sigma::{FieldId, FieldNames, LogSourceFilter, Rule};
use audit::AuditFields;
use events::event::RAW_SIZE_BYTES_MAX;
use events::normalise::{OWN_PRODUCT, normalise_for};
use events::{Event, EventOwner, LogSource, RawEvent, RejectedEvent, SourceKind};
use intake::{EventOrigin, ScanSummary, SeenPaths, SystemFields};
use item::SlowPath;
use predicate::Predicates;
use probe::Probes;
use rustc_hash::FxHashMap;
use scanned::ScannedEvent;
use serde::Serialize;
use slots::{FieldIndex, FieldSlots};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use steps::{MATCH, NO_MATCH, Steps};

/// The maximum number of log sources whose rules a worker caches.
const CACHED_SOURCES_MAX: usize = 1_024;

/// Compiled rules.
#[derive(Debug)]
pub struct RuleMatcher {
    index: FieldIndex,
    field_count: usize,
    /// The fields that are read after a match. Those that no rule tests have slots beyond `field_count`.
    read_fields: Vec<FieldId>,
    slot_count: usize,
    system: SystemFields,
    audit: AuditFields,
    /// Whether a rule for audit events looks at every value. If so, audit events take the slow path.
    audit_has_keywords: bool,
    predicates: Predicates,
    steps: Steps,
    /// The first step of each rule.
    entry_steps: Vec<u32>,
    groups: Vec<SourceGroup>,
}

/// The rules for one log source.
#[derive(Debug)]
struct SourceGroup {
    source: LogSourceFilter,
    probes: Probes,
}

/// The size of a matcher, for reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MatcherSize {
    pub rules: usize,
    /// The number of log sources by which they are split.
    pub sources: usize,
    /// The number of fields that they test.
    pub fields: usize,
    /// The number of distinct tests on fields.
    pub predicates: usize,
    pub steps: usize,
    /// The number of rules without a prefilter. They are evaluated for every event of their log source.
    #[serde(rename = "unwitnessed")]
    pub without_prefilter: usize,
    /// The size of the automata that find candidates, in bytes.
    pub automata_bytes: usize,
}

/// The mutable state of a matcher in one thread. A worker may only be used with the matcher that created it.
#[derive(Debug, Default)]
pub struct MatchWorker {
    /// The latest records of auditd, which complete those that follow.
    pub(crate) merger: events::normalise::products::MultiLineMerger,
    slots: FieldSlots,
    /// The last result of each predicate.
    results: Vec<CachedResult>,
    /// For each rule, the last generation in which it was a candidate.
    last_candidate_at: Vec<u32>,
    /// The number of the current event. Entries of `results` and `last_candidate_at` from another generation are stale,
    /// so neither has to be cleared between events.
    generation: u32,
    candidates: Vec<u32>,
    hits: Vec<u32>,
    origin: EventOrigin,
    paths: SeenPaths,
    path: String,
    /// A cache: the indexes into [`RuleMatcher::groups`] for each log source key (see `source`).
    groups: FxHashMap<Box<str>, Arc<[u32]>>,
    evaluated_count: u64,
    slow_path_count: u64,
}

/// The result of a predicate in the lowest bit, and above it the generation for which it is valid.
#[derive(Clone, Copy, Debug, Default)]
struct CachedResult(u32);

impl CachedResult {
    /// The highest generation that fits.
    const GENERATION_MAX: u32 = u32::MAX >> 1;

    fn new(generation: u32, holds: bool) -> Self {
        Self(generation << 1 | u32::from(holds))
    }
    fn get(self, generation: u32) -> Option<bool> {
        (self.0 >> 1 == generation).then_some(self.0 & 1 == 1)
    }
}

impl MatchWorker {
    /// Returns the rules that matched the last event, as ascending positions in the rule set.
    pub fn hits(&self) -> impl ExactSizeIterator<Item = usize> {
        self.hits.iter().map(|rule| *rule as usize)
    }
    pub(crate) fn reclaim_slots(&mut self, event: ScannedEvent<'_>) {
        self.slots = event.slots;
    }
    /// Returns the number of candidate rules that were evaluated so far.
    pub fn evaluated_count(&self) -> u64 {
        self.evaluated_count
    }
    /// Returns the product of the last raw event. Valid only if the event took the fast path.
    pub(crate) fn product(&self) -> Option<&str> {
        self.origin.source.split('\0').next().and_then(|product| product.strip_prefix('='))
    }
    /// Returns the host that wrote the last raw event, empty if it names none. Valid only if it took the fast path.
    pub(crate) fn host(&self) -> &str {
        &self.origin.host
    }
    /// Returns the number of raw events that took the slow path.
    pub fn slow_path_count(&self) -> u64 {
        self.slow_path_count
    }
}

/// The result of matching a raw event.
#[derive(Debug)]
pub struct ScanResult {
    /// The time of the event in milliseconds since 1970.
    pub time_ms: u64,
    /// The normalised event, if the raw event took the slow path.
    pub event: Option<Event>,
}

impl RuleMatcher {
    /// Compiles rules whose fields are numbered by `names`. `read_names` are the fields that are often read after a
    /// match.
    pub fn compile(rules: &[Rule], names: &FieldNames, read_names: &BTreeSet<&str>) -> Self {
        let mut names = names.clone();
        let system = SystemFields::new(&mut names);
        let field_count = names.len();
        let read_fields = read_names.iter().map(|name| names.intern(name)).collect();
        let mut predicates = Predicates::default();
        let mut steps = Steps::default();
        let mut entry_steps = Vec::with_capacity(rules.len());
        let mut groups: BTreeMap<&LogSourceFilter, Vec<(u32, Option<prefilter::Prefilter>)>> = BTreeMap::new();
        for (index, rule) in rules.iter().enumerate() {
            entry_steps.push(steps.flatten(&rule.conditions, &mut predicates));
            let condition = ConditionNode::Any(rule.conditions.clone());
            let index = u32::try_from(index).expect("rule count fits u32");
            groups.entry(&rule.source).or_default().push((index, prefilter::from_condition(&condition)));
        }
        predicates.seal();
        steps.seal();
        let has_keywords = |rule: &&Rule| rule.conditions.iter().any(uses_keywords);
        let audit_source =
            LogSource { product: Some(OWN_PRODUCT.into()), services: vec!["audit".into()], ..LogSource::default() };
        let index = FieldIndex::new(names.names(), rules.iter().any(|rule| has_keywords(&rule)));
        Self {
            audit: AuditFields::new(&index),
            audit_has_keywords: rules.iter().filter(has_keywords).any(|rule| rule.source.matches(&audit_source)),
            index,
            field_count,
            read_fields,
            slot_count: names.len(),
            system,
            predicates,
            steps,
            entry_steps,
            groups: groups
                .into_iter()
                .map(|(source, rules)| SourceGroup { source: source.clone(), probes: Probes::new(rules) })
                .collect(),
        }
    }

    pub fn size(&self) -> MatcherSize {
        MatcherSize {
            rules: self.entry_steps.len(),
            sources: self.groups.len(),
            fields: self.field_count,
            predicates: self.predicates.len(),
            steps: self.steps.len(),
            without_prefilter: self.groups.iter().map(|group| group.probes.unfiltered_count()).sum(),
            automata_bytes: self.groups.iter().map(|group| group.probes.size_bytes()).sum(),
        }
    }

    /// Returns a worker for one thread.
    pub fn new_worker(&self) -> MatchWorker {
        MatchWorker {
            slots: FieldSlots::new(self.slot_count),
            results: vec![CachedResult::default(); self.predicates.len()],
            last_candidate_at: vec![0; self.entry_steps.len()],
            ..MatchWorker::default()
        }
    }

    /// Finds the rules that match an event.
    pub fn run(&self, worker: &mut MatchWorker, event: &Event) {
        let groups = self.groups_for(worker, &event.logsource);
        if groups.is_empty() {
            worker.hits.clear();
            return;
        }
        worker.slots.fill(&self.index, event);
        self.evaluate(worker, &groups);
    }

    /// Finds the rules that match a raw event, if possible without normalising it.
    ///
    /// # Errors
    /// Returns a dead letter if the event cannot be normalised.
    pub fn run_raw(&self, worker: &mut MatchWorker, raw: &RawEvent) -> Result<ScanResult, RejectedEvent> {
        self.run_raw_for(worker, raw, EventOwner::FromEvent)
    }

    /// Finds the rules that match a raw event that belongs to `owner`.
    ///
    /// # Errors
    /// Returns a dead letter if the event cannot be normalised.
    pub fn run_raw_for(
        &self,
        worker: &mut MatchWorker,
        raw: &RawEvent,
        owner: EventOwner<'_>,
    ) -> Result<ScanResult, RejectedEvent> {
        match self.scan_raw(worker, raw, owner) {
            Ok(ScanSummary { time_ms }) => {
                let groups = match worker.groups.get(worker.origin.source.as_str()) {
                    Some(groups) => Arc::clone(groups),
                    None => {
                        let source = source::parse_key(&worker.origin.source);
                        self.cache_groups(worker, &source)
                    }
                };
                self.evaluate(worker, &groups);
                Ok(ScanResult { time_ms, event: None })
            }
            Err(SlowPath) => {
                worker.hits.clear();
                worker.slow_path_count += 1;
                let mut event = normalise_for(raw, owner)?;
                worker.merger.merge(&mut event);
                self.run(worker, &event);
                Ok(ScanResult { time_ms: event.time_ms, event: Some(event) })
            }
        }
    }

    /// Returns the raw event that has just taken the fast path. It holds the worker's slots until
    /// [`MatchWorker::reclaim_slots`].
    pub(crate) fn scanned_event<'a>(
        &'a self,
        worker: &mut MatchWorker,
        raw: &'a RawEvent,
        owner: EventOwner<'a>,
        time_ms: u64,
    ) -> ScannedEvent<'a> {
        let mut slots = std::mem::take(&mut worker.slots);
        self.read_fields.iter().for_each(|field| slots.prepare_text(*field));
        let (class_uid, activity_id) = self.system.class_and_activity(&slots);
        let sequence = raw.position.as_ref().map(|position| position.sequence);
        let header = EventHeader { id: raw.id(), time_ms, sequence, class_uid, activity_id };
        ScannedEvent { header, slots, index: &self.index, raw, owner, normalised: OnceCell::new() }
    }

    fn scan_raw(
        &self,
        worker: &mut MatchWorker,
        raw: &RawEvent,
        owner: EventOwner<'_>,
    ) -> Result<ScanSummary, SlowPath> {
        let MatchWorker { slots, paths, path, origin, .. } = worker;
        origin.host.clear();
        match raw.source {
            _ if raw.bytes.len() > RAW_SIZE_BYTES_MAX => Err(SlowPath),
            SourceKind::Audit if !self.audit_has_keywords && owner == EventOwner::FromEvent => {
                audit::scan_audit(&raw.bytes, &self.audit, path, slots, origin)
            }
            SourceKind::Ndjson => {
                let summary =
                    intake::scan_ndjson(&raw.bytes, raw.received_ms, &self.index, &self.system, paths, slots, origin)?;
                self.system.add_owner(owner, slots)?;
                Ok(summary)
            }
            SourceKind::Audit
            | SourceKind::Syslog
            | SourceKind::Otlp
            | SourceKind::Badge
            | SourceKind::Parsed
            | SourceKind::MatchRecord
            | SourceKind::SyslogFrom => Err(SlowPath),
        }
    }

    /// Fills `worker.hits`: the probes of the `groups` name candidates, and each candidate is evaluated once.
    fn evaluate(&self, worker: &mut MatchWorker, groups: &[u32]) {
        worker.hits.clear();
        worker.candidates.clear();
        worker.generation += 1;
        if worker.generation > CachedResult::GENERATION_MAX {
            worker.generation = 1;
            worker.results.fill(CachedResult::default());
            worker.last_candidate_at.fill(0);
        }
        let MatchWorker { slots, last_candidate_at, generation, candidates, .. } = worker;
        for group in groups {
            self.groups[*group as usize].probes.search(slots, &mut |rule| {
                let last_candidate_at = &mut last_candidate_at[rule as usize];
                if *last_candidate_at != *generation {
                    *last_candidate_at = *generation;
                    candidates.push(rule);
                }
            });
        }
        worker.candidates.sort_unstable();
        worker.evaluated_count += worker.candidates.len() as u64;
        let candidates = std::mem::take(&mut worker.candidates);
        for rule in &candidates {
            if self.rule_matches(worker, self.entry_steps[*rule as usize]) {
                worker.hits.push(*rule);
            }
        }
        worker.candidates = candidates;
    }

    /// Follows a rule's steps to `MATCH` or `NO_MATCH`, the two highest numbers. Each step leads to an earlier one, so
    /// the loop ends.
    fn rule_matches(&self, worker: &mut MatchWorker, entry: u32) -> bool {
        let mut step_index = entry;
        while step_index < NO_MATCH {
            let step = self.steps.get(step_index);
            let result = &mut worker.results[step.predicate as usize];
            let holds = result.get(worker.generation).unwrap_or_else(|| {
                let holds = self.predicates.get(step.predicate).holds(&mut worker.slots);
                *result = CachedResult::new(worker.generation, holds);
                holds
            });
            step_index = if holds { step.on_true } else { step.on_false };
        }
        step_index == MATCH
    }

    /// Returns the groups of rules for a log source, from the cache unless the source has no unambiguous key.
    fn groups_for(&self, worker: &mut MatchWorker, source: &LogSource) -> Arc<[u32]> {
        let MatchWorker { origin: EventOrigin { source: key, .. }, groups, .. } = worker;
        if !source::write_key(source, key) {
            return self.groups_matching_source(source);
        }
        match groups.get(key.as_str()) {
            Some(groups) => Arc::clone(groups),
            None => self.cache_groups(worker, source),
        }
    }

    fn cache_groups(&self, worker: &mut MatchWorker, source: &LogSource) -> Arc<[u32]> {
        if worker.groups.len() >= CACHED_SOURCES_MAX {
            worker.groups.clear();
        }
        let groups = self.groups_matching_source(source);
        worker.groups.insert(worker.origin.source.as_str().into(), Arc::clone(&groups));
        groups
    }

    fn groups_matching_source(&self, source: &LogSource) -> Arc<[u32]> {
        (0_u32..).zip(&self.groups).filter(|(_, group)| group.source.matches(source)).map(|(index, _)| index).collect()
    }
}

/// Returns whether a rule has no prefilter, so that it must be evaluated for every event.
pub(crate) fn has_no_prefilter(rule: &Rule) -> bool {
    prefilter::from_condition(&ConditionNode::Any(rule.conditions.clone())).is_none()
}

fn uses_keywords(node: &ConditionNode) -> bool {
    match node {
        ConditionNode::All(nodes) | ConditionNode::Any(nodes) => nodes.iter().any(uses_keywords),
        ConditionNode::Not(inner) => uses_keywords(inner),
        ConditionNode::Selection(selection) => uses_keywords(&selection.node),
        ConditionNode::Field(test) => test.field == FieldId::ANY,
    }
}
