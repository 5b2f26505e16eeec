//! Predicates: tests on one field. Rules with the same test share its predicate.
//!
//! "Folded" means case-folded. The slots compute a value's folded or original form in `prepare_*`, which must run
//! before `slots.texts` can return it.

use super::literal;
use super::slots::Slots;
use crate::sigma::FieldId;
use crate::sigma::matcher::{Matcher, Part, Test};
use crate::sigma::pattern::{Pattern, Token};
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
    other: Option<FieldId>,
    test: Check,
}

#[derive(Clone, Debug)]
enum Check {
    Null,
    Exists(bool),
    /// A comparison with another field of the same event; the flag is set if case matters.
    Reference(FieldId, Part, bool),
    /// Some value of the field satisfies one of these matchers.
    Any(Box<Alternatives>),
}

/// Matchers of which one must hold, grouped by search method.
#[derive(Clone, Debug, Default)]
struct Alternatives {
    exact: Vec<Box<str>>,
    exact_many: FxHashSet<Box<str>>,
    starts: Vec<Box<str>>,
    ends: Vec<Box<str>>,
    contains: Vec<Box<str>>,
    contains_many: Option<Arc<AhoCorasick>>,
    /// Patterns with wildcards, each with a literal that every match contains.
    globs: Vec<(Box<str>, Vec<Token>)>,
    others: Vec<Matcher>,
}

/// All predicates of a matcher.
#[derive(Clone, Debug, Default)]
pub(crate) struct Predicates {
    all: Vec<Predicate>,
    /// The id of each predicate, by its field and the debug text of its matchers.
    known: FxHashMap<(FieldId, String), u32>,
}

impl Predicates {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Drops the lookup table. No predicate is added afterwards.
    pub(crate) fn seal(&mut self) {
        self.known = FxHashMap::default();
        self.all.shrink_to_fit();
    }

    pub(crate) fn get(&self, id: u32) -> &Predicate {
        &self.all[id as usize]
    }

    /// Returns the ids of predicates that together express a test, as alternatives. Usually there is one.
    pub(crate) fn intern(&mut self, test: &Test) -> Vec<u32> {
        let (alone, together): (Vec<&Matcher>, Vec<&Matcher>) = test.matchers.iter().partition(|matcher| {
            matches!(matcher, Matcher::Null | Matcher::Exists(_) | Matcher::FieldReference { .. })
        });
        let mut ids: Vec<u32> = Vec::new();
        for matcher in alone {
            let check = match matcher {
                Matcher::Null => Check::Null,
                Matcher::Exists(wanted) => Check::Exists(*wanted),
                Matcher::FieldReference { other, part, cased } => Check::Reference(*other, *part, *cased),
                _ => continue,
            };
            ids.push(self.intern_one(test.field, &[matcher], || check));
        }
        if !together.is_empty() {
            ids.push(self.intern_one(test.field, &together, || Check::Any(Box::new(Alternatives::new(&together)))));
        }
        ids
    }

    fn intern_one(&mut self, field: FieldId, matchers: &[&Matcher], check: impl FnOnce() -> Check) -> u32 {
        let mut texts: Vec<String> = matchers.iter().map(|matcher| format!("{matcher:?}")).collect();
        texts.sort_unstable();
        texts.dedup();
        let key = (field, texts.join("\n"));
        if let Some(id) = self.known.get(&key) {
            return *id;
        }
        let id = u32::try_from(self.all.len()).expect("predicate count fits u32, since rule files are bounded");
        let other = matchers
            .iter()
            .find_map(|matcher| if let Matcher::FieldReference { other, .. } = matcher { Some(*other) } else { None });
        let needs_folded = matchers.iter().any(|matcher| matcher.is_folded());
        let needs_original = matchers.iter().any(|matcher| !matcher.is_folded());
        self.all.push(Predicate { field, needs_folded, needs_original, other, test: check() });
        self.known.insert(key, id);
        id
    }
}

impl Alternatives {
    fn new(matchers: &[&Matcher]) -> Self {
        let mut choices = Self::default();
        for matcher in matchers {
            match matcher {
                Matcher::Folded(Pattern::Exact(text)) => choices.exact.push(text.as_str().into()),
                Matcher::Folded(Pattern::StartsWith(text)) => choices.starts.push(text.as_str().into()),
                Matcher::Folded(Pattern::EndsWith(text)) => choices.ends.push(text.as_str().into()),
                Matcher::Folded(Pattern::Contains(text)) => choices.contains.push(text.as_str().into()),
                Matcher::Folded(Pattern::Glob(tokens)) => {
                    let literal = literal::of_glob(tokens).unwrap_or_default();
                    choices.globs.push((literal.into(), tokens.clone()));
                }
                other => choices.others.push((*other).clone()),
            }
        }
        if choices.exact.len() >= AUTOMATON_LITERALS_MIN {
            choices.exact_many = std::mem::take(&mut choices.exact).into_iter().collect();
        }
        if choices.contains.len() >= AUTOMATON_LITERALS_MIN {
            let literals = choices.contains.iter().map(|literal| literal.as_bytes());
            let automaton = AhoCorasick::builder().kind(Some(AhoCorasickKind::ContiguousNFA)).build(literals);
            if let Ok(automaton) = automaton {
                choices.contains_many = Some(Arc::new(automaton));
                choices.contains.clear();
            }
        }
        choices
    }

    fn accepts(&self, text: &str, folded: &str) -> bool {
        self.exact.iter().any(|exact| **exact == *folded)
            || !self.exact_many.is_empty() && self.exact_many.contains(folded)
            || self.ends.iter().any(|end| folded.ends_with(&**end))
            || self.starts.iter().any(|start| folded.starts_with(&**start))
            || self.contains.iter().any(|inner| memchr::memmem::find(folded.as_bytes(), inner.as_bytes()).is_some())
            || self.contains_many.as_ref().is_some_and(|automaton| automaton.is_match(folded))
            || self
                .globs
                .iter()
                .any(|(literal, tokens)| folded.contains(&**literal) && crate::sigma::pattern::glob(tokens, folded))
            || self.others.iter().any(|matcher| matcher.accepts(text, folded))
    }
}

impl Predicate {
    pub(crate) fn holds(&self, slots: &mut Slots) -> bool {
        match &self.test {
            Check::Null => slots.is_null(self.field),
            Check::Exists(wanted) => slots.has(self.field) == *wanted,
            Check::Reference(other, part, cased) => {
                for field in [self.field, *other] {
                    if *cased { slots.prepare_text(field) } else { slots.prepare_folded(field) }
                }
                slots.texts(self.field).any(|(text, folded)| {
                    slots.texts(*other).any(|(other_text, other_folded)| {
                        if *cased { part.holds(text, other_text) } else { part.holds(folded, other_folded) }
                    })
                })
            }
            Check::Any(choices) => {
                if !slots.is_present(self.field) {
                    return false;
                }
                if self.needs_folded {
                    slots.prepare_folded(self.field);
                }
                if self.needs_original {
                    slots.prepare_text(self.field);
                }
                slots.texts(self.field).any(|(text, folded)| choices.accepts(text, folded))
            }
        }
    }

    pub(crate) fn field(&self) -> FieldId {
        self.field
    }

    /// Returns the folded texts that it accepts, or `None` if it also accepts others.
    pub(crate) fn exact_set(&self) -> Option<Vec<&str>> {
        let Check::Any(choices) = &self.test else { return None };
        let Alternatives { starts, ends, contains, contains_many, globs, others, .. } = choices.as_ref();
        let is_exact = starts.is_empty()
            && ends.is_empty()
            && contains.is_empty()
            && contains_many.is_none()
            && globs.is_empty()
            && others.is_empty();
        is_exact.then(|| choices.exact.iter().chain(&choices.exact_many).map(AsRef::as_ref).collect())
    }

    /// Returns whether it accepts a folded text, or `None` if that depends on more than the folded text.
    pub(crate) fn accepts(&self, folded: &str) -> Option<bool> {
        match &self.test {
            Check::Null => Some(false),
            Check::Exists(wanted) => Some(*wanted),
            Check::Reference(..) => None,
            Check::Any(choices) => match choices.accepts("", folded) {
                true if choices.others.is_empty() => Some(true),
                accepted => choices.others.is_empty().then_some(accepted),
            },
        }
    }

    /// Returns whether it holds only for events in which the field has no value.
    pub(crate) fn needs_absence(&self) -> bool {
        matches!(self.test, Check::Null | Check::Exists(false))
    }

    /// Returns a rough relative cost; cheap predicates run first. A keyword is assumed to search 40 values.
    pub(crate) fn cost(&self) -> u32 {
        let fields = if self.field == FieldId::ANY || self.other == Some(FieldId::ANY) { 40 } else { 1 };
        fields
            * match &self.test {
                Check::Null | Check::Exists(_) => 1,
                Check::Reference(..) => 6,
                Check::Any(choices) => {
                    let lists = choices.exact.len() + choices.ends.len() + choices.starts.len();
                    let searches = choices.contains.len() * 4 + choices.globs.len() * 8;
                    let automata = if choices.contains_many.is_some() { 24 } else { 0 };
                    let others = choices.others.len() * 30;
                    2 + u32::try_from(lists + searches + automata + others).unwrap_or(u32::MAX / 64)
                }
            }
    }
}
