//! The functions of regular expressions, `LIKE` and `SIMILAR TO`.

use super::kernel::overloads;
use super::regex::{Regex, regex};
use super::values::Outcome;
use std::ops::Range;

const LONE_ESCAPE: &str = "a pattern ends with its escape character: write that twice";

overloads! { _;
    "regexp_like"(a: Text, pattern: Text, flags: Text) -> Bool = regex(pattern, flags)?.is_match(a);
    "regexp_count"(a: Text, pattern: Text, from: BigInt, flags: Text) -> Int =
        count(a, &*regex(pattern, flags)?, from)?;
    "regexp_replace"(a: Text, pattern: Text, new: Text, flags: Text) -> Text = replace(a, pattern, new, flags)?;
    "like pattern"(pattern: Text, escape: Text) -> Text = like_pattern(pattern, escape.chars().next())?;
    "similar pattern"(pattern: Text, escape: Text) -> Text = similar_pattern(pattern, escape.chars().next())?;
    "substring"(a: Text, pattern: Text) -> Text = substring(a, &*regex(pattern, "")?)?;
}

/// Returns the first group of the first match, or all of it if the pattern has no group.
fn substring(text: &str, regex: &Regex) -> Outcome<Option<String>> {
    let Some(found) = regex.find(text, 0) else { return Ok(None) };
    let groups = regex.groups(text, found)?;
    Ok(groups[usize::from(groups.len() > 1)].map(str::to_owned))
}

/// Unlike the library's iterator, this also finds an empty match right after another match.
fn matches(text: &str, regex: &Regex, start: usize) -> impl Iterator<Item = Range<usize>> {
    std::iter::successors(regex.find(text, start), move |last| {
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
    let regex = regex(pattern, flags)?;
    let mut result = String::new();
    let mut copied = 0;
    for range in matches(text, &regex, 0).take(if flags.contains('g') { usize::MAX } else { 1 }) {
        result.push_str(&text[copied..range.start]);
        copied = range.end;
        let groups = if new.contains('\\') { regex.groups(text, range)? } else { Vec::new() };
        let mut letters = new.chars().peekable();
        while let Some(letter) = letters.next() {
            match letters.next_if(|next| letter == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
                None | Some('\\') => result.push(letter),
                Some(group) => result.extend(groups.get(group.to_digit(10).unwrap_or(0) as usize).copied().flatten()),
            }
        }
    }
    Ok(result + &text[copied..])
}

/// Rewrites a pattern of `LIKE` so that the backslash is its escape character.
pub(super) fn like_pattern(pattern: &str, escape: Option<char>) -> Outcome<String> {
    let mut result = String::new();
    let mut letters = pattern.chars();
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
    let mut result = String::new();
    let mut letters = pattern.chars();
    let mut brackets = 0_usize;
    while let Some(letter) = letters.next() {
        match letter {
            _ if Some(letter) == escape => match letters.next().ok_or(LONE_ESCAPE)? {
                // It marks the part for `substring`, and matches nothing.
                '"' if brackets == 0 => {}
                escaped => result.extend(['\\', escaped]),
            },
            // The first member of a class does not end it.
            ']' if brackets == 1 && (result.ends_with('[') || result.ends_with("[^")) => {
                result.push(letter);
                continue;
            }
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
