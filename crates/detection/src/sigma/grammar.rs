//! The grammar of all conditions: `and`, `or`, `not` and parentheses. The caller parses the operands.

use super::DEPTH_MAX;
use super::error::RuleErrorKind;

/// The maximum length of a condition in bytes.
const CONDITION_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of names returned for a condition.
const NAMES_MAX: usize = 1_024;

/// The result of parsing a condition.
pub(super) trait Formula: Sized {
    /// Combines parts that must all hold.
    fn all(parts: Vec<Self>) -> Self;
    /// Combines parts of which at least one must hold.
    fn any(parts: Vec<Self>) -> Self;
    fn not(part: Self) -> Self;
}

/// Parses a condition. `parse_operand` consumes the words of one operand, or reports the word that does not fit.
pub(super) fn parse<F: Formula>(
    text: &str,
    parse_operand: impl FnMut(&mut WordCursor<'_>) -> Result<F, RuleErrorKind>,
) -> Result<F, RuleErrorKind> {
    if text.len() > CONDITION_BYTES_MAX {
        return Err(RuleErrorKind::ConditionTooLong);
    }
    let words = tokenise(text);
    let mut parser = ConditionParser { words: WordCursor { words: &words, position: 0 }, parse_operand };
    let formula = parser.parse_or(0)?;
    if parser.words.peek().is_none() { Ok(formula) } else { Err(parser.words.unexpected()) }
}

/// Returns the distinct names in a condition, in their order.
pub(super) fn operand_names(text: &str) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for word in tokenise(text.get(..CONDITION_BYTES_MAX).unwrap_or(text)) {
        if !is_keyword(word) && names.len() <= NAMES_MAX && !names.iter().any(|name| name == word) {
            names.push(word.to_owned());
        }
    }
    names
}

/// Returns whether a word is a keyword or a parenthesis.
fn is_keyword(word: &str) -> bool {
    ["and", "or", "not", "of", "(", ")"].iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
}

/// The words of a condition, with the position of the next one.
pub(super) struct WordCursor<'a> {
    words: &'a [&'a str],
    position: usize,
}

impl<'a> WordCursor<'a> {
    pub(super) fn peek(&self) -> Option<&'a str> {
        self.peek_at(0)
    }

    /// Returns the word `count` positions after the next one.
    pub(super) fn peek_at(&self, count: usize) -> Option<&'a str> {
        self.words.get(self.position + count).copied()
    }

    pub(super) fn advance(&mut self, count: usize) {
        self.position += count;
    }

    /// Returns the next word if it is a name.
    pub(super) fn peek_name(&self) -> Result<&'a str, RuleErrorKind> {
        self.peek().filter(|word| !is_keyword(word)).ok_or_else(|| self.unexpected())
    }

    /// Returns the error for a next word that does not fit.
    pub(super) fn unexpected(&self) -> RuleErrorKind {
        RuleErrorKind::BadCondition { word: self.peek().unwrap_or("end of input").to_owned() }
    }

    /// Consumes the next word if it is `word`, in any case.
    fn consume(&mut self, word: &str) -> bool {
        let is_match = self.peek().is_some_and(|next| next.eq_ignore_ascii_case(word));
        self.position += usize::from(is_match);
        is_match
    }
}

/// Splits a condition into words and parentheses.
fn tokenise(text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for word in text.split_whitespace() {
        let mut rest = word;
        while let Some(position) = rest.find(['(', ')']) {
            if position > 0 {
                words.push(&rest[..position]);
            }
            words.push(&rest[position..=position]);
            rest = &rest[position + 1..];
        }
        if !rest.is_empty() {
            words.push(rest);
        }
    }
    words
}

/// A recursive descent parser. `or` binds weakest, then `and`, then `not`.
struct ConditionParser<'a, L> {
    words: WordCursor<'a>,
    parse_operand: L,
}

impl<F: Formula, L: FnMut(&mut WordCursor<'_>) -> Result<F, RuleErrorKind>> ConditionParser<'_, L> {
    fn parse_or(&mut self, depth: usize) -> Result<F, RuleErrorKind> {
        let mut parts = vec![self.parse_and(depth)?];
        while self.words.consume("or") {
            parts.push(self.parse_and(depth)?);
        }
        Ok(combine(parts, F::any))
    }

    fn parse_and(&mut self, depth: usize) -> Result<F, RuleErrorKind> {
        let mut parts = vec![self.parse_unary(depth)?];
        while self.words.consume("and") {
            parts.push(self.parse_unary(depth)?);
        }
        Ok(combine(parts, F::all))
    }

    fn parse_unary(&mut self, depth: usize) -> Result<F, RuleErrorKind> {
        if depth > DEPTH_MAX {
            return Err(RuleErrorKind::TooDeep);
        }
        if self.words.consume("not") {
            return Ok(F::not(self.parse_unary(depth + 1)?));
        }
        if self.words.consume("(") {
            let inner = self.parse_or(depth + 1)?;
            return if self.words.consume(")") { Ok(inner) } else { Err(self.words.unexpected()) };
        }
        (self.parse_operand)(&mut self.words)
    }
}

fn combine<F>(mut parts: Vec<F>, join: impl Fn(Vec<F>) -> F) -> F {
    if parts.len() == 1 { parts.swap_remove(0) } else { join(parts) }
}
