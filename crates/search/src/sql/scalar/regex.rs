//! Regular expressions that match as in PostgreSQL.
//!
//! The library, `regex_automata`, prefers the first alternative. PostgreSQL takes the longest of the leftmost matches,
//! or the shortest if the first quantifier is lazy. It then divides the match among the parts of the pattern, from left
//! to right and by the same rule. So the library only decides which texts a pattern, or a part of it, can match.

use super::values::Outcome;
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
const PATTERNS_MAX: usize = 64;
const NO_REGEX: &str = "a regular expression is invalid, or has look-around or back references: write it without";
const NO_CLASS: &str = "a regular expression has an unknown [:class:], or [.x.] or [=x=]: list the characters";
const NO_FLAG: &str = "the flags of a regular expression are g, i, c, m, n, s and x";
/// The classes of POSIX whose members are not only those of ASCII.
const CLASSES: [(&str, &str); 9] = [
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
    pub(super) first: meta::Regex,
    /// `None` if a group has flags. PostgreSQL lacks these, so the library decides.
    tree: Option<Ast>,
    /// The pattern and its parts, compiled to find the last offset at which they can end.
    parts: RefCell<BTreeMap<String, meta::Regex>>,
}

pub(super) fn regex(pattern: &str, flags: &str) -> Outcome<Rc<Regex>> {
    compile(pattern, flags, Dialect::Postgresql)
}

/// Returns a pattern with the library's own syntax, flags and matches, which are those of the legacy dialect.
pub(super) fn native(pattern: &str, flags: &str) -> Outcome<Rc<Regex>> {
    compile(pattern, flags, Dialect::Legacy)
}

fn compile(pattern: &str, flags: &str, dialect: Dialect) -> Outcome<Rc<Regex>> {
    type Compiled = (String, String, Dialect, Rc<Regex>);
    thread_local!(static COMPILED: RefCell<Vec<Compiled>> = RefCell::default());
    COMPILED.with_borrow_mut(|compiled| {
        let is_same = |known: &&Compiled| known.0 == pattern && known.1 == flags && known.2 == dialect;
        if let Some((.., regex)) = compiled.iter().find(is_same) {
            return Ok(Rc::clone(regex));
        }
        if compiled.len() == PATTERNS_MAX {
            compiled.clear();
        }
        let regex = Rc::new(match dialect {
            Dialect::Postgresql => Regex::new(pattern, flags)?,
            Dialect::Legacy => Regex::native(pattern, flags)?,
        });
        compiled.push((pattern.into(), flags.into(), dialect, Rc::clone(&regex)));
        Ok(regex)
    })
}

impl Regex {
    fn native(pattern: &str, flags: &str) -> Outcome<Self> {
        let pattern = if flags.is_empty() { pattern.to_owned() } else { format!("(?{flags}){pattern}") };
        let first = meta::Regex::new(&pattern).map_err(|_| NO_REGEX)?;
        Ok(Self { pattern, syntax: syntax::Config::new(), first, tree: None, parts: RefCell::default() })
    }

    fn new(pattern: &str, flags: &str) -> Outcome<Self> {
        let embedded = pattern.strip_prefix("(?").and_then(|rest| rest.split_once(')'));
        let embedded = embedded.filter(|(flags, _)| flags.chars().all(|flag| "icsmnx".contains(flag)));
        let (more_flags, pattern) = embedded.unwrap_or(("", pattern));
        let mut syntax = syntax::Config::new();
        for flag in std::iter::once('s').chain(flags.chars()).chain(more_flags.chars()) {
            syntax = match flag {
                'i' | 'c' => syntax.case_insensitive(flag == 'i'),
                's' | 'm' | 'n' => syntax.dot_matches_new_line(flag == 's').multi_line(flag != 's'),
                'x' => syntax.ignore_whitespace(true),
                'g' => continue,
                _ => return Err(NO_FLAG),
            };
        }
        let pattern = translate(pattern, syntax)?;
        let first = meta::Builder::new().syntax(syntax).build(&pattern).map_err(|_| NO_REGEX)?;
        let mut parser = ast::parse::ParserBuilder::new().ignore_whitespace(syntax.get_ignore_whitespace()).build();
        let tree = parser.parse(&pattern).ok().filter(|tree| !any(tree, &has_flags));
        Ok(Self { pattern, syntax, first, tree, parts: RefCell::default() })
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.first.is_match(text)
    }

    pub(super) fn find(&self, text: &str, start: usize) -> Option<Range<usize>> {
        let found = self.first.find(Input::new(text).range(start..))?.range();
        let Some(tree) = &self.tree else { return Some(found) };
        let input = Input::new(text).range(found.start..).earliest(is_lazy(tree) == Some(true));
        Some(found.start..self.end(&self.pattern, input).ok().flatten().unwrap_or(found.end))
    }

    /// Returns the text of a match, and then that of each group.
    pub(super) fn groups<'t>(&self, text: &'t str, found: Range<usize>) -> Outcome<Vec<Option<&'t str>>> {
        let Some(tree) = &self.tree else {
            let mut captures = self.first.create_captures();
            self.first.search_captures(&Input::new(text).range(found), &mut captures);
            return Ok(captures.iter().map(|group| group.map(|at| &text[at])).collect());
        };
        let mut division = Division { regex: self, text, groups: vec![None; self.first.captures_len()] };
        division.groups[0] = Some(&text[found.clone()]);
        division.divide(tree, found).map(|()| division.groups)
    }

    /// Returns the last offset at which a part can end, or the first if the input asks for the earliest.
    fn end(&self, part: &str, input: Input<'_>) -> Outcome<Option<usize>> {
        let mut parts = self.parts.borrow_mut();
        if !parts.contains_key(part) {
            if parts.len() == PATTERNS_MAX {
                parts.clear();
            }
            let all = meta::Config::new().match_kind(MatchKind::All).auto_prefilter(false);
            let compiled = meta::Builder::new().syntax(self.syntax).configure(all).build(part);
            parts.insert(part.to_owned(), compiled.map_err(|_| NO_REGEX)?);
        }
        Ok(parts[part].search_half(&input.anchored(Anchored::Yes)).map(|end| end.offset()))
    }

    fn source(&self, parts: &[Ast]) -> &str {
        let ends = parts.first().zip(parts.last());
        ends.map_or("", |(first, last)| &self.pattern[first.span().start.offset..last.span().end.offset])
    }
}

/// Divides a match among the capture groups of its pattern.
struct Division<'r, 't> {
    regex: &'r Regex,
    text: &'t str,
    groups: Vec<Option<&'t str>>,
}

impl<'r> Division<'r, '_> {
    fn divide(&mut self, part: &Ast, range: Range<usize>) -> Outcome<()> {
        match part {
            _ if !any(part, &is_group) => Ok(()),
            Ast::Group(group) => {
                if let Some(number) = group.capture_index() {
                    self.groups[number as usize] = Some(&self.text[range.clone()]);
                }
                self.divide(&group.ast, range)
            }
            Ast::Alternation(choice) => {
                for branch in &choice.asts {
                    if self.fits(self.source(branch), range.clone())? {
                        return self.divide(branch, range);
                    }
                }
                Ok(())
            }
            Ast::Concat(sequence) => self.sequence(&sequence.asts, range),
            Ast::Repetition(repetition) => self.repetition(repetition, is_lazy(part), range),
            _ => Ok(()),
        }
    }

    /// Parts without groups count as one while they are all lazy or all greedy. The part after them stands alone.
    fn sequence(&mut self, mut parts: &[Ast], mut range: Range<usize>) -> Outcome<()> {
        while parts.iter().any(|part| any(part, &is_group)) {
            let is_plain = |some: &[Ast]| {
                let has = |lazy| some.iter().any(|one| any(one, &|part| is_lazy(part) == Some(lazy)));
                !(some.iter().any(|one| any(one, &is_group)) || has(true) && has(false))
            };
            let plain = (1..parts.len()).take_while(|count| is_plain(&parts[..*count])).count();
            for count in [plain, 1].into_iter().filter(|count| *count > 0) {
                let (left, right) = parts.split_at(count);
                let sources = [left, right].map(|side| self.regex.source(side));
                let middle = self.split(sources, left.iter().find_map(is_lazy), range.clone(), range.start)?;
                self.divide(&left[0], range.start..middle)?;
                parts = right;
                range.start = middle;
            }
        }
        Ok(())
    }

    /// The groups capture the last iteration.
    fn repetition(&mut self, repetition: &ast::Repetition, lazy: Option<bool>, mut range: Range<usize>) -> Outcome<()> {
        let (least, most) = match repetition.op.kind {
            RepetitionKind::ZeroOrOne => (0, Some(1)),
            RepetitionKind::ZeroOrMore => (0, None),
            RepetitionKind::OneOrMore => (1, None),
            RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, Some(count)),
            RepetitionKind::Range(RepetitionRange::AtLeast(least)) => (least, None),
            RepetitionKind::Range(RepetitionRange::Bounded(least, most)) => (least, Some(most)),
        };
        let body = &*repetition.ast;
        let source = self.source(&repetition.ast);
        let others = |done: u32| {
            let most = most.map(|most| most.saturating_sub(done).to_string()).unwrap_or_default();
            format!("(?:{source}){{{},{most}}}", least.saturating_sub(done))
        };
        if least > 0 {
            range.start = self.split([&others(1), source], lazy, range.clone(), range.start)?;
        } else if range.is_empty() {
            if most == Some(0) || is_lazy(body) == Some(true) || !self.fits(source, range.clone())? {
                return Ok(());
            }
        } else {
            for done in 1.. {
                let end = self.split([source, &others(done)], is_lazy(body), range.clone(), range.start + 1)?;
                if end == range.end {
                    break;
                }
                range.start = end;
            }
        }
        self.divide(body, range)
    }

    /// Returns the offset, from `earliest` on, at which two parts meet: the first if the left part is lazy, else the
    /// last.
    fn split(&self, parts: [&str; 2], lazy: Option<bool>, range: Range<usize>, first: usize) -> Outcome<usize> {
        let last = self.regex.end(parts[0], Input::new(self.text).range(range.clone()))?.ok_or(NO_REGEX)?;
        let mut places = (first..=last).filter(|at| self.text.is_char_boundary(*at));
        while let Some(at) = if lazy == Some(true) { places.next() } else { places.next_back() } {
            if self.fits(parts[1], at..range.end)? && (at == last || self.fits(parts[0], range.start..at)?) {
                return Ok(at);
            }
        }
        Err(NO_REGEX)
    }

    fn fits(&self, part: &str, range: Range<usize>) -> Outcome<bool> {
        Ok(self.regex.end(part, Input::new(self.text).range(range.clone()))? == Some(range.end))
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
fn any(part: &Ast, test: &dyn Fn(&Ast) -> bool) -> bool {
    let inner = match part {
        Ast::Alternation(choice) => &choice.asts,
        Ast::Concat(sequence) => &sequence.asts,
        Ast::Group(group) => std::slice::from_ref(&*group.ast),
        Ast::Repetition(repetition) => std::slice::from_ref(&*repetition.ast),
        _ => &[],
    };
    test(part) || inner.iter().any(|one| any(one, test))
}

fn is_group(part: &Ast) -> bool {
    matches!(part, Ast::Group(group) if group.is_capturing())
}

fn has_flags(part: &Ast) -> bool {
    match part {
        Ast::Group(group) => group.flags().is_some_and(|flags| !flags.items.is_empty()),
        _ => matches!(part, Ast::Flags(_)),
    }
}

/// Rewrites a pattern in the library's syntax.
fn translate(pattern: &str, syntax: syntax::Config) -> Outcome<String> {
    let mut result = String::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => result.push_str(&escape(&mut letters)?),
            '#' if syntax.get_ignore_whitespace() => drop(letters.find(|letter| *letter == '\n')),
            '[' => match class(&mut letters)? {
                class if syntax.get_multi_line() && class.starts_with("[^") => {
                    result.push_str(&format!(r"[{class}--\n]"))
                }
                class => result.push_str(&class),
            },
            '{' if is_plain_brace(&result, letters.as_str()) => result.push_str(r"\{"),
            _ => result.push(letter),
        }
    }
    Ok(result)
}

fn escape(letters: &mut Chars<'_>) -> Outcome<String> {
    let letter = letters.next().ok_or(NO_REGEX)?;
    let digits = letters.clone().take_while(char::is_ascii_hexdigit).count();
    Ok(match letter {
        'x' if digits > 0 => format!(r"\x{{{}}}", letters.take(digits).collect::<String>()),
        'y' => r"\b".into(),
        'Y' => r"\B".into(),
        'm' => r"\<".into(),
        'M' => r"\>".into(),
        'Z' => r"\z".into(),
        'd' => "[0-9]".into(),
        'D' => "[^0-9]".into(),
        '<' | '>' => letter.into(),
        _ => format!("\\{letter}"),
    })
}

/// Rewrites the rest of a class. The library would take `[`, `&&`, `~~` and `--` in it for operators.
fn class(letters: &mut Chars<'_>) -> Outcome<String> {
    let mut result = String::from("[");
    loop {
        match letters.next().ok_or(NO_REGEX)? {
            ']' if result != "[" && result != "[^" => return Ok(result + "]"),
            '\\' => result.push_str(&escape(letters)?),
            '[' if letters.as_str().starts_with([':', '.', '=']) => {
                let named = letters.as_str().strip_prefix(':').and_then(|rest| rest.split_once(":]"));
                let (name, rest) =
                    named.filter(|(name, _)| ast::ClassAsciiKind::from_name(name).is_some()).ok_or(NO_CLASS)?;
                let wider = CLASSES.iter().find(|(known, _)| *known == name);
                result.push_str(&wider.map_or_else(|| format!("[:{name}:]"), |(_, set)| (*set).to_owned()));
                *letters = rest.chars();
            }
            '-' if result == "[" || result == "[^" || result.ends_with('-') && !result.ends_with(r"\-") => {
                result.push_str(r"\-")
            }
            letter @ ('[' | ']' | '&' | '~' | ' ' | '#') => result.extend(['\\', letter]),
            letter => result.push(letter),
        }
    }
}

/// A brace stands for itself, unless it begins a count or belongs to an escape such as `\p{Lu}`.
fn is_plain_brace(before: &str, after: &str) -> bool {
    !after.starts_with(|next: char| next.is_ascii_digit())
        && ![r"\p", r"\P", r"\x", r"\u", r"\U", r"\b"].iter().any(|escape| before.ends_with(escape))
}
