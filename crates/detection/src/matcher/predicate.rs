//! Predicates: tests on one field. Rules with the same test share its predicate.
//!
//! "Folded" means case-folded. The slots compute a value's folded or original form in `prepare_*`, which must run
//! before `slots.texts` can return it.

use super::literal;
use super::slots::FieldSlots;
use crate::sigma::FieldId;
use crate::sigma::pattern::{Pattern, PatternToken};
use crate::sigma::tree::{FieldTest, MatchPosition, ValueMatcher};
use aho_corasick::{AhoCorasick, AhoCorasickKind};
use rustc_hash::{FxHashMap, FxHashSet};
use std::sync::Arc;

/// The minimum number of literals for which one automaton or hash set replaces single comparisons.
const AUTOMATON_LITERALS_MIN: usize = 6;

/// A test on one field of an event.
#[derive(Clone, Debug)]
pub(crate) struct Predicate {
    field: FieldId,
    needs_folded: bool,
    needs_original: bool,
    /// The second field of a `fieldref`.
    other_field: Option<FieldId>,
    check: PredicateCheck,
}

#[derive(Clone, Debug)]
enum PredicateCheck {
    Null,
    Exists(bool),
    /// A comparison with another field of the same event; the flag is set if case matters.
    Reference(FieldId, MatchPosition, bool),
    /// Some value of the field satisfies one of these matchers.
    Any(Box<Alternatives>),
}

/// Matchers of which one must hold, grouped by search method.
#[derive(Clone, Debug, Default)]
struct Alternatives {
    exact: Vec<Box<str>>,
    exact_set: FxHashSet<Box<str>>,
    prefixes: Vec<Box<str>>,
    suffixes: Vec<Box<str>>,
    substrings: Vec<Box<str>>,
    substring_automaton: Option<Arc<AhoCorasick>>,
    /// Patterns with wildcards, each with a literal that every match contains.
    globs: Vec<(Box<str>, Vec<PatternToken>)>,
    others: Vec<ValueMatcher>,
}

/// All predicates of a matcher.
#[derive(Clone, Debug, Default)]
pub(crate) struct Predicates {
    predicates: Vec<Predicate>,
    /// The id of each predicate, by its field and the debug text of its matchers.
    ids: FxHashMap<(FieldId, String), u32>,
}

impl Predicates {
    pub(crate) fn len(&self) -> usize {
        self.predicates.len()
    }

    /// Drops the lookup table. No predicate is added afterwards.
    pub(crate) fn seal(&mut self) {
        self.ids = FxHashMap::default();
        self.predicates.shrink_to_fit();
    }

    pub(crate) fn get(&self, id: u32) -> &Predicate {
        &self.predicates[id as usize]
    }

    /// Returns the ids of predicates that together express a test, as alternatives. Usually there is one.
    pub(crate) fn intern(&mut self, test: &FieldTest) -> Vec<u32> {
        let (standalone, combinable): (Vec<&ValueMatcher>, Vec<&ValueMatcher>) =
            test.matchers.iter().partition(|matcher| {
                matches!(matcher, ValueMatcher::Null | ValueMatcher::Exists(_) | ValueMatcher::FieldReference { .. })
            });
        let mut ids: Vec<u32> = Vec::new();
        for matcher in standalone {
            let check = match matcher {
                ValueMatcher::Null => PredicateCheck::Null,
                ValueMatcher::Exists(should_exist) => PredicateCheck::Exists(*should_exist),
                ValueMatcher::FieldReference { other, position, cased } => {
                    PredicateCheck::Reference(*other, *position, *cased)
                }
                _ => continue,
            };
            ids.push(self.intern_one(test.field, &[matcher], || check));
        }
        if !combinable.is_empty() {
            ids.push(
                self.intern_one(test.field, &combinable, || {
                    PredicateCheck::Any(Box::new(Alternatives::new(&combinable)))
                }),
            );
        }
        ids
    }

    fn intern_one(
        &mut self,
        field: FieldId,
        matchers: &[&ValueMatcher],
        check: impl FnOnce() -> PredicateCheck,
    ) -> u32 {
        let mut texts: Vec<String> = matchers.iter().map(|matcher| format!("{matcher:?}")).collect();
        texts.sort_unstable();
        texts.dedup();
        let key = (field, texts.join("\n"));
        if let Some(id) = self.ids.get(&key) {
            return *id;
        }
        let id = u32::try_from(self.predicates.len()).expect("predicate count fits u32, since rule files are bounded");
        let other_field = matchers.iter().find_map(|matcher| {
            if let ValueMatcher::FieldReference { other: other_field, .. } = matcher {
                Some(*other_field)
            } else {
                None
            }
        });
        let needs_folded = matchers.iter().any(|matcher| matcher.ignores_case());
        let needs_original = matchers.iter().any(|matcher| !matcher.ignores_case());
        self.predicates.push(Predicate { field, needs_folded, needs_original, other_field, check: check() });
        self.ids.insert(key, id);
        id
    }
}

impl Alternatives {
    fn new(matchers: &[&ValueMatcher]) -> Self {
        let mut alternatives = Self::default();
        for matcher in matchers {
            match matcher {
                ValueMatcher::CaseInsensitive(Pattern::Exact(text)) => alternatives.exact.push(text.as_str().into()),
                ValueMatcher::CaseInsensitive(Pattern::StartsWith(text)) => {
                    alternatives.prefixes.push(text.as_str().into())
                }
                ValueMatcher::CaseInsensitive(Pattern::EndsWith(text)) => {
                    alternatives.suffixes.push(text.as_str().into())
                }
                ValueMatcher::CaseInsensitive(Pattern::Contains(text)) => {
                    alternatives.substrings.push(text.as_str().into())
                }
                ValueMatcher::CaseInsensitive(Pattern::Glob(tokens)) => {
                    let literal = literal::from_glob(tokens).unwrap_or_default();
                    alternatives.globs.push((literal.into(), tokens.clone()));
                }
                other => alternatives.others.push((*other).clone()),
            }
        }
        if alternatives.exact.len() >= AUTOMATON_LITERALS_MIN {
            alternatives.exact_set = std::mem::take(&mut alternatives.exact).into_iter().collect();
        }
        if alternatives.substrings.len() >= AUTOMATON_LITERALS_MIN {
            let literals = alternatives.substrings.iter().map(|literal| literal.as_bytes());
            let automaton = AhoCorasick::builder().kind(Some(AhoCorasickKind::ContiguousNFA)).build(literals);
            if let Ok(automaton) = automaton {
                alternatives.substring_automaton = Some(Arc::new(automaton));
                alternatives.substrings.clear();
            }
        }
        alternatives
    }

    fn accepts(&self, text: &str, folded: &str) -> bool {
        self.exact.iter().any(|exact| **exact == *folded)
            || !self.exact_set.is_empty() && self.exact_set.contains(folded)
            || self.suffixes.iter().any(|suffix| folded.ends_with(&**suffix))
            || self.prefixes.iter().any(|prefix| folded.starts_with(&**prefix))
            || self
                .substrings
                .iter()
                .any(|substring| memchr::memmem::find(folded.as_bytes(), substring.as_bytes()).is_some())
            || self.substring_automaton.as_ref().is_some_and(|automaton| automaton.is_match(folded))
            || self.globs.iter().any(|(literal, tokens)| {
                folded.contains(&**literal) && crate::sigma::pattern::matches_glob(tokens, folded)
            })
            || self.others.iter().any(|matcher| matcher.accepts(text, folded))
    }
}

impl Predicate {
    pub(crate) fn holds(&self, slots: &mut FieldSlots) -> bool {
        match &self.check {
            PredicateCheck::Null => slots.is_null(self.field),
            PredicateCheck::Exists(should_exist) => slots.exists(self.field) == *should_exist,
            PredicateCheck::Reference(other, position, cased) => {
                for field in [self.field, *other] {
                    if *cased { slots.prepare_text(field) } else { slots.prepare_folded(field) }
                }
                slots.texts(self.field).any(|(text, folded)| {
                    slots.texts(*other).any(|(other_text, other_folded)| {
                        if *cased { position.holds(text, other_text) } else { position.holds(folded, other_folded) }
                    })
                })
            }
            PredicateCheck::Any(alternatives) => {
                if !slots.has_value(self.field) {
                    return false;
                }
                if self.needs_folded {
                    slots.prepare_folded(self.field);
                }
                if self.needs_original {
                    slots.prepare_text(self.field);
                }
                slots.texts(self.field).any(|(text, folded)| alternatives.accepts(text, folded))
            }
        }
    }

    pub(crate) fn field(&self) -> FieldId {
        self.field
    }

    /// Returns the folded texts that it accepts, or `None` if it also accepts others.
    pub(crate) fn exact_set(&self) -> Option<Vec<&str>> {
        let PredicateCheck::Any(alternatives) = &self.check else { return None };
        let Alternatives { prefixes, suffixes, substrings, substring_automaton, globs, others, .. } =
            alternatives.as_ref();
        let is_exact = prefixes.is_empty()
            && suffixes.is_empty()
            && substrings.is_empty()
            && substring_automaton.is_none()
            && globs.is_empty()
            && others.is_empty();
        is_exact.then(|| alternatives.exact.iter().chain(&alternatives.exact_set).map(AsRef::as_ref).collect())
    }

    /// Returns whether it accepts a folded text, or `None` if that depends on more than the folded text.
    pub(crate) fn accepts(&self, folded: &str) -> Option<bool> {
        match &self.check {
            PredicateCheck::Null => Some(false),
            PredicateCheck::Exists(should_exist) => Some(*should_exist),
            PredicateCheck::Reference(..) => None,
            PredicateCheck::Any(alternatives) => match alternatives.accepts("", folded) {
                true if alternatives.others.is_empty() => Some(true),
                accepted => alternatives.others.is_empty().then_some(accepted),
            },
        }
    }

    /// Returns whether it holds only for events in which the field has no value.
    pub(crate) fn needs_absence(&self) -> bool {
        matches!(self.check, PredicateCheck::Null | PredicateCheck::Exists(false))
    }

    /// Returns a rough relative cost; cheap predicates run first. A keyword is assumed to search 40 values.
    pub(crate) fn cost(&self) -> u32 {
        let value_count = if self.field == FieldId::ANY || self.other_field == Some(FieldId::ANY) { 40 } else { 1 };
        value_count
            * match &self.check {
                PredicateCheck::Null | PredicateCheck::Exists(_) => 1,
                PredicateCheck::Reference(..) => 6,
                PredicateCheck::Any(alternatives) => {
                    let lists = alternatives.exact.len() + alternatives.suffixes.len() + alternatives.prefixes.len();
                    let searches = alternatives.substrings.len() * 4 + alternatives.globs.len() * 8;
                    let automata = if alternatives.substring_automaton.is_some() { 24 } else { 0 };
                    let others = alternatives.others.len() * 30;
                    2 + u32::try_from(lists + searches + automata + others).unwrap_or(u32::MAX / 64)
                }
            }
    }
}
