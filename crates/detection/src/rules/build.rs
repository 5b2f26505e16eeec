//! Construction of rule sets from groups of files. Each group is for the platform, for tenants, or for one tenant.
//!
//! Each group has its own names. A tenant's rules may refer to rules of other groups that the tenant has, but never
//! change them. If a tenant's filter narrows such a rule, the tenant gets a copy and all others keep the original.

use super::bitmap::Bitmap;
use super::{COST_BYTES_MAX, FILTERS_OF_RULE_MAX, Origin, RULES_MAX, RuleSet, Tenancy, error_at, keys_of, resolve};
use crate::id::{IdHasher, SemanticHash};
use crate::sigma::budget::{Budget, FILE_COST_BYTES_MAX, PART_COST_BYTES};
use crate::sigma::matcher::Selection;
use crate::sigma::{
    Audience, Correlation, Document, Filter, FilterTarget, Header, Pipeline, Reason, RuleError, Taxonomy, parse_with,
};
use events::event::TENANT_FIELD;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Names and ids with the rules that they refer to. `None` stands for a correlation that is not linked yet.
pub(super) type Taken = BTreeMap<Arc<str>, Option<Origin>>;

/// Reads rule files, given as pairs of name and text.
pub fn load_texts(files: Vec<(String, String)>) -> (RuleSet, Vec<RuleError>) {
    load_texts_with(files, &Pipeline::default())
}

/// Reads rule files, given as pairs of name and text, and applies a pipeline.
pub fn load_texts_with(files: Vec<(String, String)>, pipeline: &Pipeline) -> (RuleSet, Vec<RuleError>) {
    let mut builder = Builder::default();
    builder.add(files, &Arc::new(pipeline.clone()), RULES_MAX);
    builder.finish(Tenancy::default())
}

/// The rules and names of a group of files.
#[derive(Debug)]
pub(crate) struct Group {
    pub(super) taken: Taken,
    pub(crate) rules: Range<usize>,
    pub(super) correlations: Range<usize>,
}

/// A rule set under construction.
#[derive(Debug, Default)]
pub(crate) struct Builder {
    pub(super) set: RuleSet,
    pub(crate) errors: Vec<RuleError>,
    /// The built-in rules, by their own names.
    pub(super) built_in: BTreeMap<Arc<str>, Origin>,
    count: usize,
    cost_bytes: usize,
}

/// The correlations and filters of a group.
#[derive(Default)]
pub(super) struct Others {
    pub(super) correlations: Vec<Correlation>,
    pub(super) filters: Vec<Filter>,
}

impl Builder {
    /// Adds a group of files for the platform.
    pub(crate) fn add(&mut self, files: Vec<(String, String)>, pipeline: &Arc<Pipeline>, rules_max: usize) -> Group {
        let rules = self.set.rules.len();
        let correlations = self.set.correlations.len();
        let mut taken = Taken::new();
        let others = self.read(files, pipeline, &mut taken, rules_max);
        for filter in &others.filters {
            let indexes = self.targets(filter, &taken, rules..self.set.rules.len());
            self.narrow(filter, pipeline, indexes);
        }
        self.set.rule_alerts.resize(self.set.rules.len(), true);
        resolve(&mut self.set, others.correlations, &mut taken, &mut self.errors);
        Group { taken, rules: rules..self.set.rules.len(), correlations: correlations..self.set.correlations.len() }
    }

    /// Assigns a group to tenants. Each tenant's events are then counted separately.
    pub(crate) fn assign(&mut self, group: &Group, audience: &Audience, owner: &str) {
        for rule in &mut self.set.rules[group.rules.clone()] {
            rule.header.audience = audience.clone();
        }
        for plan in &mut self.set.correlations[group.correlations.clone()] {
            let plan = Arc::make_mut(plan);
            if std::mem::take(&mut plan.header.across_regions) {
                let what = "across_regions in rules for tenants (they run in each region separately)".to_owned();
                self.errors.push(error_at(&plan.header, Reason::Unsupported { what }));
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
    pub(crate) fn shadow(&mut self, group: &Group) {
        self.set.rules[group.rules.clone()].iter_mut().for_each(|rule| rule.header.shadow = true);
        let plans = &mut self.set.correlations[group.correlations.clone()];
        plans.iter_mut().for_each(|plan| Arc::make_mut(plan).header.shadow = true);
    }

    /// Adds a tenant's own files. `visible` holds the groups of its packs. `view` holds the tenant's rules from these
    /// groups; on return it holds all rules of the tenant.
    pub(crate) fn add_for_tenant(
        &mut self,
        (files, pipeline): (Vec<(String, String)>, &Arc<Pipeline>),
        tenant: &str,
        visible: &[&Group],
        view: &mut Bitmap,
        rules_max: usize,
    ) {
        let rules = self.set.rules.len();
        let correlations = self.set.correlations.len();
        let mut taken: Taken = visible.iter().flat_map(|group| group.taken.clone()).collect();
        let others = self.read(files, pipeline, &mut taken, rules_max);
        // Rules below `first_rule` are shared. The tenant's own follow, and its copies are appended after them.
        let own = rules..self.set.rules.len();
        self.set.rule_alerts.resize(self.set.rules.len(), true);
        // Maps each shared rule that a filter narrows to the tenant's private copy.
        let mut copies: BTreeMap<usize, usize> = BTreeMap::new();
        for filter in &others.filters {
            let shared: Vec<usize> = (0..rules).filter(|index| view.has(*index)).collect();
            let mut narrowed = Vec::new();
            for index in self.targets(filter, &taken, shared.into_iter().chain(own.clone())) {
                if own.contains(&index) {
                    narrowed.push(index);
                    continue;
                }
                // A rule that the tenant has disabled stays disabled.
                if !view.has(index) {
                    continue;
                }
                if !copies.contains_key(&index) {
                    if own.len() + copies.len() >= rules_max {
                        self.errors.push(error_at(&filter.header, Reason::OverQuota { max: rules_max }));
                        break;
                    }
                    copies.insert(index, self.set.rules.len());
                    self.set.rules.push(self.set.rules[index].clone());
                    self.set.rule_alerts.push(self.set.rule_alerts[index]);
                }
                narrowed.push(copies[&index]);
            }
            self.narrow(filter, pipeline, narrowed);
        }
        self.replace(&copies, &mut taken, visible, view);
        // Linking silences the rules that feed a correlation. A tenant must not silence shared rules: restore them.
        let alerts: Vec<bool> = self.set.rule_alerts[..rules].to_vec();
        let saved_correlations: Vec<bool> = self.set.correlations.iter().map(|plan| plan.alerts).collect();
        resolve(&mut self.set, others.correlations, &mut taken, &mut self.errors);
        self.set.rule_alerts[..rules].copy_from_slice(&alerts);
        let plans = self.set.correlations.iter_mut().zip(saved_correlations);
        for (plan, saved) in plans.filter(|(plan, saved)| plan.alerts != *saved) {
            Arc::make_mut(plan).alerts = saved;
        }
        own.for_each(|index| view.set(index, true));
        let group = Group {
            taken,
            rules: rules..self.set.rules.len(),
            correlations: correlations..self.set.correlations.len(),
        };
        self.assign(&group, &Audience::Tenant(tenant.into()), tenant);
    }

    /// Puts the tenant's copies into its view in place of the originals, and lets them feed the same correlations.
    fn replace(&mut self, copies: &BTreeMap<usize, usize>, taken: &mut Taken, visible: &[&Group], view: &mut Bitmap) {
        for (index, copy) in copies {
            view.set(*index, false);
            view.set(*copy, true);
        }
        let copy_of = |origin| match origin {
            Origin::Rule(index) => copies.get(&index).map(|copy| Origin::Rule(*copy)),
            Origin::Correlation(_) => None,
        };
        for origin in taken.values_mut().flatten() {
            *origin = copy_of(*origin).unwrap_or(*origin);
        }
        for index in visible.iter().flat_map(|group| group.correlations.clone()) {
            let feeds = &self.set.correlations[index].feeds;
            let more: Vec<_> =
                feeds.iter().filter_map(|f| Some(super::Feed { origin: copy_of(f.origin)?, ..f.clone() })).collect();
            if !more.is_empty() {
                Arc::make_mut(&mut self.set.correlations[index]).feeds.extend(more);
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
    pub(crate) fn disable(&self, id: &str, visible: &[&Group], view: &mut Bitmap) -> Option<Arc<str>> {
        let header = match visible.iter().find_map(|group| *group.taken.get(id)?)? {
            Origin::Rule(index) => {
                view.set(index, false);
                &self.set.rules[index].header
            }
            Origin::Correlation(index) => &self.set.correlations[index].header,
        };
        Some(Arc::clone(&header.reference.id))
    }

    /// Adds a filter's condition to rules, compiled once for each taxonomy (the log source and pipeline that determine
    /// a rule's field names). Stops at the first error or exceeded limit.
    pub(super) fn narrow(&mut self, filter: &Filter, pipeline: &Arc<Pipeline>, indexes: Vec<usize>) {
        let own = Taxonomy { source: filter.source.clone(), pipeline: Arc::clone(pipeline) };
        let mut compiled: Vec<(Taxonomy, Arc<Selection>)> = Vec::new();
        let mut narrowed = 0;
        let mut indexes: Vec<Option<usize>> = indexes.into_iter().map(Some).collect();
        if indexes.is_empty() {
            // A filter without targets is compiled all the same, so that its errors are reported.
            indexes.push(None);
        }
        for index in indexes {
            let taxonomy = index.map_or(&own, |index| &self.set.rules[index].taxonomy).clone();
            let known = compiled.iter().find(|(known, _)| known.is_same(&taxonomy)).map(|(_, known)| Arc::clone(known));
            let mut budget = Budget::new(FILE_COST_BYTES_MAX.min(COST_BYTES_MAX - self.cost_bytes));
            let before = budget.left();
            let condition = match known {
                Some(known) => known,
                None => match filter.condition(&taxonomy, &mut self.set.names, &mut budget) {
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
            self.cost_bytes += before - budget.left();
            let Some(index) = index else { break };
            // The matcher contains the condition once for each rule.
            let cost_bytes = condition.node.size() * PART_COST_BYTES;
            let is_full = self.set.rules[index].filters() >= FILTERS_OF_RULE_MAX;
            if is_full || self.cost_bytes + cost_bytes > COST_BYTES_MAX {
                self.errors.push(error_at(&filter.header, Reason::TooCostly));
                break;
            }
            self.cost_bytes += cost_bytes;
            self.set.rules[index].narrow(filter, condition);
            narrowed += 1;
        }
        self.set.filters.push((filter.clone(), narrowed));
    }

    /// Parses files and adds their rules within the limits. Returns the correlations and filters, to be linked later.
    pub(super) fn read(
        &mut self,
        files: Vec<(String, String)>,
        pipeline: &Arc<Pipeline>,
        taken: &mut Taken,
        rules_max: usize,
    ) -> Others {
        let mut others = Others::default();
        let mut own = 0;
        for (file, text) in files {
            let (documents, errors) = parse_with(&file.into(), &text, &mut self.set.names, pipeline);
            self.errors.extend(errors);
            for document in documents {
                self.count += 1;
                own += 1;
                let header = header_of(&document);
                let keys = keys_of(header);
                let cost_bytes = if let Document::Rule(rule) = &document { rule.cost_bytes } else { 0 };
                let reason = if self.count > RULES_MAX {
                    Some(Reason::TooMany)
                } else if self.cost_bytes + cost_bytes > COST_BYTES_MAX {
                    Some(Reason::TooCostly)
                } else if own > rules_max {
                    Some(Reason::OverQuota { max: rules_max })
                } else {
                    let name = keys.iter().find(|key| taken.contains_key(*key));
                    name.map(|name| Reason::Duplicate { name: name.to_string() })
                };
                if let Some(reason) = reason {
                    self.errors.push(error_at(header, reason));
                    continue;
                }
                self.cost_bytes += cost_bytes;
                let origin = match document {
                    Document::Rule(rule) => {
                        self.set.rules.push(rule);
                        Some(Origin::Rule(self.set.rules.len() - 1))
                    }
                    Document::Correlation(correlation) => {
                        others.correlations.push(correlation);
                        None
                    }
                    Document::Filter(filter) => {
                        others.filters.push(filter);
                        continue;
                    }
                };
                taken.extend(keys.into_iter().map(|key| (key, origin)));
            }
        }
        others
    }

    /// Returns the rules that a filter targets. Reports an error for each name that refers to no rule on single events.
    pub(super) fn targets(&mut self, filter: &Filter, taken: &Taken, every: impl Iterator<Item = usize>) -> Vec<usize> {
        let mut indexes: Vec<usize> = match &filter.target {
            FilterTarget::Every => every.collect(),
            FilterTarget::Rules(names) => {
                let mut indexes = Vec::new();
                for name in names {
                    let reason = match taken.get(name.as_str()) {
                        Some(Some(Origin::Rule(index))) => {
                            indexes.push(*index);
                            continue;
                        }
                        // A correlation can be filtered only through the rules that feed it.
                        Some(_) => Reason::NotFilterable { name: name.clone() },
                        None => Reason::UnknownRule { name: name.clone() },
                    };
                    self.errors.push(error_at(&filter.header, reason));
                }
                indexes.sort_unstable();
                indexes.dedup();
                indexes
            }
        };
        indexes.retain(|index| filter.is_for(&self.set.rules[*index]));
        indexes
    }
}

fn header_of(document: &Document) -> &Header {
    match document {
        Document::Rule(rule) => &rule.header,
        Document::Correlation(correlation) => &correlation.header,
        Document::Filter(filter) => &filter.header,
    }
}
