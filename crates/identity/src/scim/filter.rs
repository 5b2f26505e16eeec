//! Filters, as far as directories use them to look a user up: comparisons with `eq`, joined by `and`.

use super::error::{ScimError, refuse};
use super::schema::{member, names};
use serde_json::Value;

/// The highest number of conditions that `and` joins. A filter with more is refused.
const CONDITIONS_MAX: usize = 16;

/// Conditions that must all hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter(Vec<Condition>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Condition {
    /// The path to the attribute.
    names: Vec<String>,
    test: Test,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
    Equals(Value),
    /// One item of the list matches. A comparison after the brackets, as in `emails[…].value eq "a"`, is part of it.
    HasItem(Filter),
}

/// The rest of a filter's text.
#[derive(Clone, Copy)]
struct Parser<'a>(&'a str);

impl Filter {
    pub fn parse(text: &str) -> Result<Self, ScimError> {
        let mut parser = Parser(text);
        let filter = parser.filter(true).filter(|_| parser.0.trim().is_empty());
        filter.ok_or_else(|| {
            let example = r#"userName eq "carol" and emails[type eq "work"].value eq "carol@example.org""#;
            refuse(
                "invalidFilter",
                format!("a filter has 1 to {CONDITIONS_MAX} comparisons with eq, such as {example}"),
            )
        })
    }

    /// Returns whether a resource, or an item of a list, matches. Texts other than `externalId` match in any case.
    pub fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|condition| condition.holds_at(object, &condition.names))
    }

    /// Returns an item of a list with the values that the filter asks for.
    pub(super) fn item(&self) -> Value {
        let members = self.0.iter().filter_map(|condition| match &condition.test {
            Test::Equals(value) => Some((condition.names.join("."), value.clone())),
            Test::HasItem(_) => None,
        });
        Value::Object(members.collect())
    }
}

impl Condition {
    fn holds_at(&self, found: &Value, names: &[String]) -> bool {
        match (found, names, &self.test) {
            (Value::Array(values), ..) => values.iter().any(|value| self.holds_at(value, names)),
            (Value::Object(_), [name, rest @ ..], _) => self.holds_at(member(found, name), rest),
            (Value::Object(_), [], Test::HasItem(filter)) => filter.matches(found),
            // An object is compared by its `value`, as in `manager eq "acme-sue"`.
            (Value::Object(members), [], _) => members.get("value").is_some_and(|value| self.holds_at(value, names)),
            (Value::String(found), [], Test::Equals(Value::String(wanted))) if self.names != ["externalid"] => {
                found.eq_ignore_ascii_case(wanted)
            }
            (_, [], Test::Equals(wanted)) => found == wanted,
            _ => false,
        }
    }
}

impl<'a> Parser<'a> {
    /// Reads conditions. Brackets do not nest, so `allows_brackets` is false inside them.
    fn filter(&mut self, allows_brackets: bool) -> Option<Filter> {
        let mut conditions = vec![self.condition(allows_brackets)?];
        while conditions.len() < CONDITIONS_MAX && self.keyword("and") {
            conditions.push(self.condition(allows_brackets)?);
        }
        Some(Filter(conditions))
    }

    fn condition(&mut self, allows_brackets: bool) -> Option<Condition> {
        let names = Some(names(self.word())).filter(|names| !names.is_empty())?;
        if allows_brackets && self.symbol('[') {
            let mut filter = self.filter(false)?;
            self.symbol(']').then_some(())?;
            if self.symbol('.') {
                filter.0.push(self.condition(false)?);
            }
            return Some(Condition { names, test: Test::HasItem(filter) });
        }
        self.keyword("eq").then_some(())?;
        Some(Condition { names, test: Test::Equals(self.value()?) })
    }

    fn value(&mut self) -> Option<Value> {
        let text = self.0.trim_start();
        if text.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
            let string = strings.next()?.ok()?;
            self.0 = text.get(strings.byte_offset()..)?;
            return Some(Value::String(string));
        }
        match self.word() {
            "" => None,
            "null" => Some(Value::Null),
            // Entra ID documents ids without quotes. No attribute is a number.
            word => Some(word.parse::<bool>().map_or_else(|_| Value::from(word), Value::Bool)),
        }
    }

    fn word(&mut self) -> &'a str {
        let text = self.0.trim_start();
        let end = text.find(|c: char| c.is_whitespace() || "[]()\"".contains(c));
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        self.0 = rest;
        word
    }

    /// Skips a keyword, and returns whether it was there.
    fn keyword(&mut self, keyword: &str) -> bool {
        let mut ahead = *self;
        let is_there = ahead.word().eq_ignore_ascii_case(keyword);
        if is_there {
            *self = ahead;
        }
        is_there
    }

    /// Skips a symbol, and returns whether it was there.
    fn symbol(&mut self, symbol: char) -> bool {
        let rest = self.0.trim_start().strip_prefix(symbol);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }
}
