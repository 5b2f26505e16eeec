//! Construction of rule sets from groups of files. Each group is for the platform, for tenants, or for one tenant.
//!
//! Each group has its own names. A tenant's rules may refer to rules of other groups that the tenant has, but never
//! change them. If a tenant's filter narrows such a rule, the tenant gets a copy and all others keep the original.

use super::bitmap::Bitmap;
use super::{
    COST_BYTES_MAX, FILTERS_PER_RULE_MAX, RULES_MAX, RuleIndex, RuleSet, Tenancy, error_at, id_and_name,
    link_correlations,
};
use crate::id::{IdHasher, SemanticHash};
use crate::sigma::budget::{FILE_COST_BYTES_MAX, MemoryBudget, PART_COST_BYTES};
use crate::sigma::tree::Selection;
use crate::sigma::{
    Audience, Correlation, FilterTarget, Pipeline, RuleDocument, RuleError, RuleErrorKind, RuleHeader, SigmaFilter,
    Taxonomy, parse_with,
};
use events::event::TENANT_FIELD;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Names and ids with the rules that they refer to. `None` stands for a correlation that is not linked yet.
pub(super) type NameTable = BTreeMap<Arc<str>, Option<RuleIndex>>;

/// Reads rule files, given as pairs of name and text.
pub fn load_texts(files: Vec<(String, String)>) -> (RuleSet, Vec<RuleError>) {
    load_texts_with(files, &Pipeline::default())
}

/// Reads rule files, given as pairs of name and text, and applies a pipeline.
pub fn load_texts_with(files: Vec<(String, String)>, pipeline: &Pipeline) -> (RuleSet, Vec<RuleError>) {
    let mut builder = RuleSetBuilder::default();
    builder.add_group(files, &Arc::new(pipeline.clone()), RULES_MAX);
    builder.finish(Tenancy::default())
}

/// The rules and names of a group of files.
#[derive(Debug)]
pub(crate) struct FileGroup {
    pub(super) names: NameTable,
    pub(crate) rules: Range<usize>,
    pub(super) correlations: Range<usize>,
}

/// A rule set under construction.
#[derive(Debug, Default)]
pub(crate) struct RuleSetBuilder {
    pub(super) set: RuleSet,
    pub(crate) errors: Vec<RuleError>,
    /// The built-in rules, by their own names.
    pub(super) built_in: BTreeMap<Arc<str>, RuleIndex>,
    document_count: usize,
    cost_bytes: usize,
}

/// The correlations and filters of a group.
#[derive(Default)]
pub(super) struct UnlinkedDocuments {
    pub(super) correlations: Vec<Correlation>,
    pub(super) filters: Vec<SigmaFilter>,
}

impl RuleSetBuilder {
    /// Adds a group of files for the platform.
    pub(crate) fn add_group(
        &mut self,
        files: Vec<(String, String)>,
        pipeline: &Arc<Pipeline>,
        rules_max: usize,
    ) -> FileGroup {
        let first_rule = self.set.rules.len();
        let first_correlation = self.set.correlations.len();
        let mut names = NameTable::new();
        let unlinked = self.parse_files(files, pipeline, &mut names, rules_max);
        for filter in &unlinked.filters {
            let indexes = self.filter_targets(filter, &names, first_rule..self.set.rules.len());
            self.apply_filter(filter, pipeline, indexes);
        }
        self.set.raises_alerts.resize(self.set.rules.len(), true);
        link_correlations(&mut self.set, unlinked.correlations, &mut names, &mut self.errors);
        FileGroup {
            names,
            rules: first_rule..self.set.rules.len(),
            correlations: first_correlation..self.set.correlations.len(),
        }
    }

    /// Assigns a group to tenants. Each tenant's events are then counted separately.
    pub(crate) fn assign(&mut self, group: &FileGroup, audience: &Audience, owner: &str) {
        for rule in &mut self.set.rules[group.rules.clone()] {
            rule.header.audience = audience.clone();
        }
        for plan in &mut self.set.correlations[group.correlations.clone()] {
            let plan = Arc::make_mut(plan);
            if std::mem::take(&mut plan.header.across_regions) {
                let feature = "across_regions in rules for tenants (they run in each region separately)".to_owned();
                self.errors.push(error_at(&plan.header, RuleErrorKind::Unsupported { feature }));
            }
            plan.header.audience = audience.clone();
            plan.group_by.insert(0, TENANT_FIELD.to_owned());
            plan.feeds.iter_mut().for_each(|feed| feed.group_fields.insert(0, vec![TENANT_FIELD.to_owned()]));
            let mut hash = IdHasher::new("holdfast sigma correlation for tenants 1");
            hash.add_part(plan.header.reference.semantic_hash.as_bytes()).add_part(owner.as_bytes());
            plan.header.reference.semantic_hash = SemanticHash::from_hasher(hash);
        }
    }

    /// Puts a group in shadow, so that it counts its alerts without raising them.
    pub(crate) fn set_shadow(&mut self, group: &FileGroup) {
        self.set.rules[group.rules.clone()].iter_mut().for_each(|rule| rule.header.is_shadow = true);
        let plans = &mut self.set.correlations[group.correlations.clone()];
        plans.iter_mut().for_each(|plan| Arc::make_mut(plan).header.is_shadow = true);
    }

    /// Adds a tenant's own files. `visible` holds the groups of its packs. `view` holds the tenant's rules from these
    /// groups; on return it holds all rules of the tenant.
    pub(crate) fn add_for_tenant(
        &mut self,
        (files, pipeline): (Vec<(String, String)>, &Arc<Pipeline>),
        tenant: &str,
        visible: &[&FileGroup],
        view: &mut Bitmap,
        rules_max: usize,
    ) {
        let first_rule = self.set.rules.len();
        let first_correlation = self.set.correlations.len();
        let mut names: NameTable = visible.iter().flat_map(|group| group.names.clone()).collect();
        let unlinked = self.parse_files(files, pipeline, &mut names, rules_max);
        // Rules below `first_rule` are shared. The tenant's own follow, and its copies are appended after them.
        let own_rules = first_rule..self.set.rules.len();
        self.set.raises_alerts.resize(self.set.rules.len(), true);
        // Maps each shared rule that a filter narrows to the tenant's private copy.
        let mut copies: BTreeMap<usize, usize> = BTreeMap::new();
        for filter in &unlinked.filters {
            let shared: Vec<usize> = (0..first_rule).filter(|index| view.contains(*index)).collect();
            let mut narrowed = Vec::new();
            for index in self.filter_targets(filter, &names, shared.into_iter().chain(own_rules.clone())) {
                if own_rules.contains(&index) {
                    narrowed.push(index);
                    continue;
                }
                // A rule that the tenant has disabled stays disabled.
                if !view.contains(index) {
                    continue;
                }
                if !copies.contains_key(&index) {
                    if own_rules.len() + copies.len() >= rules_max {
                        self.errors.push(error_at(&filter.header, RuleErrorKind::OverQuota { max: rules_max }));
                        break;
                    }
                    copies.insert(index, self.set.rules.len());
                    self.set.rules.push(self.set.rules[index].clone());
                    self.set.raises_alerts.push(self.set.raises_alerts[index]);
                }
                narrowed.push(copies[&index]);
            }
            self.apply_filter(filter, pipeline, narrowed);
        }
        self.substitute_copies(&copies, &mut names, visible, view);
        // Linking silences the rules that feed a correlation. A tenant must not silence shared rules: restore them.
        let saved_rules: Vec<bool> = self.set.raises_alerts[..first_rule].to_vec();
        let saved_correlations: Vec<bool> = self.set.correlations.iter().map(|plan| plan.raises_alerts).collect();
        link_correlations(&mut self.set, unlinked.correlations, &mut names, &mut self.errors);
        self.set.raises_alerts[..first_rule].copy_from_slice(&saved_rules);
        let plans = self.set.correlations.iter_mut().zip(saved_correlations);
        for (plan, was_alerting) in plans.filter(|(plan, was_alerting)| plan.raises_alerts != *was_alerting) {
            Arc::make_mut(plan).raises_alerts = was_alerting;
        }
        own_rules.for_each(|index| view.set(index, true));
        let group = FileGroup {
            names,
            rules: first_rule..self.set.rules.len(),
            correlations: first_correlation..self.set.correlations.len(),
        };
        self.assign(&group, &Audience::Tenant(tenant.into()), tenant);
    }

    /// Puts the tenant's copies into its view in place of the originals, and lets them feed the same correlations.
    fn substitute_copies(
        &mut self,
        copies: &BTreeMap<usize, usize>,
        names: &mut NameTable,
        visible: &[&FileGroup],
        view: &mut Bitmap,
    ) {
        for (index, copy) in copies {
            view.set(*index, false);
            view.set(*copy, true);
        }
        let copy_of = |rule_index| match rule_index {
            RuleIndex::Rule(index) => copies.get(&index).map(|copy| RuleIndex::Rule(*copy)),
            RuleIndex::Correlation(_) => None,
        };
        for rule_index in names.values_mut().flatten() {
            *rule_index = copy_of(*rule_index).unwrap_or(*rule_index);
        }
        for index in visible.iter().flat_map(|group| group.correlations.clone()) {
            let feeds = &self.set.correlations[index].feeds;
            let copied_feeds: Vec<_> = feeds
                .iter()
                .filter_map(|feed| Some(super::Feed { input: copy_of(feed.input)?, ..feed.clone() }))
                .collect();
            if !copied_feeds.is_empty() {
                Arc::make_mut(&mut self.set.correlations[index]).feeds.extend(copied_feeds);
            }
        }
    }

    /// Returns the rule set and the errors in its files.
    pub(crate) fn finish(mut self, tenancy: Tenancy) -> (RuleSet, Vec<RuleError>) {
        self.set.compile();
        self.set.tenancy = tenancy;
        (self.set, self.errors)
    }

    /// Removes a rule from a tenant's view by its id or name. Returns the id of that rule or correlation.
    pub(crate) fn disable(&self, id: &str, visible: &[&FileGroup], view: &mut Bitmap) -> Option<Arc<str>> {
        let header = match visible.iter().find_map(|group| *group.names.get(id)?)? {
            RuleIndex::Rule(index) => {
                view.set(index, false);
                &self.set.rules[index].header
            }
            RuleIndex::Correlation(index) => &self.set.correlations[index].header,
        };
        Some(Arc::clone(&header.reference.id))
    }

    /// Adds a filter's condition to rules, compiled once for each taxonomy (the log source and pipeline that determine
    /// a rule's field names). Stops at the first error or exceeded limit.
    pub(super) fn apply_filter(&mut self, filter: &SigmaFilter, pipeline: &Arc<Pipeline>, indexes: Vec<usize>) {
        let filter_taxonomy = Taxonomy { source: filter.source.clone(), pipeline: Arc::clone(pipeline) };
        let mut compiled: Vec<(Taxonomy, Arc<Selection>)> = Vec::new();
        let mut narrowed = 0;
        let mut indexes: Vec<Option<usize>> = indexes.into_iter().map(Some).collect();
        if indexes.is_empty() {
            // A filter without targets is compiled all the same, so that its errors are reported.
            indexes.push(None);
        }
        for index in indexes {
            let taxonomy = index.map_or(&filter_taxonomy, |index| &self.set.rules[index].taxonomy).clone();
            let cached =
                compiled.iter().find(|(cached, _)| cached.is_same(&taxonomy)).map(|(_, cached)| Arc::clone(cached));
            let mut budget = MemoryBudget::new(FILE_COST_BYTES_MAX.min(COST_BYTES_MAX - self.cost_bytes));
            let budget_before = budget.remaining_bytes();
            let condition = match cached {
                Some(cached) => cached,
                None => match filter.compile(&taxonomy, &mut self.set.field_names, &mut budget) {
                    Ok(condition) => {
                        compiled.push((taxonomy, Arc::clone(&condition)));
                        condition
                    }
                    Err(error) => {
                        self.errors.push(error);
                        break;
                    }
                },
            };
            self.cost_bytes += budget_before - budget.remaining_bytes();
            let Some(index) = index else { break };
            // The matcher contains the condition once for each rule.
            let cost_bytes = condition.node.size() * PART_COST_BYTES;
            let is_full = self.set.rules[index].filter_count() >= FILTERS_PER_RULE_MAX;
            if is_full || self.cost_bytes + cost_bytes > COST_BYTES_MAX {
                self.errors.push(error_at(&filter.header, RuleErrorKind::TooCostly));
                break;
            }
            self.cost_bytes += cost_bytes;
            self.set.rules[index].apply_filter(filter, condition);
            narrowed += 1;
        }
        self.set.filters.push((filter.clone(), narrowed));
    }

    /// Parses files and adds their rules within the limits. Returns the correlations and filters, to be linked later.
    pub(super) fn parse_files(
        &mut self,
        files: Vec<(String, String)>,
        pipeline: &Arc<Pipeline>,
        names: &mut NameTable,
        rules_max: usize,
    ) -> UnlinkedDocuments {
        let mut unlinked = UnlinkedDocuments::default();
        let mut group_count = 0;
        for (file, text) in files {
            let (documents, errors) = parse_with(&file.into(), &text, &mut self.set.field_names, pipeline);
            self.errors.extend(errors);
            for document in documents {
                self.document_count += 1;
                group_count += 1;
                let header = document_header(&document);
                let keys = id_and_name(header);
                let cost_bytes = if let RuleDocument::Rule(rule) = &document { rule.cost_bytes } else { 0 };
                let reason = if self.document_count > RULES_MAX {
                    Some(RuleErrorKind::TooManyRules)
                } else if self.cost_bytes + cost_bytes > COST_BYTES_MAX {
                    Some(RuleErrorKind::TooCostly)
                } else if group_count > rules_max {
                    Some(RuleErrorKind::OverQuota { max: rules_max })
                } else {
                    let name = keys.iter().find(|key| names.contains_key(*key));
                    name.map(|name| RuleErrorKind::Duplicate { name: name.to_string() })
                };
                if let Some(reason) = reason {
                    self.errors.push(error_at(header, reason));
                    continue;
                }
                self.cost_bytes += cost_bytes;
                let rule_index = match document {
                    RuleDocument::Rule(rule) => {
                        self.set.rules.push(rule);
                        Some(RuleIndex::Rule(self.set.rules.len() - 1))
                    }
                    RuleDocument::Correlation(correlation) => {
                        unlinked.correlations.push(correlation);
                        None
                    }
                    RuleDocument::Filter(filter) => {
                        unlinked.filters.push(filter);
                        continue;
                    }
                };
                names.extend(keys.into_iter().map(|key| (key, rule_index)));
            }
        }
        unlinked
    }

    /// Returns the rules that a filter targets. Reports an error for each name that refers to no rule on single events.
    pub(super) fn filter_targets(
        &mut self,
        filter: &SigmaFilter,
        names: &NameTable,
        candidates: impl Iterator<Item = usize>,
    ) -> Vec<usize> {
        let mut indexes: Vec<usize> = match &filter.target {
            FilterTarget::All => candidates.collect(),
            FilterTarget::Rules(target_names) => {
                let mut indexes = Vec::new();
                for name in target_names {
                    let reason = match names.get(name.as_str()) {
                        Some(Some(RuleIndex::Rule(index))) => {
                            indexes.push(*index);
                            continue;
                        }
                        // A correlation can be filtered only through the rules that feed it.
                        Some(_) => RuleErrorKind::NotFilterable { name: name.clone() },
                        None => RuleErrorKind::UnknownRule { name: name.clone() },
                    };
                    self.errors.push(error_at(&filter.header, reason));
                }
                indexes.sort_unstable();
                indexes.dedup();
                indexes
            }
        };
        indexes.retain(|index| filter.applies_to(&self.set.rules[*index]));
        indexes
    }
}

fn document_header(document: &RuleDocument) -> &RuleHeader {
    match document {
        RuleDocument::Rule(rule) => &rule.header,
        RuleDocument::Correlation(correlation) => &correlation.header,
        RuleDocument::Filter(filter) => &filter.header,
    }
}
