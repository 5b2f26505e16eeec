//! A cache of the compiled patterns that fields must match.

use parking_lot::Mutex;
use regex::Regex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of cached patterns. At the bound the cache is cleared.
const PATTERNS_MAX: usize = 1024;
/// The size limit of a compiled pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 1024 * 1024;

/// The compiled patterns, by source text.
#[derive(Default)]
pub struct PatternCache(Mutex<BTreeMap<String, Arc<Regex>>>);

impl PatternCache {
    /// Returns whether the whole text matches, or the reason why the pattern does not compile.
    pub fn matches(&self, pattern: &str, text: &str) -> Result<bool, String> {
        // All tenants share the lock, so no text is matched under it.
        let cached = self.0.lock().get(pattern).cloned();
        if let Some(cached) = cached {
            return Ok(cached.is_match(text));
        }
        // Earlier releases stored patterns such as `a)|(b`. The second group keeps both halves between the anchors.
        let compiled = compile(&format!("^(?:(?:{pattern}))$"))?;
        let is_match = compiled.is_match(text);
        let mut cached = self.0.lock();
        if cached.len() >= PATTERNS_MAX {
            cached.clear();
        }
        cached.insert(pattern.to_owned(), Arc::new(compiled));
        Ok(is_match)
    }
}

/// Compiles a pattern without wrapping it in a group, so that unbalanced parentheses are an error.
pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    regex::RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build().map_err(|error| {
        // The last line of the message says what is wrong; those before it point into the pattern.
        format!("the pattern cannot be read: {}", error.to_string().lines().last().unwrap_or_default().trim())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_regex_with_unbalanced_parentheses_must_match_whole_text() {
        assert!(compile("a)|(b").unwrap_err().contains("unopened group"));
        let matches = |text| PatternCache::default().matches("a)|(b", text).unwrap();
        assert_eq!(["a", "b", "ax", "xb"].map(matches), [true, true, false, false]);
    }

    #[test]
    fn field_pattern_must_match_whole_text() {
        let patterns = PatternCache::default();
        for _ in 0..2 {
            assert_eq!(patterns.matches("[a-z]+|x1", "abc"), Ok(true));
            assert_eq!(patterns.matches("[a-z]+|x1", "abc1"), Ok(false));
        }
        assert_eq!(patterns.0.lock().len(), 1);
        assert!(patterns.matches("(", "").unwrap_err().contains("unclosed group"));
        assert!(patterns.matches("(a{1000}){1000}", "").unwrap_err().contains("size limit"));
    }
}
