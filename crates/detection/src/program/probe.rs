//! Probes: the combined prefilters of the rules for one log source. They find the rules that may match an event.
//!
//! Hash tables find exact values, networks, and literals at the start or end of a text. One automaton finds all other
//! literals in a single pass over the value.

use super::prefilter::{Anchor, LiteralTest, Prefilter, prefix_of};
use super::slots::Slots;
use crate::sigma::FieldId;
use aho_corasick::automaton::{Automaton, StateID};
use aho_corasick::dfa::DFA;
use aho_corasick::nfa::contiguous::NFA;
use aho_corasick::{Anchored, MatchKind, packed};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The maximum total length of literals, in bytes, for an automaton that is a full table. Longer lists use an automaton
/// that takes less memory and more time.
const TABLE_BYTES_MAX: usize = 48 * 1024;

/// The maximum number of literals for the vectorised search that precedes the automaton.
const SKIM_LITERALS_MAX: usize = 64;
/// The minimum length of literals for that search. Shorter ones are too common for it to help.
const SKIM_BYTES_MIN: usize = 4;
/// The minimum length of texts for that search.
const SKIM_TEXT_BYTES_MIN: usize = 24;

/// The number of parts of a long text that are searched at the same time.
const PARTS: usize = 4;
/// The minimum length of such a part.
const PART_BYTES_MIN: usize = 24;

/// The number of bytes at the edge of a text by which literals are looked up.
const EDGE_BYTES: usize = 4;

/// The literal tests on one field.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    field: FieldId,
    /// Rules that may match whenever the field exists, whatever its value.
    present: Vec<u32>,
    exact: FxHashMap<Box<str>, Box<[u32]>>,
    networks: Networks,
    literals: Literals,
    starts: Edges,
    ends: Edges,
}

/// Literals at the start or end of a text, by the bytes at that edge.
#[derive(Clone, Debug, Default)]
struct Edges(FxHashMap<[u8; EDGE_BYTES], Vec<(Box<str>, Box<[u32]>)>>);

/// Networks by prefix length.
#[derive(Clone, Debug, Default)]
struct Networks {
    lengths: Vec<(bool, u8)>,
    rules: FxHashMap<(bool, u8, u128), Box<[u32]>>,
}

/// An automaton for literals, with the rules and required positions of each literal.
#[derive(Clone, Debug, Default)]
struct Literals {
    /// A fast search that rules out texts without any literal, as most texts are.
    skim: Option<packed::Searcher>,
    table: Option<DFA>,
    graph: Option<NFA>,
    rules: Vec<Literal>,
    /// The length of the longest literal in bytes.
    longest: usize,
    /// Whether a JSON line shows each literal unchanged: none has a quote or slash, and none is part of a number.
    is_plain: bool,
}

#[derive(Clone, Debug)]
struct Literal {
    size: usize,
    rules: Box<[(Anchor, u32)]>,
}

/// The probes of some rules, and the rules without a prefilter.
#[derive(Clone, Debug, Default)]
pub(super) struct Probes {
    probes: Vec<Probe>,
    always: Vec<u32>,
}

impl Probes {
    /// Builds the probes from rules and their prefilters.
    pub(super) fn new(rules: Vec<(u32, Option<Prefilter>)>) -> Self {
        let mut always = Vec::new();
        let mut fields: BTreeMap<FieldId, BTreeMap<LiteralTest, Vec<u32>>> = BTreeMap::new();
        for (rule, prefilter) in rules {
            match prefilter {
                None => always.push(rule),
                Some(prefilter) => {
                    for (field, sign) in prefilter.signs {
                        fields.entry(field).or_default().entry(sign).or_default().push(rule);
                    }
                }
            }
        }
        Self { probes: fields.into_iter().map(|(field, signs)| Probe::new(field, signs)).collect(), always }
    }

    pub(super) fn always(&self) -> usize {
        self.always.len()
    }

    /// Passes each rule that may match the event to `tell`, some more than once.
    pub(super) fn search(&self, slots: &mut Slots, tell: &mut impl FnMut(u32)) {
        self.always.iter().copied().for_each(&mut *tell);
        for probe in &self.probes {
            if slots.has(probe.field) {
                probe.search(slots, tell);
            }
        }
    }

    /// Returns the size of the automata in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        self.probes.iter().map(|probe| probe.literals.size_bytes()).sum()
    }
}

impl Probe {
    fn new(field: FieldId, signs: BTreeMap<LiteralTest, Vec<u32>>) -> Self {
        let (mut present, mut exact, mut networks) = (Vec::new(), FxHashMap::default(), Vec::new());
        let mut literals: BTreeMap<String, Vec<(Anchor, u32)>> = BTreeMap::new();
        let (mut starts, mut ends) = (Edges::default(), Edges::default());
        for (sign, mut rules) in signs {
            rules.sort_unstable();
            rules.dedup();
            match sign.shown() {
                LiteralTest::Present => present = rules,
                LiteralTest::Exact(text) => {
                    exact.insert(text.into_boxed_str(), rules.into_boxed_slice());
                }
                LiteralTest::Network(is_v4, bits, prefix) => {
                    networks.push(((is_v4, bits, prefix), rules.into_boxed_slice()))
                }
                LiteralTest::Within(text, Anchor::Start) if text.len() >= EDGE_BYTES => {
                    starts.add(text.as_bytes().first_chunk(), &text, rules);
                }
                LiteralTest::Within(text, Anchor::End) if text.len() >= EDGE_BYTES => {
                    ends.add(text.as_bytes().last_chunk(), &text, rules);
                }
                LiteralTest::Within(text, anchor) => {
                    literals.entry(text).or_default().extend(rules.into_iter().map(|rule| (anchor, rule)));
                }
            }
        }
        let lengths: BTreeSet<(bool, u8)> = networks.iter().map(|((is_v4, bits, _), _)| (*is_v4, *bits)).collect();
        let networks = Networks { lengths: lengths.into_iter().collect(), rules: networks.into_iter().collect() };
        let literals = match Literals::new(&literals) {
            Some(built) => built,
            None => {
                // The literals need too many states for an automaton, so these rules are evaluated for every event with
                // the field.
                present.extend(literals.values().flatten().map(|(_, rule)| *rule));
                Literals::default()
            }
        };
        Self { field, present, exact, networks, literals, starts, ends }
    }

    fn search(&self, slots: &mut Slots, tell: &mut impl FnMut(u32)) {
        self.present.iter().copied().for_each(&mut *tell);
        let asks_edges = !self.starts.0.is_empty() || !self.ends.0.is_empty();
        let asks_whole = !self.exact.is_empty() || !self.networks.lengths.is_empty() || asks_edges;
        if !asks_whole && (self.literals.rules.is_empty() || self.is_not_in_line(slots)) {
            return;
        }
        slots.ready_shown(self.field);
        for shown in slots.shown(self.field) {
            if !self.exact.is_empty()
                && let Some(rules) = self.exact.get(shown)
            {
                rules.iter().copied().for_each(&mut *tell);
            }
            if !self.networks.lengths.is_empty() {
                self.networks.search(shown, tell);
            }
            if asks_edges {
                let text = shown.as_bytes();
                self.starts.search(text.first_chunk(), tell, |literal| text.starts_with(literal));
                self.ends.search(text.last_chunk(), tell, |literal| text.ends_with(literal));
            }
            self.literals.search(shown.as_bytes(), tell);
        }
    }

    /// Returns whether no literal occurs anywhere in the event's line, so that no value needs to be searched.
    fn is_not_in_line(&self, slots: &mut Slots) -> bool {
        let Some(skim) = self.literals.skim.as_ref().filter(|_| self.field == FieldId::ANY && self.literals.is_plain)
        else {
            return false;
        };
        slots.plain_line().is_some_and(|line| skim.find(line).is_none())
    }
}

impl Edges {
    fn add(&mut self, edge: Option<&[u8; EDGE_BYTES]>, text: &str, rules: Vec<u32>) {
        if let Some(edge) = edge {
            self.0.entry(*edge).or_default().push((text.into(), rules.into_boxed_slice()));
        }
    }

    fn search(&self, edge: Option<&[u8; EDGE_BYTES]>, tell: &mut impl FnMut(u32), stands: impl Fn(&[u8]) -> bool) {
        let Some(literals) = edge.and_then(|edge| self.0.get(edge)) else { return };
        for (_, rules) in literals.iter().filter(|(literal, _)| stands(literal.as_bytes())) {
            rules.iter().copied().for_each(&mut *tell);
        }
    }
}

impl Networks {
    fn search(&self, text: &str, tell: &mut impl FnMut(u32)) {
        let Ok(address) = text.parse::<IpAddr>() else { return };
        for (is_v4, bits) in &self.lengths {
            let prefix = match (is_v4, address) {
                (true, IpAddr::V4(address)) => prefix_of(u128::from(address.to_bits()), *bits, 32),
                (true, IpAddr::V6(address)) => match address.to_ipv4_mapped() {
                    Some(address) => prefix_of(u128::from(address.to_bits()), *bits, 32),
                    None => continue,
                },
                (false, IpAddr::V6(address)) => prefix_of(address.to_bits(), *bits, 128),
                (false, IpAddr::V4(_)) => continue,
            };
            if let Some(rules) = self.rules.get(&(*is_v4, *bits, prefix)) {
                rules.iter().copied().for_each(&mut *tell);
            }
        }
    }
}

impl Literals {
    fn new(literals: &BTreeMap<String, Vec<(Anchor, u32)>>) -> Option<Self> {
        if literals.is_empty() {
            return Some(Self::default());
        }
        let size: usize = literals.keys().map(String::len).sum();
        let (mut table, mut graph) = (None, None);
        if size <= TABLE_BYTES_MAX {
            table = DFA::builder().match_kind(MatchKind::Standard).prefilter(false).build(literals.keys()).ok();
        }
        if table.is_none() {
            graph = Some(NFA::builder().match_kind(MatchKind::Standard).prefilter(false).build(literals.keys()).ok()?);
        }
        let rules = literals
            .iter()
            .map(|(text, rules)| Literal { size: text.len(), rules: rules.clone().into_boxed_slice() })
            .collect();
        let is_long = literals.keys().all(|text| text.len() >= SKIM_BYTES_MIN);
        let skim = (is_long && literals.len() <= SKIM_LITERALS_MAX)
            .then(|| packed::Config::new().builder().extend(literals.keys()).build())
            .flatten();
        let is_plain = literals.keys().all(|text| {
            let is_shown = |byte: u8| (b' '..0x7f).contains(&byte) && !matches!(byte, b'"' | b'\\' | b'/');
            text.bytes().all(is_shown) && text.bytes().any(|byte| byte.is_ascii_lowercase() && byte != b'e')
        });
        let longest = literals.keys().map(String::len).max().unwrap_or(0);
        Some(Self { skim, table, graph, rules, longest, is_plain })
    }

    fn size_bytes(&self) -> usize {
        self.table.as_ref().map_or(0, Automaton::memory_usage) + self.graph.as_ref().map_or(0, Automaton::memory_usage)
    }

    fn search(&self, text: &[u8], tell: &mut impl FnMut(u32)) {
        if text.len() >= SKIM_TEXT_BYTES_MIN && self.skim.as_ref().is_some_and(|skim| skim.find(text).is_none()) {
            return;
        }
        match (&self.table, &self.graph) {
            (Some(table), _) => self.walk(table, text, tell),
            (None, Some(graph)) => self.walk(graph, text, tell),
            (None, None) => {}
        }
    }

    /// Finds all literals, including those inside other literals.
    ///
    /// Each step waits for a memory address that the previous step determines. Several parts of a long text are
    /// therefore searched at the same time, so that these waits overlap. Neighbouring parts share some bytes, so that
    /// each literal lies completely in one of them.
    fn walk(&self, automaton: &impl Automaton, text: &[u8], tell: &mut impl FnMut(u32)) {
        let overlap = self.longest.saturating_sub(1);
        let size = (text.len() + (PARTS - 1) * overlap).div_ceil(PARTS);
        if size < PART_BYTES_MIN || size * 2 > text.len() {
            return self.walk_parts(automaton, text, [0], text.len(), tell);
        }
        let begins = std::array::from_fn(|part| (part * (size - overlap)).min(text.len() - size));
        self.walk_parts::<PARTS>(automaton, text, begins, size, tell);
    }

    fn walk_parts<const N: usize>(
        &self,
        automaton: &impl Automaton,
        text: &[u8],
        begins: [usize; N],
        size: usize,
        tell: &mut impl FnMut(u32),
    ) {
        let Ok(start) = automaton.start_state(Anchored::No) else { return };
        let parts = begins.map(|begin| &text[begin..begin + size]);
        let (mut states, mut from) = ([start; N], 0);
        while let Some(step) = advance(automaton, &mut states, &parts, size, from) {
            from = step + 1;
            for (begin, state) in begins.iter().zip(states) {
                if automaton.is_match(state) {
                    self.ends(automaton, state, begin + step + 1, text.len(), tell);
                }
            }
        }
    }

    /// Passes the rules of all literals that end at `end` to `tell`, if the literal is at its required position.
    fn ends(&self, automaton: &impl Automaton, state: StateID, end: usize, size: usize, tell: &mut impl FnMut(u32)) {
        for number in 0..automaton.match_len(state) {
            let literal = &self.rules[automaton.match_pattern(state, number).as_usize()];
            for (anchor, rule) in &literal.rules {
                let stands = match anchor {
                    Anchor::Anywhere => true,
                    Anchor::Start => end == literal.size,
                    Anchor::End => end == size,
                };
                if stands {
                    tell(*rule);
                }
            }
        }
    }
}

/// Advances to the next step at which a literal may end in any of the parts, which have equal lengths. The function is
/// not inlined, so that the states stay in registers.
#[inline(never)]
fn advance<const N: usize>(
    automaton: &impl Automaton,
    states: &mut [StateID; N],
    parts: &[&[u8]; N],
    size: usize,
    from: usize,
) -> Option<usize> {
    let parts = parts.map(|part| &part[..size]);
    let mut now = *states;
    for step in from..size {
        let mut is_special = false;
        for (state, part) in now.iter_mut().zip(&parts) {
            *state = automaton.next_state(Anchored::No, *state, part[step]);
            is_special |= automaton.is_special(*state);
        }
        if is_special {
            *states = now;
            return Some(step);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_literal_is_found_wherever_it_lies_in_a_long_text() {
        let literal = "needle-of-some-length";
        let anchors = [(Anchor::Anywhere, 0), (Anchor::Start, 1), (Anchor::End, 2)];
        let of = |text: &str| (text.to_owned(), anchors.to_vec());
        let literals = Literals::new(&BTreeMap::from([of(literal), of("le-of"), of("xx")])).unwrap();
        for size in (literal.len()..300).chain([1_000, 1_001, 4_095]) {
            for place in 0..=size - literal.len() {
                let mut text = ".".repeat(size);
                text.replace_range(place..place + literal.len(), literal);
                let mut told = BTreeSet::new();
                literals.search(text.as_bytes(), &mut |rule| {
                    told.insert(rule);
                });
                let mut expect = BTreeSet::from([0]);
                expect.extend((place == 0).then_some(1));
                expect.extend((place + literal.len() == size).then_some(2));
                assert_eq!(told, expect, "at {place} of {size}");
            }
        }
    }
}
