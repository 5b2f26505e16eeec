//! Required literals: folded texts of which a value must contain at least one for a pattern to match it.

use crate::sigma::pattern::{Pattern, PatternToken};
use events::source::text::{fold_case, fold_character_case};
use regex_syntax::hir::{Class, Hir, HirKind};

/// The maximum number of alternatives of a regular expression that are used.
const ALTERNATIVES_MAX: usize = 64;
/// The minimum length of a literal in characters. Shorter ones occur almost everywhere.
const USEFUL_CHARACTERS_MIN: usize = 2;
/// The maximum number of characters in a character class that is examined.
const CLASS_CHARACTERS_MAX: u32 = 4;

/// Returns the longest run of literal characters in a pattern with wildcards.
pub(super) fn from_glob(tokens: &[PatternToken]) -> Option<String> {
    let runs = tokens.split(|token| !matches!(token, PatternToken::Literal(_)));
    let longest = runs.max_by_key(|run| run.len()).filter(|run| !run.is_empty())?;
    let text: String =
        longest.iter().filter_map(|token| if let PatternToken::Literal(c) = token { Some(*c) } else { None }).collect();
    Some(fold_case(&text).into_owned())
}

/// Returns the longest literal of a pattern.
pub(super) fn from_pattern(pattern: &Pattern) -> Option<String> {
    match pattern {
        Pattern::Exact(text) | Pattern::Contains(text) | Pattern::StartsWith(text) | Pattern::EndsWith(text) => {
            Some(fold_case(text).into_owned()).filter(|text| !text.is_empty())
        }
        Pattern::Anything => None,
        Pattern::Glob(tokens) => from_glob(tokens),
    }
}

/// Returns literals of which a text must contain one for a regular expression to match it.
pub(super) fn from_regex(expression: &str) -> Option<Vec<String>> {
    let hir = regex_syntax::Parser::new().parse(expression).ok()?;
    let literals = required_literals(&hir)?;
    let is_useful = literals.iter().all(|literal| literal.chars().count() >= USEFUL_CHARACTERS_MIN);
    (is_useful && literals.len() <= ALTERNATIVES_MAX).then_some(literals)
}

/// Returns literals of which every match of the expression contains one, or `None` if there are no such literals.
fn required_literals(hir: &Hir) -> Option<Vec<String>> {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => None,
        HirKind::Literal(_) | HirKind::Class(_) => fixed_text(hir).map(|text| vec![text]),
        HirKind::Capture(capture) => required_literals(&capture.sub),
        HirKind::Repetition(repetition) => {
            if repetition.min > 0 {
                required_literals(&repetition.sub)
            } else {
                None
            }
        }
        HirKind::Alternation(parts) => {
            let mut literals = Vec::new();
            for part in parts {
                literals.extend(required_literals(part)?);
                if literals.len() > ALTERNATIVES_MAX {
                    return None;
                }
            }
            Some(literals)
        }
        HirKind::Concat(parts) => from_concat(parts),
    }
}

/// Returns the best literals of a sequence, taken from its runs of single characters and from its other parts.
fn from_concat(parts: &[Hir]) -> Option<Vec<String>> {
    let mut candidates: Vec<Vec<String>> = Vec::new();
    let mut run = String::new();
    for part in parts {
        if let HirKind::Look(_) = part.kind() {
            continue;
        }
        match fixed_text(part) {
            Some(text) => run.push_str(&text),
            None => {
                candidates.push(vec![std::mem::take(&mut run)]);
                candidates.extend(required_literals(part));
            }
        }
    }
    candidates.push(vec![run]);
    let shortest = |literals: &Vec<String>| literals.iter().map(String::len).min().unwrap_or(0);
    candidates.into_iter().filter(|literals| shortest(literals) > 0).max_by_key(shortest)
}

/// Returns the folded text of a part that matches only one text, regardless of case.
fn fixed_text(hir: &Hir) -> Option<String> {
    match hir.kind() {
        HirKind::Literal(literal) => Some(fold_case(std::str::from_utf8(&literal.0).ok()?).into_owned()),
        HirKind::Class(Class::Unicode(class)) => {
            let count: u32 =
                class.ranges().iter().map(|range| u32::from(range.end()) - u32::from(range.start()) + 1).sum();
            if count == 0 || count > CLASS_CHARACTERS_MAX {
                return None;
            }
            let mut forms = class
                .ranges()
                .iter()
                .flat_map(|range| range.start()..=range.end())
                .map(|character| fold_character_case(character).collect::<String>());
            let first = forms.next()?;
            forms.all(|form| form == first).then_some(first)
        }
        HirKind::Capture(capture) => fixed_text(&capture.sub),
        HirKind::Repetition(repetition) if repetition.min == 1 && repetition.max == Some(1) => {
            fixed_text(&repetition.sub)
        }
        HirKind::Concat(parts) => parts.iter().map(fixed_text).collect(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_literals(expression: &str, expected: Option<&[&str]>) {
        let expected = expected.map(|literals| literals.iter().map(|literal| (*literal).to_owned()).collect());
        assert_eq!(from_regex(expression), expected, "{expression}");
    }

    #[test]
    fn required_literals_are_extracted_from_regular_expressions() {
        assert_literals("foo.*barbaz", Some(&["barbaz"]));
        assert_literals("(?i)PowerShell", Some(&["powershell"]));
        assert_literals("a(bc|de)f", Some(&["bc", "de"]));
        assert_literals("(abc)?d", None);
        assert_literals("[a-z]+", None);
        assert_literals(r"\\Windows\\Temp\\[0-9]{8}\.tmp$", Some(&[r"\windows\temp\"]));
        assert_literals("^(foo|ba)$", Some(&["foo", "ba"]));
        assert_literals("x|yy", None);
    }
}
