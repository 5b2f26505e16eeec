//! The grammar of all conditions: `and`, `or`, `not` and parentheses. The caller parses the operands.

use super::DEPTH_MAX;
use super::error::Reason;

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
pub(super) fn read<F: Formula>(text: &str, leaf: impl FnMut(&mut Words<'_>) -> Result<F, Reason>) -> Result<F, Reason> {
    if text.len() > CONDITION_BYTES_MAX {
        return Err(Reason::TooLong);
    }
    let words = split(text);
    let mut parser = Parser { words: Words { words: &words, position: 0 }, leaf };
    let formula = parser.any(0)?;
    if parser.words.peek().is_none() { Ok(formula) } else { Err(parser.words.unexpected()) }
}

/// Returns the distinct names in a condition, in their order.
pub(super) fn names(text: &str) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for word in split(text.get(..CONDITION_BYTES_MAX).unwrap_or(text)) {
        if !is_keyword(word) && names.len() <= NAMES_MAX && !names.iter().any(|name| name == word) {
            names.push(word.to_owned());
        }
    }
    names
}

/// Returns whether a word is a keyword or a parenthesis.
fn is_keyword(word: &str) -> bool {
    ["and", "or", "not", "of", "(", ")"].iter().any(|key| word.eq_ignore_ascii_case(key))
}

/// The words of a condition, with the position of the next one.
pub(super) struct Words<'a> {
    words: &'a [&'a str],
    position: usize,
}

impl<'a> Words<'a> {
    pub(super) fn peek(&self) -> Option<&'a str> {
        self.ahead(0)
    }

    /// Returns the word `count` positions after the next one.
    pub(super) fn ahead(&self, count: usize) -> Option<&'a str> {
        self.words.get(self.position + count).copied()
    }

    pub(super) fn advance(&mut self, count: usize) {
        self.position += count;
    }

    /// Returns the next word if it is a name.
    pub(super) fn name(&self) -> Result<&'a str, Reason> {
        self.peek().filter(|word| !is_keyword(word)).ok_or_else(|| self.unexpected())
    }

    /// Returns the error for a next word that does not fit.
    pub(super) fn unexpected(&self) -> Reason {
        Reason::BadCondition { at: self.peek().unwrap_or("end of input").to_owned() }
    }

    /// Consumes the next word if it is `word`, in any case.
    fn consume(&mut self, word: &str) -> bool {
        let taken = self.peek().is_some_and(|next| next.eq_ignore_ascii_case(word));
        self.position += usize::from(taken);
        taken
    }
}

/// Splits a condition into words and parentheses.
fn split(text: &str) -> Vec<&str> {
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
struct Parser<'a, L> {
    words: Words<'a>,
    leaf: L,
}

impl<F: Formula, L: FnMut(&mut Words<'_>) -> Result<F, Reason>> Parser<'_, L> {
    fn any(&mut self, depth: usize) -> Result<F, Reason> {
        let mut parts = vec![self.all(depth)?];
        while self.words.consume("or") {
            parts.push(self.all(depth)?);
        }
        Ok(combine(parts, F::any))
    }

    fn all(&mut self, depth: usize) -> Result<F, Reason> {
        let mut parts = vec![self.one(depth)?];
        while self.words.consume("and") {
            parts.push(self.one(depth)?);
        }
        Ok(combine(parts, F::all))
    }

    fn one(&mut self, depth: usize) -> Result<F, Reason> {
        if depth > DEPTH_MAX {
            return Err(Reason::TooDeep);
        }
        if self.words.consume("not") {
            return Ok(F::not(self.one(depth + 1)?));
        }
        if self.words.consume("(") {
            let inner = self.any(depth + 1)?;
            return if self.words.consume(")") { Ok(inner) } else { Err(self.words.unexpected()) };
        }
        (self.leaf)(&mut self.words)
    }
}

fn combine<F>(mut parts: Vec<F>, many: impl Fn(Vec<F>) -> F) -> F {
    if parts.len() == 1 { parts.swap_remove(0) } else { many(parts) }
}
