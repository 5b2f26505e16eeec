//! Filters, as far as directories use them to look a user up: comparisons with `eq`, joined by `and`.

use super::error::{ScimError, scim_error};
use super::schema::{get_member, split_path};
use serde_json::Value;

/// The highest number of conditions that `and` joins. A filter with more is refused.
const CONDITIONS_MAX: usize = 16;

/// Conditions that must all hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter(Vec<Condition>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Condition {
    /// The path to the attribute.
    path: Vec<String>,
    comparison: FilterComparison,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum FilterComparison {
    Equals(Value),
    /// One item of the list matches. A comparison after the brackets, as in `emails[…].value eq "a"`, is part of it.
    HasItem(Filter),
}

/// The rest of a filter's text.
#[derive(Clone, Copy)]
struct FilterParser<'a>(&'a str);

impl Filter {
    pub fn parse(text: &str) -> Result<Self, ScimError> {
        let mut parser = FilterParser(text);
        let filter = parser.parse_filter(true).filter(|_| parser.0.trim().is_empty());
        filter.ok_or_else(|| {
            let example = r#"userName eq "carol" and emails[type eq "work"].value eq "carol@example.org""#;
            scim_error(
                "invalidFilter",
                format!("a filter has 1 to {CONDITIONS_MAX} comparisons with eq, such as {example}"),
            )
        })
    }

    /// Returns whether a resource, or an item of a list, matches. Texts other than `externalId` match in any case.
    pub fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|condition| condition.matches_at(object, &condition.path))
    }

    /// Returns an item of a list with the values that the filter asks for.
    pub(super) fn to_item(&self) -> Value {
        let members = self.0.iter().filter_map(|condition| match &condition.comparison {
            FilterComparison::Equals(value) => Some((condition.path.join("."), value.clone())),
            FilterComparison::HasItem(_) => None,
        });
        Value::Object(members.collect())
    }
}

impl Condition {
    fn matches_at(&self, actual: &Value, path: &[String]) -> bool {
        match (actual, path, &self.comparison) {
            (Value::Array(values), ..) => values.iter().any(|value| self.matches_at(value, path)),
            (Value::Object(_), [name, rest @ ..], _) => self.matches_at(get_member(actual, name), rest),
            (Value::Object(_), [], FilterComparison::HasItem(filter)) => filter.matches(actual),
            // An object is compared by its `value`, as in `manager eq "acme-sue"`.
            (Value::Object(members), [], _) => members.get("value").is_some_and(|value| self.matches_at(value, path)),
            (Value::String(actual), [], FilterComparison::Equals(Value::String(expected)))
                if self.path != ["externalid"] =>
            {
                actual.eq_ignore_ascii_case(expected)
            }
            (_, [], FilterComparison::Equals(expected)) => actual == expected,
            _ => false,
        }
    }
}

impl<'a> FilterParser<'a> {
    /// Reads conditions. Brackets do not nest, so `allows_brackets` is false inside them.
    fn parse_filter(&mut self, allows_brackets: bool) -> Option<Filter> {
        let mut conditions = vec![self.parse_condition(allows_brackets)?];
        while conditions.len() < CONDITIONS_MAX && self.skip_keyword("and") {
            conditions.push(self.parse_condition(allows_brackets)?);
        }
        Some(Filter(conditions))
    }

    fn parse_condition(&mut self, allows_brackets: bool) -> Option<Condition> {
        let path = Some(split_path(self.next_word())).filter(|path| !path.is_empty())?;
        if allows_brackets && self.skip_symbol('[') {
            let mut filter = self.parse_filter(false)?;
            self.skip_symbol(']').then_some(())?;
            if self.skip_symbol('.') {
                filter.0.push(self.parse_condition(false)?);
            }
            return Some(Condition { path, comparison: FilterComparison::HasItem(filter) });
        }
        self.skip_keyword("eq").then_some(())?;
        Some(Condition { path, comparison: FilterComparison::Equals(self.parse_value()?) })
    }

    fn parse_value(&mut self) -> Option<Value> {
        let text = self.0.trim_start();
        if text.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
            let string = strings.next()?.ok()?;
            self.0 = text.get(strings.byte_offset()..)?;
            return Some(Value::String(string));
        }
        match self.next_word() {
            "" => None,
            "null" => Some(Value::Null),
            // Entra ID documents ids without quotes. No attribute is a number.
            word => Some(word.parse::<bool>().map_or_else(|_| Value::from(word), Value::Bool)),
        }
    }

    fn next_word(&mut self) -> &'a str {
        let text = self.0.trim_start();
        let end = text.find(|c: char| c.is_whitespace() || "[]()\"".contains(c));
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        self.0 = rest;
        word
    }

    /// Skips a keyword, and returns whether it was there.
    fn skip_keyword(&mut self, keyword: &str) -> bool {
        let mut lookahead = *self;
        let is_present = lookahead.next_word().eq_ignore_ascii_case(keyword);
        if is_present {
            *self = lookahead;
        }
        is_present
    }

    /// Skips a symbol, and returns whether it was there.
    fn skip_symbol(&mut self, symbol: char) -> bool {
        let rest = self.0.trim_start().strip_prefix(symbol);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }
}
