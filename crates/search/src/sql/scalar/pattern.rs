//! Regular expressions, `LIKE` and `SIMILAR TO`.

use super::kernel::overloads;
use super::values::Outcome;
use regex_automata::util::captures::Captures;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input, MatchKind, meta, nfa::thompson::pikevm::PikeVM};
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

/// The number of compiled patterns that are kept. All are dropped when there are more.
const PATTERNS_MAX: usize = 64;
const NO_REGEX: &str = "a regular expression is invalid, or has look-around or back references: write it without";
const LONE_ESCAPE: &str = "a pattern ends with its escape character: write that twice";

overloads! { _;
    "regexp_like"(a: Text, pattern: Text, flags: Text) -> Bool = regex(pattern, flags)?.first.is_match(a);
    "regexp_count"(a: Text, pattern: Text, from: BigInt, flags: Text) -> Int =
        count(a, &*regex(pattern, flags)?, from)?;
    "regexp_replace"(a: Text, pattern: Text, new: Text, flags: Text) -> Text = replace(a, pattern, new, flags)?;
    "like pattern"(pattern: Text, escape: Text) -> Text = like_pattern(pattern, escape.chars().next())?;
    "similar pattern"(pattern: Text, escape: Text) -> Text = similar_pattern(pattern, escape.chars().next())?;
    "substring"(a: Text, pattern: Text) -> Text = regex(pattern, "")?.find(a, 0)
        .and_then(|(_, found)| Some(a[found.get_group(usize::from(found.group_len() > 1))?].to_owned()));
}

/// Of the matches that begin first, PostgreSQL takes the longest, and the library that of the first alternative.
struct Regex {
    first: meta::Regex,
    longest: Option<PikeVM>,
}

impl Regex {
    fn find(&self, text: &str, start: usize) -> Option<(Range<usize>, Captures)> {
        let mut found = self.first.create_captures();
        self.first.search_captures(&Input::new(text).range(start..), &mut found);
        if let Some(longest) = &self.longest {
            let input = Input::new(text).range(found.get_match()?.start()..).anchored(Anchored::Yes);
            longest.search(&mut longest.create_cache(), &input, &mut found);
        }
        Some((found.get_match()?.range(), found))
    }
}

fn regex(pattern: &str, flags: &str) -> Outcome<Rc<Regex>> {
    thread_local!(static COMPILED: RefCell<Vec<(String, String, Rc<Regex>)>> = RefCell::default());
    COMPILED.with_borrow_mut(|compiled| {
        if let Some((.., regex)) = compiled.iter().find(|known| known.0 == pattern && known.1 == flags) {
            return Ok(Rc::clone(regex));
        }
        if compiled.len() == PATTERNS_MAX {
            compiled.clear();
        }
        let regex = Rc::new(compile(pattern, flags)?);
        compiled.push((pattern.into(), flags.into(), Rc::clone(&regex)));
        Ok(regex)
    })
}

fn compile(pattern: &str, flags: &str) -> Outcome<Regex> {
    let classes = [("alpha", r"\pL"), ("alnum", r"\pL\d"), ("upper", r"\p{Lu}"), ("lower", r"\p{Ll}")];
    let (mut translated, mut letters) = (String::new(), pattern.chars());
    while let Some(letter) = letters.next() {
        match (letter == '\\').then(|| letters.next()).flatten() {
            None if letter == '{' && is_plain_brace(&translated, letters.as_str()) => translated.push_str(r"\{"),
            None => translated.push(letter),
            Some('y') => translated.push_str(r"\b"),
            Some('Y') => translated.push_str(r"\B"),
            Some('m') => translated.push_str(r"\<"),
            Some('M') => translated.push_str(r"\>"),
            Some('Z') => translated.push_str(r"\z"),
            Some(plain @ ('<' | '>')) => translated.push(plain),
            Some(other) => translated.extend([letter, other]),
        }
    }
    let translated = classes.iter().fold(translated, |text, (name, set)| text.replace(&format!("[:{name}:]"), set));
    let mut builder = syntax::Config::new();
    for flag in std::iter::once('s').chain(flags.chars()) {
        builder = match flag {
            'i' | 'c' => builder.case_insensitive(flag == 'i'),
            's' | 'm' | 'n' => builder.dot_matches_new_line(flag == 's').multi_line(flag != 's'),
            'x' => builder.ignore_whitespace(true),
            'g' => continue,
            _ => return Err("the flags of a regular expression are g, i, c, m, n, s and x"),
        };
    }
    let first = meta::Builder::new().syntax(builder).build(&translated).map_err(|_| NO_REGEX)?;
    let has_choice = pattern.contains(['|', '('])
        && !["*?", "+?", "??", "}?"]
            .iter()
            .any(|lazy| pattern.contains(lazy) && !pattern.contains(&format!("\\{lazy}")));
    let all = PikeVM::config().match_kind(MatchKind::All);
    let longest =
        has_choice.then(|| PikeVM::builder().syntax(builder).configure(all).build(&translated).map_err(|_| NO_REGEX));
    Ok(Regex { first, longest: longest.transpose()? })
}

/// A brace stands for itself, unless it begins a count or belongs to an escape such as `\p{Lu}`.
fn is_plain_brace(before: &str, after: &str) -> bool {
    !after.starts_with(|next: char| next.is_ascii_digit())
        && ![r"\p", r"\P", r"\x", r"\u", r"\U", r"\b"].iter().any(|escape| before.ends_with(escape))
}

/// Unlike the library's iterator, this also finds an empty match right after another match.
fn matches(text: &str, regex: &Regex, start: usize) -> impl Iterator<Item = (Range<usize>, Captures)> {
    std::iter::successors(regex.find(text, start), move |(last, _)| {
        let skipped = if last.is_empty() { text[last.end..].chars().next()?.len_utf8() } else { 0 };
        regex.find(text, last.end + skipped)
    })
}

fn count(text: &str, regex: &Regex, from: i64) -> Outcome<i64> {
    let skipped = usize::try_from(from.saturating_sub(1)).map_err(|_| "regexp_count counts from 1")?;
    let start = text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(skipped);
    Ok(start.map_or(0, |start| matches(text, regex, start).count() as i64))
}

fn replace(text: &str, pattern: &str, new: &str, flags: &str) -> Outcome<String> {
    let (regex, mut result, mut copied) = (regex(pattern, flags)?, String::new(), 0);
    for (range, found) in matches(text, &regex, 0).take(if flags.contains('g') { usize::MAX } else { 1 }) {
        result.push_str(&text[copied..range.start]);
        copied = range.end;
        let mut letters = new.chars().peekable();
        while let Some(letter) = letters.next() {
            match letters.next_if(|next| letter == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
                None | Some('\\') => result.push(letter),
                Some(group) => {
                    result.extend(found.get_group(group.to_digit(10).unwrap_or(0) as usize).map(|at| &text[at]))
                }
            }
        }
    }
    Ok(result + &text[copied..])
}

/// Rewrites a pattern of `LIKE` so that the backslash is its escape character.
fn like_pattern(pattern: &str, escape: Option<char>) -> Outcome<String> {
    let (mut result, mut letters) = (String::new(), pattern.chars());
    while let Some(first) = letters.next() {
        let is_escaped = Some(first) == escape;
        let letter = if is_escaped { letters.next().ok_or(LONE_ESCAPE)? } else { first };
        if letter == '\\' || is_escaped && matches!(letter, '%' | '_') {
            result.push('\\');
        }
        result.push(letter);
    }
    Ok(result)
}

/// Rewrites a pattern of `SIMILAR TO` as a regular expression.
fn similar_pattern(pattern: &str, escape: Option<char>) -> Outcome<String> {
    let (mut result, mut letters, mut brackets) = (String::new(), pattern.chars(), 0_usize);
    while let Some(letter) = letters.next() {
        match letter {
            _ if Some(letter) == escape => result.extend(['\\', letters.next().ok_or(LONE_ESCAPE)?]),
            '\\' => result.push_str(r"\\"),
            '%' if brackets == 0 => result.push_str(".*"),
            '_' if brackets == 0 => result.push('.'),
            '.' | '^' | '$' if brackets == 0 => result.extend(['\\', letter]),
            _ => result.push(letter),
        }
        brackets = (brackets + usize::from(letter == '[')).saturating_sub(usize::from(letter == ']'));
    }
    Ok(format!("^(?:{result})$"))
}
