//! Probes: the combined prefilters of the rules for one log source. They find the rules that may match an event.
//!
//! Hash tables find exact values, networks, and literals at the start or end of a text. One automaton finds all other
//! literals in a single pass over the value. Values are searched folded and with their JSON escapes, and the literals
//! are escaped to match.

use super::prefilter::{Anchor, LiteralTest, Prefilter, network_prefix};
use super::slots::FieldSlots;
use crate::sigma::FieldId;
use aho_corasick::automaton::{Automaton, StateID};
use aho_corasick::dfa::DFA;
use aho_corasick::nfa::contiguous::NFA;
use aho_corasick::{Anchored, MatchKind, packed};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The maximum total length of literals for a DFA, in bytes. Longer lists use an NFA, which is smaller and slower.
const DFA_BYTES_MAX: usize = 48 * 1024;

/// The maximum number of literals for the vectorised search that precedes the automaton.
const PACKED_LITERALS_MAX: usize = 64;
/// The minimum length of literals for that search. Shorter ones are too common for it to help.
const PACKED_LITERAL_BYTES_MIN: usize = 4;
/// The minimum length of texts for that search.
const PACKED_TEXT_BYTES_MIN: usize = 24;

/// The number of parts of a long text that are searched at the same time.
const PARALLEL_PARTS: usize = 4;
/// The minimum length of such a part.
const PART_BYTES_MIN: usize = 24;

/// The number of leading or trailing bytes by which prefixes and suffixes are looked up.
const AFFIX_BYTES: usize = 4;

/// The literal tests on one field.
#[derive(Clone, Debug)]
pub(super) struct FieldProbe {
    field: FieldId,
    /// Rules that may match whenever the field exists, whatever its value.
    on_exists: Vec<u32>,
    exact: FxHashMap<Box<str>, Box<[u32]>>,
    networks: NetworkTable,
    literals: LiteralAutomaton,
    prefixes: AffixTable,
    suffixes: AffixTable,
}

/// Prefixes or suffixes with their rules, indexed by their leading or trailing bytes.
#[derive(Clone, Debug, Default)]
struct AffixTable(FxHashMap<[u8; AFFIX_BYTES], Vec<(Box<str>, Box<[u32]>)>>);

/// The rules of each network by (is IPv4, prefix length, prefix), and the distinct pairs of (is IPv4, prefix length).
#[derive(Clone, Debug, Default)]
struct NetworkTable {
    lengths: Vec<(bool, u8)>,
    rules: FxHashMap<(bool, u8, u128), Box<[u32]>>,
}

/// An automaton for literals, with the rules and required positions of each literal.
#[derive(Clone, Debug, Default)]
struct LiteralAutomaton {
    /// A fast search that rules out texts without any literal, as most texts are.
    packed: Option<packed::Searcher>,
    dfa: Option<DFA>,
    nfa: Option<NFA>,
    rules: Vec<LiteralRules>,
    /// The length of the longest literal in bytes.
    longest_bytes: usize,
    /// Whether each literal appears verbatim in a JSON line: printable ASCII without quotes or slashes, and no number.
    is_verbatim: bool,
}

#[derive(Clone, Debug)]
struct LiteralRules {
    size: usize,
    rules: Box<[(Anchor, u32)]>,
}

/// The probes of some rules, and the rules without a prefilter.
#[derive(Clone, Debug, Default)]
pub(super) struct Probes {
    probes: Vec<FieldProbe>,
    unfiltered: Vec<u32>,
}

impl Probes {
    pub(super) fn new(rules: Vec<(u32, Option<Prefilter>)>) -> Self {
        let mut unfiltered = Vec::new();
        let mut fields: BTreeMap<FieldId, BTreeMap<LiteralTest, Vec<u32>>> = BTreeMap::new();
        for (rule, prefilter) in rules {
            match prefilter {
                None => unfiltered.push(rule),
                Some(prefilter) => {
                    for (field, test) in prefilter.tests {
                        fields.entry(field).or_default().entry(test).or_default().push(rule);
                    }
                }
            }
        }
        Self { probes: fields.into_iter().map(|(field, tests)| FieldProbe::new(field, tests)).collect(), unfiltered }
    }

    pub(super) fn unfiltered_count(&self) -> usize {
        self.unfiltered.len()
    }

    /// Passes each rule that may match the event to `emit`, some more than once.
    pub(super) fn search(&self, slots: &mut FieldSlots, emit: &mut impl FnMut(u32)) {
        self.unfiltered.iter().copied().for_each(&mut *emit);
        for probe in &self.probes {
            if slots.exists(probe.field) {
                probe.search(slots, emit);
            }
        }
    }

    /// Returns the size of the automata in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        self.probes.iter().map(|probe| probe.literals.size_bytes()).sum()
    }
}

impl FieldProbe {
    fn new(field: FieldId, tests: BTreeMap<LiteralTest, Vec<u32>>) -> Self {
        let mut on_exists = Vec::new();
        let mut exact = FxHashMap::default();
        let mut networks = Vec::new();
        let mut literals: BTreeMap<String, Vec<(Anchor, u32)>> = BTreeMap::new();
        let mut prefixes = AffixTable::default();
        let mut suffixes = AffixTable::default();
        for (test, mut rules) in tests {
            rules.sort_unstable();
            rules.dedup();
            match test.into_json_form() {
                LiteralTest::Exists => on_exists = rules,
                LiteralTest::Exact(text) => {
                    exact.insert(text.into_boxed_str(), rules.into_boxed_slice());
                }
                LiteralTest::Network(is_v4, bits, prefix) => {
                    networks.push(((is_v4, bits, prefix), rules.into_boxed_slice()))
                }
                LiteralTest::Contains(text, Anchor::Start) if text.len() >= AFFIX_BYTES => {
                    prefixes.add(text.as_bytes().first_chunk(), &text, rules);
                }
                LiteralTest::Contains(text, Anchor::End) if text.len() >= AFFIX_BYTES => {
                    suffixes.add(text.as_bytes().last_chunk(), &text, rules);
                }
                LiteralTest::Contains(text, anchor) => {
                    literals.entry(text).or_default().extend(rules.into_iter().map(|rule| (anchor, rule)));
                }
            }
        }
        let lengths: BTreeSet<(bool, u8)> = networks.iter().map(|((is_v4, bits, _), _)| (*is_v4, *bits)).collect();
        let networks = NetworkTable { lengths: lengths.into_iter().collect(), rules: networks.into_iter().collect() };
        let literals = match LiteralAutomaton::new(&literals) {
            Some(automaton) => automaton,
            None => {
                // No automaton can hold the literals, so their rules are candidates whenever the field exists.
                on_exists.extend(literals.values().flatten().map(|(_, rule)| *rule));
                LiteralAutomaton::default()
            }
        };
        Self { field, on_exists, exact, networks, literals, prefixes, suffixes }
    }

    fn search(&self, slots: &mut FieldSlots, emit: &mut impl FnMut(u32)) {
        self.on_exists.iter().copied().for_each(&mut *emit);
        let has_affixes = !self.prefixes.0.is_empty() || !self.suffixes.0.is_empty();
        let needs_values = !self.exact.is_empty() || !self.networks.lengths.is_empty() || has_affixes;
        // If only the automaton is left, skip the values if it has no literals or the whole line contains none.
        if !needs_values && (self.literals.rules.is_empty() || self.is_not_in_line(slots)) {
            return;
        }
        slots.prepare_json_form(self.field);
        for json_form in slots.json_forms(self.field) {
            if !self.exact.is_empty()
                && let Some(rules) = self.exact.get(json_form)
            {
                rules.iter().copied().for_each(&mut *emit);
            }
            if !self.networks.lengths.is_empty() {
                self.networks.search(json_form, emit);
            }
            if has_affixes {
                let text = json_form.as_bytes();
                self.prefixes.search(text.first_chunk(), emit, |literal| text.starts_with(literal));
                self.suffixes.search(text.last_chunk(), emit, |literal| text.ends_with(literal));
            }
            self.literals.search(json_form.as_bytes(), emit);
        }
    }

    /// For keywords (`FieldId::ANY`): returns whether no literal occurs in the event's line. `false` if unknown.
    fn is_not_in_line(&self, slots: &mut FieldSlots) -> bool {
        let Some(packed_searcher) =
            self.literals.packed.as_ref().filter(|_| self.field == FieldId::ANY && self.literals.is_verbatim)
        else {
            return false;
        };
        slots.searchable_line().is_some_and(|line| packed_searcher.find(line).is_none())
    }
}

impl AffixTable {
    fn add(&mut self, affix: Option<&[u8; AFFIX_BYTES]>, text: &str, rules: Vec<u32>) {
        if let Some(affix) = affix {
            self.0.entry(*affix).or_default().push((text.into(), rules.into_boxed_slice()));
        }
    }

    fn search(
        &self,
        affix: Option<&[u8; AFFIX_BYTES]>,
        emit: &mut impl FnMut(u32),
        is_anchored: impl Fn(&[u8]) -> bool,
    ) {
        let Some(literals) = affix.and_then(|affix| self.0.get(affix)) else { return };
        for (_, rules) in literals.iter().filter(|(literal, _)| is_anchored(literal.as_bytes())) {
            rules.iter().copied().for_each(&mut *emit);
        }
    }
}

impl NetworkTable {
    fn search(&self, text: &str, emit: &mut impl FnMut(u32)) {
        let Ok(address) = text.parse::<IpAddr>() else { return };
        for (is_v4, bits) in &self.lengths {
            let prefix = match (is_v4, address) {
                (true, IpAddr::V4(address)) => network_prefix(u128::from(address.to_bits()), *bits, 32),
                (true, IpAddr::V6(address)) => match address.to_ipv4_mapped() {
                    Some(address) => network_prefix(u128::from(address.to_bits()), *bits, 32),
                    None => continue,
                },
                (false, IpAddr::V6(address)) => network_prefix(address.to_bits(), *bits, 128),
                (false, IpAddr::V4(_)) => continue,
            };
            if let Some(rules) = self.rules.get(&(*is_v4, *bits, prefix)) {
                rules.iter().copied().for_each(&mut *emit);
            }
        }
    }
}

impl LiteralAutomaton {
    fn new(literals: &BTreeMap<String, Vec<(Anchor, u32)>>) -> Option<Self> {
        if literals.is_empty() {
            return Some(Self::default());
        }
        let size: usize = literals.keys().map(String::len).sum();
        let mut dfa = None;
        let mut nfa = None;
        if size <= DFA_BYTES_MAX {
            dfa = DFA::builder().match_kind(MatchKind::Standard).prefilter(false).build(literals.keys()).ok();
        }
        if dfa.is_none() {
            nfa = Some(NFA::builder().match_kind(MatchKind::Standard).prefilter(false).build(literals.keys()).ok()?);
        }
        let rules = literals
            .iter()
            .map(|(text, rules)| LiteralRules { size: text.len(), rules: rules.clone().into_boxed_slice() })
            .collect();
        let is_long = literals.keys().all(|text| text.len() >= PACKED_LITERAL_BYTES_MIN);
        let packed_searcher = (is_long && literals.len() <= PACKED_LITERALS_MAX)
            .then(|| packed::Config::new().builder().extend(literals.keys()).build())
            .flatten();
        // A letter other than the exponent `e` rules out numbers, which the line may write differently.
        let is_verbatim = literals.keys().all(|text| {
            let is_verbatim_byte = |byte: u8| (b' '..0x7f).contains(&byte) && !matches!(byte, b'"' | b'\\' | b'/');
            text.bytes().all(is_verbatim_byte) && text.bytes().any(|byte| byte.is_ascii_lowercase() && byte != b'e')
        });
        let longest_bytes = literals.keys().map(String::len).max().unwrap_or(0);
        Some(Self { packed: packed_searcher, dfa, nfa, rules, longest_bytes, is_verbatim })
    }

    fn size_bytes(&self) -> usize {
        self.dfa.as_ref().map_or(0, Automaton::memory_usage) + self.nfa.as_ref().map_or(0, Automaton::memory_usage)
    }

    fn search(&self, text: &[u8], emit: &mut impl FnMut(u32)) {
        if text.len() >= PACKED_TEXT_BYTES_MIN
            && self.packed.as_ref().is_some_and(|packed_searcher| packed_searcher.find(text).is_none())
        {
            return;
        }
        match (&self.dfa, &self.nfa) {
            (Some(dfa), _) => self.scan(dfa, text, emit),
            (None, Some(nfa)) => self.scan(nfa, text, emit),
            (None, None) => {}
        }
    }

    /// Finds all literals, including those inside other literals.
    ///
    /// Each step waits for a memory address that the previous step determines. Several parts of a long text are
    /// therefore searched at the same time, so that these waits overlap. Neighbouring parts share some bytes, so that
    /// each literal lies completely in one of them.
    fn scan(&self, automaton: &impl Automaton, text: &[u8], emit: &mut impl FnMut(u32)) {
        let overlap = self.longest_bytes.saturating_sub(1);
        let size = (text.len() + (PARALLEL_PARTS - 1) * overlap).div_ceil(PARALLEL_PARTS);
        // Search in one piece if the parts would be short, or overlap so much that each is over half the text.
        if size < PART_BYTES_MIN || size * 2 > text.len() {
            return self.scan_parts(automaton, text, [0], text.len(), emit);
        }
        let offsets = std::array::from_fn(|part| (part * (size - overlap)).min(text.len() - size));
        self.scan_parts::<PARALLEL_PARTS>(automaton, text, offsets, size, emit);
    }

    fn scan_parts<const N: usize>(
        &self,
        automaton: &impl Automaton,
        text: &[u8],
        offsets: [usize; N],
        size: usize,
        emit: &mut impl FnMut(u32),
    ) {
        let Ok(start) = automaton.start_state(Anchored::No) else { return };
        let parts = offsets.map(|offset| &text[offset..offset + size]);
        let mut states = [start; N];
        let mut from = 0;
        while let Some(step) = advance(automaton, &mut states, &parts, size, from) {
            from = step + 1;
            for (offset, state) in offsets.iter().zip(states) {
                if automaton.is_match(state) {
                    self.emit_at(automaton, state, offset + step + 1, text.len(), emit);
                }
            }
        }
    }

    /// Passes the rules of all literals that end at `end` to `emit`, if the literal is at its required position.
    fn emit_at(&self, automaton: &impl Automaton, state: StateID, end: usize, size: usize, emit: &mut impl FnMut(u32)) {
        for index in 0..automaton.match_len(state) {
            let literal = &self.rules[automaton.match_pattern(state, index).as_usize()];
            for (anchor, rule) in &literal.rules {
                let is_anchored = match anchor {
                    Anchor::Anywhere => true,
                    Anchor::Start => end == literal.size,
                    Anchor::End => end == size,
                };
                if is_anchored {
                    emit(*rule);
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
    let mut current = *states;
    for step in from..size {
        let mut is_special = false;
        for (state, part) in current.iter_mut().zip(&parts) {
            *state = automaton.next_state(Anchored::No, *state, part[step]);
            is_special |= automaton.is_special(*state);
        }
        if is_special {
            *states = current;
            return Some(step);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_automaton_finds_literal_at_every_offset() {
        let literal = "needle-of-some-length";
        let anchors = [(Anchor::Anywhere, 0), (Anchor::Start, 1), (Anchor::End, 2)];
        let anchored = |text: &str| (text.to_owned(), anchors.to_vec());
        let literals =
            LiteralAutomaton::new(&BTreeMap::from([anchored(literal), anchored("le-of"), anchored("xx")])).unwrap();
        for size in (literal.len()..300).chain([1_000, 1_001, 4_095]) {
            for offset in 0..=size - literal.len() {
                let mut text = ".".repeat(size);
                text.replace_range(offset..offset + literal.len(), literal);
                let mut actual = BTreeSet::new();
                literals.search(text.as_bytes(), &mut |rule| {
                    actual.insert(rule);
                });
                let mut expected = BTreeSet::from([0]);
                expected.extend((offset == 0).then_some(1));
                expected.extend((offset + literal.len() == size).then_some(2));
                assert_eq!(actual, expected, "at {offset} of {size}");
            }
        }
    }
}
