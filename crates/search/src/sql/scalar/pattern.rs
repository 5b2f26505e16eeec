//! The functions of regular expressions, `LIKE` and `SIMILAR TO`.

use super::kernel::overloads;
use super::regex::{Regex, compile_postgresql};
use super::values::ScalarResult;
use std::ops::Range;

const TRAILING_ESCAPE: &str = "a pattern ends with its escape character: write that twice";

overloads! { _;
    "regexp_like"(a: Text, pattern: Text, flags: Text) -> Bool = compile_postgresql(pattern, flags)?.is_match(a);
    "regexp_count"(a: Text, pattern: Text, from: BigInt, flags: Text) -> Int =
        count_matches(a, &*compile_postgresql(pattern, flags)?, from)?;
    "regexp_replace"(a: Text, pattern: Text, new: Text, flags: Text) -> Text = replace(a, pattern, new, flags)?;
    "like pattern"(pattern: Text, escape: Text) -> Text = normalise_like_pattern(pattern, escape.chars().next())?;
    "similar pattern"(pattern: Text, escape: Text) -> Text = similar_to_regex(pattern, escape.chars().next())?;
    "substring"(a: Text, pattern: Text) -> Text = substring(a, &*compile_postgresql(pattern, "")?)?;
}

/// Returns the first group of the first match, or all of it if the pattern has no group.
fn substring(text: &str, regex: &Regex) -> ScalarResult<Option<String>> {
    let Some(range) = regex.find(text, 0) else { return Ok(None) };
    let groups = regex.groups(text, range)?;
    Ok(groups[usize::from(groups.len() > 1)].map(str::to_owned))
}

/// Unlike the library's iterator, this also finds an empty match right after another match.
fn find_all(text: &str, regex: &Regex, start: usize) -> impl Iterator<Item = Range<usize>> {
    std::iter::successors(regex.find(text, start), move |last| {
        let skipped = if last.is_empty() { text[last.end..].chars().next()?.len_utf8() } else { 0 };
        regex.find(text, last.end + skipped)
    })
}

fn count_matches(text: &str, regex: &Regex, from: i64) -> ScalarResult<i64> {
    let skipped = usize::try_from(from.saturating_sub(1)).map_err(|_| "regexp_count counts from 1")?;
    let start = text.char_indices().map(|(offset, _)| offset).chain([text.len()]).nth(skipped);
    Ok(start.map_or(0, |start| find_all(text, regex, start).count() as i64))
}

fn replace(text: &str, pattern: &str, replacement: &str, flags: &str) -> ScalarResult<String> {
    let regex = compile_postgresql(pattern, flags)?;
    let mut result = String::new();
    let mut copied_until = 0;
    for range in find_all(text, &regex, 0).take(if flags.contains('g') { usize::MAX } else { 1 }) {
        result.push_str(&text[copied_until..range.start]);
        copied_until = range.end;
        let groups = if replacement.contains('\\') { regex.groups(text, range)? } else { Vec::new() };
        let mut chars = replacement.chars().peekable();
        while let Some(character) = chars.next() {
            match chars.next_if(|next| character == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
                None | Some('\\') => result.push(character),
                Some(group) => result.extend(groups.get(group.to_digit(10).unwrap_or(0) as usize).copied().flatten()),
            }
        }
    }
    Ok(result + &text[copied_until..])
}

/// Rewrites a pattern of `LIKE` so that the backslash is its escape character.
pub(super) fn normalise_like_pattern(pattern: &str, escape: Option<char>) -> ScalarResult<String> {
    let mut result = String::new();
    let mut chars = pattern.chars();
    while let Some(first) = chars.next() {
        let is_escaped = Some(first) == escape;
        let character = if is_escaped { chars.next().ok_or(TRAILING_ESCAPE)? } else { first };
        if character == '\\' || is_escaped && matches!(character, '%' | '_') {
            result.push('\\');
        }
        result.push(character);
    }
    Ok(result)
}

/// Rewrites a pattern of `SIMILAR TO` as a regular expression.
fn similar_to_regex(pattern: &str, escape: Option<char>) -> ScalarResult<String> {
    let mut result = String::new();
    let mut chars = pattern.chars();
    let mut bracket_depth = 0_usize;
    while let Some(character) = chars.next() {
        match character {
            _ if Some(character) == escape => match chars.next().ok_or(TRAILING_ESCAPE)? {
                // It marks the part for `substring`, and matches nothing.
                '"' if bracket_depth == 0 => {}
                escaped => result.extend(['\\', escaped]),
            },
            // The first member of a class does not end it.
            ']' if bracket_depth == 1 && (result.ends_with('[') || result.ends_with("[^")) => {
                result.push(character);
                continue;
            }
            '\\' => result.push_str(r"\\"),
            '%' if bracket_depth == 0 => result.push_str(".*"),
            '_' if bracket_depth == 0 => result.push('.'),
            '.' | '^' | '$' if bracket_depth == 0 => result.extend(['\\', character]),
            _ => result.push(character),
        }
        bracket_depth = (bracket_depth + usize::from(character == '[')).saturating_sub(usize::from(character == ']'));
    }
    Ok(format!("^(?:{result})$"))
}
