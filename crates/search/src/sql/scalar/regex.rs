//! Regular expressions that match as in PostgreSQL.
//!
//! The library, `regex_automata`, prefers the first alternative. PostgreSQL takes the longest of the leftmost matches,
//! or the shortest if the first quantifier is lazy. It then divides the match among the parts of the pattern, from left
//! to right and by the same rule. So the library only decides which texts a pattern, or a part of it, can match.

use super::values::ScalarResult;
use model::sql::Dialect;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input, MatchKind, meta};
use regex_syntax::ast::{self, Ast, RepetitionKind, RepetitionRange};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::str::Chars;

/// The size of the cache of compiled patterns, and of each pattern's cache of parts. A full cache is cleared.
const CACHED_PATTERNS_MAX: usize = 64;
const INVALID_REGEX: &str = "a regular expression is invalid, or has look-around or back references: write it without";
const UNKNOWN_CLASS: &str = "a regular expression has an unknown [:class:], or [.x.] or [=x=]: list the characters";
const UNKNOWN_FLAG: &str = "the flags of a regular expression are g, i, c, m, n, s and x";
/// The POSIX character classes that also contain non-ASCII characters.
const UNICODE_CLASSES: [(&str, &str); 9] = [
    ("alpha", r"\pL"),
    ("alnum", r"\pL\d"),
    ("upper", r"\p{Lu}"),
    ("lower", r"\p{Ll}"),
    ("space", r"\s"),
    ("word", r"\w"),
    ("punct", r"\pP\pS"),
    ("print", r"\PC"),
    ("graph", r"[^\pC\s]"),
];

pub(super) struct Regex {
    /// The pattern in the library's syntax.
    pattern: String,
    syntax: syntax::Config,
    /// Finds where a match begins.
    pub(super) leftmost_first: meta::Regex,
    /// `None` if a group has flags. PostgreSQL lacks these, so the library decides.
    ast: Option<Ast>,
    /// The pattern and its parts, compiled to find the last offset at which they can end.
    part_cache: RefCell<BTreeMap<String, meta::Regex>>,
}

pub(super) fn compile_postgresql(pattern: &str, flags: &str) -> ScalarResult<Rc<Regex>> {
    compile(pattern, flags, Dialect::Postgresql)
}

/// Returns a pattern with the library's own syntax, flags and matches, which are those of the legacy dialect.
pub(super) fn compile_native(pattern: &str, flags: &str) -> ScalarResult<Rc<Regex>> {
    compile(pattern, flags, Dialect::Legacy)
}

fn compile(pattern: &str, flags: &str, dialect: Dialect) -> ScalarResult<Rc<Regex>> {
    type CacheEntry = (String, String, Dialect, Rc<Regex>);
    thread_local!(static CACHE: RefCell<Vec<CacheEntry>> = RefCell::default());
    CACHE.with_borrow_mut(|cache| {
        let is_same = |entry: &&CacheEntry| entry.0 == pattern && entry.1 == flags && entry.2 == dialect;
        if let Some((.., regex)) = cache.iter().find(is_same) {
            return Ok(Rc::clone(regex));
        }
        if cache.len() == CACHED_PATTERNS_MAX {
            cache.clear();
        }
        let regex = Rc::new(match dialect {
            Dialect::Postgresql => Regex::new(pattern, flags)?,
            Dialect::Legacy => Regex::new_native(pattern, flags)?,
        });
        cache.push((pattern.into(), flags.into(), dialect, Rc::clone(&regex)));
        Ok(regex)
    })
}

impl Regex {
    fn new_native(pattern: &str, flags: &str) -> ScalarResult<Self> {
        let pattern = if flags.is_empty() { pattern.to_owned() } else { format!("(?{flags}){pattern}") };
        let leftmost_first = meta::Regex::new(&pattern).map_err(|_| INVALID_REGEX)?;
        Ok(Self { pattern, syntax: syntax::Config::new(), leftmost_first, ast: None, part_cache: RefCell::default() })
    }

    fn new(pattern: &str, flags: &str) -> ScalarResult<Self> {
        let embedded = pattern.strip_prefix("(?").and_then(|rest| rest.split_once(')'));
        let embedded = embedded.filter(|(flags, _)| flags.chars().all(|flag| "icsmnx".contains(flag)));
        let (embedded_flags, pattern) = embedded.unwrap_or(("", pattern));
        let mut syntax = syntax::Config::new();
        for flag in std::iter::once('s').chain(flags.chars()).chain(embedded_flags.chars()) {
            syntax = match flag {
                'i' | 'c' => syntax.case_insensitive(flag == 'i'),
                's' | 'm' | 'n' => syntax.dot_matches_new_line(flag == 's').multi_line(flag != 's'),
                'x' => syntax.ignore_whitespace(true),
                'g' => continue,
                _ => return Err(UNKNOWN_FLAG),
            };
        }
        let pattern = translate(pattern, syntax)?;
        let leftmost_first = meta::Builder::new().syntax(syntax).build(&pattern).map_err(|_| INVALID_REGEX)?;
        let mut parser = ast::parse::ParserBuilder::new().ignore_whitespace(syntax.get_ignore_whitespace()).build();
        let tree = parser.parse(&pattern).ok().filter(|tree| !any_node(tree, &has_flags));
        Ok(Self { pattern, syntax, leftmost_first, ast: tree, part_cache: RefCell::default() })
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.leftmost_first.is_match(text)
    }

    pub(super) fn find(&self, text: &str, start: usize) -> Option<Range<usize>> {
        let matched = self.leftmost_first.find(Input::new(text).range(start..))?.range();
        let Some(tree) = &self.ast else { return Some(matched) };
        let input = Input::new(text).range(matched.start..).earliest(is_lazy(tree) == Some(true));
        Some(matched.start..self.match_end(&self.pattern, input).ok().flatten().unwrap_or(matched.end))
    }

    /// Returns the text of the whole match, followed by the text of each group.
    pub(super) fn groups<'t>(&self, text: &'t str, matched: Range<usize>) -> ScalarResult<Vec<Option<&'t str>>> {
        let Some(tree) = &self.ast else {
            let mut captures = self.leftmost_first.create_captures();
            self.leftmost_first.search_captures(&Input::new(text).range(matched), &mut captures);
            return Ok(captures.iter().map(|group| group.map(|span| &text[span])).collect());
        };
        let mut resolver = GroupResolver { regex: self, text, groups: vec![None; self.leftmost_first.captures_len()] };
        resolver.groups[0] = Some(&text[matched.clone()]);
        resolver.resolve(tree, matched).map(|()| resolver.groups)
    }

    /// Returns the last offset at which a part can end, or the first if the input asks for the earliest.
    fn match_end(&self, part: &str, input: Input<'_>) -> ScalarResult<Option<usize>> {
        let mut cache = self.part_cache.borrow_mut();
        if !cache.contains_key(part) {
            if cache.len() == CACHED_PATTERNS_MAX {
                cache.clear();
            }
            let config = meta::Config::new().match_kind(MatchKind::All).auto_prefilter(false);
            let compiled = meta::Builder::new().syntax(self.syntax).configure(config).build(part);
            cache.insert(part.to_owned(), compiled.map_err(|_| INVALID_REGEX)?);
        }
        Ok(cache[part].search_half(&input.anchored(Anchored::Yes)).map(|end| end.offset()))
    }

    fn source(&self, parts: &[Ast]) -> &str {
        let first_and_last = parts.first().zip(parts.last());
        first_and_last.map_or("", |(first, last)| &self.pattern[first.span().start.offset..last.span().end.offset])
    }
}

/// Divides a match among the capture groups of its pattern.
struct GroupResolver<'r, 't> {
    regex: &'r Regex,
    text: &'t str,
    groups: Vec<Option<&'t str>>,
}

impl<'r> GroupResolver<'r, '_> {
    fn resolve(&mut self, part: &Ast, range: Range<usize>) -> ScalarResult<()> {
        match part {
            _ if !any_node(part, &is_capture_group) => Ok(()),
            Ast::Group(group) => {
                if let Some(number) = group.capture_index() {
                    self.groups[number as usize] = Some(&self.text[range.clone()]);
                }
                self.resolve(&group.ast, range)
            }
            Ast::Alternation(alternation) => {
                for branch in &alternation.asts {
                    if self.matches_exactly(self.source(branch), range.clone())? {
                        return self.resolve(branch, range);
                    }
                }
                Ok(())
            }
            Ast::Concat(sequence) => self.resolve_sequence(&sequence.asts, range),
            Ast::Repetition(repetition) => self.resolve_repetition(repetition, is_lazy(part), range),
            _ => Ok(()),
        }
    }

    /// Parts without groups count as one while they are all lazy or all greedy. The part after them stands alone.
    fn resolve_sequence(&mut self, mut parts: &[Ast], mut range: Range<usize>) -> ScalarResult<()> {
        while parts.iter().any(|part| any_node(part, &is_capture_group)) {
            let is_plain = |prefix: &[Ast]| {
                let has_laziness = |lazy| prefix.iter().any(|node| any_node(node, &|part| is_lazy(part) == Some(lazy)));
                !(prefix.iter().any(|node| any_node(node, &is_capture_group))
                    || has_laziness(true) && has_laziness(false))
            };
            let plain_count = (1..parts.len()).take_while(|count| is_plain(&parts[..*count])).count();
            for count in [plain_count, 1].into_iter().filter(|count| *count > 0) {
                let (left, right) = parts.split_at(count);
                let sources = [left, right].map(|side| self.regex.source(side));
                let middle = self.split_point(sources, left.iter().find_map(is_lazy), range.clone(), range.start)?;
                self.resolve(&left[0], range.start..middle)?;
                parts = right;
                range.start = middle;
            }
        }
        Ok(())
    }

    /// The groups capture the last iteration.
    fn resolve_repetition(
        &mut self,
        repetition: &ast::Repetition,
        lazy: Option<bool>,
        mut range: Range<usize>,
    ) -> ScalarResult<()> {
        let (min, max) = match repetition.op.kind {
            RepetitionKind::ZeroOrOne => (0, Some(1)),
            RepetitionKind::ZeroOrMore => (0, None),
            RepetitionKind::OneOrMore => (1, None),
            RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, Some(count)),
            RepetitionKind::Range(RepetitionRange::AtLeast(min)) => (min, None),
            RepetitionKind::Range(RepetitionRange::Bounded(min, max)) => (min, Some(max)),
        };
        let body = &*repetition.ast;
        let source = self.source(&repetition.ast);
        let remaining_pattern = |rounds_done: u32| {
            let max = max.map(|max| max.saturating_sub(rounds_done).to_string()).unwrap_or_default();
            format!("(?:{source}){{{},{max}}}", min.saturating_sub(rounds_done))
        };
        if min > 0 {
            range.start = self.split_point([&remaining_pattern(1), source], lazy, range.clone(), range.start)?;
        } else if range.is_empty() {
            if max == Some(0) || is_lazy(body) == Some(true) || !self.matches_exactly(source, range.clone())? {
                return Ok(());
            }
        } else {
            for rounds_done in 1.. {
                let end = self.split_point(
                    [source, &remaining_pattern(rounds_done)],
                    is_lazy(body),
                    range.clone(),
                    range.start + 1,
                )?;
                if end == range.end {
                    break;
                }
                range.start = end;
            }
        }
        self.resolve(body, range)
    }

    /// Returns the offset, from `earliest` on, at which two parts meet: the first if the left part is lazy, else the
    /// last.
    fn split_point(
        &self,
        parts: [&str; 2],
        lazy: Option<bool>,
        range: Range<usize>,
        earliest: usize,
    ) -> ScalarResult<usize> {
        let latest =
            self.regex.match_end(parts[0], Input::new(self.text).range(range.clone()))?.ok_or(INVALID_REGEX)?;
        let mut offsets = (earliest..=latest).filter(|offset| self.text.is_char_boundary(*offset));
        while let Some(offset) = if lazy == Some(true) { offsets.next() } else { offsets.next_back() } {
            if self.matches_exactly(parts[1], offset..range.end)?
                && (offset == latest || self.matches_exactly(parts[0], range.start..offset)?)
            {
                return Ok(offset);
            }
        }
        Err(INVALID_REGEX)
    }

    fn matches_exactly(&self, part: &str, range: Range<usize>) -> ScalarResult<bool> {
        Ok(self.regex.match_end(part, Input::new(self.text).range(range.clone()))? == Some(range.end))
    }

    fn source(&self, part: &Ast) -> &'r str {
        self.regex.source(std::slice::from_ref(part))
    }
}

/// Returns whether a part prefers the shortest match, or `None` if it has no choice.
fn is_lazy(part: &Ast) -> Option<bool> {
    match part {
        Ast::Alternation(_) => Some(false),
        Ast::Concat(sequence) => sequence.asts.iter().find_map(is_lazy),
        Ast::Group(group) => is_lazy(&group.ast),
        Ast::Repetition(repetition) => match repetition.op.kind {
            RepetitionKind::Range(RepetitionRange::Exactly(0) | RepetitionRange::Bounded(0, 0)) => None,
            RepetitionKind::Range(RepetitionRange::Exactly(_)) => is_lazy(&repetition.ast),
            _ => Some(!repetition.greedy),
        },
        _ => None,
    }
}

/// Returns whether a part, or one inside it, passes a test.
fn any_node(part: &Ast, test: &dyn Fn(&Ast) -> bool) -> bool {
    let inner = match part {
        Ast::Alternation(alternation) => &alternation.asts,
        Ast::Concat(sequence) => &sequence.asts,
        Ast::Group(group) => std::slice::from_ref(&*group.ast),
        Ast::Repetition(repetition) => std::slice::from_ref(&*repetition.ast),
        _ => &[],
    };
    test(part) || inner.iter().any(|node| any_node(node, test))
}

fn is_capture_group(part: &Ast) -> bool {
    matches!(part, Ast::Group(group) if group.is_capturing())
}

fn has_flags(part: &Ast) -> bool {
    match part {
        Ast::Group(group) => group.flags().is_some_and(|flags| !flags.items.is_empty()),
        _ => matches!(part, Ast::Flags(_)),
    }
}

/// Rewrites a pattern in the library's syntax.
fn translate(pattern: &str, syntax: syntax::Config) -> ScalarResult<String> {
    let mut result = String::new();
    let mut chars = pattern.chars();
    while let Some(character) = chars.next() {
        match character {
            '\\' => result.push_str(&translate_escape(&mut chars)?),
            '#' if syntax.get_ignore_whitespace() => drop(chars.find(|character| *character == '\n')),
            '[' => match translate_class(&mut chars)? {
                class if syntax.get_multi_line() && class.starts_with("[^") => {
                    result.push_str(&format!(r"[{class}--\n]"))
                }
                class => result.push_str(&class),
            },
            '{' if is_literal_brace(&result, chars.as_str()) => result.push_str(r"\{"),
            _ => result.push(character),
        }
    }
    Ok(result)
}

fn translate_escape(chars: &mut Chars<'_>) -> ScalarResult<String> {
    let character = chars.next().ok_or(INVALID_REGEX)?;
    let digits = chars.clone().take_while(char::is_ascii_hexdigit).count();
    Ok(match character {
        'x' if digits > 0 => format!(r"\x{{{}}}", chars.take(digits).collect::<String>()),
        'y' => r"\b".into(),
        'Y' => r"\B".into(),
        'm' => r"\<".into(),
        'M' => r"\>".into(),
        'Z' => r"\z".into(),
        'd' => "[0-9]".into(),
        'D' => "[^0-9]".into(),
        '<' | '>' => character.into(),
        _ => format!("\\{character}"),
    })
}

/// Rewrites the rest of a class. The library would take `[`, `&&`, `~~` and `--` in it for operators.
fn translate_class(chars: &mut Chars<'_>) -> ScalarResult<String> {
    let mut result = String::from("[");
    loop {
        match chars.next().ok_or(INVALID_REGEX)? {
            ']' if result != "[" && result != "[^" => return Ok(result + "]"),
            '\\' => result.push_str(&translate_escape(chars)?),
            '[' if chars.as_str().starts_with([':', '.', '=']) => {
                let named = chars.as_str().strip_prefix(':').and_then(|rest| rest.split_once(":]"));
                let (name, rest) =
                    named.filter(|(name, _)| ast::ClassAsciiKind::from_name(name).is_some()).ok_or(UNKNOWN_CLASS)?;
                let unicode_class = UNICODE_CLASSES.iter().find(|(candidate, _)| *candidate == name);
                result.push_str(&unicode_class.map_or_else(|| format!("[:{name}:]"), |(_, set)| (*set).to_owned()));
                *chars = rest.chars();
            }
            '-' if result == "[" || result == "[^" || result.ends_with('-') && !result.ends_with(r"\-") => {
                result.push_str(r"\-")
            }
            character @ ('[' | ']' | '&' | '~' | ' ' | '#') => result.extend(['\\', character]),
            character => result.push(character),
        }
    }
}

/// A brace stands for itself, unless it begins a count or belongs to an escape such as `\p{Lu}`.
fn is_literal_brace(before: &str, after: &str) -> bool {
    !after.starts_with(|next: char| next.is_ascii_digit())
        && ![r"\p", r"\P", r"\x", r"\u", r"\U", r"\b"].iter().any(|escape| before.ends_with(escape))
}
