//! Sigma patterns with the wildcards `*` and `?`. A preceding `\` makes a wildcard literal.

use events::source::text::{fold_case, fold_character_case};
use std::fmt;

/// An element of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PatternToken {
    Literal(char),
    /// Any number of characters, including none.
    AnySequence,
    /// Any single character.
    AnyCharacter,
    /// Any of the characters that begin a command-line option.
    Dash,
}

/// The characters that begin a command-line option.
pub(super) const DASHES: [char; 5] = ['-', '/', '\u{2013}', '\u{2014}', '\u{2015}'];

/// Parses the wildcards and escapes of a text. A `\` before any character except `*`, `?` and `\` is literal.
pub(crate) fn tokenise(text: &str) -> Vec<PatternToken> {
    let mut tokens = Vec::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        tokens.push(match character {
            '*' => PatternToken::AnySequence,
            '?' => PatternToken::AnyCharacter,
            '\\' => match characters.next_if(|next| matches!(next, '*' | '?' | '\\')) {
                Some(escaped) => PatternToken::Literal(escaped),
                None => PatternToken::Literal('\\'),
            },
            other => PatternToken::Literal(other),
        });
    }
    tokens
}

/// Implements `windash`: replaces each `-` or `/` that begins an option with [`PatternToken::Dash`].
pub(crate) fn widen_dashes(tokens: &mut [PatternToken]) {
    let is_word = |token: Option<&PatternToken>| matches!(token, Some(PatternToken::Literal(c)) if c.is_alphanumeric() || *c == '_');
    for index in 0..tokens.len() {
        let before = index.checked_sub(1).and_then(|before| tokens.get(before));
        if matches!(tokens[index], PatternToken::Literal('-' | '/'))
            && !is_word(before)
            && is_word(tokens.get(index + 1))
        {
            tokens[index] = PatternToken::Dash;
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Pattern {
    Exact(String),
    Contains(String),
    StartsWith(String),
    EndsWith(String),
    Anything,
    Glob(Vec<PatternToken>),
}

impl Pattern {
    /// Returns the cheapest pattern for the tokens. It is folded unless case matters.
    pub(crate) fn new(tokens: &[PatternToken], cased: bool) -> Self {
        let open_start = tokens.first() == Some(&PatternToken::AnySequence);
        let open_end = tokens.last() == Some(&PatternToken::AnySequence);
        if tokens.iter().all(|token| *token == PatternToken::AnySequence) && open_start {
            return Self::Anything;
        }
        let inner = &tokens[usize::from(open_start)..tokens.len() - usize::from(open_end)];
        let literal: Option<String> =
            inner.iter().map(|token| if let PatternToken::Literal(c) = token { Some(*c) } else { None }).collect();
        let Some(literal) = literal else {
            return Self::Glob(if cased { tokens.to_vec() } else { fold_tokens(tokens) });
        };
        let literal = if cased { literal } else { fold_case(&literal).into_owned() };
        match (open_start, open_end) {
            (false, false) => Self::Exact(literal),
            (true, true) => Self::Contains(literal),
            (false, true) => Self::StartsWith(literal),
            (true, false) => Self::EndsWith(literal),
        }
    }

    /// Returns whether the whole text matches. A folded pattern needs folded text.
    pub(crate) fn matches(&self, text: &str) -> bool {
        match self {
            Self::Exact(literal) => text == literal,
            Self::Contains(literal) => text.contains(literal.as_str()),
            Self::StartsWith(literal) => text.starts_with(literal.as_str()),
            Self::EndsWith(literal) => text.ends_with(literal.as_str()),
            Self::Anything => true,
            Self::Glob(tokens) => matches_glob(tokens, text),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(literal) => write!(f, "is {literal:?}"),
            Self::Contains(literal) => write!(f, "contains {literal:?}"),
            Self::StartsWith(literal) => write!(f, "starts with {literal:?}"),
            Self::EndsWith(literal) => write!(f, "ends with {literal:?}"),
            Self::Anything => f.write_str("is anything"),
            Self::Glob(tokens) => {
                f.write_str("is like \"")?;
                for token in tokens {
                    match token {
                        PatternToken::Literal(character) => write!(f, "{}", character.escape_debug())?,
                        PatternToken::AnySequence => f.write_str("*")?,
                        PatternToken::AnyCharacter => f.write_str("?")?,
                        PatternToken::Dash => f.write_str("[-/–—―]")?,
                    }
                }
                f.write_str("\"")
            }
        }
    }
}

fn fold_tokens(tokens: &[PatternToken]) -> Vec<PatternToken> {
    let mut folded = Vec::with_capacity(tokens.len());
    for token in tokens {
        match token {
            PatternToken::Literal(c) => folded.extend(fold_character_case(*c).map(PatternToken::Literal)),
            other => folded.push(*other),
        }
    }
    folded
}

/// Matches a text with a single backtracking position, in time proportional to pattern length times text length.
pub(crate) fn matches_glob(tokens: &[PatternToken], text: &str) -> bool {
    let mut rest = text;
    let mut index = 0;
    let mut last_star: Option<(usize, &str)> = None;
    loop {
        let first = rest.chars().next();
        match (tokens.get(index), first) {
            (Some(PatternToken::AnySequence), _) => {
                index += 1;
                last_star = Some((index, rest));
                continue;
            }
            (Some(token), Some(character)) if token_matches(*token, character) => {
                index += 1;
                rest = &rest[character.len_utf8()..];
                continue;
            }
            (None, None) => return true,
            _ => {}
        }
        // On a mismatch the last `*` takes one more character. Fail if there is no `*` or no character left.
        let Some((after_star, from)) = last_star else { return false };
        let Some(skipped) = from.chars().next() else { return false };
        rest = &from[skipped.len_utf8()..];
        index = after_star;
        last_star = Some((after_star, rest));
    }
}

fn token_matches(token: PatternToken, character: char) -> bool {
    match token {
        PatternToken::Literal(literal) => literal == character,
        PatternToken::AnyCharacter => true,
        PatternToken::Dash => DASHES.contains(&character),
        PatternToken::AnySequence => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_match(pattern: &str, text: &str, expected: bool) {
        let pattern = Pattern::new(&tokenise(pattern), false);
        assert_eq!(pattern.matches(&fold_case(text)), expected, "{pattern:?} on {text}");
    }

    #[test]
    fn pattern_wildcards_and_escapes_follow_sigma_specification() {
        assert_match("abc", "ABC", true);
        assert_match("a*c", "abbbc", true);
        assert_match("a*c", "abbbd", false);
        assert_match("a?c", "abc", true);
        assert_match("a?c", "ac", false);
        assert_match("*b*", "abc", true);
        assert_match(r"a\*c", "a*c", true);
        assert_match(r"a\*c", "abc", false);
        assert_match(r"C:\Windows\*", r"c:\windows\system32", false);
        assert_match(r"C:\Windows\\*", r"c:\windows\system32", true);
        assert_match(r"\\\\server\share", r"\\server\share", true);
        assert_match(r"*\cmd.exe", r"C:\cmd.exe", true);
        assert_match("*a*b*c*", "xxaxxbxxc", true);
        assert_match("*a*b*c*", "xxaxxcxxb", false);
        assert_match("", "", true);
        assert_match("", "a", false);
        assert_match("*", "", true);
    }

    #[test]
    fn windash_modifier_affects_only_dashes_that_start_options() {
        let mut tokens = tokenise("a -enc x-y");
        widen_dashes(&mut tokens);
        let pattern = Pattern::new(&tokens, false);
        assert!(pattern.matches("a /enc x-y"));
        assert!(pattern.matches("a \u{2013}enc x-y"));
        assert!(!pattern.matches("a -enc x/y"));
    }
}
