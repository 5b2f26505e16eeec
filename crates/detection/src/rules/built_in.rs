//! The built-in rules beside the user's. If names clash, the user's rule gets the name, so that a release may add any
//! name.
//!
//! Built-in rules refer only to rules in their own file. One that loses its name keeps running as `builtin.NAME`, so a
//! user's rule never changes or disables a built-in detection unless it replaces the whole file.

use super::build::{Builder, Group, Taken, load_texts};
use super::{Origin, RULES_MAX, RuleSet, keys_of, resolve};
use crate::sigma::{Correlation, CorrelationKind, Header, Pipeline};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The prefix with which a name always means the built-in rule.
pub const BUILT_IN_PREFIX: &str = "builtin.";
/// Pairs of a built-in rule and one that was split off from it. A user's filter or count of the first covers both.
const SPLITS: [(&str, &str); 1] = [("ssh_connection_failed", "ssh_key_refused")];

/// A rule or file of the user that has the name of a built-in one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Shadowed {
    pub file: Arc<str>,
    pub line: u32,
    /// The consequence, in words.
    pub effect: String,
}

impl std::fmt::Display for Shadowed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.effect)
    }
}

impl RuleSet {
    /// Returns the user's rules and files that take the place of built-in ones.
    pub fn shadowed(&self) -> &[Shadowed] {
        &self.shadowed
    }

    /// Returns the built-in rule of this name, or the one in the file that replaces it.
    pub fn built_in(&self, name: &str) -> Option<&Header> {
        self.header(&qualified(name)).or_else(|| self.header(name))
    }
}

impl Builder {
    /// Adds the built-in files and the user's, as the first group. A file of the user replaces the built-in one of its
    /// name. The user's filters and correlations may name built-in rules.
    pub(crate) fn add_with_built_in(&mut self, built_in: Vec<(String, String)>, own: Vec<(String, String)>) {
        let (replaced, kept): (Vec<_>, Vec<_>) =
            built_in.into_iter().partition(|(name, _)| own.iter().any(|(file, _)| file == name));
        let changed = Vec::from_iter(replaced.into_iter().filter(|file| !own.contains(file)));
        let pipeline = Arc::new(Pipeline::default());
        let mut of_pack = Taken::new();
        let mut of_user = Taken::new();
        let pack = self.read(kept, &pipeline, &mut of_pack, RULES_MAX);
        let pack_rules = self.set.rules.len();
        let mut user = self.read(own, &pipeline, &mut of_user, RULES_MAX);
        let all_rules = self.set.rules.len();
        for filter in &pack.filters {
            let indexes = self.targets(filter, &of_pack, 0..pack_rules);
            self.narrow(filter, &pipeline, indexes);
        }
        let names = visible(&of_pack, &of_user);
        for filter in &user.filters {
            let indexes = self.targets(filter, &names, 0..all_rules);
            self.narrow(filter, &pipeline, with_splits(indexes, &of_pack));
        }
        self.set.rule_alerts.resize(all_rules, true);
        resolve(&mut self.set, pack.correlations, &mut of_pack, &mut self.errors);
        let pack_correlations = self.set.correlations.len();
        let mut taken = visible(&of_pack, &of_user);
        user.correlations.iter_mut().for_each(|correlation| count_splits(correlation, &taken));
        resolve(&mut self.set, user.correlations, &mut taken, &mut self.errors);
        changed.into_iter().for_each(|file| self.note_replaced(file, &taken));
        self.built_in = of_pack.into_iter().filter_map(|(name, origin)| Some((name, origin?))).collect();
        let rules = pack_rules..all_rules;
        let correlations = pack_correlations..self.set.correlations.len();
        self.yield_names(&Group { taken, rules, correlations }, |_, _| false);
    }

    /// Renames the built-in rules whose names clash with those of a platform group, unless `is_same` holds for the two.
    pub(crate) fn yield_names(&mut self, group: &Group, is_same: fn(&Header, &Header) -> bool) {
        let origins = group.rules.clone().map(Origin::Rule).chain(group.correlations.clone().map(Origin::Correlation));
        for origin in origins {
            let own = self.set.header_at(origin).clone();
            for name in keys_of(&own) {
                let Some(origin) = self.built_in.get(&name).copied() else { continue };
                let header = match origin {
                    Origin::Rule(index) => &mut self.set.rules[index].header,
                    Origin::Correlation(index) => &mut Arc::make_mut(&mut self.set.correlations[index]).header,
                };
                if !is_same(header, &own) {
                    let new = qualified(&name);
                    let effect = format!("{name} is your rule, so the built-in one of that name runs as {new}");
                    header.reference.id = Arc::clone(&new);
                    header.name = Some(new);
                    self.set.shadowed.push(Shadowed { file: Arc::clone(&own.file), line: own.line, effect });
                }
            }
        }
    }

    /// Records which alerting rules no longer run because the user replaced their file.
    fn note_replaced(&mut self, (file, text): (String, String), taken: &Taken) {
        let detecting = load_texts(vec![(file.clone(), text)]).0.detecting();
        let lost = Vec::from_iter(detecting.iter().filter(|name| !taken.contains_key(*name)).map(|name| &**name));
        if !lost.is_empty() {
            let effect =
                format!("it replaces the built-in file of that name, so these do not run: {}", lost.join(", "));
            self.set.shadowed.push(Shadowed { file: file.into(), line: 1, effect });
        }
    }
}

fn qualified(name: &str) -> Arc<str> {
    format!("{BUILT_IN_PREFIX}{name}").into()
}

/// Returns the names as the user's files see them.
fn visible(of_pack: &Taken, of_user: &Taken) -> Taken {
    let mut all: BTreeMap<_, _> = of_pack.iter().map(|(name, origin)| (qualified(name), *origin)).collect();
    all.extend(of_pack.iter().chain(of_user).map(|(name, origin)| (Arc::clone(name), *origin)));
    all
}

fn with_splits(mut indexes: Vec<usize>, of_pack: &Taken) -> Vec<usize> {
    for (whole, part) in SPLITS {
        if let [Some(Some(Origin::Rule(whole))), Some(Some(Origin::Rule(part)))] =
            [whole, part].map(|name| of_pack.get(name))
            && indexes.contains(whole)
            && !indexes.contains(part)
        {
            indexes.push(*part);
        }
    }
    indexes
}

/// Adds the split-off rules to a correlation that counts their originals, unless it distinguishes its rules.
fn count_splits(correlation: &mut Correlation, names: &Taken) {
    use CorrelationKind::{Count, EventCount, FirstSeen, Value, ValueCount};
    let counts =
        matches!(correlation.kind, EventCount { .. } | ValueCount { .. } | Count { .. } | Value { .. } | FirstSeen);
    for (whole, part) in SPLITS.into_iter().filter(|_| counts && correlation.aliases.is_empty()) {
        let uses = |name| {
            let built_in = names.get(&qualified(name));
            built_in.is_some() && correlation.rules.iter().any(|rule| names.get(rule.as_str()) == built_in)
        };
        if uses(whole) && !uses(part) {
            correlation.rules.push(qualified(part).to_string());
        }
    }
}
