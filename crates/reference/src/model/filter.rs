//! Evaluates filters and sort orders: on a record in a response, and on all states that a record may have.

use super::record::RecordHistory;
use serde_json::Value;
use std::cmp::Ordering;
use std::fmt;

/// A filter on the fields of a note that no change of its table renames or retypes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filter {
    /// `group` is one of these.
    GroupIn(&'static [&'static str]),
    /// `rank` is this or higher.
    RankAtLeast(i64),
    /// `name` begins with this, without case and accents.
    NamePrefix(&'static str),
    /// Each of these words begins a word of `name`.
    WordPrefixes(&'static str),
    /// A member of `phones` begins with this.
    PhonePrefix(&'static str),
    And(&'static Filter, &'static Filter),
    Or(&'static Filter, &'static Filter),
    Not(&'static Filter),
}

/// Returns a text without case and accents. It knows only the letters that the workload writes.
pub fn fold(text: &str) -> String {
    text.to_lowercase().replace('ä', "a").replace('ë', "e").replace('ü', "u").replace('ś', "s")
}

impl Filter {
    /// Returns whether the fields of a record match.
    pub fn matches(self, fields: &Value) -> bool {
        self.evaluate(&|field| vec![fields.get(field)]).0
    }

    /// Returns `(must, may)`: whether the record certainly exists and matches, and whether it possibly does.
    pub fn must_and_may_match(self, history: &RecordHistory<'_>) -> (bool, bool) {
        let (must, may) = self.evaluate(&|field| {
            history.possible_values(field).into_iter().map(|candidate| candidate.map(|(_, value)| value)).collect()
        });
        (must && !history.may_be_absent(), may && history.may_exist())
    }

    /// Returns whether the filter holds for all values that its fields may have, and whether it may for some.
    fn evaluate<'a>(self, possible_values: &dyn Fn(&str) -> Vec<Option<&'a Value>>) -> (bool, bool) {
        let test_field = |field: &str, predicate: &dyn Fn(&Value) -> bool| {
            let results: Vec<bool> =
                possible_values(field).into_iter().map(|value| value.is_some_and(predicate)).collect();
            (!results.contains(&false), results.contains(&true))
        };
        let test_text = |field: &str, predicate: &dyn Fn(&str) -> bool| {
            test_field(field, &|value| value.as_str().is_some_and(predicate))
        };
        match self {
            Self::GroupIn(groups) => test_text("group", &|group| groups.contains(&group)),
            Self::RankAtLeast(min) => test_field("rank", &|rank| rank.as_i64().is_some_and(|rank| rank >= min)),
            Self::NamePrefix(prefix) => test_text("name", &|name| fold(name).starts_with(&fold(prefix))),
            Self::WordPrefixes(prefixes) => test_text("name", &|name| {
                let name = fold(name);
                let starts_a_word =
                    |prefix: &str| name.split([' ', ',', '-']).any(|word| word.starts_with(&fold(prefix)));
                prefixes.split(' ').all(starts_a_word)
            }),
            Self::PhonePrefix(prefix) => test_field("phones", &|phones| {
                phones.as_array().into_iter().flatten().filter_map(Value::as_str).any(|left| left.starts_with(prefix))
            }),
            Self::And(left, right) => {
                let left = left.evaluate(possible_values);
                let right = right.evaluate(possible_values);
                (left.0 && right.0, left.1 && right.1)
            }
            Self::Or(left, right) => {
                let left = left.evaluate(possible_values);
                let right = right.evaluate(possible_values);
                (left.0 || right.0, left.1 || right.1)
            }
            Self::Not(inner) => {
                let (must, may) = inner.evaluate(possible_values);
                (!may, !must)
            }
        }
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::GroupIn(groups) => write!(f, "group IN (\"{}\")", groups.join("\", \"")),
            Self::RankAtLeast(min) => write!(f, "rank >= {min}"),
            Self::NamePrefix(prefix) => write!(f, "fold(name) = \"{prefix}*\""),
            Self::WordPrefixes(prefixes) => write!(f, "words(name):\"{prefixes}\""),
            Self::PhonePrefix(prefix) => write!(f, "phones:\"{prefix}*\""),
            Self::And(left, right) => write!(f, "({left} AND {right})"),
            Self::Or(left, right) => write!(f, "({left} OR {right})"),
            Self::Not(inner) => write!(f, "NOT ({inner})"),
        }
    }
}

/// Compares two records by the parameter `order` of a list. In an empty order all are equal.
pub fn compare_records(order: &str, left: &Value, right: &Value) -> Ordering {
    let compare_column = |column: &str| {
        let name = column.trim_end_matches(" desc");
        let value = |record: &Value| match name {
            "key" => (None, record["key"].as_str().map(str::to_owned)),
            "fold(name)" => (None, record["fields"]["name"].as_str().map(fold)),
            _ => (record["fields"][name].as_i64(), record["fields"][name].as_str().map(str::to_owned)),
        };
        if name == column { value(left).cmp(&value(right)) } else { value(right).cmp(&value(left)) }
    };
    order.split_terminator(',').map(compare_column).fold(Ordering::Equal, Ordering::then)
}
